//! Sans-IO: the JSON of the routes of single tasks.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Role;
use ipfs_kit_cluster::TaskValue;

/// The request body of `POST /api/v2/tasks`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskRequest {
    /// The kind of task.
    pub kind: String,
    /// CID of the input.
    #[serde(default)]
    pub input: Option<String>,
    /// Parameters of the task.
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// Sends the task to a master instead of publishing it.
    #[serde(default)]
    pub direct: bool,
    /// Time limit for the receipt, in milliseconds.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

/// The request body of `POST /api/v2/tasks` with all its fields; a superset of [`TaskRequest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskOrder {
    /// The kind of task.
    pub kind: String,
    /// CID of the input.
    pub input: Option<String>,
    /// Parameters of the task.
    pub params: BTreeMap<String, String>,
    /// Arguments of the task: any JSON, up to 16 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub args: Option<TaskValue>,
    /// Sends the task to a master instead of publishing it.
    pub direct: bool,
    /// Time limit for the receipt, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// Each priority level moves the task ten turns forward in the queue. Older nodes know only 0,
    /// which is omitted.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority: u8,
    /// How long the reply waits for the task's end, in milliseconds, at most 20,000. Implies
    /// `direct`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

fn is_zero(priority: &u8) -> bool {
    *priority == 0
}

/// A task; fields that are not known yet are null.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskReply {
    /// Task ID
    pub id: String,
    /// `pending`, `assigned`, `running`, `completed`, `failed`, `cancelled` or `timed_out`
    pub state: String,
    /// Kind of task
    pub kind: Option<String>,
    /// CID of the input
    pub input: Option<String>,
    /// Peer ID of the task's current or last worker
    pub worker: Option<String>,
    /// CID of the result
    pub result: Option<String>,
    /// Why the task failed
    pub error: Option<String>,
    /// How many times the task was assigned to a worker
    pub attempts: Option<u32>,
    /// Fencing token of the last attempt, `EPOCH.INDEX`; that of a later attempt is greater
    pub fence: Option<String>,
    /// Raft log index at which the task was accepted
    pub accepted_index: Option<u64>,
    /// Peer ID of the master that signed the acceptance receipt
    pub accepted_by: Option<String>,
    /// Raft log index of the task's outcome
    pub outcome_index: Option<u64>,
    /// Peer ID of the master that signed the outcome receipt
    pub outcome_by: Option<String>,
}

/// [`TaskReply`] with fields of later versions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskReport {
    /// The task.
    #[serde(flatten)]
    pub task: TaskReply,
    /// Why the task is not done yet, and which command helps; only `task status` asks for it
    #[serde(default)]
    pub waiting: Option<String>,
    /// Raft log index of the task's last change; null while only its receipt is known
    #[serde(default)]
    pub changed_index: Option<u64>,
    /// Time of the last change, in milliseconds since 1970
    #[serde(default)]
    pub changed_ms: Option<u64>,
    /// Time of acceptance, in milliseconds since 1970
    #[serde(default)]
    pub accepted_ms: Option<u64>,
    /// Deadline after which the task times out, in milliseconds since 1970
    #[serde(default)]
    pub expires_ms: Option<u64>,
    /// Peer ID of the node that submitted the task; null while only its receipt is known
    #[serde(default)]
    pub author: Option<String>,
    /// The task's requirements for a worker, such as `gpu` or `cores=4`
    #[serde(default)]
    pub needs: Vec<String>,
    /// The task's parameters; empty while only its receipt is known
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// The task's arguments, as any JSON; null while only its receipt is known
    #[serde(default)]
    #[schemars(with = "Option<serde_json::Value>")]
    pub args: Option<TaskValue>,
    /// What the task has returned, as any JSON
    #[serde(default)]
    #[schemars(with = "Option<serde_json::Value>")]
    pub value: Option<TaskValue>,
}

/// The request body of the routes that name a task.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskIdRequest {
    /// The task's id.
    pub id: String,
}

/// A page of tasks.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TasksReply {
    /// The tasks.
    pub tasks: Vec<TaskReply>,
    /// The cursor of the next page; null on the last.
    pub next: Option<String>,
}

/// A page of tasks, with their times and needs.
#[derive(Serialize, JsonSchema)]
pub struct TaskPage {
    /// The tasks.
    pub(super) tasks: Vec<TaskReport>,
    /// The cursor of the next page; null on the last.
    pub(super) next: Option<String>,
}

/// A chunk of the output of a task's last attempt.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OutputReply {
    /// The attempt's fencing token; none before the first attempt.
    pub attempt: Option<String>,
    /// Peer id of the attempt's worker.
    pub worker: Option<String>,
    /// The text; invalid UTF-8 is replaced.
    pub text: String,
    /// The offset of the text: greater than the requested one when the bytes between are no longer
    /// kept.
    #[serde(default)]
    pub offset: u64,
    /// The offset to request next.
    pub next: u64,
    /// How many bytes the attempt has printed by now.
    pub printed: u64,
    /// Whether the task has not ended, so that more may follow.
    pub running: bool,
}

/// Why a task runs on its worker, or why it is not running.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ExplainReply {
    /// Task ID
    pub id: String,
    /// The task's state, as in `task status`
    pub state: String,
    /// Why the task runs on its worker, or why it is not running
    pub reason: String,
    /// For a pending task: all members, and whether each can take it
    pub members: Vec<FitReply>,
    /// The failed attempts, oldest first
    #[serde(default)]
    pub failures: Vec<FailureReply>,
}

/// An attempt that failed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FailureReply {
    /// Peer ID of the member that ran the attempt
    pub worker: String,
    /// When the attempt was assigned, in milliseconds since 1970
    pub assigned_ms: u64,
    /// When the attempt ended, in milliseconds since 1970
    pub ended_ms: u64,
    /// Why the attempt failed
    pub error: String,
}

/// Whether a member can take a task.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FitReply {
    /// Peer ID of the member
    pub peer: String,
    /// `master` or `worker`
    #[schemars(with = "String")]
    pub role: Role,
    /// Whether the member can take the task, or why not
    pub note: String,
}
