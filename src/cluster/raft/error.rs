//! Sans-IO: errors of proposals, reads and membership changes.

use ipfs_kit_base::{HasKind, Kind, NodeId, PeerId};

use crate::model::MasterInfo;

/// The error of a proposal, a read or a membership change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// This node is not the leader.
    #[error("this master is not the leader; {}", describe(.leader))]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<(NodeId, MasterInfo)>,
    },
    /// The queue of proposals is full.
    #[error("too many proposals are waiting; try again later")]
    Busy,
    /// The proposal exceeds a size limit.
    #[error("the proposal is too large: {0}")]
    TooLarge(String),
    /// The membership change is invalid, or another one is in progress.
    #[error("failed to change the Raft membership: {0}")]
    Membership(String),
    /// The time limit has expired; the proposal may still be applied.
    #[error("the request timed out, but may still take effect")]
    Timeout,
    /// Raft has stopped.
    #[error("raft has stopped: {0}")]
    Stopped(String),
}

fn describe(leader: &Option<(NodeId, MasterInfo)>) -> String {
    match leader {
        Some((node, info)) => format!("the leader is {} (node {node})", info.peer),
        None => "no leader is known, try again".into(),
    }
}

impl ProposeError {
    /// The leader that the error names.
    pub fn leader(&self) -> Option<PeerId> {
        match self {
            ProposeError::NotLeader { leader } => leader.as_ref().map(|(_, info)| info.peer),
            _ => None,
        }
    }
}

impl HasKind for ProposeError {
    fn kind(&self) -> Kind {
        match self {
            ProposeError::NotLeader { .. } | ProposeError::Stopped(_) => Kind::Offline,
            ProposeError::Busy => Kind::Busy,
            ProposeError::TooLarge(_) => Kind::Invalid,
            ProposeError::Membership(_) => Kind::Conflict,
            ProposeError::Timeout => Kind::Timeout,
        }
    }
}
