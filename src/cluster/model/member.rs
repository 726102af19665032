//! Sans-IO: member records of the replicated state and of the Raft membership.

use std::fmt;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Multiaddr, NodeId, PeerId, Role};

/// A master in the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterInfo {
    /// The master's peer id.
    pub peer: PeerId,
    /// The master's listen addresses, without `/p2p/`.
    pub addrs: Vec<Multiaddr>,
}

/// A node that asks for admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberInfo {
    /// The node's peer id.
    pub peer: PeerId,
    /// The random id of the node's repo, which distinguishes a wiped disk from the original.
    #[serde(with = "serde_bytes")]
    pub storage_id: [u8; 16],
    /// The requested role.
    pub role: Role,
    /// The node's listen addresses; stored for masters only.
    pub addrs: Vec<Multiaddr>,
}

/// A member's state in the log. Suspicion is never logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// The member sends heartbeats.
    Alive,
    /// The member is silent, and its tasks were reassigned.
    Lost,
    /// The member gets no new tasks.
    Draining,
    /// The node is no longer a member; its number is never reused.
    Removed,
}

impl fmt::Display for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MemberState::Alive => "alive",
            MemberState::Lost => "lost",
            MemberState::Draining => "draining",
            MemberState::Removed => "removed",
        })
    }
}

/// A master's or worker's record in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The node number that the member got at its admission.
    pub node: NodeId,
    /// The member's peer id.
    pub peer: PeerId,
    /// The random id of the member's repo.
    #[serde(with = "serde_bytes")]
    pub storage_id: [u8; 16],
    /// The member's role.
    pub role: Role,
    /// The member's state.
    pub state: MemberState,
    /// The entry time of the last change of state, in milliseconds since 1970.
    pub since_ms: u64,
}
