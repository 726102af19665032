//! Reads ranges of packs. A single block is downloaded alone; reads of neighbouring blocks share
//! the download of a whole chunk.

use std::{
    collections::HashSet,
    num::NonZeroUsize,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::{Tasks, time};
use ipfs_kit_store::StoreError;

use super::{Result, bucket::Bucket, format::car_name};

const CHUNK_BYTES: u64 = 4 << 20;
/// The first reads of a chunk download only their own range; later ones download all of it.
const MAX_RANGE_READS: u8 = 2;
/// How long a chunk is kept after its last read.
const CHUNK_TTL: Duration = Duration::from_secs(3);
const MAX_REQUESTS: usize = 32;

/// A request. It runs in a task, so that a stalled reader holds up no other, and ends with its last
/// reader.
type Download = Shared<BoxFuture<'static, Result<Bytes, Arc<StoreError>>>>;

struct Chunk {
    reads: u8,
    last_read: Instant,
    whole: Option<Download>,
}

/// The CAR object of a pack.
pub(super) struct Object {
    pub bucket: Arc<Bucket>,
    pub pack: u64,
    pub bytes: u64,
}

/// Running and recent downloads from packs.
pub(super) struct Downloads {
    /// Recently read chunks, by pack and chunk number.
    chunks: Mutex<LruCache<(u64, u64), Chunk>>,
    permits: Arc<Semaphore>,
    tasks: Tasks,
}

impl Downloads {
    pub(crate) fn new(buffer_bytes: u64, tasks: Tasks) -> Self {
        let chunks =
            NonZeroUsize::new((buffer_bytes / CHUNK_BYTES) as usize).unwrap_or(NonZeroUsize::MIN);
        Downloads {
            chunks: Mutex::new(LruCache::new(chunks)),
            permits: Arc::new(Semaphore::new(MAX_REQUESTS)),
            tasks,
        }
    }

    /// Reads the part of `range` that the object has.
    pub(crate) async fn read(&self, object: &Object, range: Range<u64>) -> Result<Bytes> {
        let mut parts = Vec::new();
        for (start, download) in self.plan(object, &range) {
            let data = download.await.map_err(|error| {
                self.chunks.lock().pop(&(object.pack, start / CHUNK_BYTES));
                error.duplicate()
            })?;
            let within = |at: u64| data.len().min(at.saturating_sub(start) as usize);
            parts.push(data.slice(within(range.start)..within(range.end)));
        }

        Ok(if parts.len() == 1 {
            parts.remove(0)
        } else {
            parts.concat().into()
        })
    }

    /// As [`Downloads::read`], by a request of its own.
    pub(crate) async fn read_uncached(&self, object: &Object, range: Range<u64>) -> Result<Bytes> {
        self.start(object, range)
            .await
            .map_err(|error| error.duplicate())
    }

    /// Frees the chunks that are no longer read.
    pub(crate) fn expire(&self) {
        let mut chunks = self.chunks.lock();
        while chunks
            .peek_lru()
            .is_some_and(|(_, chunk)| chunk.last_read.elapsed() > CHUNK_TTL)
        {
            chunks.pop_lru();
        }
    }

    /// Frees the chunks of packs whose objects have changed.
    pub(crate) fn forget(&self, packs: &HashSet<u64>) {
        let mut chunks = self.chunks.lock();
        let stale: Vec<_> = chunks
            .iter()
            .map(|(key, _)| *key)
            .filter(|(pack, _)| packs.contains(pack))
            .collect();
        for key in stale {
            chunks.pop(&key);
        }
    }

    /// The downloads that cover the range, each with its offset.
    fn plan(&self, object: &Object, range: &Range<u64>) -> Vec<(u64, Download)> {
        if range.is_empty() {
            return Vec::new();
        }

        let first = range.start / CHUNK_BYTES;
        let last = (range.end - 1) / CHUNK_BYTES;
        let now = time::now();
        let unread = || Chunk {
            reads: 0,
            last_read: now,
            whole: None,
        };

        let mut chunks = self.chunks.lock();
        let is_sequential = chunks
            .peek(&(object.pack, first.wrapping_sub(1)))
            .is_some_and(|before| before.reads > MAX_RANGE_READS);
        let chunk = chunks.get_or_insert_mut((object.pack, first), unread);
        chunk.reads = chunk.reads.saturating_add(1);
        chunk.last_read = now;
        if chunk.whole.is_none() && chunk.reads <= MAX_RANGE_READS {
            return vec![(range.start, self.start(object, range.clone()))];
        }

        let mut download_chunk = |number: u64| {
            let chunk = chunks.get_or_insert_mut((object.pack, number), unread);
            let start = number * CHUNK_BYTES;
            chunk.last_read = now;
            let download = chunk
                .whole
                .get_or_insert_with(|| self.start(object, start..start + CHUNK_BYTES));
            (start, download.clone())
        };
        let needed = (first..=last).map(&mut download_chunk).collect();

        // Prefetches the next chunk; the cache keeps its download running.
        if is_sequential && (last + 1) * CHUNK_BYTES < object.bytes {
            drop(download_chunk(last + 1));
        }
        needed
    }

    fn start(&self, object: &Object, range: Range<u64>) -> Download {
        let bucket = object.bucket.clone();
        let name = car_name(object.pack);
        let permits = self.permits.clone();
        let (reply, result) = oneshot::channel();
        let task = AbortOnDropHandle::new(self.tasks.spawn("tier download", async move {
            let _permit = permits.acquire().await;
            let _ = reply.send(bucket.get(&bucket.folder, &name, Some(range)).await);
        }));

        let waiting = async move {
            let _task = task;
            result
                .await
                .unwrap_or(Err(StoreError::Closed))
                .map_err(Arc::new)
        };
        waiting.boxed().shared()
    }
}
