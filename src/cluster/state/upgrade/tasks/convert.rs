//! Sans-IO: moves the tasks of the levels up to 7 into today's batches, some with each entry.

use std::sync::Arc;

use super::{
    TaskRow,
    batch_rows::{BatchId as OldBatchId, ROWS_PREFIX},
    reader::read_batch,
};
use crate::{
    model::{TaskId, TaskState, spec::IN_JOB},
    state::{
        Command, StateError, StateRead, StateReader,
        apply::EntryContext,
        reader::{get, id_of},
        records::{self, META, SETTINGS, SettingRecord, TASK_STATES, TASKS},
        tasks::{
            Attempt, Audience, BatchId, Detail, EncodedSpecs, Positions, Run, Specs, Status,
            TASKS_LEVEL, TaskChange, TaskCommand, progress_key,
        },
    },
};

/// The key in [`META`] that exists from the rise of the level until the last task has moved.
const CONVERTING: &[u8] = b"converting tasks";
/// The setting with the time since which tasks wait for the level to rise.
const PAUSED_SINCE: &str = "tasks.paused_since";
/// The rows that one entry reads. A batch has two, and so has a single task.
const BATCH_ROWS: usize = 64;
const SINGLE_ROWS: usize = 1_000;

/// The rows of tasks of one author and one log entry, as the runs of a batch.
pub(super) fn into_runs(rows: Vec<TaskRow>, number: u16, paused_ms: u64) -> Vec<Run> {
    let Some(first) = rows.first().map(|row| &row.record) else {
        return Vec::new();
    };
    let batch = Arc::new(Specs {
        id: BatchId::new(first.accepted_index, number),
        accepted_ms: first.accepted_ms,
        paused_ms,
        // Only the tasks of jobs are known to have come by a call.
        audience: match rows
            .iter()
            .all(|it| it.record.spec.params.contains_key(IN_JOB))
        {
            true => Audience::Nobody,
            false => Audience::Everyone,
        },
        ids: rows.iter().map(|row| row.record.id).collect(),
        specs: rows.iter().map(|row| row.record.spec.clone()).collect(),
    });

    let run = |(position, row): (usize, TaskRow)| {
        let record = row.record;
        let attempt = || {
            Some(Attempt {
                node: record.node?,
                worker: record.worker?,
                fence: record.fence?,
            })
        };
        Run {
            batch: batch.clone(),
            positions: Positions::one(position),
            status: Status {
                state: record.state,
                attempts: record.attempts,
                attempt: attempt(),
                changed_index: record.changed_index,
                changed_ms: record.changed_ms,
            },
            detail: Detail {
                result: record.result,
                result_bytes: record.result_bytes,
                error: record.error,
                not_before_ms: record.not_before_ms,
                tried: row.tried,
                failures: row.failures,
                value: None,
            },
        }
    };
    rows.into_iter().enumerate().map(run).collect()
}

impl<R: StateRead> StateReader<R> {
    /// Whether every master can read a [`TaskCommand`].
    pub(crate) fn takes_task_commands(&self) -> bool {
        self.level().is_ok_and(|level| level >= TASKS_LEVEL)
    }

    /// Whether tasks wait for an upgrade: for the last master, or for their conversion.
    pub fn are_tasks_paused(&self) -> Result<bool, StateError> {
        Ok(self.level()? < TASKS_LEVEL || self.tables.get(META, CONVERTING)?.is_some())
    }

    /// What a leader has to propose next while tasks are paused, if anything.
    pub fn next_task_upgrade(&self, now_ms: u64) -> Result<Option<Command>, StateError> {
        if self.level()? >= TASKS_LEVEL {
            return Ok(self
                .are_tasks_paused()?
                .then(|| TaskCommand::Convert.into()));
        }

        let is_new_pause = self.meta()?.live_tasks > 0 && self.setting(PAUSED_SINCE)?.is_none();
        Ok(is_new_pause.then(|| Command::SetSetting {
            key: PAUSED_SINCE.into(),
            value: now_ms.to_string(),
            expect: Some(0),
        }))
    }
}

impl EntryContext<'_, '_> {
    pub(in crate::state) fn begin_converting_tasks(&mut self) {
        if self.meta.tasks > 0 {
            self.view.put(META, CONVERTING, records::encode(&()));
        } else {
            self.end_converting_tasks();
        }
    }

    fn end_converting_tasks(&mut self) {
        self.view.delete(META, CONVERTING);
        self.view.delete(SETTINGS, PAUSED_SINCE);
    }

    pub(in crate::state) fn has_unconverted_tasks(&self) -> Result<bool, StateError> {
        Ok(self.view.get(META, CONVERTING)?.is_some())
    }

    /// Announces a change of a task that is stored here.
    pub(super) fn announce_row(
        &mut self,
        task: &TaskId,
        change: TaskChange,
    ) -> Result<(), StateError> {
        let rows = Vec::from_iter(self.task_row(task)?);
        for run in into_runs(rows, 0, 0) {
            self.announce(run, change);
        }
        Ok(())
    }

    pub(in crate::state) fn convert_tasks(&mut self) -> Result<(), StateError> {
        let end = [ROWS_PREFIX + 1];
        let batch_rows = self
            .view
            .range(TASK_STATES, &[ROWS_PREFIX], Some(&end), BATCH_ROWS)?;
        for (key, _) in &batch_rows {
            let id = key.get(1..key.len() - 1).and_then(OldBatchId::from_bytes);
            if let Some(id) = id.filter(|id| *key == id.specs_key()) {
                self.convert_batch(id)?;
            }
        }
        if !batch_rows.is_empty() {
            return Ok(());
        }

        // With the batches gone, each id in this table has the row of a single task.
        let single_rows = self.view.range(TASKS, &[], None, SINGLE_ROWS)?;
        for (key, _) in &single_rows {
            // The longer keys are those of specs.
            if let Ok(id) = id_of(TASKS, key)
                && let Some(row) = self.task_row(&TaskId(id))?
            {
                self.delete_rows_of_task(&row.record);
                self.store_converted(vec![row])?;
            }
        }
        if single_rows.len() < SINGLE_ROWS {
            self.end_converting_tasks();
        }
        Ok(())
    }

    fn convert_batch(&mut self, id: OldBatchId) -> Result<(), StateError> {
        let Some(batch) = read_batch(self.view, id)? else {
            return Ok(());
        };

        let mut rows = Vec::new();
        for position in 0..batch.specs.ids().len() {
            rows.extend(batch.row(position as u8)?);
        }
        self.delete_rows_of_batch(&batch)?;
        self.store_converted(rows)
    }

    /// Stores tasks whose old rows have been deleted.
    fn store_converted(&mut self, rows: Vec<TaskRow>) -> Result<(), StateError> {
        let Some(first) = rows.first().map(|row| &row.record) else {
            return Ok(());
        };

        // A number that is free among the batches of its entry.
        let mut number = u16::from_be_bytes([first.id.0[0], first.id.0[1]]);
        let key = |number| progress_key(BatchId::new(first.accepted_index, number));
        while self.view.get(TASK_STATES, &key(number))?.is_some() {
            number = number.wrapping_add(1);
        }

        // The new batch counts its tasks again.
        let is_live =
            |row: &&TaskRow| matches!(row.record.state, TaskState::Pending | TaskState::Assigned);
        let live = rows.iter().filter(is_live).count();
        self.meta.live_tasks = self.meta.live_tasks.saturating_sub(live as u64);
        self.meta.tasks = self.meta.tasks.saturating_sub(rows.len() as u64);

        let paused_ms = if live > 0 { self.paused_ms()? } else { 0 };
        let runs = into_runs(rows, number, paused_ms);
        let batch = &runs[0].batch;
        self.create_batch(batch, EncodedSpecs::new(&batch.specs), &runs)
    }

    fn paused_ms(&self) -> Result<u64, StateError> {
        let setting: Option<SettingRecord> = get(self.view, SETTINGS, PAUSED_SINCE.as_bytes())?;
        let since_ms = setting.and_then(|setting| setting.value.parse().ok());
        Ok(since_ms.map_or(0, |since_ms| self.meta.time_ms.saturating_sub(since_ms)))
    }
}
