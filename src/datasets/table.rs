//! A node's table of rows: the registry itself on a lone node, and a copy of the cluster's on a
//! member.

use std::{ops::Bound, sync::Arc};

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OwnedMutexGuard};

use ipfs_kit_base::{Cid, cbor, spawn_blocking};
use ipfs_kit_cluster::ClusterId;
use ipfs_kit_member::versions::Position;
use ipfs_kit_store::{Batch, Durability, Kv, Repo};

use super::{
    Collection, RegistryError, Result,
    cache::{Cache, FilesIndex},
    history::History,
    rows::{Item, Origin, Scope, StoredRow, decode},
};

const ROWS: &str = "registry";
/// The reference of each version by its id, also after its removal.
const REFERENCES: &str = "registry-references";
const SYNC: &str = "registry-sync";
const CURSOR: &[u8] = b"cursor";

/// How far a member has copied its cluster's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub cluster: ClusterId,
    pub position: Position,
}

pub(super) struct Table {
    kv: Arc<dyn Kv>,
    cache: Arc<parking_lot::Mutex<Cache>>,
    writing: Arc<Mutex<()>>,
}

/// The exclusive right to change the table.
pub(super) struct Writer {
    kv: Arc<dyn Kv>,
    cache: Arc<parking_lot::Mutex<Cache>>,
    guard: Arc<OwnedMutexGuard<()>>,
}

impl Table {
    pub(crate) fn new(repo: &Repo) -> Table {
        Table {
            kv: repo.state().clone(),
            cache: Arc::default(),
            writing: Arc::default(),
        }
    }

    pub(crate) async fn writer(&self) -> Writer {
        let guard = self.writing.clone().lock_owned().await;
        Writer {
            kv: self.kv.clone(),
            cache: self.cache.clone(),
            guard: Arc::new(guard),
        }
    }

    pub(crate) async fn rows(&self, scope: Scope<'_>) -> Result<Vec<StoredRow>> {
        let kv = self.kv.clone();
        let from = scope.prefix().into_bytes();
        let end = [&from[..], &[u8::MAX]].concat();

        let reading = spawn_blocking(move || -> Result<Vec<StoredRow>> {
            let rows = kv.scan(
                ROWS,
                Bound::Included(&from),
                Bound::Excluded(&end),
                usize::MAX,
            )?;
            rows.iter().map(|(_, row)| decode(row)).collect()
        });
        reading.await.map_err(|_| RegistryError::Stopped)?
    }

    /// The history of a name. On a member, it lacks the foreign rows.
    pub(crate) async fn history(
        &self,
        collection: Collection,
        name: &str,
        is_member: bool,
    ) -> Result<Arc<History>> {
        let full_name = format!("{collection}:{name}");
        let changes = self.cache.lock().changes();
        if let Some(history) = self.cache.lock().get(&full_name) {
            return Ok(history);
        }

        let mut rows = self.rows(Scope::Name(collection, name)).await?;
        let has_foreign = rows.iter().any(|stored| stored.origin == Origin::Foreign);
        rows.retain(|stored| !is_member || stored.origin != Origin::Foreign);

        let history = Arc::new(History::new(collection, name, rows));
        if !has_foreign {
            let mut cache = self.cache.lock();
            cache.insert(full_name, history.clone(), changes);
        }
        Ok(history)
    }

    /// The rows of the versions with these files, and the tombstones of some that had them.
    pub(crate) async fn rows_with(&self, files: &Cid) -> Result<Vec<StoredRow>> {
        let changes = self.cache.lock().changes();
        let known = self.cache.lock().by_files().map(|it| it.keys_of(files));
        let keys = match known {
            Some(keys) => keys,
            None => {
                let mut index = FilesIndex::default();
                let rows = self.rows(Scope::All).await?;
                rows.iter().for_each(|stored| index.add(stored));
                let keys = index.keys_of(files);
                self.cache.lock().set_by_files(index, changes);
                keys
            }
        };

        let rows = keys.iter().map(|key| self.row(key));
        rows.filter_map(Result::transpose).collect()
    }

    pub(crate) fn row(&self, key: &str) -> Result<Option<StoredRow>> {
        self.kv
            .get(ROWS, key.as_bytes())?
            .map(|row| decode(&row))
            .transpose()
    }

    pub(crate) fn reference_of(&self, id: &str) -> Result<Option<String>> {
        self.kv
            .get(REFERENCES, id.as_bytes())?
            .map(|reference| decode(&reference))
            .transpose()
    }

    pub(crate) fn cursor(&self) -> Result<Option<Cursor>> {
        self.kv
            .get(SYNC, CURSOR)?
            .map_or(Ok(None), |cursor| decode(&cursor))
    }
}

impl Writer {
    /// Whether it is certain that the cluster has every row.
    pub(crate) fn is_all_sent(&self) -> bool {
        self.cache.lock().is_all_sent
    }

    /// It holds until a row is stored that the cluster lacks.
    pub(crate) fn mark_all_sent(&self) {
        self.cache.lock().is_all_sent = true;
    }

    /// Stores all rows or none. Durable on return.
    pub(crate) async fn put(&self, rows: &[StoredRow]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        self.commit(batch_of(rows), rows).await
    }

    /// As [`Writer::put`], and moves the cursor in the same step.
    pub(crate) async fn put_with_cursor(
        &self,
        rows: &[StoredRow],
        cursor: Option<Cursor>,
    ) -> Result<()> {
        let mut batch = batch_of(rows);
        batch.put(SYNC, CURSOR, cbor::to_vec(&cursor));
        self.commit(batch, rows).await
    }

    async fn commit(&self, batch: Batch, rows: &[StoredRow]) -> Result<()> {
        let kv = self.kv.clone();
        let cache = self.cache.clone();
        let rows = rows.to_vec();
        // The commit outlives a cancelled caller, and the next writer must see it.
        let guard = self.guard.clone();

        let committing = spawn_blocking(move || {
            let _guard = guard;
            let committed = kv.commit(batch, Durability::Immediate);
            cache.lock().follow(rows, committed.is_ok());
            committed
        });
        Ok(committing.await.map_err(|_| RegistryError::Stopped)??)
    }
}

fn batch_of(rows: &[StoredRow]) -> Batch {
    let mut batch = Batch::new();
    for stored in rows {
        batch.put(ROWS, stored.row.key(), cbor::to_vec(stored));

        let (id, number) = match &stored.row.item {
            Item::Version(version) => (version.id, version.number),
            Item::Removed { id, number, .. } => (*id, *number),
            Item::Move(_) => continue,
        };
        batch.put(
            REFERENCES,
            id.to_string(),
            cbor::to_vec(&stored.row.reference(number)),
        );
    }
    batch
}
