//! Why a pull has failed.

use std::{fmt::Display, io, path::Path};

use ipfs_kit_base::{HasKind, Kind, printable};
use ipfs_kit_datasets::RegistryError;

use crate::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error(transparent)]
    Failed(#[from] ClientError),
    #[error("stopped")]
    Stopped,
}

impl PullError {
    pub(super) fn new(kind: Kind, message: impl Into<String>) -> Self {
        let message = message.into();
        PullError::Failed(ClientError::Refused { kind, message })
    }

    /// The same kind of error, with a sentence about the state of the folder.
    pub(super) fn with_note(self, note: &str) -> Self {
        PullError::new(self.kind(), format!("{self}; {note}"))
    }
}

impl HasKind for PullError {
    fn kind(&self) -> Kind {
        match self {
            PullError::Failed(error) => error.kind(),
            PullError::Stopped => Kind::Offline,
        }
    }
}

impl From<RegistryError> for PullError {
    fn from(error: RegistryError) -> Self {
        ClientError::refused(error).into()
    }
}

impl From<PullError> for ClientError {
    fn from(error: PullError) -> Self {
        match error {
            PullError::Failed(error) => error,
            stopped => ClientError::refused(stopped),
        }
    }
}

fn about(path: &Path, kind: Kind, reason: impl Display) -> PullError {
    PullError::Failed(ClientError::File {
        path: printable(&path.display().to_string()),
        kind,
        reason: printable(&reason.to_string()),
    })
}

/// An error of the disk.
pub(super) fn failure(path: &Path, error: impl Into<io::Error>) -> PullError {
    let error = error.into();
    about(path, HasKind::kind(&error), error)
}

/// The state of a file or folder forbids the pull.
pub(super) fn conflict(path: &Path, reason: impl Display) -> PullError {
    about(path, Kind::Conflict, reason)
}
