//! The writing thread of the log: writes frames, syncs, starts new segments and removes old ones.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::{self, File, OpenOptions},
    io::{self, Read as _},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
    time::Duration,
};

use super::{
    frame::{FRAME_HEAD_BYTES, FrameBuilder, HEAD_BYTES, RecordKind},
    replay::{Corruption, Entries, EntryLocation, HardState, Replay, ScannedSegment},
    segments::{self, ActiveSegment, Spare},
    state::{QueuedWrite, Shared, WrittenEntry},
};
use crate::{
    StoreError,
    files::{drop_page_cache, make_dir},
};

/// Bytes per frame, if it has more than one item.
const GROUP_BYTES: usize = 8 << 20;
/// How long a committed position waits to share a sync.
const COMMITTED_DELAY: Duration = Duration::from_secs(1);
/// Largest frame buffer that is reused, in bytes.
const KEEP_BUFFER_BYTES: usize = 1 << 20;
/// Lower bound for the configured size of a segment.
const MIN_SEGMENT_BYTES: u64 = 4096;

/// A segment before the current one.
struct OldSegment {
    segment: u64,
    max_index: Option<u64>,
}

/// The writer, which owns the log's files.
pub(super) struct Writer {
    dir: PathBuf,
    segment_bytes: u64,
    hard_state: HardState,
    next_frame: u64,
    /// First and last index of the written entries, as a replay would find them.
    range: Option<(u64, u64)>,
    old: VecDeque<OldSegment>,
    active: ActiveSegment,
    /// The thread that preallocates the next segment.
    spare: Option<JoinHandle<io::Result<Spare>>>,
    /// The previous frame's buffer, for reuse.
    buffer: Vec<u8>,
}

/// A valid segment file.
struct SegmentFile {
    segment: u64,
    scanned: ScannedSegment,
    bytes: u64,
}

/// The content of a log's files.
pub(super) struct LogFiles {
    replay: Replay,
    segments: Vec<SegmentFile>,
    /// Content of the newest segment.
    newest: Vec<u8>,
    /// Obsolete segments.
    stale: Vec<u64>,
    /// Temporary files of the previous process.
    leftovers: Vec<PathBuf>,
}

/// Reads the log in `dir` and changes nothing; damage is an error.
pub(super) fn read(dir: &Path) -> Result<LogFiles, StoreError> {
    let io = StoreError::io("reading the log");
    let (mut numbers, leftovers) = segments::list(dir).map_err(&io)?;

    // A crash may interrupt the removal of old segments; the valid ones are consecutive up to the
    // newest.
    let first_valid = numbers
        .windows(2)
        .rposition(|w| w[0] + 1 != w[1])
        .map_or(0, |at| at + 1);
    let stale: Vec<u64> = numbers.drain(..first_valid).collect();

    let mut replay = Replay::default();
    let mut found = Vec::new();
    let mut newest = Vec::new();
    for &segment in &numbers {
        let path = segments::path(dir, segment);
        let damaged = |corruption: Corruption| StoreError::Damaged {
            what: path.display().to_string(),
            offset: corruption.offset,
            reason: format!(
                "{}; this node must not vote with a damaged log: remove it from its cluster and \
                 join again",
                corruption.reason
            ),
        };

        let mut file = File::open(&path).map_err(&io)?;
        drop_page_cache(&file);
        newest = Vec::new();
        file.read_to_end(&mut newest).map_err(&io)?;

        let scanned = replay.segment(segment, &newest).map_err(damaged)?;
        if scanned.torn && numbers.last() != Some(&segment) {
            let reason = "a bad record precedes a later segment".into();
            return Err(damaged(Corruption {
                offset: scanned.end as u64,
                reason,
            }));
        }
        found.push(SegmentFile {
            segment,
            scanned,
            bytes: newest.len() as u64,
        });
    }

    if let Some(&first) = numbers.first() {
        replay
            .check_start(first)
            .map_err(|corruption| StoreError::Damaged {
                what: dir.display().to_string(),
                offset: corruption.offset,
                reason: format!(
                    "{}; remove this node from its cluster and join again",
                    corruption.reason
                ),
            })?;
    }

    Ok(LogFiles {
        replay,
        segments: found,
        newest,
        stale,
        leftovers,
    })
}

/// Result of [`Writer::open`].
pub(super) struct Opened {
    pub writer: Writer,
    pub entries: Entries,
    /// The segment files from which the entries are read, by number.
    pub files: BTreeMap<u32, Arc<File>>,
}

impl Writer {
    /// Replays the log and prepares it for writing.
    pub(super) fn open(dir: &Path, segment_bytes: u32) -> Result<Opened, StoreError> {
        let io = StoreError::io("opening the log");
        make_dir(dir).map_err(&io)?;
        let LogFiles {
            replay,
            segments: found,
            newest,
            stale,
            leftovers,
        } = read(dir)?;
        for path in leftovers {
            fs::remove_file(path).map_err(&io)?;
        }

        let last = found.last().map(|file| file.segment);
        let needs_first_frame = found.last().is_none_or(|file| file.scanned.frames == 0);
        let mut old = VecDeque::new();
        let mut files = BTreeMap::new();
        let mut active = None;
        for SegmentFile {
            segment,
            scanned,
            bytes,
        } in found
        {
            let path = segments::path(dir, segment);
            let file = OpenOptions::new()
                .read(true)
                .write(true)
                .open(&path)
                .map_err(&io)?;
            if scanned.torn {
                warn!(
                    segment,
                    offset = scanned.end,
                    "the log ends in a torn write; discarding that write"
                );
                erase_tail(&file, &newest, scanned.end).map_err(&io)?;
            }

            let file = Arc::new(file);
            files.insert(segment as u32, Arc::clone(&file));
            if last == Some(segment) {
                active = Some(ActiveSegment {
                    head: scanned.head,
                    file,
                    bytes,
                    end: scanned.end as u64,
                    max_index: scanned.max_index,
                });
            } else {
                old.push_back(OldSegment {
                    segment,
                    max_index: scanned.max_index,
                });
            }
        }

        let segment_bytes = u64::from(segment_bytes).max(MIN_SEGMENT_BYTES);
        let active = match active {
            Some(active) => active,
            None => {
                let spare = Spare::create(dir, 1, segment_bytes).map_err(&io)?;
                let active = spare.install(dir).map_err(&io)?;
                files.insert(1, Arc::clone(&active.file));
                active
            }
        };
        for segment in stale {
            fs::remove_file(segments::path(dir, segment)).map_err(&io)?;
        }

        let Replay {
            hard_state,
            entries,
            next_frame,
            ..
        } = replay;
        let mut writer = Writer {
            dir: dir.into(),
            segment_bytes,
            hard_state,
            next_frame: next_frame.unwrap_or(1),
            range: entries.last().map(|last| (entries.first, last)),
            old,
            active,
            spare: None,
            buffer: Vec::new(),
        };

        if needs_first_frame {
            writer.begin().map_err(&io)?;
        } else {
            // Replayed records may not be durable yet.
            writer.active.file.sync_all().map_err(&io)?;
        }
        Ok(Opened {
            writer,
            entries,
            files,
        })
    }

    pub(super) fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Writes until the log is closed.
    pub(super) fn run(mut self, shared: &Shared) {
        while let Some((items, committed)) = next_group(shared) {
            match self.write(&items, committed, shared) {
                Ok(written) => {
                    shared.lock().written(written);
                    let purged = self.remove_old(shared);
                    for item in items {
                        item.finish(Ok(()));
                    }
                    if let Err(e) = purged {
                        warn!(error = %e, "failed to remove an obsolete log segment");
                    }
                }
                Err(error) => return poison(shared, items, &error),
            }
        }
    }

    /// Writes and syncs one frame; returns the locations of its entries.
    fn write(
        &mut self,
        items: &[QueuedWrite],
        committed: Option<Vec<u8>>,
        shared: &Shared,
    ) -> io::Result<Vec<WrittenEntry>> {
        let mut frame = FrameBuilder::new(std::mem::take(&mut self.buffer));
        let mut written = Vec::new();
        for item in items {
            match item {
                QueuedWrite::Append {
                    entries,
                    truncated_from,
                    ..
                } => {
                    for (index, entry) in entries {
                        let at = frame.push(RecordKind::Entry, *index, entry);
                        let location = EntryLocation {
                            segment: 0,
                            offset: at as u32,
                            len: (frame.len() - at) as u32,
                        };
                        written.push(WrittenEntry {
                            index: *index,
                            truncated_from: *truncated_from,
                            location,
                        });
                    }
                }
                QueuedWrite::Record {
                    kind,
                    index,
                    payload,
                    ..
                } => {
                    frame.push(*kind, *index, payload);
                }
            }
        }
        if let Some(committed) = &committed {
            frame.push(RecordKind::Committed, 0, committed);
        }

        if self.active.end + frame.len() as u64 > self.active.bytes {
            self.rotate(frame.len() as u64, shared)?;
        }
        let start = self.active.end;
        self.write_frame(frame)?;

        // So far the locations are relative to the frame.
        for WrittenEntry { location, .. } in &mut written {
            location.segment = self.active.head.segment as u32;
            location.offset += start as u32;
        }
        for item in items {
            self.apply(item);
        }
        if committed.is_some() {
            self.hard_state.committed = committed;
        }

        if self.spare.is_none() && self.active.end > self.active.bytes / 2 {
            let next = self.active.head.segment + 1;
            self.spare = Spare::create_in_background(&self.dir, next, self.segment_bytes);
        }
        Ok(written)
    }

    /// Updates the state that the next segment repeats.
    fn apply(&mut self, item: &QueuedWrite) {
        match item {
            QueuedWrite::Append { entries, .. } => {
                if let (Some((first, _)), Some((last, _))) = (entries.first(), entries.last()) {
                    self.range = Some((self.range.map_or(*first, |range| range.0), *last));
                    self.active.max_index = self.active.max_index.max(Some(*last));
                }
            }

            QueuedWrite::Record {
                kind,
                index,
                payload,
                ..
            } => match kind {
                RecordKind::Vote => self.hard_state.vote = Some(payload.clone()),
                RecordKind::Truncate => {
                    let kept = self.range.filter(|(first, _)| first <= index);
                    self.range = kept.map(|(first, last)| (first, last.min(*index)));
                }
                RecordKind::TruncateAll => self.range = None,
                RecordKind::Purge => {
                    self.hard_state.purged = Some((*index, payload.clone()));
                    let kept = self.range.filter(|(_, last)| last > index);
                    self.range = kept.map(|(first, last)| (first.max(index + 1), last));
                }
                _ => {}
            },
        }
    }

    /// Appends a frame and syncs.
    fn write_frame(&mut self, frame: FrameBuilder) -> io::Result<()> {
        let bytes = frame.finish(self.next_frame, self.active.head.salt);
        self.active.file.write_all_at(&bytes, self.active.end)?;
        self.active.file.sync_data()?;

        self.active.end += bytes.len() as u64;
        self.next_frame += 1;
        if bytes.capacity() <= KEEP_BUFFER_BYTES {
            self.buffer = bytes;
        }
        Ok(())
    }

    /// Writes a segment's first frame: the state from older segments.
    fn begin(&mut self) -> io::Result<()> {
        let frame = self.first_frame();
        self.write_frame(frame)
    }

    fn first_frame(&self) -> FrameBuilder {
        let mut frame = FrameBuilder::new(Vec::new());
        match self.range {
            Some((_, last)) => frame.push(RecordKind::Begin, last, &[1]),
            None => frame.push(RecordKind::Begin, 0, &[]),
        };

        if let Some(vote) = &self.hard_state.vote {
            frame.push(RecordKind::Vote, 0, vote);
        }
        if let Some(committed) = &self.hard_state.committed {
            frame.push(RecordKind::Committed, 0, committed);
        }
        if let Some((index, meta)) = &self.hard_state.purged {
            frame.push(RecordKind::Purge, *index, meta);
        }
        frame
    }

    /// Starts the next segment, with space for `needed` bytes after its first frame.
    fn rotate(&mut self, needed: u64, shared: &Shared) -> io::Result<()> {
        let needed =
            needed + HEAD_BYTES as u64 + self.first_frame().len() as u64 + FRAME_HEAD_BYTES as u64;
        let segment = self.active.head.segment + 1;

        let preallocated = match self.spare.take() {
            Some(thread) => thread
                .join()
                .map_err(|_| io::Error::other("the thread that preallocates segments panicked"))?
                .ok(),
            None => None,
        };
        let spare = match preallocated {
            Some(spare) if spare.bytes >= needed => spare,
            _ => Spare::create(&self.dir, segment, needed.max(self.segment_bytes))?,
        };
        let active = spare.install(&self.dir)?;

        self.old.push_back(OldSegment {
            segment: self.active.head.segment,
            max_index: self.active.max_index,
        });
        shared
            .lock()
            .files
            .insert(segment as u32, Arc::clone(&active.file));
        self.active = active;
        self.begin()
    }

    /// Removes the oldest segments whose entries are all purged.
    fn remove_old(&mut self, shared: &Shared) -> io::Result<()> {
        let Some((purged, _)) = self.hard_state.purged else {
            return Ok(());
        };

        while self
            .old
            .front()
            .is_some_and(|old| old.max_index.is_none_or(|max_index| max_index <= purged))
        {
            let Some(old) = self.old.pop_front() else {
                break;
            };
            shared.lock().files.remove(&(old.segment as u32));
            fs::remove_file(segments::path(&self.dir, old.segment))?;
        }
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The folder may be reopened after this; the other thread must not write to it then.
        if let Some(spare) = self.spare.take() {
            let _ = spare.join();
        }
    }
}

/// Waits for the items and the committed position of the next frame. Returns `None` when the log is
/// closed and nothing is left to write.
fn next_group(shared: &Shared) -> Option<(Vec<QueuedWrite>, Option<Vec<u8>>)> {
    let mut state = shared.lock();
    let mut waited = false;
    let items = loop {
        let items = state.take(GROUP_BYTES);
        let is_committed_due = state.committed.is_some() && (waited || state.closed);
        if !items.is_empty() || is_committed_due {
            break items;
        }
        if state.closed {
            return None;
        }

        // After one delay with nothing to write, the thread sleeps until it is woken.
        state.idle = waited;
        waited = if waited {
            shared.wake.wait(&mut state);
            false
        } else {
            shared
                .wake
                .wait_for(&mut state, COMMITTED_DELAY)
                .timed_out()
        };
        state.idle = false;
    };

    // The committed position may refer to an entry that is still queued, and must not become
    // durable before that entry.
    let committed = if state.is_empty() {
        state.committed.take()
    } else {
        None
    };
    drop(state);

    shared.not_full.notify_all();
    Some((items, committed))
}

/// Stops the log after the write of `items` has failed: they, and all queued and later writes, get
/// the error.
fn poison(shared: &Shared, items: Vec<QueuedWrite>, error: &io::Error) {
    error!(%error, "failed to write the Raft log; it accepts no more writes");
    let text = format!(
        "failed to write the Raft log: {error}; check the disk and its free space, then restart"
    );

    let mut state = shared.lock();
    state.poison = Some(text.clone());
    let waiting = state.take_all();
    drop(state);

    shared.not_full.notify_all();
    for item in items.into_iter().chain(waiting) {
        item.finish(Err(io::Error::new(error.kind(), text.clone())));
    }
}

/// Overwrites a torn tail after `end` with zeros.
fn erase_tail(file: &File, bytes: &[u8], end: usize) -> io::Result<()> {
    let last = bytes.iter().rposition(|&b| b != 0).map_or(end, |at| at + 1);
    file.write_all_at(&vec![0; last.saturating_sub(end)], end as u64)?;
    file.sync_all()
}
