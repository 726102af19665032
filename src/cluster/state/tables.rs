//! Sans-IO: the state's tables in a key-value store.

use std::{cell::Cell, fmt, ops::Bound, sync::Arc};

use ipfs_kit_store::{Batch, Kv};

use super::{
    error::StateError,
    view::{Change, Row, StateRead},
};

thread_local! {
    static ROWS_READ: Cell<u64> = const { Cell::new(0) };
}

/// How many rows this thread has read since the last call. A read that finds nothing counts as one.
pub fn take_rows_read() -> u64 {
    ROWS_READ.take()
}

fn count_rows(rows: usize) {
    ROWS_READ.set(ROWS_READ.get() + rows.max(1) as u64);
}

/// [`StateRead`] over a key-value store. Cheap to clone.
#[derive(Clone)]
pub struct KvTables(pub Arc<dyn Kv>);

impl fmt::Debug for KvTables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KvTables")
    }
}

impl StateRead for KvTables {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        count_rows(1);
        self.0
            .get(table, key)
            .map_err(|e| StateError::Storage(e.to_string()))
    }

    fn range(
        &self,
        table: &'static str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.0.scan(table, Bound::Included(from), end, limit);
        rows.inspect(|rows| count_rows(rows.len()))
            .map_err(|e| StateError::Storage(e.to_string()))
    }
}

/// Adds the changes of an overlay to a batch.
pub fn fill(batch: &mut Batch, changes: Vec<Change>) {
    for (table, key, value) in changes {
        match value {
            Some(value) => batch.put(table, key, value),
            None => batch.delete(table, key),
        }
    }
}
