//! Answers the calls of members about jobs.

use std::{
    cmp::Reverse,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt;
use serde_json::{Value, json};

use super::{Entry, Leader, Record, Spec, Specs};
use crate::{
    base::{Kind, PeerId, Role},
    cluster::{
        Certificate,
        job_leader::{JobCall, JobRows},
        state::rows::Table,
    },
    jobs::{
        Error, Job, JobList, JobStage, JobState, JobStatus, Request, calls::Response, digest, from_json,
        journal::Journal, lock, reuse, to_json,
    },
};

/// The most JSON in a row, in bytes, and the most stages, whose states have to fit into one.
pub const MAX_ROW_BYTES: usize = 15 * 1024;
const MAX_STAGES: usize = 16;
/// The most jobs that have not ended, in the cluster and of one author.
const MAX_UNFINISHED: (usize, usize) = (256, 64);
/// The most jobs that are listed; a new one displaces the one that ended first.
const MAX_JOBS: usize = 1_000;
/// The largest pages.
const PAGE_JOBS: usize = 100;
const PAGE_TASKS: usize = 1_000;
const PAGE_LOGS: usize = 4;

impl Leader {
    pub(super) async fn answer(self: &Arc<Self>, JobCall { from, request, answer }: JobCall) {
        let response = self.respond(&from, request).boxed().await;
        // The caller then repeats its call, at the next leader.
        if !self.tasks.is_stopped() {
            let _ = answer.send(to_json(&response.map_or_else(Response::from, Response::Ok)));
        }
    }

    async fn respond(self: &Arc<Self>, from: &Certificate, request: String) -> Result<Value, Error> {
        let request: Request = from_json(request)?;
        let wait = Duration::from_millis(request.wait_ms().into());
        Ok(match request {
            Request::Submit { key, job, .. } => {
                let entry = self.submit(from.peer, &key, *job).boxed().await?;
                json!(status_when(&entry, wait, |state| state != JobState::Pending).await)
            }
            Request::Status { id, .. } => json!(status_when(&*self.entry(&id)?, wait, JobState::has_ended).await),
            Request::List { state, after, limit } => {
                json!(self.list(state, after, limit.unwrap_or(PAGE_JOBS).clamp(1, PAGE_JOBS))?)
            }
            Request::Tasks { id, state, after, limit } => {
                let limit = limit.unwrap_or(PAGE_TASKS).clamp(1, PAGE_TASKS);
                json!(lock(&*self.journal(&id, wait).await?).page(state, after.unwrap_or(0), limit))
            }
            Request::Logs { id, state, after } => {
                let page = lock(&*self.journal(&id, wait).await?).page(state, after.unwrap_or(0), PAGE_LOGS);
                let logs = self.jobs.log_tails(page.tasks).boxed().await;
                json!({"logs": logs, "next": page.next})
            }
            Request::Cancel { id } => json!(self.cancel(&*self.own_entry(from, &id)?).await?),
            Request::Retry { id } => json!(self.retry(&self.own_entry(from, &id)?).await?),
            Request::LookUp(keys) => json!(reuse::look_up(&self.log, &keys)),
            Request::Remember(tasks) => {
                let _writing = self.writing.lock().await;
                reuse::remember(&self.log, from.peer, &tasks).await.map(|()| Value::Null)?
            }
        })
    }

    fn entry(&self, id: &str) -> Result<Arc<Entry>, Error> {
        let unknown = || format!("there is no job '{}'; 'ipfs-kit job list' shows the jobs", id.escape_debug());
        lock(&self.entries).get(id).cloned().ok_or_else(|| Error::refused(Kind::NotFound, unknown()))
    }

    async fn journal(&self, id: &str, limit: Duration) -> Result<Arc<Mutex<Journal>>, Error> {
        let entry = self.entry(id)?;
        let live = lock(&entry.journal).upgrade();
        match live {
            Some(journal) => Ok(journal),
            None => Ok(Arc::new(Mutex::new(self.read_journal(&entry, limit).boxed().await?))),
        }
    }

    /// A job that the caller may change.
    fn own_entry(&self, from: &Certificate, id: &str) -> Result<Arc<Entry>, Error> {
        let entry = self.entry(id)?;
        let author = entry.record.borrow().status.author.clone();
        if from.role == Role::Leecher && author != from.peer.to_string() {
            let why = format!("a leecher can change only its own jobs, and {author} has submitted this one");
            return Err(Error::refused(Kind::Denied, why));
        }
        Ok(entry)
    }

    async fn submit(self: &Arc<Self>, author: PeerId, key: &str, mut job: Job) -> Result<Arc<Entry>, Error> {
        let id = data_encoding::BASE32_NOPAD.encode(&digest(&(author, key))[..10]).to_ascii_lowercase();
        if let Ok(known) = self.entry(&id) {
            return Ok(known);
        }
        self.log.check_level().await?;
        if job.parallel == Some(0) {
            return Err(Error::Invalid("a detached job runs in the cluster; leave out --parallel 0".into()));
        }
        let too_large = || {
            let limits = format!("{MAX_STAGES} stages and {} KiB of JSON", MAX_ROW_BYTES / 1024);
            Error::Invalid(format!("a detached job has at most {limits}; pass large parameters as a file in --with"))
        };
        if to_json(&job).len() > MAX_ROW_BYTES || job.plan()?.len() > MAX_STAGES {
            return Err(too_large());
        }
        let plans = self.jobs.plan(&job, author).await?;
        self.jobs.resolve_inputs(&mut job).await?;
        let status = JobStatus {
            id: id.clone(),
            name: job.name.clone().unwrap_or_else(|| plans[0].name.clone()),
            author: author.to_string(),
            over: job.over.clone(),
            created_ms: self.log.now_ms(),
            stages: plans.iter().map(JobStage::pending).collect(),
            ..JobStatus::default()
        };
        let spec = to_json(&Spec { job, author, reuse: plans.iter().map(|plan| plan.reuse).collect() });
        if spec.len() > MAX_ROW_BYTES {
            return Err(too_large());
        }
        let record = Record { round_ms: status.created_ms, status, has_input: false, checkpoint: None };

        let _writing = self.writing.lock().await;
        if let Ok(known) = self.entry(&id) {
            return Ok(known);
        }
        self.check_capacity(&record.status.author)?;
        let (mut writes, displaced) = (vec![record.write(), Specs::write(&id, Some(&spec))], self.displaced());
        if let Some(old) = &displaced {
            self.release_checkpoints(old).await?;
            writes.extend([JobRows::write(old, None), Specs::write(old, None)]);
        }
        self.write(writes).await?;
        lock(&self.entries).retain(|id, _| Some(id) != displaced.as_ref());
        Ok(self.add(record))
    }

    fn displaced(&self) -> Option<String> {
        let entries = lock(&self.entries);
        let ended = entries.iter().filter_map(|(id, entry)| Some((entry.record.borrow().status.ended_ms?, id)));
        ended.min().filter(|_| entries.len() >= MAX_JOBS).map(|(_, id)| id.clone())
    }

    fn check_capacity(&self, author: &str) -> Result<(), Error> {
        let ((most, most_own), mut all, mut own) = (MAX_UNFINISHED, 0, 0);
        for entry in lock(&self.entries).values() {
            let status = &entry.record.borrow().status;
            if !status.state.has_ended() {
                (all, own) = (all + 1, own + usize::from(status.author == author));
            }
        }
        if all >= most || own >= most_own {
            let why =
                format!("a cluster runs {most} jobs at a time, and {most_own} of one node; wait for one, or cancel it");
            return Err(Error::refused(Kind::Busy, why));
        }
        Ok(())
    }

    fn list(&self, state: Option<JobState>, after: Option<String>, limit: usize) -> Result<JobList, Error> {
        let order = |entry: &Arc<Entry>| Reverse((entry.record.borrow().status.created_ms, entry.id.clone()));
        let after = after.map(|id| self.entry(&id)).transpose()?.as_ref().map(order);
        let mut entries: Vec<_> = lock(&self.entries).values().cloned().collect();
        entries.retain(|entry| {
            Some(order(entry)) > after && state.is_none_or(|state| entry.record.borrow().status.state == state)
        });
        entries.sort_by_cached_key(order);
        let mut jobs: Vec<_> = entries.iter().take(limit).map(|entry| entry.status()).collect();
        jobs.iter_mut().for_each(|job| job.failed.truncate(1));
        Ok(JobList { next: jobs.last().filter(|_| entries.len() > limit).map(|last| last.id.clone()), jobs })
    }

    /// Its coordinator sees the change and cancels the tasks. As with a retry, a repetition changes nothing.
    async fn cancel(&self, entry: &Entry) -> Result<JobStatus, Error> {
        let cancel = |record: &mut Record| {
            let runs = !record.status.state.has_ended();
            record.status.end(JobState::Cancelled, entry.progress.borrow().clone(), self.log.now_ms());
            runs
        };
        self.update(entry, &cancel).await?;
        match entry.status() {
            JobStatus { id, state: state @ (JobState::Completed | JobState::Failed), .. } => {
                Err(Error::refused(Kind::Conflict, format!("job {id} has {} already", state.name())))
            }
            status => Ok(status),
        }
    }

    async fn retry(self: &Arc<Self>, entry: &Arc<Entry>) -> Result<JobStatus, Error> {
        let JobStatus { id, state, author, .. } = entry.status();
        if state == JobState::Completed {
            return Err(Error::refused(Kind::Conflict, format!("job {id} has completed; nothing is left to retry")));
        }
        self.check_capacity(&author)?;
        let retry = |Record { status, round_ms, .. }: &mut Record| {
            let before = std::mem::take(&mut status.state);
            (status.cid, status.error, status.ended_ms, status.failed, status.notes) = Default::default();
            *round_ms = self.log.now_ms().max(*round_ms + 1);
            matches!(before, JobState::Failed | JobState::Cancelled)
        };
        if self.update(entry, &retry).await? {
            self.start(entry);
        }
        Ok(entry.status())
    }
}

async fn status_when(entry: &Entry, wait: Duration, is_wanted: fn(JobState) -> bool) -> JobStatus {
    let mut record = entry.record.subscribe();
    let _ = tokio::time::timeout(wait, record.wait_for(|record| is_wanted(record.status.state))).await;
    entry.status()
}
