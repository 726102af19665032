//! Backups of a cluster with its content, in the format of `ipfs_kit_backup`. This is a client of the
//! API: the node needs no room, and no access to the destination.
//!
//! Invariants: a backup exists once its manifest does, which is written last; only `prune` deletes
//! packs, under the exclusive lock; every block that is read is hashed. Start with `save.rs`.

mod calls;
mod error;
mod lock;
mod manifest;
mod mark;
mod prune;
mod restore;
mod rotation;
mod save;
mod selection;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use self::error::BackupError;
pub use self::{
    manifest::{Backup, Backups},
    mark::{open, open_or_create},
    prune::{Pruned, prune},
    restore::{Restored, restore},
    save::{Saved, save},
    selection::{Contents, HoldLine},
    verify::{Verified, verify, verify_export},
};

type Result<T, E = BackupError> = std::result::Result<T, E>;

/// The user's view of a running command.
pub trait Observer: Sync {
    fn note(&self, text: &str);
    /// Reports the blocks that are done so far, and their bytes.
    fn progress(&self, blocks: u64, bytes: u64);
}
