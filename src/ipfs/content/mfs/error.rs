//! [`MfsError`]: all errors of the files tree.

use ipfs_kit_base::{Cid, HasKind, Kind, cid};

use super::path::display_path;

const FORCE_HINT: &str =
    "to copy into a directory, end its path with `/`; to replace a file, use `files cp --force`";

/// Why an operation on the files tree was refused. The tree is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MfsError {
    /// The path does not exist. The message begins as Kubo's, as programs match it.
    #[error("file does not exist: {path}{hint}")]
    NotFound {
        /// The missing path.
        path: String,
        /// The remedy, if known.
        hint: &'static str,
    },
    /// The path exists.
    #[error(
        "file already exists: {path}; {}",
        if *force { FORCE_HINT } else { "remove it first" }
    )]
    Exists {
        /// The existing path.
        path: String,
        /// Whether the operation supports `--force`.
        force: bool,
    },
    /// A directory was needed.
    #[error("{path} is not a directory")]
    NotADirectory {
        /// The path that is not a directory.
        path: String,
    },
    /// A file was needed.
    #[error("{path} was not a file")]
    NotAFile {
        /// The path that is not a file.
        path: String,
    },
    /// The path is invalid.
    #[error("invalid files path `{path}`: {reason}")]
    BadPath {
        /// The given path, shortened.
        path: String,
        /// The cause.
        reason: &'static str,
    },
    /// Removing a directory requires `recursive`.
    #[error("{path} is a directory, use -r to remove directories")]
    NeedsRecursive {
        /// The directory.
        path: String,
    },
    /// Only an empty directory was to be removed.
    #[error("{path} is not empty")]
    NotEmpty {
        /// The directory.
        path: String,
    },
    /// The root cannot be removed, moved or replaced.
    #[error("{what} the root `/` of the files tree is not possible{hint}")]
    Root {
        /// The operation, such as `removing`.
        what: &'static str,
        /// The alternative.
        hint: &'static str,
    },
    /// A directory was to be moved into itself.
    #[error("{path} cannot be moved into itself")]
    IntoItself {
        /// The directory.
        path: String,
    },
    /// Not a file or directory.
    #[error("{cid} is not a file or directory: the source must be valid UnixFS (dag-pb or raw)")]
    NotUnixFs {
        /// The node.
        cid: Box<Cid>,
    },
    /// The read offset is past the end.
    #[error("offset was past end of file ({offset} > {size})")]
    PastEnd {
        /// The read offset in bytes.
        offset: u64,
        /// Bytes of the file.
        size: u64,
    },
    /// The gap between the file's end and the write offset is too large.
    #[error(
        "offset {offset} is {gap} bytes past the end of the file; at most {limit} bytes can be \
         filled with zeros"
    )]
    Gap {
        /// The write offset.
        offset: u64,
        /// Bytes between the file's end and the offset.
        gap: u64,
        /// Maximum gap.
        limit: u64,
    },
    /// Another change replaced the file during the write.
    #[error(
        "{path} was replaced, moved or removed during the write; nothing was changed, so try again"
    )]
    Changed {
        /// The path that was being written.
        path: String,
    },
    /// Too many changes are unflushed.
    #[error(
        "reached limit of {limit} unflushed changes of the files tree; run `ipfs-kit files flush`, \
         or omit `--flush=false`"
    )]
    Unflushed {
        /// Maximum unflushed changes.
        limit: u32,
    },
}

impl MfsError {
    /// The error for a missing path; `hint` applies unless the path is a content path.
    pub(super) fn missing(names: &[String], hint: &'static str) -> MfsError {
        MfsError::NotFound {
            path: display_path(names),
            hint: Self::content_hint(names).unwrap_or(hint),
        }
    }

    /// The hint for a content path (`/ipfs/CID`) where a path of the files tree is needed.
    pub(super) fn content_hint(names: &[String]) -> Option<&'static str> {
        let [first, root, ..] = names else {
            return None;
        };
        (first == "ipfs" && cid::parse(root).is_ok()).then_some(
            "; /ipfs/CID is a content path, not a path in the files tree: copy it there with \
             `files cp`, or read it with `ls` or `cat`",
        )
    }
}

impl HasKind for MfsError {
    fn kind(&self) -> Kind {
        match self {
            MfsError::NotFound { .. } => Kind::NotFound,
            MfsError::Exists { .. } | MfsError::NotEmpty { .. } | MfsError::Changed { .. } => {
                Kind::Conflict
            }
            MfsError::Unflushed { .. } => Kind::Busy,
            _ => Kind::Invalid,
        }
    }
}
