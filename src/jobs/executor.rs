//! Runs the tasks of a stage, on this node or in the cluster, and fetches their results.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::task::task_tracker::TaskTrackerToken;

use ipfs_kit_base::{
    Cid, HasKind, Kind, PeerId, random,
    retry::{self, Retry, is_transient},
    time,
};
use ipfs_kit_cluster::{
    ClusterError, MemberStatus, ReceiptBody, TaskId, TaskRecord, TaskSpec, TaskState, Via,
    link::REQUEST_TIMEOUT,
    model::{
        MemberState, SpecError,
        handlers::{BYTES, OTHER_VERSION},
        spec::{BULK, IN_JOB, MAX_LIFE_MS, NEAR},
        view::ShownState,
    },
    state::MAX_ATTEMPTS,
};
use ipfs_kit_member::Cluster;
use ipfs_kit_member::batches::{NewTask, OrderOptions};
use ipfs_kit_store::pins::HoldGuard;

use super::{
    Error, JobState, digest,
    run::{Detached, Run},
    scripts,
    status::{JobTask, shortened},
};

/// The maximum number of tasks in flight: fewer than the calls that a master serves for one member.
pub(crate) const MAX_AT_ONCE: usize = 1_536;
/// The maximum number of concurrent result fetches.
pub(crate) const FETCHES: usize = 64;
/// How often a result fetch checks whether the result's worker is lost.
const WORKER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often a stalled stage asks the leader why its tasks are waiting.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of submissions that retry concurrently. The others queue behind them and put
/// no load on the masters.
const MAX_CONCURRENT_RETRIES: usize = 32;
/// The maximum number of runs for a chunk whose result cannot be fetched or whose task record is
/// deleted.
const MAX_RUNS: usize = 3;
/// The timeout of one long poll for a task's outcome.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(60);
/// The lifetime of a task that is resubmitted after it expired. It is not the default because
/// masters keep a task's record for its whole lifetime.
const LONG_TASK_TTL: Duration = Duration::from_millis(MAX_LIFE_MS);
/// The creation times of a detached job's tasks are rounded down to windows of this length, so that
/// a new leader derives the same task IDs. A task expires at the end of the next window.
const WINDOW_MS: u64 = 3_600_000;
/// The longest name of an entry in the list of tasks, in bytes.
const MAX_NAME_BYTES: usize = 256;

type Params = BTreeMap<String, String>;

/// A task for one range of a stage's entries.
pub(crate) struct Task {
    pub input: Cid,
    /// Protects the input, which workers fetch from this node.
    pub _hold: HoldGuard,
    /// A scheduling hint: the pin part with most of the input's bytes, or else the largest entry.
    pub near: Option<Cid>,
    /// The total size of the entries.
    pub bytes: u64,
    /// The positions of the entries in the stage's input.
    pub range: Range<usize>,
    /// The name of the first entry.
    pub first: String,
    /// The number of times that the task has failed before.
    pub retry: u32,
}

/// How a task ended.
pub(crate) enum Ended {
    Completed {
        result: Option<Cid>,
        worker: Option<Box<PeerId>>,
    },
    /// The handler failed, perhaps because of one entry.
    Failed(String),
    /// The handler no longer has the version that the task requires.
    HandlerChanged(String),
    /// The task was refused, cancelled or lost.
    Stopped(String),
}

impl Ended {
    /// Classifies a failed task. Receipts carry an error only as text, in which the worker or the
    /// leader marks a version mismatch with [`OTHER_VERSION`].
    fn from_failure(error: String) -> Self {
        if error.contains(OTHER_VERSION) {
            Ended::HandlerChanged(error)
        } else {
            Ended::Failed(error)
        }
    }
}

/// A task on its way to the leader.
enum Submission<'a> {
    Foreground(ForegroundSubmission<'a>),
    Detached(&'a Detached<'a>, Box<TaskSpec>),
}

/// A foreground job's task, which this node signs.
struct ForegroundSubmission<'a> {
    input: Cid,
    params: &'a Params,
    /// Zero selects the default lifetime.
    lifetime: Duration,
    /// The spec of an attempt that got no response. The leader may have accepted it, so the next
    /// attempt sends the same spec, which has the same task ID.
    unanswered: Option<Box<TaskSpec>>,
}

/// The result of one attempt to submit a task.
enum Attempt {
    Accepted(TaskId),
    /// The attempt failed for this transient reason.
    Deferred(String),
}

/// Runs the tasks of one stage.
pub(crate) struct Executor<'a> {
    run: &'a Run<'a>,
    /// The index of the stage in the job's plan.
    number: usize,
    params: Params,
    fetches: Semaphore,
    retries: Semaphore,
    unfinished: Mutex<BTreeSet<TaskId>>,
    /// Why the last submission was not accepted.
    refusal: Mutex<Option<String>>,
    /// Set for a foreground job, whose tasks are cancelled when the executor is dropped. The token
    /// delays the node's shutdown until they are.
    foreground: Option<TaskTrackerToken>,
}

impl Drop for Executor<'_> {
    fn drop(&mut self) {
        let Some(running) = self.foreground.take() else {
            return;
        };
        let Some(cluster) = self.run.jobs.cluster.clone() else {
            return;
        };

        let ids = std::mem::take(&mut *self.unfinished.lock());
        self.run
            .jobs
            .tasks
            .spawn("the end of a job's tasks", async move {
                // Give up once the tasks have expired anyway.
                let _ = tokio::time::timeout(
                    LONG_TASK_TTL,
                    cancel(&cluster, ids.into_iter().collect()),
                )
                .await;
                drop(running);
            });
    }
}

impl<'a> Executor<'a> {
    pub(crate) fn new(run: &'a Run<'a>, number: usize, params: Params) -> Self {
        Executor {
            run,
            number,
            params,
            fetches: Semaphore::new(FETCHES),
            retries: Semaphore::new(MAX_CONCURRENT_RETRIES),
            unfinished: Mutex::default(),
            refusal: Mutex::default(),
            foreground: run.detached.is_none().then(|| run.jobs.stages.token()),
        }
    }

    fn kind(&self) -> &str {
        &self.run.plans[self.number].kind
    }

    /// An error with the name of the stage's script in place of the worker's path for it.
    pub(crate) fn named(&self, error: &str) -> String {
        scripts::with_name(error, self.run.plans[self.number].script.as_deref())
    }

    /// Periodically asks the leader why a task is waiting, and shows the reason in the stage's
    /// progress. Never returns.
    pub(crate) async fn report_waiting(&self) {
        loop {
            tokio::time::sleep(STALL_CHECK_INTERVAL).await;
            let task = self.unfinished.lock().first().copied();
            let mut waiting = self.refusal.lock().clone();

            if let (Some(task), Some(cluster)) = (task, &self.run.jobs.cluster) {
                waiting = cluster
                    .task_waits(task)
                    .boxed()
                    .await
                    .ok()
                    .flatten()
                    .or(waiting);
            }

            self.run
                .update(self.number, |stage| stage.waiting = waiting);
        }
    }

    /// Runs a task and fetches its result. Only the worker has the result, so the task runs again
    /// if the worker is lost before the fetch completes.
    pub(crate) async fn run(&self, task: &Task) -> Result<(Option<TaskId>, Ended), Error> {
        if self.run.is_local() {
            let (id, outcome) = self.run_here(task).boxed().await;
            if let Ended::Completed {
                result: Some(result),
                ..
            } = outcome
            {
                // The runner holds the result for only a few minutes.
                self.run
                    .holds
                    .insert(result, self.run.jobs.content.hold(result).await?);
            }
            return Ok((id, outcome));
        }

        let mut runs = 0;
        loop {
            runs += 1;
            let (id, outcome) = self.run_in_cluster(task, runs).await?;
            let Ended::Completed {
                result: Some(result),
                ref worker,
            } = outcome
            else {
                return Ok((id, outcome));
            };

            match self.fetch(result, worker.as_deref().copied()).boxed().await {
                Ok(()) => return Ok((id, outcome)),
                Err(error @ Error::OverQuota(_)) => return Err(error),
                Err(error)
                    if runs < MAX_RUNS
                        && matches!(error.kind(), Kind::NotFound | Kind::Timeout) =>
                {
                    info!(%result, "failed to fetch a result; rerunning its task: {error}");
                }
                Err(error) => return Ok((id, Ended::Stopped(error.to_string()))),
            }
        }
    }

    /// Runs a task on this node, with as many attempts as in a cluster. Returns an ID only for a
    /// failed task.
    async fn run_here(&self, task: &Task) -> (Option<TaskId>, Ended) {
        let jobs = self.run.jobs;
        let mut attempts = 1;
        let mut retry = Retry::new(retry::SERVICE);

        loop {
            let id = TaskId(random::bytes());
            self.list(id, task, |listed| {
                listed.state = JobState::Running;
                listed.worker = Some(self.run.author.to_string());
            });

            let input = Some(task.input);
            let running = jobs.run_task_as(id, self.kind().into(), input, self.params.clone());
            let error = match running.await {
                Ok(result) => {
                    self.list(id, task, |listed| {
                        listed.end(JobState::Completed, None, time::unix_ms())
                    });
                    let outcome = Ended::Completed {
                        result: result.cid,
                        worker: None,
                    };
                    return (None, outcome);
                }
                Err(error) => error,
            };

            let message = Some(self.named(&error.to_string()));
            if !error.retryable() || attempts >= MAX_ATTEMPTS {
                self.list(id, task, |listed| {
                    listed.end(JobState::Failed, message, time::unix_ms())
                });
                return (Some(id), Ended::from_failure(error.to_string()));
            }

            self.list(id, task, |listed| {
                listed.end(JobState::Retried, message, time::unix_ms())
            });
            attempts += 1;
            retry.wait().await;
        }
    }

    /// The stage's parameters, with the scheduling hints for one task.
    fn task_params(&self, task: &Task) -> Params {
        let Run { job, detached, .. } = self.run;
        let mut params = self.params.clone();
        params.insert(
            IN_JOB.into(),
            detached.as_ref().map_or("", |detached| detached.id).into(),
        );

        if let Some(near) = task.near {
            params
                .entry(NEAR.into())
                .or_insert_with(|| near.to_string());
            params.insert(BYTES.into(), task.bytes.to_string());
        }
        if job.parallel.is_none_or(|limit| limit >= MAX_AT_ONCE) {
            params.insert(BULK.into(), String::new());
        }

        params
    }

    /// Submits a task and waits for its outcome. `run` numbers the reruns after a lost result.
    async fn run_in_cluster(
        &self,
        task: &Task,
        run: usize,
    ) -> Result<(Option<TaskId>, Ended), Error> {
        let params = self.task_params(task);
        // Workers without a connection to this node have to find the input.
        self.run.jobs.content.announce(&task.input).await;

        let mut lifetime = Duration::ZERO;
        let mut runs = 1;
        loop {
            let submission = match &self.run.detached {
                None => Submission::Foreground(ForegroundSubmission {
                    input: task.input,
                    params: &params,
                    lifetime,
                    unanswered: None,
                }),
                Some(detached) => {
                    let is_first = runs == 1 && lifetime.is_zero();
                    let spec = self.spec(detached, task, params.clone(), run, is_first);
                    Submission::Detached(detached, Box::new(spec))
                }
            };

            let id = match self.submit(submission).boxed().await {
                Ok(id) => id,
                Err(error) if matches!(error.kind(), Kind::Invalid | Kind::Denied) => {
                    return Err(error.into());
                }
                // The submission took so long that tasks of its age are pruned.
                Err(error) if error.kind() == Kind::Conflict && runs < MAX_RUNS => {
                    runs += 1;
                    continue;
                }
                Err(error) => return Ok((None, Ended::Stopped(error.to_string()))),
            };
            *self.refusal.lock() = None;

            let outcome = match self.outcome(id, task).boxed().await {
                // The task's record was deleted while this node was suspended or partitioned.
                Err(error) if error.kind() == Kind::NotFound && runs < MAX_RUNS => None,
                Err(error) => return Ok((Some(id), Ended::Stopped(error.to_string()))),
                Ok(outcome) => Some(outcome),
            };
            self.unfinished.lock().remove(&id);

            match outcome {
                None => runs += 1,
                Some((TaskState::TimedOut, _)) if lifetime != LONG_TASK_TTL => {
                    lifetime = LONG_TASK_TTL
                }
                Some((_, ended)) => return Ok((Some(id), ended)),
            }
        }
    }

    /// Waits until a submitted task reaches a final state.
    async fn outcome(&self, id: TaskId, task: &Task) -> Result<(TaskState, Ended), ClusterError> {
        // Only the leader sees when a task starts, so a foreground job lists it as running at once.
        if self.run.detached.is_none() {
            self.list(id, task, |listed| listed.state = JobState::Running);
        }

        let mut seen_index = 0;
        loop {
            let body = match &self.run.detached {
                None => match self
                    .run
                    .jobs
                    .cluster()?
                    .wait_outcome(id, RECEIPT_TIMEOUT)
                    .boxed()
                    .await
                {
                    Err(ClusterError::Timeout { .. } | ClusterError::NoLeader { .. }) => continue,
                    receipt => receipt?.body,
                },
                Some(detached) => {
                    let record = detached.leader.task_change(id, seen_index).await?;
                    seen_index = record.changed_index;
                    self.list_record(task, &record);
                    if !record.state.is_final() {
                        continue;
                    }
                    ReceiptBody::of(&record)
                }
            };

            let ReceiptBody::Outcome {
                state,
                result,
                worker,
                error,
                ..
            } = body
            else {
                continue;
            };

            if self.run.detached.is_none() {
                let error = error.as_deref().map(|error| self.named(error));
                self.list(id, task, |listed| {
                    listed.worker = worker.map(|worker| worker.to_string());
                    listed.end(listed_state(state), error, time::unix_ms());
                });
            }

            let error = error.unwrap_or_else(|| state.to_string());
            let outcome = match state {
                TaskState::Completed => Ended::Completed {
                    result,
                    worker: worker.map(Box::new),
                },
                TaskState::Failed => Ended::from_failure(error),
                _ => Ended::Stopped(error),
            };
            return Ok((state, outcome));
        }
    }

    /// Adds a task to the job's list, or updates it there.
    fn list(&self, id: TaskId, task: &Task, change: impl FnOnce(&mut JobTask)) {
        let mut tasks = self.run.tasks.lock();
        let listed = tasks.task(&id.to_string());
        listed.stage.clone_from(&self.run.plans[self.number].name);
        listed.entries = task.range.len();
        listed.first = shortened(&task.first, MAX_NAME_BYTES);
        change(listed);
    }

    /// Lists a detached job's task as the cluster's log has it.
    fn list_record(&self, task: &Task, record: &TaskRecord) {
        self.list(record.id, task, |listed| {
            listed.worker = record.worker.map(|worker| worker.to_string());
            listed.error = record.error.as_deref().map(|error| self.named(error));
            listed.ended_ms = record.state.is_final().then_some(record.changed_ms);

            listed.state = listed_state(record.state);
            if listed.state == JobState::Running {
                listed.started_ms = Some(record.changed_ms);
            }
        });
    }

    /// Builds the spec of a detached job's task. The spec of the first submission is deterministic,
    /// so that a new leader finds the task in the log instead of running it again.
    fn spec(
        &self,
        job: &Detached<'_>,
        task: &Task,
        params: Params,
        run: usize,
        is_first: bool,
    ) -> TaskSpec {
        let now_ms = job.leader.now_ms();
        let (created_ms, life_ms) = if is_first {
            let window_start_ms = now_ms - now_ms.saturating_sub(job.round_ms) % WINDOW_MS;
            (window_start_ms, 2 * WINDOW_MS)
        } else {
            (now_ms, MAX_LIFE_MS)
        };

        let hash = digest(&(job.round_ms, self.number, task.range.start, task.retry, run));
        let spec = TaskSpec {
            cluster: job.leader.cluster(),
            author: self.run.author,
            nonce: std::array::from_fn(|index| hash[index]),
            kind: self.kind().into(),
            input: Some(task.input),
            params,
            not_after_ms: created_ms + life_ms,
            priority: self.run.job.priority,
        };
        spec.created_at(created_ms)
    }

    /// Submits a task, and retries while the cluster is busy or unreachable.
    async fn submit(&self, mut submission: Submission<'_>) -> Result<TaskId, ClusterError> {
        let mut permit = None;
        let mut retry = Retry::new(retry::SERVICE);

        loop {
            let attempt = match &mut submission {
                Submission::Foreground(task) => self.try_submit_foreground(task).await?,
                Submission::Detached(job, spec) => self.try_submit_detached(job, spec).await?,
            };
            match attempt {
                Attempt::Accepted(id) => return Ok(id),
                Attempt::Deferred(reason) => *self.refusal.lock() = Some(reason),
            }

            // The wait for a permit takes the place of the first delay.
            match permit {
                None => permit = self.retries.acquire().await.ok(),
                Some(_) => retry.wait().await,
            }
        }
    }

    async fn try_submit_detached(
        &self,
        job: &Detached<'_>,
        spec: &TaskSpec,
    ) -> Result<Attempt, ClusterError> {
        match job.leader.submit(spec).await {
            Ok(_) => {
                let id = spec.id();
                self.unfinished.lock().insert(id);
                Ok(Attempt::Accepted(id))
            }
            Err(error) if !is_transient(&error) => Err(error),
            // The spec has expired. A conflict makes the caller build a new one.
            Err(error) if spec.not_after_ms <= job.leader.now_ms() => Err(ClusterError::Refused {
                kind: Kind::Conflict,
                message: error.to_string(),
            }),
            Err(error) => Ok(Attempt::Deferred(error.to_string())),
        }
    }

    async fn try_submit_foreground(
        &self,
        task: &mut ForegroundSubmission<'_>,
    ) -> Result<Attempt, ClusterError> {
        let cluster = self.run.jobs.cluster()?;
        let was_unanswered = task.unanswered.is_some();
        let spec = match task.unanswered.take() {
            Some(spec) => *spec,
            None => {
                let new = NewTask {
                    kind: self.kind().into(),
                    input: Some(task.input),
                    params: task.params.clone(),
                    priority: self.run.job.priority,
                };
                cluster.spec(new, task.lifetime).await?
            }
        };

        // Recorded first, so that the task is cancelled if the job is dropped during the call.
        let id = spec.id();
        self.unfinished.lock().insert(id);
        let options = OrderOptions {
            waits_for_room: false,
            ..OrderOptions::new(Via::Direct, REQUEST_TIMEOUT)
        };
        let Err(error) = cluster.submit_spec(spec.clone(), options).await else {
            return Ok(Attempt::Accepted(id));
        };

        let is_busy = error.kind() == Kind::Busy;
        let is_unanswered = matches!(
            error,
            ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }
        );
        if is_unanswered || (is_busy && was_unanswered) {
            task.unanswered = Some(Box::new(spec));
        } else {
            self.unfinished.lock().remove(&id);
            // The spec has expired, or is from before a new key of the cluster.
            let needs_new_spec = matches!(
                error,
                ClusterError::Spec(SpecError::Expired { .. } | SpecError::Foreign { .. })
            );
            if !is_busy && !needs_new_spec {
                return Err(error);
            }
        }
        Ok(Attempt::Deferred(error.to_string()))
    }

    /// Fetches a result, which its worker keeps for a limited time.
    async fn fetch(&self, result: Cid, worker: Option<PeerId>) -> Result<(), Error> {
        let _slot = self.fetches.acquire().await;
        // The blocks are synced later, when the job's result is pinned.
        let content = self.run.jobs.content.without_syncs();
        let Some(worker) =
            worker.filter(|worker| *worker != content.repo().keypair().public().to_peer_id())
        else {
            return self.run.holds.fetch(&content, result).await;
        };

        let cluster = self.run.jobs.cluster()?;
        content.withhold(&result);
        content.hint(&result, worker);
        tokio::select! {
            fetched = self.run.holds.fetch_from(&content, result, Some(worker)) => fetched,
            () = until_lost(cluster, worker) => {
                let message = format!(
                    "failed to fetch result {result}: worker {worker} is lost; run the job again"
                );
                Err(Error::refused(Kind::NotFound, message))
            }
        }
    }
}

fn listed_state(state: TaskState) -> JobState {
    match state {
        TaskState::Pending => JobState::Pending,
        TaskState::Assigned | TaskState::Running => JobState::Running,
        TaskState::Completed => JobState::Completed,
        TaskState::Failed | TaskState::TimedOut => JobState::Failed,
        TaskState::Cancelled => JobState::Cancelled,
    }
}

/// Cancels tasks, and retries while the cluster is unreachable.
pub(crate) async fn cancel(cluster: &Cluster, ids: Vec<TaskId>) {
    let cancel_one = |id| async move {
        let mut retry = Retry::new(retry::SERVICE);
        while let Err(ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }) =
            cluster.cancel_task(id).await
        {
            retry.wait().await;
        }
    };
    stream::iter(ids)
        .for_each_concurrent(FETCHES, cancel_one)
        .await;
}

/// Returns when a member is lost or removed.
async fn until_lost(cluster: &Cluster, peer: PeerId) {
    let is_present = |member: &MemberStatus| {
        member.peer == peer && member.shown_state() != Some(ShownState::Logged(MemberState::Lost))
    };
    loop {
        tokio::time::sleep(WORKER_CHECK_INTERVAL).await;
        if cluster
            .status()
            .await
            .is_ok_and(|status| !status.members.iter().any(is_present))
        {
            return;
        }
    }
}
