//! The write-ahead log (WAL) under Raft: entries and votes are durable before this node replies.
//! Start with [`Wal`].
//!
//! One thread writes all queued records as one frame with one fdatasync. Segment files are filled
//! with zeros before use, so that an append changes no metadata. After a failed write or sync the
//! log accepts nothing until the next start, because the state of the disk is unknown.

use std::{
    io,
    path::Path,
    sync::{Arc, Weak},
    thread::{self, JoinHandle},
};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::{StoreError, files::Lock};

mod frame;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod replay;
mod segments;
mod state;
#[cfg(test)]
mod tests;
mod writer;

use frame::RecordKind;
use state::{QueuedWrite, Shared};

/// Checks the log in `dir`, which may be in use, without changing it. Blocking.
pub(crate) fn check(dir: &Path) -> Result<(), StoreError> {
    const ATTEMPTS: usize = 3;

    // A concurrent write may look torn, so a failure is confirmed by reading again.
    let mut outcome = Ok(());
    for _ in 0..ATTEMPTS {
        outcome = writer::read(dir).map(drop);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// State of a log when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The last saved vote.
    pub vote: Option<Vec<u8>>,
    /// The last saved committed position.
    pub committed: Option<Vec<u8>>,
    /// The last purged index, with the metadata saved for it.
    pub purged: Option<(u64, Vec<u8>)>,
    /// Index of the last entry.
    pub last: Option<u64>,
    /// Index of the first entry.
    pub first: Option<u64>,
}

/// Called when an append is durable or has failed.
pub type AppendDone = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Bytes that may wait to be written before [`Wal::append`] blocks.
const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Longest entry, vote or metadata, in bytes.
pub const MAX_ENTRY_BYTES: usize = 64 << 20;

/// An open log. Cheap to clone; closed when the last clone is dropped.
#[derive(Clone)]
pub struct Wal {
    inner: Arc<Inner>,
}

/// A handle that shows whether a log is still open, without keeping it open.
pub(crate) struct WeakWal(Weak<Inner>);

impl WeakWal {
    pub(crate) fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }
}

struct Inner {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.wake.notify_all();

        // An [`AppendDone`] may drop the last clone on the writing thread, which cannot join
        // itself.
        if let Some(writer) = self.writer.take()
            && writer.thread().id() != thread::current().id()
        {
            let _ = writer.join();
        }
    }
}

impl Wal {
    /// Opens or creates the log in `dir`. A torn tail is cut off; other damage is
    /// [`StoreError::Damaged`], and leaves the files unchanged.
    pub fn open(
        dir: &Path,
        segment_bytes: u32,
        lock: Option<Arc<Lock>>,
    ) -> Result<(Wal, Recovered), StoreError> {
        let writer::Opened {
            writer,
            entries,
            files,
        } = writer::Writer::open(dir, segment_bytes)?;
        let recovered = Recovered {
            vote: writer.hard_state().vote.clone(),
            committed: writer.hard_state().committed.clone(),
            purged: writer.hard_state().purged.clone(),
            last: entries.last(),
            first: entries.last().map(|_| entries.first),
        };

        let shared = Arc::new(Shared::new(
            entries,
            recovered.purged.as_ref().map(|(index, _)| *index),
            files,
        ));
        let thread = {
            let shared = Arc::clone(&shared);
            thread::Builder::new().name("wal".into()).spawn(move || {
                writer.run(&shared);
                drop(lock);
            })
        };
        let writer = thread.map_err(StoreError::io("starting the log's thread"))?;

        let inner = Arc::new(Inner {
            shared,
            writer: Some(writer),
        });
        Ok((Wal { inner }, recovered))
    }

    pub(crate) fn downgrade(&self) -> WeakWal {
        WeakWal(Arc::downgrade(&self.inner))
    }

    /// Appends entries with consecutive indexes, which can be read at once. `done` runs on the
    /// writing thread when they are durable, so it must be short. Blocks while more than 64 MiB are
    /// queued.
    pub fn append(&self, entries: Vec<(u64, Bytes)>, done: AppendDone) {
        let shared = &self.inner.shared;
        let mut state = shared.lock();
        while state.queued_bytes > MAX_QUEUED_BYTES && state.poison.is_none() {
            shared.not_full.wait(&mut state);
        }

        if let Err(error) = state.check(&entries) {
            drop(state);
            done(Err(error));
            return;
        }

        state.append(entries, done);
        drop(state);
        shared.wake.notify_one();
    }

    /// Saves the vote; durable on return.
    pub async fn save_vote(&self, vote: Vec<u8>) -> io::Result<()> {
        self.write_record(RecordKind::Vote, 0, vote).await
    }

    /// Saves the committed position; durable with the next write, or within a second.
    pub async fn save_committed(&self, committed: Vec<u8>) -> io::Result<()> {
        check_len(committed.len())?;

        let mut state = self.inner.shared.lock();
        state.healthy()?;
        state.committed = Some(committed);
        let idle = state.idle;
        drop(state);

        if idle {
            self.inner.shared.wake.notify_one();
        }
        Ok(())
    }

    /// Removes all entries after `index`, or all of them; durable on return.
    pub async fn truncate_after(&self, index: Option<u64>) -> io::Result<()> {
        match index {
            Some(index) => {
                self.write_record(RecordKind::Truncate, index, Vec::new())
                    .await
            }
            None => {
                self.write_record(RecordKind::TruncateAll, 0, Vec::new())
                    .await
            }
        }
    }

    /// Removes all entries up to `index`, which may be beyond the last one, and saves `meta`;
    /// durable on return. An index below the previous purge is ignored.
    pub async fn purge_upto(&self, index: u64, meta: Vec<u8>) -> io::Result<()> {
        let purged = self.inner.shared.lock().purged;
        if purged.is_some_and(|purged| index < purged) {
            return Ok(());
        }
        self.write_record(RecordKind::Purge, index, meta).await
    }

    /// Entries `from..to_excl`, up to `max_bytes` but at least one, if there is any.
    pub async fn read(
        &self,
        from: u64,
        to_excl: u64,
        max_bytes: usize,
    ) -> io::Result<Vec<(u64, Bytes)>> {
        let plan = self.inner.shared.lock().plan(from, to_excl, max_bytes)?;
        if plan.on_disk.is_empty() {
            return Ok(plan.recent);
        }

        let task = ipfs_kit_base::spawn_blocking(move || plan.read());
        task.await.map_err(io::Error::other)?
    }

    /// Queues a record other than an entry, and waits until it is durable.
    async fn write_record(&self, kind: RecordKind, index: u64, payload: Vec<u8>) -> io::Result<()> {
        check_len(payload.len())?;

        let (done, wait) = oneshot::channel();
        {
            let mut state = self.inner.shared.lock();
            state.healthy()?;
            state.apply(kind, index);
            state.push(QueuedWrite::Record {
                kind,
                index,
                payload,
                done,
            });
        }

        self.inner.shared.wake.notify_one();
        wait.await
            .unwrap_or_else(|_| Err(io::Error::other("the log is closed")))
    }
}

fn check_len(bytes: usize) -> io::Result<()> {
    if bytes <= MAX_ENTRY_BYTES {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("a log entry of {bytes} bytes is over the limit of {MAX_ENTRY_BYTES} bytes"),
    ))
}
