//! Detached jobs on the leader, which is their only writer. `requests` answers calls, `coordinator`
//! runs one job, `checkpoint` keeps its results in the cluster, and `reconcile` cleans up after it.
//! A new leader reads the rows of `record` and continues; start with [`serve`].

mod checkpoint;
mod coordinator;
mod reconcile;
mod record;
mod requests;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Tasks, alongside};
use ipfs_kit_cluster::state::rows::Write;
use ipfs_kit_member::{
    Cluster,
    catalog::Owner,
    job_leader::{JobLeader, JobRows},
};

use self::record::{Archive, Record, Spec, Specs, Terms};
use super::{
    Error, JobStage, JobStatus, Jobs, from_json,
    journal::Journal,
    quota::{Account, Charge, Quota, Total, Usage},
    to_json,
};

/// The maximum number of concurrent calls. Most of them are long polls for a job's end.
const MAX_CALLS: usize = 4_096;
/// The minimum time between giving up the jobs and loading them again.
const RELOAD_COOLDOWN: Duration = Duration::from_secs(1);

/// A job in the leader's memory.
struct Entry {
    id: String,
    terms: Terms,
    /// The job's quota usage, which is stored with each write of the record.
    usage: Usage<Charge>,
    /// The record as last committed to the log.
    record: watch::Sender<Record>,
    progress: watch::Sender<Vec<JobStage>>,
    /// The reason why the job is waiting, outside its stages.
    waiting: Mutex<Option<String>>,
    /// The live journal while a coordinator runs. Otherwise it is read from the checkpoint.
    journal: Mutex<std::sync::Weak<Mutex<Journal>>>,
    /// Held by the job's coordinator, so that a retry waits for the previous round.
    coordinating: tokio::sync::Mutex<()>,
    /// Held while an ended job is cleaned up, retried or removed. Taken before the other locks.
    changing: tokio::sync::Mutex<()>,
    /// Whether this leader has reconciled the job's tasks and holds since the job ended.
    is_reconciled: AtomicBool,
}

impl Entry {
    /// The owner of the cluster pins for the job's inputs and result.
    fn owner(&self) -> Owner {
        Owner::Job(self.id.clone())
    }

    /// Awaits `work`, or drops it as soon as the record satisfies `should_stop`.
    async fn unless<T>(
        &self,
        should_stop: impl Fn(&Record) -> bool,
        work: BoxFuture<'_, T>,
    ) -> Option<T> {
        let mut record = self.record.subscribe();
        tokio::select! {
            biased;
            () = record.wait_for(should_stop).map(drop) => None,
            done = work => Some(done),
        }
    }

    /// The recorded status, with live progress while the job runs.
    fn status(&self) -> JobStatus {
        let mut status = self.record.borrow().status.clone();
        if !status.state.has_ended() {
            status.set_stages(self.progress.borrow().clone());
            status.waiting = status.waiting.or_else(|| self.waiting.lock().clone());
        }
        status
    }
}

/// The job engine's state while this node leads.
struct Leader {
    jobs: Jobs,
    log: JobLeader,
    /// Stopped when the leadership ends, or when memory and log may differ.
    tasks: Tasks,
    entries: Mutex<BTreeMap<String, Arc<Entry>>>,
    /// Held from reading a row until its change is applied.
    writing: tokio::sync::Mutex<()>,
    totals: Mutex<BTreeMap<Account, Total>>,
    /// Wakes [`Leader::reconcile_regularly`].
    job_ended: Notify,
}

/// Runs the jobs and answers calls whenever this node leads.
pub(crate) async fn serve(jobs: Jobs, cluster: Cluster) {
    while let Some(log) = cluster.lead_jobs().await {
        let leader = Arc::new(Leader {
            jobs: jobs.clone(),
            log,
            tasks: jobs.tasks.child(),
            entries: Mutex::default(),
            writing: Default::default(),
            totals: Mutex::default(),
            job_ended: Notify::new(),
        });

        tokio::select! {
            () = leader.log.ended() => {}
            () = leader.tasks.stopped() => {}
            Err(error) = leader.lead().boxed() => {
                error!(%error, "failed to read the cluster's jobs");
            }
        }

        leader.tasks.stop();
        drop(leader);
        tokio::time::sleep(RELOAD_COOLDOWN).await;
    }
}

impl Leader {
    /// Loads the jobs, resumes the unfinished ones, and serves calls.
    async fn lead(self: &Arc<Self>) -> Result<(), Error> {
        let mut rows = self.log.rows::<Archive>()?;
        rows.extend(self.log.rows::<JobRows>()?);

        let mut entries = Vec::new();
        for (id, row) in rows {
            match from_json(row.record).and_then(|record| Ok((record, self.spec(&id)?.terms))) {
                Ok((record, terms)) => entries.push(self.add(record, terms)),
                Err(error) => error!(job = id, %error, "failed to read a job"),
            }
            tokio::task::coop::consume_budget().await;
        }

        // Start only after all jobs are loaded, so that the quotas count them all.
        for entry in entries {
            self.start(&entry);
        }

        let calls = ReceiverStream::new(self.log.accept());
        let answering = calls.for_each_concurrent(MAX_CALLS, |call| self.answer(call));
        alongside(answering, Some(self.reconcile_regularly().boxed())).await;
        Ok(())
    }

    fn spec(&self, id: &str) -> Result<Spec, Error> {
        from_json(self.log.row::<Specs>(id)?.unwrap_or_default())
    }

    fn total(&self, account: &Account) -> Total {
        self.totals
            .lock()
            .entry(account.clone())
            .or_default()
            .clone()
    }

    /// The quota of a job's submitter, if it has one.
    fn quota(&self, terms: &Terms) -> Result<Option<Quota>, Error> {
        let limited = terms.account.clone().zip(self.log.quota_bytes()?);
        Ok(limited.map(|(account, max_bytes)| Quota {
            total: self.total(&account),
            account,
            max_bytes,
        }))
    }

    /// The expiry time of a job that ends now.
    fn expiry_from_now(&self, entry: &Entry) -> Result<Option<u64>, Error> {
        let retention_ms = self.log.retention_ms()?.filter(|_| entry.terms.expires);
        Ok(retention_ms.map(|retention_ms| self.log.now_ms() + retention_ms))
    }

    /// Creates the in-memory entry of a job that is committed to the log.
    fn add(&self, mut record: Record, terms: Terms) -> Arc<Entry> {
        record.status.token.clone_from(&terms.token);
        let total = terms
            .account
            .as_ref()
            .map(|account| self.total(account))
            .unwrap_or_default();

        let entry = Arc::new(Entry {
            id: record.status.id.clone(),
            terms,
            usage: Usage::new(&total, record.usage),
            progress: watch::Sender::new(record.status.stages.clone()),
            record: watch::Sender::new(record),
            waiting: Mutex::default(),
            journal: Mutex::default(),
            coordinating: Default::default(),
            changing: Default::default(),
            is_reconciled: AtomicBool::new(false),
        });

        self.entries.lock().insert(entry.id.clone(), entry.clone());
        entry
    }

    /// Starts the coordinator of a job that has not ended.
    fn start(self: &Arc<Self>, entry: &Arc<Entry>) {
        let record = entry.record.borrow();
        if !record.status.state.has_ended() {
            self.tasks.spawn(
                "job",
                coordinator::run(self.clone(), entry.clone(), record.round_ms).boxed(),
            );
        }
    }

    /// Commits rows to the log. A failed or interrupted write may still be applied, so it stops
    /// this `Leader`, and [`serve`] reloads the jobs.
    async fn write(&self, writes: Vec<Write>) -> Result<(), Error> {
        let stop_guard = self.tasks.stop_on_drop();
        let written = self.log.write(writes).await;
        written.inspect_err(|error| warn!(%error, "failed to write a job to the log"))?;
        stop_guard.disarm();
        Ok(())
    }

    /// Applies `change` to a copy of the record, and commits the copy if `change` returns true.
    /// Returns whether it was committed.
    async fn update(
        &self,
        entry: &Entry,
        change: &(dyn Fn(&mut Record) -> bool + Sync),
    ) -> Result<bool, Error> {
        let _writing = self.writing.lock().await;
        let mut record = entry.record.borrow().clone();
        if !change(&mut record) {
            return Ok(false);
        }
        record.usage = entry.usage.bytes();

        // Drop failed tasks, then notes, until the record fits into a row.
        while to_json(&record).len() > requests::MAX_ROW_BYTES {
            if record.status.failed.pop().is_none() && record.status.notes.pop().is_none() {
                break;
            }
        }

        self.write(record.writes()).await?;
        entry.record.send_replace(record);
        Ok(true)
    }
}
