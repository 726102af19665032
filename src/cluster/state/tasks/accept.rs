//! Sans-IO: accepts a batch. Each of its tasks is accepted or refused on its own.

use std::sync::Arc;

use ipfs_kit_base::{Kind, NodeId, PeerId};

use super::{
    Audience, BatchId, Detail, EncodedSpecs, HISTORY_TASKS, MAX_LIVE_TASKS, MAX_TASKS, Positions,
    Run, Specs, Status, TaskChange,
    batch::{Counts, counts},
    command::Exceptions,
    history::is_large_author,
};
use crate::{
    model::{
        TaskId, TaskSpec, TaskState,
        alerts::tasks_full,
        spec::{CLOCK_SKEW_MS, MAX_LIFE_MS},
    },
    state::{Reply, StateError, StateReader, apply::EntryContext},
};

/// Task records beyond [`MAX_TASKS`] that are reserved for the authors that have few.
const RESERVED_TASKS: u64 = 100_000;

/// Why a task is refused while its author has `live` unfinished ones.
pub fn over_quota(author: &PeerId, live: u64, quota: u64) -> String {
    format!(
        "{author} has {live} unfinished tasks, and the cluster setting `tasks.per_author` allows \
         {quota}; try again later"
    )
}

impl EntryContext<'_, '_> {
    pub(super) fn accept_batch(
        &mut self,
        encoded: &EncodedSpecs,
        specs: Vec<TaskSpec>,
        audience: Audience,
        quota: u64,
        assigned: &[(Positions, NodeId)],
    ) -> Result<Exceptions, StateError> {
        let batch = Arc::new(Specs {
            id: BatchId::new(self.index, self.new_batches),
            accepted_ms: self.meta.time_ms,
            paused_ms: 0,
            audience,
            ids: specs.iter().map(TaskSpec::id).collect(),
            specs,
        });

        let counts = counts(self.view, &batch.author())?;
        let records = self.history_size()?;
        let mut exceptions = Exceptions::new();
        let mut new = Positions::default();
        for (at, (id, spec)) in batch.ids.iter().zip(&batch.specs).enumerate() {
            let exception = if new.iter().any(|earlier| batch.ids[earlier] == *id) {
                Some(accepted(*id, self.index, true))
            } else if let Some((known, _)) = self.view.tasks.find(self.view, id)? {
                Some(accepted(*id, known.specs.id.index(), true))
            } else {
                let refusal = self.check_spec(id, spec)?;
                let added = new.count() as u64;
                refusal.or_else(|| self.check_room(spec, counts, quota, records, added))
            };

            match exception {
                Some(reply) => exceptions.push((*id, reply)),
                None => new = new | Positions::one(at),
            }
        }
        if new.is_empty() {
            return Ok(exceptions);
        }

        let pending = Run {
            batch: batch.clone(),
            positions: new,
            status: Status {
                state: TaskState::Pending,
                attempts: 0,
                attempt: None,
                changed_index: self.index,
                changed_ms: self.meta.time_ms,
            },
            detail: Detail::default(),
        };
        let mut unassigned = pending.clone();
        let mut runs = Vec::new();
        for &(positions, node) in assigned {
            let run = unassigned.part(positions);
            match self.assignee(node)? {
                _ if run.positions.is_empty() => {}
                Some(worker) => {
                    unassigned.positions = unassigned.positions - positions;
                    runs.push(self.with_attempt(run, node, worker));
                }
                None => {
                    exceptions.extend(run.ids().map(|id| (id, accepted(id, self.index, false))))
                }
            }
        }

        self.announce(pending, TaskChange::Accepted);
        for run in &runs {
            self.announce(run.clone(), TaskChange::Assigned);
        }
        runs.extend((!unassigned.positions.is_empty()).then_some(unassigned));

        self.new_batches += 1;
        self.create_batch(&batch, encoded.clone(), &runs)?;
        Ok(exceptions)
    }

    /// The refusal of a spec that cannot become a task.
    pub(in crate::state) fn check_spec(
        &self,
        task: &TaskId,
        spec: &TaskSpec,
    ) -> Result<Option<Reply>, StateError> {
        let refuse = |kind: Kind, message: &str| Ok(Some(Reply::refused(kind, message)));

        let keys = || StateReader::new(&*self.view).key_history();
        if self.meta.cluster != Some(spec.cluster) && !keys()?.ids.contains(&spec.cluster) {
            return refuse(Kind::Invalid, "the spec is for another cluster");
        }
        if let Err(error) = spec.check_sizes() {
            return refuse(Kind::Invalid, &error.to_string());
        }

        let now = self.meta.time_ms;
        if spec.not_after_ms <= now {
            let late_ms = now - spec.not_after_ms;
            let message = format!("the task's deadline passed {late_ms} ms ago");
            return refuse(Kind::Timeout, &message);
        }
        if spec.not_after_ms > now.saturating_add(MAX_LIFE_MS + CLOCK_SKEW_MS) {
            let message = "the task's deadline is more than 24 hours away";
            return refuse(Kind::Invalid, message);
        }
        if self.may_have_run(spec)? {
            let message = format!(
                "task {task} is too old: the cluster no longer knows whether it has run; submit a \
                 new one"
            );
            return refuse(Kind::Conflict, &message);
        }
        Ok(None)
    }

    /// The refusal of a task for which there is no room, after `added` others of its batch.
    fn check_room(
        &self,
        spec: &TaskSpec,
        own: Counts,
        quota: u64,
        records: u64,
        added: u64,
    ) -> Option<Reply> {
        let max_records = match is_large_author(own, HISTORY_TASKS) {
            true => MAX_TASKS,
            false => MAX_TASKS + RESERVED_TASKS,
        };

        let message = if own.live + added >= quota {
            over_quota(&spec.author, own.live + added, quota)
        } else if self.meta.live_tasks + added >= MAX_LIVE_TASKS {
            "too many tasks; try again later".into()
        } else if records + added >= max_records {
            tasks_full(Some(spec.author)).message
        } else {
            return None;
        };
        Some(Reply::refused(Kind::Busy, message))
    }
}

fn accepted(id: TaskId, index: u64, duplicate: bool) -> Reply {
    Reply::Task {
        id,
        index,
        duplicate,
    }
}
