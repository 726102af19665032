//! Builds the S3 clients of a tier, and finds out for `tier add` what its provider supports.

use std::{
    collections::BTreeMap,
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use hyper::HeaderMap;
use object_store::{
    ClientOptions, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, Checksum},
    path::Path,
};
use parking_lot::Mutex;

use ipfs_kit_base::{Kind, spawn_blocking};
use ipfs_kit_store::StoreError;

use super::{
    Result, TierOptions, TierSpec, credentials, failure,
    transport::{STORAGE_CLASS, StoredAs, Transport},
};

const MAX_RETRIES: usize = 4;
/// No request is repeated later than this: it keeps its signature, which S3 accepts for 15 minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(14 * 60);

/// The clients of one bucket. They share connections and credentials.
pub(super) struct Clients {
    pub store: AmazonS3,
    /// Writes with the tier's storage class.
    pub pack_store: AmazonS3,
    /// Set when a deletion leaves an old version.
    pub versioned: Arc<AtomicBool>,
    /// The keys that were taken out of listings, with their sizes.
    pub unusual_keys: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Clients {
    /// Builds the clients without sending a request.
    pub(crate) fn new(
        spec: &TierSpec,
        options: &TierOptions,
        requests: Arc<AtomicU64>,
    ) -> Result<Clients> {
        Clients::with_signing(spec, options, requests, true)
    }

    /// As [`Clients::new`]. Requests without a signature need no key, and reach only public data.
    pub(crate) fn with_signing(
        spec: &TierSpec,
        options: &TierOptions,
        requests: Arc<AtomicU64>,
        is_signed: bool,
    ) -> Result<Clients> {
        let (bucket, _) = spec.parse()?;
        Clients::build(spec, bucket, options, requests, is_signed).map_err(|error| {
            StoreError::tier(
                Kind::Invalid,
                format!("failed to configure the tier {}: {error}", spec.name),
            )
        })
    }

    fn build(
        spec: &TierSpec,
        bucket: &str,
        options: &TierOptions,
        requests: Arc<AtomicU64>,
        is_signed: bool,
    ) -> Result<Clients, Box<dyn Error>> {
        let versioned = Arc::new(AtomicBool::new(spec.versioned));
        let transport = Transport {
            requests,
            region: Some(spec.region().into()),
            versioned: versioned.clone(),
            ..Transport::new(options, spec.proxy.as_deref())?
        };
        let unusual_keys = transport.unusual_keys.clone();

        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(spec.region())
            .with_virtual_hosted_style_request(spec.virtual_hosts)
            // Without a provider the library would ask its default metadata address.
            .with_credentials(credentials::provider(spec, options))
            .with_skip_signature(!is_signed)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: MAX_RETRIES,
                retry_timeout: RETRY_TIMEOUT,
                ..Default::default()
            })
            .with_http_connector(transport);

        if let Some(endpoint) = &spec.endpoint {
            let endpoint = if spec.virtual_hosts {
                endpoint
                    .trim_end_matches('/')
                    .replacen("://", &format!("://{bucket}."), 1)
            } else {
                endpoint.clone()
            };
            builder = builder.with_endpoint(endpoint);
        }
        if spec.checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (key, value) in [
            ("server_side_encryption", &spec.sse),
            ("sse_kms_key_id", &spec.sse_kms_key),
        ] {
            if let Some(value) = value {
                builder = builder.with_config(key.parse()?, value);
            }
        }

        // A copy takes no attributes, but it does take default headers.
        let mut headers = HeaderMap::new();
        if let Some(class) = &spec.storage_class {
            headers.insert(STORAGE_CLASS, class.parse()?);
        }
        let for_packs = builder
            .clone()
            .with_client_options(ClientOptions::new().with_default_headers(headers));
        Ok(Clients {
            store: builder.build()?,
            pack_store: for_packs.build()?,
            versioned,
            unusual_keys,
        })
    }
}

/// Turns the arguments of `tier add` into the description that is stored. `known` is the tier that
/// they change.
///
/// Writes, reads and deletes the object `probe` in `folder`.
pub(super) async fn negotiate(
    spec: TierSpec,
    known: Option<TierSpec>,
    folder: &str,
    options: &TierOptions,
    requests: &Arc<AtomicU64>,
) -> Result<TierSpec> {
    let mut spec = spawn_blocking(move || with_defaults(spec, known.as_ref()))
        .await
        .map_err(|_| StoreError::Closed)?;
    let (_, prefix) = spec.parse()?;
    let probe: Path = prefix
        .parts()
        .chain([folder.into(), "probe".into()])
        .collect();

    // Object Lock needs checksums, and some servers refuse them.
    spec.checksums = true;
    spec.versioned = false;
    let mut clients = Clients::new(&spec, options, requests.clone())?;
    let mut written = clients.pack_store.put(&probe, "?".into()).await;
    if matches!(
        written.as_ref().err().and_then(failure::status),
        Some(400 | 403 | 501)
    ) {
        spec.checksums = false;
        clients = Clients::new(&spec, options, requests.clone())?;
        written = clients.pack_store.put(&probe, "?".into()).await.or(written);
    }
    let written = written.map_err(|error| request_error(&spec, &error))?;

    let read = clients
        .store
        .get(&probe)
        .await
        .map(|found| found.extensions);
    // The bucket's own probe reports a refused deletion.
    let _ = clients.store.delete(&probe).await;
    spec.versioned = clients.versioned.load(Ordering::Relaxed);
    let read = read.map_err(|error| request_error(&spec, &error))?;

    // Servers ignore headers that they do not know.
    let stored_as = written.extensions.get::<StoredAs>();
    if spec.sse.is_some() && !stored_as.is_some_and(|stored| stored.is_encrypted) {
        return Err(tier_error(
            &spec,
            Kind::Invalid,
            "ignores server-side encryption; pass `--sse none` to use it without encryption",
        ));
    }

    let class = read
        .get::<StoredAs>()
        .and_then(|stored| stored.class.as_deref())
        .unwrap_or("STANDARD");
    if spec
        .storage_class
        .as_ref()
        .is_some_and(|wanted| !wanted.eq_ignore_ascii_case(class))
    {
        return Err(tier_error(
            &spec,
            Kind::Invalid,
            "ignores the storage class; pass `--storage-class none` to use its default class",
        ));
    }
    Ok(spec)
}

/// Fills in the options that `tier add` left out. The environment's region and profile apply only
/// here, so that a later environment cannot break a stored tier.
fn with_defaults(mut spec: TierSpec, known: Option<&TierSpec>) -> TierSpec {
    spec.inherit_storage_options(known);

    if spec.profile.is_none() && spec.credentials_file.is_some() {
        spec.profile = match known.filter(|known| known.credentials_file == spec.credentials_file) {
            Some(known) => known.profile.clone(),
            None => credentials::default_profile(&spec),
        };
    }

    if spec.region.is_none() {
        spec.region =
            match known.filter(|known| known.endpoint == spec.endpoint && known.url == spec.url) {
                Some(known) => known.region.clone(),
                None => credentials::default_region(&spec),
            };
    }
    spec
}

fn request_error(spec: &TierSpec, error: &object_store::Error) -> StoreError {
    let failure = failure::explain(error);
    tier_error(spec, failure.kind, &failure.reason)
}

fn tier_error(spec: &TierSpec, kind: Kind, reason: &str) -> StoreError {
    StoreError::tier(
        kind,
        format!("the tier {} ({}) {reason}", spec.name, spec.url),
    )
}
