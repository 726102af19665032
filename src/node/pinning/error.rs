//! The error of this module, which mostly passes on those of the layers below.

use ipfs_kit_base::{CidError, HasKind, Kind};
use ipfs_kit_cluster::{ClusterError, state::StateError};
use ipfs_kit_ipfs::{content::ContentError, names::NameError};
use ipfs_kit_store::StoreError;
use ipfs_kit_web::WebError;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct PinningError {
    kind: Kind,
    message: String,
}

impl PinningError {
    pub(super) fn new(kind: Kind, message: impl Into<String>) -> Self {
        PinningError {
            kind,
            message: message.into(),
        }
    }
}

impl HasKind for PinningError {
    fn kind(&self) -> Kind {
        self.kind
    }
}

impl From<tokio::task::JoinError> for PinningError {
    fn from(error: tokio::task::JoinError) -> Self {
        let kind = if error.is_panic() {
            Kind::Bug
        } else {
            Kind::Offline
        };
        PinningError::new(kind, error.to_string())
    }
}

/// Converts the errors of lower layers, keeping their kind and message.
macro_rules! impl_from {
    ($($source:ty),*) => {$(
        impl From<$source> for PinningError {
            fn from(error: $source) -> Self {
                PinningError::new(error.kind(), error.to_string())
            }
        }
    )*};
}

impl_from!(
    CidError,
    ClusterError,
    ContentError,
    NameError,
    StateError,
    StoreError,
    WebError
);
