//! Results that are too large for the node that runs the job.
//!
//! They stay on their workers until their stage ends. Then the cluster copies the merged folder
//! from there, under a lease. If a result is lost before that, the stage runs again for it. Start
//! with [`Remote::place`].

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Cid, PeerId, dag::read::DirEntry, random};
use ipfs_kit_cluster::model::{MemberState, view::ShownState};
use ipfs_kit_ipfs::content::{Content, PinProgress};
use ipfs_kit_member::{Cluster, catalog::Owner};

use super::{Error, Jobs, executor::FETCHES, lease::Lease, results::store_paths};

/// The maximum size of one detached job's results in the leader's store.
const LEADER_BYTES: u64 = 64 << 20;
/// One job's results may also take at most `1 / LEADER_SHARE` of the leader's capacity.
const LEADER_SHARE: u64 = 32;
/// How often the results of a long stage are copied. Workers keep them for an hour at least.
pub(crate) const COPY_INTERVAL: Duration = Duration::from_secs(1_200);
/// How often a stage that is ending asks whether the workers with its results are alive.
const WORKERS_INTERVAL: Duration = Duration::from_secs(2);
/// A result counts as lost if fetching one of its blocks takes longer than this.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Tracks the results of one job that stay on other members.
pub(crate) struct Remote {
    /// A handle that does not store the blocks it reads, and whose writes can be reclaimed.
    pub jobs: Jobs,
    cluster: Cluster,
    /// The owner of the leases. It is not the ID of a detached job, whose cleanup would keep them.
    owner: Owner,
    /// The maximum size of the results that this node stores. They also have to leave half of its
    /// free space.
    max_local_bytes: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_active: bool,
    local_bytes: u64,
    /// The results that the job has fetched into this node's store.
    fetched: Vec<Cid>,
    /// The results that are not part of an ended stage yet.
    results: HashMap<Cid, RemoteResult>,
    lost: HashSet<Cid>,
    losses: usize,
    /// The leases on the merged results of stages.
    stage_leases: Vec<Lease>,
    /// The leases on the task results of running stages.
    task_leases: Vec<Lease>,
}

struct RemoteResult {
    worker: Option<PeerId>,
    bytes: u64,
    is_leased: bool,
}

impl Remote {
    /// Returns `None` if the job runs without a cluster.
    pub(crate) fn new(jobs: &Jobs, is_detached: bool) -> Option<Remote> {
        let capacity = jobs.content.repo().blocks().capacity().unwrap_or(u64::MAX);
        Some(Remote {
            cluster: jobs.cluster.clone()?,
            jobs: jobs.for_cluster(),
            owner: Owner::Job(
                data_encoding::BASE32_NOPAD
                    .encode(&random::bytes::<10>())
                    .to_ascii_lowercase(),
            ),
            max_local_bytes: if is_detached {
                LEADER_BYTES.min(capacity / LEADER_SHARE)
            } else {
                u64::MAX
            },
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Whether any result has stayed on other members.
    pub(crate) fn is_active(&self) -> bool {
        self.state().is_active
    }

    /// Decides where a result is stored. Returns its declared size if it stays on other members, or
    /// `None` if this node should fetch it.
    pub(crate) async fn place(&self, content: &Content, result: Cid) -> Result<Option<u64>, Error> {
        if content.has_all_blocks(&result).boxed().await? {
            return Ok(None);
        }

        let stat = content
            .for_cluster()
            .passing_through()
            .node_stat(&result.into())
            .boxed()
            .await?;
        let bytes = stat.cumulative_size.unwrap_or(stat.block_size);

        if !self.is_active() && self.reserve(bytes).await {
            if !content.repo().blocks().has(&result).await.unwrap_or(true) {
                self.state().fetched.push(result);
            }
            return Ok(None);
        }

        self.state().is_active = true;
        Ok(Some(bytes))
    }

    /// Adds a result to the local total, and returns whether this node has space for the total.
    async fn reserve(&self, bytes: u64) -> bool {
        let total = {
            let mut state = self.state();
            state.local_bytes = state.local_bytes.saturating_add(bytes);
            state.local_bytes
        };
        total <= self.max_local_bytes && self.jobs.has_space_for(total).await
    }

    /// Records a result that stays on other members.
    pub(crate) fn insert(&self, result: Cid, worker: Option<PeerId>, bytes: u64) {
        let mut state = self.state();
        state.results.insert(
            result,
            RemoteResult {
                worker,
                bytes,
                is_leased: false,
            },
        );
        state.lost.remove(&result);
    }

    pub(crate) fn is_lost(&self, result: &Cid) -> bool {
        self.state().lost.contains(result)
    }

    /// How many results were found lost so far.
    pub(crate) fn losses(&self) -> usize {
        self.state().losses
    }

    /// Awaits `end`, the last step of a stage. Fails with [`Error::ResultsLost`] if the loss count
    /// exceeds `losses`, its value when the stage began.
    pub(crate) async fn unless_lost<T>(
        &self,
        losses: usize,
        end: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, Error> {
        let watching = async {
            while self.losses() == losses {
                tokio::time::sleep(WORKERS_INTERVAL).await;
                self.check_absent_workers().boxed().await;
            }
        };
        let error = tokio::select! {
            biased;
            () = watching => return Err(Error::ResultsLost),
            ended = end => match ended {
                Ok(done) => return Ok(done),
                Err(error) => error,
            },
        };

        // The step may have failed because a result is lost.
        let all = Vec::from_iter(self.state().results.keys().copied());
        self.check(all).boxed().await;
        Err(if self.losses() == losses {
            error
        } else {
            Error::ResultsLost
        })
    }

    /// Checks the results whose workers are no longer alive.
    async fn check_absent_workers(&self) {
        let Ok(status) = self.cluster.status().await else {
            return;
        };
        let alive: HashSet<PeerId> = status
            .members
            .iter()
            .filter(|member| member.shown_state() == Some(ShownState::Logged(MemberState::Alive)))
            .map(|member| member.peer)
            .collect();

        let mut suspects = Vec::new();
        for (cid, result) in &self.state().results {
            if result.worker.is_some_and(|worker| !alive.contains(&worker)) {
                suspects.push(*cid);
            }
        }
        self.check(suspects).await;
    }

    /// Reads `results`, and marks the unreadable ones as lost.
    async fn check(&self, results: Vec<Cid>) {
        if results.is_empty() {
            return;
        }

        let content = &self.jobs.content.with_timeout(CHECK_TIMEOUT);
        content.repo().blocks().transit().clear();

        let check_one = |cid: Cid| async move {
            let is_lost = content
                .read_counted(cid, &PinProgress::default())
                .boxed()
                .await
                .is_err();
            let mut state = self.state();
            if is_lost {
                state.results.remove(&cid);
                state.lost.insert(cid);
                state.losses += 1;
            } else if let Some(result) = state.results.get_mut(&cid) {
                result.worker = None;
            }
        };
        stream::iter(results)
            .for_each_concurrent(FETCHES, check_one)
            .await;
    }

    /// Replicates a stage's result under a lease that lasts while the job runs. Returns a note if
    /// it has too few copies.
    pub(crate) async fn copy(&self, root: Cid) -> Result<Option<String>, Error> {
        self.jobs.content.announce(&root).await;
        let lease = Lease::new(&self.jobs, &self.owner, root).await?;
        let status = self.cluster.wait_for_copies(root).boxed().await?;
        self.state().stage_leases.push(lease);

        let wanted = status.replicas.len().min(status.target as usize);
        Ok((status.complete() < wanted)
            .then(|| format!("the result had {} of {wanted} copies", status.complete())))
    }

    /// Releases the task results. Call it once the merged results of their stages are replicated.
    pub(crate) async fn forget_tasks(&self) -> Result<(), Error> {
        let fetched = {
            let mut state = self.state();
            state.results.clear();
            state.task_leases.clear();
            std::mem::take(&mut state.fetched)
        };
        self.jobs
            .content
            .repo()
            .pins()
            .hand_over(fetched)
            .await
            .map_err(|error| Error::Content(error.into()))
    }

    /// Periodically leases the new task results of a foreground job, which has no checkpoints.
    /// Never returns.
    pub(crate) async fn lease_regularly(&self) {
        let mut folders = Vec::new();
        loop {
            tokio::time::sleep(COPY_INTERVAL).await;

            let mut entries = Vec::new();
            for (cid, result) in &mut self.state().results {
                if !std::mem::replace(&mut result.is_leased, true) {
                    entries.push(DirEntry {
                        name: cid.to_string().into(),
                        cid: *cid,
                        tsize: result.bytes,
                    });
                }
            }
            if entries.is_empty() {
                continue;
            }

            let leasing = async {
                let (folder, hold) = self
                    .jobs
                    .write_held(store_paths(&self.jobs, entries).boxed())
                    .await?;
                folders.push(hold);
                Lease::new(&self.jobs, &self.owner, folder).await
            };
            match leasing.await {
                Ok(lease) => self.state().task_leases.push(lease),
                Err(error) => {
                    warn!(%error, "failed to replicate task results; only workers have them")
                }
            }
        }
    }
}

impl Jobs {
    /// Returns a handle for content that the cluster keeps. A folder that is listed as the user's
    /// own would keep this member's copies of its entries after their pin is removed.
    pub(super) fn for_cluster(&self) -> Jobs {
        Jobs {
            content: self.content.for_cluster().passing_through(),
            ..self.clone()
        }
    }

    /// Whether `bytes` fit into half of the free space. Reclaims space first if necessary.
    pub(super) async fn has_space_for(&self, bytes: u64) -> bool {
        let blocks = self.content.repo().blocks();
        let Some(capacity) = blocks.capacity() else {
            return true;
        };

        let needed = bytes.saturating_mul(2);
        if needed > blocks.free_bytes() && needed <= capacity {
            blocks.request_space(needed).await;
        }
        needed <= blocks.free_bytes()
    }

    /// Returns whether any input is in a spread pin. If so, frees space first: the blocks left here
    /// from its upload cannot be reclaimed while the job holds it.
    pub(super) async fn prepare_for_spread(&self, inputs: &[Cid]) -> bool {
        for input in inputs {
            if self.content.is_in_spread_pin(*input).boxed().await {
                self.has_space_for(self.content.repo().blocks().capacity().unwrap_or(0) / 4)
                    .await;
                return true;
            }
        }
        false
    }
}
