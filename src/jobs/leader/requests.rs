//! Answers the calls of members about jobs.

use std::{
    cmp::Reverse,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{Entry, Leader, Record, Spec, Specs, Terms};
use crate::{
    base::{Kind, Role},
    cluster::{
        Certificate,
        catalog::Owner,
        job_leader::JobCall,
        model::spec::check_author,
        state::{HOLDS_LEVEL, rows::Table},
    },
    jobs::{
        Error, Job, JobList, JobStage, JobState, JobStatus, Request, calls::Response, digest,
        from_json, journal::Journal, quota::Account, reuse, to_json,
    },
};

/// The most JSON in a row, in bytes, and the most stages, whose states have to fit into one.
pub const MAX_ROW_BYTES: usize = 15 * 1024;
const MAX_STAGES: usize = 16;
/// The most jobs that have not ended, in the cluster and of one author.
const MAX_UNFINISHED: (usize, usize) = (256, 64);
/// The most jobs that are kept, in the cluster and for a submitter with a quota.
const MAX_JOBS: usize = 20_000;
const MAX_JOBS_OF_ACCOUNT: usize = 2_000;
/// The part of a row that is reserved for a job's [`Terms`], in bytes.
const MAX_TERMS_BYTES: usize = 768;
/// The largest pages.
const PAGE_JOBS: usize = 100;
const PAGE_TASKS: usize = 1_000;
const PAGE_LOGS: usize = 4;

impl Leader {
    pub(super) async fn answer(
        self: &Arc<Self>,
        JobCall {
            from,
            request,
            answer,
        }: JobCall,
    ) {
        let response = self.respond(&from, request).boxed().await;
        // The caller then repeats its call, at the next leader.
        if !self.tasks.is_stopped() {
            let _ = answer.send(to_json(&response.map_or_else(Response::from, Response::Ok)));
        }
    }

    async fn respond(
        self: &Arc<Self>,
        from: &Certificate,
        request: String,
    ) -> Result<Value, Error> {
        let request: Request = from_json(request)?;
        let wait = Duration::from_millis(request.wait_ms().into());
        Ok(match request {
            Request::Submit {
                key, job, token, ..
            } => {
                let entry = self.submit(from, token, &key, *job).boxed().await?;
                json!(status_when(&entry, wait, |state| state != JobState::Pending).await)
            }
            Request::Status { id, .. } => {
                json!(status_when(&*self.entry(&id)?, wait, JobState::has_ended).await)
            }
            Request::List {
                state,
                after,
                limit,
            } => {
                json!(self.list(state, after, limit.unwrap_or(PAGE_JOBS).clamp(1, PAGE_JOBS))?)
            }
            Request::Tasks {
                id,
                state,
                after,
                limit,
            } => {
                let limit = limit.unwrap_or(PAGE_TASKS).clamp(1, PAGE_TASKS);
                json!(lock(&*self.journal(&id, wait).await?).page(state, after.unwrap_or(0), limit))
            }
            Request::Logs { id, state, after } => {
                let page = lock(&*self.journal(&id, wait).await?).page(
                    state,
                    after.unwrap_or(0),
                    PAGE_LOGS,
                );
                let logs = self.jobs.log_tails(page.tasks).boxed().await;
                json!({"logs": logs, "next": page.next})
            }
            Request::Cancel { id } => json!(self.cancel(&*self.own_entry(from, &id)?).await?),
            Request::Retry { id } => json!(
                self.retry(&self.own_entry(from, &id)?, false)
                    .boxed()
                    .await?
            ),
            Request::Restart { id, token } => {
                let entry = self.entry(&id)?;
                check_may_discard(from, token, &entry)?;
                json!(self.retry(&entry, true).boxed().await?)
            }
            Request::Remove { id, token } => {
                self.remove(from, token, &id).boxed().await?;
                json!({"id": id})
            }
            Request::LookUp(keys) => json!(reuse::look_up(&self.log, &keys)),
            Request::RememberJoined(_) if from.role != Role::Master => {
                return Err(Error::refused(
                    Kind::Denied,
                    "only masters may cache results without their tasks",
                ));
            }
            Request::RememberJoined(results) => {
                let _writing = self.writing.lock().await;
                reuse::remember_joined(&self.log, from.peer, results)
                    .await
                    .map(|()| Value::Null)?
            }
            Request::Remember(tasks) => {
                let _writing = self.writing.lock().await;
                reuse::remember(&self.log, from.peer, &tasks)
                    .await
                    .map(|()| Value::Null)?
            }
        })
    }

    fn entry(&self, id: &str) -> Result<Arc<Entry>, Error> {
        let entry = self.entries.lock().get(id).cloned();
        entry
            .filter(|entry| !entry.record.borrow().is_gone(self.log.now_ms()))
            .ok_or_else(|| unknown(id))
    }

    async fn journal(&self, id: &str, limit: Duration) -> Result<Arc<Mutex<Journal>>, Error> {
        let entry = self.entry(id)?;
        let live = entry.journal.lock().upgrade();
        match live {
            Some(journal) => Ok(journal),
            None => Ok(Arc::new(Mutex::new(
                self.read_journal(&entry, limit).boxed().await?,
            ))),
        }
    }

    /// A job that the caller may change.
    fn own_entry(&self, from: &Certificate, id: &str) -> Result<Arc<Entry>, Error> {
        let entry = self.entry(id)?;
        let author = entry.record.borrow().status.author.clone();
        if from.role == Role::Leecher && author != from.peer.to_string() {
            let why = format!(
                "a leecher can change only its own jobs, and {author} has submitted this one"
            );
            return Err(Error::refused(Kind::Denied, why));
        }
        Ok(entry)
    }

    async fn submit(
        self: &Arc<Self>,
        from: &Certificate,
        token: Option<String>,
        key: &str,
        mut job: Job,
    ) -> Result<Arc<Entry>, Error> {
        let author = from.peer;
        let id = data_encoding::BASE32_NOPAD
            .encode(&digest(&(author, key))[..10])
            .to_ascii_lowercase();
        let known = self.entries.lock().get(&id).cloned();
        if let Some(known) = known {
            let _changing = known.changing.lock().await;
            if !known.record.borrow().is_gone(self.log.now_ms()) {
                return Ok(known.clone());
            }
            self.delete(&known).boxed().await?;
        }

        self.log.check_level().await?;
        if job.push.is_some() && account(from, token.clone()).is_some() {
            let why = "a job that pushes must be submitted on a master or a worker, and needs the scope 'write'";
            return Err(Error::refused(Kind::Denied, why));
        }
        if job.push.is_some() || job.refresh {
            // A leader of an earlier release could not read the job.
            self.log
                .require_level(HOLDS_LEVEL, "a detached job can push or refresh")
                .await?;
        }
        if job.parallel == Some(0) {
            return Err(Error::Invalid(
                "a detached job runs in the cluster; leave out --parallel 0".into(),
            ));
        }
        let too_large = || {
            let limits = format!(
                "{MAX_STAGES} stages and {} KiB of JSON",
                MAX_ROW_BYTES / 1024
            );
            Error::Invalid(format!(
                "a detached job has at most {limits}; pass large parameters as a file in --with"
            ))
        };
        if to_json(&job).len() > MAX_ROW_BYTES || job.plan()?.len() > MAX_STAGES {
            return Err(too_large());
        }
        for kind in job.kinds()? {
            check_author(from.role, &kind).map_err(|why| Error::refused(Kind::Denied, why))?;
        }

        let plans = self.jobs.plan(&job, author).await?;
        self.jobs.resolve_inputs(&mut job).await?;
        self.jobs.check_push(&job).await?;
        let status = JobStatus {
            id: id.clone(),
            name: job.name.clone().unwrap_or_else(|| plans[0].name.clone()),
            author: author.to_string(),
            over: job.over.clone(),
            created_ms: self.log.now_ms(),
            stages: plans.iter().map(JobStage::pending).collect(),
            ..JobStatus::default()
        };
        let terms = Terms {
            expires: true,
            account: account(from, token.clone()),
            token,
        };
        let reuse = plans.iter().map(|plan| plan.reuse).collect();
        let spec = to_json(&Spec {
            job,
            author,
            reuse,
            terms: terms.clone(),
        });
        if spec.len() > MAX_ROW_BYTES + MAX_TERMS_BYTES {
            return Err(too_large());
        }
        let record = Record {
            round_ms: status.created_ms,
            status,
            ..Record::default()
        };

        let _writing = self.writing.lock().await;
        if let Some(known) = self.entries.lock().get(&id) {
            return Ok(known.clone());
        }
        self.check_capacity(&record.status.author)?;
        self.check_kept_jobs(&terms)?;

        let mut writes = record.writes();
        writes.push(Specs::write(&id, Some(&spec)));
        self.write(writes).await?;

        let entry = self.add(record, terms);
        self.start(&entry);
        Ok(entry)
    }

    /// Refuses a further job at the limits: dropping an older one would release its result before
    /// its time.
    fn check_kept_jobs(&self, terms: &Terms) -> Result<(), Error> {
        if let Some(quota) = self.quota(terms)? {
            quota.check()?;
        }

        let entries = self.entries.lock();
        let own = entries
            .values()
            .filter(|entry| entry.terms.account == terms.account)
            .count();
        let limit = match &terms.account {
            Some(account) if own >= MAX_JOBS_OF_ACCOUNT => {
                format!("{MAX_JOBS_OF_ACCOUNT} jobs of {account}")
            }
            _ if entries.len() >= MAX_JOBS => format!("{MAX_JOBS} jobs"),
            _ => return Ok(()),
        };

        let hint = "remove some with 'ipfs-kit job rm', and consider a shorter jobs.retention";
        Err(Error::refused(
            Kind::Busy,
            format!("the cluster keeps at most {limit}; {hint}"),
        ))
    }

    fn check_capacity(&self, author: &str) -> Result<(), Error> {
        let (most, most_own) = MAX_UNFINISHED;
        let mut all = 0;
        let mut own = 0;
        for entry in self.entries.lock().values() {
            let status = &entry.record.borrow().status;
            if !status.state.has_ended() {
                (all, own) = (all + 1, own + usize::from(status.author == author));
            }
        }
        if all >= most || own >= most_own {
            let why = format!(
                "a cluster runs {most} jobs at a time, and {most_own} of one node; wait for one, or cancel it"
            );
            return Err(Error::refused(Kind::Busy, why));
        }
        Ok(())
    }

    fn list(
        &self,
        state: Option<JobState>,
        after: Option<String>,
        limit: usize,
    ) -> Result<JobList, Error> {
        let order = |entry: &Arc<Entry>| {
            Reverse((entry.record.borrow().status.created_ms, entry.id.clone()))
        };
        let after = after
            .map(|id| self.entry(&id))
            .transpose()?
            .as_ref()
            .map(order);
        let mut entries: Vec<_> = self.entries.lock().values().cloned().collect();
        let now_ms = self.log.now_ms();
        entries.retain(|entry| !entry.record.borrow().is_gone(now_ms));
        entries.retain(|entry| {
            Some(order(entry)) > after
                && state.is_none_or(|state| entry.record.borrow().status.state == state)
        });
        entries.sort_by_cached_key(order);
        let mut jobs: Vec<_> = entries
            .iter()
            .take(limit)
            .map(|entry| entry.status())
            .collect();
        jobs.iter_mut().for_each(|job| job.failed.truncate(1));
        Ok(JobList {
            next: jobs
                .last()
                .filter(|_| entries.len() > limit)
                .map(|last| last.id.clone()),
            jobs,
        })
    }

    /// Records the end; this leader or a later one then cancels the tasks. A repetition changes
    /// nothing.
    async fn cancel(&self, entry: &Entry) -> Result<JobStatus, Error> {
        let expires_ms = self.expiry_from_now(entry)?;
        let cancel = |record: &mut Record| {
            let runs = !record.status.state.has_ended();
            record.status.end(
                JobState::Cancelled,
                entry.progress.borrow().clone(),
                self.log.now_ms(),
            );
            record.status.expires_ms = expires_ms;
            runs
        };
        self.update(entry, &cancel).await?;
        match entry.status() {
            JobStatus {
                id,
                state: state @ (JobState::Completed | JobState::Failed),
                ..
            } => Err(Error::refused(
                Kind::Conflict,
                format!("job {id} has {} already", state.name()),
            )),
            status => Ok(status),
        }
    }

    async fn retry(
        self: &Arc<Self>,
        entry: &Arc<Entry>,
        from_scratch: bool,
    ) -> Result<JobStatus, Error> {
        let _changing = entry.changing.lock().await;
        let JobStatus {
            id, state, author, ..
        } = entry.status();
        if entry.record.borrow().is_gone(self.log.now_ms()) {
            return Err(unknown(&id));
        }
        if state == JobState::Completed {
            return Err(Error::refused(
                Kind::Conflict,
                format!("job {id} has completed; nothing is left to retry"),
            ));
        }
        if !state.has_ended() {
            return if from_scratch {
                Err(not_ended(&id, state))
            } else {
                Ok(entry.status())
            };
        }
        self.check_capacity(&author)?;

        // First, so that no hold of a running job expires. If the retry is not recorded, the expiry
        // is set again.
        entry.is_reconciled.store(false, Ordering::SeqCst);
        self.log.set_expiry(self.holds_of(entry)?, None).await?;

        let retry = |record: &mut Record| {
            record.is_archived = false;
            record.from_scratch |= from_scratch;

            let Record {
                status, round_ms, ..
            } = record;
            status.expires_ms = None;
            let before = std::mem::take(&mut status.state);
            (
                status.cid,
                status.error,
                status.ended_ms,
                status.failed,
                status.notes,
            ) = Default::default();
            *round_ms = self.log.now_ms().max(*round_ms + 1);
            matches!(before, JobState::Failed | JobState::Cancelled)
        };
        if self.update(entry, &retry).await? {
            self.start(entry);
        }
        Ok(entry.status())
    }

    async fn remove(
        &self,
        from: &Certificate,
        token: Option<String>,
        id: &str,
    ) -> Result<(), Error> {
        let entry = self.entries.lock().get(id).cloned();
        let Some(entry) = entry else {
            // Earlier releases deleted the records beyond 1,000, and kept their results for good.
            let _writing = self.writing.lock().await;
            let owner = Owner::Job(id.into());
            let is_orphan =
                Owner::parse(&owner.to_string()) == owner && !self.entries.lock().contains_key(id);
            let holds = if is_orphan {
                self.log.holds(&owner)?
            } else {
                Vec::new()
            };
            if holds.is_empty() || from.role != Role::Master || token.is_some() {
                return Err(unknown(id));
            }
            return Ok(self.log.release(holds).await?);
        };
        check_may_discard(from, token, &entry)?;

        let _changing = entry.changing.lock().await;
        let state = entry.record.borrow().status.state;
        if !state.has_ended() {
            return Err(not_ended(id, state));
        }
        self.delete(&entry).await
    }
}

/// The account of a caller that may not pin.
fn account(from: &Certificate, token: Option<String>) -> Option<Account> {
    if from.role == Role::Leecher {
        Some(Account::Leecher(from.peer))
    } else {
        token.map(Account::Token)
    }
}

/// Only its submitter and the masters may discard a job's results.
fn check_may_discard(
    from: &Certificate,
    token: Option<String>,
    entry: &Entry,
) -> Result<(), Error> {
    let author = entry.record.borrow().status.author.clone();
    let id = &entry.id;

    let why = match &token {
        None if from.role == Role::Master || author == from.peer.to_string() => return Ok(()),
        None => format!(
            "job {id} was submitted by {author}; only that node or a master can discard its results"
        ),
        Some(_)
            if entry.terms.token == token
                && entry.terms.account == account(from, token.clone()) =>
        {
            return Ok(());
        }
        Some(name) => format!(
            "the token '{name}' did not submit job {id}, so it needs the scope 'write' for this"
        ),
    };
    Err(Error::refused(Kind::Denied, why))
}

fn unknown(id: &str) -> Error {
    let why = format!(
        "there is no job '{}'; 'ipfs-kit job list' shows the jobs",
        id.escape_debug()
    );
    Error::refused(Kind::NotFound, why)
}

fn not_ended(id: &str, state: JobState) -> Error {
    Error::refused(
        Kind::Conflict,
        format!(
            "job {id} is {}; run 'ipfs-kit job cancel {id}' first",
            state.name()
        ),
    )
}

async fn status_when(entry: &Entry, wait: Duration, is_wanted: fn(JobState) -> bool) -> JobStatus {
    let mut record = entry.record.subscribe();
    let _ = tokio::time::timeout(
        wait,
        record.wait_for(|record| is_wanted(record.status.state)),
    )
    .await;
    entry.status()
}
