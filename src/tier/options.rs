//! Sans-IO: the settings of all tiers, and the description of one.

use std::{path::PathBuf, time::Duration};

use object_store::path::Path;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::Url;

use super::Result;
use crate::{
    base::Kind,
    store::{StoreError, StoreOptions, files::check_name},
};

const MAX_BUFFER_BYTES: u64 = 64 << 20;
/// Leaves space for the names of objects within the 1,024 bytes of a key.
const MAX_URL_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(crate) struct TierOptions {
    /// The folder and the size of the disk cache.
    pub disk_cache: Option<(PathBuf, u64)>,
    pub max_memory: Option<u64>,
    /// `None` for [`TierOptions::CHECK_INTERVAL`].
    pub check_interval: Option<Duration>,
    pub metadata_service: Option<String>,
    pub ca_file: Option<PathBuf>,
}

impl TierOptions {
    pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(600);

    /// The size of a pack, which is built in memory, and of the buffer for downloads.
    pub(super) fn buffer_bytes(&self) -> u64 {
        self.max_memory.map_or(MAX_BUFFER_BYTES, |budget| MAX_BUFFER_BYTES.min(budget / 16))
    }

    /// Fits the repo's caches into the memory budget. Their defaults fit the smallest one.
    pub(crate) fn limit_caches(&self, store: &mut StoreOptions) {
        let Some(budget) = self.max_memory else { return };
        store.block_cache_bytes = store.block_cache_bytes.map(|bytes| bytes.min(budget / 4));
        store.kv_cache_bytes = store.kv_cache_bytes.min((budget / 16) as usize);
        store.soft_cache_bytes = store.soft_cache_bytes.min(budget / 16);
    }
}

/// An S3 bucket.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TierSpec {
    /// The tier's name
    pub name: String,
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`
    pub url: String,
    /// The server's URL; null for Amazon S3
    pub endpoint: Option<String>,
    /// The bucket's region; null for `us-east-1`
    pub region: Option<String>,
    /// A file on the node with the access key; null for the node's environment
    pub credentials_file: Option<PathBuf>,
}

impl TierSpec {
    /// Checks all fields, and returns the bucket and the prefix. Errors repeat no URL, which may have a password.
    pub(super) fn parse(&self) -> Result<(&str, Path)> {
        let invalid = |message: &str| StoreError::tier(Kind::Invalid, message);
        check_name(&self.name)?;
        if let Some(endpoint) = &self.endpoint {
            check_endpoint(endpoint).map_err(|reason| invalid(&format!("the endpoint {reason}")))?;
        }
        if !self.region.as_deref().is_none_or(is_word) {
            return Err(invalid("a region is a word such as eu-west-1"));
        }
        let rest = self.url.strip_prefix("s3://").filter(|rest| rest.len() <= MAX_URL_BYTES).unwrap_or_default();
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let parsed = Path::parse(prefix).ok().filter(|_| is_word(bucket)).map(|prefix| (bucket, prefix));
        parsed.ok_or_else(|| {
            invalid(
                "a tier's URL is s3://BUCKET or s3://BUCKET/PREFIX, of at most 512 bytes; --endpoint names the server",
            )
        })
    }
}

/// Whether a text is safe in a URL, a header and a terminal.
pub(super) fn is_word(text: &str) -> bool {
    text.len() <= 255
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Checks the URL of a server; the error follows its name in a sentence.
pub(crate) fn check_endpoint(text: &str) -> Result<(), String> {
    let is_http = Url::parse(text).is_ok()
        && text.parse::<hyper::Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    match is_http && text.len() <= MAX_URL_BYTES && !text.contains(['@', '?', '#']) {
        true => Ok(()),
        false => Err("has to be http://HOST[:PORT] or https://HOST[:PORT], without a user or a query".into()),
    }
}
