//! Sans-IO: status types of the cluster's public API.

use serde::{Deserialize, Serialize};

use super::{Certificate, ClusterId, Receipt, TaskId};
use crate::base::{Multiaddr, NodeId, PeerId, Role};

/// This node's membership in its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The cluster.
    pub cluster: ClusterId,
    /// This node's role.
    pub role: Role,
    /// This node's certificate.
    pub certificate: Certificate,
}

/// The cluster's status, as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The cluster.
    pub cluster: ClusterId,
    /// The leader, if one is known.
    pub leader: Option<PeerId>,
    /// Raft's term.
    pub term: u64,
    /// The last committed log index.
    pub committed: u64,
    /// The last applied log index of the master that answered.
    pub applied: u64,
    /// The node that reports this status.
    pub me: MeStatus,
    /// All current masters and workers, lost ones included, in the order of their admission.
    pub members: Vec<MemberStatus>,
}

/// The node that reports the cluster's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeStatus {
    /// Its peer id.
    pub peer: PeerId,
    /// Its role.
    pub role: Role,
    /// Its node number; leechers have none.
    pub node: Option<NodeId>,
}

/// A member's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its peer id.
    pub peer: PeerId,
    /// Its node number.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
    /// `alive`, `suspect`, `lost` or `draining`.
    pub state: String,
    /// Whether it is a Raft voter.
    pub voter: bool,
    /// Its known listen addresses.
    pub addresses: Vec<Multiaddr>,
}

/// How a task is submitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Via {
    /// Published on the tasks topic; no stream to a master is opened.
    #[default]
    Gossip,
    /// Sent to a master by RPC.
    Direct,
}

/// An accepted task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submitted {
    /// Its id.
    pub id: TaskId,
    /// The verified receipt of a master that the task is in the log.
    pub accepted: Receipt,
}
