//! State shared by readers and the writing threads: the index, open files, and reading of records.

use std::{
    collections::HashSet,
    fs::{File, OpenOptions},
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use lru::LruCache;
use parking_lot::{Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustix::io::Errno;
use tokio::sync::{Notify, broadcast, mpsc};

use ipfs_kit_base::{Cid, Codec, cid::Multihash, platform};

use super::{
    Damage, NewBlock, SpaceRequest,
    damage_signal::DamageSignal,
    index::{Index, SegmentInfo, Unreadable},
    locations::{BlockKey, Location},
    marks::Generations,
    record::{self, CheckedRecord, RECORD_BYTES},
    scan::read_at,
    tiering::Tiering,
    writer::KeyedBlock,
};
use crate::{StoreError, cache::Cache, files::Lock};

/// Segment files kept open for reading (LRU).
const OPEN_FILES: NonZeroUsize = NonZeroUsize::new(128).expect("128 is not 0");
/// Largest block in the block cache, in bytes: nodes and shards, which lead to all other blocks.
/// Larger ones are as fast from the page cache, and would evict these.
pub(super) const CACHED_BYTES: u32 = 64 << 10;
/// Maximum number of entries in [`Core::later_damage`].
const MAX_LATER_DAMAGE: usize = 10_000;
/// Batches of CIDs that a subscriber may lag behind.
const EVENT_BACKLOG: usize = if cfg!(test) { 16 } else { 256 };
/// How often a block's location is looked up for one operation. Compaction may move the block
/// between the lookup and its use, but not this often.
pub(super) const MAX_LOOKUP_ATTEMPTS: usize = 8;

/// The segment that is appended to.
pub(super) struct ActiveSegment {
    pub segment: u32,
    pub end: u64,
    pub file: Arc<File>,
}

/// Markers that run beside a collection, for roots that are added meanwhile.
#[derive(Default)]
pub(super) struct ConcurrentMarkers {
    /// Whether a marker may start: marks are cleared, and the collection has not ended.
    pub open: bool,
    /// Markers still running.
    pub count: usize,
    /// Whether any marker has started during this collection.
    pub has_any_begun: bool,
}

/// The state of an open block store.
pub(super) struct Core {
    pub dir: PathBuf,
    pub segment_bytes: u64,
    /// Small blocks that were read recently.
    pub cache: Cache<BlockKey, Arc<CheckedRecord>>,
    pub tiering: Tiering,
    index: RwLock<Index>,
    files: Mutex<LruCache<u32, Arc<File>>>,
    pub active: Mutex<ActiveSegment>,
    /// Bytes appended by this process.
    pub written: AtomicU64,
    /// The part of `written` that is durable.
    pub synced: AtomicU64,
    /// Segment and offset up to which everything is durable.
    pub synced_at: Mutex<(u32, u64)>,
    /// Held until a failed sync has poisoned the store: the kernel reports a write error only once.
    pub syncing: Mutex<()>,
    /// The failure after which the store refuses writes.
    poison: OnceLock<String>,
    /// Limit for the bytes of segment files; `u64::MAX` if there is none.
    pub limit: AtomicU64,
    /// Number of removal jobs started. Every job that removes blocks increments this first: exports
    /// rely on it.
    pub removing: AtomicU64,
    /// Number of removal jobs that have taken effect.
    pub removed: AtomicU64,
    /// Bytes of segment files above which garbage should be collected; `u64::MAX` without a limit.
    pub watermark: AtomicU64,
    /// Notified when a put exceeds the watermark.
    pub crossed: Notify,
    /// Where a put asks for space before it is refused.
    pub reclaimer: OnceLock<mpsc::Sender<SpaceRequest>>,
    /// The size of the store, in bytes, including the latest put that exceeded the watermark.
    pub demand: AtomicU64,
    /// The store is closing: work that can wait for the next start is skipped.
    pub closing: AtomicBool,
    generations: Mutex<Generations>,
    /// A garbage collection is running.
    pub collecting: AtomicBool,
    pub markers: Mutex<ConcurrentMarkers>,
    /// Notified when a concurrent marker ends.
    pub marker_ended: Condvar,
    /// CIDs of newly stored blocks.
    pub events: broadcast::Sender<Arc<[Cid]>>,
    /// Damage found while the store was opened.
    pub damage: Vec<Damage>,
    /// Damage found since the store was opened.
    pub later_damage: Mutex<Vec<Damage>>,
    /// Segments and offsets of [`Core::damage`] whose blocks were removed or replaced since.
    resolved: Mutex<HashSet<(u32, u64)>>,
    /// A damaged block was dropped from the index.
    pub dropped: DamageSignal,
    // Whether the filesystem supports preadv2 with RWF_NOWAIT.
    nowait: AtomicBool,
    // Keeps the repo locked while the store is open.
    _lock: Option<Arc<Lock>>,
}

/// Path of a segment file.
pub(super) fn segment_path(dir: &Path, segment: u32) -> PathBuf {
    dir.join(format!("{segment:08}.seg"))
}

/// Path of a segment's checkpoint.
pub(super) fn checkpoint_path(dir: &Path, segment: u32) -> PathBuf {
    dir.join(format!("{segment:08}.idx"))
}

impl Core {
    pub(super) fn new(
        dir: &Path,
        segment_bytes: u64,
        cache_bytes: u64,
        index: Index,
        active: ActiveSegment,
        damage: Vec<Damage>,
        lock: Option<Arc<Lock>>,
    ) -> Core {
        Core {
            dir: dir.into(),
            segment_bytes,
            cache: Cache::new(cache_bytes),
            tiering: Tiering::default(),
            index: RwLock::new(index),
            files: Mutex::new(LruCache::new(OPEN_FILES)),
            synced_at: Mutex::new((active.segment, active.end)),
            active: Mutex::new(active),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            syncing: Mutex::default(),
            poison: OnceLock::new(),
            limit: AtomicU64::new(u64::MAX),
            removing: AtomicU64::new(0),
            removed: AtomicU64::new(0),
            watermark: AtomicU64::new(u64::MAX),
            crossed: Notify::new(),
            reclaimer: OnceLock::new(),
            demand: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            generations: Mutex::default(),
            collecting: AtomicBool::new(false),
            markers: Mutex::default(),
            marker_ended: Condvar::new(),
            events: broadcast::channel(EVENT_BACKLOG).0,
            damage,
            later_damage: Mutex::default(),
            resolved: Mutex::default(),
            dropped: DamageSignal::default(),
            nowait: AtomicBool::new(true),
            _lock: lock,
        }
    }

    pub(super) fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read()
    }

    pub(super) fn index_mut(&self) -> RwLockWriteGuard<'_, Index> {
        self.index.write()
    }

    pub(super) fn active(&self) -> MutexGuard<'_, ActiveSegment> {
        self.active.lock()
    }

    /// Generations of puts and claims. Lock the index first to mark a block with one.
    pub(super) fn generations(&self) -> MutexGuard<'_, Generations> {
        self.generations.lock()
    }

    /// Finds a block and protects it from garbage collection, as a put does.
    pub(super) fn claim(&self, key: &BlockKey) -> Option<Location> {
        let index = self.index();
        let now = self.generations().touch(1);
        index.claim(key, now)
    }

    /// Filters out blocks that are stored already, and protects those from garbage collection.
    pub(super) fn filter_missing(&self, blocks: Vec<NewBlock>) -> Vec<KeyedBlock> {
        let index = self.index();
        let now = self.generations().touch(blocks.len());

        let keyed = blocks
            .into_iter()
            .filter(|new| new.block.cid().hash().code() != 0)
            .map(|new| {
                let hash = new.block.cid().hash().to_bytes();
                KeyedBlock {
                    key: index.key(&hash),
                    hash,
                    new,
                }
            });
        keyed
            .filter(|keyed| index.claim(&keyed.key, now).is_none())
            .collect()
    }

    /// Checks `more` bytes of new blocks against the limit and the watermark.
    pub(super) fn admit(&self, more: u64) -> Result<(), StoreError> {
        let limit = self.limit.load(Ordering::Relaxed);
        let watermark = self.watermark.load(Ordering::Relaxed);
        if limit.min(watermark) == u64::MAX {
            return Ok(());
        }

        let used = self.index().disk_bytes();
        let demand = used.saturating_add(more);
        if demand > watermark {
            self.demand.store(demand, Ordering::Relaxed);
            self.crossed.notify_one();
            self.tiering.pressure.notify_one();
        }

        if demand > limit {
            Err(StoreError::Limit { used, more, limit })
        } else {
            Ok(())
        }
    }

    /// Stops writing until the next start; the first reason is kept.
    pub(super) fn poison(&self, reason: &dyn std::fmt::Display) {
        error!(%reason, "the block store is read-only until the next start");
        let _ = self.poison.set(reason.to_string());
    }

    /// Fails if the store is poisoned.
    pub(super) fn healthy(&self) -> Result<(), StoreError> {
        match self.poison.get() {
            None => Ok(()),
            Some(reason) => Err(StoreError::Poisoned {
                reason: reason.clone(),
            }),
        }
    }

    /// Whether everything appended so far is durable.
    pub(super) fn is_synced(&self) -> bool {
        // Appended bytes are added to `written` before they are readable.
        self.synced.load(Ordering::Acquire) >= self.written.load(Ordering::Acquire)
    }

    /// A segment's file, opened if needed; `None` if it was removed.
    pub(super) fn file(&self, segment: u32) -> io::Result<Option<Arc<File>>> {
        let mut files = self.files.lock();
        if let Some(file) = files.get(&segment) {
            return Ok(Some(Arc::clone(file)));
        }

        match OpenOptions::new()
            .read(true)
            .open(segment_path(&self.dir, segment))
        {
            Ok(file) => {
                let file = Arc::new(file);
                files.put(segment, Arc::clone(&file));
                Ok(Some(file))
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Drops a removed segment from the index and the open files; true if a reader still has the
    /// file open.
    pub(super) fn forget(&self, segment: u32) -> bool {
        self.index_mut().segments.remove(&segment);
        let file = self.files.lock().pop(&segment);
        file.is_some_and(|file| Arc::into_inner(file).is_none())
    }

    /// Damage found at the opening that compaction has not removed.
    pub(super) fn damage_left(&self) -> Vec<Damage> {
        let index = self.index();
        // `check_checkpoints` reports damaged heads of indexed segments; one without a usable head
        // is not indexed.
        let remains = |damage: &&Damage| {
            if index.segments.contains_key(&damage.segment) {
                damage.offset > 0
            } else {
                segment_path(&self.dir, damage.segment).exists()
            }
        };

        let resolved = self.resolved.lock();
        self.damage
            .iter()
            .filter(remains)
            .filter(|d| !resolved.contains(&(d.segment, d.offset)))
            .cloned()
            .collect()
    }

    /// Stops reporting the damage of earlier copies of these blocks.
    pub(super) fn stored_again(&self, cids: impl Iterator<Item = Cid>) {
        let mut later_damage = self.later_damage.lock();
        if !later_damage.is_empty() {
            let stored: HashSet<Multihash> = cids.map(|cid| *cid.hash()).collect();
            later_damage.retain(|damage| damage.cid.is_none_or(|cid| !stored.contains(cid.hash())));
        }
    }

    /// Stops reporting the damage at a segment and offset.
    pub(super) fn resolve_damage(&self, at: (u32, u64)) {
        self.later_damage
            .lock()
            .retain(|d| (d.segment, d.offset) != at);
        self.resolved.lock().insert(at);
    }

    /// Reads from the page cache without waiting for the disk; true if all of `buffer` was filled.
    pub(super) fn read_cached(&self, file: &File, buffer: &mut [u8], at: u64) -> io::Result<bool> {
        if !self.nowait.load(Ordering::Relaxed) {
            return Ok(false);
        }

        let len = buffer.len();
        match platform::read_cached(file, buffer, at) {
            Ok(n) => Ok(n == len),
            Err(Errno::AGAIN | Errno::INTR) => Ok(false),
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {
                self.nowait.store(false, Ordering::Relaxed);
                Ok(false)
            }
            Err(e) => Err(e.into()),
        }
    }

    /// Reads a block's record. A damaged one is dropped from the index and counts as missing.
    ///
    /// Data in the page cache is read in place (about 30 µs for 256 KiB, less than a switch to
    /// another thread and back); only reads that need the disk go to a blocking thread.
    pub(super) async fn read(
        self: &Arc<Self>,
        hash: &[u8],
        with_data: bool,
    ) -> Result<Option<(Arc<CheckedRecord>, Location)>, StoreError> {
        self.read_for(hash, with_data, with_data).await
    }

    /// As [`Core::read`]. The read is counted and cached only if `is_use` is set.
    pub(super) async fn read_for(
        &self,
        hash: &[u8],
        with_data: bool,
        is_use: bool,
    ) -> Result<Option<(Arc<CheckedRecord>, Location)>, StoreError> {
        let io = StoreError::io("reading a block");

        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let Some((key, location, salt)) = self.locate(hash) else {
                return Ok(None);
            };
            let is_use = is_use && !location.is_stub();
            if is_use {
                self.tiering.touch(&key);
            }

            // The index comes first, so that the cache never returns removed blocks.
            let is_cacheable = is_use && location.data_len <= CACHED_BYTES;
            if is_cacheable
                && let Some(found) = self
                    .cache
                    .get(&key)
                    .filter(|found| found.cid.hash().to_bytes() == hash)
            {
                return Ok(Some((found, location)));
            }

            let Some(file) = self.file(location.segment).map_err(&io)? else {
                if self.index().get(&key) == Some(location) {
                    self.drop_damaged(&key, location, hash, "its segment file is missing");
                }
                continue;
            };

            let len = if with_data {
                location.total() as usize
            } else {
                RECORD_BYTES + location.meta_len as usize
            };
            let mut record = vec![0; len];
            if !self
                .read_cached(&file, &mut record, u64::from(location.offset))
                .map_err(&io)?
            {
                let task = ipfs_kit_base::spawn_blocking(move || {
                    let n = read_at(&file, &mut record, u64::from(location.offset))?;
                    record.truncate(n);
                    Ok(record)
                });
                record = task.await.map_err(|_| StoreError::Closed)?.map_err(&io)?;
            }

            match self.checked(record.into(), location, salt, hash, with_data) {
                Ok(checked) => {
                    let checked = Arc::new(checked);
                    self.tiering
                        .disk_hits
                        .fetch_add(is_use.into(), Ordering::Relaxed);
                    if is_cacheable {
                        self.cache.put(key, Arc::clone(&checked), len);
                    }
                    return Ok(Some((checked, location)));
                }
                Err(reason) => self.drop_damaged(&key, location, hash, reason),
            }
        }
        Ok(None)
    }

    /// A block's data if it is in the page cache. The block cache is neither read nor changed.
    pub(super) fn at_hand(&self, hash: &[u8]) -> Option<Bytes> {
        let (_, location, salt) = self
            .locate(hash)
            .filter(|(_, location, _)| !location.is_stub())?;
        let file = self.file(location.segment).ok()??;

        let mut record = vec![0; location.total() as usize];
        let is_cached = self
            .read_cached(&file, &mut record, u64::from(location.offset))
            .ok()?;
        if !is_cached {
            return None;
        }

        // Damage is left for `read` to report.
        self.checked(record.into(), location, salt, hash, true)
            .ok()
            .map(|found| found.data)
    }

    /// A block's location and the salt of its segment.
    fn locate(&self, hash: &[u8]) -> Option<(BlockKey, Location, u64)> {
        let index = self.index();
        let key = index.key(hash);
        let location = index.get(&key)?;
        Some((key, location, index.segments.get(&location.segment)?.salt))
    }

    /// Checks that a record is valid and holds the block `hash`.
    pub(super) fn checked(
        &self,
        record: Bytes,
        location: Location,
        salt: u64,
        hash: &[u8],
        with_data: bool,
    ) -> Result<CheckedRecord, &'static str> {
        let checked = record::check(&record, salt, with_data)?;
        let is_expected = checked.cid.hash().to_bytes() == hash
            && checked.meta.len() == location.meta_len as usize;
        if is_expected {
            Ok(checked)
        } else {
            Err("another block is stored there")
        }
    }

    /// Retains a segment that the disk cannot read completely; false if it was abandoned and has no
    /// live blocks.
    pub(super) fn retain_unreadable(&self, segment: u32) -> bool {
        let mut index = self.index_mut();
        let is_abandoned =
            |info: &&mut SegmentInfo| info.unreadable == Unreadable::Abandoned && info.live == 0;
        let Some(info) = index
            .segments
            .get_mut(&segment)
            .filter(|info| !is_abandoned(info))
        else {
            return false;
        };

        if info.unreadable != Unreadable::Retained {
            info.unreadable = Unreadable::Retained;
            warn!(
                segment,
                "failed to read parts of a segment from the disk; keeping its file"
            );
        }
        true
    }

    /// Allows the removal of segments that the disk cannot read completely.
    pub(super) fn abandon_unreadable(&self) {
        let mut index = self.index_mut();
        let retained = index
            .segments
            .values_mut()
            .filter(|info| info.unreadable == Unreadable::Retained);
        retained.for_each(|info| info.unreadable = Unreadable::Abandoned);
        self.later_damage.lock().clear();
    }

    /// Records a block that is damaged or cannot be read at present.
    pub(super) fn remember_damage(&self, location: Location, hash: &[u8], reason: &str) {
        let cid = Multihash::from_bytes(hash)
            .ok()
            .map(|hash| Cid::new_v1(Codec::Raw.code(), hash));

        let mut later_damage = self.later_damage.lock();
        let at = (location.segment, u64::from(location.offset));
        if later_damage.len() < MAX_LATER_DAMAGE
            && !later_damage
                .iter()
                .any(|damage| (damage.segment, damage.offset) == at)
        {
            later_damage.push(Damage::new(
                location.segment,
                location.offset.into(),
                cid,
                reason,
            ));
        }
    }

    /// Drops an unreadable block from the index, so that it can be fetched and stored again. `hash`
    /// is its multihash, or empty if unknown.
    pub(super) fn drop_damaged(
        &self,
        key: &BlockKey,
        location: Location,
        hash: &[u8],
        reason: &str,
    ) {
        if self.index_mut().remove_at(key, location) {
            self.remember_damage(location, hash, reason);
            self.dropped.notify_one();
            warn!(
                segment = location.segment,
                offset = location.offset,
                reason,
                "a stored block is damaged"
            );
        }
    }
}
