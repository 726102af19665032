//! One stage of a job: submits a task for each chunk, a limited number at a time, and collects results as they come.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use futures::{
    StreamExt,
    stream::{self, FuturesUnordered},
};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    FailedTask, Job, JobError, JobProgress, Node,
    chunks::{Chunk, ResultNames},
    results::Results,
};
use crate::{
    base::{Cid, HasKind, Kind, PeerId, time},
    cluster::{
        Cluster, ClusterError, MemberStatus, ReceiptBody, TaskId, TaskState,
        model::{
            MemberState, SignedSpec, SpecError,
            spec::{BULK, IN_JOB, NEAR},
        },
        state::MAX_ATTEMPTS,
    },
    dag::read::DirEntry,
};

/// Tasks at a time by default, besides as many as end in [`AHEAD`].
const AT_ONCE: usize = 256;
const AHEAD: Duration = Duration::from_secs(4);
/// Most tasks at a time: fewer than the calls that a master serves for one member.
const MAX_AT_ONCE: usize = 1_536;
/// Results that are fetched at once.
const FETCHES: usize = 64;
/// How often the fetch of a result asks whether its worker is lost.
const CHECK_WORKER: Duration = Duration::from_secs(2);
/// How often a stage in which no task ends asks why.
const CHECK_WAITING: Duration = Duration::from_secs(3);
/// The pause before a submission, a cancellation or an attempt on this node is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Most tasks that are submitted again at a time; the others wait behind them, and cost the masters nothing.
const RETRIES: usize = 32;
/// Most tasks for one chunk whose results cannot be fetched, or whose records are deleted.
const MAX_RUNS: usize = 3;
/// Time limit of one wait for a task's outcome.
const RECEIPT_LIMIT: Duration = Duration::from_secs(60);
/// The lifetime of a task that has expired once. Not the first choice, because masters keep its record for so long.
const LONG_LIFE: Duration = Duration::from_secs(24 * 3600);

pub struct Stage<'a> {
    node: &'a Node,
    job: &'a Job,
    kind: &'a str,
    /// Entries of every input.
    shared: &'a [DirEntry],
    outcomes: Mutex<Outcomes>,
    fetches: Semaphore,
    unfinished: Unfinished<'a>,
    retries: Semaphore,
    /// Why the last submission was not accepted.
    refusal: Mutex<Option<String>>,
}

/// Outcomes are merged in the order of their chunks, so that the same task fails in every run when two results clash.
#[derive(Default)]
struct Outcomes {
    /// The chunk that is merged next.
    next: usize,
    /// Later chunks that have ended, by their numbers.
    waiting: BTreeMap<usize, (Option<TaskId>, Entries)>,
    results: Results,
    failed: Vec<FailedTask>,
}

/// The tasks that have not ended; they are cancelled when the job stops.
struct Unfinished<'a> {
    node: &'a Node,
    ids: std::sync::Mutex<BTreeSet<TaskId>>,
    /// Delays the node's stop.
    running: TaskTrackerToken,
}

impl Unfinished<'_> {
    fn ids(&self) -> MutexGuard<'_, BTreeSet<TaskId>> {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let (ids, Ok(online)) = (std::mem::take(&mut *self.ids()), self.node.online()) else { return };
        let (cluster, running) = (online.cluster.clone(), self.running.clone());
        self.node.tasks().spawn("the end of a job's tasks", async move {
            let cancelling = stream::iter(ids).for_each_concurrent(FETCHES, |id| cancel(&cluster, id));
            // After that the tasks have expired.
            let _ = tokio::time::timeout(LONG_LIFE, cancelling).await;
            drop(running);
        });
    }
}

/// The result of a completed task and the worker that has it, or why the task did not complete.
type Ended = Result<(Option<Cid>, Option<PeerId>), String>;
/// The result of a completed task, which this node stores, or why there is none.
type Fetched = Result<Option<Cid>, String>;
/// The entries that a task adds to the results, or why it has failed.
type Entries = Result<Vec<DirEntry>, String>;

impl<'a> Stage<'a> {
    pub fn new(node: &'a Node, job: &'a Job, kind: &'a str, shared: &'a [DirEntry]) -> Self {
        let unfinished = Unfinished { node, ids: Default::default(), running: node.inner.jobs.stages.token() };
        let (outcomes, refusal) = Default::default();
        let (fetches, retries) = (Semaphore::new(FETCHES), Semaphore::new(RETRIES));
        Stage { node, job, kind, shared, outcomes, refusal, fetches, retries, unfinished }
    }

    /// Returns the CID of all results, and the tasks that failed.
    pub async fn run(
        self,
        chunks: &[Chunk],
        progress: &watch::Sender<JobProgress>,
    ) -> Result<(Cid, Vec<FailedTask>), JobError> {
        let (tasks, began) = (chunks.len(), time::now());
        let (names, mut running) = (ResultNames::of(chunks), FuturesUnordered::new());
        for ended in 0..tasks {
            let per_second = ended as f64 / began.elapsed().as_secs_f64().max(0.001);
            let seconds_left = (ended > 0).then(|| ((tasks - ended) as f64 / per_second) as u64);
            progress.send_modify(|now| {
                (now.tasks, now.ended, now.seconds_left, now.waiting) = (tasks, ended, seconds_left, None)
            });
            let default = AT_ONCE + (per_second * AHEAD.as_secs_f64()) as usize;
            let at_once = self.job.parallel.filter(|most| *most > 0).unwrap_or(default).min(MAX_AT_ONCE);
            for number in ended + running.len()..tasks.min(ended + at_once) {
                running.push(self.run_chunk(chunks, number, &names));
            }
            let next = tokio::select! {
                next = running.next() => next,
                never = self.report_waiting(progress) => never,
            };
            next.transpose()?;
        }
        drop(running);
        let Outcomes { results, failed, .. } = self.outcomes.into_inner();
        Ok((results.store(self.node).await?, failed))
    }

    /// Asks the leader now and then why a task waits, and puts the answer into `progress`; never returns.
    async fn report_waiting<T>(&self, progress: &watch::Sender<JobProgress>) -> T {
        loop {
            tokio::time::sleep(CHECK_WAITING).await;
            let task = self.unfinished.ids().first().copied();
            let mut waiting = self.refusal.lock().await.clone();
            if let (Some(task), Ok(online)) = (task, self.node.online()) {
                waiting = Box::pin(online.cluster.task_waits(task)).await.ok().flatten().or(waiting);
            }
            progress.send_modify(|progress| progress.waiting = waiting);
        }
    }

    /// Runs the task of a chunk and merges its result. Errors that every task would have end the job.
    async fn run_chunk(&self, chunks: &[Chunk], number: usize, names: &ResultNames<'_>) -> Result<(), JobError> {
        let mut entries = Box::pin(chunks[number].entries(self.node)).await?;
        // No worker stores the new folder, but one may store its entries. Shared ones are fetched once at most.
        let largest = entries.iter().max_by_key(|entry| entry.tsize).map(|entry| entry.cid);
        entries.extend_from_slice(self.shared);
        let (input, _) = self.node.content().put_directory(&entries, &self.node.config().import).await?;
        let (id, fetched) = match self.job.parallel {
            Some(0) => (None, Box::pin(self.run_here(input)).await),
            _ => self.run_and_fetch(input, largest).await?,
        };
        let entries = match fetched {
            Ok(Some(result)) => Box::pin(self.result_entries(names.name(number, &chunks[number]), result))
                .await
                .map_err(|e| e.to_string()),
            fetched => fetched.map(|_| Vec::new()),
        };
        let Outcomes { next, waiting, results, failed } = &mut *self.outcomes.lock().await;
        waiting.insert(number, (id, entries.and_then(|entries| results.reserve(entries).map_err(|e| e.to_string()))));
        while let Some((id, entries)) = waiting.remove(next) {
            let chunk = &chunks[*next];
            let error = match entries {
                Ok(entries) => results.add(self.node, entries).await.err().map(|e| e.to_string()),
                Err(error) => Some(error),
            };
            failed.extend(error.map(|error| FailedTask {
                id: id.map(|id| id.to_string()),
                error,
                entries: chunk.names(),
            }));
            *next += 1;
        }
        Ok(())
    }

    /// Runs a task on this node, with as many attempts as in a cluster.
    async fn run_here(&self, input: Cid) -> Fetched {
        let mut attempts = 1;
        loop {
            match self.node.run_task(self.kind.into(), Some(input), self.job.params.clone()).await {
                Err(error) if error.retryable() && attempts < MAX_ATTEMPTS => attempts += 1,
                ran => return ran.map(|result| result.cid).map_err(|error| error.to_string()),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Runs a task and fetches its result. Only its worker has that, so the task runs again if the worker is lost first.
    async fn run_and_fetch(&self, input: Cid, near: Option<Cid>) -> Result<(Option<TaskId>, Fetched), JobError> {
        let mut runs = 0;
        loop {
            runs += 1;
            let (id, ended) = self.run_in_cluster(input, near).await?;
            let Ok((Some(result), worker)) = ended else { return Ok((id, ended.map(|_| None))) };
            match Box::pin(self.fetch(result, worker)).await {
                Ok(()) => return Ok((id, Ok(Some(result)))),
                Err(error) if runs < MAX_RUNS && matches!(error.kind(), Kind::NotFound | Kind::Timeout) => {
                    tracing::info!(%result, "a task of a job runs again, because its result cannot be fetched: {error}");
                }
                Err(error) => return Ok((id, Err(error.to_string()))),
            }
        }
    }

    async fn run_in_cluster(&self, input: Cid, near: Option<Cid>) -> Result<(Option<TaskId>, Ended), JobError> {
        let (cluster, mut params) = (&self.node.online()?.cluster, self.job.params.clone());
        params.insert(IN_JOB.into(), String::new());
        if let Some(near) = near {
            params.entry(NEAR.into()).or_insert_with(|| near.to_string());
        }
        if self.job.parallel.is_none_or(|most| most >= MAX_AT_ONCE) {
            params.insert(BULK.into(), String::new());
        }
        // For workers without a connection to this node.
        self.node.content().announce(&input).await;
        let (mut life, mut runs) = (Duration::ZERO, 1);
        'submit: loop {
            let sign = || Box::pin(cluster.sign_task(self.job.priority, self.kind, Some(input), params.clone(), life));
            let id = match Box::pin(self.submit(cluster, sign)).await {
                Ok(id) => id,
                Err(error) if matches!(error.kind(), Kind::Invalid | Kind::Denied) => return Err(error.into()),
                // The submission took so long that tasks of its age are pruned.
                Err(error) if error.kind() == Kind::Conflict && runs < MAX_RUNS => {
                    runs += 1;
                    continue;
                }
                Err(error) => return Ok((None, Err(error.to_string()))),
            };
            let (state, ended) = loop {
                match Box::pin(cluster.wait_outcome(id, RECEIPT_LIMIT)).await.map(|receipt| receipt.body) {
                    Ok(ReceiptBody::Outcome { state: state @ TaskState::Completed, result, worker, .. }) => {
                        break (state, Ok((result, worker)));
                    }
                    Ok(ReceiptBody::Outcome { state, error, .. }) => {
                        break (state, Err(error.unwrap_or_else(|| state.to_string())));
                    }
                    Ok(ReceiptBody::Accepted { .. })
                    | Err(ClusterError::Timeout { .. } | ClusterError::NoLeader { .. }) => {}
                    // Its record was deleted while this node was suspended or cut off.
                    Err(error) if error.kind() == Kind::NotFound && runs < MAX_RUNS => {
                        self.unfinished.ids().remove(&id);
                        runs += 1;
                        continue 'submit;
                    }
                    Err(error) => return Ok((Some(id), Err(error.to_string()))),
                }
            };
            self.unfinished.ids().remove(&id);
            if state != TaskState::TimedOut || life == LONG_LIFE {
                return Ok((Some(id), ended));
            }
            life = LONG_LIFE;
        }
    }

    /// Submits a task; waits while the cluster has no capacity for it or cannot be reached.
    async fn submit<F>(&self, cluster: &Cluster, sign: impl Fn() -> F) -> Result<TaskId, ClusterError>
    where
        F: Future<Output = Result<SignedSpec, ClusterError>>,
    {
        let (mut unanswered, mut permit) = (None, None);
        loop {
            // The same spec is the same task, which may have been accepted already.
            let was_unanswered = unanswered.is_some();
            let signed = match unanswered.take() {
                Some(signed) => signed,
                None => sign().await?,
            };
            let id = signed.spec.id();
            self.unfinished.ids().insert(id);
            let Err(error) = cluster.offer_task(&signed).await else {
                *self.refusal.lock().await = None;
                return Ok(id);
            };
            let is_busy = error.kind() == Kind::Busy;
            if matches!(error, ClusterError::NoLeader { .. } | ClusterError::Timeout { .. })
                || is_busy && was_unanswered
            {
                unanswered = Some(signed);
            } else {
                self.unfinished.ids().remove(&id);
                if !is_busy && !matches!(error, ClusterError::Spec(SpecError::Expired { .. })) {
                    return Err(error);
                }
            }
            *self.refusal.lock().await = Some(error.to_string());
            match permit {
                None => permit = self.retries.acquire().await.ok(),
                Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Fetches a result, which its worker keeps for a limited time.
    async fn fetch(&self, result: Cid, worker: Option<PeerId>) -> Result<(), JobError> {
        let (_slot, online) = (self.fetches.acquire().await, self.node.online()?);
        let Some(worker) = worker.filter(|worker| *worker != self.node.peer_id()) else {
            return Ok(self.node.content().fetch(&result).await.map(drop)?);
        };
        online.routing.hint(&result, worker, Vec::new());
        tokio::select! {
            fetched = self.node.content().fetch(&result) => Ok(fetched.map(drop)?),
            () = until_lost(&online.cluster, worker) => {
                let message = format!("the worker {worker} is lost, and with it the result {result}; run the job again");
                Err(ClusterError::Refused { kind: Kind::NotFound, message }.into())
            }
        }
    }

    /// The entries of a stored result that is a folder; a file is one entry under `name`.
    async fn result_entries(&self, name: Vec<u8>, result: Cid) -> Result<Vec<DirEntry>, JobError> {
        Ok(match self.node.link("", result).await? {
            (_, true) => self.node.content().directory_links(result).await?,
            (file, false) => vec![DirEntry { name, ..file }],
        })
    }
}

/// Cancels a task; waits while the cluster cannot be reached.
async fn cancel(cluster: &Cluster, id: TaskId) {
    while let Err(ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }) = cluster.cancel_task(id).await {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns when a member is lost or removed.
async fn until_lost(cluster: &Cluster, peer: PeerId) {
    let is_there = |member: &MemberStatus| member.peer == peer && member.state != MemberState::Lost.to_string();
    loop {
        tokio::time::sleep(CHECK_WORKER).await;
        if cluster.status().await.is_ok_and(|status| !status.members.iter().any(is_there)) {
            return;
        }
    }
}
