//! Sans-IO: errors of reading and building DAGs.

use super::dir::printable;
use crate::{BlockError, Cid, CidError, HasKind, Kind};

/// Why a node, a tree of nodes, a path or parameters are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DagError {
    /// The bytes are malformed for their codec.
    #[error("malformed {codec}: {reason}")]
    Malformed {
        /// The format expected.
        codec: &'static str,
        /// The reason.
        reason: String,
    },
    /// The codec is not supported.
    #[error(
        "codec 0x{code:x}{} is not supported; use dag-cbor, dag-json, dag-jose, dag-pb, cbor, \
         json or raw",
        name.map_or(String::new(), |name| format!(" ({name})"))
    )]
    UnknownCodec {
        /// The multicodec code.
        code: u64,
        /// The codec's name, if it is known.
        name: Option<&'static str>,
    },
    /// A DAG has a block of a codec that is not supported.
    #[error(
        "cannot read the links of {cid}, because its codec 0x{:x} is not supported; pin each block \
         with `ipfs-kit pin add --direct`, or add the data as a file",
        cid.codec()
    )]
    UnreadableLinks {
        /// The block.
        cid: Box<Cid>,
    },
    /// A limit is exceeded.
    #[error("{what}: {count} is over the limit of {limit}")]
    TooLarge {
        /// The limited quantity.
        what: &'static str,
        /// The quantity's actual value.
        count: u64,
        /// The limit.
        limit: u64,
    },
    /// The sizes in a file's nodes contradict each other.
    #[error(
        "the sizes in the file's nodes disagree at {cid}: {declared} bytes declared, {actual} found"
    )]
    SizeMismatch {
        /// The node.
        cid: Box<Cid>,
        /// The size in its parent or its own header.
        declared: u64,
        /// The actual size.
        actual: u64,
    },
    /// The directory does not fit into one node; [`super::hamt`] builds a sharded one.
    #[error(
        "the directory is too large for one node ({bytes} bytes of names and links, at most \
         {limit}); shard it"
    )]
    WouldShard {
        /// Bytes of names and CIDs.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// A sharded directory, whose entries are in several blocks; [`super::hamt`] reads its shards.
    #[error("{cid} is a sharded directory (HAMT), which has to be read shard by shard")]
    Sharded {
        /// The directory.
        cid: Box<Cid>,
    },
    /// A file was needed.
    #[error("{cid} is a {found}, not a file; download it with `get`, or name a file: CID/NAME")]
    NotAFile {
        /// The node.
        cid: Box<Cid>,
        /// The node's actual type.
        found: &'static str,
    },
    /// A directory was needed.
    #[error("{cid} is a {found}, not a directory")]
    NotADirectory {
        /// The node.
        cid: Box<Cid>,
        /// The node's actual type.
        found: &'static str,
    },
    /// The codec holds no files.
    #[error("{cid} has codec 0x{codec:x}, which is neither UnixFS nor raw bytes")]
    NotUnixFs {
        /// The node.
        cid: Box<Cid>,
        /// The node's multicodec code.
        codec: u64,
    },
    /// A directory has no such entry.
    #[error("no entry named '{name}' in {cid}")]
    NoEntry {
        /// The directory.
        cid: Box<Cid>,
        /// The name looked for.
        name: String,
    },
    /// An invalid name of a directory entry.
    #[error("invalid directory entry name '{name}': {reason}")]
    BadName {
        /// The name, made printable.
        name: String,
        /// Why the name is invalid.
        reason: &'static str,
    },
    /// Not a content path.
    #[error("'{path}' is not a content path: {reason}; expected CID, CID/NAME or /ipfs/CID/NAME")]
    BadPath {
        /// The input, shortened.
        path: String,
        /// The reason.
        reason: String,
    },
    /// The options of an import or a conversion are invalid, or conflict.
    #[error("{reason}")]
    BadParams {
        /// The reason.
        reason: String,
    },
    /// The block cannot be created.
    #[error(transparent)]
    Block(#[from] BlockError),
    /// A CID is invalid, or its hash function is not supported.
    #[error(transparent)]
    Cid(#[from] CidError),
}

impl DagError {
    pub fn malformed(codec: &'static str, reason: impl Into<String>) -> Self {
        DagError::Malformed {
            codec,
            reason: reason.into(),
        }
    }

    /// Fails with [`DagError::TooLarge`] if `count` exceeds `limit`.
    #[inline]
    pub fn check_limit(what: &'static str, count: usize, limit: usize) -> Result<(), Self> {
        if count > limit {
            return Err(DagError::TooLarge {
                what,
                count: count as u64,
                limit: limit as u64,
            });
        }
        Ok(())
    }

    pub(super) fn duplicate_name(name: &[u8]) -> Self {
        DagError::BadName {
            name: printable(name),
            reason: "two entries have this name",
        }
    }

    /// The error for a name that shares its slot with another name at every level of a HAMT.
    pub(super) fn hash_collision(name: &[u8]) -> Self {
        DagError::BadName {
            name: printable(name),
            reason: "its hash collides with that of another name",
        }
    }
}

impl HasKind for DagError {
    fn kind(&self) -> Kind {
        match self {
            DagError::Malformed { .. } | DagError::SizeMismatch { .. } => Kind::Corrupt,
            DagError::NoEntry { .. } => Kind::NotFound,
            _ => Kind::Invalid,
        }
    }
}
