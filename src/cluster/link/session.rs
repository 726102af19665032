//! Sans-IO: the messages of `/ipfs-kit/session/1.0.0`.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Multiaddr, PeerId};

use crate::model::{
    Certificate, Fence, MasterInfo, Outcome, TaskId, TaskSpec, cluster_error::WireError,
};

/// The protocol's name.
pub const PROTOCOL: &str = "/ipfs-kit/session/1.0.0";
/// The largest frame, in bytes.
pub const MAX_FRAME_BYTES: usize = 128 * 1024;
/// The most attempts that a worker runs or has in its outbox.
pub const MAX_RUNNING: usize = 1_024;
/// The interval of a worker's heartbeats, in milliseconds.
pub const BEAT_MS: u64 = 1_000;

/// A message from the worker to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToLeader {
    /// The first message: identifies the worker.
    Hello {
        /// The worker's certificate.
        certificate: Box<Certificate>,
        /// The id of the worker's repo.
        #[serde(with = "serde_bytes")]
        storage_id: [u8; 16],
        /// The task kinds that the worker can run.
        kinds: Vec<String>,
        /// How many tasks the worker runs at once.
        capacity: u32,
        /// The worker's addresses.
        addrs: Vec<Multiaddr>,
        /// The attempts that the worker runs or has in its outbox.
        running: Vec<(TaskId, Fence)>,
    },
    /// A heartbeat, which renews the leases of the listed attempts.
    Beat {
        /// Counts the heartbeats of this session.
        seq: u64,
        /// The attempts that the worker runs or has in its outbox.
        running: Vec<(TaskId, Fence)>,
    },
    /// Answers [`ToWorker::HoldsQuery`].
    Holds {
        /// The id of the query.
        query: u64,
        /// Whether the worker has the whole DAG.
        held: bool,
    },
    /// The outcome of an attempt; repeated until [`ToWorker::CompleteAck`].
    Complete {
        /// The outcome's sequence number in the outbox.
        seq: u64,
        /// The task.
        task: TaskId,
        /// The attempt.
        fence: Fence,
        /// The attempt's outcome.
        outcome: Outcome,
    },
}

/// A message from the leader to the worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToWorker {
    /// Answers the first message: the session is open.
    Welcome {
        /// The masters.
        masters: Vec<MasterInfo>,
    },
    /// Answers the first message, or ends a session: this master does not lead.
    Redirect {
        /// The leader, if it is known.
        leader: Option<PeerId>,
        /// The masters.
        masters: Vec<MasterInfo>,
    },
    /// Answers the first message: the session is refused.
    Refused(WireError),
    /// Assigns an attempt at a task.
    Assign {
        /// The task.
        task: TaskId,
        /// The attempt.
        fence: Fence,
        /// The task's spec.
        spec: Box<TaskSpec>,
    },
    /// Cancels an attempt whose outcome is not needed any more.
    Cancel {
        /// The task.
        task: TaskId,
        /// The attempt.
        fence: Fence,
    },
    /// Acknowledges a heartbeat after the leader has confirmed its leadership: leases are renewed.
    BeatAck {
        /// The heartbeat's number.
        seq: u64,
    },
    /// Asks whether the worker has a whole DAG.
    HoldsQuery {
        /// The id of the query.
        query: u64,
        /// The root of the DAG.
        cid: Cid,
    },
    /// The leader's decision on an outcome, which may leave the outbox.
    CompleteAck {
        /// The outcome's sequence number in the outbox.
        seq: u64,
        /// The decision.
        verdict: Verdict,
    },
    /// The masters and their addresses, sent when they change.
    Masters {
        /// The masters.
        masters: Vec<MasterInfo>,
    },
}

/// The first message to a worker: the same as in [`ToWorker`], whose variants cannot gain fields.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HelloResponse {
    Welcome {
        masters: Vec<MasterInfo>,
        /// The extra time that this leader adds to each lease.
        #[serde(default)]
        lease_extension_ms: u64,
    },
    Redirect {
        leader: Option<PeerId>,
        masters: Vec<MasterInfo>,
    },
    Refused(WireError),
}

/// The leader's decision on an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The outcome is committed.
    Accepted,
    /// The attempt was not the current one, or the task was deleted.
    Stale,
}

impl Verdict {
    /// The name used on the wire and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::Accepted => "accepted",
            Verdict::Stale => "stale",
        }
    }
}
