//! [`BucketFolder`]: the objects below a prefix of a bucket, for callers with a format of their own.

use std::{
    collections::BTreeMap,
    mem,
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{Error, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, path::Path};

use ipfs_kit_backup::{Bucket, DestinationError};
use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_store::StoreError;

use super::{
    Result, TierOptions, TierSpec,
    bucket::PIECE_BYTES,
    credentials,
    failure::{self, Failure},
    key_file::{KEY_ID, SECRET},
    provider::Clients,
};

/// The remedies of a tier, and what they are for other callers.
const WORDING: [(&str, &str); 3] = [
    ("the tier's ", "the "),
    ("repeat `ipfs-kit tier add` with", "pass"),
    (
        "repeat `ipfs-kit tier add` to turn them on",
        "use a bucket without it",
    ),
];

/// Where a bucket is, and how to reach it.
pub struct BucketAddress {
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`.
    pub url: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
}

/// An object as a listing has found it.
pub struct ListedObject {
    /// The path below the folder.
    pub path: String,
    meta: ObjectMeta,
}

impl ListedObject {
    pub fn size(&self) -> u64 {
        self.meta.size
    }
}

pub struct BucketFolder {
    url: String,
    prefix: Path,
    clients: Clients,
    is_signed: bool,
}

/// All that a folder has, at any depth.
pub struct Listing {
    pub objects: Vec<ListedObject>,
    /// The keys below the folder that are no paths, such as `logs//a`. They cannot be read.
    pub unusual_keys: Vec<String>,
}

impl BucketFolder {
    /// Sends no request. The access key comes from the environment, as do the server and the
    /// region unless they are given.
    pub fn new(address: BucketAddress, options: &TierOptions) -> Result<BucketFolder> {
        BucketFolder::open(address, options, false)
    }

    /// As [`BucketFolder::new`], but without an access key it reads what is public.
    pub fn for_reading(address: BucketAddress, options: &TierOptions) -> Result<BucketFolder> {
        BucketFolder::open(address, options, true)
    }

    fn open(
        address: BucketAddress,
        options: &TierOptions,
        may_be_public: bool,
    ) -> Result<BucketFolder> {
        let mut spec = TierSpec {
            name: "backup".into(),
            url: address.url,
            endpoint: address.endpoint,
            region: address.region,
            credentials_file: None,
            profile: None,
            storage_class: None,
            sse: None,
            sse_kms_key: None,
            virtual_hosts: false,
            proxy: None,
            checksums: false,
            versioned: false,
        };
        if spec.endpoint.is_none() {
            spec.endpoint = credentials::default_endpoint(&spec);
        }
        if spec.region.is_none() {
            spec.region = credentials::default_region(&spec);
        }

        let is_signed = !(may_be_public && credentials::have_no_source(&spec, options));
        Ok(BucketFolder {
            prefix: spec.parse()?.1,
            clients: Clients::with_signing(&spec, options, Arc::default(), is_signed)?,
            url: spec.url,
            is_signed,
        })
    }

    fn path(&self, name: &str) -> Path {
        let parts = name.split('/').filter(|part| !part.is_empty());
        self.prefix.parts().chain(parts.map(Into::into)).collect()
    }

    /// All objects at any depth, of which there may be `limit`. The empty objects by which some
    /// programs mark folders, with a slash at the end, are left out.
    pub async fn objects_below(&self, limit: usize) -> Result<Listing> {
        let mut objects = Vec::new();
        let mut listing = self.clients.store.list(Some(&self.prefix));
        while let Some(meta) = listing
            .try_next()
            .await
            .map_err(|error| self.explain(&error))?
        {
            let names = meta
                .location
                .prefix_match(&self.prefix)
                .into_iter()
                .flatten();
            let path = Vec::from_iter(names.map(|name| name.as_ref().to_owned())).join("/");
            if path.is_empty() {
                continue;
            }

            if objects.len() == limit {
                let message = format!("{} has more than {limit} objects", self.url);
                return Err(StoreError::tier(Kind::Invalid, message));
            }
            objects.push(ListedObject { path, meta });
        }

        let keys = mem::take(&mut *self.clients.unusual_keys.lock()).into_keys();
        let below = |key: String| match key.strip_prefix(&format!("{}/", self.prefix)) {
            Some(rest) => rest.to_owned(),
            None => key,
        };
        Ok(Listing {
            objects,
            unusual_keys: keys.map(below).collect(),
        })
    }

    /// Reads a range of an object. Fails if it was replaced or deleted since its listing.
    pub async fn read_listed(&self, object: &ListedObject, range: Range<u64>) -> Result<Bytes> {
        let changed = || {
            let message = format!(
                "{}/{} has changed while it was read; try again",
                self.url, object.path
            );
            StoreError::tier(Kind::Conflict, message)
        };
        let explain = |error| {
            let (kind, reason) = self.reason_of(&error);
            let message = format!("failed to read {}: {} {reason}", object.path, self.url);
            StoreError::tier(kind, message)
        };
        let tag = |meta: &ObjectMeta| {
            meta.e_tag
                .as_ref()
                .map(|tag| tag.trim_matches('"').to_owned())
        };

        let options = GetOptions::new()
            .with_range(Some(range))
            .with_if_match(object.meta.e_tag.clone());
        let found = match self
            .clients
            .store
            .get_opts(&object.meta.location, options)
            .await
        {
            Err(Error::Precondition { .. }) => return Err(changed()),
            Err(error) if is_absent(&error) => return Err(changed()),
            found => found.map_err(explain)?,
        };

        // Some servers ignore the condition.
        if found.meta.size != object.size() || tag(&found.meta) != tag(&object.meta) {
            return Err(changed());
        }
        found.bytes().await.map_err(explain)
    }

    fn explain(&self, error: &Error) -> StoreError {
        let (kind, reason) = self.reason_of(error);
        StoreError::tier(kind, format!("{} {reason}", self.url))
    }

    fn refusal(&self, error: &Error) -> DestinationError {
        let error = self.explain(error);
        DestinationError::new(error.kind(), error.to_string())
    }

    /// The rest of a sentence that starts with the URL.
    fn reason_of(&self, error: &Error) -> (Kind, String) {
        let is_refused = matches!(failure::status(error), Some(401 | 403))
            || error.to_string().contains("<Code>AccessDenied<");
        let Failure { kind, reason, .. } = failure::explain(error);
        let reason = if failure::is_missing_bucket(error) {
            "has no bucket; create it, or check the URL".into()
        } else if (is_refused && !self.is_signed)
            || (failure::lacks_credentials(error) && credentials::are_unset())
        {
            format!("needs an access key; set {KEY_ID} and {SECRET}, or AWS_PROFILE")
        } else {
            let in_own_words = |reason: String, (old, new)| reason.replace(old, new);
            WORDING.into_iter().fold(reason, in_own_words)
        };
        (kind, reason)
    }
}

type Answer<T> = std::result::Result<T, DestinationError>;

#[async_trait]
impl Bucket for BucketFolder {
    /// Subfolders are listed as empty objects.
    async fn list(&self, folder: &str) -> Answer<BTreeMap<String, u64>> {
        let folder = self.path(folder);
        let listing = self.clients.store.list_with_delimiter(Some(&folder)).await;
        let listing = listing.map_err(|error| self.refusal(&error))?;

        let objects = listing
            .objects
            .iter()
            .map(|meta| (&meta.location, meta.size));
        let folders = listing.common_prefixes.iter().map(|path| (path, 0));
        Ok(objects
            .chain(folders)
            .filter_map(|(path, bytes)| Some((path.filename()?.to_owned(), bytes)))
            .collect())
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Answer<Option<Bytes>> {
        let reading = async {
            let options = GetOptions::new().with_range(range);
            let found = self
                .clients
                .store
                .get_opts(&self.path(name), options)
                .await?;
            found.bytes().await
        };

        match reading.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) if failure::status(&error) == Some(416) => Ok(Some(Bytes::new())),
            Err(error) => Err(self.refusal(&error)),
        }
    }

    async fn put(&self, name: &str, data: Bytes) -> Answer<()> {
        let pieces = data.chunks(PIECE_BYTES).map(|piece| data.slice_ref(piece));
        let written = self
            .clients
            .store
            .put(&self.path(name), pieces.collect())
            .await;
        written.map(drop).map_err(|error| self.refusal(&error))
    }

    async fn delete(&self, name: &str) -> Answer<()> {
        match self.clients.store.delete(&self.path(name)).await {
            Err(error) if !is_absent(&error) => Err(self.refusal(&error)),
            _ => Ok(()),
        }
    }

    fn keeps_deleted(&self) -> bool {
        self.clients.versioned.load(Ordering::Relaxed)
    }
}

/// A missing bucket or KMS key has the same status as a missing object.
fn is_absent(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. }) && failure::explain(error).kind == Kind::Corrupt
}
