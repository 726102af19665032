//! RPC messages of members (`/ipfs-kit/cluster/1.0.0` to `1.6.0`). A stream carries one request and
//! one response; a join takes two round trips.
//!
//! Every call but a join carries the caller's certificate, which must name the authenticated peer
//! of the stream.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Multiaddr, NodeId, PeerId, Role};

use super::batch_messages::{BatchRequest, BatchResponse};
use super::catalog_messages::{CatalogRequest, CatalogResponse};
use super::hold_messages::{self, HoldsRequest, HoldsResponse};
use super::pin_messages::{
    CopiesRequest, CopiesResponse, HeldGroups, PinStatus, PinsPage, ReplicaReport,
};
use super::registry_messages::{RegistryPage, RegistryRequest};
use super::rollout_messages::{self, RolloutRequest, RolloutResponse};
use super::space_messages::{self, SpaceRequest, SpaceResponse};
use super::worker_messages::{WorkerRequest, WorkerResponse};
use crate::local::member_values::MemberValues;
use crate::model::{
    Certificate, ClusterError, ClusterId, ClusterKey, Fence, MasterInfo, Receipt, SignedSpec,
    TaskId, TaskRecord, TaskState, Token,
    alerts::Alert,
    cluster_error::WireError,
    reports::{TaskExplanation, TaskOutput},
    resources::MemberResources,
    view::MemberStatus,
};
use crate::raft::Timing;
use crate::state::{
    PinId, Reply, Request,
    group::{Group, Pool},
    rows::Write,
};

pub use super::single_call::send_call;
pub use super::single_call::{call, read_answer};

/// The version for programs that are no daemon, such as pubsub clients. Its calls carry no feature
/// level.
pub const CLIENT_PROTOCOL: &str = "/ipfs-kit/cluster/1.0.0";
/// The version that every member speaks, the previous release included. Its calls are
/// [`CallWithLevel`].
pub const PROTOCOL: &str = "/ipfs-kit/cluster/1.5.0";
/// The version for the requests that the previous release lacks.
const NEWEST_PROTOCOL: &str = "/ipfs-kit/cluster/1.6.0";
/// The versions that this build serves. Release 0.3.0 calls with all but the newest.
pub const PROTOCOLS: &[&str] = &[
    NEWEST_PROTOCOL,
    PROTOCOL,
    "/ipfs-kit/cluster/1.4.0",
    "/ipfs-kit/cluster/1.3.0",
    "/ipfs-kit/cluster/1.1.0",
    CLIENT_PROTOCOL,
];
/// The largest call, in bytes: forwarded requests of one log entry fit.
pub const MAX_CALL_BYTES: usize = 320 * 1024;
/// The largest response, in bytes: the status of 10,000 members fits.
pub const MAX_ANSWER_BYTES: usize = 4 * 1024 * 1024;
/// The most addresses of one node that are kept and sent.
pub const MAX_ADDRS: usize = 16;

/// A request with the caller's certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    /// The caller's certificate; none when it joins.
    pub certificate: Option<Certificate>,
    /// The request.
    pub ask: RpcRequest,
}

/// A call of a daemon.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CallWithLevel<C> {
    /// The highest feature level the caller's build supports; 0 for [`CLIENT_PROTOCOL`].
    pub level: u32,
    /// The call.
    pub call: C,
}

/// A request to a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RpcRequest {
    /// Joins; after [`RpcResponse::Challenge`] the caller sends a
    /// [`TokenProof`](crate::model::token::TokenProof).
    Join(JoinRequest),
    /// Heartbeat of a master to the leader, every second; other members refresh their certificate
    /// and list of masters.
    Hello {
        /// The caller's addresses.
        addrs: Vec<Multiaddr>,
        /// The id of the caller's repo.
        #[serde(with = "serde_bytes")]
        storage_id: [u8; 16],
    },
    /// A submission by the previous release, which is [refused](super::upgrade::refuse_old_task).
    Submit(Box<SignedSpec>),
    /// Submits or awaits many tasks of the caller.
    Batch(BatchRequest),
    /// Forwards proposals from a master to the leader.
    Propose(Vec<Request>),
    /// The cluster's status.
    Status,
    /// A task's record.
    Task(TaskId),
    /// A task's outcome receipt; the response waits for it up to `wait_ms`.
    Outcome {
        /// The task.
        task: TaskId,
        /// The longest wait, in milliseconds; at most 20,000.
        wait_ms: u32,
    },
    /// The cluster's feature level.
    Level,
    /// Why a task is pending.
    Waits(TaskId),
    /// Ends the caller's membership.
    Leave,
    /// From a master: the leader passes the leadership on.
    TransferLeader {
        /// The next leader; `None` = the voter that answers first.
        to: Option<NodeId>,
    },
    /// From a master: the called member gives up its role and joins again in another one.
    SwitchRole {
        /// The new role.
        role: Role,
        /// A join token for the new role.
        token: Box<Token>,
    },
    /// Adds or removes pins of the cluster.
    ChangePins {
        /// The roots, at most [`MAX_PIN_CHANGES`](crate::state::command::MAX_PIN_CHANGES).
        cids: Vec<Cid>,
        /// Whether to add the pins or to remove them.
        add: bool,
        /// The pool that they are added to.
        #[serde(default)]
        pool: Pool,
        /// Random, and the same when the call is repeated, so that the log applies the change once.
        #[serde(default, with = "serde_bytes")]
        id: [u8; 16],
    },
    /// A page of the cluster's pins.
    Pins {
        /// Selects the pins of this placement group.
        group: Option<Group>,
        /// Selects the pins that changed after this log index.
        since: u64,
        /// The end of the previous page.
        after: Option<PinId>,
    },
    /// To the leader: the caller's copies. The response has the groups that it has to hold, and
    /// waits until they change.
    Replicas {
        /// The groups that the caller has read, and the copies that it lacks.
        report: Box<ReplicaReport>,
        /// The longest wait, in milliseconds; at most 20,000.
        wait_ms: u32,
    },
    /// To the leader: where the copies of a pin are.
    PinStatus(Cid),
    /// To the leader: all members try failed copies again.
    RetryPins,
    /// About the disk space of members.
    Space(SpaceRequest),
    /// To the leader: about stopping and replacing members.
    Rollout(RolloutRequest),
    /// About the names, labels and owners of pins.
    Catalog(Box<CatalogRequest>),
    /// About the holds that protect a root, and the space that it uses.
    Holds(Box<HoldsRequest>),
    /// To the leader: refused if this member has the only copy of a pin.
    CopiesElsewhere(NodeId),
    /// To the leader, from the readiness check of release 0.3.0: answered after a read barrier.
    #[serde(rename = "settings")]
    Probe,
    /// To the leader: the cluster's values for member settings. The response waits until their
    /// revision differs from the caller's.
    MemberValues {
        /// The revision that the caller knows.
        known: Option<u64>,
        /// The longest wait, in milliseconds; at most 20,000.
        wait_ms: u32,
    },
    /// To the leader: the open alerts.
    Alerts,
    /// To the leader: the members' free disk space, memory and load.
    Resources,
    /// A page of the tasks in one state, in the order of their acceptance.
    Tasks {
        /// The state.
        state: TaskState,
        /// The acceptance index and id of the last task of the previous page. The index is needed
        /// because that task's record may have been deleted.
        after: Option<(u64, TaskId)>,
    },
    /// Cancels a task, for its author or a master.
    Cancel(TaskId),
    /// To the leader: about detached jobs, or the cache of results.
    Jobs {
        /// The request in JSON.
        request: String,
        /// How long its answer may wait, in milliseconds.
        wait_ms: u32,
    },
    /// To the leader: why a task was assigned to its worker, or why it is not assigned.
    Explain(TaskId),
    /// A task's record, as soon as it has changed.
    TaskChange {
        /// The task.
        task: TaskId,
        /// The log index of the last change that the caller knows.
        after: u64,
        /// The longest wait, in milliseconds; at most 20,000.
        wait_ms: u32,
    },
    /// The log of a task's last attempt. A master passes it on to the member that runs or ran the
    /// task.
    Output {
        /// The task.
        task: TaskId,
        /// The attempt whose bytes the caller has counted.
        fence: Option<Fence>,
        /// How many bytes the caller has.
        offset: u64,
        /// How long to wait for more, in milliseconds, at most 20,000.
        wait_ms: u32,
    },
    /// To the leader: the caller stops and has closed its session; its attempts are to run
    /// elsewhere.
    Stopping,
    /// To a master: the caller cannot dial this member.
    Introduce {
        /// The member.
        peer: PeerId,
        /// The caller's addresses.
        addrs: Vec<Multiaddr>,
    },
    /// From a master: a member wants a connection to the called one.
    Meet {
        /// The member that wants the connection.
        peer: PeerId,
        /// That member's addresses.
        addrs: Vec<Multiaddr>,
    },
    /// From a master: the named master has just become the leader.
    Elected(PeerId),
    /// About the copies of many pins.
    Copies(CopiesRequest),
    /// To the leader: about datasets and models.
    Registry(RegistryRequest),
    /// About the handlers and inputs that members have.
    Worker(WorkerRequest),
    /// To the leader: a page of the rows of typed tables.
    Rows {
        /// The prefix of the rows' paths.
        prefix: String,
        /// The lowest path.
        from: String,
    },
    /// About the caller itself, and the names of the others.
    Members(super::member_messages::MembersRequest),
    /// To the leader: whether outsiders may learn of these roots.
    Publicity(Vec<Cid>),
}

impl RpcRequest {
    /// The protocol that carries the request.
    pub(super) fn protocol(&self) -> &'static str {
        let is_new = match self {
            RpcRequest::Publicity(_) | RpcRequest::Rollout(RolloutRequest::Results(_)) => true,
            RpcRequest::Worker(request) => request.is_new(),
            RpcRequest::Catalog(request) => request.is_new(),
            _ => false,
        };
        if is_new { NEWEST_PROTOCOL } else { PROTOCOL }
    }

    /// The request's name, for metrics.
    pub fn name(&self) -> &'static str {
        self.name_and_repeatability().0
    }

    /// Whether the request may be sent to another master while the first may still carry it out: it
    /// only reads or reports, submits a task, which is the same task each time, or changes pins
    /// under an id.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.name_and_repeatability().1
    }

    fn name_and_repeatability(&self) -> (&'static str, bool) {
        match self {
            RpcRequest::Join(_) => ("join", false),
            RpcRequest::Hello { .. } => ("hello", true),
            RpcRequest::Submit(_) => ("submit", true),
            RpcRequest::Batch(_) => ("batch", true),
            RpcRequest::Propose(_) => ("propose", false),
            RpcRequest::Status => ("status", true),
            RpcRequest::Task(_) => ("task", true),
            RpcRequest::Outcome { .. } => ("outcome", true),
            RpcRequest::Level => ("level", true),
            RpcRequest::Waits(_) => ("waits", true),
            RpcRequest::Leave => ("leave", false),
            RpcRequest::Members(_) => ("members", true),
            RpcRequest::TransferLeader { .. } => ("transfer_leader", false),
            RpcRequest::SwitchRole { .. } => ("switch_role", false),
            RpcRequest::ChangePins { .. } => ("change_pins", true),
            RpcRequest::Pins { .. } => ("pins", true),
            RpcRequest::Replicas { .. } => ("replicas", true),
            RpcRequest::PinStatus(_) => ("pin_status", true),
            RpcRequest::RetryPins => ("retry_pins", false),
            RpcRequest::Space(_) => ("space", true),
            RpcRequest::Rollout(_) => ("rollout", true),
            RpcRequest::Catalog(_) => ("catalog", true),
            RpcRequest::Holds(_) => ("holds", true),
            RpcRequest::CopiesElsewhere(_) => ("copies_elsewhere", true),
            RpcRequest::Probe => ("probe", false),
            RpcRequest::MemberValues { .. } => ("member_values", true),
            RpcRequest::Alerts => ("alerts", true),
            RpcRequest::Resources => ("resources", true),
            RpcRequest::Tasks { .. } => ("tasks", true),
            RpcRequest::Cancel(_) => ("cancel", false),
            RpcRequest::Jobs { .. } => ("jobs", true),
            RpcRequest::Registry(_) => ("registry", true),
            RpcRequest::Explain(_) => ("explain", true),
            RpcRequest::Worker(_) => ("worker", true),
            RpcRequest::TaskChange { .. } => ("task_change", true),
            RpcRequest::Output { .. } => ("output", true),
            RpcRequest::Stopping => ("stopping", false),
            RpcRequest::Introduce { .. } => ("introduce", false),
            RpcRequest::Meet { .. } => ("meet", false),
            RpcRequest::Elected(_) => ("elected", false),
            RpcRequest::Copies(_) => ("copies", true),
            RpcRequest::Rows { .. } => ("rows", true),
            RpcRequest::Publicity(_) => ("publicity", true),
        }
    }

    /// How long the response may wait for an event, in milliseconds.
    pub fn wait_ms(&self) -> Option<u32> {
        match self {
            RpcRequest::Outcome { wait_ms, .. }
            | RpcRequest::Replicas { wait_ms, .. }
            | RpcRequest::Jobs { wait_ms, .. }
            | RpcRequest::MemberValues { wait_ms, .. }
            | RpcRequest::TaskChange { wait_ms, .. }
            | RpcRequest::Output { wait_ms, .. } => Some(*wait_ms),
            RpcRequest::Batch(request) => request.wait_ms(),
            RpcRequest::Holds(request) if request.walks() => Some(hold_messages::WAIT_MS),
            RpcRequest::Rollout(_) => Some(rollout_messages::WAIT_MS),
            RpcRequest::Space(SpaceRequest::Needed(_)) | RpcRequest::CopiesElsewhere(_) => {
                Some(space_messages::TRACE_WAIT_MS)
            }
            _ => None,
        }
    }
}

/// A node that asks to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The requested role.
    pub role: Role,
    /// The id of the node's repo.
    #[serde(with = "serde_bytes")]
    pub storage_id: [u8; 16],
    /// The node's public key (protobuf encoding); must hash to the authenticated peer.
    #[serde(with = "serde_bytes")]
    pub peer_key: Vec<u8>,
    /// The node's addresses.
    pub addrs: Vec<Multiaddr>,
}

/// The credentials of a node that has joined.
#[derive(Clone, Serialize, Deserialize)]
pub struct Admission {
    /// The new member's certificate.
    pub certificate: Certificate,
    /// The known masters.
    pub masters: Vec<MasterInfo>,
    /// The cluster's private key, for masters only; the stream is encrypted and the node has proved
    /// its token.
    pub cluster_key: Option<serde_bytes::ByteBuf>,
    /// Raft's timers, chosen when the cluster was founded.
    #[serde(default)]
    pub timing: Option<Timing>,
}

impl Admission {
    pub fn key(&self) -> Option<ClusterKey> {
        ClusterKey::from_bytes(self.cluster_key.as_ref()?)
    }
}

impl std::fmt::Debug for Admission {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Admission({}, {} masters)",
            self.certificate.role,
            self.masters.len()
        )
    }
}

/// The cluster's status, as one master sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusResponse {
    /// The leader, if the master knows one.
    pub leader: Option<PeerId>,
    /// Raft's term.
    pub term: u64,
    /// The last committed index.
    pub committed: u64,
    /// The last applied index.
    pub applied: u64,
    /// Masters and workers.
    pub members: Vec<MemberStatus>,
}

/// The response to an [`RpcRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RpcResponse {
    /// Asks for the proof of a token over this nonce; the certificate identifies the cluster.
    Challenge {
        /// The answering member's certificate.
        certificate: Certificate,
        /// Fresh and random.
        #[serde(with = "serde_bytes")]
        nonce: [u8; 32],
        /// The ids that the cluster had under its earlier keys.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        former: Vec<ClusterId>,
    },
    /// The caller has joined.
    Admitted(Box<Admission>),
    /// Answers [`RpcRequest::Jobs`], in JSON.
    Jobs(String),
    /// Redirects to the masters, to the leader first if one is known.
    Elsewhere {
        /// The leader.
        leader: Option<PeerId>,
        /// The masters known here.
        masters: Vec<MasterInfo>,
    },
    /// Answers [`RpcRequest::Hello`].
    Hello {
        /// The leader.
        leader: Option<PeerId>,
        /// The masters.
        masters: Vec<MasterInfo>,
        /// A renewed certificate, when the caller's expires soon.
        certificate: Option<Box<Certificate>>,
    },
    /// A receipt.
    Receipt(Box<Receipt>),
    /// Answers [`RpcRequest::Batch`].
    Batch(BatchResponse),
    /// The state machine's replies to [`RpcRequest::Propose`].
    Replies(Vec<Reply>),
    /// The cluster's status.
    Status(StatusResponse),
    /// The task's record; none when there is no such task.
    Task(Option<Box<TaskRecord>>),
    /// The cluster's feature level.
    Level(u32),
    /// Why the task is pending, as a sentence; none when nothing blocks it.
    Waits(Option<String>),
    /// The request was carried out.
    Done,
    /// Pins of the cluster.
    Pins(PinsPage),
    /// The groups of pins that the caller has to hold.
    Replicas(HeldGroups),
    /// Where the copies of a pin are; none when there is no such pin.
    PinStatus(Option<Box<PinStatus>>),
    /// The values for settings of members.
    MemberValues(Box<MemberValues>),
    /// The open alerts.
    Alerts(Vec<Alert>),
    /// The members' resources.
    Resources(Vec<MemberResources>),
    /// Tasks; none at the end of the list.
    Tasks(Vec<TaskRecord>),
    /// Answers [`RpcRequest::Explain`].
    Explanation(Box<TaskExplanation>),
    /// The log of an attempt.
    Output(Box<TaskOutput>),
    /// The request failed.
    Error(WireError),
    /// Answers [`RpcRequest::Introduce`] and [`RpcRequest::Meet`].
    Introduced {
        /// The certificate of the member that the caller wants to reach.
        certificate: Box<Certificate>,
        /// That member's addresses.
        addrs: Vec<Multiaddr>,
    },
    /// Answers [`RpcRequest::Copies`].
    Copies(CopiesResponse),
    /// Answers [`RpcRequest::Space`].
    Space(SpaceResponse),
    /// Answers [`RpcRequest::Rollout`].
    Rollout(RolloutResponse),
    /// Answers [`RpcRequest::Catalog`].
    Catalog(Box<CatalogResponse>),
    /// Answers [`RpcRequest::Holds`].
    Holds(Box<HoldsResponse>),
    /// Answers a read of [`RpcRequest::Registry`].
    Registry(RegistryPage),
    /// Answers [`RpcRequest::Worker`].
    Worker(WorkerResponse),
    /// Answers [`RpcRequest::Rows`].
    Rows(Vec<Write>),
    /// The names and labels of the members.
    Members(std::collections::BTreeMap<PeerId, crate::state::facts::Facts>),
    /// Lets a member rejoin after the leader has removed it automatically.
    Readmission(Box<super::member_messages::Readmission>),
    /// As [`RpcResponse::Admitted`], to a private cluster: the new member must stop serving
    /// non-members before it gets any content.
    AdmittedPrivately(Box<Admission>),
    /// As those two, to a cluster whose key was replaced.
    AdmittedRekeyed {
        /// The admission, with the cluster's earlier ids.
        credentials: Box<super::member_messages::Credentials>,
        /// Whether the cluster is private.
        is_private: bool,
    },
    /// The public halves of a master's cluster secrets.
    Secrets(Vec<serde_bytes::ByteArray<32>>),
    /// Answers [`RpcRequest::Publicity`], in the order of its roots.
    Publicity(Vec<ipfs_kit_net::Publicity>),
}

/// The error for a response that does not match its request.
pub fn unexpected(peer: PeerId) -> ClusterError {
    ClusterError::Protocol {
        peer,
        why: "the response does not match the request".into(),
    }
}
