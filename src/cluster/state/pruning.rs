//! Sans-IO: deletes the records of completed transient tasks early, so that a steady flow of them
//! never fills the state.
//!
//! A record also keeps a repeated spec from running again. For deleted records a watermark does
//! that: the latest creation time of any deleted task. An unknown transient task that is not newer
//! is refused.

use super::{
    StateReader,
    apply::EntryContext,
    batch_rows::{Batch, BatchId},
    command::Reply,
    error::StateError,
    reader::{get, id_of},
    records::{self, META, TASK_STATES},
    tasks::STATE_KEY_ID_OFFSET,
    view::{Row, StateRead},
};
use crate::{
    base::PeerId,
    cluster::model::{TaskId, TaskRecord, TaskSpec, TaskState},
};

/// The leader prunes while there are more task records than this. So a record is deleted early only
/// where the cluster would otherwise refuse a task.
pub(crate) const PRUNE_ABOVE: u64 = if cfg!(test) { 20 } else { super::MAX_TASKS };
/// A record is kept at least this long after the task's creation and end, in milliseconds: twice
/// the default time for which an author repeats its submission.
pub(super) const TRANSIENT_KEPT_MS: u64 = 120_000;
/// The most tasks that one command prunes. Later entries wait while it is applied.
const BATCH: usize = 500;
/// The first byte of the pruning index in [`TASK_STATES`]. No task state uses it.
const PREFIX: u8 = 0x80;
/// The key of the watermark in [`META`].
const WATERMARK: &[u8] = b"pruned";

fn key(due_ms: u64, id: &[u8]) -> Vec<u8> {
    [&[PREFIX][..], &due_ms.to_be_bytes(), id].concat()
}

/// The key of a completed transient task in the index. A creation time in the future delays the
/// pruning; otherwise the watermark would refuse new tasks.
pub(super) fn prune_key(record: &TaskRecord) -> Option<Vec<u8>> {
    let created_ms = record
        .spec
        .transient_since()
        .filter(|_| record.state == TaskState::Completed)?;
    Some(key(
        created_ms
            .max(record.changed_ms)
            .saturating_add(TRANSIENT_KEPT_MS),
        &record.id.0,
    ))
}

/// As [`prune_key`], for a batch that has ended.
pub(super) fn batch_prune_key(batch: &Batch) -> Option<Vec<u8>> {
    let last_ms = batch.specs.transient_since?.max(batch.steps.completed_ms());
    let due_ms = last_ms.saturating_add(TRANSIENT_KEPT_MS);
    Some(key(due_ms, &batch.id.to_bytes()))
}

/// The index rows of the tasks that may be pruned at `now_ms`.
fn due(tables: &dyn StateRead, now_ms: u64, limit: usize) -> Result<Vec<Row>, StateError> {
    tables.range(TASK_STATES, &[PREFIX], Some(&key(now_ms, &[])), limit)
}

impl<R: StateRead> StateReader<R> {
    /// Whether a record is old enough to be pruned at `now_ms`.
    pub fn can_prune(&self, now_ms: u64) -> Result<bool, StateError> {
        Ok(!due(&self.tables, now_ms, 1)?.is_empty())
    }
}

impl EntryContext<'_, '_> {
    fn watermark(&self) -> Result<Option<u64>, StateError> {
        get(self.view, META, WATERMARK)
    }

    /// Whether a task without a record may have had one.
    pub(super) fn may_be_pruned(&self, spec: &TaskSpec) -> Result<bool, StateError> {
        match spec.transient_since() {
            // The watermark is older than `TRANSIENT_KEPT_MS`, so newer tasks need no read.
            Some(ms) if ms.saturating_add(TRANSIENT_KEPT_MS) < self.meta.time_ms => {
                Ok(Some(ms) <= self.watermark()?)
            }
            _ => Ok(false),
        }
    }

    pub(super) fn prune(&mut self, authors: &[PeerId], results: bool) -> Result<Reply, StateError> {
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
                    let mut tasks = batch.tasks_in(TaskState::Completed);
                    authors.contains(&batch.specs.author)
                        && (results || tasks.all(|(position, _)| !batch.steps.has_result(position)))
                };
                if let Some(batch) = self.view.tasks.batch(self.view, id)?.filter(may_go) {
                    watermark = watermark.max(batch.specs.transient_since);
                    visited += self.delete_batch(&batch)?;
                }
                self.view.delete(TASK_STATES, key);
                continue;
            }

            let id = TaskId(id_of(TASK_STATES, id)?);
            match self.task_row(&id)?.map(|row| row.record) {
                Some(record)
                    if authors.contains(&record.spec.author)
                        && (results || record.result.is_none()) =>
                {
                    watermark = watermark.max(record.spec.transient_since());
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
