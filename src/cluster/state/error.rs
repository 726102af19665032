//! Sans-IO: why the replicated state cannot be read or advanced.

use ipfs_kit_base::{HasKind, Kind};

use super::level::FEATURE_LEVEL;

/// Why the replicated state cannot be read or advanced. Every variant stops the node; a refused
/// command is a reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The tables cannot be read.
    #[error("failed to read the cluster's state: {0}")]
    Storage(String),
    /// A record cannot be decoded or contradicts another.
    #[error(
        "the cluster's state is damaged in table `{table}`: {reason}; remove this node and let \
         it join again"
    )]
    Damaged {
        /// The table.
        table: &'static str,
        /// The reason.
        reason: String,
    },
    /// The log holds an entry of a newer version.
    #[error("log entry {index} was written by a newer ipfs-kit ({reason}); upgrade this node")]
    Newer {
        /// Its log index.
        index: u64,
        /// The unknown part.
        reason: String,
    },
    /// A record of a newer version.
    #[error(
        "the cluster's state was written by a newer ipfs-kit (version {version} in table \
         `{table}`); upgrade this node"
    )]
    Version {
        /// The table.
        table: &'static str,
        /// The record's version.
        version: u8,
    },
    /// The cluster's feature level is above what this version supports.
    #[error(
        "the cluster is at feature level {level}, but this ipfs-kit supports at most \
         {FEATURE_LEVEL}; upgrade it"
    )]
    Level {
        /// The cluster's level.
        level: u32,
    },
    /// The log index does not fit a node number.
    #[error("log index {0} is over the limit of 2^48")]
    IndexOverflow(u64),
}

impl HasKind for StateError {
    fn kind(&self) -> Kind {
        match self {
            StateError::Damaged { .. } => Kind::Corrupt,
            StateError::Newer { .. } | StateError::Version { .. } | StateError::Level { .. } => {
                Kind::Invalid
            }
            StateError::Storage(_) | StateError::IndexOverflow(_) => Kind::Bug,
        }
    }
}
