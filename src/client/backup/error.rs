//! Sans-IO: errors of backups with content.

use ipfs_kit_backup::DestinationError;
use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_datasets::RegistryError;

use crate::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{message}")]
    Failed { kind: Kind, message: String },
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error(transparent)]
    State(#[from] ClusterError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl BackupError {
    pub(super) fn new(kind: Kind, message: impl Into<String>) -> Self {
        BackupError::Failed {
            kind,
            message: message.into(),
        }
    }
}

impl HasKind for BackupError {
    fn kind(&self) -> Kind {
        match self {
            BackupError::Failed { kind, .. } => *kind,
            BackupError::Client(error) => error.kind(),
            BackupError::Destination(error) => error.kind(),
            BackupError::State(error) => error.kind(),
            BackupError::Registry(error) => error.kind(),
        }
    }
}
