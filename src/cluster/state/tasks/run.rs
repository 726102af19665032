//! Sans-IO: runs: the tasks of a batch to which the same has happened.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, NodeId, PeerId};

use super::{Positions, Specs};
use crate::{
    model::{
        Fence, ReceiptBody, TaskId, TaskRecord, TaskSpec, TaskState, TaskValue, task::FailedAttempt,
    },
    state::stored_errors,
};

/// The current or last attempt at a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub node: NodeId,
    pub worker: PeerId,
    pub fence: Fence,
}

/// What every task has that changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredStatus", into = "StoredStatus")]
pub struct Status {
    pub state: TaskState,
    /// How many times the task was assigned.
    pub attempts: u32,
    pub attempt: Option<Attempt>,
    /// The log index and the time of the last change.
    pub changed_index: u64,
    pub changed_ms: u64,
}

/// A [`Status`] as an array, since the names would be most of its bytes.
type StoredStatus = (TaskState, u32, Option<(NodeId, PeerId, u16, u64)>, u64, u64);

impl From<Status> for StoredStatus {
    fn from(status: Status) -> Self {
        let stored = |it: Attempt| (it.node, it.worker, it.fence.epoch, it.fence.index);
        (
            status.state,
            status.attempts,
            status.attempt.map(stored),
            status.changed_index,
            status.changed_ms,
        )
    }
}

impl From<StoredStatus> for Status {
    fn from((state, attempts, attempt, changed_index, changed_ms): StoredStatus) -> Self {
        Status {
            state,
            attempts,
            attempt: attempt.map(|(node, worker, epoch, index)| Attempt {
                node,
                worker,
                fence: Fence { epoch, index },
            }),
            changed_index,
            changed_ms,
        }
    }
}

/// What only some tasks have. Those get a row of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Detail {
    pub result: Option<Cid>,
    pub result_bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<TaskValue>,
    /// The last error, as it is stored.
    pub error: Option<String>,
    /// The earliest time of the next assignment, in milliseconds since 1970.
    pub not_before_ms: u64,
    /// The members on which attempts have failed, the latest last.
    pub tried: Vec<NodeId>,
    /// The failed attempts, the oldest first.
    pub failures: Vec<FailedAttempt>,
}

/// Tasks of one batch with the same status and the same detail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub batch: Arc<Specs>,
    pub positions: Positions,
    pub status: Status,
    pub detail: Detail,
}

impl Run {
    /// The number of its tasks.
    pub fn count(&self) -> usize {
        self.positions.count()
    }

    pub fn tasks(&self) -> impl Iterator<Item = (TaskId, &TaskSpec)> {
        let Specs { ids, specs, .. } = &*self.batch;
        self.positions.iter().map(|at| (ids[at], &specs[at]))
    }

    pub fn ids(&self) -> impl Iterator<Item = TaskId> {
        self.positions.iter().map(|at| self.batch.ids[at])
    }

    /// Some of its tasks.
    pub fn part(&self, positions: Positions) -> Run {
        Run {
            positions: self.positions & positions,
            ..self.clone()
        }
    }

    /// Those of its tasks that are `wanted`, if there are any.
    pub fn filter(&self, wanted: impl Fn(TaskId, &TaskSpec) -> bool) -> Option<Run> {
        let Specs { ids, specs, .. } = &*self.batch;
        let positions = self.positions.iter();
        let found = Positions::from_iter(positions.filter(|at| wanted(ids[*at], &specs[*at])));
        (!found.is_empty()).then(|| self.part(found))
    }

    /// The member and the fence of the current or last attempt.
    pub fn attempt(&self) -> Option<(NodeId, Fence)> {
        let attempt = self.status.attempt?;
        Some((attempt.node, attempt.fence))
    }

    /// The records of its tasks, as users see them.
    pub fn records(&self) -> impl Iterator<Item = TaskRecord> {
        let Run { status, detail, .. } = self;
        self.tasks().map(|(id, spec)| TaskRecord {
            id,
            spec: spec.clone(),
            state: status.state,
            accepted_index: self.batch.id.index(),
            accepted_ms: self.batch.accepted_ms,
            attempts: status.attempts,
            fence: status.attempt.map(|attempt| attempt.fence),
            node: status.attempt.map(|attempt| attempt.node),
            worker: status.attempt.map(|attempt| attempt.worker),
            not_before_ms: detail.not_before_ms,
            result: detail.result,
            result_bytes: detail.result_bytes,
            value: detail.value.clone(),
            error: self.error(spec),
            changed_index: status.changed_index,
            changed_ms: status.changed_ms,
        })
    }

    /// The record of its first task.
    pub fn first(&self) -> TaskRecord {
        self.records().next().expect("a run has a task")
    }

    /// The receipts for the acceptance of its tasks.
    pub fn acceptances(&self) -> impl Iterator<Item = ReceiptBody> {
        let log_index = self.batch.id.index();
        self.ids()
            .map(move |task| ReceiptBody::Accepted { task, log_index })
    }

    /// The receipts for the outcomes of its tasks, which have ended.
    pub fn outcomes(&self) -> impl Iterator<Item = ReceiptBody> {
        self.tasks().map(|(task, spec)| ReceiptBody::Outcome {
            task,
            state: self.status.state,
            result: self.detail.result,
            worker: self.status.attempt.map(|attempt| attempt.worker),
            error: self.error(spec),
            log_index: self.status.changed_index,
            value: self.detail.value.clone(),
        })
    }

    /// The failed attempts, as users see them.
    pub fn failures(&self) -> Vec<FailedAttempt> {
        let shown = |failure: &FailedAttempt| FailedAttempt {
            error: stored_errors::attempt_message(&failure.error),
            ..*failure
        };
        self.detail.failures.iter().map(shown).collect()
    }

    fn error(&self, spec: &TaskSpec) -> Option<String> {
        let stored = self.detail.error.as_deref()?;
        let timeout_ms = spec.not_after_ms.saturating_sub(self.batch.accepted_ms);
        Some(stored_errors::task_message(
            stored,
            self.status.state,
            timeout_ms,
        ))
    }
}
