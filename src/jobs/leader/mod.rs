//! Detached jobs on the leader, which is their only writer. `requests` answers calls, `coordinator` runs one job, and
//! `checkpoint` keeps its results in the cluster. A new leader reads the rows and continues; start with [`serve`].

mod checkpoint;
mod coordinator;
mod requests;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;

use super::{Error, Job, JobStage, JobStatus, Jobs, from_json, journal::Journal, lock, to_json};
use crate::{
    base::{Cid, PeerId, Tasks},
    cluster::{
        job_leader::{JobLeader, JobRow, JobRows},
        state::rows::{Table, Write},
    },
};

/// Calls that are answered at a time; most of them wait for a job's end.
const MAX_CALLS: usize = 4_096;
/// The pause after an error of the log.
const PAUSE: Duration = Duration::from_secs(1);

/// The part of a job that never changes.
#[derive(Serialize, Deserialize)]
struct Spec {
    job: Job,
    author: PeerId,
    /// For each stage; its chunks depend on it.
    reuse: Vec<Option<bool>>,
}

struct Specs;

impl Table for Specs {
    const NAME: &str = "job-specs";
    /// A [`Spec`] in JSON.
    type Row = String;
}

/// The part that changes.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    status: JobStatus,
    /// When it was submitted or last retried.
    round_ms: u64,
    /// Whether members have copied its input.
    has_input: bool,
    /// With its number.
    checkpoint: Option<(u64, Cid)>,
}

impl Record {
    fn write(&self) -> Write {
        let JobStatus { id, state, cid, .. } = &self.status;
        JobRows::write(id, Some(&JobRow { state: state.name().into(), cid: cid.clone(), record: to_json(self) }))
    }

    fn is_in_round(&self, round_ms: u64) -> bool {
        self.round_ms == round_ms && !self.status.state.has_ended()
    }
}

/// A job in the leader's memory.
struct Entry {
    id: String,
    /// As in the log.
    record: watch::Sender<Record>,
    progress: watch::Sender<Vec<JobStage>>,
    /// What it waits for outside its stages.
    waiting: Mutex<Option<String>>,
    /// While a coordinator has it; otherwise the checkpoint does.
    journal: Mutex<std::sync::Weak<Mutex<Journal>>>,
    /// Held by its coordinator: that of a retry waits for the one before.
    coordinating: tokio::sync::Mutex<()>,
}

impl Entry {
    fn status(&self) -> JobStatus {
        let mut status = self.record.borrow().status.clone();
        if !status.state.has_ended() {
            status.set_stages(self.progress.borrow().clone());
            status.waiting = status.waiting.or_else(|| lock(&self.waiting).clone());
        }
        status
    }
}

/// The jobs during one leadership.
struct Leader {
    jobs: Jobs,
    log: JobLeader,
    /// Stopped when the leadership ends, or when memory and log may differ.
    tasks: Tasks,
    entries: Mutex<BTreeMap<String, Arc<Entry>>>,
    /// Held from reading a row until its change is applied.
    writing: tokio::sync::Mutex<()>,
}

/// Runs the jobs and answers calls whenever this node leads.
pub async fn serve(jobs: Jobs) {
    while let Some(log) = jobs.cluster.lead_jobs().await {
        let (tasks, (entries, writing)) = (jobs.tasks.child(), Default::default());
        let leader = Arc::new(Leader { jobs: jobs.clone(), log, tasks, entries, writing });
        tokio::select! {
            () = leader.log.ended() => {}
            () = leader.tasks.stopped() => {}
            Err(error) = leader.lead().boxed() => tracing::error!(%error, "the cluster's jobs cannot be read"),
        }
        leader.tasks.stop();
        drop(leader);
        tokio::time::sleep(PAUSE).await;
    }
}

impl Leader {
    async fn lead(self: &Arc<Self>) -> Result<(), Error> {
        for (id, row) in self.log.rows::<JobRows>()? {
            match from_json(row.record) {
                Ok(record) => drop(self.add(record)),
                Err(error) => tracing::error!(job = id, %error, "a job cannot be read"),
            }
        }
        let calls = ReceiverStream::new(self.log.accept());
        calls.for_each_concurrent(MAX_CALLS, |call| self.answer(call)).await;
        Ok(())
    }

    /// Takes in a job that the log has.
    fn add(self: &Arc<Self>, record: Record) -> Arc<Entry> {
        let entry = Arc::new(Entry {
            id: record.status.id.clone(),
            progress: watch::Sender::new(record.status.stages.clone()),
            record: watch::Sender::new(record),
            waiting: Mutex::default(),
            journal: Mutex::default(),
            coordinating: Default::default(),
        });
        lock(&self.entries).insert(entry.id.clone(), entry.clone());
        self.start(&entry);
        entry
    }

    /// Starts the coordinator of a job that has not ended.
    fn start(self: &Arc<Self>, entry: &Arc<Entry>) {
        let record = entry.record.borrow();
        if !record.status.state.has_ended() {
            self.tasks.spawn("job", coordinator::run(self.clone(), entry.clone(), record.round_ms).boxed());
        }
    }

    /// After an error the write may still be applied, so the jobs are read anew, as by another leader.
    async fn write(&self, writes: Vec<Write>) -> Result<(), Error> {
        let unsure = self.tasks.stop_on_drop();
        let written = self.log.write(writes).await;
        written.inspect_err(|error| tracing::warn!(%error, "a job cannot be written to the log"))?;
        unsure.disarm();
        Ok(())
    }

    /// Changes a job if `change` returns true; returns that.
    async fn update(&self, entry: &Entry, change: &(dyn Fn(&mut Record) -> bool + Sync)) -> Result<bool, Error> {
        let _writing = self.writing.lock().await;
        let mut record = entry.record.borrow().clone();
        if !change(&mut record) {
            return Ok(false);
        }
        // A row has a limited size.
        while to_json(&record).len() > requests::MAX_ROW_BYTES
            && (record.status.failed.pop().is_some() || record.status.notes.pop().is_some())
        {}
        self.write(vec![record.write()]).await?;
        entry.record.send_replace(record);
        Ok(true)
    }
}
