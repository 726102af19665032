//! Measures how fast this machine hashes, adds, fetches and reads small files. Two temporary nodes
//! on the repo's disk do the work, so that the repo and the network get none of its content.

use std::{
    net::Ipv4Addr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt, future::try_join_all};
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tracing::Instrument;

use ipfs_kit_base::{Cid, Kind, Multiaddr, Tasks, latencies::Latencies, spawn_blocking, time};
use ipfs_kit_ipfs::content::{AddOptions, ContentError};

use super::{DiagnosisError, failed, invalid};
use crate::Node;

const FILE_BYTES: u64 = 16 * 1024;
/// The maximum that each of the two nodes stores.
const MAX_BYTES: u64 = 512 << 20;
/// Each node uses at most the free disk space divided by this.
const DISK_DIVISOR: u64 = 20;
const MAX_WORKERS: usize = 256;

/// How long and how concurrently to measure.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BenchmarkOptions {
    /// Seconds for all operations together, from 0.1 to 3,600
    pub duration: f64,
    /// Concurrent operations, up to 256; 0 is one for each core
    pub workers: usize,
}

impl Default for BenchmarkOptions {
    fn default() -> Self {
        BenchmarkOptions {
            duration: 10.0,
            workers: 0,
        }
    }
}

/// The results of a run.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Benchmark {
    /// Concurrent operations
    pub workers: usize,
    /// Size of each file
    pub file_bytes: u64,
    pub results: Vec<Measurement>,
}

/// The speed of one operation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Measurement {
    /// `hash`, `add` (durable and pinned), `fetch` (by Bitswap over loopback) or `cat`
    pub operation: String,
    /// Number of operations
    pub operations: u64,
    /// Duration of the measurement
    pub seconds: f64,
    /// Throughput
    pub operations_per_second: f64,
    /// Median latency in milliseconds
    pub p50_ms: f64,
    /// 99th percentile of the latency in milliseconds
    pub p99_ms: f64,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Hash,
    Add,
    Fetch,
    Cat,
}

/// One benchmark run: `holder` adds the files, and `fetcher` fetches them from it.
struct Run {
    holder: Node,
    fetcher: Node,
    added: Mutex<Vec<Cid>>,
    tasks: Tasks,
}

impl Node {
    /// Runs the benchmark. Dropping the future ends it and removes its files.
    pub async fn benchmark(&self, options: BenchmarkOptions) -> Result<Benchmark, DiagnosisError> {
        if !(0.1..=3600.0).contains(&options.duration) || options.workers > MAX_WORKERS {
            return Err(invalid(format!(
                "invalid benchmark options: expected a duration from 100ms to 1h, and up to \
                 {MAX_WORKERS} workers"
            )));
        }

        let folder =
            tempfile::tempdir_in(self.repo().scratch().map_err(failed)?).map_err(failed)?;
        let tasks = self.tasks().child();
        let (done, outcome) = oneshot::channel();
        let _unfinished = tasks.stop_on_drop();

        let running = async move {
            let outcome = run_in(folder.path(), options, tasks).await;
            let _ = spawn_blocking(move || drop(folder)).await;
            let _ = done.send(outcome);
        };
        // The span tells the temporary nodes' lines in the log from this node's.
        self.tasks().spawn_graceful(
            "benchmark",
            running.instrument(tracing::info_span!(target: log_target!(), "benchmark")),
        );
        outcome.await.map_err(interrupted)?
    }
}

fn interrupted(_: oneshot::error::RecvError) -> DiagnosisError {
    DiagnosisError {
        kind: Kind::Offline,
        message: "the benchmark was interrupted, because the node is stopping".into(),
    }
}

async fn run_in(
    folder: &Path,
    options: BenchmarkOptions,
    tasks: Tasks,
) -> Result<Benchmark, DiagnosisError> {
    let loopback = Multiaddr::from(Ipv4Addr::LOCALHOST).with(Protocol::Tcp(0));
    let start = |name: &str| {
        Node::builder()
            .repo(folder.join(name))
            .swarm(vec![loopback.clone()])
            .start()
    };
    let holder = start("holder").await.map_err(failed)?;
    let _stops_on_error = holder.tasks().stop_on_drop();
    let fetcher = start("fetcher").await.map_err(failed)?;

    let run = Arc::new(Run {
        holder,
        fetcher,
        added: Mutex::default(),
        tasks,
    });
    let outcome = run.measure_all(options).await;
    run.tasks.stop();
    tokio::join!(run.holder.stop(), run.fetcher.stop());
    outcome
}

impl Run {
    async fn measure_all(
        self: &Arc<Self>,
        options: BenchmarkOptions,
    ) -> Result<Benchmark, DiagnosisError> {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        let workers = if options.workers == 0 {
            cores()
        } else {
            options.workers
        };
        let began = time::now();
        let total = Duration::from_secs_f64(options.duration);
        let capacity =
            MAX_BYTES.min(self.holder.repo().free_bytes().map_err(failed)? / DISK_DIVISOR);

        let hash = self
            .measure(Operation::Hash, workers, total / 4, u64::MAX)
            .await?;
        let add = self
            .measure(
                Operation::Add,
                workers,
                total / 4,
                (capacity / FILE_BYTES).max(1),
            )
            .await?;

        let peers = self.fetcher.online().map_err(failed)?.net.peers();
        peers.add_address(self.holder.peer_id(), self.holder.swarm_addresses());
        peers
            .connect_peer(self.holder.peer_id(), Vec::new())
            .await
            .map_err(failed)?;
        let fetch = self
            .measure(Operation::Fetch, workers, total / 4, add.operations)
            .await?;

        // `cat` also gets the time left over by operations that ran out of files.
        let remaining = total.saturating_sub(began.elapsed()).max(total / 4);
        let cat = self
            .measure(Operation::Cat, workers, remaining, u64::MAX)
            .await?;

        Ok(Benchmark {
            workers,
            file_bytes: FILE_BYTES,
            results: vec![hash, add, fetch, cat],
        })
    }

    /// Repeats an operation for `duration`: at least once, and at most `max_operations` times.
    async fn measure(
        self: &Arc<Self>,
        operation: Operation,
        workers: usize,
        duration: Duration,
        max_operations: u64,
    ) -> Result<Measurement, DiagnosisError> {
        let began = time::now();
        let next = Arc::new(AtomicU64::new(0));
        let spawn = |_| {
            let run = self.clone();
            let next = next.clone();
            let (done, outcome) = oneshot::channel();
            let repeating = async move {
                let mut latencies = Latencies::default();
                loop {
                    let number = next.fetch_add(1, Relaxed);
                    let start = time::now();
                    if number >= max_operations || (number > 0 && start >= began + duration) {
                        return Ok::<_, DiagnosisError>(latencies);
                    }
                    run.perform(operation, number).await.map_err(failed)?;
                    latencies.record(start.elapsed());
                    // An operation that never waits would keep the node's services off this thread.
                    tokio::task::yield_now().await;
                }
            };
            self.tasks.spawn(
                "benchmark worker",
                repeating.map(|result| drop(done.send(result))),
            );
            outcome
        };

        let mut all = Latencies::default();
        for latencies in try_join_all((0..workers).map(spawn))
            .await
            .map_err(interrupted)?
        {
            all.merge(&latencies?);
        }

        let seconds = began.elapsed().as_secs_f64();
        let [p50_ms, p99_ms] =
            [50, 99].map(|percent| all.percentile(percent).as_micros() as f64 / 1e3);
        let operation = format!("{operation:?}").to_lowercase();
        let operations = all.count();
        Ok(Measurement {
            operation,
            operations,
            seconds,
            operations_per_second: operations as f64 / seconds,
            p50_ms,
            p99_ms,
        })
    }

    async fn perform(&self, operation: Operation, number: u64) -> Result<(), ContentError> {
        let added = || self.added.lock();
        let add = |only_hash: bool| {
            let file = number
                .to_be_bytes()
                .repeat(FILE_BYTES as usize / size_of::<u64>());
            self.holder.content().add_bytes(
                file,
                AddOptions {
                    only_hash,
                    pin: !only_hash,
                    ..AddOptions::default()
                },
            )
        };
        let cid = || {
            let added = added();
            added[number as usize % added.len()]
        };

        match operation {
            Operation::Hash => add(true).await.map(drop),
            Operation::Add => add(false).await.map(|file| added().push(file.cid)),
            Operation::Fetch => self
                .fetcher
                .content()
                .cat_all(cid(), FILE_BYTES)
                .await
                .map(drop),
            Operation::Cat => self
                .holder
                .content()
                .cat_all(cid(), FILE_BYTES)
                .await
                .map(drop),
        }
    }
}
