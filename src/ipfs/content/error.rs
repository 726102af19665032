//! [`ContentError`]: all errors of the content API.

use std::{io, path::PathBuf};

use ipfs_kit_base::{BlockError, Cid, CidError, HasKind, Kind, dag::DagError};
use ipfs_kit_store::StoreError;

use crate::exchange::ExchangeError;

/// Errors of adding, reading and pinning.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ContentError {
    /// The block is not stored, and the network is off.
    #[error(
        "{cid} was not found locally; to fetch it from the network, start `ipfs-kit daemon` and \
         omit `--offline`"
    )]
    NotFoundOffline {
        /// The missing CID.
        cid: Box<Cid>,
    },
    /// Fetching from the network failed.
    #[error(transparent)]
    Fetch(#[from] ExchangeError),
    /// The block store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The DAG is malformed or has an unexpected shape.
    #[error(transparent)]
    Dag(#[from] DagError),
    /// An operation on the files tree (MFS) was refused.
    #[error(transparent)]
    Mfs(#[from] super::mfs::MfsError),
    /// A repo export or import failed.
    #[error(transparent)]
    Move(#[from] super::repo_transfer::TransferError),
    /// A local file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The input stream failed.
    #[error("the input ended early: {0}")]
    Input(#[source] io::Error),
    /// A directory was added without `recursive`.
    #[error("{} is a directory; pass `-r` to add it recursively", path.display())]
    NeedsRecursive {
        /// The directory.
        path: PathBuf,
    },
    /// The file type cannot be added.
    #[error(
        "{} is not a regular file, directory or symbolic link; exclude it, or pass `-` to read \
         from standard input",
        path.display()
    )]
    UnsupportedFile {
        /// The unsupported file.
        path: PathBuf,
    },
    /// The path would leave the output folder.
    #[error("refused to write {}: {reason}", path.display())]
    Unsafe {
        /// The path that would be written.
        path: PathBuf,
        /// Why writing there is unsafe.
        reason: &'static str,
    },
    /// Another file or folder exists at the path.
    #[error(
        "{} already exists and is {found}; remove it or choose another output path",
        path.display()
    )]
    Exists {
        /// The path that is in use.
        path: PathBuf,
        /// The type of the existing item.
        found: &'static str,
    },
    /// Two items of one tree have the same path.
    #[error("path `{path}` was given twice, or as both a file and a directory")]
    Clash {
        /// The duplicate path.
        path: String,
    },
    /// The block is pinned or in use.
    #[error("{why}")]
    StillKept {
        /// The block that was not removed.
        cid: Box<Cid>,
        /// The pin, hold or operation that needs it.
        why: String,
    },
    /// A block of a pinned or held DAG is missing, so its links are unknown.
    #[error(
        "block {cid} of a pin, a hold or the files tree is missing or damaged; nothing was \
         removed. Run `pin verify` to list broken pins, then `pin add` to repair or `pin rm` to \
         remove them. For the files tree, run `repo verify --heal` to fetch the block, or \
         `repo verify --drop` to give up the content below it"
    )]
    KeptMissing {
        /// The missing CID.
        cid: Box<Cid>,
    },
    /// Blocks were not removed, because it is unknown whether the cluster's pins need them.
    #[error("{message}")]
    #[non_exhaustive]
    KeptForCluster {
        /// [`Kind::Offline`] without an answer from the leader, and [`Kind::Conflict`] otherwise.
        kind: Kind,
        /// What was kept, why, and the remedy.
        message: String,
    },
    /// The block was read but is not stored.
    #[error(
        "failed to store {cid}: storage is full, or the disk is failing (see the log). Remove \
         pins and run `ipfs-kit repo gc`, or raise `storage.max`"
    )]
    NotStored {
        /// The block that was not stored.
        cid: Box<Cid>,
    },
    /// The CID has no such pin.
    #[error("{cid} {hint}")]
    NotPinned {
        /// The CID to unpin.
        cid: Box<Cid>,
        /// The actual state of the pin, and what to do.
        hint: &'static str,
    },
    /// The block is larger than many peers accept.
    #[error(
        "a block of {bytes} bytes is over 2 MiB, which many peers refuse; use `add` to split a \
         file into smaller blocks, or pass `--allow-big-block` (up to 4 MiB)"
    )]
    BigBlock {
        /// The size of the block.
        bytes: usize,
    },
    /// The tar stream is malformed.
    #[error("malformed tar stream: {reason}")]
    Tar {
        /// The cause.
        reason: String,
    },
    /// A CAR import failed. The blocks before the error are stored, and nothing is pinned.
    #[error("the import failed {}: {source}", import_position(after.as_deref()))]
    Import {
        /// The last block before the failure.
        after: Option<Box<Cid>>,
        /// The cause.
        source: Box<ContentError>,
    },
    /// A background task ended without a result.
    #[error("internal error: {what}")]
    Internal {
        /// A description of the failure.
        what: String,
    },
}

/// Describes where in a CAR an import failed.
fn import_position(after: Option<&Cid>) -> String {
    match after {
        Some(cid) => format!("after block {cid}"),
        None => "at the beginning".to_owned(),
    }
}

impl ContentError {
    /// Whether the store or its disk is full, or fails to store what is fetched.
    pub(crate) fn is_full(&self) -> bool {
        matches!(
            self,
            Self::NotStored { .. }
                | Self::Store(StoreError::Full { .. } | StoreError::Limit { .. })
        )
    }

    /// A failure to read or write a local file.
    pub fn io(path: impl Into<PathBuf>, source: impl Into<io::Error>) -> Self {
        ContentError::Io {
            path: path.into(),
            source: source.into(),
        }
    }

    /// The error for a task that panicked or was cancelled.
    pub fn joined(error: tokio::task::JoinError) -> Self {
        ContentError::Internal {
            what: error.to_string(),
        }
    }
}

impl From<BlockError> for ContentError {
    fn from(error: BlockError) -> Self {
        ContentError::Dag(error.into())
    }
}

impl From<CidError> for ContentError {
    fn from(error: CidError) -> Self {
        ContentError::Dag(error.into())
    }
}

impl HasKind for ContentError {
    fn kind(&self) -> Kind {
        match self {
            ContentError::NotFoundOffline { .. } | ContentError::NotPinned { .. } => Kind::NotFound,
            ContentError::Fetch(error) => error.kind(),
            ContentError::Store(error) => error.kind(),
            ContentError::Dag(error) => error.kind(),
            ContentError::Mfs(error) => error.kind(),
            ContentError::Move(error) => error.kind(),
            ContentError::Io { source, .. } | ContentError::Input(source) => HasKind::kind(source),
            ContentError::NeedsRecursive { .. }
            | ContentError::UnsupportedFile { .. }
            | ContentError::Clash { .. }
            | ContentError::BigBlock { .. } => Kind::Invalid,
            ContentError::Unsafe { .. } => Kind::Denied,
            ContentError::Exists { .. } | ContentError::StillKept { .. } => Kind::Conflict,
            ContentError::KeptMissing { .. } | ContentError::Tar { .. } => Kind::Corrupt,
            ContentError::Import { source, .. } => source.kind(),
            ContentError::KeptForCluster { kind, .. } => *kind,
            ContentError::NotStored { .. } => Kind::Busy,
            ContentError::Internal { .. } => Kind::Bug,
        }
    }
}
