//! Sans-IO: reads tasks from the state.

use std::collections::BTreeMap;

use ipfs_kit_base::PeerId;

use super::{
    BatchId, Run,
    batch::{counts, state_prefix},
};
use crate::{
    model::{PinRecord, TaskId, TaskRecord, TaskState, spec::IN_JOB},
    state::{StateError, StateRead, StateReader, records::TASK_STATES},
};

/// The batches whose keys a listing reads at once.
const PAGE_BATCHES: usize = 32;

impl<R: StateRead> StateReader<R> {
    /// The runs of those of `tasks` that exist. It leaves out tasks that wait for their conversion.
    pub fn runs_of(&self, tasks: impl IntoIterator<Item = TaskId>) -> Result<Vec<Run>, StateError> {
        self.tasks.runs(&self.tables, tasks)
    }

    /// A task as a run of its own.
    pub fn run_of(&self, task: &TaskId) -> Result<Option<Run>, StateError> {
        if let Some(run) = self.runs_of([*task])?.pop() {
            return Ok(Some(run));
        }
        match self.unconverted_task(task)? {
            Some(run) => Ok(Some(run)),
            // It may have been converted between the two reads.
            None => Ok(self.runs_of([*task])?.pop()),
        }
    }

    /// A task.
    pub fn task(&self, task: &TaskId) -> Result<Option<TaskRecord>, StateError> {
        Ok(self.run_of(task)?.map(|run| run.first()))
    }

    /// How many tasks of an author have not ended.
    pub fn live_tasks_of(&self, author: &PeerId) -> Result<u64, StateError> {
        Ok(counts(&self.tables, author)?.live)
    }

    /// The runs in `state` of the batches from `first` on, in the order of their acceptance. Stops
    /// after the log entry with which they have `limit` tasks, so fewer are the last.
    pub fn runs_in(
        &self,
        state: TaskState,
        mut first: BatchId,
        limit: usize,
    ) -> Result<Vec<Run>, StateError> {
        let prefix = state_prefix(state);
        let end = [prefix[0], prefix[1] + 1];
        let mut runs = Vec::new();
        let mut count = 0;
        loop {
            let from = first.key(&prefix);
            let rows = self
                .tables
                .range(TASK_STATES, &from, Some(&end), PAGE_BATCHES)?;
            for (key, _) in &rows {
                let id = BatchId::of_key(key)?;
                let is_next_entry = |last: &Run| last.batch.id.index() != id.index();
                if count >= limit && runs.last().is_none_or(is_next_entry) {
                    return Ok(runs);
                }
                first = id.next();

                // It may have changed since the index was read.
                if let Some(batch) = self.tasks.batch(&self.tables, id)? {
                    let positions = batch.progress.positions(|other| other == state);
                    let found = batch.runs(&self.tables, positions)?;
                    count += found.iter().map(Run::count).sum::<usize>();
                    runs.extend(found);
                }
            }

            if rows.len() < PAGE_BATCHES {
                return Ok(runs);
            }
        }
    }

    /// At most `limit` tasks in `state`, after the one with this index of acceptance and id, which
    /// need not exist.
    pub fn tasks_in(
        &self,
        state: TaskState,
        after: Option<(u64, TaskId)>,
        limit: usize,
    ) -> Result<Vec<TaskRecord>, StateError> {
        let by_cursor = |record: TaskRecord| ((record.accepted_index, record.id), record);
        // In this order, a task that is converted meanwhile is not missed.
        let unconverted = self.unconverted_tasks_in(state, after, limit)?;
        let mut found = BTreeMap::from_iter(unconverted.into_iter().map(by_cursor));

        let mut first = BatchId::new(after.map_or(0, |(index, _)| index), 0);
        let mut count = 0;
        while count < limit {
            let runs = self.runs_in(state, first, limit - count)?;
            let Some(last) = runs.last() else { break };
            first = last.batch.id.next();

            for run in runs {
                let index = run.batch.id.index();
                if let Some(run) = run.filter(|task, _| Some((index, task)) > after) {
                    count += run.count();
                    found.extend(run.records().map(by_cursor));
                }
            }
        }
        Ok(found.into_values().take(limit).collect())
    }

    /// Whether members copy a pin. They leave out the outputs of a job's tasks unless `with_jobs`:
    /// the job repeats a task whose output is lost, and pins its own result.
    pub fn is_copied(&self, pin: &PinRecord, with_jobs: bool) -> bool {
        let is_in_job = |task| {
            let record = self.task(task).ok().flatten();
            record.is_some_and(|record| record.spec.params.contains_key(IN_JOB))
        };
        with_jobs || !pin.task.as_ref().is_some_and(is_in_job)
    }
}
