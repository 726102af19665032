//! Sans-IO: errors of metadata.

use crate::{
    base::{HasKind, Kind, PeerId},
    store::StoreError,
};

/// An error of metadata.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// A record is beyond the limits.
    #[error("the record cannot be used: {reason}")]
    Invalid {
        /// The reason.
        reason: String,
    },
    /// A query cannot be read.
    #[error("the query cannot be read at character {at}: {reason}")]
    Query {
        /// The position, counted from 1.
        at: usize,
        /// The reason.
        reason: String,
    },
    /// A record's signature or time is wrong, or its author may not publish.
    #[error("a record of {author} is refused: {reason}")]
    Refused {
        /// The author.
        author: PeerId,
        /// The reason.
        reason: String,
    },
    /// The limit of records is reached.
    #[error("there are {max} records already, and no more are stored")]
    Full {
        /// The limit.
        max: u64,
    },
    /// Another member broke the protocol.
    #[error("metadata of another member cannot be read: {reason}")]
    Protocol {
        /// The reason.
        reason: String,
    },
    /// The stored metadata is damaged, or a newer version wrote it.
    #[error(
        "the file metadata.redb cannot be used: {reason}; without it the node begins with the records of other members"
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
        "this node shares its records with no other one; it does so in a cluster, or with the setting metadata.space"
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
