//! Sans-IO: deletes the records of completed transient tasks early, so that a steady flow of them
//! never fills the state.
//!
//! A record also keeps a repeated spec from running again. For deleted records a watermark does
//! that: the latest creation time of any deleted task. An unknown transient task that is not newer
//! is refused.
//!
//! A fast flow completes more than [`MAX_TASKS`](super::MAX_TASKS) within [`MIN_KEPT_MS`]. So
//! the records of batches that wait in the index are counted, and are allowed beside that limit.

use ipfs_kit_base::PeerId;

use super::{
    batch_rows::{Batch, BatchId},
    rules::STATE_KEY_ID_OFFSET,
};
use crate::model::{TaskId, TaskRecord, TaskState};
use crate::state::{
    apply::EntryContext,
    command::Reply,
    error::StateError,
    reader::{get, id_of},
    records::{self, META, TASK_STATES},
    tasks::{MIN_KEPT_MS, WATERMARK},
    view::{Row, StateRead},
};

/// The most tasks that one command prunes. Later entries wait while it is applied.
const BATCH: usize = 500;
/// The first byte of the pruning index in [`TASK_STATES`]. No task state uses it.
const PREFIX: u8 = 0x80;
/// The key of the number of passing records in [`META`]: those of batches in the index that have no
/// results, and so nothing that could keep them.
const PASSING: &[u8] = b"passing";
/// Further passing records count like all others.
pub(in crate::state) const MAX_PASSING: u64 = 4_000_000;

fn key(due_ms: u64, id: &[u8]) -> Vec<u8> {
    [&[PREFIX][..], &due_ms.to_be_bytes(), id].concat()
}

/// The key of a completed transient task in the index. A creation time in the future delays the
/// pruning; otherwise the watermark would refuse new tasks.
pub(super) fn prune_key(record: &TaskRecord) -> Option<Vec<u8>> {
    let created_ms = record
        .spec
        .created_ms()
        .filter(|_| record.state == TaskState::Completed)?;
    Some(key(
        created_ms
            .max(record.changed_ms)
            .saturating_add(MIN_KEPT_MS),
        &record.id.0,
    ))
}

/// As [`prune_key`], for a batch that has ended.
fn batch_prune_key(batch: &Batch) -> Option<Vec<u8>> {
    let last_ms = batch.specs.transient_since?.max(batch.steps.completed_ms());
    let due_ms = last_ms.saturating_add(MIN_KEPT_MS);
    Some(key(due_ms, &batch.id.to_bytes()))
}

/// The index rows of the tasks that may be pruned at `now_ms`.
fn due(tables: &dyn StateRead, now_ms: u64, limit: usize) -> Result<Vec<Row>, StateError> {
    tables.range(TASK_STATES, &[PREFIX], Some(&key(now_ms, &[])), limit)
}

/// How many of a batch's records are passing while it is in the index.
fn passing_in(batch: &Batch) -> u64 {
    if batch.has_results() {
        return 0;
    }
    batch.positions_in(TaskState::Completed).count_ones().into()
}

fn passing(tables: &dyn StateRead) -> Result<u64, StateError> {
    Ok(get(tables, META, PASSING)?.unwrap_or(0))
}

/// How many of `records` count towards [`MAX_TASKS`](super::MAX_TASKS).
pub(super) fn limited(tables: &dyn StateRead, records: u64) -> Result<u64, StateError> {
    Ok(records.saturating_sub(passing(tables)?.min(MAX_PASSING)))
}

#[cfg(test)]
impl<R: StateRead> crate::state::StateReader<R> {
    /// The number of task records that count towards [`MAX_TASKS`](super::MAX_TASKS).
    pub(in crate::state) fn limited_tasks(&self) -> Result<u64, StateError> {
        limited(&self.tables, self.meta()?.tasks)
    }

    /// Whether a record is old enough to be pruned at `now_ms`.
    pub(in crate::state) fn can_prune(&self, now_ms: u64) -> Result<bool, StateError> {
        Ok(!due(&self.tables, now_ms, 1)?.is_empty())
    }
}

impl EntryContext<'_, '_> {
    /// Adds a batch that has just ended to the index, if it is transient.
    pub(super) fn index_batch(&mut self, batch: &Batch) -> Result<(), StateError> {
        if let Some(key) = batch_prune_key(batch) {
            self.view.put(TASK_STATES, key, Vec::new());
            self.set_passing(passing(self.view)? + passing_in(batch));
        }
        Ok(())
    }

    /// Removes a batch from the index, if it is there.
    pub(super) fn unindex_batch(&mut self, batch: &Batch) -> Result<(), StateError> {
        if let Some(key) = batch_prune_key(batch)
            && self.view.get(TASK_STATES, &key)?.is_some()
        {
            self.view.delete(TASK_STATES, key);
            self.set_passing(passing(self.view)?.saturating_sub(passing_in(batch)));
        }
        Ok(())
    }

    fn set_passing(&mut self, count: u64) {
        match count {
            0 => self.view.delete(META, PASSING),
            _ => self.view.put(META, PASSING, records::encode(&count)),
        }
    }

    pub(in crate::state) fn prune(
        &mut self,
        authors: &[PeerId],
        results: bool,
    ) -> Result<Reply, StateError> {
        let mut watermark = self.watermark()?;
        let mut visited = 0;
        for (key, _) in due(self.view, self.meta.time_ms, BATCH)? {
            if visited >= BATCH {
                break;
            }
            visited += 1;

            let id = key.get(STATE_KEY_ID_OFFSET..).unwrap_or_default();
            if let Some(id) = BatchId::from_bytes(id) {
                let may_go = |batch: &Batch| {
                    authors.contains(&batch.specs.author) && (results || !batch.has_results())
                };
                match self.batch(id)? {
                    Some(batch) if may_go(&batch) => {
                        watermark = watermark.max(batch.specs.transient_since);
                        visited += self.delete_batch(&batch)?;
                    }
                    Some(batch) => self.unindex_batch(&batch)?,
                    None => self.view.delete(TASK_STATES, key),
                }
                continue;
            }

            let id = TaskId(id_of(TASK_STATES, id)?);
            match self.task_row(&id)?.map(|row| row.record) {
                Some(record)
                    if authors.contains(&record.spec.author)
                        && (results || record.result.is_none()) =>
                {
                    watermark = watermark.max(record.spec.created_ms());
                    self.delete_task(&record)?;
                }
                _ => self.view.delete(TASK_STATES, key),
            }
        }

        if let Some(created_ms) = watermark {
            self.view.put(META, WATERMARK, records::encode(&created_ms));
        }
        Ok(self.done())
    }
}
