//! Identities of peers and cluster members.

pub use libp2p::identity::Keypair;
pub use libp2p::{Multiaddr, PeerId};
use serde::{Deserialize, Serialize};

/// The lower bits of a [`NodeId`], which hold the log index.
const INDEX_BITS: u32 = 48;
const INDEX_MASK: u64 = (1 << INDEX_BITS) - 1;

/// A member's id in its cluster: the cluster's epoch in the upper 16 bits, the log index of its
/// admission in the lower 48. Ids are never reused, so a wiped disk is not mistaken for its former
/// owner.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The id assigned by the log entry `index` of `epoch`.
    pub fn new(epoch: u16, index: u64) -> Self {
        NodeId((u64::from(epoch) << INDEX_BITS) | (index & INDEX_MASK))
    }

    /// The cluster's epoch at the admission.
    pub fn epoch(self) -> u16 {
        (self.0 >> INDEX_BITS) as u16
    }

    /// The log index of the admission.
    pub fn index(self) -> u64 {
        self.0 & INDEX_MASK
    }
}

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.epoch(), self.index())
    }
}
