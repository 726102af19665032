//! Sans-IO: the state machine's log entries and commands, their replies, and the events that they
//! cause.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use ipfs_kit_base::{Cid, Kind, NodeId, PeerId, Role, cbor};

use super::{
    error::StateError,
    level::FEATURE_LEVEL,
    records::PinId,
    tasks::{TaskCommand, TaskEvent},
};
use crate::model::{ClusterId, Fence, MemberInfo, Outcome, TaskId, TaskSpec, TaskState};

/// Largest encoded [`Entry`], in bytes.
pub const MAX_ENTRY_BYTES: usize = 256 * 1024;
/// Most requests in one [`Entry`].
pub const MAX_ENTRY_REQUESTS: usize = 1_024;
/// Largest payload of a [`Command::Noop`], in bytes.
pub(crate) const MAX_NOOP_BYTES: usize = 16 * 1024;
/// Longest text of an error, a setting's value or a pin's name kept in the state, in bytes.
pub const MAX_TEXT_BYTES: usize = 4 * 1024;
/// Most changes in one [`Command::PinBatch`].
pub const MAX_PIN_CHANGES: usize = 1_000;

/// Why tasks wait during an upgrade.
pub const TASKS_ARE_PAUSED: &str = "tasks are paused until all masters are upgraded";

/// One entry of the Raft log: a batch of requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The greater of the previous entry's time and the proposer's clock, in milliseconds
    /// since 1970. No clock is read while applying.
    pub time_ms: u64,
    /// The master that proposed it.
    pub proposer: NodeId,
    /// The requests, applied in order.
    pub requests: Vec<Request>,
}

impl Entry {
    /// The entry's bytes in the log.
    pub fn encode(&self) -> Vec<u8> {
        cbor::to_vec(self)
    }

    /// As [`Entry::encode`], for requests that are encoded already.
    pub(crate) fn encode_parts(time_ms: u64, proposer: NodeId, requests: &[Vec<u8>]) -> Vec<u8> {
        /// The head of a CBOR array is that of its length as a number, with this major type.
        const ARRAY: u8 = 4 << 5;

        // The last byte is the empty array of requests.
        let mut bytes = Entry {
            time_ms,
            proposer,
            requests: Vec::new(),
        }
        .encode();
        bytes.pop();

        let mut head = cbor::to_vec(&requests.len());
        head[0] |= ARRAY;
        [bytes, head, requests.concat()].concat()
    }

    /// Reads an entry. Commands of a newer version are kept as [`Command::Unknown`]; any other
    /// field that this version does not know is an error.
    pub fn decode(bytes: &[u8]) -> Result<Self, cbor::CborError> {
        cbor::from_slice(bytes, MAX_ENTRY_BYTES)
    }

    /// [`Entry::decode`] for the log entry at `index`; an entry that cannot be decoded must stop
    /// the node.
    pub(crate) fn decode_logged(index: u64, bytes: &[u8]) -> Result<Self, StateError> {
        Entry::decode(bytes).map_err(|e| StateError::Newer {
            index,
            reason: e.to_string(),
        })
    }
}

/// A command with its client and sequence number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The client's random id for deduplication; all zero turns deduplication off.
    #[serde(with = "serde_bytes")]
    pub client: [u8; 16],
    /// Counts the client's commands: the same (client, sequence) is applied once, and repeats get
    /// the same reply.
    pub sequence: u64,
    /// The command, nested as bytes so that unknown ones can be kept.
    #[serde(serialize_with = "nest", deserialize_with = "unnest")]
    pub command: Command,
}

impl Request {
    /// A request without deduplication, for idempotent commands.
    pub fn once(command: Command) -> Self {
        Request {
            client: [0; 16],
            sequence: 0,
            command,
        }
    }
}

/// A change of one pin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum PinChange {
    /// Creates or replaces the pin `id`.
    Put {
        /// The pin's id, chosen by the proposer.
        id: PinId,
        /// The root of the pinned DAG.
        cid: Cid,
        /// The members that must hold it.
        holders: Vec<NodeId>,
    },
    /// Replaces the holders of the pin `id`.
    Holders {
        /// The pin.
        id: PinId,
        /// The members that must hold it.
        holders: Vec<NodeId>,
    },
    /// Removes the pin `id`.
    Remove {
        /// The pin.
        id: PinId,
    },
}

/// A command to the state machine.
///
/// Not meant for users: it grows with the protocol, and the next major version makes it private.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Command {
    /// The first command of a cluster; the founder becomes [`FOUNDER`](super::FOUNDER).
    Found {
        /// The cluster's identity.
        cluster: ClusterId,
        /// Its first master.
        founder: MemberInfo,
    },
    /// Admits a master or a worker. Repeated with the same peer and storage, it returns the same
    /// number. At most one per entry, since the entry's index is the number.
    Admit {
        /// The member.
        member: MemberInfo,
        /// The join token that was used, for the records.
        #[serde(with = "serde_bytes")]
        token_id: [u8; 16],
    },
    /// Changes a member's role.
    SetRole {
        /// The member.
        node: NodeId,
        /// The new role.
        role: Role,
    },
    /// Stops assigning tasks to a member.
    Drain {
        /// The member.
        node: NodeId,
    },
    /// Ends [`Command::Drain`].
    Undrain {
        /// The member.
        node: NodeId,
    },
    /// Marks a member as lost: the leader has not heard from it for too long.
    Lost {
        /// The member.
        node: NodeId,
    },
    /// Ends [`Command::Lost`]: the member responds again.
    Back {
        /// The member.
        node: NodeId,
    },
    /// Ends a membership for good; a tombstone remains, and the number is never used again.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// Sets a setting.
    SetSetting {
        /// The key.
        key: String,
        /// The new value.
        value: String,
        /// Compare-and-set: the revision that the writer read (0 = none yet), else a conflict.
        /// `None` overwrites.
        expect: Option<u64>,
    },
    /// Up to feature level 7: accepts a task.
    Submit {
        /// The hash of the spec.
        task: TaskId,
        /// The spec.
        spec: TaskSpec,
    },
    /// Up to feature level 7: assigns a pending task to a node.
    Assign {
        /// The task.
        task: TaskId,
        /// The node that runs it.
        node: NodeId,
        /// The attempt, counted from 1: an assignment based on an older state is refused.
        attempt: u32,
    },
    /// Up to feature level 7: ends an attempt.
    Complete {
        /// The task.
        task: TaskId,
        /// The fence of the attempt.
        fence: Fence,
        /// The node that ran it.
        node: NodeId,
        /// How it ended.
        outcome: Outcome,
        /// The members that hold the result: the holders of its pin, which the same entry creates.
        holders: Vec<NodeId>,
    },
    /// Ends a task that has not ended.
    Cancel {
        /// The task.
        task: TaskId,
    },
    /// Up to feature level 7: ends expired leases and overdue tasks.
    Expire {
        /// Attempts whose lease has expired; ignored if the task has another fence by now.
        leases: Vec<(TaskId, Fence)>,
        /// Tasks whose `not_after_ms` has passed; others are ignored.
        tasks: Vec<TaskId>,
    },
    /// Up to feature level 7: removes ended tasks whose specs expired an hour before this time.
    ForgetTasks {
        /// Milliseconds since 1970; the entry's time is the limit.
        before_ms: u64,
    },
    /// Removes replies kept for deduplication that are older than this; at most
    /// [`FORGET_BATCH`](super::FORGET_BATCH) at once.
    ForgetReplies {
        /// Milliseconds since 1970; an hour before the entry's time is the limit.
        before_ms: u64,
    },
    /// Changes pins, all or none.
    PinBatch {
        /// The changes, in order.
        changes: Vec<PinChange>,
    },
    /// Changes nothing, but is logged: a barrier, and the benchmark's command.
    Noop {
        /// Padding for benchmarks.
        #[serde(with = "serde_bytes")]
        payload: Vec<u8>,
    },
    /// Raises the feature level: from then on the log and the records may hold what older builds
    /// cannot read. Proposed by the leader alone, when every master supports it.
    RaiseLevel {
        /// The next level.
        level: u32,
        /// The last admission that the leader saw; a later one is a conflict, since that member may
        /// run an older build.
        admission: u64,
    },
    /// At the feature levels 3 to 7: requeues the tasks of a member that stops.
    Return {
        /// Its attempts; ignored if the task has another fence by now.
        attempts: Vec<(TaskId, Fence)>,
    },
    /// Removes pins that newer ones replace; from feature level 3 on.
    Supersede {
        /// Pairs of an old pin and its replacement; ignored unless the replacement exists and was
        /// written later.
        pins: Vec<(PinId, PinId)>,
    },
    /// At the feature levels 4 to 7: deletes the oldest records of completed tasks early.
    Prune {
        /// The authors whose records are deleted.
        authors: Vec<PeerId>,
        /// Whether tasks with a result are deleted too, with its pin.
        results: bool,
    },
    /// Changes rows of typed tables, all or none, and deletes some expired ones; from feature level
    /// 5 on.
    Write {
        /// The changes, with their conditions.
        writes: Vec<super::rows::Write>,
        /// The proposer's confirmed time, in milliseconds since 1970.
        now_ms: u64,
    },
    /// Changes the catalog of pins, and their records with it; from feature level 5 on.
    Catalog(Box<super::catalog::Change>),
    /// Adds rows about datasets and models, and changes their holds with them; from feature level 6
    /// on.
    Registry(Box<super::registry::Append>),
    /// At feature level 7: accepts, assigns or completes many tasks, with a reply for each step.
    Batch(Box<super::upgrade::tasks::BatchCommand>),
    /// Changes tasks; from feature level 8 on.
    Tasks(Box<TaskCommand>),
    /// A command of a newer version. The leader refuses to log it; a node that reads one from the
    /// log stops, because its state would diverge.
    #[serde(skip)]
    Unknown(Bytes),
}

impl From<TaskCommand> for Command {
    fn from(command: TaskCommand) -> Self {
        Command::Tasks(Box::new(command))
    }
}

impl Command {
    /// Whether this version can apply the command. The leader logs no unknown command.
    pub fn is_known(&self) -> bool {
        match self {
            Command::Unknown(_) => false,
            Command::RaiseLevel { level, .. } => *level <= FEATURE_LEVEL,
            _ => true,
        }
    }
}

/// Serializes a command as a byte string of CBOR.
fn nest<S: Serializer>(command: &Command, to: S) -> Result<S::Ok, S::Error> {
    match command {
        Command::Unknown(bytes) => to.serialize_bytes(bytes),
        known => to.serialize_bytes(&cbor::to_vec(known)),
    }
}

/// The reverse of [`nest`]. Bytes that do not decode become [`Command::Unknown`].
fn unnest<'de, D: Deserializer<'de>>(from: D) -> Result<Command, D::Error> {
    let bytes = serde_bytes::ByteBuf::deserialize(from)?;
    Ok(cbor::from_slice(&bytes, MAX_ENTRY_BYTES)
        .unwrap_or_else(|_| Command::Unknown(Bytes::from(bytes.into_vec()))))
}

/// The reply to a request, once it is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Reply {
    /// The command was applied.
    Done {
        /// The entry's log index.
        index: u64,
    },
    /// The member is admitted.
    Admitted {
        /// Its node number.
        node: NodeId,
        /// The log index of its admission.
        index: u64,
        /// Whether it was admitted before.
        duplicate: bool,
    },
    /// The task is accepted.
    Task {
        /// The task.
        id: TaskId,
        /// The log index that accepted it.
        index: u64,
        /// Whether it was accepted before.
        duplicate: bool,
    },
    /// The task is assigned.
    Assigned {
        /// The task.
        task: TaskId,
        /// The fence of the attempt.
        fence: Fence,
    },
    /// The attempt ended: the task is final, or pending again.
    Completed {
        /// The task.
        task: TaskId,
        /// The task's state; pending after a retryable failure.
        state: TaskState,
        /// The log index that decided it.
        index: u64,
    },
    /// A [`TaskCommand`] was applied.
    Tasks {
        /// The entry's log index.
        index: u64,
        /// The tasks for which it has not done what it asks, each with a reply of its own.
        exceptions: Vec<(TaskId, Reply)>,
    },
    /// The fence is not current: another attempt owns the task, or it has ended.
    Stale,
    /// The setting is set.
    Setting {
        /// Its revision: the log index that set it.
        revision: u64,
    },
    /// The command was refused and changed nothing.
    Refused {
        /// The kind of error.
        kind: Kind,
        /// The reason, for users.
        message: String,
    },
}

impl Reply {
    /// The refusal of a change of tasks during an upgrade.
    pub fn tasks_are_paused() -> Self {
        Reply::refused(Kind::Busy, TASKS_ARE_PAUSED)
    }

    /// A refusal.
    pub fn refused(kind: Kind, message: impl Into<String>) -> Self {
        Reply::Refused {
            kind,
            message: message.into(),
        }
    }
}

/// A change that applying an entry reports to the local node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member was admitted or its record changed.
    MemberChanged {
        /// The member.
        node: NodeId,
    },
    /// A membership ended.
    MemberRemoved {
        /// The member.
        node: NodeId,
        /// Its peer id.
        peer: PeerId,
    },
    /// Tasks of one batch have changed.
    Tasks(Arc<TaskEvent>),
    /// A pin was made, changed or removed.
    PinChanged {
        /// The pin.
        id: PinId,
        /// The root that it pins.
        cid: Cid,
    },
    /// A setting changed.
    SettingChanged {
        /// The key.
        key: String,
        /// The log index that set it.
        revision: u64,
    },
    /// A snapshot replaced the whole state: read everything again.
    Reloaded,
}
