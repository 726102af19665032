//! The writing thread and the syncing thread of the block store: appending continues during a sync.

use std::{
    collections::HashMap,
    fs::File,
    io, mem,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use ipfs_kit_base::{Cid, time};

use super::{
    NewBlock,
    checkpoint::{Checkpoint, LoadedCheckpoint},
    collect::{RemovedCids, UnreachableBlock},
    core::{Core, checkpoint_path},
    index::SegmentInfo,
    locations::{BlockKey, Location},
    marks::YoungGenerations,
    open,
    parts::{MAX_SLICES, Part, write_parts},
    record::{self, HEAD_BYTES, RECORD_BYTES, RecordKind},
    scan::FoundRecord,
};
use crate::{
    DropBehind, StoreError,
    files::{SpaceUse, check_free_space},
};

/// Bytes gathered before they are written.
const GROUP_BYTES: usize = 1 << 20;
/// Blocks up to this size are copied into the scratch buffer; larger ones are written from their
/// own memory.
const COPY_BYTES: usize = 16 << 10;
/// Bytes of pending checkpoint entries at which a chunk is written.
const CHECKPOINT_BYTES: usize = 64 << 10;
/// Durable bytes of a segment beyond its checkpoint at which a chunk is written: the next start
/// after a crash has to read them. Needed for large blocks, which have few entries.
const UNCOVERED_BYTES: u64 = 8 << 20;
/// Bytes of pending checkpoint entries at which a sync is made so that they can be written.
const UNSYNCED_BYTES: usize = 512 << 10;
/// CIDs per event for subscribers.
const EVENT_CIDS: usize = 1024;
/// After this time without a fetched block, the next one begins another download.
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Reply = oneshot::Sender<Result<(), StoreError>>;

/// Jobs for the writing thread.
pub(super) enum Job {
    Put(Vec<KeyedBlock>, Reply),
    /// As `Put`, for blocks from other peers.
    Fetched(Vec<KeyedBlock>, Reply),
    /// As `Put`, for [`SpaceUse::Removal`].
    Replacement(Vec<KeyedBlock>, Reply),
    Remove(Vec<Cid>, Reply),
    /// Removes unreachable blocks, except those protected meanwhile.
    Collect(Vec<UnreachableBlock>, YoungGenerations, RemovedCids, Reply),
    /// Appends copies of live records of a segment that is compacted.
    Move(Vec<MovedRecord>, Reply),
    /// Starts a new segment, so that this one can be compacted.
    Rotate(Reply),
    /// Syncs and updates the checkpoint.
    Flush(Reply),
    /// Updates the checkpoint up to the last sync.
    UpdateCheckpoint(Reply),
}

/// A block to put, with its index key.
pub(super) struct KeyedBlock {
    pub key: BlockKey,
    /// The block's multihash.
    pub hash: Vec<u8>,
    pub new: NewBlock,
}

/// A record copied by compaction, or one that moves a block to or from the archive.
pub(super) enum MovedRecord {
    /// A block located at `from`.
    Block {
        hash: Vec<u8>,
        from: Location,
        meta: Vec<u8>,
        data: Bytes,
    },
    /// A stub that replaces a block's data, or the reverse. It is written only if the block is
    /// stored or, with `is_new`, only if it is not.
    Tiered {
        cid: Box<Cid>,
        meta: Vec<u8>,
        data: Bytes,
        data_len: u32,
        is_new: bool,
    },
    /// The tombstone of a block that an older segment may still hold.
    Tombstone { hash: Vec<u8> },
}

/// Makes everything appended so far durable.
fn sync(core: &Core) -> Result<(), StoreError> {
    sync_by(core, open::sync_file)
}

/// As [`sync`], with the system call as a parameter, so that tests can make it fail.
pub(super) fn sync_by(
    core: &Core,
    sync_file: impl FnOnce(&File) -> io::Result<()>,
) -> Result<(), StoreError> {
    let required = core.written.load(Ordering::Acquire);
    let _guard = core.syncing.lock();
    core.healthy()?;
    // The sync that held the lock before may have covered these bytes.
    if core.synced.load(Ordering::Acquire) >= required {
        return Ok(());
    }

    let target = core.written.load(Ordering::Acquire);
    // Older segments were synced before this one became active.
    let (segment, end, file) = {
        let active = core.active();
        (active.segment, active.end, Arc::clone(&active.file))
    };
    if let Err(e) = sync_file(&file) {
        core.poison(&e);
        return Err(StoreError::io("syncing the block store")(e));
    }

    core.synced.fetch_max(target, Ordering::AcqRel);
    let mut at = core.synced_at.lock();
    *at = (*at).max((segment, end));
    Ok(())
}

/// The syncing thread: all waiting callers share one sync.
pub(super) fn run_syncer(
    core: &Core,
    mut waiting: mpsc::Receiver<Reply>,
    jobs: &mpsc::Sender<Job>,
) {
    let synced = || *core.synced_at.lock();
    let (mut covered_segment, mut covered) = synced();

    while let Some(first) = waiting.blocking_recv() {
        let mut replies = vec![first];
        while let Ok(next) = waiting.try_recv() {
            replies.push(next);
        }
        let result = sync(core);

        let (segment, end) = synced();
        let before = if segment == covered_segment {
            covered
        } else {
            0
        };
        // If the queue is full, the next sync retries.
        if end >= before + UNCOVERED_BYTES
            && jobs
                .try_send(Job::UpdateCheckpoint(oneshot::channel().0))
                .is_ok()
        {
            covered_segment = segment;
            covered = end;
        }

        for reply in replies {
            let _ = reply.send(duplicate(&result));
        }
    }
}

/// Copies a result for another caller.
fn duplicate(result: &Result<(), StoreError>) -> Result<(), StoreError> {
    result.as_ref().map_err(StoreError::duplicate).copied()
}

/// An index update, applied when its record is written.
struct Change {
    key: BlockKey,
    found: FoundRecord,
    cause: Cause,
}

/// Why a record is written.
enum Cause {
    /// The block was not stored.
    New(Cid, SpaceUse),
    /// Compaction copies the record from this location.
    Moved(Location),
    /// The block moves to or from the archive.
    Replaced,
    Removal,
}

/// The writing thread.
pub(super) struct Writer {
    core: Arc<Core>,
    checkpoint: Checkpoint,
    salt: u64,
    // Gathered for the next write.
    scratch: Vec<u8>,
    parts: Vec<Part>,
    changes: Vec<Change>,
    bytes: usize,
    /// Whether a block exists once the gathered changes are applied.
    overlay: HashMap<BlockKey, bool>,
    /// The fetch that is running, and when it last wrote.
    download: Option<(DropBehind, Instant)>,
}

impl Writer {
    pub(super) fn new(core: Arc<Core>, checkpoint: Checkpoint) -> Self {
        let segment = core.active().segment;
        let salt = core
            .index()
            .segments
            .get(&segment)
            .map_or(0, |info| info.salt);
        Writer {
            core,
            checkpoint,
            salt,
            scratch: Vec::new(),
            parts: Vec::new(),
            changes: Vec::new(),
            bytes: 0,
            overlay: HashMap::new(),
            download: None,
        }
    }

    /// Handles jobs until the channel closes, then writes the checkpoint.
    pub(super) fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        let mut deferred = None;
        while let Some(first) = deferred.take().or_else(|| jobs.blocking_recv()) {
            deferred = self.run_group(first, &mut jobs);
        }

        if let Err(e) = self.flush() {
            warn!(error = %e, "failed to flush the block store while closing it");
        }
    }

    /// Handles `first` and the queued jobs of its kind with a shared write, and replies to
    /// them. Returns the job of another kind that ended the group, if any.
    fn run_group(&mut self, first: Job, jobs: &mut mpsc::Receiver<Job>) -> Option<Job> {
        let kind = mem::discriminant(&first);
        let runs_alone = matches!(
            first,
            Job::Rotate(_) | Job::Flush(_) | Job::UpdateCheckpoint(_)
        );
        let fetched_from =
            matches!(first, Job::Fetched(..)).then(|| self.core.written.load(Ordering::Acquire));

        let mut replies = Vec::new();
        let mut deferred = None;
        let mut next = Some(first);
        let mut result = Ok(());
        while let Some(job) = next {
            // Jobs that share a write also share its failure, and a full disk refuses puts but
            // not removals.
            if mem::discriminant(&job) != kind {
                deferred = Some(job);
                break;
            }

            let (outcome, reply) = self.handle(job);
            match outcome {
                Ok(()) => replies.push(reply),
                // Invalid input fails only its own job.
                Err(e @ StoreError::Invalid { .. }) => drop(reply.send(Err(e))),
                Err(e) => {
                    result = Err(e);
                    replies.push(reply);
                    break;
                }
            }

            if runs_alone || self.bytes >= GROUP_BYTES || replies.len() >= MAX_SLICES {
                break;
            }
            next = jobs.try_recv().ok();
        }

        if result.is_ok() {
            result = self.write();
        }
        self.clear();
        self.finish_removals(result.is_err());

        for reply in replies {
            let _ = reply.send(duplicate(&result));
        }
        if let Some(before) = fetched_from {
            self.downloaded(self.core.written.load(Ordering::Acquire) - before);
        }
        deferred
    }

    /// Handles one job. Its records may only be gathered so far, so the caller sends the reply.
    fn handle(&mut self, job: Job) -> (Result<(), StoreError>, Reply) {
        match job {
            Job::Put(blocks, reply) | Job::Fetched(blocks, reply) => {
                (self.put(blocks, SpaceUse::Blocks), reply)
            }
            Job::Replacement(blocks, reply) => (self.put(blocks, SpaceUse::Removal), reply),
            Job::Remove(cids, reply) => {
                self.core.removing.fetch_add(1, Ordering::AcqRel);
                (self.remove(&cids), reply)
            }
            Job::Collect(unreachable, young, removed, reply) => {
                self.core.removing.fetch_add(1, Ordering::AcqRel);
                (self.collect(unreachable, young, &removed), reply)
            }
            Job::Move(moved, reply) => (self.relocate(moved), reply),
            Job::Rotate(reply) => (self.write().and_then(|()| self.rotate()), reply),
            Job::Flush(reply) => (self.flush(), reply),
            Job::UpdateCheckpoint(reply) => {
                self.update_checkpoint();
                (Ok(()), reply)
            }
        }
    }

    /// Records that all started removal jobs have taken effect. If they `failed`, blocks may
    /// have left the index without a tombstone.
    fn finish_removals(&self, failed: bool) {
        let core = &self.core;
        if failed && core.removing.load(Ordering::Acquire) != core.removed.load(Ordering::Acquire) {
            core.tiering.lacks_tombstones.store(true, Ordering::Release);
        }
        core.removed
            .store(core.removing.load(Ordering::Acquire), Ordering::Release);
    }

    /// Adds `bytes` to the running download, whose older pages are dropped from the page cache.
    fn downloaded(&mut self, bytes: u64) {
        let running = self
            .download
            .take()
            .filter(|(_, last)| last.elapsed() < DOWNLOAD_IDLE_TIMEOUT);
        let mut download = running.map(|(download, _)| download).unwrap_or_default();

        let (file, end) = {
            let active = self.core.active();
            (Arc::clone(&active.file), active.end)
        };
        download.wrote(&file, end, bytes);
        self.download = Some((download, time::now()));
    }

    /// Whether the block is stored once the gathered changes are applied.
    fn is_present(&self, key: &BlockKey) -> bool {
        self.overlay
            .get(key)
            .copied()
            .unwrap_or_else(|| self.core.index().get(key).is_some())
    }

    /// Gathers records of blocks that are not stored.
    fn put(&mut self, blocks: Vec<KeyedBlock>, usage: SpaceUse) -> Result<(), StoreError> {
        self.core.healthy()?;

        for KeyedBlock {
            key,
            hash,
            new: NewBlock { block, links },
        } in blocks
        {
            let cid = *block.cid();
            // Another job may have put it meanwhile.
            let is_stored = match self.overlay.get(&key) {
                Some(is_stored) => *is_stored,
                None => self.core.claim(&key).is_some(),
            };
            if is_stored {
                continue;
            }

            if self.bytes >= GROUP_BYTES {
                self.write()?;
            }
            self.rotate_if_full(block.data().len())?;

            let data = block.into_data();
            let meta_len = record::push_put(&mut self.scratch, self.salt, &cid, &links, &data)
                .ok_or_else(|| StoreError::Invalid {
                    what: format!("the block {cid} with {} links", links.len()),
                    reason: format!(
                        "its links exceed the limit of {} bytes",
                        record::MAX_META_BYTES
                    ),
                })?;
            self.gather(
                Cause::New(cid, usage),
                key,
                hash,
                meta_len,
                data.len() as u32,
                data,
            );
        }
        Ok(())
    }

    /// Gathers copies of blocks that have not moved, and tombstones of blocks that are still
    /// missing.
    fn relocate(&mut self, moved: Vec<MovedRecord>) -> Result<(), StoreError> {
        self.core.healthy()?;

        for record in moved {
            if self.bytes >= GROUP_BYTES {
                self.write()?;
            }

            match record {
                MovedRecord::Block {
                    hash,
                    from,
                    meta,
                    data,
                } => {
                    let key = self.core.index().key(&hash);
                    if self.overlay.contains_key(&key) || self.core.index().get(&key) != Some(from)
                    {
                        continue;
                    }

                    self.rotate_if_full(data.len())?;
                    // The meta part was within its limit when it was first written.
                    let meta_len = record::push_copy(
                        &mut self.scratch,
                        self.salt,
                        &meta,
                        &data,
                        from.data_len,
                    )
                    .unwrap_or(from.meta_len);
                    self.gather(Cause::Moved(from), key, hash, meta_len, from.data_len, data);
                }
                MovedRecord::Tiered {
                    cid,
                    meta,
                    data,
                    data_len,
                    is_new,
                } => {
                    let hash = cid.hash().to_bytes();
                    let key = self.core.index().key(&hash);
                    let cause = if is_new && self.core.claim(&key).is_none() {
                        Cause::New(*cid, SpaceUse::Blocks)
                    } else if !is_new && self.is_present(&key) {
                        Cause::Replaced
                    } else {
                        continue;
                    };

                    self.rotate_if_full(data.len())?;
                    if let Some(meta_len) =
                        record::push_copy(&mut self.scratch, self.salt, &meta, &data, data_len)
                    {
                        self.gather(cause, key, hash, meta_len, data_len, data);
                    }
                }
                MovedRecord::Tombstone { hash } => {
                    let key = self.core.index().key(&hash);
                    if !self.is_present(&key) {
                        self.push_tombstone(key, hash)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn push_tombstone(&mut self, key: BlockKey, hash: Vec<u8>) -> Result<(), StoreError> {
        self.rotate_if_full(0)?;
        // A multihash is far below the limit of a meta part.
        let meta_len = record::push_delete(&mut self.scratch, self.salt, &hash).unwrap_or_default();
        self.gather(Cause::Removal, key, hash, meta_len, 0, Bytes::new());
        Ok(())
    }

    /// Gathers tombstones. A block leaves the index before its tombstone is written: otherwise a
    /// concurrent put would find and rely on a block that is being removed.
    fn remove(&mut self, cids: &[Cid]) -> Result<(), StoreError> {
        self.core.healthy()?;

        for cid in cids {
            let hash = cid.hash().to_bytes();
            let key = self.core.index().key(&hash);
            if !self.is_present(&key) {
                continue;
            }

            if self.bytes >= GROUP_BYTES {
                self.write()?;
            }
            self.core.index_mut().remove(&key);
            log_deletion(cid);
            self.push_tombstone(key, hash)?;
        }
        Ok(())
    }

    /// As [`Writer::remove`], for blocks that have not moved and are still unreachable.
    fn collect(
        &mut self,
        mut unreachable: Vec<UnreachableBlock>,
        young: YoungGenerations,
        removed: &RemovedCids,
    ) -> Result<(), StoreError> {
        self.core.healthy()?;
        if self.bytes >= GROUP_BYTES {
            self.write()?;
        }

        {
            let mut index = self.core.index_mut();
            // Blocks in the overlay were put or removed by jobs of the same write.
            unreachable.retain(|block| {
                !self.overlay.contains_key(&block.key)
                    && index.remove_unreachable(&block.key, block.location, young)
            });
        }

        for UnreachableBlock { key, hash, cid, .. } in unreachable {
            log_deletion(&cid);
            self.push_tombstone(key, hash)?;
            removed.lock().push(cid);
        }
        Ok(())
    }

    /// Starts a new segment if this one is full. Only between writes: gathered records contain the
    /// segment's salt.
    fn rotate_if_full(&mut self, more: usize) -> Result<(), StoreError> {
        if self.bytes > 0 {
            return Ok(());
        }

        let end = self.core.active().end;
        if end > HEAD_BYTES as u64 && end + more as u64 > self.core.segment_limit() {
            self.rotate()
        } else {
            Ok(())
        }
    }

    /// Adds a record to the next write. Its head and meta part must be in the scratch buffer
    /// already.
    fn gather(
        &mut self,
        cause: Cause,
        key: BlockKey,
        hash: Vec<u8>,
        meta_len: u32,
        data_len: u32,
        data: Bytes,
    ) {
        let kind = if matches!(cause, Cause::Removal) {
            RecordKind::Delete
        } else {
            RecordKind::Put
        };
        // Relative to this write; `write` adds its position.
        let found = FoundRecord {
            kind,
            offset: self.bytes as u32,
            meta_len,
            data_len,
            hash,
        };

        self.bytes += RECORD_BYTES + meta_len as usize + data.len();
        if data.len() <= COPY_BYTES {
            self.scratch.extend_from_slice(&data);
        } else {
            self.parts.push(Part::Scratch(self.scratch.len()));
            self.parts.push(Part::Data(data));
        }

        self.overlay.insert(key, kind == RecordKind::Put);
        self.changes.push(Change { key, found, cause });
    }

    /// Writes the gathered records and updates the index.
    fn write(&mut self) -> Result<(), StoreError> {
        if self.bytes == 0 {
            return Ok(());
        }

        let (segment, start, file) = {
            let active = self.core.active();
            (active.segment, active.end, Arc::clone(&active.file))
        };
        self.parts.push(Part::Scratch(self.scratch.len()));

        // Jobs that share a write are of one kind. Tombstones may use the reserved space.
        let usage = self.changes.iter().find_map(|change| match change.cause {
            Cause::New(_, usage) => Some(usage),
            Cause::Moved(_) | Cause::Replaced => Some(SpaceUse::Compaction),
            Cause::Removal => None,
        });
        if let Some(usage) = usage {
            check_free_space(&file, self.bytes as u64, usage)
                .map_err(StoreError::io("storing blocks"))?;
        }

        if let Err(e) = write_parts(&file, start, &self.scratch, &self.parts) {
            // A partial record must not precede the next write.
            if let Err(e) = file.set_len(start) {
                self.core.poison(&e);
            }
            return Err(StoreError::io("storing blocks")(e));
        }

        let end = start + self.bytes as u64;
        self.core.active().end = end;
        self.core
            .written
            .fetch_add(self.bytes as u64, Ordering::AcqRel);
        self.publish(segment, start, end);
        self.clear();

        if self.checkpoint.pending_bytes() >= UNSYNCED_BYTES {
            sync(&self.core)?;
        }
        if self.checkpoint.pending_bytes() >= CHECKPOINT_BYTES {
            self.update_checkpoint();
        }
        Ok(())
    }

    /// Applies the changes that were written from offset `start` to `end` of `segment` to the
    /// cache, the index and the checkpoint, and notifies subscribers.
    fn publish(&mut self, segment: u32, start: u64, end: u64) {
        let removed = self
            .changes
            .iter()
            .filter(|change| matches!(change.cause, Cause::Removal));
        self.core.cache.remove(removed.map(|change| &change.key));

        let subscribed = self.core.events.receiver_count() > 0;
        let mut index = self.core.index_mut();
        let now = self.core.generations().current();
        if let Some(info) = index.segments.get_mut(&segment) {
            info.len = end;
        }
        for Change { key, found, cause } in &mut self.changes {
            found.offset += start as u32;
            let FoundRecord {
                offset,
                meta_len,
                data_len,
                ..
            } = *found;
            let location = Location {
                segment,
                offset,
                meta_len,
                data_len,
            };
            match cause {
                Cause::New(..) => index.put(*key, location, now),
                Cause::Moved(from) => index.relocate(*key, *from, location),
                Cause::Replaced => index.replace(*key, location),
                Cause::Removal => {
                    index.remove(key);
                    index.add_tombstone(segment, location.total());
                }
            }
            self.checkpoint.push(found);
        }
        drop(index);

        let new = self.changes.iter().filter_map(|change| match change.cause {
            Cause::New(cid, _) => Some(cid),
            _ => None,
        });
        self.core.stored_again(new.clone());
        if subscribed {
            let new: Vec<Cid> = new.collect();
            for chunk in new.chunks(EVENT_CIDS) {
                let _ = self.core.events.send(chunk.into());
            }
        }
    }

    /// Writes the checkpoint up to the last sync.
    fn update_checkpoint(&mut self) {
        let (segment, synced) = *self.core.synced_at.lock();
        if segment == self.core.active().segment {
            self.write_checkpoint(synced);
        }
    }

    /// Discards the gathered records.
    fn clear(&mut self) {
        self.scratch.clear();
        // Keeps the usual capacity: allocating it anew costs as much as filling it.
        self.scratch.shrink_to(2 * GROUP_BYTES);
        self.parts.clear();
        self.changes.clear();
        self.overlay.clear();
        self.bytes = 0;
    }

    /// Checkpoints only speed up the next start, so errors are logged and ignored.
    fn write_checkpoint(&mut self, synced: u64) {
        if let Err(e) = self
            .checkpoint
            .write(u32::try_from(synced).unwrap_or(u32::MAX))
        {
            debug!(error = %e, "failed to write a checkpoint");
        }
    }

    /// Writes the gathered records, syncs, and updates the checkpoint.
    fn flush(&mut self) -> Result<(), StoreError> {
        self.write()?;
        sync(&self.core)?;
        let end = self.core.active().end;
        self.write_checkpoint(end);
        Ok(())
    }

    /// Starts a new segment after making the old one durable.
    fn rotate(&mut self) -> Result<(), StoreError> {
        self.flush()?;

        let segment = self.core.active().segment + 1;
        let (salt, active) = open::create(&self.core.dir, segment).map_err(|e| {
            // The next attempt uses the same name.
            let _ = std::fs::remove_file(super::core::segment_path(&self.core.dir, segment));
            StoreError::io("creating a block segment")(e)
        })?;

        let path = checkpoint_path(&self.core.dir, segment);
        let _ = std::fs::remove_file(&path);
        self.checkpoint = Checkpoint::new(&path, salt, &LoadedCheckpoint::empty());
        self.write_checkpoint(HEAD_BYTES as u64);

        self.salt = salt;
        self.core.index_mut().segments.insert(
            segment,
            SegmentInfo {
                salt,
                len: HEAD_BYTES as u64,
                ..SegmentInfo::default()
            },
        );
        *self.core.active() = active;
        Ok(())
    }
}

/// The simulation checks each deletion by this line.
fn log_deletion(cid: &Cid) {
    trace!(%cid, "deleting a block");
}
