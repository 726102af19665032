//! The error type of the network.

use std::time::Duration;

use ipfs_kit_base::{HasKind, Kind, Multiaddr, PeerId};

/// Why a network operation failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum NetError {
    /// A listen address cannot be bound.
    #[error("cannot listen on {address}: {reason}; free the port or choose another address")]
    Listen {
        /// The listen address.
        address: Multiaddr,
        /// The system's error.
        reason: String,
        /// Whether another program holds the port.
        in_use: bool,
    },
    /// The swarm could not be built.
    #[error("cannot set up the network: {reason}")]
    Setup {
        /// The failed operation.
        reason: String,
    },
    /// An address cannot be dialled.
    #[error("the address {address} cannot be used: {reason}")]
    BadAddress {
        /// The address given.
        address: String,
        /// Why it cannot be dialled.
        reason: String,
    },
    /// No address of the peer is known.
    #[error("no address of peer {peer} is known; connect to it by its full address first")]
    NoAddress {
        /// The peer without addresses.
        peer: PeerId,
    },
    /// A peer with another id answers at the address.
    #[error("the peer at {address} is {obtained}, not {expected}; check the address")]
    WrongPeer {
        /// The expected peer id.
        expected: PeerId,
        /// The peer id that answered.
        obtained: Box<PeerId>,
        /// The dialled address.
        address: Multiaddr,
    },
    /// The address or peer id is this node's own.
    #[error("this is the node's own address; give another peer's")]
    OwnAddress,
    /// No dialled address answered.
    #[error("cannot reach {target}: {reason}")]
    Unreachable {
        /// The peer or address that was dialled.
        target: String,
        /// The error of each address.
        reason: String,
    },
    /// A limit or the block list forbids the connection.
    #[error("the connection to {target} was refused by this node: {reason}")]
    Refused {
        /// The peer or address.
        target: String,
        /// The rule that refused it.
        reason: String,
    },
    /// The peer speaks none of the protocols.
    #[error("peer {peer} speaks none of {protocols}")]
    Unsupported {
        /// The peer.
        peer: PeerId,
        /// The protocols proposed, separated by commas.
        protocols: String,
    },
    /// The connection ended before the stream was negotiated, or before its answer.
    #[error("the connection to {peer} ended; try again")]
    Closed {
        /// The peer.
        peer: PeerId,
    },
    /// A queue is full.
    #[error("the queue for {what} is full; try again later")]
    Busy {
        /// The kind of items in the queue.
        what: &'static str,
    },
    /// An operation exceeded its time limit.
    #[error("{what} did not finish within {limit:?}")]
    Timeout {
        /// The operation.
        what: &'static str,
        /// The time limit.
        limit: Duration,
    },
    /// No connected peer takes part in the DHT or the topic.
    #[error("no connected peer takes part in {what}; connect to one first")]
    NoPeers {
        /// The DHT or the topic.
        what: String,
    },
    /// A lookup found nothing.
    #[error("{what} was not found on the network")]
    NotFound {
        /// The key or peer of the lookup.
        what: String,
    },
    /// The topic has a subscriber in this process already.
    #[error("the topic {topic} is already subscribed to")]
    Subscribed {
        /// The topic.
        topic: String,
    },
    /// A message is over the limit.
    #[error("a message of {bytes} bytes is over the limit of {limit}; send a CID instead")]
    TooLarge {
        /// The size of the message, in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// A value record is not valid.
    #[error("the value cannot be stored in the DHT: {reason}")]
    BadValue {
        /// The problem.
        reason: String,
    },
    /// The network is stopping.
    #[error("the network has stopped")]
    Stopped,
}

impl HasKind for NetError {
    fn kind(&self) -> Kind {
        match self {
            NetError::Listen { in_use: true, .. } | NetError::Subscribed { .. } => Kind::Conflict,
            NetError::Listen { .. } | NetError::Setup { .. } => Kind::Bug,
            NetError::BadAddress { .. }
            | NetError::OwnAddress
            | NetError::WrongPeer { .. }
            | NetError::BadValue { .. }
            | NetError::TooLarge { .. } => Kind::Invalid,
            NetError::NoAddress { .. } | NetError::NotFound { .. } => Kind::NotFound,
            NetError::Refused { .. } => Kind::Denied,
            NetError::Unsupported { .. } => Kind::Invalid,
            NetError::Unreachable { .. }
            | NetError::Closed { .. }
            | NetError::NoPeers { .. }
            | NetError::Stopped => Kind::Offline,
            NetError::Busy { .. } => Kind::Busy,
            NetError::Timeout { .. } => Kind::Timeout,
        }
    }
}
