//! The cache of results, by a hash of kind, parameters and input; the parameters name the handler's
//! version.
//!
//! The cluster's cache is a table, which the leader fills from the records of completed tasks and
//! from masters' reports of joint tasks. Jobs without a cluster use a cache in the repo. Neither
//! cache pins its results: a result that cannot be fetched is a miss.

use std::{
    collections::{BTreeMap, HashMap},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinHandle,
};

use ipfs_kit_base::{Cid, PeerId, cbor, spawn_blocking};
use ipfs_kit_cluster::{
    TaskId, TaskSpec, TaskState,
    model::{
        handlers::{BYTES, SHARED},
        spec::{BULK, IN_JOB, NEAR},
    },
    state::rows::Table,
};
use ipfs_kit_member::job_leader::JobLeader;
use ipfs_kit_store::kv::{Batch, Durability, Kv};

use super::{Error, Jobs, Request, digest, executor::FETCHES, holds::Holds};

/// The number of buckets in a cache. Each keeps its latest [`WAYS`] results.
const BUCKETS: u16 = 1 << 14;
const WAYS: usize = 16;
/// The maximum number of keys in one lookup.
pub(crate) const MAX_KEYS: usize = 1_000;
/// The maximum number of results in one write. Their buckets have to fit into a log entry.
pub(crate) const MAX_WRITES: usize = 32;
/// The maximum number of results that wait to be written.
const QUEUE_CAPACITY: usize = 4_096;
/// How long the writer waits for a batch to fill.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// The timeout for fetching one block of a cached result.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many consecutive failed fetches, only results that this node stores are reused.
const MAX_MISSES: usize = 2 * FETCHES;

/// A cache key: the hash of a task's kind, input and parameters, without scheduling hints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Key(#[serde(with = "serde_bytes")] [u8; 32]);

impl Key {
    fn of(kind: &str, params: &BTreeMap<String, String>, input: &Cid) -> Self {
        let relevant = params
            .iter()
            .filter(|(name, _)| ![IN_JOB, NEAR, BULK, BYTES, SHARED].contains(&name.as_str()));
        Key(digest(&(kind, Vec::from_iter(relevant), input)))
    }

    fn bucket(&self) -> String {
        format!(
            "{:04x}",
            u16::from_be_bytes([self.0[0], self.0[1]]) % BUCKETS
        )
    }
}

/// A cache entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cached {
    key: Key,
    pub result: Option<Cid>,
    /// The members that had the result when it was cached.
    holders: Vec<PeerId>,
}

struct Buckets;

impl Table for Buckets {
    const NAME: &str = "job-results";
    type Row = Vec<Cached>;
}

/// Reads a bucket; one that cannot be read is empty.
type Read<'a> = &'a dyn Fn(&str) -> Option<Vec<Cached>>;

fn find(keys: &[Key], read: Read<'_>) -> Vec<Cached> {
    keys.iter()
        .filter_map(|key| {
            read(&key.bucket())?
                .into_iter()
                .find(|cached| cached.key == *key)
        })
        .collect()
}

/// Inserts `new` results, and returns the changed buckets.
fn insert(new: Vec<Cached>, read: Read<'_>) -> BTreeMap<String, Vec<Cached>> {
    let mut changed = BTreeMap::<String, Vec<Cached>>::new();
    for cached in new {
        let bucket = changed
            .entry(cached.key.bucket())
            .or_insert_with_key(|name| read(name).unwrap_or_default());
        bucket.retain(|other| other.key != cached.key);
        bucket.insert(0, cached);
        bucket.truncate(WAYS);
    }
    changed
}

fn read_local(kv: &dyn Kv, bucket: &str) -> Option<Vec<Cached>> {
    let bytes = kv.get(Buckets::NAME, bucket.as_bytes()).ok()??;
    cbor::from_slice(&bytes, bytes.len()).ok()
}

/// Answers [`Request::LookUp`].
pub(crate) fn look_up(leader: &JobLeader, keys: &[Key]) -> Vec<Cached> {
    find(&keys[..keys.len().min(MAX_KEYS)], &|bucket| {
        leader.row::<Buckets>(bucket).ok()?
    })
}

/// Answers [`Request::Remember`]. The caller names tasks only, so that it cannot forge a result.
pub(crate) async fn remember(
    leader: &JobLeader,
    from: PeerId,
    tasks: &[TaskId],
) -> Result<(), Error> {
    let cached = |id: &TaskId| {
        let record = leader
            .task(id)
            .ok()
            .filter(|record| record.state == TaskState::Completed)?;
        let TaskSpec {
            kind,
            params,
            input,
            ..
        } = &record.spec;
        let holders = vec![from, record.worker?];
        Some(Cached {
            key: Key::of(kind, params, input.as_ref()?),
            result: record.result,
            holders,
        })
    };

    let new = tasks.iter().take(MAX_WRITES).filter_map(cached).collect();
    write_rows(leader, new).await
}

/// Answers [`Request::RememberJoined`] of the master `from`.
pub(crate) async fn remember_joined(
    leader: &JobLeader,
    from: PeerId,
    results: Vec<Cached>,
) -> Result<(), Error> {
    let new = results
        .into_iter()
        .take(MAX_WRITES)
        .map(|cached| Cached {
            holders: vec![from],
            ..cached
        })
        .collect();
    write_rows(leader, new).await
}

async fn write_rows(leader: &JobLeader, new: Vec<Cached>) -> Result<(), Error> {
    let changed = insert(new, &|bucket| leader.row::<Buckets>(bucket).ok()?);
    let writes = changed
        .iter()
        .map(|(name, bucket)| Buckets::write(name, Some(bucket)))
        .collect();
    Ok(leader.write(writes).await?)
}

/// One stage's view of the cache. Cache errors count as misses.
pub(crate) struct Reuse {
    jobs: Jobs,
    is_local: bool,
    kind: String,
    params: BTreeMap<String, String>,
    found: Mutex<HashMap<Key, Cached>>,
    fetches: Semaphore,
    misses: AtomicUsize,
    writes: mpsc::Sender<(Option<TaskId>, Cached)>,
    /// The task that writes to the cache. It drains its queue even if the job is interrupted.
    writer: JoinHandle<()>,
}

impl Reuse {
    pub(crate) fn start(
        jobs: &Jobs,
        is_local: bool,
        kind: &str,
        params: &BTreeMap<String, String>,
    ) -> Self {
        let (writes, queue) = mpsc::channel(QUEUE_CAPACITY);
        let writer = jobs.tasks.spawn(
            "results of a job",
            write(jobs.clone(), is_local, queue).boxed(),
        );

        Reuse {
            jobs: jobs.clone(),
            is_local,
            kind: kind.into(),
            params: params.clone(),
            found: Mutex::default(),
            fetches: Semaphore::new(FETCHES),
            misses: AtomicUsize::new(0),
            writes,
            writer,
        }
    }

    fn key(&self, input: &Cid) -> Key {
        Key::of(&self.kind, &self.params, input)
    }

    /// Loads the cache entries for `inputs`, for [`Reuse::has`] and [`Reuse::fetch`].
    pub(crate) async fn look_up(&self, inputs: &[Cid]) {
        for part in inputs.chunks(MAX_KEYS) {
            let keys = Vec::from_iter(part.iter().map(|input| self.key(input)));
            let kv = self.jobs.content.repo().soft().clone();
            let found = if self.is_local {
                spawn_blocking(move || find(&keys, &|bucket| read_local(&*kv, bucket)))
                    .await
                    .ok()
            } else {
                self.jobs.call(Request::LookUp(keys)).await.ok()
            };

            let Some(found) = found else { return };
            self.found
                .lock()
                .extend(found.into_iter().map(|cached| (cached.key, cached)));
        }
    }

    /// Whether a lookup has found a result for this input.
    pub(crate) fn has(&self, input: &Cid) -> bool {
        self.found.lock().contains_key(&self.key(input))
    }

    /// Fetches and holds the cached result of an input that was looked up.
    pub(crate) async fn fetch(&self, input: &Cid, holds: &Holds<'_>) -> Option<Cached> {
        let cached = self.found.lock().get(&self.key(input))?.clone();
        let Some(result) = cached.result else {
            return Some(cached);
        };

        let _slot = self.fetches.acquire().await;
        let content = self.jobs.content.without_syncs();
        if holds.fetch(&content.offline(), result).await.is_ok() {
            return Some(cached);
        }

        let local_peer = content.repo().keypair().public().to_peer_id();
        if cached.holders.iter().all(|peer| *peer == local_peer)
            || self.misses.load(Ordering::Relaxed) >= MAX_MISSES
        {
            return None;
        }

        content.withhold(&result);
        for peer in cached.holders.iter().filter(|peer| **peer != local_peer) {
            content.hint(&result, *peer);
        }
        if holds
            .fetch(&content.with_timeout(BLOCK_TIMEOUT), result)
            .await
            .is_err()
        {
            self.misses.fetch_add(1, Ordering::Relaxed);
            return None;
        }

        self.misses.store(0, Ordering::Relaxed);
        Some(cached)
    }

    /// Caches a result. `task` is the cluster task that ran exactly this input, if any.
    pub(crate) async fn remember(&self, task: Option<TaskId>, input: &Cid, result: Option<Cid>) {
        let cached = Cached {
            key: self.key(input),
            result,
            holders: Vec::new(),
        };
        let _ = self.writes.send((task, cached)).await;
    }

    /// Waits until all results are written, so that the next job finds them.
    pub(crate) async fn finish(self) {
        drop(self.writes);
        let _ = self.writer.await;
    }
}

/// Writes queued results to the cache in batches.
async fn write(jobs: Jobs, is_local: bool, mut queue: mpsc::Receiver<(Option<TaskId>, Cached)>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, MAX_WRITES).await > 0 {
        let _running = jobs.stages.token();
        let tasks = batch.iter().filter_map(|(task, _)| *task).collect();
        let others = batch
            .drain(..)
            .filter(|(task, _)| task.is_none())
            .map(|(_, cached)| cached)
            .collect();

        let error = if is_local {
            write_local(&jobs, others).await
        } else {
            report(&jobs, tasks, others)
                .await
                .err()
                .map(|error| error.to_string())
        };
        if let Some(error) = error {
            warn!(error, "failed to cache some results of a job");
            // Drop the backlog, because each further write could be as slow to fail.
            while queue.try_recv().is_ok() {}
        }

        if queue.len() < MAX_WRITES && !queue.is_closed() {
            tokio::time::sleep(BATCH_DELAY).await;
        }
    }
}

/// Writes results to the repo's cache; returns the error, if any.
async fn write_local(jobs: &Jobs, new: Vec<Cached>) -> Option<String> {
    let kv = jobs.content.repo().soft().clone();
    let store = move || {
        let mut changes = Batch::new();
        for (name, bucket) in insert(new, &|bucket| read_local(&*kv, bucket)) {
            changes.put(Buckets::NAME, name, cbor::to_vec(&bucket));
        }
        kv.commit(changes, Durability::Lazy)
            .err()
            .map(|error| error.to_string())
    };
    spawn_blocking(store).await.ok().flatten()
}

/// Sends results to the cluster's cache.
async fn report(jobs: &Jobs, tasks: Vec<TaskId>, joined: Vec<Cached>) -> Result<(), Error> {
    if !tasks.is_empty() {
        jobs.call::<()>(Request::Remember(tasks)).await?;
    }
    if !joined.is_empty() {
        jobs.call::<()>(Request::RememberJoined(joined)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bucket_drops_its_oldest_result() {
        let key = |number: u8| Key(std::array::from_fn(|at| if at == 31 { number } else { 0 }));
        let new = (0..=WAYS as u8).map(|number| Cached {
            key: key(number),
            result: None,
            holders: Vec::new(),
        });
        let cache = insert(new.collect(), &|_| None);

        let found = find(&[key(0), key(1)], &|bucket| cache.get(bucket).cloned());
        assert_eq!(
            Vec::from_iter(found.iter().map(|cached| cached.key)),
            [key(1)]
        );
    }
}
