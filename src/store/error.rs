//! Sans-IO: errors of the repo and its stores.

use std::{io, path::PathBuf};

use ipfs_kit_base::{HasKind, Kind, units::format_size};

/// Errors of this module.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Another process has the repo open.
    #[error(
        "the repo {dir} is in use by process {pid}; connect to that daemon, stop it, or choose \
         another folder with `--repo`"
    )]
    Locked {
        /// The repo's folder.
        dir: PathBuf,
        /// Process id found in the lock file, or "unknown".
        pid: String,
    },
    /// The folder has another layout version, or belongs to another program.
    #[error("{dir} cannot be opened as a repo: {reason}")]
    Layout {
        /// The folder.
        dir: PathBuf,
        /// The problem and its remedy.
        reason: String,
    },
    /// Stored data is corrupt.
    #[error("{what} is damaged at byte {offset}: {reason}")]
    Damaged {
        /// The damaged file or table.
        what: String,
        /// Byte offset of the damage.
        offset: u64,
        /// The problem and its remedy.
        reason: String,
    },
    /// The disk is full.
    #[error("no space left while {doing}: {source}; free some space on the disk, then try again")]
    Full {
        /// The failed operation.
        doing: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// Compaction needs free space before it can release that of removed blocks.
    #[error(
        "the blocks were removed, but reclaiming their space needs about {} MiB for compaction \
         ({source}); free that much on this disk or unpin more, then run `ipfs-kit repo gc` again",
        live.div_ceil(1 << 20)
    )]
    Cramped {
        /// Bytes to be copied.
        live: u64,
        /// The system's error.
        source: io::Error,
    },
    /// The storage limit is reached.
    // Clients recognise this error by `storage.max` in its text.
    #[error(
        "storage is full: {} of {} used, {} needed. Run `ipfs-kit pin rm` and `ipfs-kit repo gc`, \
         or raise `storage.max`",
        format_size(*used),
        format_size(*limit),
        format_size(*more)
    )]
    Limit {
        /// Bytes in use.
        used: u64,
        /// Bytes of the refused blocks.
        more: u64,
        /// The limit, in bytes.
        limit: u64,
    },
    /// An I/O error.
    #[error("{doing} failed: {source}")]
    Io {
        /// The failed operation.
        doing: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// An earlier sync failed, so later writes cannot be guaranteed.
    #[error(
        "writing has stopped after an earlier failure ({reason}); check the disk, then restart"
    )]
    Poisoned {
        /// The earlier failure.
        reason: String,
    },
    /// A key-value engine failed.
    #[error("the {engine} store failed: {reason}")]
    Engine {
        /// The engine's name.
        engine: &'static str,
        /// The engine's message.
        reason: String,
    },
    /// A value is over its limit, or a name is not allowed.
    #[error("{what} is not allowed: {reason}")]
    Invalid {
        /// The rejected value.
        what: String,
        /// The violated rule.
        reason: String,
    },
    /// A direct pin was requested for a recursively pinned CID.
    #[error("{cid} already pinned recursively; remove that pin first")]
    PinnedRecursively {
        /// The content id.
        cid: String,
    },
    /// `pin update`: the old CID is not pinned recursively.
    #[error(
        "cannot update the pin: {cid} was not recursively pinned already; use `ipfs-kit pin add` \
         for the new CID"
    )]
    UpdateFrom {
        /// The content id.
        cid: String,
    },
    /// `pin update`: the new CID is pinned recursively already.
    #[error(
        "cannot update the pin: {cid} was already recursively pinned; use `ipfs-kit pin rm` for \
         the old CID"
    )]
    UpdateTo {
        /// The content id.
        cid: String,
    },
    /// An S3 tier failed, or refused a request.
    #[error("{message}")]
    #[non_exhaustive]
    Tier {
        /// The kind of failure.
        kind: Kind,
        /// The problem and its remedy.
        message: String,
    },
    /// The store has been closed.
    #[error("the repo is closed")]
    Closed,
}

impl StoreError {
    pub fn tier(kind: Kind, message: impl Into<String>) -> StoreError {
        StoreError::Tier {
            kind,
            message: message.into(),
        }
    }

    /// Converts an I/O error of the operation `doing`; a full disk has its own variant.
    pub fn io(doing: &'static str) -> impl Fn(io::Error) -> StoreError {
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                StoreError::Full { doing, source }
            }
            _ => StoreError::Io { doing, source },
        }
    }

    /// A copy of the error, for another caller that shared the operation.
    pub fn duplicate(&self) -> StoreError {
        let copy = |e: &io::Error| {
            e.raw_os_error().map_or_else(
                || io::Error::other(e.to_string()),
                io::Error::from_raw_os_error,
            )
        };

        match self {
            StoreError::Full { doing, source } => StoreError::Full {
                doing,
                source: copy(source),
            },
            StoreError::Io { doing, source } => StoreError::Io {
                doing,
                source: copy(source),
            },
            StoreError::Invalid { what, reason } => StoreError::Invalid {
                what: what.clone(),
                reason: reason.clone(),
            },
            StoreError::Tier { kind, message } => StoreError::tier(*kind, message),
            other => StoreError::Poisoned {
                reason: other.to_string(),
            },
        }
    }
}

impl From<io::Error> for StoreError {
    fn from(source: io::Error) -> Self {
        StoreError::io("reading or writing the repo")(source)
    }
}

impl HasKind for StoreError {
    fn kind(&self) -> Kind {
        match self {
            StoreError::Locked { .. }
            | StoreError::PinnedRecursively { .. }
            | StoreError::UpdateTo { .. } => Kind::Conflict,
            StoreError::UpdateFrom { .. } => Kind::NotFound,
            StoreError::Layout { .. } | StoreError::Invalid { .. } => Kind::Invalid,
            StoreError::Damaged { .. } => Kind::Corrupt,
            StoreError::Full { .. } | StoreError::Cramped { .. } | StoreError::Limit { .. } => {
                Kind::Busy
            }
            StoreError::Io { source, .. } => HasKind::kind(source),
            StoreError::Poisoned { .. } | StoreError::Engine { .. } => Kind::Bug,
            StoreError::Tier { kind, .. } => *kind,
            StoreError::Closed => Kind::Offline,
        }
    }
}
