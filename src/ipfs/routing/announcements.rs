//! State that the announcers of roots and of all blocks share: statistics, and the order of a
//! sweep.

use std::{
    collections::HashSet,
    io,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;

use ipfs_kit_base::{Cid, spawn_blocking};
use ipfs_kit_net::SweepOrder;

use super::provide::MAX_QUEUED;

/// Statistics of DHT announcements since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[non_exhaustive]
pub struct ProvideStat {
    /// CIDs that are waiting to be announced or retried.
    pub queued: u64,
    /// Announcements that DHT servers have stored.
    pub announced: u64,
    /// Announcements that no DHT server has stored.
    pub failed: u64,
    /// Whether all roots are being announced again.
    pub sweeping: bool,
    /// Roots announced in the current or last sweep.
    pub swept: u64,
    /// When the last sweep ended, in milliseconds since 1970.
    pub last_sweep_ms: Option<u64>,
}

/// The state that the announcers share.
#[derive(Default)]
pub(super) struct Announcements {
    stat: Mutex<ProvideStat>,
    /// The multihashes of recent roots, while all blocks are announced too.
    roots: OnceLock<Mutex<HashSet<Vec<u8>>>>,
    /// Where large sweeps keep their file; by default the system's temporary directory.
    pub(super) scratch: OnceLock<PathBuf>,
}

impl Announcements {
    pub(super) fn stat(&self) -> MutexGuard<'_, ProvideStat> {
        self.stat.lock()
    }

    /// Remembers roots from now on.
    pub(super) fn track_roots(&self) {
        self.roots.get_or_init(Mutex::default);
    }

    fn roots(&self) -> Option<MutexGuard<'_, HashSet<Vec<u8>>>> {
        self.roots.get().map(|roots| roots.lock())
    }

    /// Records that a block is announced as a root.
    pub(super) fn add_root(&self, cid: &Cid) {
        let Some(mut roots) = self.roots() else {
            return;
        };

        // Forgetting a root is harmless: it is merely announced twice.
        if roots.len() >= 2 * MAX_QUEUED {
            roots.clear();
        }
        roots.insert(cid.hash().to_bytes());
    }

    /// Whether a block has been announced as a root since the last call.
    pub(super) fn take_root(&self, key: &[u8]) -> bool {
        self.roots().is_some_and(|mut roots| roots.remove(key))
    }
}

/// A number of CIDs that count as [`ProvideStat::queued`] until this is dropped.
pub(super) struct QueuedCount {
    shared: Arc<Announcements>,
    count: AtomicU64,
}

impl QueuedCount {
    pub(super) fn new(shared: &Arc<Announcements>, count: usize) -> Self {
        shared.stat().queued += count as u64;
        QueuedCount {
            shared: shared.clone(),
            count: AtomicU64::new(count as u64),
        }
    }

    pub(super) fn set(&self, count: u64) {
        let mut stat = self.shared.stat();
        stat.queued = stat.queued + count - self.count.swap(count, Ordering::Relaxed);
    }

    /// Moves one CID from `queued` to `announced` or `failed`.
    pub(super) fn done(&self, stored: bool) {
        let mut stat = self.shared.stat();
        self.count.fetch_sub(1, Ordering::Relaxed);
        stat.queued -= 1;
        if stored {
            stat.announced += 1
        } else {
            stat.failed += 1
        }
    }
}

impl Drop for QueuedCount {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A [`SweepOrder`] whose calls do not block, and whose CIDs count as queued.
pub(super) struct Sweep {
    order: Arc<Mutex<SweepOrder>>,
    queued: QueuedCount,
    /// Where a restart would resume; `None` when no CID is left.
    pub(super) next_slice: Option<u8>,
}

impl Sweep {
    pub(super) fn new(shared: &Arc<Announcements>, first_slice: u8) -> Self {
        let dir = shared
            .scratch
            .get()
            .cloned()
            .unwrap_or_else(std::env::temp_dir);
        let order = Arc::new(Mutex::new(SweepOrder::new(&dir, first_slice)));
        Sweep {
            order,
            queued: QueuedCount::new(shared, 0),
            next_slice: None,
        }
    }

    /// Calls the [`SweepOrder`] on a blocking thread, then updates the count and the next slice.
    async fn call<T: Send + 'static>(
        &mut self,
        call: impl FnOnce(&mut SweepOrder) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let order = self.order.clone();
        let result = spawn_blocking(move || call(&mut order.lock())).await?;

        let order = self.order.lock();
        self.queued.set(order.remaining());
        self.next_slice = order.next_slice();
        result
    }

    /// Adds about [`MAX_QUEUED`] CIDs. Returns false if they could not be written to the temporary
    /// file, which leaves them to another sweep.
    pub(super) async fn add(&mut self, cids: Vec<Cid>) -> bool {
        let added = self.call(move |order| order.push(&cids)).await;
        if let Err(error) = &added {
            warn!(%error, "failed to write a temporary file; announcing will take longer");
        }
        added.is_ok()
    }

    /// The next batch of CIDs that are close together in the DHT's keyspace, each once.
    pub(super) async fn next_batch(&mut self) -> io::Result<Vec<Cid>> {
        let mut cids = self.call(SweepOrder::next_batch).await?;
        let mut seen = HashSet::with_capacity(cids.len());
        cids.retain(|cid| seen.insert(*cid.hash()));
        Ok(cids)
    }
}
