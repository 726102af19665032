//! One tier's bucket: its requests, and their alerts.

use std::{
    ops::Range,
    sync::{
        Arc, Once,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, aws::AmazonS3, path::Path};
use parking_lot::Mutex;

use ipfs_kit_base::Kind;
use ipfs_kit_store::StoreError;

use super::{
    Result, TierOptions, TierSpec,
    alerts::TierAlert,
    failure::{Failure, explain},
    format::PROBE,
    objects::ObjectInfo,
    options::is_word,
    provider::Clients,
    transport::MAX_BODY_BYTES,
};

/// An upload shows progress in steps of this size.
pub(super) const PIECE_BYTES: usize = 256 << 10;

/// The kind of a request. An access key may allow one kind and not another, so each has its own
/// alert.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
    Delete,
}

/// The client of a tier. It reads any node's folder, but writes and deletes only in this node's.
pub(super) struct Bucket {
    pub spec: TierSpec,
    /// This node's folder below the prefix.
    pub folder: String,
    prefix: Path,
    pub store: AmazonS3,
    /// As `store`, but writes with the tier's storage class.
    pack_store: AmazonS3,
    versioned: Arc<AtomicBool>,
    versioning_logged: Once,
    /// The failure of the last request, by [`Access`].
    failures: Mutex<[Option<TierAlert>; 3]>,
}

impl Bucket {
    /// Builds the clients without sending a request.
    pub(crate) fn new(
        spec: TierSpec,
        folder: String,
        options: &TierOptions,
        requests: Arc<AtomicU64>,
    ) -> Result<Bucket> {
        let (_, prefix) = spec.parse()?;
        let Clients {
            store,
            pack_store,
            versioned,
            ..
        } = Clients::new(&spec, options, requests)?;

        Ok(Bucket {
            spec,
            folder,
            prefix,
            store,
            pack_store,
            versioned,
            versioning_logged: Once::new(),
            failures: Mutex::default(),
        })
    }

    /// The tier's description, including versioning that a deletion has revealed since `tier add`.
    pub(crate) fn current_spec(&self) -> TierSpec {
        TierSpec {
            versioned: self.versioned.load(Ordering::Relaxed),
            ..self.spec.clone()
        }
    }

    /// Logs once that deletions free no space, if the bucket has versioning. Commands print their
    /// own warning.
    pub(crate) fn log_if_versioned(&self) {
        if let Some(warning) = self.current_spec().versioning_warning() {
            self.versioning_logged.call_once(|| info!("{warning}"));
        }
    }

    /// Only packs get the storage class: cold classes bill a minimum size and age.
    fn store_for(&self, name: &str) -> &AmazonS3 {
        if name.ends_with(".car") {
            &self.pack_store
        } else {
            &self.store
        }
    }

    /// The path of an object or folder below the tier's prefix.
    pub(crate) fn path(&self, names: &[&str]) -> Path {
        let parts = names.iter().flat_map(|name| name.split('/'));
        self.prefix.parts().chain(parts.map(Into::into)).collect()
    }

    /// The URL of this node's folder.
    pub(crate) fn url(&self) -> String {
        format!("{}/{}", self.spec.url.trim_end_matches('/'), self.folder)
    }

    /// The alert for a failed request, unless a later one of its kind has succeeded.
    pub(crate) fn failure(&self) -> Option<TierAlert> {
        self.failures.lock().iter().flatten().next().cloned()
    }

    /// Stores an object. The signature covers its SHA-256, which the server checks.
    pub(crate) async fn put(&self, name: &str, data: Bytes) -> Result<()> {
        let pieces = data
            .chunks(PIECE_BYTES)
            .map(|piece| data.slice_ref(piece))
            .collect();

        let path = self.path(&[&self.folder, name]);
        let written = self.store_for(name).put(&path, pieces).await;
        self.record_outcome(Access::Write, written).map(drop)
    }

    /// Copies an object of `folder` on the server.
    pub(crate) async fn copy(&self, folder: &str, from: &str, to: &str) -> Result<()> {
        let copied = self
            .store_for(to)
            .copy(&self.path(&[folder, from]), &self.path(&[&self.folder, to]))
            .await;
        self.record_outcome(Access::Write, copied)
    }

    /// Deletes an object, if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let deleted = self.store.delete(&self.path(&[&self.folder, name])).await;
        match self.record_outcome(Access::Delete, deleted) {
            Err(StoreError::Tier {
                kind: Kind::Corrupt,
                ..
            }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Checks that the server has an object of this size.
    pub(crate) async fn confirm(&self, name: &str, bytes: u64) -> Result<ObjectInfo> {
        let head = self.store.head(&self.path(&[&self.folder, name])).await;
        let found = self.record_outcome(Access::Read, head)?;

        if found.size != bytes {
            let message = format!(
                "{}/{name} has {} bytes instead of {bytes}",
                self.url(),
                found.size
            );
            return Err(StoreError::tier(Kind::Corrupt, message));
        }
        Ok(ObjectInfo::from(&found))
    }

    /// Reads an object, or the part of `range` that exists.
    pub(crate) async fn get(
        &self,
        folder: &str,
        name: &str,
        range: Option<Range<u64>>,
    ) -> Result<Bytes> {
        let reading = async {
            let found = self
                .store
                .get_opts(
                    &self.path(&[folder, name]),
                    GetOptions::new().with_range(range),
                )
                .await?;

            let mut data = Vec::with_capacity(
                MAX_BODY_BYTES.min((found.range.end - found.range.start) as usize),
            );
            let mut pieces = found.into_stream();
            while let Some(piece) = pieces.try_next().await? {
                data.extend_from_slice(&piece);
            }
            Ok(data.into())
        };

        self.record_outcome(Access::Read, reading.await)
    }

    /// The folders below the prefix.
    pub(crate) async fn folders(&self) -> Result<Vec<String>> {
        let listed = self.record_outcome(
            Access::Read,
            self.store.list_with_delimiter(Some(&self.prefix)).await,
        )?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names
            .filter(|name| is_word(name))
            .map(str::to_owned)
            .collect())
    }

    /// Writes, reads and deletes an object.
    pub(crate) async fn probe(&self) -> Result<()> {
        self.put(PROBE, Bytes::from_static(b"?")).await?;
        self.get(&self.folder, PROBE, Some(0..1)).await?;
        self.delete(PROBE).await
    }

    /// Opens or closes the alert for this kind of access, and converts the request's error.
    pub(crate) fn record_outcome<T>(
        &self,
        access: Access,
        result: object_store::Result<T>,
    ) -> Result<T> {
        let failure = &mut self.failures.lock()[access as usize];
        *failure = None;

        result.map_err(|error| {
            let Failure {
                kind,
                alert,
                reason,
            } = explain(&error);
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
