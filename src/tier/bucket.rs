//! One tier's bucket: its requests, and what their failures mean.

use std::{
    error::Error,
    ops::Range,
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::Duration,
};

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{
    GetOptions, ObjectStore, ObjectStoreExt, RetryConfig, RetryError,
    aws::{AmazonS3, AmazonS3Builder},
    client::HttpError,
    path::Path,
};

use super::{
    Result, TierOptions, TierSpec,
    alerts::{DENIED, THROTTLED, TierAlert, UNREACHABLE},
    credentials::{Credentials, NoCredentials},
    format::PROBE,
    lock,
    objects::ObjectInfo,
    options::is_word,
    transport::{MAX_BODY_BYTES, Transport},
};
use crate::{
    base::Kind,
    store::StoreError,
    web::{Client, ClientOptions},
};

const MAX_RETRIES: usize = 4;
/// No request is repeated later than this.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// An upload shows progress in steps of this size.
const PIECE_BYTES: usize = 256 << 10;

/// A key may allow one and not the other, so each has its own alert.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
    Delete,
}

/// Reads any node's folder, and writes and deletes in this node's only.
pub(super) struct Bucket {
    pub spec: TierSpec,
    /// This node's folder below the prefix.
    pub folder: String,
    prefix: Path,
    pub store: AmazonS3,
    /// The failure of the last request, by [`Access`].
    failures: Mutex<[Option<TierAlert>; 3]>,
}

impl Bucket {
    /// Sends no request.
    pub fn new(spec: TierSpec, folder: String, options: &TierOptions, requests: Arc<AtomicU64>) -> Result<Bucket> {
        let invalid = |error: &dyn Error| StoreError::tier(Kind::Invalid, format!("the tier {}: {error}", spec.name));
        let (bucket, prefix) = spec.parse()?;
        let client = Client::new(ClientOptions { ca_file: options.ca_file.clone(), ..ClientOptions::default() });
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(spec.region.as_deref().unwrap_or("us-east-1"))
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..Default::default() })
            .with_http_connector(Transport { client: client.map_err(|e| invalid(&e))?, requests });
        if let Some(endpoint) = &spec.endpoint {
            builder = builder.with_endpoint(endpoint).with_allow_http(true);
        }
        // Each arm names a source: without one, the library would ask its default metadata address.
        builder = match (&spec.credentials_file, &options.metadata_service) {
            (Some(file), _) => builder.with_credentials(Arc::new(Credentials::File(file.clone()))),
            (None, Some(url)) if !Credentials::are_in_environment() => {
                builder.with_metadata_endpoint(url.trim_end_matches('/'))
            }
            (None, _) => builder.with_credentials(Arc::new(Credentials::Environment)),
        };
        let store = builder.build().map_err(|e| invalid(&e))?;
        Ok(Bucket { spec, folder, prefix, store, failures: Mutex::default() })
    }

    pub fn path(&self, names: &[&str]) -> Path {
        self.prefix.parts().chain(names.iter().flat_map(|name| name.split('/')).map(Into::into)).collect()
    }

    /// The URL of this node's folder.
    pub fn url(&self) -> String {
        format!("{}/{}", self.spec.url.trim_end_matches('/'), self.folder)
    }

    pub fn failure(&self) -> Option<TierAlert> {
        lock(&self.failures).iter().flatten().next().cloned()
    }

    /// Stores an object. The signature covers its SHA-256, which the server checks.
    pub async fn put(&self, name: &str, data: Bytes) -> Result<()> {
        let pieces = data.chunks(PIECE_BYTES).map(|piece| data.slice_ref(piece)).collect();
        self.judge(Access::Write, self.store.put(&self.path(&[&self.folder, name]), pieces).await).map(drop)
    }

    /// Copies an object of `folder` on the server.
    pub async fn copy(&self, folder: &str, from: &str, to: &str) -> Result<()> {
        self.judge(Access::Write, self.store.copy(&self.path(&[folder, from]), &self.path(&[&self.folder, to])).await)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: &str) -> Result<()> {
        match self.judge(Access::Delete, self.store.delete(&self.path(&[&self.folder, name])).await) {
            Err(StoreError::Tier { kind: Kind::Corrupt, .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Checks that the server has an object of this size.
    pub async fn confirm(&self, name: &str, bytes: u64) -> Result<ObjectInfo> {
        let found = self.judge(Access::Read, self.store.head(&self.path(&[&self.folder, name])).await)?;
        match found.size {
            size if size == bytes => Ok(ObjectInfo::from(&found)),
            size => {
                Err(StoreError::tier(Kind::Corrupt, format!("{}/{name} has {size} of its {bytes} bytes", self.url())))
            }
        }
    }

    /// An object, or as much of a range as it has.
    pub async fn get(&self, folder: &str, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let reading = async {
            let found = self.store.get_opts(&self.path(&[folder, name]), GetOptions::new().with_range(range)).await?;
            let mut data = Vec::with_capacity(MAX_BODY_BYTES.min((found.range.end - found.range.start) as usize));
            let mut pieces = found.into_stream();
            while let Some(piece) = pieces.try_next().await? {
                data.extend_from_slice(&piece);
            }
            Ok(data.into())
        };
        self.judge(Access::Read, reading.await)
    }

    /// The folders below the prefix.
    pub async fn folders(&self) -> Result<Vec<String>> {
        let listed = self.judge(Access::Read, self.store.list_with_delimiter(Some(&self.prefix)).await)?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.filter(|name| is_word(name)).map(str::to_owned).collect())
    }

    /// Writes, reads and deletes an object.
    pub async fn probe(&self) -> Result<()> {
        self.put(PROBE, Bytes::from_static(b"?")).await?;
        self.get(&self.folder, PROBE, Some(0..1)).await?;
        self.delete(PROBE).await
    }

    /// Opens or closes the alert, and words the error.
    pub fn judge<T>(&self, access: Access, result: object_store::Result<T>) -> Result<T> {
        let failure = &mut lock(&self.failures)[access as usize];
        *failure = None;
        result.map_err(|error| {
            let (kind, alert, reason) = explain(&error);
            let message = format!("the tier {} ({}) {reason}", self.spec.name, self.spec.url);
            *failure = alert.map(|name| TierAlert {
                name: name.into(),
                tier: self.spec.name.clone(),
                message: message.clone(),
            });
            StoreError::tier(kind, message)
        })
    }
}

/// The kind of a failure, its alert, and its reason. Of a response only the code is shown: servers repeat the key's ID.
fn explain(error: &object_store::Error) -> (Kind, Option<&'static str>, String) {
    let causes = || std::iter::successors(Some(error as &dyn Error), |&error| error.source());
    if let Some(remedy) = causes().find_map(|cause| cause.downcast_ref::<NoCredentials>()) {
        return (Kind::Denied, Some(DENIED), format!("has no credentials: {remedy}"));
    }
    let refusal = causes().find_map(|cause| cause.downcast_ref::<RetryError>());
    let Some(status) = refusal.and_then(RetryError::status) else {
        let is_transport = refusal.is_some() || causes().any(|cause| cause.is::<HttpError>());
        let cause =
            causes().last().filter(|_| is_transport).map_or("its answer is not that of S3".into(), ToString::to_string);
        return (
            Kind::Offline,
            Some(UNREACHABLE),
            format!("is unreachable: {cause}; check the server and the tier's endpoint"),
        );
    };
    let code = refusal.and_then(|refusal| refusal.body()?.split_once("<Code>")?.1.split_once('<'));
    let code = code.map(|(code, _)| code).filter(|code| is_word(code));
    let answer = code.map_or_else(|| status.to_string(), |code| format!("{} {code}", status.as_u16()));
    match (status.as_u16(), error) {
        _ if code == Some("NoSuchBucket") => {
            (Kind::Offline, Some(UNREACHABLE), format!("has no bucket ({answer}); create it, or check the tier's URL"))
        }
        (_, object_store::Error::NotFound { path, .. }) => (Kind::Corrupt, None, format!("has no object {path}")),
        (416, _) => (Kind::Corrupt, None, "has an object that is cut off".into()),
        (429 | 503, _) => (
            Kind::Busy,
            Some(THROTTLED),
            format!("is throttling requests ({answer}); try again later, or raise the provider's limits"),
        ),
        (400..=403, _) => (
            Kind::Denied,
            Some(DENIED),
            format!(
                "refuses access ({answer}); check the credentials, their permissions and quota, the region and this machine's clock"
            ),
        ),
        _ => (
            Kind::Offline,
            Some(UNREACHABLE),
            format!("fails ({answer}); check the server, and the tier's endpoint and region"),
        ),
    }
}
