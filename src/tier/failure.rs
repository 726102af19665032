//! Classifies and explains failed requests. Messages show only the error code and region of a
//! response, because servers echo the access key's ID.

use std::error::Error;

use object_store::{
    RetryError,
    client::{HttpError, HttpErrorKind},
};

use ipfs_kit_base::Kind;

use super::{
    alerts::{DENIED, THROTTLED, UNREACHABLE},
    credentials::NoCredentials,
    transport::{WrongRegion, element},
};

/// The explanation of a failed request.
pub(super) struct Failure {
    pub kind: Kind,
    /// The name of the alert to open, if any.
    pub alert: Option<&'static str>,
    /// The rest of a sentence that starts with the tier's name.
    pub reason: String,
}

pub(super) fn explain(error: &object_store::Error) -> Failure {
    let failure = |kind, alert, reason| Failure {
        kind,
        alert,
        reason,
    };
    let denied = |reason| failure(Kind::Denied, Some(DENIED), reason);
    let offline = |reason| failure(Kind::Offline, Some(UNREACHABLE), reason);
    let throttled = |reason| failure(Kind::Busy, Some(THROTTLED), reason);
    let corrupt = |reason| failure(Kind::Corrupt, None, reason);

    if let Some(remedy) = cause::<NoCredentials>(error) {
        return denied(format!("has no credentials: {remedy}"));
    }
    if let Some(wrong) = cause::<WrongRegion>(error) {
        return denied(wrong.to_string());
    }
    let Some(ErrorResponse {
        status,
        code,
        body,
        summary,
    }) = ErrorResponse::of(error)
    else {
        let reason =
            transport_failure(error).unwrap_or_else(|| "the response is not valid S3".into());
        let remedy =
            certificate_remedy(&reason).unwrap_or("check the server and the tier's endpoint");
        return offline(format!("is unreachable: {reason}; {remedy}"));
    };

    let mentions = |words: &str| body.to_ascii_lowercase().contains(words);
    let lacks_checksum =
        code == "MissingContentMD5" || (mentions("object lock") && mentions("content-md5"));
    let is_kms_failure =
        (code.starts_with("KMS.") && code != "KMS.ThrottlingException") || mentions("<code>kms:");

    match (status, code, error) {
        (_, "NoSuchBucket", _) => offline(format!(
            "has no bucket ({summary}); create it, or check the tier's URL"
        )),
        (_, "InvalidObjectState" | "ObjectNotInActiveTierError", _) => corrupt(format!(
            "has an object in Glacier or another archive class ({summary}); restore it at the \
             provider, copy it to a class with instant access, and remove the lifecycle rule that \
             moved it"
        )),
        // A missing KMS key can be a 404, and says nothing about the object.
        _ if is_kms_failure => denied(format!(
            "cannot use its KMS key ({summary}); check the key and the permissions for it"
        )),
        (_, _, object_store::Error::NotFound { path, .. }) => {
            corrupt(format!("has no object {path}"))
        }
        (416, ..) => corrupt("has a truncated object".into()),
        (429 | 503, ..) | (_, "KMS.ThrottlingException", _) => throttled(format!(
            "is throttling requests ({summary}); try again later, or raise the provider's limits"
        )),
        (408, ..) => {
            offline("keeps timing out (RequestTimeout); check this machine's connection".into())
        }
        _ if lacks_checksum => denied(format!(
            "has Object Lock, which needs checksums ({summary}); repeat `ipfs-kit tier add` to \
             turn them on"
        )),
        _ if code == "ObjectLocked" || mentions("object lock") || mentions("worm protected") => {
            denied(format!(
                "protects an object with Object Lock ({summary}); wait until its retention ends, \
                 or lift its legal hold"
            ))
        }
        (_, "InvalidStorageClass", _) => denied(format!(
            "does not support the storage class ({summary}); check `--storage-class`"
        )),
        (400 | 501, ..) if mentions("side encryption") => denied(format!(
            "refuses the server-side encryption ({summary}); check `--sse` and the server's KMS"
        )),
        (400..=403, ..) => denied(format!(
            "refuses access ({summary}); check the credentials, their permissions and quota, the \
             region and this machine's clock"
        )),
        _ => offline(format!(
            "returned an error ({summary}); check the server, and the tier's endpoint and region"
        )),
    }
}

/// Why a credentials service returned no key, as the rest of a sentence that starts with the
/// service's name.
pub(super) fn of_key_service(error: &object_store::Error) -> String {
    if let Some(response) = ErrorResponse::of(error) {
        return format!(
            "returned {}; check its address, the role and the token",
            response.summary
        );
    }
    if let Some(reason) = transport_failure(error) {
        let remedy = certificate_remedy(&reason).unwrap_or("check its address and the token");
        return format!("cannot be queried: {reason}; {remedy}");
    }

    match unreadable_file(error) {
        Some(file) => format!("cannot be used: cannot read the {file}"),
        // Other errors of object_store may quote the response.
        None => "returned no key".into(),
    }
}

/// The file that object_store failed to read, with the cause. The library reports this only as
/// text.
fn unreadable_file(error: &object_store::Error) -> Option<String> {
    let text = causes(error).last()?.to_string();
    text.strip_prefix("Failed to read ").map(str::to_owned)
}

/// Whether a listing failed because the bucket does not exist, according to the response quoted
/// in the error.
pub(super) fn is_missing_bucket(error: &object_store::Error) -> bool {
    error.to_string().contains("<Code>NoSuchBucket<")
}

pub(super) fn lacks_credentials(error: &object_store::Error) -> bool {
    cause::<NoCredentials>(error).is_some()
}

/// The status with which the bucket's server refused a request.
pub(super) fn status(error: &object_store::Error) -> Option<u16> {
    ErrorResponse::of(error).map(|response| response.status)
}

/// A response with an error status.
struct ErrorResponse<'a> {
    status: u16,
    /// S3's name for the error; empty without one.
    code: &'a str,
    body: &'a str,
    /// The status and the code, for messages.
    summary: String,
}

impl ErrorResponse<'_> {
    fn of(error: &object_store::Error) -> Option<ErrorResponse<'_>> {
        let response = cause::<RetryError>(error)?;
        let status = response.status()?;
        let body = response.body().unwrap_or_default();
        let code = element(body, "Code");
        let summary = code.map_or_else(
            || status.to_string(),
            |code| format!("{} {code}", status.as_u16()),
        );

        Some(ErrorResponse {
            status: status.as_u16(),
            code: code.unwrap_or_default(),
            body,
            summary,
        })
    }
}

/// The root cause of a request that got no response.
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

/// Advice for an unknown certificate authority, which is recognised by the text of the TLS error.
fn certificate_remedy(reason: &str) -> Option<&'static str> {
    reason
        .contains("UnknownIssuer")
        .then_some("set `tier.ca_file` to the certificate of the server's authority")
}

fn cause<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| {
        error.source()
    })
}
