//! Requests that list and inspect a bucket's objects, and conditional writes, which do not
//! overwrite another writer's change.

use std::collections::BTreeMap;

use bytes::Bytes;
use object_store::{
    Error, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion,
};

use ipfs_kit_base::{CollectMap, HasKind, Kind};

use super::{
    Result,
    bucket::{Access, Bucket},
    failure,
    format::PROBE,
};

/// The metadata of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ObjectInfo {
    pub bytes: u64,
    /// The ETag without quotes, which servers use differently in listings and in headers.
    pub etag: Option<String>,
    pub modified_ms: i64,
}

impl From<&ObjectMeta> for ObjectInfo {
    fn from(meta: &ObjectMeta) -> Self {
        ObjectInfo {
            bytes: meta.size,
            etag: meta
                .e_tag
                .as_ref()
                .map(|etag| etag.trim_matches('"').to_owned()),
            modified_ms: meta.last_modified.timestamp_millis(),
        }
    }
}

/// The objects of a folder by name, without those of its subfolders.
pub(super) type Listing = BTreeMap<String, ObjectInfo>;

/// The state that an object must have for a write to succeed.
#[derive(Clone, Debug)]
pub(super) enum Expected {
    Any,
    Absent,
    /// The ETag as the server has sent it.
    Version(String),
}

impl Expected {
    fn unchanged(meta: &ObjectMeta) -> Self {
        meta.e_tag.clone().map_or(Expected::Any, Expected::Version)
    }
}

/// Turns the error for a missing, damaged or frozen object into `None`.
pub(super) fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == Kind::Corrupt => Ok(None),
        result => result.map(Some),
    }
}

impl Bucket {
    /// Lists a folder, with one request per 1,000 objects. A deleted bucket gives an empty listing
    /// and opens an alert.
    pub(crate) async fn objects(&self, folder: &str) -> Result<Listing> {
        let listed = self
            .store
            .list_with_delimiter(Some(&self.path(&[folder])))
            .await;
        let is_deleted = listed.as_ref().is_err_and(failure::is_missing_bucket);
        let objects = match self.record_outcome(Access::Read, listed) {
            Err(_) if is_deleted => Vec::new(),
            listed => listed?.objects,
        };

        Ok(objects
            .iter()
            .filter_map(|meta| Some((meta.location.filename()?.to_owned(), meta.into())))
            .collect_map())
    }

    /// Reads the first byte of an object. Unlike HEAD and a listing, that fails for a frozen
    /// object: one in an archive storage class.
    pub(crate) async fn peek(&self, name: &str) -> Result<ObjectInfo> {
        let reading = async {
            let first_byte = GetOptions::new().with_range(Some(0..1_u64));
            let found = self
                .store
                .get_opts(&self.path(&[&self.folder, name]), first_byte)
                .await?;
            let info = ObjectInfo::from(&found.meta);
            found.bytes().await.map(|_| info)
        };
        self.record_outcome(Access::Read, reading.await)
    }

    /// The condition that an object stays as it is now.
    pub(crate) async fn version_of(&self, name: &str) -> Result<Expected> {
        let found = self.record_outcome(
            Access::Read,
            self.store.head(&self.path(&[&self.folder, name])).await,
        );
        Ok(unless_damaged(found)?
            .as_ref()
            .map_or(Expected::Absent, Expected::unchanged))
    }

    /// The start of an object, empty if it cannot be read, and the condition that it stays as it
    /// is.
    pub(crate) async fn get_versioned(
        &self,
        name: &str,
        max_bytes: u64,
    ) -> Result<(Bytes, Expected)> {
        let reading = async {
            let start = GetOptions::new().with_range(Some(0..max_bytes));
            let found = self
                .store
                .get_opts(&self.path(&[&self.folder, name]), start)
                .await?;
            let version = Expected::unchanged(&found.meta);
            Ok((found.bytes().await?, version))
        };
        let read = reading.await;
        let is_absent = matches!(read, Err(Error::NotFound { .. }));

        match unless_damaged(self.record_outcome(Access::Read, read))? {
            Some(found) => Ok(found),
            None if is_absent => Ok((Bytes::new(), Expected::Absent)),
            None => Ok((Bytes::new(), self.version_of(name).await?)),
        }
    }

    /// Stores an object if it is as expected. A request that was repeated may return false although
    /// it has succeeded.
    pub(crate) async fn put_if(&self, name: &str, data: Bytes, expected: Expected) -> Result<bool> {
        let mode = match expected {
            Expected::Any => return self.put(name, data).await.map(|()| true),
            Expected::Absent => PutMode::Create,
            Expected::Version(etag) => PutMode::Update(UpdateVersion {
                e_tag: Some(etag),
                version: None,
            }),
        };

        let written = match self
            .store
            .put_opts(&self.path(&[&self.folder, name]), data.into(), mode.into())
            .await
        {
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(false),
            written => written.map(|_| true),
        };
        self.record_outcome(Access::Write, written)
    }

    /// Tests whether the server honours conditions. Some ignore them, and some refuse every write
    /// that has one.
    pub(crate) async fn honours_conditions(&self) -> Result<bool> {
        const WRONG_ETAG: &str = "\"0123456789abcdef0123456789abcdef\"";

        let data = Bytes::from_static(b"?");
        let trial = async {
            self.delete(PROBE).await?;
            let put = |expected| self.put_if(PROBE, data.clone(), expected);
            let honours = put(Expected::Absent).await?
                && !put(Expected::Absent).await?
                && !put(Expected::Version(WRONG_ETAG.into())).await?
                && put(self.version_of(PROBE).await?).await?;
            Result::<bool>::Ok(honours)
        };
        let honours = trial.await.unwrap_or(false);

        // A plain write distinguishes a server that refuses conditions from one that is failing.
        self.put(PROBE, data).await?;
        // A refused deletion is reported by its alert.
        let _ = self.delete(PROBE).await;
        Ok(honours)
    }
}
