//! Garbage collection, mark and sweep: removes blocks that no root reaches and that are not new.
//!
//! Everything here blocks, in short steps that release the index and the writing thread in between.
//! Marks are part of the index: a collection needs memory only for pending blocks and locations of
//! unreachable ones.

use std::{
    collections::HashSet,
    mem,
    sync::{Arc, atomic::Ordering},
};

use cid::Version;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};

use ipfs_kit_base::{Cid, Codec};

use super::{
    Blocks,
    core::{ConcurrentMarkers, Core, MAX_LOOKUP_ATTEMPTS},
    index::{Index, SHARDS},
    locations::{BlockKey, Location},
    marks::{self, LinkCodec, YoungGenerations},
    record::{self, RECORD_BYTES, RecordHead, RecordKind},
    scan::{Window, read_at},
    writer::Job,
};
use crate::StoreError;

/// Unreachable blocks that one job removes: a concurrent put waits for no more than that.
pub const SLICE: usize = 512;
/// Read size while CIDs of unreachable blocks are read, in bytes.
const READ_BYTES: usize = 16 << 10;
/// Length of the meta part of a CIDv0 block without links: its record need not be read.
const V0_LEAF_META_BYTES: u32 = 2 + 34 + 4;

/// Protects blocks that are put or claimed from garbage collection until it is dropped. See
/// [`Blocks::adding`].
#[must_use]
pub struct AddGuard {
    core: Arc<Core>,
    generation: u64,
}

impl Drop for AddGuard {
    fn drop(&mut self) {
        self.core.generations().leave(self.generation);
    }
}

/// An unreachable block, for the writing thread to remove.
pub(super) struct UnreachableBlock {
    pub key: BlockKey,
    pub location: Location,
    pub hash: Vec<u8>,
    pub cid: Cid,
    /// The codec with which the block was stored, or by which the caller named it.
    codec: u64,
}

/// Collects the CIDs of blocks that a job removed.
pub(super) type RemovedCids = Arc<Mutex<Vec<Cid>>>;

/// Result of [`Marker::walk`].
#[derive(Debug, PartialEq, Eq)]
pub enum MarkStep {
    /// Everything reachable is marked.
    End,
    /// More blocks are pending; call it again.
    More,
    /// The caller has to decode this block's links and mark them: it is stored under another codec,
    /// is an identity CID, or is in DAG-JOSE.
    Unread(Cid),
    /// This block, which may have links, is missing or damaged.
    Missing(Cid),
}

impl Blocks {
    /// Protects blocks that are put or claimed from garbage collection while the guard is held.
    /// Hold it from before the first block of a DAG until its root is pinned.
    pub fn adding(&self) -> AddGuard {
        let core = Arc::clone(&self.inner.core);
        let generation = {
            let mut generations = core.generations();
            generations.enter(core.collecting.load(Ordering::SeqCst))
        };
        AddGuard { core, generation }
    }

    /// Whether any guard of [`Blocks::adding`] is held.
    pub fn is_adding(&self) -> bool {
        self.inner.core.generations().is_adding()
    }

    /// The size in bytes of a stored block, which is then protected like a newly put one.
    pub fn claim(&self, cid: &Cid) -> Option<u32> {
        if cid.hash().code() == 0 {
            return Some(cid.hash().digest().len() as u32);
        }

        let key = self.inner.core.index().key(&cid.hash().to_bytes());
        self.inner.core.claim(&key).map(|location| location.size())
    }

    /// As [`Blocks::claim`], for many blocks, and only for those that the index alone shows to have
    /// no links.
    pub fn claim_leaves<'a>(&self, cids: impl IntoIterator<Item = &'a Cid>) -> Vec<Option<u32>> {
        let index = self.inner.core.index();
        let keyed = cids.into_iter().map(|cid| {
            let hash = cid.hash().to_bytes();
            (index.key(&hash), cid, hash.len())
        });
        let keyed: Vec<_> = keyed.collect();

        let now = self.inner.core.generations().touch(keyed.len());
        let claim = |(key, cid, hash_len): (BlockKey, &Cid, usize)| {
            let location = index.claim(&key, now)?;
            let leaf = match Codec::from(cid.codec()) {
                Codec::Raw => true,
                Codec::DagPb => record::is_plain_leaf(location.meta_len, hash_len),
                _ => false,
            };
            leaf.then_some(location.size())
        };
        keyed.into_iter().map(claim).collect()
    }

    /// Starts a collection; an error if one is running. Blocks that are put or claimed from now on
    /// are protected.
    pub fn collect(&self) -> Result<Collection, StoreError> {
        let core = Arc::clone(&self.inner.core);
        core.healthy()?;
        let jobs = self.inner.jobs.clone().ok_or(StoreError::Closed)?;
        if core.collecting.swap(true, Ordering::SeqCst) {
            return Err(StoreError::Invalid {
                what: "a second garbage collection".into(),
                reason: "one is already running; wait for it to finish".into(),
            });
        }

        // A marker left from the last collection would set marks that are cleared here.
        drop(core.wait_for_markers());
        let young = {
            // The lock keeps blocks from being marked with the new generation before it is young.
            let _index = core.index_mut();
            core.generations().advance()
        };
        for shard in 0..SHARDS {
            core.index().clear_marks(shard, young);
        }

        let mut markers = core.markers.lock();
        markers.open = true;
        markers.has_any_begun = false;
        drop(markers);

        Ok(Collection {
            marker: Marker::new(Arc::clone(&core), false),
            core,
            jobs,
            young,
        })
    }

    /// A marker for a root that is added to existing blocks during a collection; `None` if none is
    /// running, or if it has not read the roots yet. Store the root before calling this.
    pub fn marker(&self) -> Option<Marker> {
        let core = &self.inner.core;
        let mut markers = core.markers.lock();
        if !markers.open {
            return None;
        }

        markers.count += 1;
        markers.has_any_begun = true;
        Some(Marker::new(Arc::clone(core), true))
    }
}

impl Core {
    /// Waits until all concurrent markers have ended.
    fn wait_for_markers(&self) -> MutexGuard<'_, ConcurrentMarkers> {
        let mut markers = self.markers.lock();
        self.marker_ended
            .wait_while(&mut markers, |markers| markers.count > 0);
        markers
    }
}

/// The codec of signed blocks, whose recorded links omit their payload.
const DAG_JOSE: u64 = 0x85;

/// A marked block whose links are not followed yet.
struct PendingBlock {
    key: BlockKey,
    cid: Cid,
}

/// The mark phase: marks everything reachable from the given roots.
pub struct Marker {
    core: Arc<Core>,
    pending: Vec<PendingBlock>,
    /// Results that [`Marker::walk`] has yet to return.
    reports: Vec<MarkStep>,
    /// Walked blocks that marks cannot record: those stored under another codec or with
    /// [`LinkCodec::Other`], and all blocks of a concurrent marker, on which no other may rely
    /// before its walk is complete.
    walked: HashSet<Cid>,
    /// Whether this marker runs concurrently with the collection's own marker.
    concurrent: bool,
    /// Whether a raw block was missing. It has no links, so the walk does not report it.
    pub lacks_leaves: bool,
}

impl Drop for Marker {
    fn drop(&mut self) {
        if self.concurrent {
            self.core.markers.lock().count -= 1;
            self.core.marker_ended.notify_all();
        }
    }
}

impl AsMut<Marker> for Marker {
    fn as_mut(&mut self) -> &mut Marker {
        self
    }
}

impl Marker {
    fn new(core: Arc<Core>, concurrent: bool) -> Self {
        Marker {
            core,
            pending: Vec::new(),
            reports: Vec::new(),
            walked: HashSet::new(),
            concurrent,
            lacks_leaves: false,
        }
    }

    /// Marks a block but nothing below it.
    pub fn keep_alone(&mut self, cid: &Cid) {
        let index = self.core.index();
        let _ = index.mark(&index.key(&cid.hash().to_bytes()), marks::marked);
    }

    /// Whether a stored block is marked.
    pub fn keeps(&self, cid: &Cid) -> bool {
        let index = self.core.index();
        index
            .mark(&index.key(&cid.hash().to_bytes()), |old| old)
            .is_some_and(|(_, marks)| marks::is_marked(marks))
    }

    /// Whether a stored block and everything below it are known to be marked. A hold on the block's
    /// raw CID marks only the block itself.
    pub fn keeps_all_below(&self, cid: &Cid) -> bool {
        let index = self.core.index();
        let Some((location, marks)) = index.mark(&index.key(&cid.hash().to_bytes()), |old| old)
        else {
            return false;
        };

        let is_leaf = cid.codec() == Codec::Raw.code() || location.meta_len == V0_LEAF_META_BYTES;
        marks::is_marked(marks)
            && (is_leaf || marks::was_walked(marks, link_codec(cid)) || self.walked.contains(cid))
    }

    /// Marks a block; [`Marker::walk`] marks what it links to.
    pub fn keep(&mut self, cid: &Cid) {
        let core = Arc::clone(&self.core);
        self.visit(&core.index(), cid);
    }

    /// Follows the links of about `blocks` blocks.
    pub fn walk(&mut self, blocks: usize) -> Result<MarkStep, StoreError> {
        for _ in 0..blocks {
            if let Some(report) = self.reports.pop() {
                return Ok(report);
            }
            let Some(block) = self.pending.pop() else {
                self.finish_walk();
                return Ok(MarkStep::End);
            };
            self.follow(block)?;
        }
        Ok(MarkStep::More)
    }

    /// Records the completed walk for later concurrent markers.
    fn finish_walk(&mut self) {
        if self.concurrent {
            for cid in self
                .walked
                .drain()
                .filter(|cid| link_codec(cid) == LinkCodec::DagPb)
            {
                let index = self.core.index();
                index.mark(
                    &index.key(&cid.hash().to_bytes()),
                    marks::walked_concurrently,
                );
            }
        }
    }

    /// Marks a block, and queues it if its links have yet to be followed.
    fn visit(&mut self, index: &Index, cid: &Cid) {
        let is_raw = Codec::from(cid.codec()) == Codec::Raw;
        if cid.hash().code() == 0 {
            if !is_raw {
                self.reports.push(MarkStep::Unread(*cid));
            }
            return;
        }

        let key = index.key(&cid.hash().to_bytes());
        let was_walked = if self.concurrent {
            marks::was_walked_concurrently
        } else {
            marks::was_walked
        };
        match index.mark(&key, marks::marked) {
            found if is_raw => self.lacks_leaves |= found.is_none(),
            None => self.reports.push(MarkStep::Missing(*cid)),
            Some((location, _))
                if cid.version() == Version::V0 && location.meta_len == V0_LEAF_META_BYTES => {}
            Some((_, before)) if was_walked(before, link_codec(cid)) => {}
            Some(_) => self.pending.push(PendingBlock { key, cid: *cid }),
        }
    }

    /// Reads a block's links and marks their targets.
    fn follow(&mut self, PendingBlock { key, cid }: PendingBlock) -> Result<(), StoreError> {
        let core = Arc::clone(&self.core);
        let Some((found, location)) = read_without_data(&core, &key, &cid)? else {
            self.reports.push(MarkStep::Missing(cid));
            return Ok(());
        };
        if found.cid.codec() != cid.codec() || cid.codec() == DAG_JOSE {
            if self.walked.insert(cid) {
                self.reports.push(MarkStep::Unread(cid));
            }
            return Ok(());
        }

        let codec = link_codec(&cid);
        let was_walked = if self.concurrent || codec == LinkCodec::Other {
            !self.walked.insert(cid)
        } else {
            let before = core.index().mark(&key, |old| marks::walked(old, codec));
            before.is_some_and(|(_, before)| marks::was_walked(before, codec))
        };
        if was_walked {
            return Ok(());
        }

        let Some(links) = record::meta_links(&found.meta) else {
            core.drop_damaged(
                &key,
                location,
                &cid.hash().to_bytes(),
                "its links cannot be read",
            );
            self.reports.push(MarkStep::Missing(cid));
            return Ok(());
        };

        let index = core.index();
        links.iter().for_each(|link| self.visit(&index, link));
        Ok(())
    }
}

/// The CID of a removed block: raw, because blocks are stored by multihash.
fn raw_cid(cid: &Cid) -> Cid {
    Cid::new_v1(Codec::Raw.code(), *cid.hash())
}

/// Packs a segment number and an offset into one number that sorts in file order.
fn position(segment: u32, offset: u32) -> u64 {
    (u64::from(segment) << 32) | u64::from(offset)
}

/// The segment number in a [`position`].
fn segment_of(position: u64) -> u32 {
    (position >> 32) as u32
}

fn link_codec(cid: &Cid) -> LinkCodec {
    match Codec::from(cid.codec()) {
        Codec::DagPb => LinkCodec::DagPb,
        Codec::DagCbor => LinkCodec::DagCbor,
        _ => LinkCodec::Other,
    }
}

/// A block's record without its data; `None` if it is missing or damaged.
fn read_without_data(
    core: &Core,
    key: &BlockKey,
    cid: &Cid,
) -> Result<Option<(record::CheckedRecord, Location)>, StoreError> {
    let io = StoreError::io("following the links of blocks");

    for _ in 0..MAX_LOOKUP_ATTEMPTS {
        let (location, salt) = {
            let index = core.index();
            let Some(location) = index.get(key) else {
                return Ok(None);
            };
            let Some(info) = index.segments.get(&location.segment) else {
                return Ok(None);
            };
            (location, info.salt)
        };

        let Some(file) = core.file(location.segment).map_err(&io)? else {
            if core.index().get(key) == Some(location) {
                core.drop_damaged(
                    key,
                    location,
                    &cid.hash().to_bytes(),
                    "its segment file is missing",
                );
            }
            continue;
        };

        let mut bytes = vec![0; RECORD_BYTES + location.meta_len as usize];
        let n = read_at(&file, &mut bytes, u64::from(location.offset)).map_err(&io)?;
        bytes.truncate(n);
        match core.checked(bytes.into(), location, salt, &cid.hash().to_bytes(), false) {
            Ok(found) => return Ok(Some((found, location))),
            Err(reason) => core.drop_damaged(key, location, &cid.hash().to_bytes(), reason),
        }
    }
    Ok(None)
}

/// A running collection: mark from all roots, then remove unreachable blocks. Dropping it ends the
/// collection.
pub struct Collection {
    core: Arc<Core>,
    jobs: mpsc::Sender<Job>,
    young: YoungGenerations,
    marker: Marker,
}

impl Drop for Collection {
    fn drop(&mut self) {
        self.core.markers.lock().open = false;
        self.core.collecting.store(false, Ordering::SeqCst);
    }
}

impl Collection {
    /// The collection's own marker, which has to walk all roots.
    pub fn marker(&mut self) -> &mut Marker {
        &mut self.marker
    }

    /// Whether a root that was made during the collection has set marks too.
    pub fn has_concurrent_marks(&self) -> bool {
        self.core.markers.lock().has_any_begun
    }

    /// The bytes of block data on this disk that are marked.
    pub fn marked_bytes(&self) -> u64 {
        self.bytes_where(marks::is_marked)
    }

    /// The bytes of all block data on this disk.
    pub fn local_bytes(&self) -> u64 {
        self.bytes_where(|_| true)
    }

    fn bytes_where(&self, has_marks: fn(u8) -> bool) -> u64 {
        let mut bytes = 0;
        for shard in 0..=u8::MAX {
            let index = self.core.index();
            for (_, location, marks) in index.shard(shard) {
                if has_marks(marks) {
                    bytes += u64::from(location.local_size());
                }
            }
        }
        bytes
    }

    /// Locations of all unreachable blocks, in file order. Call it when all roots are walked.
    pub fn dead(&self) -> Vec<u64> {
        // Concurrent markers may not have set all their marks yet.
        drop(self.core.wait_for_markers());

        let mut out = Vec::new();
        for shard in 0..SHARDS {
            let index = self.core.index();
            out.extend(
                index
                    .unreachable(shard, self.young)
                    .map(|(segment, offset)| position(segment, offset)),
            );
        }

        out.sort_unstable();
        out
    }

    /// Removes the blocks at these locations, about [`SLICE`] of them, except those protected
    /// meanwhile. Returns the removed ones as raw CIDs, because blocks are stored by multihash.
    /// Durable after [`Blocks::sync`].
    pub fn remove(&self, locations: &[u64]) -> Result<Vec<Cid>, StoreError> {
        self.remove_unreachable(self.read_at_locations(locations)?)
    }

    /// As [`Collection::remove`], for the blocks that pass `filter`.
    pub fn remove_if(
        &self,
        locations: &[u64],
        filter: &dyn Fn(&Cid) -> bool,
    ) -> Result<Vec<Cid>, StoreError> {
        let mut blocks = self.read_at_locations(locations)?;
        blocks.retain(|block| filter(&block.cid));
        self.remove_unreachable(blocks)
    }

    /// The raw CIDs of the blocks at these locations, except those that have moved since.
    pub fn cids_at(&self, locations: &[u64]) -> Result<Vec<Cid>, StoreError> {
        let blocks = self.read_at_locations(locations)?;
        Ok(blocks.into_iter().map(|block| block.cid).collect())
    }

    /// Selects at most `count` reachable or young blocks with about `bytes` of data on this disk.
    /// Blocks without a recent read are preferred, and among those the oldest. Returns their CIDs
    /// in file order, and their total size. Call it when all roots are walked.
    pub fn coldest(&self, bytes: u64, count: usize) -> Result<(Vec<Cid>, u64), StoreError> {
        let mut candidates = Vec::new();
        let last_read = self.core.tiering.last_reads();
        for shard in 0..=u8::MAX {
            let index = self.core.index();
            let local = index
                .shard(shard)
                .filter(|(_, at, marks)| !at.is_stub() && self.young.protects(*marks));
            candidates.extend(
                local.map(|(key, at, _)| (last_read(&key), at.segment, at.offset, at.size())),
            );
        }
        candidates.sort_unstable();

        let mut locations = Vec::new();
        let mut selected_bytes = 0;
        for (_, segment, offset, size) in candidates.into_iter().take(count) {
            if selected_bytes >= bytes {
                break;
            }
            selected_bytes += u64::from(size);
            locations.push(position(segment, offset));
        }
        locations.sort_unstable();

        Ok((self.cids_at(&locations)?, selected_bytes))
    }

    /// The unmarked blocks, including young ones, that may have links and pass the filter `wanted`.
    pub fn unmarked_branches(&self, wanted: impl Fn(&Cid) -> bool) -> Result<Vec<Cid>, StoreError> {
        let mut found = Vec::new();

        for shard in 0..=u8::MAX {
            for _ in 0..MAX_LOOKUP_ATTEMPTS {
                let locations = self.unmarked_in(shard);
                let blocks = self.read_at_locations(&locations)?;
                let is_complete = blocks.len() == locations.len();

                let branches = blocks
                    .into_iter()
                    .filter(|block| block.codec != Codec::Raw.code());
                found.extend(
                    branches
                        .map(|block| Cid::new_v1(block.codec, *block.cid.hash()))
                        .filter(&wanted),
                );
                if is_complete {
                    break;
                }
            }
        }
        Ok(found)
    }

    /// The locations of a shard's unmarked blocks in file order, without the leaves of CIDv0.
    fn unmarked_in(&self, shard: u8) -> Vec<u64> {
        let index = self.core.index();
        let unmarked = index.shard(shard).filter(|(_, at, marks)| {
            !marks::is_marked(*marks) && at.meta_len != V0_LEAF_META_BYTES
        });

        let mut locations: Vec<_> = unmarked
            .map(|(_, at, _)| position(at.segment, at.offset))
            .collect();
        locations.sort_unstable();
        locations
    }

    /// Whether a stored block is unmarked, and protected only because its generation is young.
    pub fn is_only_young(&self, cid: &Cid) -> bool {
        let index = self.core.index();
        let found = index.mark(&index.key(&cid.hash().to_bytes()), |old| old);
        found.is_some_and(|(_, marks)| !marks::is_marked(marks) && self.young.contains(marks))
    }

    /// Reads the CIDs of the blocks at these locations, a segment at a time.
    fn read_at_locations(&self, locations: &[u64]) -> Result<Vec<UnreachableBlock>, StoreError> {
        let mut blocks = Vec::with_capacity(locations.len());
        for group in locations.chunk_by(|a, b| segment_of(*a) == segment_of(*b)) {
            self.read_unreachable(segment_of(group[0]), group, &mut blocks)?;
        }
        Ok(blocks)
    }

    /// As [`Collection::remove`], by CID: removes those of the blocks that are unreachable. Call it
    /// when all roots are walked.
    pub fn remove_these(&self, cids: &[Cid]) -> Result<Vec<Cid>, StoreError> {
        drop(self.core.wait_for_markers());

        let mut removed = Vec::new();
        for cids in cids.chunks(SLICE) {
            for _ in 0..MAX_LOOKUP_ATTEMPTS {
                let unreachable: Vec<UnreachableBlock> = {
                    let index = self.core.index();
                    let if_unreachable = |cid: &Cid| {
                        let hash = cid.hash().to_bytes();
                        let key = index.key(&hash);
                        let location = index.unreachable_at(&key, self.young)?;
                        Some(UnreachableBlock {
                            key,
                            location,
                            hash,
                            cid: raw_cid(cid),
                            codec: cid.codec(),
                        })
                    };
                    cids.iter().filter_map(if_unreachable).collect()
                };

                if unreachable.is_empty() {
                    break;
                }
                removed.extend(self.remove_unreachable(unreachable)?);
            }
        }
        Ok(removed)
    }

    fn remove_unreachable(
        &self,
        unreachable: Vec<UnreachableBlock>,
    ) -> Result<Vec<Cid>, StoreError> {
        if unreachable.is_empty() {
            return Ok(Vec::new());
        }

        let removed = RemovedCids::default();
        let (reply, wait) = oneshot::channel();
        let job = Job::Collect(unreachable, self.young, Arc::clone(&removed), reply);
        self.jobs
            .blocking_send(job)
            .map_err(|_| StoreError::Closed)?;
        wait.blocking_recv().map_err(|_| StoreError::Closed)??;
        Ok(mem::take(&mut *removed.lock()))
    }

    /// Reads the CIDs of the blocks at these locations of a segment. Moved and unreadable blocks
    /// are skipped.
    fn read_unreachable(
        &self,
        segment: u32,
        locations: &[u64],
        out: &mut Vec<UnreachableBlock>,
    ) -> Result<(), StoreError> {
        let io = StoreError::io("listing unreachable blocks");
        let info = self.core.index().segments.get(&segment).copied();
        let (Some(info), Some(file)) = (info, self.core.file(segment).map_err(&io)?) else {
            return Ok(());
        };

        let mut window = Window::new(&file, READ_BYTES);
        for location in locations {
            let offset = *location as u32;
            let Some(head) =
                RecordHead::decode(window.get(u64::from(offset), RECORD_BYTES).map_err(&io)?)
            else {
                continue;
            };

            let meta_len = head.meta_len;
            let data_len = head.data_len;
            let bytes = window
                .get(u64::from(offset), RECORD_BYTES + meta_len as usize)
                .map_err(&io)?;
            let meta = bytes.get(RECORD_BYTES..).unwrap_or_default();
            let cid = record::meta_cid(meta)
                .filter(|_| head.kind == RecordKind::Put && head.head_valid(bytes, info.salt));
            let Some(cid) = cid else { continue };

            let hash = cid.hash().to_bytes();
            let key = self.core.index().key(&hash);
            out.push(UnreachableBlock {
                key,
                location: Location {
                    segment,
                    offset,
                    meta_len,
                    data_len,
                },
                hash,
                cid: raw_cid(&cid),
                codec: cid.codec(),
            });
        }
        Ok(())
    }
}
