//! Sans-IO: reads the tasks that have not been converted yet.

use std::sync::Arc;

use ipfs_kit_base::OrderBy;

use super::{
    TaskRow,
    batch_rows::{Batch, BatchId, Place},
    convert::into_runs,
    rules::{STATE_KEY_ID_OFFSET, state_key, state_prefix},
    task_rows,
};
use crate::{
    model::{TaskId, TaskRecord, TaskState},
    state::{
        StateError, StateRead, StateReader,
        reader::{damaged, get, id_of, next_key},
        records::{TASK_STATES, TASKS},
        tasks::Run,
    },
};

/// A batch; `None` if it was deleted.
pub(super) fn read_batch(tables: &dyn StateRead, id: BatchId) -> Result<Option<Batch>, StateError> {
    let steps = get(tables, TASK_STATES, &id.progress_key())?;
    let specs = get(tables, TASK_STATES, &id.specs_key())?;
    Ok(steps.zip(specs).map(|(steps, specs)| Batch {
        id,
        specs: Arc::new(specs),
        steps: Arc::new(steps),
    }))
}

/// A task's row. `batch` reads a batch.
pub(super) fn read_row(
    tables: &dyn StateRead,
    id: &TaskId,
    batch: impl Fn(BatchId) -> Result<Option<Batch>, StateError>,
) -> Result<Option<TaskRow>, StateError> {
    let Some(mut bytes) = tables.get(TASKS, &id.0)? else {
        return Ok(None);
    };

    while let Some(place) = Place::decode(&bytes) {
        if let Some(batch) = batch(place.batch)?
            && let Some(row) = batch.row(place.position)?
            && row.record.id == *id
        {
            return Ok(Some(row));
        }

        // It has left its batch, or was deleted, since its place was read.
        match tables.get(TASKS, &id.0)? {
            None => return Ok(None),
            Some(newer) if newer != bytes => bytes = newer,
            Some(_) => return Err(damaged(TASKS, "a task is not in its batch")),
        }
    }
    task_rows::decode(tables, id, &bytes)
}

impl<R: StateRead> StateReader<R> {
    pub(in crate::state) fn unconverted_task(
        &self,
        id: &TaskId,
    ) -> Result<Option<Run>, StateError> {
        let row = read_row(&self.tables, id, |batch| read_batch(&self.tables, batch))?;
        Ok(into_runs(Vec::from_iter(row), 0, 0).pop())
    }

    /// As [`StateReader::tasks_in`].
    pub(in crate::state) fn unconverted_tasks_in(
        &self,
        state: TaskState,
        after: Option<(u64, TaskId)>,
        limit: usize,
    ) -> Result<Vec<TaskRecord>, StateError> {
        // In this order, a task that leaves its batch meanwhile is not missed.
        let mut all = self.batched_tasks_in(state, after, limit)?;
        all.extend(self.single_tasks_in(state, after, limit)?);

        all.order_by_key(|record| (record.accepted_index, record.id));
        all.dedup_by_key(|record| record.id);
        all.truncate(limit);
        Ok(all)
    }

    /// The tasks that have rows of their own.
    fn single_tasks_in(
        &self,
        state: TaskState,
        after: Option<(u64, TaskId)>,
        limit: usize,
    ) -> Result<Vec<TaskRecord>, StateError> {
        let prefix = state_prefix(state);
        let mut out = Vec::new();
        let mut from = after.map_or(prefix.to_vec(), |(accepted, id)| {
            next_key(&state_key(state, accepted, &id))
        });

        loop {
            let rows = self.tables.range(
                TASK_STATES,
                &from,
                Some(&[prefix[0] + 1]),
                limit - out.len(),
            )?;

            let before = out.len();
            for (key, _) in &rows {
                let id = key.get(STATE_KEY_ID_OFFSET..).unwrap_or_default();
                match self.unconverted_task(&TaskId(id_of(TASK_STATES, id)?))? {
                    Some(run) => out.extend(run.records()),
                    // Deleted since the index was read.
                    None if self.tables.get(TASK_STATES, key)?.is_none() => {}
                    None => return Err(damaged(TASK_STATES, "an indexed task is missing")),
                }
            }

            // Callers treat a short page as the last one, so replace the deleted tasks.
            match rows.last() {
                Some((key, _)) if out.len() - before < rows.len() => from = next_key(key),
                _ => return Ok(out),
            }
        }
    }
}
