//! The [`DhtStore`] on the repo's key-value store.

use std::{ops::Bound, sync::Arc};

use ipfs_kit_net::{DhtStore, StoreChange};
use ipfs_kit_store::{Batch, Durability, Kv};

/// The table of DHT records.
const TABLE: &str = "dht";

/// A [`DhtStore`] on a key-value store.
pub(crate) struct KvDhtStore(Arc<dyn Kv>);

impl KvDhtStore {
    /// A store on `soft`, the engine for data whose loss is harmless.
    pub(crate) fn new(soft: Arc<dyn Kv>) -> Self {
        KvDhtStore(soft)
    }
}

impl DhtStore for KvDhtStore {
    fn load(&self, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>, String> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.0
            .scan(TABLE, from, Bound::Unbounded, limit)
            .map_err(|e| e.to_string())
    }

    fn write(&self, changes: Vec<StoreChange>) -> Result<(), String> {
        let mut batch = Batch::new();
        for (key, value) in changes {
            match value {
                Some(value) => batch.put(TABLE, key, value),
                None => batch.delete(TABLE, key),
            }
        }
        self.0
            .commit(batch, Durability::Lazy)
            .map_err(|e| e.to_string())
    }
}
