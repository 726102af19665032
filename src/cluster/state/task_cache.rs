//! Sans-IO: a cache of decoded task rows. A short task's row is read up to six times on the leader,
//! and a clone is 30 times as fast as decoding.
//!
//! A cached row is used only if its bytes equal the stored ones, so nothing has to be invalidated:
//! neither after a snapshot, nor between applying an entry and its commit. The id stands for the
//! spec, whose hash it is.

use std::{fmt, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use super::{
    error::StateError,
    records::{TASKS, TaskRow},
    task_rows,
    view::StateRead,
};
use crate::cluster::model::TaskId;

/// The number of cached rows. The first two bytes of a task's id choose its slot.
const SLOTS: usize = 1_024;
/// The longest cached row with its parameters, in bytes.
const MAX_ROW_BYTES: usize = 1_024;

/// A cached row, encoded and decoded.
type Slot = Option<Box<(Vec<u8>, TaskRow)>>;

/// The task rows that were written last. Clones share them; the default caches nothing.
#[derive(Clone, Default)]
pub(crate) struct TaskCache(Arc<[Mutex<Slot>]>);

impl fmt::Debug for TaskCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskCache")
    }
}

impl TaskCache {
    pub fn enabled() -> Self {
        TaskCache((0..SLOTS).map(|_| Mutex::default()).collect())
    }

    fn slot(&self, id: &TaskId) -> Option<MutexGuard<'_, Slot>> {
        let slot = self
            .0
            .get(usize::from(u16::from_be_bytes([id.0[0], id.0[1]])) % SLOTS)?;
        Some(slot.lock())
    }

    /// Encodes a row that is about to be written, and caches it.
    pub(super) fn encode(&self, tables: &dyn StateRead, row: TaskRow) -> Vec<u8> {
        let bytes = task_rows::encode(&row);
        if bytes.len() + row.record.spec.param_bytes() <= MAX_ROW_BYTES
            && let Some(mut slot) = self.slot(&row.record.id)
        {
            // Otherwise a master that has restarted would read another row than the others.
            debug_assert_eq!(
                task_rows::decode(tables, &row.record.id, &bytes)
                    .ok()
                    .flatten()
                    .as_ref(),
                Some(&row)
            );
            *slot = Some(Box::new((bytes.clone(), row)));
        }
        bytes
    }

    /// A task's row in `tables`.
    pub(super) fn read(
        &self,
        tables: &dyn StateRead,
        id: &TaskId,
    ) -> Result<Option<TaskRow>, StateError> {
        let Some(bytes) = tables.get(TASKS, &id.0)? else {
            return Ok(None);
        };

        if let Some(slot) = self.slot(id)
            && let Some((_, row)) = slot
                .as_deref()
                .filter(|(cached, row)| row.record.id == *id && *cached == bytes)
        {
            return Ok(Some(row.clone()));
        }
        task_rows::decode(tables, id, &bytes)
    }
}
