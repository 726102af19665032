//! Sans-IO: status types of the cluster's public API.

use std::fmt;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Multiaddr, NodeId, PeerId, Role};

use super::{Certificate, ClusterId, MemberState, Receipt, TaskId};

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
    /// The node's peer id.
    pub peer: PeerId,
    /// The node's role.
    pub role: Role,
    /// The node's number; leechers have none.
    pub node: Option<NodeId>,
}

/// A member's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member's peer id.
    pub peer: PeerId,
    /// The member's node number.
    pub node: NodeId,
    /// The member's role.
    pub role: Role,
    /// `alive`, `suspect`, `lost` or `draining`.
    pub state: String,
    /// Whether the member is a Raft voter.
    pub voter: bool,
    /// The member's known listen addresses.
    pub addresses: Vec<Multiaddr>,
}

impl MemberStatus {
    /// The typed form of `state`, which is text on the wire; `None` if this build does not know it.
    pub fn shown_state(&self) -> Option<ShownState> {
        ShownState::parse(&self.state)
    }
}

/// A member's state as the status shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShownState {
    /// The state in the Raft log.
    Logged(MemberState),
    /// The member is not responding, but has not been declared lost.
    Suspect,
}

impl ShownState {
    pub fn new(logged: MemberState, is_silent: bool) -> Self {
        if logged == MemberState::Alive && is_silent {
            Self::Suspect
        } else {
            Self::Logged(logged)
        }
    }

    /// Parses the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "alive" => Some(Self::Logged(MemberState::Alive)),
            "lost" => Some(Self::Logged(MemberState::Lost)),
            "draining" => Some(Self::Logged(MemberState::Draining)),
            "removed" => Some(Self::Logged(MemberState::Removed)),
            "suspect" => Some(Self::Suspect),
            _ => None,
        }
    }

    /// Whether the member is suspect or lost.
    pub fn is_unresponsive(self) -> bool {
        matches!(self, Self::Suspect | Self::Logged(MemberState::Lost))
    }
}

impl fmt::Display for ShownState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Logged(state) => fmt::Display::fmt(state, f),
            Self::Suspect => f.write_str("suspect"),
        }
    }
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
    /// The task's id.
    pub id: TaskId,
    /// The verified receipt of a master that the task is in the log.
    pub accepted: Receipt,
}
