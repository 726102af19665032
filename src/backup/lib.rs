//! The format in which blocks leave a node: a cluster's backups and a node's export are packs and
//! documents in a folder or a bucket, which a key may encrypt.
//!
//! `client::backup` decides what a cluster saves, and `ipfs::content::repo_transfer` what a node
//! does. Invariants: an object appears whole or not at all; packs never change; an index can be made
//! again from its pack; every other object has two copies. Start with [`Destination`], then
//! [`pack`]; `docs/reference/backup.md` has the format.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod destination;
mod encryption;
pub mod index;
pub mod pack;
mod storage;

use ipfs_kit_base::{HasKind, Kind};

pub use self::{
    destination::{CLUSTER_MARK, Copies, Destination, EXPORT_MANIFEST, copies_of, encode_document},
    encryption::SecretKey,
    storage::{Bucket, Storage, UNFINISHED, write_object},
};

type Result<T, E = DestinationError> = std::result::Result<T, E>;

/// Why a destination or its key cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct DestinationError {
    kind: Kind,
    message: String,
}

impl DestinationError {
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        DestinationError {
            kind,
            message: message.into(),
        }
    }
}

impl HasKind for DestinationError {
    fn kind(&self) -> Kind {
        self.kind
    }
}

/// Runs work that blocks or computes for long.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let joined = ipfs_kit_base::spawn_blocking(work).await;
    joined.map_err(|error| DestinationError::new(Kind::Bug, error.to_string()))
}
