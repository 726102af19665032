//! Sans-IO: assigns tasks, and ends their attempts.

use std::collections::BTreeSet;

use ipfs_kit_base::{Kind, NodeId, PeerId, units::plural};

use super::{Attempt, MAX_ATTEMPTS, Run, TaskChange, command::Exceptions, weight};
use crate::{
    model::{
        Fence, MemberState, Outcome, PinRecord, TaskId, TaskState,
        task::{FailedAttempt, MAX_MESSAGE_BYTES},
    },
    state::{
        MAX_PINS, PinId, Reply, StateError,
        apply::EntryContext,
        pins::pin_limit_reached,
        reader::{get, member_row},
        records::PINS,
        stored_errors,
    },
};

/// The delay before a failed task is retried is this many milliseconds, doubled once for each
/// attempt so far. The result is stored, so it cannot follow the shared retry policy.
const RETRY_BASE_DELAY_MS: u64 = 500;

fn shorten(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_MESSAGE_BYTES)].into()
}

pub(in crate::state) fn no_such_task(task: &TaskId) -> Reply {
    Reply::refused(Kind::NotFound, format!("there is no task {task}"))
}

/// The exceptions for those of `tasks` that are in none of `runs`.
fn missing(tasks: &[TaskId], runs: &[Run]) -> Exceptions {
    if runs.iter().map(Run::count).sum::<usize>() == tasks.len() {
        return Exceptions::new();
    }

    let found = BTreeSet::from_iter(runs.iter().flat_map(Run::ids));
    let missing = tasks.iter().filter(|task| !found.contains(task));
    missing.map(|task| (*task, no_such_task(task))).collect()
}

/// Whether the last attempt of a run has ended with this outcome, so that a report of it is a
/// repetition, as after a lost acknowledgement.
fn has_ended_with(run: &Run, outcome: &Outcome) -> bool {
    let Run { status, detail, .. } = run;
    match outcome {
        Outcome::Success {
            result,
            bytes,
            value,
        } => {
            status.state == TaskState::Completed
                && (detail.result, detail.result_bytes, &detail.value) == (*result, *bytes, value)
        }
        Outcome::Failure { message, .. } => {
            let last = detail.failures.last();
            status.state != TaskState::Completed
                && last.is_some_and(|failure| failure.error == shorten(message))
        }
    }
}

impl EntryContext<'_, '_> {
    fn runs_of(&self, tasks: &[TaskId]) -> Result<Vec<Run>, StateError> {
        self.view.tasks.runs(self.view, tasks.iter().copied())
    }

    /// The runs of those of `attempts` that are still the current ones of their tasks.
    fn current(&self, attempts: &[(TaskId, Fence)]) -> Result<Vec<Run>, StateError> {
        let tasks = attempts.iter().map(|(task, _)| *task);
        let runs = self.view.tasks.runs(self.view, tasks)?;

        let named = BTreeSet::from_iter(attempts);
        let current = |run: &Run| {
            let (_, fence) = run.attempt()?;
            let is_assigned = run.status.state == TaskState::Assigned;
            run.filter(|task, _| is_assigned && named.contains(&(task, fence)))
        };
        Ok(runs.iter().filter_map(current).collect())
    }

    /// The peer id of a member that takes tasks.
    pub(in crate::state) fn assignee(
        &mut self,
        node: NodeId,
    ) -> Result<Option<PeerId>, StateError> {
        if let Some(known) = self.assignees.get(&node) {
            return Ok(*known);
        }

        let row = member_row(self.view, node)?.filter(|row| row.member.state == MemberState::Alive);
        let peer = row.map(|row| row.member.peer);
        self.assignees.insert(node, peer);
        Ok(peer)
    }

    /// Gives the tasks of a run their next attempt.
    pub(super) fn with_attempt(&self, mut run: Run, node: NodeId, worker: PeerId) -> Run {
        let fence = Fence {
            epoch: self.meta.epoch,
            index: self.index,
        };
        run.status.state = TaskState::Assigned;
        run.status.attempts += 1;
        run.status.attempt = Some(Attempt {
            node,
            worker,
            fence,
        });
        run
    }

    pub(super) fn assign_tasks(
        &mut self,
        tasks: &[TaskId],
        node: NodeId,
        attempt: u32,
    ) -> Result<Exceptions, StateError> {
        let runs = self.runs_of(tasks)?;
        let mut exceptions = missing(tasks, &runs);
        let mut refuse = |run: &Run, kind, why: &str| {
            let refusal = |task| Reply::refused(kind, format!("cannot assign task {task}: {why}"));
            exceptions.extend(run.ids().map(|task| (task, refusal(task))));
        };

        for mut run in runs {
            let status = run.status;
            if status.state != TaskState::Pending || attempt != status.attempts + 1 {
                let attempts = plural(status.attempts, "attempt");
                let why = format!("it is {} after {attempts}", status.state);
                refuse(&run, Kind::Conflict, &why);
                continue;
            }
            // The index is the fence, so one entry cannot assign a task twice.
            if run.attempt().is_some_and(|(_, it)| it.index >= self.index) {
                refuse(
                    &run,
                    Kind::Conflict,
                    "this log entry has assigned it before",
                );
                continue;
            }
            let Some(worker) = self.assignee(node)? else {
                let why = format!("node {node} does not accept tasks");
                refuse(&run, Kind::Conflict, &why);
                continue;
            };

            if let Some(overdue) = self.overdue_part(&run) {
                refuse(&overdue, Kind::Timeout, "its deadline has passed");
                run.positions = run.positions - overdue.positions;
            }
            if !run.positions.is_empty() {
                let run = self.with_attempt(run, node, worker);
                self.save_run(run, TaskChange::Assigned)?;
            }
        }
        Ok(exceptions)
    }

    fn overdue_part(&self, run: &Run) -> Option<Run> {
        run.filter(|_, spec| run.batch.deadline_ms(spec) <= self.meta.time_ms)
    }

    pub(super) fn report_outcome(
        &mut self,
        tasks: &[TaskId],
        node: NodeId,
        fence: Fence,
        outcome: &Outcome,
    ) -> Result<Exceptions, StateError> {
        let runs = self.runs_of(tasks)?;
        let mut exceptions = missing(tasks, &runs);

        for run in runs {
            let is_last_attempt = run.attempt() == Some((node, fence));
            let exception = if is_last_attempt && run.status.state == TaskState::Assigned {
                self.end_attempt(run.clone(), node, outcome)?
            } else if is_last_attempt && has_ended_with(&run, outcome) {
                None
            } else {
                Some(Reply::Stale)
            };

            if let Some(reply) = exception {
                exceptions.extend(run.ids().map(|task| (task, reply.clone())));
            }
        }
        Ok(exceptions)
    }

    /// Ends the current attempt of a run; returns the refusal if that has to wait.
    fn end_attempt(
        &mut self,
        mut run: Run,
        node: NodeId,
        outcome: &Outcome,
    ) -> Result<Option<Reply>, StateError> {
        match outcome {
            Outcome::Success {
                result,
                bytes,
                value,
            } => {
                if let Some(cid) = *result {
                    if self.meta.pins + run.count() as u64 > MAX_PINS {
                        return Ok(Some(pin_limit_reached()));
                    }
                    for task in run.ids() {
                        let pin = PinRecord {
                            cid,
                            holders: self.known_holders(&[node])?,
                            task: Some(task),
                            index: self.index,
                            time_ms: self.meta.time_ms,
                        };
                        self.put_pin(PinId(task.0), pin)?;
                    }
                }

                run.detail.result = *result;
                run.detail.result_bytes = *bytes;
                run.detail.value = value.clone();
                run.detail.error = None;
                self.add_weight(&run.batch.author(), weight::of_values(&run))?;
                self.end_run(run, TaskState::Completed)?;
            }
            Outcome::Failure { message, retryable } => {
                let delay_ms = RETRY_BASE_DELAY_MS << run.status.attempts.min(MAX_ATTEMPTS);
                self.fail_attempt(run, message, retryable.then_some(delay_ms))?;
            }
        }
        Ok(None)
    }

    /// Records a failed attempt. The tasks are pending again after `delay_ms`; without one, or after
    /// their last attempt, they fail.
    fn fail_attempt(
        &mut self,
        mut run: Run,
        error: &str,
        delay_ms: Option<u64>,
    ) -> Result<(), StateError> {
        let Run { status, detail, .. } = &mut run;
        if let Some(Attempt { node, worker, .. }) = status.attempt {
            detail.tried.retain(|other| *other != node);
            detail.tried.push(node);
            detail.failures.push(FailedAttempt {
                worker,
                assigned_ms: status.changed_ms,
                ended_ms: self.meta.time_ms,
                error: shorten(error),
            });
        }
        detail.error = Some(shorten(error));

        match delay_ms.filter(|_| status.attempts < MAX_ATTEMPTS) {
            Some(delay_ms) => {
                status.state = TaskState::Pending;
                detail.not_before_ms = self.meta.time_ms.saturating_add(delay_ms);
                self.save_run(run, TaskChange::Requeued)
            }
            None => self.end_run(run, TaskState::Failed),
        }
    }

    fn end_run(&mut self, mut run: Run, state: TaskState) -> Result<(), StateError> {
        let was_assigned = run.status.state == TaskState::Assigned;
        run.status.state = state;
        self.save_run(run, TaskChange::Ended { was_assigned })
    }

    pub(super) fn fail_pending(&mut self, tasks: &[TaskId], error: &str) -> Result<(), StateError> {
        for mut run in self.runs_of(tasks)? {
            if run.status.state == TaskState::Pending {
                run.detail.error = Some(shorten(error));
                self.end_run(run, TaskState::Failed)?;
            }
        }
        Ok(())
    }

    pub(super) fn expire_leases(&mut self, attempts: &[(TaskId, Fence)]) -> Result<(), StateError> {
        for run in self.current(attempts)? {
            self.fail_attempt(run, stored_errors::LEASE_EXPIRED, Some(0))?;
        }
        Ok(())
    }

    pub(super) fn take_back(&mut self, attempts: &[(TaskId, Fence)]) -> Result<(), StateError> {
        for mut run in self.current(attempts)? {
            run.status.state = TaskState::Pending;
            run.status.attempts -= 1;
            self.save_run(run, TaskChange::Requeued)?;
        }
        Ok(())
    }

    pub(super) fn time_out(&mut self, tasks: &[TaskId]) -> Result<(), StateError> {
        for run in self.runs_of(tasks)? {
            if !run.status.state.is_final()
                && let Some(mut overdue) = self.overdue_part(&run)
            {
                let error = &mut overdue.detail.error;
                error.get_or_insert_with(|| stored_errors::TIMED_OUT.into());
                self.end_run(overdue, TaskState::TimedOut)?;
            }
        }
        Ok(())
    }

    pub(in crate::state) fn cancel_task(&mut self, task: &TaskId) -> Result<Reply, StateError> {
        let Some(run) = self.runs_of(&[*task])?.pop() else {
            return self.cancel_unconverted(task);
        };

        let (state, index) = if run.status.state.is_final() {
            (run.status.state, run.status.changed_index)
        } else {
            self.end_run(run, TaskState::Cancelled)?;
            (TaskState::Cancelled, self.index)
        };
        Ok(Reply::Completed {
            task: *task,
            state,
            index,
        })
    }

    /// Removes the pin of a task's result, if there is one.
    pub(in crate::state) fn release_result(&mut self, task: TaskId) -> Result<(), StateError> {
        let id = PinId(task.0);
        let pin = get::<PinRecord>(self.view, PINS, &id.0)?;
        if let Some(pin) = pin.filter(|pin| pin.task == Some(task)) {
            self.remove_pin(id, &pin);
        }
        Ok(())
    }
}
