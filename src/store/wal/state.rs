//! State shared by callers and the writing thread: the index of entries, recent entries, and the
//! write queue.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    io,
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::io::{Errno, pread};
use tokio::sync::oneshot;

use super::{
    AppendDone, check_len,
    frame::{self, RecordKind},
    replay::{Entries, EntryLocation},
};

/// Bytes of recent entries kept in memory, so that followers and the state machine rarely read the
/// disk.
const RECENT_BYTES: usize = 4 << 20;
/// Bytes that a queued record counts in addition to its payload.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// An item of the write queue.
pub(super) enum QueuedWrite {
    /// Entries to append; those from `truncated_from` on were truncated while queued.
    Append {
        entries: Vec<(u64, Bytes)>,
        truncated_from: u64,
        done: AppendDone,
    },
    /// Any other record.
    Record {
        kind: RecordKind,
        index: u64,
        payload: Vec<u8>,
        done: oneshot::Sender<io::Result<()>>,
    },
}

impl QueuedWrite {
    fn bytes(&self) -> usize {
        match self {
            QueuedWrite::Append { entries, .. } => entries
                .iter()
                .map(|(_, entry)| entry.len() + RECORD_OVERHEAD_BYTES)
                .sum(),
            QueuedWrite::Record { payload, .. } => payload.len() + RECORD_OVERHEAD_BYTES,
        }
    }

    pub(super) fn finish(self, result: io::Result<()>) {
        match self {
            QueuedWrite::Append { done, .. } => done(result),
            QueuedWrite::Record { done, .. } => drop(done.send(result)),
        }
    }
}

/// An entry in a frame that the writing thread has written.
pub(super) struct WrittenEntry {
    pub index: u64,
    /// Copied from the entry's [`QueuedWrite::Append`].
    pub truncated_from: u64,
    pub location: EntryLocation,
}

pub(super) struct Shared {
    state: Mutex<LogState>,
    /// The queue is no longer empty.
    pub wake: Condvar,
    /// The queue is no longer full.
    pub not_full: Condvar,
}

impl Shared {
    pub(super) fn new(
        entries: Entries,
        purged: Option<u64>,
        files: BTreeMap<u32, Arc<File>>,
    ) -> Self {
        let state = LogState {
            entries,
            purged,
            files,
            recent: VecDeque::new(),
            recent_bytes: 0,
            queue: VecDeque::new(),
            queued_bytes: 0,
            in_flight_truncated_from: u64::MAX,
            committed: None,
            idle: false,
            poison: None,
            closed: false,
        };
        Shared {
            state: Mutex::new(state),
            wake: Condvar::new(),
            not_full: Condvar::new(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock()
    }
}

pub(super) struct LogState {
    pub entries: Entries,
    pub purged: Option<u64>,
    /// Open segment files, for reading.
    pub files: BTreeMap<u32, Arc<File>>,
    /// The last entries, including all that are not written yet.
    recent: VecDeque<Bytes>,
    recent_bytes: usize,
    queue: VecDeque<QueuedWrite>,
    pub queued_bytes: usize,
    /// Entries from this index on were truncated while they were being written.
    in_flight_truncated_from: u64,
    /// A committed position to be written.
    pub committed: Option<Vec<u8>>,
    /// Whether the writer waits without a timeout, and so has to be woken for a committed position.
    pub idle: bool,
    /// Why writing has stopped.
    pub poison: Option<String>,
    pub closed: bool,
}

impl LogState {
    pub(super) fn healthy(&self) -> io::Result<()> {
        match &self.poison {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(reason.clone())),
        }
    }

    /// Checks that `entries` continue the log.
    pub(super) fn check(&self, entries: &[(u64, Bytes)]) -> io::Result<()> {
        self.healthy()?;

        let mut next = match (self.entries.last(), self.purged) {
            (Some(last), _) => Some(last + 1),
            (None, Some(purged)) => Some(purged + 1),
            (None, None) => None,
        };
        for (index, entry) in entries {
            check_len(entry.len())?;
            if next.is_some_and(|next| next != *index) {
                let text = format!("log entry {index} does not follow the one before it");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
            }
            next = Some(index + 1);
        }
        Ok(())
    }

    pub(super) fn append(&mut self, entries: Vec<(u64, Bytes)>, done: AppendDone) {
        for (index, entry) in &entries {
            self.entries.push(*index, EntryLocation::default());
            self.recent_bytes += entry.len();
            self.recent.push_back(entry.clone());
        }

        self.push(QueuedWrite::Append {
            entries,
            truncated_from: u64::MAX,
            done,
        });
    }

    /// Applies a truncation or purge in memory; its record is written later.
    pub(super) fn apply(&mut self, kind: RecordKind, index: u64) {
        match kind {
            RecordKind::Truncate => self.truncate(index.saturating_add(1)),
            RecordKind::TruncateAll => self.truncate(0),
            RecordKind::Purge => {
                self.purged = Some(index);
                self.entries.purge(index);
                self.fit_recent();
            }
            _ => {}
        }
    }

    fn truncate(&mut self, next: u64) {
        let before = self.entries.locations.len();
        self.entries.truncate(next);
        for _ in self.entries.locations.len()..before {
            if let Some(entry) = self.recent.pop_back() {
                self.recent_bytes -= entry.len();
            }
        }

        self.in_flight_truncated_from = self.in_flight_truncated_from.min(next);
        for item in &mut self.queue {
            if let QueuedWrite::Append { truncated_from, .. } = item {
                *truncated_from = (*truncated_from).min(next);
            }
        }
    }

    /// Drops entries from memory that are purged, or old and on disk.
    fn fit_recent(&mut self) {
        let locations = &self.entries.locations;
        while let Some(oldest) = self.recent.front() {
            let purged = self.recent.len() > locations.len();
            let on_disk = || {
                locations
                    .get(locations.len() - self.recent.len())
                    .is_some_and(|location| location.segment != 0)
            };
            let is_evictable = purged || (self.recent_bytes > RECENT_BYTES && on_disk());
            if !is_evictable {
                break;
            }

            self.recent_bytes -= oldest.len();
            self.recent.pop_front();
        }
    }

    pub(super) fn push(&mut self, item: QueuedWrite) {
        self.queued_bytes += item.bytes();
        self.queue.push_back(item);
    }

    /// Dequeues the next items, up to about `max_bytes`.
    pub(super) fn take(&mut self, max_bytes: usize) -> Vec<QueuedWrite> {
        let mut out = Vec::new();
        let mut bytes = 0;
        while let Some(item) = self.queue.front() {
            let more = item.bytes();
            if !out.is_empty() && bytes + more > max_bytes {
                break;
            }
            bytes += more;
            out.extend(self.queue.pop_front());
        }

        self.queued_bytes -= bytes;
        self.in_flight_truncated_from = u64::MAX;
        out
    }

    /// Whether the queue is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Dequeues everything after a failure.
    pub(super) fn take_all(&mut self) -> Vec<QueuedWrite> {
        self.queued_bytes = 0;
        self.queue.drain(..).collect()
    }

    /// Records the locations of written entries, except those that were truncated or purged
    /// meanwhile.
    pub(super) fn written(&mut self, entries: Vec<WrittenEntry>) {
        for WrittenEntry {
            index,
            truncated_from,
            location,
        } in entries
        {
            if index >= truncated_from.min(self.in_flight_truncated_from)
                || index < self.entries.first
            {
                continue;
            }
            let at = (index - self.entries.first) as usize;
            if let Some(slot) = self.entries.locations.get_mut(at) {
                *slot = location;
            }
        }

        self.fit_recent();
    }

    /// Plans a read of entries.
    pub(super) fn plan(&self, from: u64, to_excl: u64, max_bytes: usize) -> io::Result<ReadPlan> {
        let mut plan = ReadPlan {
            on_disk: Vec::new(),
            recent: Vec::new(),
        };
        let recent_from = self.entries.next() - self.recent.len() as u64;

        let mut bytes = 0;
        for index in from..to_excl {
            let Some(location) = self.entries.get(index) else {
                break;
            };
            let recent = index
                .checked_sub(recent_from)
                .and_then(|at| self.recent.get(at as usize));
            bytes += recent.map_or(location.len as usize, Bytes::len);
            if bytes > max_bytes && index != from {
                break;
            }

            match recent {
                Some(entry) => plan.recent.push((index, entry.clone())),
                None => {
                    let file = self.files.get(&location.segment);
                    let file =
                        file.ok_or_else(|| io::Error::other("a log segment in use was removed"))?;
                    plan.on_disk.push(DiskEntry {
                        index,
                        location,
                        file: Arc::clone(file),
                    });
                }
            }
        }
        Ok(plan)
    }
}

/// An entry that has to be read from a segment file.
pub(super) struct DiskEntry {
    index: u64,
    location: EntryLocation,
    file: Arc<File>,
}

/// A planned read: older entries from disk, then recent ones from memory.
pub(super) struct ReadPlan {
    pub on_disk: Vec<DiskEntry>,
    pub recent: Vec<(u64, Bytes)>,
}

impl ReadPlan {
    /// Reads the entries. Blocking.
    pub(super) fn read(self) -> io::Result<Vec<(u64, Bytes)>> {
        let mut out = Vec::with_capacity(self.on_disk.len() + self.recent.len());
        for DiskEntry {
            index,
            location,
            file,
        } in self.on_disk
        {
            let mut record = vec![0; location.len as usize];
            let mut filled = 0;
            while filled < record.len() {
                match pread(
                    &*file,
                    &mut record[filled..],
                    u64::from(location.offset) + filled as u64,
                ) {
                    Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                    Ok(n) => filled += n,
                    Err(Errno::INTR) => {}
                    Err(e) => return Err(e.into()),
                }
            }

            let entry = frame::entry(&record.into(), index).ok_or_else(|| {
                let text = format!(
                    "log entry {index} is damaged in segment {} at {}",
                    location.segment, location.offset
                );
                io::Error::new(io::ErrorKind::InvalidData, text)
            })?;
            out.push((index, entry));
        }

        out.extend(self.recent);
        Ok(out)
    }
}
