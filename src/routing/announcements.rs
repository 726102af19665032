//! What the announcers of roots and of all blocks share: their numbers, and the order of a sweep.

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

use super::provide::MAX_QUEUED;
use crate::{
    base::{Cid, spawn_blocking},
    net::SweepOrder,
};

/// Numbers of the announcements since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[non_exhaustive]
pub struct ProvideStat {
    /// CIDs that wait for their announcement, or for another try.
    pub queued: u64,
    /// Announcements that DHT servers have stored.
    pub announced: u64,
    /// Announcements that none has stored.
    pub failed: u64,
    /// Whether all roots are being announced again.
    pub sweeping: bool,
    /// Roots announced in the current or last sweep.
    pub swept: u64,
    /// When the last sweep has ended, in milliseconds since 1970.
    pub last_sweep_ms: Option<u64>,
}

/// The shared state.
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
        // A forgotten root is only announced twice.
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
pub(super) struct Waiting {
    shared: Arc<Announcements>,
    count: AtomicU64,
}

impl Waiting {
    pub(super) fn new(shared: &Arc<Announcements>, count: usize) -> Self {
        shared.stat().queued += count as u64;
        Waiting {
            shared: shared.clone(),
            count: AtomicU64::new(count as u64),
        }
    }

    pub(super) fn set(&self, count: u64) {
        let mut stat = self.shared.stat();
        stat.queued = stat.queued + count - self.count.swap(count, Ordering::Relaxed);
    }

    /// Counts one of them as announced or failed.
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

impl Drop for Waiting {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A [`SweepOrder`] whose calls do not block, and whose CIDs count as queued.
pub(super) struct Sweep {
    order: Arc<Mutex<SweepOrder>>,
    waiting: Waiting,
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
            waiting: Waiting::new(shared, 0),
            next_slice: None,
        }
    }

    async fn call<T: Send + 'static>(
        &mut self,
        call: impl FnOnce(&mut SweepOrder) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let order = self.order.clone();
        let done = spawn_blocking(move || call(&mut order.lock())).await?;
        let order = self.order.lock();
        self.waiting.set(order.remaining());
        self.next_slice = order.next_slice();
        done
    }

    /// Adds about [`MAX_QUEUED`] CIDs. False when the disk does not take them: they are left to
    /// another sweep.
    pub(super) async fn add(&mut self, cids: Vec<Cid>) -> bool {
        let added = self.call(move |order| order.push(&cids)).await;
        added
            .inspect_err(
                |error| tracing::warn!(%error, "announcing takes longer without a temporary file"),
            )
            .is_ok()
    }

    /// The next neighbouring CIDs.
    pub(super) async fn next_batch(&mut self) -> io::Result<Vec<Cid>> {
        self.call(SweepOrder::next_batch).await
    }
}
