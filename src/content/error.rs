//! [`ContentError`]: all errors of the content API.

use std::{io, path::PathBuf};

use crate::{
    base::{BlockError, Cid, CidError, HasKind, Kind},
    dag::DagError,
    exchange::ExchangeError,
    store::StoreError,
};

/// Errors of adding, reading and pinning.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ContentError {
    /// The block is not stored, and the network is off.
    #[error(
        "{cid} was not found locally; to ask the network, run 'ipfs-kit daemon' and leave out --offline"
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
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The input stream failed.
    #[error("the input ended early: {0}")]
    Input(#[source] io::Error),
    /// A directory was added without `recursive`.
    #[error("{} is a directory; add it with -r (recursive)", path.display())]
    NeedsRecursive {
        /// Which.
        path: PathBuf,
    },
    /// The file type cannot be added.
    #[error("{} is neither a file, a directory nor a symbolic link; leave it out, or name '-' and have a pipe on standard input", path.display())]
    UnsupportedFile {
        /// Which.
        path: PathBuf,
    },
    /// The path would leave the output folder.
    #[error("refused to write {}: {reason}", path.display())]
    Unsafe {
        /// Where it would be written.
        path: PathBuf,
        /// Why not.
        reason: &'static str,
    },
    /// Another file or folder exists at the path.
    #[error("{} exists already and is {found}; remove it or choose another output", path.display())]
    Exists {
        /// Where.
        path: PathBuf,
        /// The type of the existing item.
        found: &'static str,
    },
    /// Two items of one tree have the same path.
    #[error("'{path}' was given twice, or as a file and as a directory")]
    Clash {
        /// Where.
        path: String,
    },
    /// The block is pinned or in use.
    #[error("{why}")]
    StillKept {
        /// Which.
        cid: Box<Cid>,
        /// The pin, hold or operation that needs it.
        why: String,
    },
    /// A block of a pinned or held DAG is missing, so its links are unknown.
    #[error(
        "{cid} is part of a pin, a hold or the files tree, and is missing or damaged; nothing was removed. 'pin \
         verify' names the pins that are broken: fetch what is missing by 'pin add', or take them back by 'pin rm'. \
         For the files tree 'repo verify --heal' fetches it, and '--drop' gives up what is below it"
    )]
    KeptMissing {
        /// The missing CID.
        cid: Box<Cid>,
    },
    /// The block was read but is not stored.
    #[error(
        "{cid} was read but could not be stored: blocks take as much of the disk as they may, or it is full or failing; free some \
         of it by 'unpin' and 'repo gc', or raise the setting storage.max; the log says more"
    )]
    NotStored {
        /// Which.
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
        "a block of {bytes} bytes is over 2 MiB, and many peers refuse such blocks: 'add' cuts files into smaller ones, \
         --allow-big-block stores it all the same (up to 4 MiB)"
    )]
    BigBlock {
        /// Its size.
        bytes: usize,
    },
    /// The tar stream is malformed.
    #[error("malformed tar stream: {reason}")]
    Tar {
        /// The cause.
        reason: String,
    },
    /// A CAR import failed. The blocks before the error are stored, and nothing is pinned.
    #[error("the import failed {}: {source}", after.as_ref().map_or("at the beginning".to_owned(), |cid| format!("after block {cid}")))]
    Import {
        /// The last block before the failure.
        after: Option<Box<Cid>>,
        /// Why.
        source: Box<ContentError>,
    },
    /// A background task ended without a result.
    #[error("internal error: {what}")]
    Internal {
        /// Which.
        what: String,
    },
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

    pub(crate) fn io(path: impl Into<PathBuf>, source: impl Into<io::Error>) -> Self {
        ContentError::Io {
            path: path.into(),
            source: source.into(),
        }
    }

    pub(crate) fn joined(error: tokio::task::JoinError) -> Self {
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
            ContentError::NotStored { .. } => Kind::Busy,
            ContentError::Internal { .. } => Kind::Bug,
        }
    }
}
