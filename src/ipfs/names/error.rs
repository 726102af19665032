//! Errors of names and keys.

use std::sync::Arc;

use ipfs_kit_base::{HasKind, Kind, dag::DagError, ipns::RecordError};
use ipfs_kit_store::StoreError;

use super::Name;

/// Why a name was not resolved or published, or a key not changed. Clients match the words that
/// Kubo has too.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NameError {
    #[error(
        "invalid name {text:?}: expected a key's ID (k51…, see `ipfs-kit key ls -l`) or a \
         domain with a DNSLink"
    )]
    BadName { text: String },
    #[error(transparent)]
    Path(Arc<DagError>),
    #[error("could not resolve name /ipns/{name}: {reason}")]
    Unresolved {
        name: Box<Name>,
        kind: Kind,
        reason: String,
    },
    #[error("invalid IPNS record: {0}")]
    Record(#[from] RecordError),
    #[error("the name has a newer record, with sequence number {current}; this one has {offered}")]
    Superseded { current: u64, offered: u64 },
    #[error(
        "this node already stores the maximum of {limit} IPNS records; each is dropped when it \
         expires"
    )]
    TooManyRecords { limit: usize },
    #[error("no key named {name} was found; run `ipfs-kit key ls` to see the keys")]
    NoKey { name: String },
    #[error("key with name '{name}' already exists")]
    KeyExists { name: String },
    #[error("cannot {action} key with name 'self': it is the identity of the node")]
    OwnKey { action: &'static str },
    #[error("failed to read the key: {reason}")]
    BadKey { reason: String },
    #[error("{reason}")]
    Invalid { reason: String },
    #[error(transparent)]
    Store(Arc<StoreError>),
    #[error("the node is stopping")]
    Stopped,
}

impl NameError {
    pub(super) fn unresolved(name: &Name, kind: Kind, reason: impl Into<String>) -> Self {
        NameError::Unresolved {
            name: Box::new(name.clone()),
            kind,
            reason: reason.into(),
        }
    }

    pub(super) fn invalid(reason: impl Into<String>) -> Self {
        NameError::Invalid {
            reason: reason.into(),
        }
    }
}

impl From<DagError> for NameError {
    fn from(error: DagError) -> Self {
        NameError::Path(Arc::new(error))
    }
}

impl From<StoreError> for NameError {
    fn from(error: StoreError) -> Self {
        NameError::Store(Arc::new(error))
    }
}

impl HasKind for NameError {
    fn kind(&self) -> Kind {
        use NameError::*;
        match self {
            BadName { .. } | Record(_) | OwnKey { .. } | BadKey { .. } | Invalid { .. } => {
                Kind::Invalid
            }
            Superseded { .. } | KeyExists { .. } => Kind::Conflict,
            TooManyRecords { .. } => Kind::Busy,
            NoKey { .. } => Kind::NotFound,
            Stopped => Kind::Offline,
            Unresolved { kind, .. } => *kind,
            Path(error) => error.kind(),
            Store(error) => error.kind(),
        }
    }
}
