//! A cache of unpacked programs, environments and `--with` inputs, shared by a worker's attempts.
//!
//! Invariants: a [`Tree`] is unpacked once, however many attempts ask; no attempt sees it before it
//! is complete; it stays while it has a [`Lease`]. The index is in memory and the files are among
//! the repo's temporary ones, so nothing needs a sync, and nothing from before a crash is trusted.

mod tree;

use std::{
    collections::HashMap,
    fs::File,
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::OnceCell;

use ipfs_kit_base::{Cid, spawn_blocking};
use ipfs_kit_store::files::{SpaceUse, check_free_space};

pub(super) use self::tree::Tree;
use crate::WorkError;

/// Unused trees are evicted while less than this is free above the disk's reserve, so that the
/// cache never prevents a block from being stored.
const SPARE_BYTES: u64 = 256 << 20;

/// The purpose of an unpacked tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Usage {
    Input,
    /// Executable files, with bytecode for this version of Python.
    Code(Option<[u32; 3]>),
}

#[derive(Default)]
struct Slot {
    /// Each further reference is a lease, or an attempt that waits for one.
    tree: Arc<OnceCell<Tree>>,
    /// The sequence number of the tree's latest lease, for LRU eviction.
    last_lease: u64,
}

impl Slot {
    fn is_used(&self) -> bool {
        Arc::strong_count(&self.tree) > 1
    }
}

#[derive(Default)]
pub(crate) struct Cache {
    slots: Mutex<HashMap<(Cid, Usage), Slot>>,
    leases: AtomicU64,
    /// The disk space of all trees, incomplete ones included.
    bytes: Arc<AtomicU64>,
    /// The setting `tasks.cache`. Only trees in use exceed it.
    limit: AtomicU64,
    /// Locked during evictions, so that a second caller sees the space that the first has freed.
    evicting: tokio::sync::Mutex<()>,
}

/// Protects a tree from eviction.
#[derive(Clone)]
pub(super) struct Lease(Arc<OnceCell<Tree>>);

impl Lease {
    pub(super) fn tree(&self) -> &Tree {
        self.0.get().expect("a lease is made of a complete tree")
    }
}

impl Cache {
    pub(crate) fn set_limit(&self, bytes: u64) {
        self.limit.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<(Cid, Usage), Slot>> {
        self.slots.lock()
    }

    /// Leases the tree of `cid`, and runs `unpack` if it is not cached. If the unpacking caller
    /// fails or is cancelled, the next one takes over.
    pub(super) async fn lease(
        &self,
        cid: Cid,
        usage: Usage,
        unpack: impl Future<Output = Result<Tree, WorkError>>,
    ) -> Result<Lease, WorkError> {
        let tree = {
            let mut slots = self.slots();
            // Failures leave empty slots.
            slots.retain(|_, slot| slot.is_used() || slot.tree.initialized());

            let slot = slots.entry((cid, usage)).or_default();
            // An operator may delete temporary files.
            if slot.tree.get().is_some_and(|tree| !tree.folder().exists()) {
                slot.tree = Arc::default();
            }
            slot.last_lease = self.leases.fetch_add(1, Ordering::Relaxed);
            slot.tree.clone()
        };

        tree.get_or_try_init(|| unpack).await?;
        Ok(Lease(tree))
    }

    /// Evicts unused trees while the cache exceeds its limit, or the disk of `repo` is nearly full.
    pub(crate) async fn trim(&self, repo: &Path) {
        let is_empty = self.slots().is_empty();
        if !is_empty && let Ok(disk) = File::open(repo) {
            // Trees in use stay even on a full disk.
            let _ = self.make_space(&disk, 0).await;
        }
    }

    /// Like [`Cache::trim`], but makes space for `bytes` more. Fails if they would use the disk's
    /// reserve.
    async fn make_space(&self, disk: &File, bytes: u64) -> io::Result<()> {
        let _evicting = self.evicting.lock().await;
        while self.bytes.load(Ordering::Relaxed) > self.limit()
            || check_free_space(disk, bytes.saturating_add(SPARE_BYTES), SpaceUse::Blocks).is_err()
        {
            let Some(tree) = self.take_oldest() else {
                return check_free_space(disk, bytes, SpaceUse::Blocks);
            };
            spawn_blocking(move || tree.remove()).await?;
        }
        Ok(())
    }

    /// Takes the least recently used tree without a lease out of the index.
    fn take_oldest(&self) -> Option<Tree> {
        let mut slots = self.slots();
        let unused = slots
            .iter()
            .filter(|(_, slot)| !slot.is_used() && slot.tree.initialized());
        let key = *unused.min_by_key(|(_, slot)| slot.last_lease)?.0;
        Arc::into_inner(slots.remove(&key)?.tree)?.into_inner()
    }
}
