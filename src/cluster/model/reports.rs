//! Sans-IO: the types of `task logs`, `task explain` and `cluster ok-to-stop`: a task's output, the
//! reasons for its placement, and what depends on a member.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, PeerId, Role};

use super::{Fence, TaskId, TaskState, task::FailedAttempt};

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

/// The most roots in [`Dependents`]; with that many, more may follow.
pub const MAX_DEPENDENT_ROOTS: usize = 10_000;

/// Asks a member for its [`Dependents`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DependentsQuery {
    /// Whether the member's disk is to be destroyed. Otherwise only tasks and their inputs count.
    pub with_disk: bool,
    /// The number of roots that earlier responses have listed.
    pub skip: usize,
}

/// The work and the data that depend on a member, and that only it knows of.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Dependents {
    /// The tasks whose programs run, including those that have been told to stop.
    pub programs: Vec<TaskId>,
    /// The roots that the member holds for its own users.
    pub roots: Vec<(Cid, RootUse)>,
    /// The names of its IPNS keys.
    pub keys: Vec<String>,
    /// Whether it publishes a name with the key of its identity.
    pub has_name: bool,
}

/// Why a member holds a root of its own.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RootUse {
    /// A local pin.
    Pin,
    /// The files tree.
    Files,
    /// The input of a task that the member has submitted.
    Input(TaskId),
    /// Any other lasting hold.
    Other,
}

impl RootUse {
    /// Whether the response to `query` lists such roots.
    pub fn is_wanted_by(self, query: DependentsQuery) -> bool {
        query.with_disk || matches!(self, RootUse::Input(_))
    }
}
