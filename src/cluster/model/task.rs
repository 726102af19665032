//! Sans-IO: task records of the replicated state, with task states, fencing tokens and outcomes.

use std::fmt;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, NodeId, PeerId};

use super::{TaskId, TaskSpec, TaskValue};

/// A task's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// Accepted and not assigned.
    Pending,
    /// Assigned to a worker.
    Assigned,
    /// The worker reported that it runs.
    Running,
    /// Done, with or without a result.
    Completed,
    /// Ended by an error.
    Failed,
    /// Cancelled by its author or an operator.
    Cancelled,
    /// The deadline passed before the task completed.
    TimedOut,
}

impl TaskState {
    /// Every state.
    pub const ALL: [TaskState; 7] = [
        TaskState::Pending,
        TaskState::Assigned,
        TaskState::Running,
        TaskState::Completed,
        TaskState::Failed,
        TaskState::Cancelled,
        TaskState::TimedOut,
    ];

    /// Whether the task has ended.
    pub fn is_final(self) -> bool {
        matches!(
            self,
            TaskState::Completed | TaskState::Failed | TaskState::Cancelled | TaskState::TimedOut
        )
    }

    /// The name used in JSON and on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            TaskState::Pending => "pending",
            TaskState::Assigned => "assigned",
            TaskState::Running => "running",
            TaskState::Completed => "completed",
            TaskState::Failed => "failed",
            TaskState::Cancelled => "cancelled",
            TaskState::TimedOut => "timed_out",
        }
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An attempt's fencing token: the cluster's epoch and the log index of its assignment. Later
/// attempts have greater fences, and only the current one may complete a task.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct Fence {
    /// The cluster's epoch.
    pub epoch: u16,
    /// The log index of the assignment.
    pub index: u64,
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.index)
    }
}

/// How an attempt ended, as its worker reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Outcome {
    /// The attempt succeeded.
    Success {
        /// The root of the output, which the worker has synced to disk and pinned.
        result: Option<Cid>,
        /// The output's size.
        bytes: u64,
        /// What the task returns, beside its output or in place of one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<TaskValue>,
    },
    /// The attempt failed.
    Failure {
        /// The error, for users; at most 1 KiB is kept.
        message: String,
        /// Whether another attempt may succeed.
        retryable: bool,
    },
}

/// An attempt that failed, or whose lease ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailedAttempt {
    /// The member that ran the attempt.
    pub worker: PeerId,
    /// The log time of the assignment, in milliseconds since 1970.
    pub assigned_ms: u64,
    /// The log time of the failure, in milliseconds since 1970.
    pub ended_ms: u64,
    /// The error.
    pub error: String,
}

/// Longest failure message kept, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 1024;

/// A task's record in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskRecord {
    /// The task's id.
    pub id: TaskId,
    /// The task's spec.
    pub spec: TaskSpec,
    /// The task's state.
    pub state: TaskState,
    /// The log index at which the task was accepted.
    pub accepted_index: u64,
    /// The log time at which the task was accepted, in milliseconds since 1970.
    pub accepted_ms: u64,
    /// How many times the task was assigned.
    pub attempts: u32,
    /// The fence of the current or last attempt.
    pub fence: Option<Fence>,
    /// The member that runs or ran the task.
    pub node: Option<NodeId>,
    /// The peer id of `node`.
    pub worker: Option<PeerId>,
    /// The earliest time of the next assignment, in milliseconds since 1970.
    pub not_before_ms: u64,
    /// The result's root.
    pub result: Option<Cid>,
    /// The result's size in bytes.
    pub result_bytes: u64,
    /// What the task has returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<TaskValue>,
    /// The last error.
    pub error: Option<String>,
    /// The log index of the record's last change.
    pub changed_index: u64,
    /// The log time of the record's last change, in milliseconds since 1970.
    pub changed_ms: u64,
}
