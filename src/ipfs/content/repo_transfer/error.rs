//! [`TransferError`]: errors of repo export and import.

use std::path::PathBuf;

use ipfs_kit_backup::DestinationError;
use ipfs_kit_base::{Cid, HasKind, Kind, units::format_size};

/// Why an export or import failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The source is unreachable or unreadable. Blocks imported so far are kept.
    #[error("{from}: {reason}; fix the cause, then run the import again to resume")]
    Origin {
        /// The folder or address of the source.
        from: String,
        /// The cause.
        reason: String,
    },
    /// The folder has no repo of the expected kind.
    #[error("{} cannot be used: {reason}", dir.display())]
    NotOne {
        /// The folder.
        dir: PathBuf,
        /// The missing or unknown part, and the remedy.
        reason: String,
    },
    /// A running Kubo has locked the folder.
    #[error(
        "Kubo is running on {}; stop it with `ipfs shutdown`, or pass its API address to \
         `--from-kubo` instead of the folder",
        dir.display()
    )]
    KuboRuns {
        /// The folder.
        dir: PathBuf,
    },
    /// The local files tree is not empty, and the import has another one.
    #[error(
        "the local files tree is not empty, and the imported one ({theirs}) would replace it; \
         pass `--files-to /DIR` to import it into a directory, or `--without-files` to skip it"
    )]
    FilesHere {
        /// The root of the imported tree.
        theirs: Box<Cid>,
    },
    /// The target directory for the imported files tree exists with other content.
    #[error(
        "{path} already exists in the local files tree; choose a new directory, or remove it with \
         `ipfs-kit files rm -r {path}`"
    )]
    FilesTaken {
        /// The directory.
        path: String,
    },
    /// The storage limit is reached.
    #[error(
        "storage is full: {} of {} used. Raise `storage.max`, restart the daemon if it is \
         running, and run the import again to resume. Do not collect garbage before that, as it \
         removes the imported blocks",
        format_size(*.used),
        format_size(*.limit)
    )]
    Room {
        /// Bytes used by blocks.
        used: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// A file of the export is damaged.
    #[error("{what} is damaged: {reason}; repeat the export")]
    Damaged {
        /// The damaged file.
        what: String,
        /// The cause.
        reason: String,
    },
    /// The export or its key cannot be used.
    #[error(transparent)]
    Destination(#[from] DestinationError),
    /// Blocks were removed during every attempt to read the pins.
    #[error(
        "failed to export a consistent repo: blocks were removed during each of {tries} attempts \
         to read the pins; try again when no garbage collection is running"
    )]
    Restless {
        /// Number of attempts.
        tries: u32,
    },
}

impl TransferError {
    pub fn origin(from: impl Into<String>, reason: impl ToString) -> Self {
        TransferError::Origin {
            from: from.into(),
            reason: reason.to_string(),
        }
    }
}

impl HasKind for TransferError {
    fn kind(&self) -> Kind {
        match self {
            TransferError::Origin { .. } => Kind::Offline,
            TransferError::NotOne { .. } => Kind::Invalid,
            TransferError::KuboRuns { .. }
            | TransferError::FilesHere { .. }
            | TransferError::FilesTaken { .. } => Kind::Conflict,
            TransferError::Damaged { .. } => Kind::Corrupt,
            TransferError::Destination(error) => error.kind(),
            TransferError::Restless { .. } | TransferError::Room { .. } => Kind::Busy,
        }
    }
}
