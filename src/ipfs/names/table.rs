//! The durable table of the records that this node republishes.

use std::{ops::Bound, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{PeerId, cbor};
use ipfs_kit_store::{Batch, Durability, Kv};

use super::{MAX_RECORD_BYTES, NameError, Record};

/// The table of [`StoredRow`]s, keyed by peer ID.
const TABLE: &str = "names";
/// Rows read at a time.
const PAGE_ROWS: usize = 256;

/// How a record that was published here is signed again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Renewal {
    /// The key's name at the time of publishing.
    pub key: String,
    pub lifetime: Duration,
}

#[derive(Debug, Clone)]
pub(super) struct Row {
    pub record: Record,
    /// How to renew the record; `None` if the name was never published on this node.
    pub renewal: Option<Renewal>,
}

#[derive(Serialize, Deserialize)]
struct StoredRow {
    record: Bytes,
    renewal: Option<Renewal>,
}

impl Row {
    pub(super) fn decode(bytes: &[u8]) -> Option<Row> {
        let StoredRow { record, renewal } = cbor::from_slice(bytes, 2 * MAX_RECORD_BYTES).ok()?;
        Some(Row {
            record: Record::decode(&record).ok()?,
            renewal,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        cbor::to_vec(&StoredRow {
            record: self.record.bytes().clone(),
            renewal: self.renewal.clone(),
        })
    }

    pub(super) fn has_expired(&self, now_ms: u64) -> bool {
        self.record.remaining(now_ms).is_zero()
    }
}

pub(super) struct Table {
    kv: Arc<dyn Kv>,
    writing: Mutex<()>,
}

impl Table {
    pub(super) fn new(kv: Arc<dyn Kv>) -> Self {
        Table {
            kv,
            writing: Mutex::default(),
        }
    }

    /// Reads a row. A damaged row counts as missing, so that publishing repairs it.
    pub(super) fn get(&self, name: PeerId) -> Result<Option<Row>, NameError> {
        let Some(bytes) = self.kv.get(TABLE, &name.to_bytes())? else {
            return Ok(None);
        };

        let row = Row::decode(&bytes);
        if row.is_none() {
            warn!(%name, "the stored record of a name is damaged; publish the name again");
        }
        Ok(row)
    }

    /// Changes a row atomically, and blocks until that is durable.
    pub(super) fn update<T>(
        &self,
        name: PeerId,
        change: impl FnOnce(&mut Option<Row>) -> Result<T, NameError>,
    ) -> Result<T, NameError> {
        let _writing = self.writing.lock();
        let mut row = self.get(name)?;
        let before = row.as_ref().map(Row::encode);
        let result = change(&mut row)?;

        let mut batch = Batch::new();
        match row.as_ref().map(Row::encode) {
            same if same == before => return Ok(result),
            Some(bytes) => batch.put(TABLE, name.to_bytes(), bytes),
            None => batch.delete(TABLE, name.to_bytes()),
        }
        self.kv.commit(batch, Durability::Immediate)?;
        Ok(result)
    }

    pub(super) fn names(&self) -> Result<Vec<PeerId>, NameError> {
        let mut names = Vec::new();
        let mut after = Vec::new();
        loop {
            let mut page =
                self.kv
                    .scan(TABLE, Bound::Excluded(&after), Bound::Unbounded, PAGE_ROWS)?;
            names.extend(
                page.iter()
                    .filter_map(|(key, _)| PeerId::from_bytes(key).ok()),
            );

            let Some((last, _)) = page.pop() else {
                return Ok(names);
            };
            after = last;
        }
    }
}
