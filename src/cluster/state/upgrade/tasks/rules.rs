//! Sans-IO: the commands on single tasks.

use sha2::{Digest, Sha256};

use ipfs_kit_base::{Kind, NodeId, cbor, units::plural};

use crate::model::{
    Fence, Outcome, PinRecord, TaskId, TaskRecord, TaskSpec, TaskState,
    task::{FailedAttempt, MAX_MESSAGE_BYTES},
};

use super::{
    MAX_TASKS, RESERVED_TASKS, TaskRow,
    batch_rows::BatchId,
    pruning::{self, prune_key},
    task_rows::{self, encode_spec, spec_key},
};
use crate::state::{
    FORGET_BATCH, MAX_ATTEMPTS, MAX_LIVE_TASKS, MAX_PINS, TASK_KEPT_MS,
    apply::EntryContext,
    command::Reply,
    error::StateError,
    pins::pin_limit_reached,
    reader::id_of,
    records::{PinId, TASK_ENDS, TASK_STATES, TASKS},
    stored_errors,
    tasks::{TaskChange, no_such_task},
    upgrade::{FAILURES_LEVEL, PRUNE_LEVEL, SPEC_ROW_LEVEL},
    view::StateRead,
};

/// The limit of nodes in a task's list of failed attempts.
const MAX_TRIED: usize = 5;
/// The delay before a failed task is retried is this many milliseconds, doubled once for each
/// attempt so far. The result is stored, so it cannot follow the shared retry policy.
const RETRY_BASE_DELAY_MS: u64 = 500;
const MAX_RETRY_DOUBLINGS: u32 = 6;
/// The offset of the task's id in a key of [`TASK_STATES`].
pub(super) const STATE_KEY_ID_OFFSET: usize = 1 + size_of::<u64>();

/// Key prefix of tasks in `state` in [`TASK_STATES`].
pub(super) fn state_prefix(state: TaskState) -> [u8; 1] {
    // Spelled out: the disk format must not depend on the order of the variants.
    [match state {
        TaskState::Pending => 1,
        TaskState::Assigned => 2,
        TaskState::Running => 3,
        TaskState::Completed => 4,
        TaskState::Failed => 5,
        TaskState::Cancelled => 6,
        TaskState::TimedOut => 7,
    }]
}

/// A task's key in [`TASK_STATES`].
pub(super) fn state_key(state: TaskState, accepted: u64, id: &TaskId) -> Vec<u8> {
    [&state_prefix(state)[..], &accepted.to_be_bytes(), &id.0].concat()
}

/// A task's key in [`TASK_ENDS`].
fn end_key(record: &TaskRecord) -> Vec<u8> {
    let when = record.spec.not_after_ms.saturating_add(TASK_KEPT_MS);
    [&when.to_be_bytes()[..], &record.id.0].concat()
}

fn truncate(text: &str, limit: usize) -> String {
    let mut end = text.len().min(limit);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].into()
}

/// A short hash of a reported outcome, by which a repeated report is recognised.
pub(super) fn digest(node: NodeId, outcome: &Outcome) -> [u8; 8] {
    let hash = Sha256::digest(cbor::to_vec(&(node, outcome)));
    std::array::from_fn(|i| hash[i])
}

impl EntryContext<'_, '_> {
    /// Writes a task's new state; `old` is its previous state.
    fn save_task(
        &mut self,
        mut row: TaskRow,
        mut old: Option<TaskState>,
    ) -> Result<(), StateError> {
        row.record.changed_index = self.index;
        row.record.changed_ms = self.meta.time_ms;

        let record = &row.record;
        if record.state.is_final() {
            self.meta.live_tasks = self.meta.live_tasks.saturating_sub(1);
        }

        if let Some(place) = row.place.take() {
            if self.steps_of(place.batch)?.record(place.position, record) {
                return Ok(());
            }
            self.view
                .put(TASKS, spec_key(&record.id), encode_spec(&record.spec));
            old = None;
        }

        if let Some(old) = old {
            let key = state_key(old, record.accepted_index, &record.id);
            // A task that was returned is pending for the second time.
            let is_first = record.attempts == 1 && record.not_before_ms == 0;
            if record.state == TaskState::Assigned && is_first {
                self.view.retract(TASK_STATES, key);
            } else {
                self.view.delete(TASK_STATES, key);
            }
        }
        self.view.put(
            TASK_STATES,
            state_key(record.state, record.accepted_index, &record.id),
            Vec::new(),
        );

        if record.state.is_final() {
            self.view.put(TASK_ENDS, end_key(record), Vec::new());
        }
        if let Some(key) = prune_key(record).filter(|_| self.level >= PRUNE_LEVEL) {
            self.view.put(TASK_STATES, key, Vec::new());
        }

        let id = record.id;
        let bytes = task_rows::encode(&row);
        self.view.put(TASKS, id.0, bytes);
        Ok(())
    }

    /// Moves a task to the final `state`.
    fn end(&mut self, mut row: TaskRow, state: TaskState) -> Result<Reply, StateError> {
        let old = row.record.state;
        let task = row.record.id;
        row.record.state = state;
        self.save_task(row, Some(old))?;
        let was_assigned = old == TaskState::Assigned;
        self.announce_row(&task, TaskChange::Ended { was_assigned })?;
        Ok(Reply::Completed {
            task,
            state,
            index: self.index,
        })
    }

    pub(in crate::state) fn submit(
        &mut self,
        task: &TaskId,
        spec: &TaskSpec,
    ) -> Result<Reply, StateError> {
        self.submit_hashed(task, spec, spec.id())
    }

    /// As [`EntryContext::submit`], where `hash` is that of `spec`.
    pub(super) fn submit_hashed(
        &mut self,
        task: &TaskId,
        spec: &TaskSpec,
        hash: TaskId,
    ) -> Result<Reply, StateError> {
        if let Some(row) = self.task_row(task)? {
            if row.record.spec != *spec {
                return Ok(Reply::refused(
                    Kind::Conflict,
                    format!("task {task} already exists with a different spec"),
                ));
            }
            return Ok(Reply::Task {
                id: *task,
                index: row.record.accepted_index,
                duplicate: true,
            });
        }

        if let Some(refusal) = self.check_new_task(task, spec, hash)? {
            return Ok(refusal);
        }

        self.meta.live_tasks += 1;
        self.meta.tasks += 1;

        if self.batches.takes_tasks {
            self.add_to_batch(*task, spec);
        } else {
            let is_split = self.level >= SPEC_ROW_LEVEL;
            if is_split {
                self.view.put(TASKS, spec_key(task), encode_spec(spec));
            }

            let row = TaskRow {
                record: TaskRecord::pending(*task, spec.clone(), self.index, self.meta.time_ms),
                tried: Vec::new(),
                last_report: None,
                failures: Vec::new(),
                is_split,
                place: None,
            };
            self.save_task(row, None)?;
        }

        self.announce_row(task, TaskChange::Accepted)?;
        Ok(Reply::Task {
            id: *task,
            index: self.index,
            duplicate: false,
        })
    }

    /// Returns the refusal of a task that has no record yet, or `None` if it can be accepted.
    fn check_new_task(
        &self,
        task: &TaskId,
        spec: &TaskSpec,
        hash: TaskId,
    ) -> Result<Option<Reply>, StateError> {
        let refuse = |kind: Kind, message: &str| Ok(Some(Reply::refused(kind, message)));

        if hash != *task {
            return refuse(Kind::Invalid, "the task's id is not the hash of its spec");
        }
        if let Some(refusal) = self.check_spec(task, spec)? {
            return Ok(Some(refusal));
        }

        let reserve = if self.level >= PRUNE_LEVEL {
            RESERVED_TASKS
        } else {
            0
        };
        let limit = MAX_TASKS + reserve;
        let is_full =
            self.meta.tasks >= limit && pruning::limited(self.view, self.meta.tasks)? >= limit;
        if self.meta.live_tasks >= MAX_LIVE_TASKS || is_full {
            return refuse(Kind::Busy, "too many tasks; try again later");
        }
        Ok(None)
    }

    pub(in crate::state) fn assign(
        &mut self,
        task: &TaskId,
        node: NodeId,
        attempt: u32,
    ) -> Result<Reply, StateError> {
        let Some(mut row) = self.task_row(task)? else {
            return Ok(no_such_task(task));
        };

        let record = &mut row.record;
        if record.state != TaskState::Pending || attempt != record.attempts + 1 {
            let message = format!(
                "cannot assign task {task}: it is {} after {}",
                record.state,
                plural(record.attempts, "attempt")
            );
            return Ok(Reply::refused(Kind::Conflict, message));
        }
        if record.spec.not_after_ms <= self.meta.time_ms {
            return Ok(Reply::refused(
                Kind::Timeout,
                format!("cannot assign task {task}: its deadline has passed"),
            ));
        }
        // The index is the fence, so one entry cannot assign a task twice.
        if record.fence.is_some_and(|last| last.index >= self.index) {
            return Ok(Reply::refused(
                Kind::Conflict,
                format!("cannot assign task {task} twice in one log entry"),
            ));
        }
        let Some(worker) = self.assignee(node)? else {
            return Ok(Reply::refused(
                Kind::Conflict,
                format!("node {node} does not accept tasks"),
            ));
        };

        let fence = Fence {
            epoch: self.meta.epoch,
            index: self.index,
        };
        record.state = TaskState::Assigned;
        record.attempts += 1;
        record.fence = Some(fence);
        record.node = Some(node);
        record.worker = Some(worker);
        self.save_task(row, Some(TaskState::Pending))?;

        self.announce_row(task, TaskChange::Assigned)?;
        Ok(Reply::Assigned { task: *task, fence })
    }

    pub(in crate::state) fn complete(
        &mut self,
        task: &TaskId,
        fence: Fence,
        node: NodeId,
        outcome: &Outcome,
        holders: &[NodeId],
    ) -> Result<Reply, StateError> {
        let Some(mut row) = self.task_row(task)? else {
            return Ok(no_such_task(task));
        };

        // A repeated report, as after a lost acknowledgement, changes nothing.
        let reported = (fence, digest(node, outcome));
        if row.last_report == Some(reported) {
            let TaskRecord {
                state,
                changed_index,
                ..
            } = row.record;
            return Ok(Reply::Completed {
                task: *task,
                state,
                index: changed_index,
            });
        }

        let record = &mut row.record;
        if record.state != TaskState::Assigned
            || record.fence != Some(fence)
            || record.node != Some(node)
        {
            return Ok(Reply::Stale);
        }

        match outcome {
            Outcome::Success { result, bytes, .. } => {
                if result.is_some() && self.meta.pins >= MAX_PINS {
                    return Ok(pin_limit_reached());
                }

                record.result = *result;
                record.result_bytes = *bytes;
                record.error = None;
                row.last_report = Some(reported);

                if let Some(cid) = *result {
                    let mut holders = self.known_holders(holders)?;
                    if holders.is_empty() {
                        holders = self.known_holders(&[node])?;
                    }
                    let pin = PinRecord {
                        cid,
                        holders,
                        task: Some(*task),
                        index: self.index,
                        time_ms: self.meta.time_ms,
                    };
                    self.put_pin(PinId(task.0), pin)?;
                }
                self.end(row, TaskState::Completed)
            }
            Outcome::Failure { message, retryable } => {
                record.error = Some(truncate(message, MAX_MESSAGE_BYTES));
                row.last_report = Some(reported);
                let delay_ms = RETRY_BASE_DELAY_MS << record.attempts.min(MAX_RETRY_DOUBLINGS);
                self.retry_or_fail(row, *retryable, delay_ms)
            }
        }
    }

    /// Ends an attempt: the task is pending again after `wait_ms`, or failed when no retry is
    /// allowed.
    fn retry_or_fail(
        &mut self,
        mut row: TaskRow,
        retryable: bool,
        wait_ms: u64,
    ) -> Result<Reply, StateError> {
        let record = &mut row.record;
        let attempt = record.node.zip(record.fence);
        if let Some((node, _)) = attempt {
            row.tried.retain(|n| *n != node);
            row.tried.push(node);
            if row.tried.len() > MAX_TRIED {
                row.tried.remove(0);
            }
        }

        if let Some(worker) = record.worker.filter(|_| self.level >= FAILURES_LEVEL) {
            let error = record.error.clone().unwrap_or_default();
            row.failures.push(FailedAttempt {
                worker,
                assigned_ms: record.changed_ms,
                ended_ms: self.meta.time_ms,
                error,
            });
        }

        if !retryable || record.attempts >= MAX_ATTEMPTS {
            return self.end(row, TaskState::Failed);
        }

        record.not_before_ms = self.meta.time_ms.saturating_add(wait_ms);
        let id = record.id;
        let old = record.state;
        record.state = TaskState::Pending;
        self.save_task(row, Some(old))?;

        self.announce_row(&id, TaskChange::Requeued)?;
        Ok(Reply::Completed {
            task: id,
            state: TaskState::Pending,
            index: self.index,
        })
    }

    pub(in crate::state) fn cancel_unconverted(
        &mut self,
        task: &TaskId,
    ) -> Result<Reply, StateError> {
        let Some(row) = self.task_row(task)? else {
            return Ok(no_such_task(task));
        };

        let TaskRecord {
            state,
            changed_index,
            ..
        } = row.record;
        if state.is_final() {
            return Ok(Reply::Completed {
                task: *task,
                state,
                index: changed_index,
            });
        }
        self.end(row, TaskState::Cancelled)
    }

    /// Fails those of `attempts` that are still running with `error`. Their tasks are retried
    /// without delay.
    pub(super) fn end_attempts(
        &mut self,
        attempts: &[(TaskId, Fence)],
        error: &str,
    ) -> Result<(), StateError> {
        for (task, fence) in attempts {
            let Some(mut row) = self.task_row(task)? else {
                continue;
            };
            if row.record.state == TaskState::Assigned && row.record.fence == Some(*fence) {
                row.record.error = Some(error.into());
                self.retry_or_fail(row, true, 0)?;
            }
        }
        Ok(())
    }

    pub(in crate::state) fn return_attempts(
        &mut self,
        attempts: &[(TaskId, Fence)],
    ) -> Result<Reply, StateError> {
        self.end_attempts(attempts, stored_errors::WORKER_STOPPED)?;
        Ok(self.done())
    }

    pub(in crate::state) fn expire(
        &mut self,
        leases: &[(TaskId, Fence)],
        tasks: &[TaskId],
    ) -> Result<Reply, StateError> {
        self.end_attempts(leases, stored_errors::LEASE_EXPIRED)?;

        for task in tasks {
            let Some(mut row) = self.task_row(task)? else {
                continue;
            };
            if !row.record.state.is_final() && row.record.spec.not_after_ms <= self.meta.time_ms {
                row.record
                    .error
                    .get_or_insert_with(|| stored_errors::TIMED_OUT.into());
                self.end(row, TaskState::TimedOut)?;
            }
        }
        Ok(self.done())
    }

    /// Deletes an ended task with its index rows and the pin of its result.
    pub(super) fn delete_task(&mut self, record: &TaskRecord) -> Result<(), StateError> {
        self.delete_rows_of_task(record);
        self.meta.tasks = self.meta.tasks.saturating_sub(1);
        self.release_result(record.id)
    }

    pub(super) fn delete_rows_of_task(&mut self, record: &TaskRecord) {
        self.view.delete(
            TASK_STATES,
            state_key(record.state, record.accepted_index, &record.id),
        );
        if let Some(key) = prune_key(record) {
            self.view.delete(TASK_STATES, key);
        }
        self.view.delete(TASK_ENDS, end_key(record));

        self.view.delete(TASKS, record.id.0);
        self.view.delete(TASKS, spec_key(&record.id));
    }

    pub(in crate::state) fn forget_tasks(&mut self, before_ms: u64) -> Result<Reply, StateError> {
        let before = before_ms.min(self.meta.time_ms).to_be_bytes();
        let mut deleted = 0;
        for (key, _) in self
            .view
            .range(TASK_ENDS, &[], Some(&before), FORGET_BATCH)?
        {
            let id = key.get(size_of::<u64>()..).unwrap_or_default();
            if let Some(id) = BatchId::from_bytes(id) {
                if let Some(batch) = self.batch(id)? {
                    deleted += self.delete_batch(&batch)?;
                }
            } else if let Some(row) = self.task_row(&TaskId(id_of(TASK_ENDS, id)?))? {
                self.delete_task(&row.record)?;
                deleted += 1;
            }

            self.view.delete(TASK_ENDS, key);
            if deleted >= FORGET_BATCH {
                break;
            }
        }
        Ok(self.done())
    }
}
