//! openraft's log storage over the write-ahead log of [`store`](ipfs_kit_store).

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use bytes::Bytes;
use futures::{Stream, stream};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use ipfs_kit_store::{Recovered, Wal};

use super::{
    stored,
    types::{EntryOf, LogIdOf, TypeConfig, VoteOf, decode_entry, decode_small, encode_entry},
};

/// Bytes of entries in one read, for replication and for applying.
const READ_BYTES: usize = 1024 * 1024;

/// The Raft log. Cheap to clone; clones are the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    wal: Arc<Wal>,
    meta: Arc<Mutex<Metadata>>,
    synced: watch::Sender<Synced>,
    appended: watch::Sender<u64>,
}

/// How far the log is durable.
#[derive(Clone, Debug, Default)]
struct Synced {
    /// The index after the last durable entry.
    next: u64,
    /// Why a write has failed, if one has: no later entry becomes durable.
    failed: Option<Arc<str>>,
}

/// The vote and the bounds of the log, cached in memory.
#[derive(Clone, Debug, Default)]
struct Metadata {
    vote: Option<VoteOf>,
    committed: Option<LogIdOf>,
    purged: Option<LogIdOf>,
    last: Option<LogIdOf>,
    /// The index of the first entry, if there is one.
    first: Option<u64>,
}

impl LogStore {
    /// Opens the log from what the write-ahead log has recovered.
    pub(super) async fn open(wal: Wal, recovered: Recovered) -> io::Result<Self> {
        let read =
            |bytes: &Option<Vec<u8>>| bytes.as_deref().map(decode_small::<LogIdOf>).transpose();
        let vote = recovered
            .vote
            .as_deref()
            .map(decode_small::<VoteOf>)
            .transpose()?;
        let committed = read(&recovered.committed)?;
        let purged = recovered
            .purged
            .as_ref()
            .map(|(_, meta)| decode_small::<LogIdOf>(meta))
            .transpose()?;

        let synced = Synced {
            next: recovered.last.map_or(0, |last| last + 1),
            failed: None,
        };
        let store = LogStore {
            wal: Arc::new(wal),
            meta: Arc::default(),
            synced: watch::Sender::new(synced),
            appended: watch::Sender::default(),
        };

        let last = match recovered.last {
            Some(last) => store
                .read(last, last + 1, 1)
                .await?
                .pop()
                .map(|entry| entry.log_id),
            None => None,
        };
        let last = last.max(purged);
        // Earlier builds could save the committed id before its entry.
        let committed = committed.min(last);
        *store.meta() = Metadata {
            vote,
            committed,
            purged,
            last,
            first: recovered.first,
        };
        Ok(store)
    }

    fn meta(&self) -> MutexGuard<'_, Metadata> {
        self.meta.lock()
    }

    /// The id of the last entry, or of the last purged one.
    pub(super) fn last(&self) -> Option<LogIdOf> {
        self.meta().last
    }

    /// Watches the index of the entry that was appended last.
    pub(super) fn appended(&self) -> watch::Receiver<u64> {
        self.appended.subscribe()
    }

    /// Whether the log has never had a vote or an entry.
    pub(crate) fn is_pristine(&self) -> bool {
        let meta = self.meta();
        meta.vote.is_none() && meta.last.is_none()
    }

    /// The id of the last purged entry.
    pub(super) fn purged(&self) -> Option<LogIdOf> {
        self.meta().purged
    }

    /// The entries in `[from, to)`: about `max_bytes`, but at least one if there is any.
    async fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<EntryOf>> {
        if from >= to {
            return Ok(Vec::new());
        }

        let rows = self.wal.read(from, to, max_bytes).await?;
        rows.into_iter()
            .map(|(_, bytes)| Ok(decode_entry(bytes)?))
            .collect()
    }

    /// Waits until all entries before `next` are durable.
    async fn synced(&self, next: u64) -> io::Result<()> {
        let mut synced = self.synced.subscribe();
        let reached = synced
            .wait_for(|synced| synced.failed.is_some() || synced.next >= next)
            .await;

        match reached.map(|synced| synced.failed.clone()) {
            Ok(None) => Ok(()),
            Ok(Some(reason)) => Err(io::Error::other(reason.to_string())),
            Err(_) => Err(io::Error::other("the log is closed")),
        }
    }

    /// The part of `range` that is in the log.
    fn clamp(&self, range: impl RangeBounds<u64>) -> (u64, u64) {
        let meta = self.meta();
        let from = match range.start_bound() {
            Bound::Included(at) => *at,
            Bound::Excluded(at) => at + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(at) => at + 1,
            Bound::Excluded(at) => *at,
            Bound::Unbounded => u64::MAX,
        };

        let first = meta.first.unwrap_or(u64::MAX);
        let end = meta.last.map_or(0, |id| id.index + 1);
        (from.max(first), to.min(end))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<EntryOf>> {
        let (mut from, to) = self.clamp(range);
        let mut out = Vec::new();
        while from < to {
            let page = self.read(from, to, READ_BYTES).await?;
            let Some(last) = page.last() else { break };
            from = last.log_id.index + 1;
            out.extend(page);
        }
        Ok(out)
    }

    /// Reads entries to apply, after they are durable: the state must not be ahead of the log after
    /// a power cut.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<EntryOf>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = self.clamp(range);
        let log = self.clone();
        let pages = stream::try_unfold((log, from), move |(log, from)| async move {
            let page = log.read(from, to, READ_BYTES).await?;
            let next = page.last().map(|last| last.log_id.index + 1);
            log.synced(next.unwrap_or_default()).await?;
            Ok::<_, io::Error>(
                next.map(|next| (stream::iter(page.into_iter().map(Ok)), (log, next))),
            )
        });
        Box::pin(futures::TryStreamExt::try_flatten(pages))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<EntryOf>> {
        self.read(start, end, READ_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf>> {
        Ok(self.meta().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let meta = self.meta();
        Ok(LogState {
            last_purged_log_id: meta.purged,
            last_log_id: meta.last,
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf) -> io::Result<()> {
        self.wal.save_vote(stored::encode(vote)).await?;
        self.meta().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf>) -> io::Result<()> {
        if let Some(id) = committed {
            self.wal.save_committed(stored::encode(&id)).await?;
        }
        self.meta().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf>> {
        Ok(self.meta().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut last = None;
        let rows: Vec<(u64, Bytes)> = entries
            .into_iter()
            .map(|entry| {
                last = Some(entry.log_id);
                (entry.log_id.index, encode_entry(&entry))
            })
            .collect();

        let Some(first) = rows.first().map(|(index, _)| *index) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };

        let synced = self.synced.clone();
        let next = last.map_or(0, |id| id.index + 1);
        let on_durable = move |result: io::Result<()>| {
            synced.send_modify(|synced| match &result {
                Ok(()) => synced.next = synced.next.max(next),
                Err(e) => synced.failed = Some(e.to_string().into()),
            });
            callback.io_completed(result);
        };
        self.wal.append(rows, Box::new(on_durable));

        // Entries are readable now and durable when the callback runs.
        let mut meta = self.meta();
        meta.last = last;
        meta.first.get_or_insert(first);
        drop(meta);
        self.appended.send_replace(next - 1);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf>) -> io::Result<()> {
        self.wal.truncate_after(last.map(|id| id.index)).await?;

        // Earlier appends have completed.
        self.synced
            .send_modify(|synced| synced.next = synced.next.min(last.map_or(0, |id| id.index + 1)));

        let mut meta = self.meta();
        // Truncating after the end is a no-op.
        meta.last = last.min(meta.last).max(meta.purged);
        meta.first = meta
            .first
            .filter(|first| last.is_some_and(|last| last.index >= *first));
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf) -> io::Result<()> {
        self.wal
            .purge_upto(upto.index, stored::encode(&upto))
            .await?;

        let mut meta = self.meta();
        meta.purged = meta.purged.max(Some(upto));
        let has_later_entries = meta.last.is_some_and(|last| last.index > upto.index);
        meta.first = if has_later_entries {
            meta.first.map(|first| first.max(upto.index + 1))
        } else {
            None
        };
        meta.last = meta.last.max(Some(upto));
        Ok(())
    }
}
