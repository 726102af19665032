//! Sans-IO: the settings of all tiers, and the description of one.

use std::{path::PathBuf, time::Duration};

use object_store::path::Path;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::Url;

use ipfs_kit_base::Kind;
use ipfs_kit_store::{StoreError, StoreOptions, files::check_name};

use super::Result;

const MAX_BUFFER_BYTES: u64 = 64 << 20;
/// Leaves space for the names of objects within the 1,024 bytes of a key.
const MAX_URL_BYTES: usize = 512;
const MAX_KMS_KEY_BYTES: usize = 2048;
const MAX_PROFILE_BYTES: usize = 255;
const SSE_KMS: &str = "aws:kms";
/// Turns off an option that a repeated `tier add` would keep.
const NONE: &str = "none";

/// The settings that all tiers of a node share.
#[derive(Clone, Debug, Default)]
pub struct TierOptions {
    /// The folder and the size of the disk cache.
    pub disk_cache: Option<(PathBuf, u64)>,
    /// The node's memory budget, in bytes.
    pub max_memory: Option<u64>,
    /// `None` for [`TierOptions::CHECK_INTERVAL`].
    pub check_interval: Option<Duration>,
    pub metadata_service: Option<String>,
    pub ca_file: Option<PathBuf>,
}

impl TierOptions {
    pub const CHECK_INTERVAL: Duration = Duration::from_secs(600);

    /// The size of a pack, which is built in memory, and of the buffer for downloads.
    pub(super) fn buffer_bytes(&self) -> u64 {
        self.max_memory
            .map_or(MAX_BUFFER_BYTES, |budget| MAX_BUFFER_BYTES.min(budget / 16))
    }

    /// Fits the repo's caches into the memory budget. Their default sizes fit the smallest budget.
    pub fn limit_caches(&self, store: &mut StoreOptions) {
        let Some(budget) = self.max_memory else {
            return;
        };
        store.block_cache_bytes = store.block_cache_bytes.map(|bytes| bytes.min(budget / 4));
        store.kv_cache_bytes = store.kv_cache_bytes.min((budget / 16) as usize);
        store.soft_cache_bytes = store.soft_cache_bytes.min(budget / 16);
    }
}

/// An S3 bucket.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TierSpec {
    /// The tier's name
    pub name: String,
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`
    pub url: String,
    /// The server's URL; null for Amazon S3
    pub endpoint: Option<String>,
    /// The bucket's region; null for `us-east-1`, and in a request for the default of `tier add`
    pub region: Option<String>,
    /// A file on the node with the access key; null for the node's environment
    pub credentials_file: Option<PathBuf>,
    /// The profile in the credentials file, or else in the node's `~/.aws/credentials`
    pub profile: Option<String>,
    /// The storage class of new packs; in a request null keeps it, and `none` removes it
    pub storage_class: Option<String>,
    /// Server-side encryption: `AES256`, `aws:kms` or `aws:kms:dsse`; in a request null keeps it,
    /// and `none` removes it
    pub sse: Option<String>,
    /// The KMS key for server-side encryption; in a request null keeps it, and `none` removes it
    pub sse_kms_key: Option<String>,
    /// Whether the bucket is named in the host instead of the path
    #[serde(default)]
    pub virtual_hosts: bool,
    /// The URL of an HTTP proxy
    pub proxy: Option<String>,
    /// Whether uploads have a checksum header, as Object Lock needs; detected, and ignored in a
    /// request
    #[serde(default)]
    pub checksums: bool,
    /// Whether the bucket keeps deleted objects as old versions; detected, and ignored in a request
    #[serde(default)]
    pub versioned: bool,
}

impl TierSpec {
    pub(super) fn region(&self) -> &str {
        self.region.as_deref().unwrap_or("us-east-1")
    }

    pub fn versioning_warning(&self) -> Option<String> {
        self.versioned.then(|| {
            format!(
                "the bucket of the tier {} has versioning: deletions free no space without a \
                 lifecycle rule that expires noncurrent versions",
                self.name
            )
        })
    }

    /// Keeps the storage class and the encryption of `known` unless they are given. Losing them
    /// would go unnoticed, because requests succeed without them.
    pub(super) fn inherit_storage_options(&mut self, known: Option<&TierSpec>) {
        let class = self
            .storage_class
            .take()
            .or_else(|| known?.storage_class.clone());
        self.storage_class = class
            .filter(|class| is_on(class))
            .map(|class| class.to_ascii_uppercase());

        if self.sse.is_none() {
            self.sse = known.and_then(|known| known.sse.clone());
            if self.sse_kms_key.as_deref().is_some_and(is_on) && !self.uses_kms() {
                self.sse = Some(SSE_KMS.into());
            }
        }
        if self.uses_kms() && self.sse_kms_key.is_none() {
            self.sse_kms_key = known.and_then(|known| known.sse_kms_key.clone());
        }

        self.sse.take_if(|sse| !is_on(sse));
        self.sse_kms_key.take_if(|key| !is_on(key));
    }

    fn uses_kms(&self) -> bool {
        matches!(self.sse.as_deref(), Some(SSE_KMS | "aws:kms:dsse"))
    }

    fn check_storage_options(&self) -> Result<(), &'static str> {
        if matches!(
            self.storage_class.as_deref(),
            Some("GLACIER" | "DEEP_ARCHIVE")
        ) {
            return Err(
                "GLACIER and DEEP_ARCHIVE have no instant access; use GLACIER_IR or STANDARD_IA",
            );
        }
        if !self.storage_class.as_deref().is_none_or(is_word) {
            return Err("invalid storage class: expected a name such as STANDARD_IA");
        }

        if !self.uses_kms() && self.sse.as_deref().is_some_and(|sse| sse != "AES256") {
            return Err("invalid `--sse`: expected AES256, aws:kms, aws:kms:dsse or none");
        }
        match &self.sse_kms_key {
            Some(_) if !self.uses_kms() => {
                Err("`--sse-kms-key` needs `--sse aws:kms` or `--sse aws:kms:dsse`")
            }
            Some(key) if !key.is_ascii() || !is_line(key, MAX_KMS_KEY_BYTES) => {
                Err("invalid KMS key: expected an ID, an alias or an ARN of at most 2,048 bytes")
            }
            _ => Ok(()),
        }
    }

    fn check_access_options(&self) -> Result<(), &'static str> {
        if self
            .profile
            .as_deref()
            .is_some_and(|name| !is_line(name, MAX_PROFILE_BYTES))
        {
            return Err("invalid profile: expected a name of 1 to 255 bytes");
        }

        if self
            .proxy
            .as_deref()
            .is_some_and(|url| !url.starts_with("http://") || check_endpoint(url).is_err())
        {
            return Err("invalid proxy: expected http://HOST[:PORT], without a user");
        }

        let has_domain = |url: &str| Url::parse(url).is_ok_and(|url| url.domain().is_some());
        if self.virtual_hosts && !self.endpoint.as_deref().is_none_or(has_domain) {
            return Err("`--virtual-hosts` needs an endpoint with a host name, not an IP address");
        }
        Ok(())
    }

    /// Checks all fields, and returns the bucket and the prefix. Errors never quote a URL, which
    /// may contain a password.
    pub(super) fn parse(&self) -> Result<(&str, Path)> {
        let invalid = |message: &str| StoreError::tier(Kind::Invalid, message);
        check_name(&self.name)?;
        if let Some(endpoint) = &self.endpoint {
            check_endpoint(endpoint)
                .map_err(|reason| invalid(&format!("the endpoint {reason}")))?;
        }
        if !self.region.as_deref().is_none_or(is_word) {
            return Err(invalid(
                "invalid region: expected a name such as eu-west-1; check `--region` and \
                 AWS_REGION",
            ));
        }
        self.check_storage_options().map_err(invalid)?;
        self.check_access_options().map_err(invalid)?;

        let rest = self
            .url
            .strip_prefix("s3://")
            .filter(|rest| rest.len() <= MAX_URL_BYTES)
            .unwrap_or_default();
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        match Path::parse(prefix) {
            Ok(prefix) if is_word(bucket) => Ok((bucket, prefix)),
            _ => Err(invalid(
                "invalid tier URL: expected s3://BUCKET or s3://BUCKET/PREFIX, of at most 512 \
                 bytes; name the server with `--endpoint`",
            )),
        }
    }
}

fn is_on(option: &str) -> bool {
    !option.eq_ignore_ascii_case(NONE)
}

fn is_line(text: &str, max_bytes: usize) -> bool {
    (1..=max_bytes).contains(&text.len()) && !text.contains(char::is_control)
}

/// Whether a text is safe in a URL, a header and a terminal.
pub(super) fn is_word(text: &str) -> bool {
    text.len() <= 255
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Checks the URL of a server; the error follows its name in a sentence.
pub fn check_endpoint(text: &str) -> Result<(), String> {
    let is_http = Url::parse(text).is_ok()
        && text
            .parse::<hyper::Uri>()
            .is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    if is_http && text.len() <= MAX_URL_BYTES && !text.contains(['@', '?', '#']) {
        return Ok(());
    }

    Err("has to be http://HOST[:PORT] or https://HOST[:PORT], without a user or a query".into())
}
