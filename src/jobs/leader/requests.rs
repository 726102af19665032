//! Handles the job requests that members send to the leader.

use std::{
    cmp::Reverse,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use serde_json::{Value, json};

use ipfs_kit_base::{Kind, OrderBy, Role};
use ipfs_kit_cluster::{Certificate, model::spec::check_author, state::rows::Table};
use ipfs_kit_member::{catalog::Owner, job_leader::JobCall};

use super::{Entry, Leader, Record, Spec, Specs, Terms};
use crate::{
    Error, FailedTask, Job, JobList, JobStage, JobState, JobStatus, Request,
    calls::Response,
    digest, from_json, job_id,
    journal::Journal,
    quota::Account,
    reuse, scripts,
    status::{PAGE_JOBS, PAGE_TASKS},
    to_json,
};

/// The maximum size of the JSON in a row.
pub(crate) const MAX_ROW_BYTES: usize = 15 * 1024;
/// The maximum number of stages. Their states have to fit into one row.
const MAX_STAGES: usize = 16;
/// The maximum number of unfinished jobs in the cluster.
const MAX_UNFINISHED: usize = 256;
const MAX_UNFINISHED_PER_AUTHOR: usize = 64;
/// The maximum number of jobs that the cluster keeps, ended ones included.
const MAX_JOBS: usize = 20_000;
const MAX_JOBS_PER_ACCOUNT: usize = 2_000;
/// The part of a row that is reserved for a job's [`Terms`], in bytes.
const MAX_TERMS_BYTES: usize = 768;
/// The maximum number of logs in one response.
const PAGE_LOGS: usize = 4;
/// How long a status waits for the checkpoint that explains the job's failure.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(1);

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
        // A stopped leader does not respond, so the caller retries at the next one.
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
                key,
                mut job,
                token,
                scripts,
                ..
            } => {
                let checked = |script: Option<String>| scripts::name_in(&script?);
                job.scripts = scripts.into_iter().map(checked).collect();
                let entry = self.submit(from, token, &key, *job).boxed().await?;
                json!(status_when(&entry, wait, |state| state != JobState::Pending).await)
            }
            Request::Status { id, .. } => {
                let status = status_when(&*self.entry(&id)?, wait, JobState::has_ended).await;
                json!(self.explained(status).boxed().await)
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
                json!(
                    self.journal(&id, wait)
                        .await?
                        .lock()
                        .page(state, after.unwrap_or(0), limit)
                )
            }
            Request::Logs { id, state, after } => {
                let page = self.journal(&id, wait).await?.lock().page(
                    state,
                    after.unwrap_or(0),
                    PAGE_LOGS,
                );
                let status = self.entry(&id)?.status();
                let logs = self.jobs.log_tails(&status, page.tasks).boxed().await;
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
            .filter(|entry| {
                !entry
                    .record
                    .borrow()
                    .is_removed_or_expired(self.log.confirmed_ms())
            })
            .ok_or_else(|| Error::unknown_job(id))
    }

    /// A job's live journal, or else the one in its checkpoint.
    async fn journal(&self, id: &str, timeout: Duration) -> Result<Arc<Mutex<Journal>>, Error> {
        let entry = self.entry(id)?;
        let live = entry.journal.lock().upgrade();
        match live {
            Some(journal) => Ok(journal),
            None => Ok(Arc::new(Mutex::new(
                self.read_journal(&entry, timeout).boxed().await?,
            ))),
        }
    }

    /// Adds the explanations of failed tasks from the journal, if that can be read in time.
    async fn explained(&self, mut status: JobStatus) -> JobStatus {
        if status.failed.is_empty() {
            return status;
        }
        let reading = self.journal(&status.id, EXPLANATION_TIMEOUT);
        let Ok(Ok(journal)) = tokio::time::timeout(EXPLANATION_TIMEOUT, reading).await else {
            return status;
        };

        for explained in &journal.lock().explained {
            let is_same = |task: &&mut FailedTask| {
                task.id == explained.id && task.entries == explained.entries
            };
            if let Some(task) = status.failed.iter_mut().find(is_same) {
                task.clone_from(explained);
            }
        }
        status
    }

    /// Looks up a job, and checks that the caller may change it.
    fn own_entry(&self, from: &Certificate, id: &str) -> Result<Arc<Entry>, Error> {
        let entry = self.entry(id)?;
        let author = entry.record.borrow().status.author.clone();
        if from.role == Role::Leecher && author != from.peer.to_string() {
            let message = format!(
                "a leecher can change only its own jobs; this job was submitted by {author}"
            );
            return Err(Error::refused(Kind::Denied, message));
        }
        Ok(entry)
    }

    /// Checks that the caller may submit `job`, and that the cluster can store and run it.
    async fn check_submission(
        &self,
        from: &Certificate,
        token: Option<String>,
        job: &Job,
    ) -> Result<(), Error> {
        if job.push.is_some() && account(from, token).is_some() {
            let message = "a job that pushes must be submitted on a master or a worker, and needs \
                           the scope `write`";
            return Err(Error::refused(Kind::Denied, message));
        }

        if job.parallel == Some(0) {
            return Err(Error::Invalid(
                "`--parallel 0` cannot be used with a detached job, which runs in the cluster"
                    .into(),
            ));
        }
        if job.only.is_some() {
            return Err(Error::Invalid(
                "`--only` cannot be used with a detached job".into(),
            ));
        }
        if to_json(job).len() > MAX_ROW_BYTES || job.plan().await?.len() > MAX_STAGES {
            return Err(too_large());
        }

        for kind in job.kinds()? {
            check_author(from.role, &kind)
                .map_err(|message| Error::refused(Kind::Denied, message))?;
        }
        Ok(())
    }

    /// Records and starts a job, or returns the job that the caller has already submitted under
    /// `key`.
    async fn submit(
        self: &Arc<Self>,
        from: &Certificate,
        token: Option<String>,
        key: &str,
        mut job: Job,
    ) -> Result<Arc<Entry>, Error> {
        let author = from.peer;
        let id = job_id(&digest(&(author, key)));

        let existing = self.entries.lock().get(&id).cloned();
        if let Some(existing) = existing {
            let _changing = existing.changing.lock().await;
            if !existing
                .record
                .borrow()
                .is_removed_or_expired(self.log.confirmed_ms())
            {
                return Ok(existing.clone());
            }
            self.delete(&existing).boxed().await?;
        }

        self.check_submission(from, token.clone(), &job).await?;
        let plans = self.jobs.plan(&job, author).await?;
        self.jobs.resolve_inputs(&mut job).await?;
        self.jobs.check_push(&job).await?;

        let status = JobStatus {
            id: id.clone(),
            name: job.shown_name(&plans[0]),
            author: author.to_string(),
            over: job.over.clone(),
            push: job.push.clone(),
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

        // A concurrent call with the same key may have recorded the job meanwhile.
        let _writing = self.writing.lock().await;
        if let Some(existing) = self.entries.lock().get(&id) {
            return Ok(existing.clone());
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

    /// Refuses a new job if too many are kept. Evicting an older one would release its result
    /// early.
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
            Some(account) if own >= MAX_JOBS_PER_ACCOUNT => {
                format!("{MAX_JOBS_PER_ACCOUNT} jobs of {account}")
            }
            _ if entries.len() >= MAX_JOBS => format!("{MAX_JOBS} jobs"),
            _ => return Ok(()),
        };

        let hint = "remove some with `ipfs-kit job rm`, or shorten `jobs.retention`";
        Err(Error::refused(
            Kind::Busy,
            format!("the cluster keeps at most {limit}; {hint}"),
        ))
    }

    /// Refuses to start a job if the cluster or `author` has too many unfinished ones.
    fn check_capacity(&self, author: &str) -> Result<(), Error> {
        let mut all = 0;
        let mut own = 0;
        for entry in self.entries.lock().values() {
            let status = &entry.record.borrow().status;
            if !status.state.has_ended() {
                all += 1;
                own += usize::from(status.author == author);
            }
        }

        if all >= MAX_UNFINISHED || own >= MAX_UNFINISHED_PER_AUTHOR {
            let message = format!(
                "too many unfinished jobs: the limit is {MAX_UNFINISHED} per cluster and \
                 {MAX_UNFINISHED_PER_AUTHOR} per node; wait for a job to end, or cancel one"
            );
            return Err(Error::refused(Kind::Busy, message));
        }
        Ok(())
    }

    /// Lists a page of jobs, newest first.
    fn list(
        &self,
        state: Option<JobState>,
        after: Option<String>,
        limit: usize,
    ) -> Result<JobList, Error> {
        let order = |entry: &Arc<Entry>| {
            Reverse((entry.record.borrow().status.created_ms, entry.id.clone()))
        };
        let after = match after {
            Some(id) => Some(order(&self.entry(&id)?)),
            None => None,
        };

        let mut entries: Vec<_> = self.entries.lock().values().cloned().collect();
        let now_ms = self.log.now_ms();
        entries.retain(|entry| !entry.record.borrow().is_removed_or_expired(now_ms));
        entries.retain(|entry| {
            Some(order(entry)) > after
                && state.is_none_or(|state| entry.record.borrow().status.state == state)
        });
        entries.order_by_key(order);

        let jobs: Vec<_> = entries
            .iter()
            .take(limit)
            .map(|entry| entry.status().summary())
            .collect();
        Ok(JobList {
            next: jobs
                .last()
                .filter(|_| entries.len() > limit)
                .map(|last| last.id.clone()),
            jobs,
        })
    }

    /// Marks a job as cancelled. This leader or a later one then cancels its tasks. Idempotent.
    async fn cancel(&self, entry: &Entry) -> Result<JobStatus, Error> {
        let expires_ms = self.expiry_from_now(entry)?;
        let cancel = |record: &mut Record| {
            let was_unfinished = !record.status.state.has_ended();
            record.status.end(
                JobState::Cancelled,
                entry.progress.borrow().clone(),
                self.log.now_ms(),
            );
            record.status.expires_ms = expires_ms;
            was_unfinished
        };
        self.update(entry, &cancel).await?;

        match entry.status() {
            JobStatus {
                id,
                state: state @ (JobState::Completed | JobState::Failed),
                ..
            } => Err(Error::refused(
                Kind::Conflict,
                format!("job {id} has already {}", state.name()),
            )),
            status => Ok(status),
        }
    }

    /// Starts a new round of a failed or cancelled job.
    async fn retry(
        self: &Arc<Self>,
        entry: &Arc<Entry>,
        from_scratch: bool,
    ) -> Result<JobStatus, Error> {
        let _changing = entry.changing.lock().await;
        let JobStatus {
            id, state, author, ..
        } = entry.status();

        if entry
            .record
            .borrow()
            .is_removed_or_expired(self.log.confirmed_ms())
        {
            return Err(Error::unknown_job(&id));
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

        // Clear the expiry first, so that no hold of a running job expires. If the retry is not
        // recorded, reconciliation sets the expiry again.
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
            status.cid = None;
            status.error = None;
            status.ended_ms = None;
            status.failed.clear();
            status.notes.clear();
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
            // Earlier releases kept only 1,000 records, and left the results of older jobs pinned.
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
                return Err(Error::unknown_job(id));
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

/// Checks that the caller may discard a job's results: only its submitter and the masters may.
fn check_may_discard(
    from: &Certificate,
    token: Option<String>,
    entry: &Entry,
) -> Result<(), Error> {
    let author = entry.record.borrow().status.author.clone();
    let id = &entry.id;

    let message = match &token {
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
        Some(name) => {
            format!("the token `{name}` did not submit job {id}, so it needs the scope `write`")
        }
    };
    Err(Error::refused(Kind::Denied, message))
}

fn too_large() -> Error {
    Error::Invalid(format!(
        "job is too large: a detached job can have at most {MAX_STAGES} stages and {} KiB of \
         JSON; pass large parameters as a file with `--with`",
        MAX_ROW_BYTES / 1024
    ))
}

fn not_ended(id: &str, state: JobState) -> Error {
    Error::refused(
        Kind::Conflict,
        format!(
            "job {id} is {}; run `ipfs-kit job cancel {id}` first",
            state.name()
        ),
    )
}

/// Returns the job's status once its state satisfies `is_wanted`, or after `wait`.
async fn status_when(entry: &Entry, wait: Duration, is_wanted: fn(JobState) -> bool) -> JobStatus {
    let mut record = entry.record.subscribe();
    let _ = tokio::time::timeout(
        wait,
        record.wait_for(|record| is_wanted(record.status.state)),
    )
    .await;
    entry.status()
}
