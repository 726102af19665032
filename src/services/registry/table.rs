//! A node's table of rows: the registry itself on a lone node, and a copy of the cluster's on a
//! member.

use std::{ops::Bound, sync::Arc};

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{
    RegistryError, Result,
    rows::{Item, Scope, StoredRow, decode},
};
use crate::{
    base::{cbor, spawn_blocking},
    cluster::{ClusterId, versions::Position},
    store::{Batch, Durability, Kv, Repo},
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
    writing: Arc<Mutex<()>>,
}

/// The exclusive right to change the table.
pub(super) struct Writer {
    kv: Arc<dyn Kv>,
    guard: Arc<OwnedMutexGuard<()>>,
}

impl Table {
    pub fn new(repo: &Repo) -> Table {
        Table {
            kv: repo.state().clone(),
            writing: Arc::default(),
        }
    }

    pub async fn writer(&self) -> Writer {
        let guard = self.writing.clone().lock_owned().await;
        Writer {
            kv: self.kv.clone(),
            guard: Arc::new(guard),
        }
    }

    pub async fn rows(&self, scope: Scope<'_>) -> Result<Vec<StoredRow>> {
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

    pub fn row(&self, key: &str) -> Result<Option<StoredRow>> {
        self.kv
            .get(ROWS, key.as_bytes())?
            .map(|row| decode(&row))
            .transpose()
    }

    pub fn reference_of(&self, id: &str) -> Result<Option<String>> {
        self.kv
            .get(REFERENCES, id.as_bytes())?
            .map(|reference| decode(&reference))
            .transpose()
    }

    pub fn cursor(&self) -> Result<Option<Cursor>> {
        self.kv
            .get(SYNC, CURSOR)?
            .map_or(Ok(None), |cursor| decode(&cursor))
    }
}

impl Writer {
    /// Stores all rows or none. Durable on return.
    pub async fn put(&self, rows: &[StoredRow]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        self.commit(batch_of(rows)).await
    }

    /// As [`Writer::put`], and moves the cursor in the same step.
    pub async fn put_with_cursor(&self, rows: &[StoredRow], cursor: Option<Cursor>) -> Result<()> {
        let mut batch = batch_of(rows);
        batch.put(SYNC, CURSOR, cbor::to_vec(&cursor));
        self.commit(batch).await
    }

    async fn commit(&self, batch: Batch) -> Result<()> {
        let kv = self.kv.clone();
        // The commit outlives a cancelled caller, and the next writer must see it.
        let guard = self.guard.clone();

        let committing = spawn_blocking(move || {
            let _guard = guard;
            kv.commit(batch, Durability::Immediate)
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
