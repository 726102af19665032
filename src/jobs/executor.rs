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

use super::{
    Error, JobState, digest,
    run::{Detached, Run, is_transient},
    status::shortened,
};
use crate::{
    base::{Cid, HasKind, Kind, PeerId, random},
    cluster::{
        Cluster, ClusterError, MemberStatus, ReceiptBody, TaskId, TaskRecord, TaskSpec, TaskState,
        model::{
            MemberState, SpecError,
            handlers::BYTES,
            spec::{BULK, IN_JOB, MAX_LIFE_MS, NEAR},
        },
        state::MAX_ATTEMPTS,
    },
    store::pins::HoldGuard,
};

/// Most tasks at a time: fewer than the calls that a master serves for one member.
pub const MAX_AT_ONCE: usize = 1_536;
/// Results that are fetched at once.
pub const FETCHES: usize = 64;
/// How often the fetch of a result asks whether its worker is lost.
const CHECK_WORKER: Duration = Duration::from_secs(2);
/// How often a stage in which no task ends asks why.
const CHECK_WAITING: Duration = Duration::from_secs(3);
/// The pause before a submission, a cancellation or an attempt on this node is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Most tasks that are submitted again at a time; the others wait behind them, and cost the masters
/// nothing.
const RETRIES: usize = 32;
/// Most tasks for one chunk whose results cannot be fetched, or whose records are deleted.
const MAX_RUNS: usize = 3;
/// Time limit of one wait for a task's outcome.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(60);
/// The lifetime of a task that has expired once. Not the first choice, because masters keep its
/// record for so long.
const LONG_LIFE: Duration = Duration::from_millis(MAX_LIFE_MS);
/// For so long every leader derives the same IDs for the tasks of a detached job, which have one to
/// two such times to end.
const WINDOW_MS: u64 = 3_600_000;
/// The longest name of an entry in the list of tasks, in bytes.
const MAX_NAME_BYTES: usize = 256;

type Params = BTreeMap<String, String>;

/// The work on some entries.
pub struct Task {
    pub input: Cid,
    /// Workers fetch the input from this node.
    pub _hold: HoldGuard,
    /// The part with most of its bytes, or else the largest entry; and the size of all.
    pub near: Option<Cid>,
    pub bytes: u64,
    /// Their positions in the stage's input, and the name of the first.
    pub range: Range<usize>,
    pub first: String,
    /// How often it has failed before.
    pub retry: u32,
}

pub enum Ended {
    Completed {
        result: Option<Cid>,
        worker: Option<Box<PeerId>>,
    },
    /// Its handler has failed, perhaps because of one entry.
    Failed(String),
    /// It was refused, cancelled or lost.
    Stopped(String),
}

pub struct Executor<'a> {
    run: &'a Run<'a>,
    number: usize,
    params: Params,
    fetches: Semaphore,
    retries: Semaphore,
    unfinished: Mutex<BTreeSet<TaskId>>,
    /// Why the last submission was not accepted.
    refusal: Mutex<Option<String>>,
    /// Of a foreground job, whose tasks are cancelled when it stops. Delays the node's stop.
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
                // After that the tasks have expired.
                let _ =
                    tokio::time::timeout(LONG_LIFE, cancel(&cluster, ids.into_iter().collect()))
                        .await;
                drop(running);
            });
    }
}

impl<'a> Executor<'a> {
    pub fn new(run: &'a Run<'a>, number: usize, params: Params) -> Self {
        let fetches = Semaphore::new(FETCHES);
        let retries = Semaphore::new(RETRIES);
        let foreground = run.detached.is_none().then(|| run.jobs.stages.token());
        let (unfinished, refusal) = Default::default();
        Executor {
            run,
            number,
            params,
            fetches,
            retries,
            unfinished,
            refusal,
            foreground,
        }
    }

    fn kind(&self) -> &str {
        &self.run.plans[self.number].kind
    }

    /// Asks the leader now and then why a task waits, and puts the answer into the stage's
    /// progress; never returns.
    pub async fn report_waiting(&self) {
        loop {
            tokio::time::sleep(CHECK_WAITING).await;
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

    /// Runs a task and fetches its result. Only its worker has that, so the task runs again if the
    /// worker is lost first.
    pub async fn run(&self, task: &Task) -> Result<(Option<TaskId>, Ended), Error> {
        if self.run.is_local() {
            let (id, ended) = self.run_here(task.input).boxed().await;
            if let Ended::Completed {
                result: Some(result),
                ..
            } = ended
            {
                // The runner holds it for some minutes only.
                self.run
                    .holds
                    .insert(result, self.run.jobs.content.hold(result).await?);
            }
            return Ok((id, ended));
        }
        let mut runs = 0;
        loop {
            runs += 1;
            let (id, ended) = self.run_in_cluster(task, runs).await?;
            let Ended::Completed {
                result: Some(result),
                ref worker,
            } = ended
            else {
                return Ok((id, ended));
            };
            match self.fetch(result, worker.as_deref().copied()).boxed().await {
                Ok(()) => return Ok((id, ended)),
                Err(error @ Error::OverQuota(_)) => return Err(error),
                Err(error)
                    if runs < MAX_RUNS
                        && matches!(error.kind(), Kind::NotFound | Kind::Timeout) =>
                {
                    tracing::info!(%result, "a task of a job runs again, because its result cannot be fetched: {error}");
                }
                Err(error) => return Ok((id, Ended::Stopped(error.to_string()))),
            }
        }
    }

    /// Runs a task on this node, with as many attempts as in a cluster. Only a failure with a log
    /// has an ID.
    async fn run_here(&self, input: Cid) -> (Option<TaskId>, Ended) {
        let mut attempts = 1;
        loop {
            let id = TaskId(random::bytes());
            match self
                .run
                .jobs
                .run_task_as(id, self.kind().into(), Some(input), self.params.clone())
                .await
            {
                Ok(result) => {
                    return (
                        None,
                        Ended::Completed {
                            result: result.cid,
                            worker: None,
                        },
                    );
                }
                Err(error) if error.retryable() && attempts < MAX_ATTEMPTS => attempts += 1,
                Err(error) => {
                    let has_log = self
                        .run
                        .jobs
                        .runner
                        .output_here(id, None, 0)
                        .await
                        .is_some();
                    return (has_log.then_some(id), Ended::Failed(error.to_string()));
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn run_in_cluster(
        &self,
        task: &Task,
        run: usize,
    ) -> Result<(Option<TaskId>, Ended), Error> {
        let Run {
            jobs,
            job,
            detached,
            ..
        } = self.run;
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
        if job.parallel.is_none_or(|most| most >= MAX_AT_ONCE) {
            params.insert(BULK.into(), String::new());
        }
        // For workers without a connection to this node.
        jobs.content.announce(&task.input).await;
        let mut life = Duration::ZERO;
        let mut runs = 1;
        loop {
            let submitting = match detached {
                None => self.submit(task.input, &params, life).boxed(),
                Some(detached) => {
                    let is_first = runs == 1 && life.is_zero();
                    self.submit_detached(
                        detached,
                        self.spec(detached, task, params.clone(), run, is_first),
                    )
                    .boxed()
                }
            };
            let id = match submitting.await {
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
                // Its record was deleted while this node was suspended or cut off.
                Err(error) if error.kind() == Kind::NotFound && runs < MAX_RUNS => None,
                Err(error) => return Ok((Some(id), Ended::Stopped(error.to_string()))),
                Ok(outcome) => Some(outcome),
            };
            self.unfinished.lock().remove(&id);
            match outcome {
                None => runs += 1,
                Some((TaskState::TimedOut, _)) if life != LONG_LIFE => life = LONG_LIFE,
                Some((_, ended)) => return Ok((Some(id), ended)),
            }
        }
    }

    async fn outcome(&self, id: TaskId, task: &Task) -> Result<(TaskState, Ended), ClusterError> {
        let mut seen = 0;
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
                    let record = detached.leader.task_change(id, seen).await?;
                    seen = record.changed_index;
                    self.note(task, &record);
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
            let error = error.unwrap_or_else(|| state.to_string());
            let ended = match state {
                TaskState::Completed => Ended::Completed {
                    result,
                    worker: worker.map(Box::new),
                },
                TaskState::Failed => Ended::Failed(error),
                _ => Ended::Stopped(error),
            };
            return Ok((state, ended));
        }
    }

    /// Lists a task of a detached job.
    fn note(&self, task: &Task, record: &TaskRecord) {
        self.run.journal(|journal| {
            let listed = journal.task(&record.id.to_string());
            listed.stage.clone_from(&self.run.plans[self.number].name);
            (listed.entries, listed.first) =
                (task.range.len(), shortened(&task.first, MAX_NAME_BYTES));
            (listed.worker, listed.error) = (
                record.worker.map(|worker| worker.to_string()),
                record.error.clone(),
            );
            listed.ended_ms = record.state.is_final().then_some(record.changed_ms);
            listed.state = match record.state {
                TaskState::Pending => JobState::Pending,
                TaskState::Assigned | TaskState::Running => JobState::Running,
                TaskState::Completed => JobState::Completed,
                TaskState::Failed | TaskState::TimedOut => JobState::Failed,
                TaskState::Cancelled => JobState::Cancelled,
            };
            if listed.state == JobState::Running {
                listed.started_ms = Some(record.changed_ms);
            }
        });
    }

    /// The spec of a detached job's task. The next leader derives the same first one, and so finds
    /// the task in the log.
    fn spec(
        &self,
        job: &Detached<'_>,
        task: &Task,
        params: Params,
        run: usize,
        is_first: bool,
    ) -> TaskSpec {
        let now_ms = job.leader.now_ms();
        let (created_ms, life_ms) = match is_first {
            true => (
                now_ms - now_ms.saturating_sub(job.round_ms) % WINDOW_MS,
                2 * WINDOW_MS,
            ),
            false => (now_ms, MAX_LIFE_MS),
        };
        let hash = digest(&(job.round_ms, self.number, task.range.start, task.retry, run));
        let spec = TaskSpec {
            cluster: job.leader.cluster(),
            author: self.run.author,
            nonce: std::array::from_fn(|at| hash[at]),
            kind: self.kind().into(),
            input: Some(task.input),
            params,
            not_after_ms: created_ms + life_ms,
            priority: self.run.job.priority,
        };
        spec.transient(created_ms)
    }

    /// Submits a task of a detached job; waits while the cluster has no capacity for it.
    async fn submit_detached(
        &self,
        job: &Detached<'_>,
        spec: TaskSpec,
    ) -> Result<TaskId, ClusterError> {
        let id = spec.id();
        let mut permit = None;
        while let Err(error) = job.leader.submit(&spec).await {
            if !is_transient(&error) {
                return Err(error);
            } else if spec.not_after_ms <= job.leader.now_ms() {
                return Err(ClusterError::Refused {
                    kind: Kind::Conflict,
                    message: error.to_string(),
                });
            }
            *self.refusal.lock() = Some(error.to_string());
            match permit {
                None => permit = self.retries.acquire().await.ok(),
                Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        self.unfinished.lock().insert(id);
        Ok(id)
    }

    /// Submits a task; waits while the cluster has no capacity for it or cannot be reached.
    async fn submit(
        &self,
        input: Cid,
        params: &Params,
        life: Duration,
    ) -> Result<TaskId, ClusterError> {
        let cluster = self.run.jobs.cluster()?;
        let mut unanswered = None;
        let mut permit = None;
        loop {
            // The same spec is the same task, which may have been accepted already.
            let was_unanswered = unanswered.is_some();
            let signed = match unanswered.take() {
                Some(signed) => signed,
                None => {
                    cluster
                        .sign_task(
                            self.run.job.priority,
                            self.kind(),
                            Some(input),
                            params.clone(),
                            life,
                        )
                        .await?
                }
            };
            let id = signed.spec.id();
            self.unfinished.lock().insert(id);
            let Err(error) = cluster.offer_task(&signed).await else {
                return Ok(id);
            };
            let is_busy = error.kind() == Kind::Busy;
            if matches!(
                error,
                ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }
            ) || is_busy && was_unanswered
            {
                unanswered = Some(signed);
            } else {
                self.unfinished.lock().remove(&id);
                if !is_busy && !matches!(error, ClusterError::Spec(SpecError::Expired { .. })) {
                    return Err(error);
                }
            }
            *self.refusal.lock() = Some(error.to_string());
            match permit {
                None => permit = self.retries.acquire().await.ok(),
                Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Fetches a result, which its worker keeps for a limited time.
    async fn fetch(&self, result: Cid, worker: Option<PeerId>) -> Result<(), Error> {
        // The pin of the job's results syncs them.
        let _slot = self.fetches.acquire().await;
        let content = self.run.jobs.content.without_syncs();
        let Some(worker) =
            worker.filter(|worker| *worker != content.repo().keypair().public().to_peer_id())
        else {
            return self.run.holds.fetch(&content, result).await;
        };
        let cluster = self.run.jobs.cluster()?;
        content.hint(&result, worker);
        tokio::select! {
            fetched = self.run.holds.fetch_from(&content, result, Some(worker)) => fetched,
            () = until_lost(cluster, worker) => {
                let message = format!("the worker {worker} is lost, and with it the result {result}; run the job again");
                Err(Error::refused(Kind::NotFound, message))
            }
        }
    }
}

/// Cancels tasks; waits while the cluster cannot be reached.
pub async fn cancel(cluster: &Cluster, ids: Vec<TaskId>) {
    let one = |id| async move {
        while let Err(ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }) =
            cluster.cancel_task(id).await
        {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    stream::iter(ids).for_each_concurrent(FETCHES, one).await;
}

/// Returns when a member is lost or removed.
async fn until_lost(cluster: &Cluster, peer: PeerId) {
    let is_there = |member: &MemberStatus| {
        member.peer == peer && member.state != MemberState::Lost.to_string()
    };
    loop {
        tokio::time::sleep(CHECK_WORKER).await;
        if cluster
            .status()
            .await
            .is_ok_and(|status| !status.members.iter().any(is_there))
        {
            return;
        }
    }
}
