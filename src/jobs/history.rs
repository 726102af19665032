//! The foreground jobs of this node: the running ones, and records of the latest that have ended.
//!
//! The records are soft data of the repo. They keep no content, and a power cut may lose the
//! latest. Start with [`Jobs::begin_record`].

use std::{collections::BTreeMap, ops::Bound, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{OnceCell, watch};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Kind, OrderBy, spawn_blocking, time};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_member::Cluster;
use ipfs_kit_store::kv::{Batch, Durability, Kv};

use super::{
    Error, JobList, JobOutput, JobStage, JobState, JobStatus, Jobs, Request, from_json,
    journal::Journal,
    status::{PAGE_JOBS, PAGE_TASKS},
    to_json,
};

/// The number of ended jobs that are kept.
const MAX_JOBS: usize = 200;
/// The number of tasks that are kept of an ended job.
const MAX_TASKS: usize = 500;
/// The tables of the jobs' statuses and of their tasks, both in JSON and by job ID.
const STATUSES: &str = "foreground-jobs";
const TASKS: &str = "foreground-tasks";

/// The jobs by their IDs, read from the repo at the first use.
#[derive(Default)]
pub(crate) struct History(OnceCell<Mutex<BTreeMap<String, Listed>>>);

#[derive(Clone)]
struct Listed {
    status: JobStatus,
    /// Set until the job has ended and its record is stored.
    live: Option<Arc<Live>>,
}

/// The parts of a running job that its readers share.
struct Live {
    stages: watch::Receiver<Vec<JobStage>>,
    tasks: Mutex<Journal>,
    cancelled: CancellationToken,
    ended: CancellationToken,
}

impl Listed {
    fn status(&self) -> JobStatus {
        let mut status = self.status.clone();
        if let Some(live) = self.live.as_ref().filter(|_| !status.state.has_ended()) {
            status.set_stages(live.stages.borrow().clone());
        }
        status
    }
}

/// Lists a running job. Dropping it records the job's end: as cancelled, unless it has an outcome.
pub(crate) struct Recorder {
    jobs: Jobs,
    status: JobStatus,
    live: Arc<Live>,
}

impl Recorder {
    /// The list of the job's tasks.
    pub(crate) fn tasks(&self) -> &Mutex<Journal> {
        &self.live.tasks
    }

    /// Returns when a user cancels the job.
    pub(crate) async fn cancelled(&self) {
        self.live.cancelled.cancelled().await;
    }

    pub(crate) fn end(mut self, outcome: &Result<JobOutput, Error>) {
        let stages = self.live.stages.borrow().clone();
        self.status.set_outcome(outcome, stages, time::unix_ms());
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let mut status = std::mem::take(&mut self.status);
        let now_ms = time::unix_ms();
        if !status.state.has_ended() {
            status.end(
                JobState::Cancelled,
                self.live.stages.borrow().clone(),
                now_ms,
            );
        }

        let mut batch = Batch::new();
        let mut tasks = self.live.tasks.lock();
        tasks.cancel_rest(now_ms);
        tasks.keep_tasks(MAX_TASKS);
        batch.put(TASKS, status.id.clone(), to_json(&*tasks));
        batch.put(STATUSES, status.id.clone(), to_json(&status));

        let id = status.id.clone();
        let history = self.jobs.history.clone();
        history.change(&id, |listed| listed.status = status);
        self.live.ended.cancel();

        // The token delays the node's shutdown until the record is stored.
        let storing = self.jobs.stages.token();
        let jobs = self.jobs.clone();
        self.jobs.tasks.spawn("record of a job", async move {
            jobs.store_records(batch).await;
            history.change(&id, |listed| listed.live = None);
            drop(storing);
        });
    }
}

impl History {
    fn change(&self, id: &str, change: impl FnOnce(&mut Listed)) {
        if let Some(all) = self.0.get()
            && let Some(listed) = all.lock().get_mut(id)
        {
            change(listed);
        }
    }
}

/// Reads the stored statuses. An unreadable one is left out.
fn read_statuses(kv: &dyn Kv) -> BTreeMap<String, Listed> {
    let rows = kv.scan(STATUSES, Bound::Unbounded, Bound::Unbounded, usize::MAX);
    let mut all = BTreeMap::new();

    for (_, row) in rows.unwrap_or_default() {
        let Ok(mut status) = from_json::<JobStatus>(row) else {
            continue;
        };
        if !status.state.has_ended() {
            status.state = JobState::Cancelled;
            status.error = Some("the process that ran the job was killed".into());
        }
        all.insert(status.id.clone(), Listed { status, live: None });
    }
    all
}

fn delete(batch: &mut Batch, id: &str) {
    batch.delete(STATUSES, id);
    batch.delete(TASKS, id);
}

impl Jobs {
    async fn listed(&self) -> &Mutex<BTreeMap<String, Listed>> {
        let read = || async {
            let kv = self.content.repo().soft().clone();
            let reading = spawn_blocking(move || read_statuses(&*kv));
            Mutex::new(reading.await.unwrap_or_default())
        };
        self.history.0.get_or_init(read).await
    }

    async fn store_records(&self, batch: Batch) {
        let kv = self.content.repo().soft().clone();
        if let Ok(Err(error)) = spawn_blocking(move || kv.commit(batch, Durability::Lazy)).await {
            warn!(%error, "failed to store the record of a job");
        }
    }

    /// Lists a job that begins, and forgets the oldest ended ones.
    pub(super) async fn begin_record(
        &self,
        status: JobStatus,
        stages: watch::Receiver<Vec<JobStage>>,
    ) -> Recorder {
        let live = Arc::new(Live {
            stages,
            tasks: Mutex::default(),
            cancelled: CancellationToken::new(),
            ended: CancellationToken::new(),
        });
        let mut batch = Batch::new();
        batch.put(STATUSES, status.id.clone(), to_json(&status));

        {
            let mut all = self.listed().await.lock();
            let ended = all.values().filter(|listed| listed.live.is_none());
            let age = |listed: &Listed| (listed.status.created_ms, listed.status.id.clone());
            let mut ended = Vec::from_iter(ended.map(age));
            ended.sort();
            for (_, id) in &ended[..ended.len().saturating_sub(MAX_JOBS - 1)] {
                all.remove(id);
                delete(&mut batch, id);
            }

            let listed = Listed {
                status: status.clone(),
                live: Some(live.clone()),
            };
            all.insert(status.id.clone(), listed);
        }

        let recorder = Recorder {
            jobs: self.clone(),
            status,
            live,
        };
        self.store_records(batch).await;
        recorder
    }

    /// Answers a request about a foreground job of this node. Returns `None` for other requests.
    pub(super) async fn answer_here(&self, request: &Request) -> Option<Result<Value, Error>> {
        let id = request.job()?;
        let listed = self.listed().await.lock().get(id).cloned()?;
        Some(self.answer_about(listed, request).await)
    }

    async fn answer_about(&self, listed: Listed, request: &Request) -> Result<Value, Error> {
        let JobStatus { id, state, .. } = &listed.status;
        let conflict = |reason: String| Err(Error::refused(Kind::Conflict, reason));

        match request {
            Request::Status { .. } => {
                let wait = Duration::from_millis(request.wait_ms().into());
                Ok(json!(self.status_after(&listed, wait).await))
            }
            Request::Tasks {
                state,
                after,
                limit,
                ..
            } => {
                let limit = limit.unwrap_or(PAGE_TASKS).clamp(1, PAGE_TASKS);
                let page = |tasks: &Journal| json!(tasks.page(*state, after.unwrap_or(0), limit));
                match &listed.live {
                    Some(live) => Ok(page(&live.tasks.lock())),
                    None => Ok(page(&self.stored_tasks(id.clone()).await)),
                }
            }
            Request::Cancel { .. } => {
                listed.live.iter().for_each(|live| live.cancelled.cancel());
                let status = self.status_after(&listed, Duration::MAX).await;
                match status.state {
                    JobState::Cancelled => Ok(json!(status)),
                    state => conflict(format!("job {id} has already {}", state.name())),
                }
            }
            Request::Remove { token: Some(_), .. } => Err(Error::refused(
                Kind::Denied,
                "removing a foreground job needs the scope `write`",
            )),
            Request::Remove { .. } if !state.has_ended() => conflict(format!(
                "job {id} is running; run `ipfs-kit job cancel {id}` first"
            )),
            Request::Remove { .. } => {
                let mut batch = Batch::new();
                delete(&mut batch, id);
                self.listed().await.lock().remove(id);
                self.store_records(batch).await;
                Ok(json!({"id": id, "foreground": true}))
            }
            _ => conflict(format!(
                "job {id} ran in the foreground, so it cannot be retried; run its command again"
            )),
        }
    }

    /// A job's status once it has ended, or after `wait`.
    async fn status_after(&self, listed: &Listed, wait: Duration) -> JobStatus {
        if let Some(live) = &listed.live {
            let _ = tokio::time::timeout(wait, live.ended.cancelled()).await;
        }

        let all = self.listed().await.lock();
        all.get(&listed.status.id).unwrap_or(listed).status()
    }

    async fn stored_tasks(&self, id: String) -> Journal {
        let kv = self.content.repo().soft().clone();
        let read = move || from_json(kv.get(TASKS, id.as_bytes()).ok()??).ok();
        spawn_blocking(read)
            .await
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    /// Lists a page of this node's foreground jobs and the cluster's detached ones, newest first.
    pub async fn list_with_foreground(
        &self,
        state: Option<JobState>,
        after: Option<String>,
        limit: Option<usize>,
    ) -> Result<JobList, Error> {
        let limit = limit.unwrap_or(PAGE_JOBS).clamp(1, PAGE_JOBS);
        let cursor = after.as_deref().map(Cursor::parse).transpose()?;
        let last_detached = cursor.as_ref().and_then(|it| it.last_detached.clone());

        let mut list = match self.cluster().and_then(Cluster::check_member) {
            Err(ClusterError::NotMember) => JobList::default(),
            _ => {
                let request = Request::List {
                    state,
                    after: last_detached.clone(),
                    limit: Some(limit),
                };
                self.call(request).await?
            }
        };

        let order = |job: &JobStatus| (job.created_ms, job.id.clone());
        for listed in self.listed().await.lock().values() {
            if cursor
                .as_ref()
                .is_none_or(|it| order(&listed.status) < it.last)
                && state.is_none_or(|state| listed.status.state == state)
            {
                list.jobs.push(listed.status().summary());
            }
        }
        list.jobs.order_by_key(order);
        list.jobs.reverse();

        let has_more = list.next.is_some() || list.jobs.len() > limit;
        list.jobs.truncate(limit);
        let detached = list.jobs.iter().rfind(|job| !job.foreground);
        let last_detached = detached.map(|job| job.id.clone()).or(last_detached);
        list.next = list.jobs.last().filter(|_| has_more).map(|last| {
            let last = order(last);
            Cursor {
                last,
                last_detached,
            }
            .to_text()
        });
        Ok(list)
    }
}

/// The end of a page that has both kinds of jobs.
struct Cursor {
    /// The creation time and the ID of the page's last job.
    last: (u64, String),
    /// Where the leader's list continues.
    last_detached: Option<String>,
}

impl Cursor {
    fn parse(text: &str) -> Result<Self, Error> {
        let invalid = || Error::Invalid("invalid `after`: expected `next` of the last page".into());
        let [created_ms, id, detached] = text.split('.').collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };

        Ok(Cursor {
            last: (created_ms.parse().map_err(|_| invalid())?, id.into()),
            last_detached: (!detached.is_empty()).then(|| detached.into()),
        })
    }

    fn to_text(&self) -> String {
        let (created_ms, id) = &self.last;
        let detached = self.last_detached.as_deref().unwrap_or_default();
        format!("{created_ms}.{id}.{detached}")
    }
}
