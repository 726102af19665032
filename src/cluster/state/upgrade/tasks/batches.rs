//! Sans-IO: puts new tasks into [batches](super::batch_rows), and writes, lists and deletes those.
//!
//! An entry changes its batches in memory, and writes each once, in [`EntryContext::save_batches`].

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use super::{
    TaskRow,
    batch_rows::{
        BATCH_STATES, Batch, BatchId, MAX_BATCH_TASKS, Place, Specs, Steps, batch_state_prefix,
    },
    convert::into_runs,
    reader::{read_batch, read_row},
};
use crate::model::{TaskId, TaskRecord, TaskSpec, TaskState};
use crate::state::{
    StateReader, TASK_KEPT_MS,
    apply::EntryContext,
    error::StateError,
    reader::next_key,
    records::{self, TASK_ENDS, TASK_STATES, TASKS},
    view::StateRead,
};

/// A batch takes no further task beyond this size of its specs, as reading one task reads them all.
const MAX_SPECS_BYTES: usize = 16 * 1024;
/// The records of a batch are deleted together, so their deadlines may differ only by this much.
const MAX_DEADLINE_SPREAD_MS: u64 = 60_000;
/// The batches whose keys a listing reads at once.
const PAGE_BATCHES: usize = 32;

/// The batches that an entry has changed.
#[derive(Default)]
pub(in crate::state) struct ChangedBatches {
    /// Each with its stored version, unless it is new.
    changed: BTreeMap<BatchId, (Batch, Option<Batch>)>,
    /// Whether the entry has so many new tasks that they go into batches.
    pub takes_tasks: bool,
    created: u16,
}

/// Whether a task may join a batch of the same entry.
fn fits(batch: &Batch, spec: &TaskSpec) -> bool {
    let specs = &batch.specs;
    specs.ids().len() < MAX_BATCH_TASKS
        && (specs.author, specs.cluster) == (spec.author, spec.cluster)
        && specs.transient_since.is_some() == spec.created_ms().is_some()
        && specs.not_after_ms.abs_diff(spec.not_after_ms) <= MAX_DEADLINE_SPREAD_MS
        && specs.bytes() < MAX_SPECS_BYTES
}

/// A batch's key in [`TASK_ENDS`], which it has once it has ended.
fn end_key(batch: &Batch) -> Vec<u8> {
    let when = batch.specs.not_after_ms.saturating_add(TASK_KEPT_MS);
    [&when.to_be_bytes()[..], &batch.id.to_bytes()].concat()
}

impl EntryContext<'_, '_> {
    pub(super) fn task_row(&self, id: &TaskId) -> Result<Option<TaskRow>, StateError> {
        read_row(self.view, id, |batch| self.batch(batch))
    }

    /// Adds a new task to a batch of this entry.
    pub(super) fn add_to_batch(&mut self, id: TaskId, spec: &TaskSpec) {
        let first = BatchId {
            index: self.index,
            number: 0,
        };
        let mut new = self.batches.changed.range(first..).rev();
        let open = new.find(|(_, (batch, stored))| stored.is_none() && fits(batch, spec));
        let batch_id = open.map(|(id, _)| *id).unwrap_or_else(|| {
            let number = self.batches.created;
            self.batches.created += 1;
            BatchId { number, ..first }
        });

        let create = || {
            let batch = Batch {
                id: batch_id,
                specs: Arc::new(Specs::new(spec, self.meta.time_ms)),
                steps: Arc::default(),
            };
            (batch, None)
        };
        let (batch, _) = self.batches.changed.entry(batch_id).or_insert_with(create);

        let place = Place {
            batch: batch_id,
            position: Arc::make_mut(&mut batch.specs).push(id, spec),
        };
        self.view.put(TASKS, id.0, place.encode());
    }

    /// A batch with the changes of this entry; `None` if it was deleted.
    pub(super) fn batch(&self, id: BatchId) -> Result<Option<Batch>, StateError> {
        match self.batches.changed.get(&id) {
            Some((batch, _)) => Ok(Some(batch.clone())),
            None => read_batch(self.view, id),
        }
    }

    /// The progress of a batch, to be changed.
    pub(super) fn steps_of(&mut self, id: BatchId) -> Result<&mut Steps, StateError> {
        let (batch, _) = match self.batches.changed.entry(id) {
            Entry::Occupied(changed) => changed.into_mut(),
            Entry::Vacant(unchanged) => {
                let stored = read_batch(self.view, id)?;
                let stored = stored.ok_or_else(|| StateError::Damaged {
                    table: TASKS,
                    reason: format!("a batch of entry {} is missing", id.index),
                })?;
                unchanged.insert((stored.clone(), Some(stored)))
            }
        };
        Ok(Arc::make_mut(&mut batch.steps))
    }

    /// Writes the changed batches and their index keys.
    pub(in crate::state) fn save_batches(&mut self) -> Result<(), StateError> {
        for (id, (batch, stored)) in std::mem::take(&mut self.batches.changed) {
            for state in BATCH_STATES {
                let has_tasks = |batch: &Batch| batch.positions_in(state) != 0;
                match (stored.as_ref().is_some_and(has_tasks), has_tasks(&batch)) {
                    (false, true) => self.view.put(TASK_STATES, id.state_key(state), Vec::new()),
                    (true, false) => self.view.delete(TASK_STATES, id.state_key(state)),
                    _ => {}
                }
            }

            if batch.has_ended() && !stored.as_ref().is_some_and(Batch::has_ended) {
                self.view.put(TASK_ENDS, end_key(&batch), Vec::new());
                self.index_batch(&batch)?;
            }

            if stored.is_none() {
                let specs = records::encode(&*batch.specs);
                self.view.put(TASK_STATES, id.specs_key(), specs);
            }
            let steps = records::encode(&*batch.steps);
            self.view.put(TASK_STATES, id.progress_key(), steps);
        }
        Ok(())
    }

    /// Deletes a batch that has ended, with its tasks and the pins of their results. Those that
    /// have left it stay. Returns the number of deleted tasks.
    pub(super) fn delete_batch(&mut self, batch: &Batch) -> Result<usize, StateError> {
        let mut count = 0;
        for (position, id) in batch.tasks_in(TaskState::Completed) {
            if batch.steps.has_result(position) {
                self.release_result(id)?;
            }
            count += 1;
        }
        self.meta.tasks = self.meta.tasks.saturating_sub(count as u64);

        self.delete_rows_of_batch(batch)?;
        Ok(count)
    }

    pub(super) fn delete_rows_of_batch(&mut self, batch: &Batch) -> Result<(), StateError> {
        let id = batch.id;
        for state in BATCH_STATES {
            for (_, task) in batch.tasks_in(state) {
                self.view.delete(TASKS, task.0);
            }
            self.view.delete(TASK_STATES, id.state_key(state));
        }

        self.view.delete(TASK_STATES, id.specs_key());
        self.view.delete(TASK_STATES, id.progress_key());
        self.view.delete(TASK_ENDS, end_key(batch));
        self.unindex_batch(batch)
    }
}

impl<R: StateRead> StateReader<R> {
    /// As [`StateReader::tasks_in`], for the tasks that are in batches.
    pub(super) fn batched_tasks_in(
        &self,
        state: TaskState,
        after: Option<(u64, TaskId)>,
        limit: usize,
    ) -> Result<Vec<TaskRecord>, StateError> {
        let prefix = batch_state_prefix(state);
        let end = [prefix[0], prefix[1] + 1];
        let first = BatchId {
            index: after.map_or(0, |(index, _)| index),
            number: 0,
        };

        // The batches of one entry are read together: their tasks are listed by id.
        let mut found = BTreeMap::new();
        let mut from = first.state_key(state);
        'pages: loop {
            let rows = self
                .tables
                .range(TASK_STATES, &from, Some(&end), PAGE_BATCHES)?;
            let Some((last, _)) = rows.last() else { break };
            from = next_key(last);

            let ids = rows.iter().map(|(key, _)| &key[prefix.len()..]);
            for id in ids.filter_map(BatchId::from_bytes) {
                let last_index = found.last_key_value().map(|((index, _), _)| *index);
                if found.len() >= limit && last_index != Some(id.index) {
                    break 'pages;
                }

                // It may have been deleted since the index was read.
                let Some(batch) = read_batch(&self.tables, id)? else {
                    continue;
                };
                for (position, task) in batch.tasks_in(state) {
                    if Some((id.index, task)) > after {
                        found.insert((id.index, task), (batch.clone(), position));
                    }
                }
            }
        }

        let mut records = Vec::new();
        for (batch, position) in found.into_values().take(limit) {
            for run in into_runs(Vec::from_iter(batch.row(position)?), 0, 0) {
                records.extend(run.records());
            }
        }
        Ok(records)
    }
}
