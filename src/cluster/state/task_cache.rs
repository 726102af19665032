//! Sans-IO: a cache of decoded task rows. A short task's row is read up to six times on the leader,
//! and a clone is 30 times as fast as decoding.
//!
//! A cached row is used only if its bytes equal the stored ones, so nothing has to be invalidated:
//! neither after a snapshot, nor between applying an entry and its commit. The id stands for the
//! spec, whose hash it is.

use std::{fmt, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use super::{
    batch_rows::{Batch, BatchId, Place},
    error::StateError,
    records::{self, TASK_STATES, TASKS, TaskRow},
    task_rows,
    view::StateRead,
};
use crate::model::TaskId;

/// The number of cached rows. The first two bytes of a task's id choose its slot.
const SLOTS: usize = 1_024;
/// The longest cached row with its parameters, in bytes.
const MAX_ROW_BYTES: usize = 1_024;

/// A cached row, encoded and decoded.
type Slot = Option<Box<(Vec<u8>, TaskRow)>>;

/// The number of cached batches.
const BATCH_SLOTS: usize = 256;

/// A cached batch, with the bytes of its progress.
type BatchSlot = Option<(Vec<u8>, Batch)>;

/// The task rows and the batches that were written last. Clones share them; the default caches
/// nothing.
#[derive(Clone, Default)]
pub(crate) struct TaskCache(Arc<[Mutex<Slot>]>, Arc<[Mutex<BatchSlot>]>);

impl fmt::Debug for TaskCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskCache")
    }
}

impl TaskCache {
    pub(crate) fn enabled() -> Self {
        TaskCache(
            (0..SLOTS).map(|_| Mutex::default()).collect(),
            (0..BATCH_SLOTS).map(|_| Mutex::default()).collect(),
        )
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
        self.read_with(tables, id, |_| None)
    }

    /// As [`TaskCache::read`], where `changed` has the batches that are newer than `tables`.
    pub(super) fn read_with<'a>(
        &self,
        tables: &dyn StateRead,
        id: &TaskId,
        changed: impl Fn(&BatchId) -> Option<&'a Batch>,
    ) -> Result<Option<TaskRow>, StateError> {
        let Some(mut bytes) = tables.get(TASKS, &id.0)? else {
            return Ok(None);
        };

        while let Some(Place { batch, position }) = Place::decode(&bytes) {
            let row = match changed(&batch) {
                Some(batch) => batch.row(position)?,
                None => match self.batch(tables, batch)? {
                    Some(batch) => batch.row(position)?,
                    None => None,
                },
            };
            if row.as_ref().is_some_and(|row| row.record.id == *id) {
                return Ok(row);
            }

            // It has left its batch, or was deleted, since its place was read.
            match tables.get(TASKS, &id.0)? {
                None => return Ok(None),
                Some(newer) if newer != bytes => bytes = newer,
                Some(_) => {
                    return Err(StateError::Damaged {
                        table: TASKS,
                        reason: format!("task {id} is not in its batch"),
                    });
                }
            }
        }

        if let Some(slot) = self.slot(id)
            && let Some((_, row)) = slot
                .as_deref()
                .filter(|(cached, row)| row.record.id == *id && *cached == bytes)
        {
            return Ok(Some(row.clone()));
        }
        task_rows::decode(tables, id, &bytes)
    }

    fn batch_slot(&self, id: BatchId) -> Option<MutexGuard<'_, BatchSlot>> {
        let slot = (id.index as usize).wrapping_mul(3) + usize::from(id.number);
        Some(self.1.get(slot % BATCH_SLOTS)?.lock())
    }

    /// Encodes the progress of a batch that is about to be written, and caches the batch.
    pub(super) fn encode_steps(&self, batch: Batch) -> Vec<u8> {
        let bytes = records::encode(&*batch.steps);
        if let Some(mut slot) = self.batch_slot(batch.id) {
            *slot = Some((bytes.clone(), batch));
        }
        bytes
    }

    /// A batch in `tables`; `None` if it was deleted.
    pub(super) fn batch(
        &self,
        tables: &dyn StateRead,
        id: BatchId,
    ) -> Result<Option<Batch>, StateError> {
        let Some(steps) = tables.get(TASK_STATES, &id.progress_key())? else {
            return Ok(None);
        };
        if let Some(slot) = self.batch_slot(id)
            && let Some((cached, batch)) = &*slot
            && batch.id == id
            && *cached == steps
        {
            return Ok(Some(batch.clone()));
        }

        let Some(specs) = tables.get(TASK_STATES, &id.specs_key())? else {
            return Ok(None);
        };
        Ok(Some(Batch {
            id,
            specs: Arc::new(records::decode(TASK_STATES, &specs)?),
            steps: Arc::new(records::decode(TASK_STATES, &steps)?),
        }))
    }
}
