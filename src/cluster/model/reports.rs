//! Sans-IO: the types of `task logs` and `task explain`: a task's output, and the reasons for its
//! placement.

use serde::{Deserialize, Serialize};

use super::{Fence, TaskState, task::FailedAttempt};
use crate::base::{PeerId, Role};

/// A part of the output of a task's last attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOutput {
    /// The attempt; none before the first.
    pub fence: Option<Fence>,
    /// The member that runs or ran the attempt.
    pub worker: Option<PeerId>,
    /// The position of `data` in the output. It exceeds the requested offset when the worker has
    /// dropped the start.
    pub offset: u64,
    /// The bytes.
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
    /// How many bytes the attempt has printed by now.
    pub printed: u64,
    /// Whether the task had not ended when this was read, so that more may follow.
    pub running: bool,
}

/// Why a task was assigned to its worker, or why it is not assigned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskExplanation {
    /// The task's state.
    pub state: TaskState,
    /// The reason, as a sentence.
    pub reason: String,
    /// For a pending task, whether each member could take it.
    pub members: Vec<MemberFit>,
    /// The task's failed attempts, oldest first.
    #[serde(default)]
    pub failures: Vec<FailedAttempt>,
}

/// Whether a member can take a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFit {
    /// The member.
    pub peer: PeerId,
    /// The member's role.
    pub role: Role,
    /// A note for users: that the member can take the task, or why it cannot.
    pub note: String,
}
