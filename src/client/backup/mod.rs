//! Backups of a cluster with its content, in a folder or a bucket. This is a client of the API: the
//! node needs no room, and no access to the destination.
//!
//! Invariants: a backup exists once its manifest does, which is written last; packs never change,
//! and only `prune` deletes them, under the exclusive lock; an index can be made again from its
//! pack; every other object has two copies; every block that is read is hashed. Start with
//! `save.rs`; `docs/reference/backup.md` has the format.

mod calls;
mod destination;
mod encryption;
mod error;
mod index;
mod lock;
mod manifest;
mod pack;
mod prune;
mod restore;
mod rotation;
mod save;
mod selection;
mod storage;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use self::error::BackupError;
pub use self::{
    destination::Destination,
    encryption::SecretKey,
    manifest::Backup,
    prune::{Pruned, prune},
    restore::{Restored, restore},
    save::{Saved, save},
    selection::{Contents, HoldLine},
    storage::Storage,
    verify::{Verified, verify},
};

type Result<T, E = BackupError> = std::result::Result<T, E>;

/// The user's view of a running command.
pub trait Observer: Sync {
    fn note(&self, text: &str);
    /// Reports the blocks that are done so far, and their bytes.
    fn progress(&self, blocks: u64, bytes: u64);
}

/// Runs work that blocks or computes for long.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let joined = ipfs_kit_base::spawn_blocking(work).await;
    joined.map_err(|error| BackupError::new(ipfs_kit_base::Kind::Bug, error.to_string()))
}
