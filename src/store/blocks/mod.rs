//! The block store: append-only segment files and an in-memory index. Start with [`Blocks`].

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
};

use bytes::Bytes;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Cid, Codec, heavy};

use super::{CacheStat, Fault, StoreError, files::Lock};

mod archive;
mod broken;
mod buckets;
mod checkpoint;
mod collect;
mod compact;
mod core;
mod damage_signal;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod index;
mod locations;
mod marks;
mod open;
mod parts;
mod record;
mod scan;
mod scrub;
mod space;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_collect;
#[cfg(test)]
mod tests_compact;
mod tiering;
mod visit;
mod writer;

pub use self::archive::{Amount, Archive, ArchivedBlock, PackOffset, Stub};
pub use self::space::SpaceRequest;
pub use self::tiering::Relief;
pub use self::{
    collect::{AddGuard, Collection, MarkStep, Marker, SLICE},
    compact::{Compacted, TIDY_PERCENT},
};
use self::{
    compact::Compactor,
    core::Core,
    writer::{Job, KeyedBlock, MovedRecord, Reply, Writer},
};
pub use buckets::bucket_name;
pub use ipfs_kit_base::LinkedBlock as NewBlock;

/// Jobs that a writing thread's queue holds; further callers wait.
const QUEUE_CAPACITY: usize = 64;

/// Sizes of the block store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockStat {
    /// Number of stored blocks.
    pub blocks: u64,
    /// Bytes of block data.
    pub bytes: u64,
    /// Bytes of the segment files, including dead records and tombstones.
    pub disk_bytes: u64,
    /// The part of `disk_bytes` that records of live blocks take.
    pub live_bytes: u64,
}

/// A stored block that can no longer be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment's number.
    pub segment: u32,
    /// Byte offset in the segment file.
    pub offset: u64,
    /// The block's CID, if it is still known.
    pub cid: Option<Cid>,
    /// Why the block cannot be read.
    pub reason: String,
}

impl Damage {
    fn new(segment: u32, offset: u64, cid: Option<Cid>, reason: &str) -> Self {
        Damage {
            segment,
            offset,
            cid,
            reason: reason.into(),
        }
    }
}

/// Result of verifying every block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// Blocks read and hashed.
    pub blocks: u64,
    /// Total size of these blocks, in bytes.
    pub bytes: u64,
    /// Damaged blocks.
    pub damaged: Vec<Damage>,
}

/// A position in a listing of blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Cursor {
    pub segment: u32,
    pub offset: u32,
}

/// A generation of the store: it advances with every job that removes blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovalGeneration(u64);

/// The block store. Cheap to clone; closed when the last clone is dropped.
#[derive(Clone)]
pub struct Blocks {
    inner: Arc<Inner>,
}

struct Inner {
    core: Arc<Core>,
    // `None` only while `Inner` is dropped: a thread ends when its channel closes.
    jobs: Option<mpsc::Sender<Job>>,
    syncs: Option<mpsc::Sender<Reply>>,
    compacts: Option<mpsc::Sender<compact::CompactRequest>>,
    threads: Vec<JoinHandle<()>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // The compaction thread sends to the other two, so it must end first.
        self.core.closing.store(true, Ordering::Release);
        self.compacts = None;
        self.syncs = None;
        self.jobs = None;

        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Blocks {
    /// Opens or creates the store in `dir`, with segments of about `segment_bytes` and a block
    /// cache of `cache_bytes`.
    pub(crate) fn open(
        dir: &Path,
        segment_bytes: u32,
        cache_bytes: u64,
        lock: Option<Arc<Lock>>,
    ) -> Result<Blocks, StoreError> {
        let (core, checkpoint) = open::open(dir, segment_bytes, cache_bytes, lock)?;
        let core = Arc::new(core);

        let (jobs, job_queue) = mpsc::channel(QUEUE_CAPACITY);
        let (syncs, sync_queue) = mpsc::channel(QUEUE_CAPACITY);
        let start = |name: &str, run: Box<dyn FnOnce() + Send>| {
            thread::Builder::new()
                .name(name.into())
                .spawn(run)
                .map_err(StoreError::io("starting a block store thread"))
        };

        let writer = Writer::new(Arc::clone(&core), checkpoint);
        let syncer = Arc::clone(&core);
        let checkpoints = jobs.clone();
        let (compacts, requests) = mpsc::channel(compact::MAX_REQUESTS);
        let compactor = Compactor::new(Arc::clone(&core), jobs.clone(), syncs.clone());

        let mut inner = Inner {
            core,
            jobs: Some(jobs),
            syncs: Some(syncs),
            compacts: Some(compacts),
            threads: Vec::new(),
        };
        inner.threads.push(start(
            "blocks-write",
            Box::new(move || writer.run(job_queue)),
        )?);
        inner.threads.push(start(
            "blocks-sync",
            Box::new(move || writer::run_syncer(&syncer, sync_queue, &checkpoints)),
        )?);
        inner.threads.push(start(
            "blocks-compact",
            Box::new(move || compactor.run(requests)),
        )?);

        let blocks = Blocks {
            inner: Arc::new(inner),
        };
        // Syncs writes that survived a crash.
        if !blocks.inner.core.is_synced() {
            blocks.begin_sync();
        }
        blocks.tidy();
        Ok(blocks)
    }

    /// Stores blocks: readable on return, durable only after [`Blocks::sync`]. Existing blocks cost
    /// an index look-up; identity blocks are not stored. On a full disk some of the blocks may have
    /// been stored; beyond the storage limit, none.
    pub async fn put(&self, blocks: Vec<NewBlock>) -> Result<(), StoreError> {
        self.begin_put(blocks).await?.await
    }

    /// As [`Blocks::put`], in two steps: the blocks are queued when this returns, and stored when
    /// the returned future resolves. Do not delay the first step: a caller that waits for the queue
    /// blocks the callers behind it.
    pub async fn begin_put(
        &self,
        blocks: Vec<NewBlock>,
    ) -> Result<impl Future<Output = Result<(), StoreError>> + Send + use<>, StoreError> {
        let blocks = self.admitted(blocks).await?;
        let stored = if blocks.is_empty() {
            self.inner.core.healthy()?;
            None
        } else {
            Some(self.begin(|reply| Job::Put(blocks, reply)).await?)
        };

        Ok(async move {
            match stored {
                Some(stored) => stored.await.map_err(|_| StoreError::Closed)?,
                None => Ok(()),
            }
        })
    }

    /// As [`Blocks::put`], for blocks from other peers. A long download is dropped from the page
    /// cache.
    pub async fn put_fetched(&self, blocks: Vec<NewBlock>) -> Result<(), StoreError> {
        self.inner
            .core
            .tiering
            .fetched
            .fetch_add(blocks.len() as u64, Ordering::Relaxed);

        let mut blocks = match self.disk_cache() {
            Some(cache) => cache.take_expected(blocks).await,
            None => blocks,
        };
        self.transit().take_expected(&mut blocks);
        if blocks.is_empty() {
            return Ok(());
        }

        let blocks = self.admitted(blocks).await?;
        self.put_new(blocks, Job::Fetched).await
    }

    /// The blocks that are not stored yet, if they fit within the storage limit.
    async fn admitted(&self, blocks: Vec<NewBlock>) -> Result<Vec<KeyedBlock>, StoreError> {
        if self.has_archive() {
            Box::pin(self.replace_doubtful(&blocks)).await?;
        }

        let blocks = self.inner.core.filter_missing(blocks);
        let more = blocks.iter().map(|keyed| disk_size(&keyed.new)).sum();
        if self.inner.core.admit(more).is_err() {
            self.request_space(more).await;
            // Another put may have taken the space.
            if self.free_bytes() < more {
                self.request_space(more).await;
            }
            self.wait_for_space(more).await?;
        }

        self.inner.core.generations().grow(more, self.limit());
        Ok(blocks)
    }

    /// As [`Blocks::put`], ignoring the storage limit: for the few blocks that removing others
    /// requires.
    pub async fn put_needed(&self, blocks: Vec<NewBlock>) -> Result<(), StoreError> {
        let blocks = self.inner.core.filter_missing(blocks);
        self.put_new(blocks, Job::Put).await
    }

    /// As [`Blocks::put_needed`], and may use the disk's reserved space. For directory blocks that
    /// replace ones with more entries.
    pub async fn put_replacements(&self, blocks: Vec<NewBlock>) -> Result<(), StoreError> {
        self.put_new(self.inner.core.filter_missing(blocks), Job::Replacement)
            .await
    }

    async fn put_new(
        &self,
        blocks: Vec<KeyedBlock>,
        job: fn(Vec<KeyedBlock>, writer::Reply) -> Job,
    ) -> Result<(), StoreError> {
        if blocks.is_empty() {
            return self.inner.core.healthy();
        }
        self.job(|reply| job(blocks, reply)).await
    }

    /// Makes every earlier put and removal durable. Concurrent callers share one sync.
    pub async fn sync(&self) -> Result<(), StoreError> {
        if self.inner.core.is_synced() {
            return self.inner.core.healthy();
        }

        let (reply, wait) = oneshot::channel();
        let syncs = self.inner.syncs.as_ref().ok_or(StoreError::Closed)?;
        syncs.send(reply).await.map_err(|_| StoreError::Closed)?;
        wait.await.map_err(|_| StoreError::Closed)?
    }

    /// Starts a sync without waiting, to leave less to do for [`Blocks::sync`], which also reports
    /// its errors.
    pub fn begin_sync(&self) {
        if let Some(syncs) = &self.inner.syncs {
            // A full queue means that enough syncs are pending.
            let _ = syncs.try_send(oneshot::channel().0);
        }
    }

    /// The block's data, verified by checksum. A damaged block counts as missing. An archived block
    /// is downloaded and hashed, and its damage is an error.
    pub async fn get(&self, cid: &Cid) -> Result<Option<Bytes>, StoreError> {
        if let Some(data) = identity(cid) {
            return Ok(Some(Bytes::copy_from_slice(data)));
        }

        match self.inner.core.read(&cid.hash().to_bytes(), true).await? {
            Some((_, location)) if location.is_stub() => self.get_archived(cid).await,
            found => Ok(found.map(|(record, _)| record.data.clone())),
        }
    }

    /// The block's data if it is in the page cache. For scans that read many blocks once: the block
    /// cache is left as it is. `None` does not mean that the block is missing.
    pub fn at_hand(&self, cid: &Cid) -> Option<Bytes> {
        self.inner.core.at_hand(&cid.hash().to_bytes())
    }

    /// As [`Blocks::get`], bypassing the block cache.
    pub async fn get_anew(&self, cid: &Cid) -> Result<Option<Bytes>, StoreError> {
        let key = self.inner.core.index().key(&cid.hash().to_bytes());
        self.inner.core.cache.remove([&key]);

        if self.is_archived(cid) {
            return Ok(self.load(cid).await?.map(|found| found.block.into_data()));
        }
        self.get(cid).await
    }

    /// Whether the block is stored.
    pub async fn has(&self, cid: &Cid) -> Result<bool, StoreError> {
        Ok(self.size(cid).await?.is_some())
    }

    /// The block's size, in bytes.
    pub async fn size(&self, cid: &Cid) -> Result<Option<u32>, StoreError> {
        if let Some(data) = identity(cid) {
            return Ok(Some(data.len() as u32));
        }

        let index = self.inner.core.index();
        Ok(index
            .intact(&index.key(&cid.hash().to_bytes()))
            .map(|location| location.size()))
    }

    /// The block's links, as passed to [`Blocks::put`]. `None` if the block is missing or was put
    /// under another codec: the caller then has to decode its data. Raw blocks have no links.
    pub async fn links(&self, cid: &Cid) -> Result<Option<Vec<Cid>>, StoreError> {
        if Codec::from(cid.codec()) == Codec::Raw {
            return Ok(self.has(cid).await?.then(Vec::new));
        }
        if identity(cid).is_some() {
            return Ok(None);
        }

        let found = self.inner.core.read(&cid.hash().to_bytes(), false).await?;
        let found = found.filter(|(record, at)| {
            record.cid.codec() == cid.codec() && !(at.is_stub() && self.is_broken(cid))
        });
        heavy::step(found.as_ref().map_or(0, |(record, _)| record.meta.len())).await;
        Ok(found.and_then(|(record, _)| record::meta_links(&record.meta)))
    }

    /// Removes blocks and ignores missing ones. Durable after [`Blocks::sync`].
    pub async fn remove(&self, cids: Vec<Cid>) -> Result<(), StoreError> {
        self.job(|reply| Job::Remove(cids, reply)).await
    }

    /// The current generation, for [`Blocks::removed_since`].
    pub fn removal_generation(&self) -> RemovalGeneration {
        RemovalGeneration(self.inner.core.removed.load(Ordering::Acquire))
    }

    /// Whether blocks were removed since `generation`, or are being removed now.
    pub fn removed_since(&self, generation: RemovalGeneration) -> bool {
        self.inner.core.removing.load(Ordering::Acquire) != generation.0
    }

    /// Compacts segments with at least `least` percent garbage: their live records are copied and
    /// synced before the file is removed. Reads and writes continue meanwhile; dropping the future
    /// cancels it.
    pub async fn compact(&self, least: u8) -> Result<Compacted, StoreError> {
        let (reply, wait) = oneshot::channel();
        let compacts = self.inner.compacts.as_ref().ok_or(StoreError::Closed)?;
        let request = compact::CompactRequest {
            min_percent: least,
            reply: Some(reply),
        };

        compacts
            .send(request)
            .await
            .map_err(|_| StoreError::Closed)?;
        wait.await.map_err(|_| StoreError::Closed)?
    }

    /// Compacts segments with at least [`TIDY_PERCENT`] garbage in the background. Call it after
    /// removals; opening the store does it too.
    pub fn tidy(&self) {
        if self.inner.core.worth_tidying()
            && let Some(compacts) = &self.inner.compacts
        {
            // A full queue means that a compaction is pending.
            let _ = compacts.try_send(compact::CompactRequest {
                min_percent: TIDY_PERCENT,
                reply: None,
            });
        }
    }

    /// Sizes of the store.
    pub fn stat(&self) -> BlockStat {
        self.inner.core.index().stat()
    }

    /// Storage limit in bytes; `None` = unlimited.
    pub fn limit(&self) -> Option<u64> {
        Some(self.inner.core.limit.load(Ordering::Relaxed)).filter(|limit| *limit < u64::MAX)
    }

    /// Limits the bytes of the segment files: a put beyond the limit fails, and one beyond the
    /// watermark wakes [`Blocks::crossed`]. `None` removes the limit.
    pub fn set_limit(&self, limit: Option<u64>, watermark_percent: u8) {
        let watermark =
            limit.map(|limit| (u128::from(limit) * u128::from(watermark_percent) / 100) as u64);

        let core = &self.inner.core;
        core.limit
            .store(limit.unwrap_or(u64::MAX), Ordering::Relaxed);
        core.watermark
            .store(watermark.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Bytes above which garbage should be collected.
    pub fn watermark(&self) -> u64 {
        self.inner.core.watermark.load(Ordering::Relaxed)
    }

    /// Waits until a put exceeds the watermark, even if the put is refused. Returns the size of the
    /// store including that put, in bytes.
    pub async fn crossed(&self) -> u64 {
        self.inner.core.crossed.notified().await;
        self.inner.core.demand.load(Ordering::Relaxed)
    }

    /// Waits until a block is found to be damaged. Supports only one caller, which is also notified
    /// of damage found between its calls.
    pub async fn found_damage(&self) {
        self.inner.core.dropped.notified().await;
    }

    /// Statistics of the block cache.
    pub fn cache_stat(&self) -> CacheStat {
        self.inner.core.cache.stat()
    }

    /// About `limit` CIDs from `from` on, and the cursor of the next page (`None` at the end).
    /// Pages before the end may be empty; blocks put or removed meanwhile may or may not be listed.
    pub async fn list(
        &self,
        from: Option<Cursor>,
        limit: usize,
    ) -> Result<(Vec<Cid>, Option<Cursor>), StoreError> {
        let core = Arc::clone(&self.inner.core);
        let task = ipfs_kit_base::spawn_blocking(move || {
            visit::list(&core, from.unwrap_or_default(), limit)
        });
        task.await
            .map_err(|_| StoreError::Closed)?
            .map_err(StoreError::io("listing blocks"))
    }

    /// The cursor from which [`Blocks::list`] returns the blocks that are put from now on.
    pub fn end(&self) -> Cursor {
        let index = self.inner.core.index();
        let last = index.segments.last_key_value();
        last.map_or_else(Cursor::default, |(segment, info)| Cursor {
            segment: *segment,
            offset: info.len as u32,
        })
    }

    /// CIDs of newly stored blocks, in batches. A receiver that lags loses the oldest batches and
    /// gets an error.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<[Cid]>> {
        self.inner.core.events.subscribe()
    }

    /// Reads and hashes every block. Damaged blocks count as missing afterwards. Dropping the
    /// future stops the work.
    pub async fn verify(&self) -> Result<VerifyReport, StoreError> {
        self.verify_counted(Arc::default()).await
    }

    /// As [`Blocks::verify`], adding the number of blocks checked so far to `counted`.
    pub async fn verify_counted(
        &self,
        counted: Arc<AtomicU64>,
    ) -> Result<VerifyReport, StoreError> {
        let core = Arc::clone(&self.inner.core);
        let stop = CancellationToken::new();
        let _stop_on_drop = stop.clone().drop_guard();

        let task = ipfs_kit_base::spawn_blocking(move || visit::verify(&core, &counted, &stop));
        task.await
            .map_err(|_| StoreError::Closed)?
            .map_err(StoreError::io("verifying blocks"))
    }

    /// Checks the heads and checkpoints of all segments and rewrites damaged checkpoints. Blocking.
    pub(crate) fn check_checkpoints(&self) -> Result<Vec<Fault>, StoreError> {
        visit::check_checkpoints(&self.inner.core)
            .map_err(StoreError::io("checking the block files"))
    }

    /// Whether segments are retained because the disk returned I/O errors for parts of them.
    pub fn has_unread(&self) -> bool {
        self.inner
            .core
            .index()
            .segments
            .values()
            .any(|info| info.unreadable == index::Unreadable::Retained)
    }

    /// Allows the removal of segments that are retained because of I/O errors.
    pub fn give_up_unread(&self) {
        self.inner.core.abandon_unreadable();
        self.tidy();
    }

    /// Writes tombstones for blocks that are missing because of damage. Durable after
    /// [`Blocks::sync`].
    pub async fn forget(&self, cids: Vec<Cid>) -> Result<(), StoreError> {
        let tombstones = cids
            .iter()
            .map(|cid| MovedRecord::Tombstone {
                hash: cid.hash().to_bytes(),
            })
            .collect();
        self.job(|reply| Job::Move(tombstones, reply)).await
    }

    /// Stops reporting the damage at this position, after [`Blocks::forget`].
    pub fn resolve_damage(&self, segment: u32, offset: u64) {
        self.inner.core.resolve_damage((segment, offset));
    }

    /// The number of blocks that were found damaged since the opening and are not repaired.
    pub fn damaged_since_opening(&self) -> usize {
        self.inner.core.later_damage.lock().len()
    }

    /// Blocks lost to damage, found at or after the opening; with their CIDs (as raw blocks) where
    /// these are known.
    pub async fn lost(&self) -> Result<Vec<Damage>, StoreError> {
        let core = Arc::clone(&self.inner.core);
        ipfs_kit_base::spawn_blocking(move || visit::lost(&core))
            .await
            .map_err(|_| StoreError::Closed)
    }

    /// Damage found when the store was opened.
    pub fn damage(&self) -> &[Damage] {
        &self.inner.core.damage
    }

    /// Makes everything durable and updates the checkpoint, so that the next opening is fast.
    pub(crate) async fn flush(&self) -> Result<(), StoreError> {
        self.job(Job::Flush).await
    }

    /// Runs a job on the writing thread, and waits for its result.
    async fn job(&self, job: impl FnOnce(Reply) -> Job) -> Result<(), StoreError> {
        self.begin(job)
            .await?
            .await
            .map_err(|_| StoreError::Closed)?
    }

    /// Queues a job; returns the receiver of its result.
    async fn begin(
        &self,
        job: impl FnOnce(Reply) -> Job,
    ) -> Result<oneshot::Receiver<Result<(), StoreError>>, StoreError> {
        let (reply, wait) = oneshot::channel();
        let jobs = self.inner.jobs.as_ref().ok_or(StoreError::Closed)?;
        jobs.send(job(reply))
            .await
            .map_err(|_| StoreError::Closed)?;
        Ok(wait)
    }
}

/// Approximate size of a block's record, in bytes.
fn disk_size(new: &NewBlock) -> u64 {
    /// Approximate size of a CID with its length prefix.
    const CID_BYTES: usize = 44;

    (record::RECORD_BYTES + new.block.data().len() + CID_BYTES * (new.links.len() + 1)) as u64
}

/// The data inside an identity CID.
fn identity(cid: &Cid) -> Option<&[u8]> {
    (cid.hash().code() == 0).then(|| cid.hash().digest())
}
