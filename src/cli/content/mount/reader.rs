//! Reads files in segments, with one API request per segment.
//!
//! A sequential read starts a larger segment and prefetches the one after it; a random read fetches
//! only its own bytes. The kernel caches the data, so a segment is dropped once it has been read.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use fuser::Errno;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::{Tasks, time};

use super::{inodes::Inode, remote::Remote};

/// Maximum total size of the segments of all files.
const MAX_BYTES: u64 = 96 << 20;
const MAX_SEGMENTS: usize = 96;
const MAX_SEGMENT_BYTES: u64 = 8 << 20;
/// How many times larger a segment is than the one before it.
const GROWTH: u64 = 4;
/// A segment that was not read for this long may be evicted for another reader's read-ahead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a failure is cached. The kernel repeats a failed read at once, and that read should not
/// wait for the timeout again.
const FAILURE_TTL: Duration = Duration::from_secs(1);

/// The part of a segment that has arrived.
struct Received {
    /// The pieces of data, each with its offset in the file.
    pieces: Vec<(u64, Bytes)>,
    end: u64,
    failed_at: Option<Instant>,
}

/// A range of an open file that is being downloaded or has been. Dropping the last clone aborts the
/// download.
#[derive(Clone)]
struct Segment {
    handle: u64,
    range: Range<u64>,
    is_sequential: bool,
    used_at: Instant,
    received: watch::Receiver<Received>,
    _download: Arc<AbortOnDropHandle<()>>,
}

pub(super) struct Reader {
    remote: Remote,
    tasks: Tasks,
    segments: Mutex<Vec<Segment>>,
}

impl Segment {
    fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Whether this segment decides the result of a read at `offset`. A failed segment says nothing
    /// about the bytes after the first missing one.
    fn covers(&self, handle: u64, offset: u64) -> bool {
        if self.handle != handle || !self.range.contains(&offset) {
            return false;
        }

        let received = self.received.borrow();
        offset < received.end
            || received
                .failed_at
                .is_none_or(|at| offset == received.end && at.elapsed() < FAILURE_TTL)
    }
}

impl Reader {
    pub(super) fn new(remote: Remote, tasks: Tasks) -> Reader {
        Reader {
            remote,
            tasks,
            segments: Mutex::default(),
        }
    }

    /// All bytes of a range within the file that is open as `handle`.
    pub(super) async fn read(
        &self,
        handle: u64,
        file: &Inode,
        mut range: Range<u64>,
    ) -> Result<Vec<Bytes>, Errno> {
        let mut pieces = Vec::new();
        while !range.is_empty() {
            let mut segment = self.segment(handle, file, &range);
            let end = range.end.min(segment.range.end);
            let received = segment
                .received
                .wait_for(|received| received.end >= end || received.failed_at.is_some())
                .await;
            let received = received.map_err(|_| Errno::EIO)?;

            if received.end < range.start {
                continue;
            }
            if received.end < end {
                return Err(Errno::EIO);
            }

            let first = received
                .pieces
                .partition_point(|(offset, _)| *offset <= range.start)
                - 1;
            for (offset, piece) in received.pieces[first..]
                .iter()
                .take_while(|(offset, _)| *offset < end)
            {
                let from = range.start.saturating_sub(*offset) as usize;
                pieces.push(piece.slice(from..piece.len().min((end - offset) as usize)));
            }
            range.start = end;
        }
        Ok(pieces)
    }

    pub(super) fn close(&self, handle: u64) {
        self.segments().retain(|segment| segment.handle != handle);
    }

    fn segments(&self) -> MutexGuard<'_, Vec<Segment>> {
        self.segments.lock()
    }

    /// Finds or starts the segment with the first byte of `wanted`, and the one after it.
    fn segment(&self, handle: u64, file: &Inode, wanted: &Range<u64>) -> Segment {
        let mut segments = self.segments();
        let previous = segments
            .iter()
            .position(|segment| segment.handle == handle && segment.range.end == wanted.start);
        let previous = previous.map(|at| segments.swap_remove(at).bytes());

        let current = match touch(&mut segments, handle, wanted.start) {
            Some(segment) => segment,
            None => {
                let grown = previous.map_or(0, |bytes| next_bytes(&mut segments, bytes));
                let end = wanted.end.max(wanted.start.saturating_add(grown));
                self.start(
                    &mut segments,
                    handle,
                    file,
                    wanted.start..end,
                    previous.is_some(),
                )
            }
        };

        let next = current.range.end;
        if current.is_sequential
            && next < file.node.size
            && touch(&mut segments, handle, next).is_none()
        {
            let bytes = next_bytes(&mut segments, current.bytes());
            if bytes >= wanted.end - wanted.start {
                self.start(
                    &mut segments,
                    handle,
                    file,
                    next..next.saturating_add(bytes),
                    true,
                );
            }
        }
        current
    }

    /// Starts downloading a segment, and evicts the least recently used ones beyond the limits.
    fn start(
        &self,
        segments: &mut Vec<Segment>,
        handle: u64,
        file: &Inode,
        mut range: Range<u64>,
        is_sequential: bool,
    ) -> Segment {
        range.end = range.end.min(file.node.size);
        let (sender, received) = watch::channel(Received {
            pieces: Vec::new(),
            end: range.start,
            failed_at: None,
        });
        let downloading = download(
            self.remote.clone(),
            file.address.clone(),
            range.clone(),
            sender,
        );
        let _download = Arc::new(AbortOnDropHandle::new(
            self.tasks.spawn("segment", downloading),
        ));

        let segment = Segment {
            handle,
            range,
            is_sequential,
            used_at: time::now(),
            received,
            _download,
        };

        segments.sort_by_key(|segment| segment.used_at);
        segments.push(segment.clone());
        while segments.len() > MAX_SEGMENTS || total_bytes(segments) > MAX_BYTES {
            segments.remove(0);
        }
        segment
    }
}

async fn download(
    remote: Remote,
    address: String,
    range: Range<u64>,
    sender: watch::Sender<Received>,
) {
    let on_data = |piece: Bytes| {
        sender.send_modify(|received| {
            let offset = received.end;
            received.end += piece.len() as u64;
            received.pieces.push((offset, piece));
        });
    };

    if remote.read(&address, range, on_data).await.is_err() {
        sender.send_modify(|received| received.failed_at = Some(time::now()));
    }
}

/// Finds the segment that covers an offset, and marks it as used.
fn touch(segments: &mut [Segment], handle: u64, offset: u64) -> Option<Segment> {
    let segment = segments
        .iter_mut()
        .find(|segment| segment.covers(handle, offset))?;
    segment.used_at = time::now();
    Some(segment.clone())
}

/// The size of the segment after one of `previous` bytes. It takes a quarter of the free memory at
/// most, so that many readers get small segments and do not evict each other's.
fn next_bytes(segments: &mut Vec<Segment>, previous: u64) -> u64 {
    if total_bytes(segments) > MAX_BYTES / 2 {
        segments.retain(|segment| segment.used_at.elapsed() < IDLE_TIMEOUT);
    }
    (previous * GROWTH)
        .min(MAX_SEGMENT_BYTES)
        .min((MAX_BYTES - total_bytes(segments)) / 4)
}

fn total_bytes(segments: &[Segment]) -> u64 {
    segments.iter().map(Segment::bytes).sum()
}
