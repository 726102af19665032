//! [`TransferError`]: errors of repo export and import.

use std::path::PathBuf;

use crate::base::{Cid, HasKind, Kind};

/// Why an export or import failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The source is unreachable or unreadable. Blocks imported so far are kept.
    #[error("{from}: {reason}; fix that and run the same again: it continues where it stopped")]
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
        "a Kubo runs on {}; stop it with 'ipfs shutdown', or import from it while it runs: --from-kubo with its API's \
         address instead of the folder",
        dir.display()
    )]
    KuboRuns {
        /// The folder.
        dir: PathBuf,
    },
    /// The local files tree is not empty, and the import has another one.
    #[error(
        "the files tree here is not empty, and the imported one ({theirs}) would replace it: --files-to /DIR puts it \
         into a directory of this one, --without-files leaves it out"
    )]
    FilesHere {
        /// The root of the imported tree.
        theirs: Box<Cid>,
    },
    /// The target directory for the imported files tree exists with other content.
    #[error(
        "{path} is in the files tree here already, and the import would replace it: name a directory that is not there, or remove \
         it with 'ipfs-kit files rm -r {path}'"
    )]
    FilesTaken {
        /// The directory.
        path: String,
    },
    /// The storage limit is reached.
    #[error(
        "blocks take {used} of the {limit} bytes that they may: raise the setting storage.max, restart the daemon if one runs, and \
         run the same again: it continues where it stopped. Collecting garbage before that removes the imported blocks"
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
        /// Which file of it.
        what: String,
        /// The cause.
        reason: String,
    },
    /// Blocks were removed during every attempt to read the pins.
    #[error(
        "blocks were removed each of the {tries} times that the pins were read; export again when fewer blocks are removed"
    )]
    Restless {
        /// Number of attempts.
        tries: u32,
    },
}

impl TransferError {
    pub(crate) fn origin(from: impl Into<String>, reason: impl ToString) -> Self {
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
            TransferError::Restless { .. } | TransferError::Room { .. } => Kind::Busy,
        }
    }
}
