//! Sans-IO: errors of metadata.

use ipfs_kit_base::{HasKind, Kind, PeerId};
use ipfs_kit_store::StoreError;

/// Why metadata could not be stored, queried or exchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// A record is beyond the limits.
    #[error("invalid record: {reason}")]
    Invalid {
        /// The reason.
        reason: String,
    },
    /// A query cannot be read.
    #[error("invalid query at character {at}: {reason}")]
    Query {
        /// The position, counted from 1.
        at: usize,
        /// The reason.
        reason: String,
    },
    /// A record's signature or time is wrong, or its author may not publish.
    #[error("refused a record from {author}: {reason}")]
    Refused {
        /// The author.
        author: PeerId,
        /// The reason.
        reason: String,
    },
    /// The limit of records is reached.
    #[error("cannot store more records: the limit of {max} is reached")]
    Full {
        /// The limit.
        max: u64,
    },
    /// Another member broke the protocol.
    #[error("failed to exchange metadata with another member: {reason}")]
    Protocol {
        /// The reason.
        reason: String,
    },
    /// The stored metadata is damaged, or a newer version wrote it.
    #[error(
        "failed to read metadata.redb: {reason}; if you move the file away, the node starts \
         over with the records that other members have"
    )]
    Damaged {
        /// The reason.
        reason: String,
    },
    /// The store failed.
    #[error(transparent)]
    Store(#[from] Box<StoreError>),
    /// The node is in no cluster and in no space.
    #[error(
        "this node does not share its records with other nodes; join a cluster, or set \
         `metadata.space`"
    )]
    Alone,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

impl From<StoreError> for MetadataError {
    fn from(e: StoreError) -> Self {
        MetadataError::Store(Box::new(e))
    }
}

impl HasKind for MetadataError {
    fn kind(&self) -> Kind {
        match self {
            MetadataError::Invalid { .. }
            | MetadataError::Query { .. }
            | MetadataError::Protocol { .. } => Kind::Invalid,
            MetadataError::Refused { .. } => Kind::Denied,
            MetadataError::Full { .. } => Kind::Busy,
            MetadataError::Damaged { .. } => Kind::Corrupt,
            MetadataError::Store(e) => e.kind(),
            MetadataError::Alone | MetadataError::Stopped => Kind::Offline,
        }
    }
}
