//! The meaning of a failed request. Of a response only the code and the region are shown: servers
//! repeat the key's ID.

use std::error::Error;

use object_store::{
    RetryError,
    client::{HttpError, HttpErrorKind},
};

use super::{
    alerts::{DENIED, THROTTLED, UNREACHABLE},
    credentials::NoCredentials,
    transport::{WrongRegion, element},
};
use crate::base::Kind;

/// The kind of a failure, its alert, and its reason, which follows the tier's name in a sentence.
pub(super) fn explain(error: &object_store::Error) -> (Kind, Option<&'static str>, String) {
    let denied = |reason| (Kind::Denied, Some(DENIED), reason);
    let offline = |reason| (Kind::Offline, Some(UNREACHABLE), reason);
    let corrupt = |reason| (Kind::Corrupt, None, reason);

    if let Some(remedy) = cause::<NoCredentials>(error) {
        return denied(format!("has no credentials: {remedy}"));
    }
    if let Some(wrong) = cause::<WrongRegion>(error) {
        return denied(wrong.to_string());
    }
    let Some(Refusal {
        status,
        code,
        body,
        answer,
    }) = Refusal::of(error)
    else {
        let reason =
            transport_failure(error).unwrap_or_else(|| "its answer is not that of S3".into());
        let remedy =
            certificate_remedy(&reason).unwrap_or("check the server and the tier's endpoint");
        return offline(format!("is unreachable: {reason}; {remedy}"));
    };

    let mentions = |words: &str| body.to_ascii_lowercase().contains(words);
    let lacks_checksum =
        code == "MissingContentMD5" || mentions("object lock") && mentions("content-md5");
    match (status, code, error) {
        (_, "NoSuchBucket", _) => offline(format!(
            "has no bucket ({answer}); create it, or check the tier's URL"
        )),
        (_, "InvalidObjectState" | "ObjectNotInActiveTierError", _) => corrupt(format!(
            "has an object in Glacier or another archive class ({answer}); restore it at the provider, copy it to a \
             class that is read at once, and remove the lifecycle rule that moved it"
        )),
        // A missing KMS key can be a 404, and says nothing about the object.
        _ if code.starts_with("KMS.") && code != "KMS.ThrottlingException"
            || mentions("<code>kms:") =>
        {
            denied(format!(
                "cannot use its KMS key ({answer}); check the key and the permissions for it"
            ))
        }
        (_, _, object_store::Error::NotFound { path, .. }) => {
            corrupt(format!("has no object {path}"))
        }
        (416, ..) => corrupt("has an object that is cut off".into()),
        (429 | 503, ..) | (_, "KMS.ThrottlingException", _) => (
            Kind::Busy,
            Some(THROTTLED),
            format!(
                "is throttling requests ({answer}); try again later, or raise the provider's limits"
            ),
        ),
        (408, ..) => {
            offline("keeps timing out (RequestTimeout); check this machine's connection".into())
        }
        _ if lacks_checksum => denied(format!(
            "has Object Lock, which needs checksums ({answer}); repeat 'ipfs-kit tier add' to turn them on"
        )),
        _ if code == "ObjectLocked" || mentions("object lock") || mentions("worm protected") => {
            denied(format!(
                "protects an object by Object Lock ({answer}); wait until its retention ends, or lift its legal hold"
            ))
        }
        (_, "InvalidStorageClass", _) => denied(format!(
            "lacks the storage class ({answer}); check --storage-class"
        )),
        (400 | 501, ..) if mentions("side encryption") => denied(format!(
            "refuses the server-side encryption ({answer}); check --sse and the server's KMS"
        )),
        (400..=403, ..) => denied(format!(
            "refuses access ({answer}); check the credentials, their permissions and quota, the region and this \
             machine's clock"
        )),
        _ => offline(format!(
            "fails ({answer}); check the server, and the tier's endpoint and region"
        )),
    }
}

/// The reason why a service gave no key, which follows its name in a sentence.
pub(super) fn of_key_service(error: &object_store::Error) -> String {
    if let Some(refusal) = Refusal::of(error) {
        return format!(
            "answers {}; check its address, the role and the token",
            refusal.answer
        );
    }
    if let Some(reason) = transport_failure(error) {
        let remedy = certificate_remedy(&reason).unwrap_or("check its address and the token");
        return format!("cannot be asked: {reason}; {remedy}");
    }

    // The library has no type for this error. Its others may quote the response.
    match causes(error)
        .last()
        .map(ToString::to_string)
        .as_deref()
        .and_then(|text| text.strip_prefix("Failed to read "))
    {
        Some(file) => format!("cannot be asked: cannot read the {file}"),
        None => "answers without a key".into(),
    }
}

/// The status with which the bucket's server refused a request.
pub(super) fn status(error: &object_store::Error) -> Option<u16> {
    Refusal::of(error).map(|refusal| refusal.status)
}

struct Refusal<'a> {
    status: u16,
    /// S3's name for the error; empty without one.
    code: &'a str,
    body: &'a str,
    /// The status and the code, for messages.
    answer: String,
}

impl Refusal<'_> {
    fn of(error: &object_store::Error) -> Option<Refusal<'_>> {
        let refusal = cause::<RetryError>(error)?;
        let status = refusal.status()?;
        let body = refusal.body().unwrap_or_default();
        let code = element(body, "Code");
        let answer = code.map_or_else(
            || status.to_string(),
            |code| format!("{} {code}", status.as_u16()),
        );
        Some(Refusal {
            status: status.as_u16(),
            code: code.unwrap_or_default(),
            body,
            answer,
        })
    }
}

fn transport_failure(error: &object_store::Error) -> Option<String> {
    // An error of the JSON parser quotes the response.
    let is_transport = match cause::<HttpError>(error) {
        Some(failure) => failure.kind() != HttpErrorKind::Decode,
        None => cause::<RetryError>(error).is_some(),
    };
    causes(error)
        .last()
        .filter(|_| is_transport)
        .map(ToString::to_string)
}

fn certificate_remedy(reason: &str) -> Option<&'static str> {
    reason
        .contains("UnknownIssuer")
        .then_some("set tier.ca_file to the certificate of the server's authority")
}

fn cause<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| {
        error.source()
    })
}
