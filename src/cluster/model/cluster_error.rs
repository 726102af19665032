//! Sans-IO: errors of the cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, Kind, NodeId, PeerId, Role, cbor::CborError, frame::FrameError};
use ipfs_kit_net::NetError;

use super::{
    CertError, ClusterId, SpecError, TaskId, TokenError, clocks::describe_offset, upgrade,
};

/// An error of the cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// The node is in no cluster.
    #[error(
        "this node is not in a cluster; create one with `ipfs-kit cluster init`, or join one with \
         `ipfs-kit daemon --join ADDR --token T --role R`"
    )]
    NotMember,
    /// The node is in a cluster already.
    #[error(
        "this node is already a {role} of cluster {cluster}; use another repo to join another \
         cluster"
    )]
    AlreadyMember {
        /// The node's cluster.
        cluster: ClusterId,
        /// The node's role in that cluster.
        role: Role,
    },
    /// Only a master can do this.
    #[error("only a master can {what}; run the command on one of: {masters}")]
    NeedsMaster {
        /// The operation.
        what: &'static str,
        /// The known masters, as peer ids with addresses.
        masters: String,
    },
    /// No leader is known or reachable.
    #[error(
        "the cluster has no leader that can be reached ({reason}); check that most masters are \
         running, and try again"
    )]
    NoLeader {
        /// The last failure.
        reason: String,
    },
    /// No member at the given addresses admitted this node.
    #[error("cannot join: {reason}")]
    JoinFailed {
        /// The error of each address.
        reason: String,
    },
    /// A token is not accepted.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// This node's clock is so wrong that it misjudges the expiry of its join token or certificate.
    #[error(
        "this node's clock is {} the cluster's (by the cluster's clock, {what}); set the clock, \
         for example with NTP, and join again",
        describe_offset(*.ahead_ms)
    )]
    Clock {
        /// How far the node's clock is ahead, in milliseconds; behind when negative.
        ahead_ms: i64,
        /// The true state by the cluster's clock.
        what: &'static str,
    },
    /// A certificate is not valid.
    #[error(transparent)]
    Certificate(#[from] CertError),
    /// A spec or a receipt is not valid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The task is not known.
    #[error(
        "no task {task} is known to the cluster: check the id; the records of finished tasks are \
         eventually deleted, and those of completed ones within minutes if the cluster has a million"
    )]
    NoTask {
        /// The task's id.
        task: TaskId,
    },
    /// An operation timed out.
    #[error("timed out after {limit:?} waiting for {what}")]
    Timeout {
        /// The awaited event, as a noun phrase.
        what: String,
        /// The timeout.
        limit: Duration,
    },
    /// Another member refused the request.
    #[error("{message}")]
    Refused {
        /// The kind of the member's error.
        kind: Kind,
        /// The member's error message.
        message: String,
    },
    /// A peer violated the protocol.
    #[error("peer {peer} violated the cluster protocol: {why}")]
    Protocol {
        /// The peer.
        peer: PeerId,
        /// The violation.
        why: String,
    },
    /// A master's build is too old for the cluster.
    #[error(
        "the cluster is at feature level {needed}, but this ipfs-kit supports at most level \
         {supported}; upgrade it to run a master in this cluster"
    )]
    Level {
        /// The cluster's level.
        needed: u32,
        /// The highest level that this build supports.
        supported: u32,
    },
    /// A member's build does not know the request.
    #[error(
        "the member {peer} runs an earlier ipfs-kit that does not support this; upgrade it first"
    )]
    Outdated {
        /// The member.
        peer: PeerId,
    },
    /// A queue is full.
    #[error("the cluster is busy ({what}); try again later")]
    Busy {
        /// The queue or limit.
        what: &'static str,
    },
    /// The files of the membership are damaged.
    #[error("the membership file {path} cannot be used: {reason}")]
    Membership {
        /// The file.
        path: String,
        /// The reason.
        reason: String,
    },
    /// The disk is not the one that this member was admitted with, or has lost acknowledged log
    /// entries.
    #[error("this repo cannot continue as member {node}: {reason}; join again with a new repo")]
    Identity {
        /// The member's node number.
        node: NodeId,
        /// The mismatch.
        reason: String,
    },
    /// Storage failed or is damaged.
    #[error("cluster storage error: {message}")]
    Storage {
        /// The kind of the store's error.
        kind: Kind,
        /// The store's error message.
        message: String,
    },
    /// Raft stopped after a fatal error.
    #[error("raft stopped: {reason}")]
    Raft {
        /// The error of openraft.
        reason: String,
    },
    /// The network failed.
    #[error(transparent)]
    Net(Box<NetError>),
    /// A stream failed or a frame is malformed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// CBOR cannot be decoded.
    #[error(transparent)]
    Cbor(#[from] CborError),
    /// The cluster part of the node is stopping.
    #[error("the node is stopping")]
    Stopped,
    /// The node has lost its membership, or is still waiting to join.
    #[error("this node is not in a cluster: {why}")]
    Absent {
        /// The reason and its remedy.
        why: String,
    },
    /// A master refuses a member that was removed.
    #[error("{member}{}", upgrade::REMOVED)]
    Removed {
        /// The member.
        member: MemberName,
    },
    /// The called member has another key of the cluster than the caller.
    #[error("{message}")]
    OtherKey {
        /// The member's message.
        message: String,
    },
}

impl From<NetError> for ClusterError {
    fn from(e: NetError) -> Self {
        ClusterError::Net(Box::new(e))
    }
}

/// Wraps an error of the replicated state or of a store.
pub fn storage(e: impl HasKind) -> ClusterError {
    ClusterError::Storage {
        kind: e.kind(),
        message: e.to_string(),
    }
}

impl HasKind for ClusterError {
    fn kind(&self) -> Kind {
        match self {
            ClusterError::NotMember
            | ClusterError::Absent { .. }
            | ClusterError::NeedsMaster { .. }
            | ClusterError::Level { .. }
            | ClusterError::Outdated { .. } => Kind::Invalid,
            ClusterError::AlreadyMember { .. } | ClusterError::Identity { .. } => Kind::Conflict,
            ClusterError::NoLeader { .. }
            | ClusterError::JoinFailed { .. }
            | ClusterError::Stopped => Kind::Offline,
            ClusterError::Token(e) => e.kind(),
            ClusterError::Clock { .. }
            | ClusterError::Removed { .. }
            | ClusterError::OtherKey { .. } => Kind::Denied,
            ClusterError::Certificate(e) => e.kind(),
            ClusterError::Spec(e) => e.kind(),
            ClusterError::NoTask { .. } => Kind::NotFound,
            ClusterError::Timeout { .. } => Kind::Timeout,
            ClusterError::Refused { kind, .. } | ClusterError::Storage { kind, .. } => *kind,
            ClusterError::Frame(FrameError::Io(_)) => Kind::Offline,
            ClusterError::Protocol { .. } | ClusterError::Frame(_) | ClusterError::Cbor(_) => {
                Kind::Invalid
            }
            ClusterError::Busy { .. } => Kind::Busy,
            ClusterError::Membership { .. } => Kind::Corrupt,
            ClusterError::Raft { .. } => Kind::Bug,
            ClusterError::Net(e) => e.kind(),
        }
    }
}

/// A member as a refusal names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberName {
    Peer(PeerId),
    Node(NodeId),
}

impl std::fmt::Display for MemberName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            MemberName::Peer(peer) => write!(f, "{peer}"),
            MemberName::Node(node) => write!(f, "member {node}"),
        }
    }
}

impl ClusterError {
    /// Whether a master refused this node because it was removed from the cluster.
    pub fn is_member_removed(&self) -> bool {
        matches!(self, ClusterError::Removed { .. })
    }

    /// Whether this error reports the removal of the member with this peer id or node number.
    pub(crate) fn is_removal_of(&self, peer: PeerId, node: Option<NodeId>) -> bool {
        matches!(self, ClusterError::Removed { member }
            if *member == MemberName::Peer(peer) || Some(*member) == node.map(MemberName::Node))
    }
}

/// An error in the RPC protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireError {
    /// The kind of error.
    pub kind: Kind,
    /// The error message.
    pub message: String,
    /// The cause, if the caller acts on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
}

/// The causes of errors that callers tell apart beyond their kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Removed(MemberName),
    OtherKey,
}

impl ClusterError {
    /// The error as it is sent to the caller.
    pub fn to_wire(&self) -> WireError {
        let cause = match *self {
            ClusterError::Removed { member } => Some(Cause::Removed(member)),
            ClusterError::OtherKey { .. }
            | ClusterError::Certificate(CertError::Foreign { .. }) => Some(Cause::OtherKey),
            _ => None,
        };
        WireError {
            kind: self.kind(),
            message: self.to_string(),
            cause,
        }
    }
}

impl From<WireError> for ClusterError {
    fn from(error: WireError) -> Self {
        let cause = error.cause.or_else(|| upgrade::cause_in_text(&error));
        let WireError { kind, message, .. } = error;
        match cause {
            Some(Cause::Removed(member)) => ClusterError::Removed { member },
            Some(Cause::OtherKey) => ClusterError::OtherKey { message },
            None => ClusterError::Refused { kind, message },
        }
    }
}

pub fn refused(kind: Kind, message: impl Into<String>) -> ClusterError {
    ClusterError::Refused {
        kind,
        message: message.into(),
    }
}
