//! Sans-IO: the types of `task logs` and `task explain`: a task's output, and the reasons for its
//! placement.

use serde::{Deserialize, Serialize};

use super::{Fence, TaskState, task::FailedAttempt};
use crate::base::{PeerId, Role};

/// A part of what the last attempt at a task has printed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOutput {
    /// The attempt; none before the first.
    pub fence: Option<Fence>,
    /// The member that runs or ran it.
    pub worker: Option<PeerId>,
    /// How many bytes were printed before `data`: more than asked for when the worker has dropped
    /// the start.
    pub offset: u64,
    /// The bytes.
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
    /// How many bytes the attempt has printed by now.
    pub printed: u64,
    /// Whether the task had not ended when this was read, so that more may follow.
    pub running: bool,
}

/// Why a task runs where it does, or why nowhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskExplanation {
    /// The task's state.
    pub state: TaskState,
    /// The reason, as a sentence.
    pub reason: String,
    /// For a pending task, what speaks for and against each member.
    pub members: Vec<MemberFit>,
    /// Its failed attempts, oldest first.
    #[serde(default)]
    pub failures: Vec<FailedAttempt>,
}

/// Whether a member can take a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFit {
    /// The member.
    pub peer: PeerId,
    /// Its role.
    pub role: Role,
    /// Whether it can, or why not.
    pub note: String,
}
