//! Connects the store to the disk cache and the archive: counts reads, and lets puts wait for
//! space.

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};

use ipfs_kit_base::{Cid, time};

use super::{Archive, Blocks, core::Core, locations::BlockKey};
use crate::{DiskCache, StoreError, cache::Transit, encoding::u32_at};

/// Slots for the times of reads. Blocks share them, so that a cold block may pass for a warm one,
/// but not the reverse.
const READ_SLOTS: usize = 1 << 20;
/// How long a read keeps a block warm.
const WARM_SECONDS: u32 = 24 * 3600;
/// Minimum number of segments within the storage limit, because space is freed a segment at a time.
const MIN_SEGMENTS: u64 = 16;
/// Without an archive, a small limit makes segments no smaller than this.
const MIN_SEGMENT_BYTES: u64 = 4 << 20;
/// How long a put waits for the next [`Relief`].
const SPACE_TIMEOUT: Duration = Duration::from_secs(600);

/// The result of an attempt to free space for waiting puts.
#[derive(Clone, Default)]
pub enum Relief {
    /// Some space was freed, or will be by the next attempt.
    #[default]
    Progress,
    /// Nothing is left to archive.
    Exhausted,
    Failed(Arc<StoreError>),
}

/// The store's connections to the caches and the archive, and its read statistics.
#[derive(Default)]
pub(super) struct Tiering {
    /// Weak, as the archive uses the store.
    archive: RwLock<Option<Weak<dyn Archive>>>,
    cache: OnceLock<DiskCache>,
    transit: Transit,
    collects_garbage: AtomicBool,
    /// The time of the last read in each of [`READ_SLOTS`], in seconds since boot. Allocated only
    /// with an archive.
    reads: OnceLock<Box<[AtomicU32]>>,
    /// A put has passed the watermark.
    pub pressure: Notify,
    /// The bytes of the largest put that waits.
    wanted: AtomicU64,
    relief: watch::Sender<Relief>,
    /// A removal could not be written, so the next start may find stubs that the index does not
    /// have.
    pub lacks_tombstones: AtomicBool,
    pub disk_hits: AtomicU64,
    pub archive_hits: AtomicU64,
    pub fetched: AtomicU64,
}

/// Blocks read since the start, by their source.
pub struct Hits {
    pub disk: u64,
    pub archive: u64,
    pub network: u64,
}

impl Tiering {
    fn read_slot(&self, key: &BlockKey) -> Option<&AtomicU32> {
        Some(&self.reads.get()?[u32_at(&key.fingerprint, 0) as usize % READ_SLOTS])
    }

    /// Records a read of the block.
    pub(super) fn touch(&self, key: &BlockKey) {
        if let Some(slot) = self.read_slot(key) {
            slot.store(time::since_boot().as_secs() as u32, Relaxed);
        }
    }

    /// A function from a block to the time of its last read, or 0 if it has no recent one.
    pub(super) fn last_reads(&self) -> impl Fn(&BlockKey) -> u32 {
        let oldest = (time::since_boot().as_secs() as u32).saturating_sub(WARM_SECONDS);
        move |key| {
            self.read_slot(key)
                .map(|slot| slot.load(Relaxed))
                .filter(|at| *at >= oldest)
                .unwrap_or(0)
        }
    }

    fn has_archive(&self) -> bool {
        self.archive.read().is_some()
    }
}

impl Core {
    /// The size at which a new segment is started.
    pub(super) fn segment_limit(&self) -> u64 {
        let share = self.limit.load(Relaxed) / MIN_SEGMENTS;
        let limit = if self.tiering.has_archive() {
            share
        } else {
            share.max(MIN_SEGMENT_BYTES)
        };
        self.segment_bytes.min(limit)
    }
}

impl Blocks {
    fn tiering(&self) -> &Tiering {
        &self.inner.core.tiering
    }

    /// Attaches or detaches the archive. While one is attached, a task has to answer
    /// [`Blocks::pressure`] with [`Blocks::relieve`].
    pub fn set_archive(&self, archive: Option<Weak<dyn Archive>>) {
        if archive.is_some() {
            self.tiering()
                .reads
                .get_or_init(|| (0..READ_SLOTS).map(|_| AtomicU32::new(0)).collect());
        }
        *self.tiering().archive.write() = archive;
    }

    pub fn archive(&self) -> Option<Arc<dyn Archive>> {
        self.tiering().archive.read().as_ref()?.upgrade()
    }

    pub fn has_archive(&self) -> bool {
        self.tiering().has_archive()
    }

    pub fn set_disk_cache(&self, cache: DiskCache) {
        self.tiering().cache.get_or_init(|| cache);
    }

    pub fn disk_cache(&self) -> Option<&DiskCache> {
        self.tiering().cache.get()
    }

    pub fn transit(&self) -> &Transit {
        &self.tiering().transit
    }

    /// Whether the node collects garbage automatically, so that blocks cached in the store cannot
    /// crowd out other content.
    pub fn collects_garbage(&self) -> bool {
        self.tiering().collects_garbage.load(Relaxed)
    }

    pub fn set_collects_garbage(&self, collects: bool) {
        self.tiering().collects_garbage.store(collects, Relaxed);
    }

    /// As [`Blocks::size`], also for a block that only the disk cache has.
    pub async fn served_size(&self, cid: &Cid) -> Option<u32> {
        match self.size(cid).await.ok()? {
            None => Box::pin(self.disk_cache()?.size(cid)).await,
            size => size,
        }
    }

    /// As [`Blocks::get`], also for a block that only the disk cache has.
    pub async fn get_served(&self, cid: &Cid) -> Result<Option<Bytes>, StoreError> {
        Ok(match (self.get(cid).await?, self.disk_cache()) {
            (None, Some(cache)) => Box::pin(cache.get(cid, None)).await,
            (found, _) => found,
        })
    }

    pub fn hits(&self) -> Hits {
        let Tiering {
            disk_hits,
            archive_hits,
            fetched,
            ..
        } = self.tiering();
        Hits {
            disk: disk_hits.load(Relaxed),
            archive: archive_hits.load(Relaxed),
            network: fetched.load(Relaxed),
        }
    }

    /// Waits until a put passes the watermark. Returns the bytes of the largest put that waits for
    /// [`Blocks::relieve`], or 0.
    pub async fn pressure(&self) -> u64 {
        self.tiering().pressure.notified().await;
        self.tiering().wanted.swap(0, Relaxed)
    }

    /// Lets the waiting puts try again.
    pub fn relieve(&self, relief: Relief) {
        self.tiering().relief.send_replace(relief);
    }

    /// Waits until `more` bytes fit within the limit, as long as blocks move to the archive.
    pub(super) fn wait_for_space(&self, more: u64) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let mut reports = self.tiering().relief.subscribe();
            let mut last = Relief::Progress;

            while let Err(full) = self.inner.core.admit(more) {
                match last {
                    Relief::Progress if self.has_archive() && Some(more) < self.limit() => {}
                    Relief::Failed(error) => return Err(error.duplicate()),
                    _ => return Err(full),
                }

                self.tiering().wanted.fetch_max(more.max(1), Relaxed);
                self.tiering().pressure.notify_one();
                let _ = tokio::time::timeout(SPACE_TIMEOUT, reports.changed())
                    .await
                    .map_err(|_| full)?;
                last = reports.borrow_and_update().clone();
            }
            Ok(())
        })
    }
}
