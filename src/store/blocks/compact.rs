//! Compaction: the live records of a segment with much garbage are appended to the log, and its
//! file is removed.
//!
//! It can be interrupted at any point: copies are appended, then synced, then the old file is
//! unlinked. After a crash in between, blocks exist twice and the later copy counts. Tombstones are
//! copied as long as an older segment may hold the removed block.

use std::{
    fs::{self, File, OpenOptions},
    io,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::{
    core::{Core, checkpoint_path, segment_path},
    index::SegmentInfo,
    locations::Location,
    record::{self, HEAD_BYTES, RECORD_BYTES, RecordHead, RecordKind},
    scan::{self, Window},
    writer::{Job, MovedRecord, Reply},
};
use crate::{StoreError, files::sync_dir};

/// Requests that may be queued; further callers wait.
pub(super) const MAX_REQUESTS: usize = 4;
/// Share of garbage at which a segment is compacted in the background, in percent. It bounds the
/// disk space to twice that of live blocks, and the write amplification to one copied byte per
/// removed byte.
pub const TIDY_PERCENT: u8 = 50;

/// Bytes copied per job: a concurrent put waits for no more than that.
const BATCH_BYTES: usize = 1 << 20;
/// Bytes copied between two syncs: a concurrent sync waits for no more than that.
const SYNC_BYTES: u64 = 16 << 20;
/// Read size, in bytes.
const READ_BYTES: usize = 256 << 10;

/// Bytes of a removed file that are freed at a time. On filesystems mounted with `discard`,
/// concurrent syncs wait for it: a tenth of a second for a whole segment.
const FREED_BYTES: u64 = 4 << 20;

/// The active segment is closed for compaction only if its garbage exceeds the size of a full
/// segment divided by this.
const MIN_GARBAGE_DIVISOR: u64 = 256;

/// Result of a compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// Removed segment files, in the order of their removal.
    pub segments: Vec<u32>,
    /// Bytes of the removed files.
    pub removed_bytes: u64,
    /// Bytes of copied records.
    pub moved_bytes: u64,
}

/// A request to compact segments with at least `min_percent` percent garbage.
pub(super) struct CompactRequest {
    pub min_percent: u8,
    /// `None` for a background compaction.
    pub reply: Option<oneshot::Sender<Result<Compacted, StoreError>>>,
}

/// Why the compaction of a segment stopped.
enum Stop {
    Failed(StoreError),
    /// The caller dropped its future, or the store is closing.
    Cancelled,
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Stop::Failed(error)
    }
}

impl Core {
    /// Whether a segment has enough garbage for background compaction.
    pub(super) fn worth_tidying(&self) -> bool {
        let active = self.active().segment;
        self.index()
            .compaction_candidate(active, TIDY_PERCENT)
            .is_some()
    }
}

/// The compacting thread.
pub(super) struct Compactor {
    core: Arc<Core>,
    jobs: mpsc::Sender<Job>,
    syncs: mpsc::Sender<Reply>,
}

impl Compactor {
    pub(super) fn new(
        core: Arc<Core>,
        jobs: mpsc::Sender<Job>,
        syncs: mpsc::Sender<Reply>,
    ) -> Self {
        Compactor { core, jobs, syncs }
    }

    /// Handles requests until the channel closes.
    pub(super) fn run(self, mut requests: mpsc::Receiver<CompactRequest>) {
        while let Some(request) = requests.blocking_recv() {
            let mut compacted = Compacted::default();
            let outcome = self.compact_all(&request, &mut compacted);
            match (outcome, request.reply) {
                (Ok(()) | Err(Stop::Cancelled), Some(reply)) => drop(reply.send(Ok(compacted))),
                (Err(Stop::Failed(e)), Some(reply)) => drop(reply.send(Err(e))),
                (Err(Stop::Failed(e)), None) => {
                    warn!(error = %e, "failed to compact segments")
                }
                (_, None) => {}
            }
        }
    }

    fn check_cancelled(&self, request: &CompactRequest) -> Result<(), Stop> {
        let caller_left = request
            .reply
            .as_ref()
            .is_some_and(oneshot::Sender::is_closed);
        if caller_left || self.core.closing.load(Ordering::Acquire) {
            Err(Stop::Cancelled)
        } else {
            Ok(())
        }
    }

    /// Compacts one segment after another until none has enough garbage.
    fn compact_all(&self, request: &CompactRequest, compacted: &mut Compacted) -> Result<(), Stop> {
        self.core.healthy()?;
        if request.reply.is_some() {
            self.close_active(request.min_percent)?;
        }

        loop {
            self.check_cancelled(request)?;
            let active = self.core.active().segment;
            let Some(segment) = self
                .core
                .index()
                .compaction_candidate(active, request.min_percent)
            else {
                return Ok(());
            };

            let before = self
                .core
                .index()
                .segments
                .get(&segment)
                .copied()
                .unwrap_or_default();
            self.compact_segment(segment, before, request, compacted)
                .map_err(|stop| match stop {
                    Stop::Failed(StoreError::Full { source, .. }) => {
                        Stop::Failed(StoreError::Cramped {
                            live: before.live,
                            source,
                        })
                    }
                    other => other,
                })?;
        }
    }

    /// Starts a new segment if the active one has enough garbage to be compacted.
    fn close_active(&self, min_percent: u8) -> Result<(), StoreError> {
        let active = self.core.active().segment;
        let (garbage, enough) = self.core.index().garbage(active, min_percent);
        if enough && garbage > self.core.segment_limit() / MIN_GARBAGE_DIVISOR {
            self.job(Job::Rotate)?;
        }
        Ok(())
    }

    /// Runs a job on the writing thread, and waits for its result.
    fn job(&self, job: impl FnOnce(Reply) -> Job) -> Result<(), StoreError> {
        let (reply, wait) = oneshot::channel();
        self.jobs
            .blocking_send(job(reply))
            .map_err(|_| StoreError::Closed)?;
        wait.blocking_recv().map_err(|_| StoreError::Closed)?
    }

    fn sync(&self) -> Result<(), StoreError> {
        let (reply, wait) = oneshot::channel();
        self.syncs
            .blocking_send(reply)
            .map_err(|_| StoreError::Closed)?;
        wait.blocking_recv().map_err(|_| StoreError::Closed)?
    }

    /// Copies a segment's live records, makes the copies durable, and only then removes its file.
    fn compact_segment(
        &self,
        segment: u32,
        info: SegmentInfo,
        request: &CompactRequest,
        compacted: &mut Compacted,
    ) -> Result<(), Stop> {
        let (moved_bytes, unreadable) = self.relocate(segment, info, request)?;

        // Needed even if nothing was copied: copies of an earlier, failed attempt may not be
        // durable.
        self.sync()?;
        compacted.moved_bytes += moved_bytes;

        if unreadable && self.core.retain_unreadable(segment) {
            return Ok(());
        }
        self.discard(segment)?;
        compacted.segments.push(segment);
        compacted.removed_bytes += info.len;
        debug!(
            segment,
            bytes = info.len,
            moved_bytes,
            "compacted a segment"
        );
        Ok(())
    }

    /// Copies live records and needed tombstones; returns the bytes copied, and whether reads
    /// failed.
    fn relocate(
        &self,
        segment: u32,
        info: SegmentInfo,
        request: &CompactRequest,
    ) -> Result<(u64, bool), Stop> {
        let tombstones_needed = info.tombstones > 0 && self.core.index().tombstones_needed(segment);
        if info.live == 0 && !tombstones_needed {
            return Ok((0, false));
        }

        let io = StoreError::io("compacting a block segment");
        let Some(file) = self.core.file(segment).map_err(&io)? else {
            return Ok((0, false));
        };
        let mut window = Window::new(&file, READ_BYTES);
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        let mut moved_bytes = 0;
        let mut unsynced = 0;
        let mut at = HEAD_BYTES as u64;

        while at < info.len {
            let Some((head, meta)) = read_head(&mut window, at, info.salt).map_err(&io)? else {
                // Damage. Blocks located there are dropped from the index by `discard`.
                at = scan::resync(&mut window, at + 1, info.len, info.salt).map_err(&io)?;
                continue;
            };

            let location = Location {
                segment,
                offset: at as u32,
                meta_len: head.meta_len,
                data_len: head.data_len,
            };
            at += head.total() as u64;
            let Some(hash) = record::meta_hash(head.kind, &meta) else {
                continue;
            };

            if head.kind == RecordKind::Delete {
                if tombstones_needed {
                    batch.push(MovedRecord::Tombstone { hash });
                    batch_bytes += head.total();
                }
            } else {
                let key = self.core.index().key(&hash);
                if self.core.index().get(&key) != Some(location) {
                    continue;
                }

                let data_at = u64::from(location.offset) + (RECORD_BYTES + meta.len()) as u64;
                let data = window
                    .get(data_at, record::stored_len(location.data_len) as usize)
                    .map_err(&io)?;
                if !head.data_valid(data) {
                    // After a failed read the data may still be intact.
                    if !window.has_unreadable() {
                        self.core.drop_damaged(
                            &key,
                            location,
                            &hash,
                            "the block's data does not match its checksum",
                        );
                    }
                    continue;
                }

                let data = Bytes::copy_from_slice(data);
                batch.push(MovedRecord::Block {
                    hash,
                    from: location,
                    meta,
                    data,
                });
                batch_bytes += head.total();
            }

            if batch_bytes >= BATCH_BYTES {
                self.check_cancelled(request)?;
                let bytes = std::mem::take(&mut batch_bytes) as u64;
                self.job(|reply| Job::Move(std::mem::take(&mut batch), reply))?;
                moved_bytes += bytes;
                unsynced += bytes;
                if unsynced >= SYNC_BYTES {
                    self.sync()?;
                    unsynced = 0;
                }
            }
        }

        moved_bytes += batch_bytes as u64;
        self.job(|reply| Job::Move(batch, reply))?;
        Ok((moved_bytes, window.has_unreadable()))
    }

    /// Removes a segment without live records.
    fn discard(&self, segment: u32) -> Result<(), StoreError> {
        // Blocks still located there are damaged.
        let has_live = self
            .core
            .index()
            .segments
            .get(&segment)
            .is_some_and(|info| info.live > 0);
        let remaining = if has_live {
            self.core.index().in_segment(segment)
        } else {
            Vec::new()
        };
        for (key, location) in remaining {
            self.core.drop_damaged(
                &key,
                location,
                b"",
                "its record could not be read when its segment was compacted",
            );
        }

        let remove = || -> io::Result<Option<File>> {
            let path = segment_path(&self.core.dir, segment);
            let file = match OpenOptions::new().write(true).open(&path) {
                Ok(file) => Some(file),
                // An earlier attempt has removed it.
                Err(e) if e.kind() == io::ErrorKind::NotFound => None,
                Err(e) => return Err(e),
            };
            if file.is_some() {
                fs::remove_file(path)?;
            }
            let _ = fs::remove_file(checkpoint_path(&self.core.dir, segment));
            sync_dir(&self.core.dir)?;
            Ok(file)
        };
        let file = remove().map_err(StoreError::io("removing a compacted block segment"))?;

        let has_readers = self.core.forget(segment);
        if let Some(file) = file.filter(|_| !has_readers) {
            free_gradually(&file);
        }
        Ok(())
    }
}

/// Frees most of an unlinked file's space in steps; closing it frees the rest.
fn free_gradually(file: &File) {
    let mut remaining = file.metadata().map_or(0, |meta| meta.len());
    while remaining > FREED_BYTES {
        remaining -= FREED_BYTES;
        if file.set_len(remaining).is_err() {
            return;
        }
    }
}

/// The valid fixed part and meta part of the record at `at`.
fn read_head(
    window: &mut Window<'_>,
    at: u64,
    salt: u64,
) -> io::Result<Option<(RecordHead, Vec<u8>)>> {
    let Some(head) = RecordHead::decode(window.get(at, RECORD_BYTES)?) else {
        return Ok(None);
    };
    let bytes = window.get(at, RECORD_BYTES + head.meta_len as usize)?;
    Ok(head
        .head_valid(bytes, salt)
        .then(|| (head, bytes[RECORD_BYTES..].to_vec())))
}
