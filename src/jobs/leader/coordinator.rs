//! Runs one detached job: has its input copied, runs its stages from the last checkpoint on, and records its end.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt, future::try_join_all};

use super::{Entry, Leader, PAUSE, Record, Spec, Specs};
use crate::{
    base::{Cid, alongside, time},
    cluster::catalog::Owner,
    jobs::{
        Error, FailedTask, JobOutput, JobState, executor, from_json,
        journal::Journal,
        lock,
        run::{Detached, Run},
        status::shortened,
    },
};

/// The shortest time between checkpoints. It grows with the job's age, because other members may hold each, and copy all
/// results. The records of tasks cover the time between.
const CHECKPOINTS: Duration = Duration::from_secs(15);
const MAX_CHECKPOINTS: Duration = Duration::from_secs(1_800);
/// The failed tasks in a job's status, the names of each, and the bytes of a name or an error.
const MAX_FAILED: usize = 20;
const MAX_NAMES: usize = 10;
const MAX_TEXT_BYTES: usize = 500;

struct Coordinator<'a> {
    leader: &'a Leader,
    entry: &'a Entry,
    round_ms: u64,
    journal: Arc<Mutex<Journal>>,
}

pub async fn run(leader: Arc<Leader>, entry: Arc<Entry>, round_ms: u64) {
    let _coordinating = entry.coordinating.lock().await;
    // Keeps the inputs of tasks and their results from garbage collection.
    let _adding = leader.jobs.content.repo().blocks().adding();
    let journal = Arc::new(Mutex::new(leader.restore(&entry).boxed().await));
    lock(&journal).resume(round_ms);
    *lock(&entry.journal) = Arc::downgrade(&journal);
    let coordinator = Coordinator { leader: &leader, entry: &entry, round_ms, journal };
    let mut record = entry.record.subscribe();
    let ended = tokio::select! {
        biased;
        () = record.wait_for(|record| !record.is_in_round(round_ms)).map(drop) => None,
        ended = coordinator.work().boxed() => Some(ended),
    };
    if let Err(error) = coordinator.end(ended).boxed().await {
        tracing::warn!(job = entry.id, %error, "the end of a job cannot be recorded yet");
        leader.tasks.stop();
    }
}

impl Coordinator<'_> {
    /// The owner of the cluster pins of its inputs and its result.
    fn owner(&self) -> Owner {
        Owner::Job(self.entry.id.clone())
    }

    async fn work(&self) -> Result<JobOutput, Error> {
        let Coordinator { leader: Leader { jobs, log, .. }, entry, round_ms, journal } = self;
        let Spec { mut job, author, reuse } = from_json(log.row::<Specs>(&entry.id)?.unwrap_or_default())?;
        let owner = self.owner();
        let inputs = jobs.resolve_inputs(&mut job).await?;
        let _holds = jobs.content.hold_all(&inputs).await?;
        if entry.record.borrow().status.state == JobState::Pending {
            let copy = |cid: Cid| self.leader.keep_input(entry, &owner, cid, author).boxed();
            try_join_all(inputs.into_iter().map(copy)).await?;
            let begin = |record: &mut Record| {
                let is_current = record.is_in_round(*round_ms);
                (record.status.state, record.has_input) = (JobState::Running, true);
                is_current
            };
            self.leader.update(entry, &begin).await?;
        }
        let mut plans = job.plan()?;
        plans.iter_mut().zip(reuse).for_each(|(plan, reuse)| plan.reuse = reuse);
        let detached = Some(Detached { id: &entry.id, round_ms: *round_ms, leader: log, journal });
        let run = Run { jobs, job: &job, plans: &plans, author, progress: &entry.progress, detached };
        let running = async {
            let ended = run.stages().boxed().await;
            // So that no checkpoint is dropped in the middle of its write.
            (ended, self.leader.writing.lock().await)
        };
        let output = alongside(running, Some(self.save_regularly().boxed())).await.0?;
        if output.failed.is_empty() {
            let result = jobs.resolve(&output.cid).await?;
            while let Err(error) = self.leader.keep(entry, &owner, result).await {
                *lock(&entry.waiting) = Some(error.to_string());
                tokio::time::sleep(PAUSE).await;
            }
            // The last checkpoint must not keep the results when users remove their pin.
            lock(journal).results.clear();
        }
        Ok(output)
    }

    async fn save_regularly(&self) {
        let began = time::now();
        loop {
            tokio::time::sleep((began.elapsed() / 2).clamp(CHECKPOINTS, MAX_CHECKPOINTS)).await;
            self.save().await;
        }
    }

    async fn save(&self) {
        let journal = lock(&self.journal).clone();
        if let Err(error) = self.leader.save(self.entry, journal).boxed().await {
            tracing::warn!(job = self.entry.id, %error, "a job's checkpoint cannot be saved");
        }
    }

    /// Records the outcome; a cancelled job has none.
    async fn end(&self, ended: Option<Result<JobOutput, Error>>) -> Result<(), Error> {
        let Coordinator { leader: Leader { jobs, log, .. }, entry, .. } = self;
        executor::cancel(&jobs.cluster, log.unfinished_tasks(&entry.id).await?).await;
        lock(&self.journal).cancel_rest(log.now_ms());
        if !entry.record.borrow().has_input {
            // Members would keep looking for an input that none has.
            jobs.cluster.release_pins(&self.owner(), None).boxed().await?;
        } else {
            self.save().await;
        }
        let Some(ended) = ended else { return Ok(()) };
        let end = |record: &mut Record| {
            let (is_current, stages) = (record.is_in_round(self.round_ms), entry.progress.borrow().clone());
            let status = &mut record.status;
            status.cid = stages.iter().rev().find_map(|stage| stage.cid.clone());
            status.error = match &ended {
                Ok(JobOutput { failed, tasks, notes, .. }) => {
                    (status.notes, status.failed) =
                        (notes.clone(), failed.iter().take(MAX_FAILED).map(brief).collect());
                    (!failed.is_empty()).then(|| format!("{} of {tasks} tasks did not complete", failed.len()))
                }
                Err(error) => Some(shortened(&error.to_string(), MAX_TEXT_BYTES)),
            };
            status.end(
                if status.error.is_some() { JobState::Failed } else { JobState::Completed },
                stages,
                log.now_ms(),
            );
            is_current
        };
        self.leader.update(entry, &end).await.map(drop)
    }
}

fn brief(task: &FailedTask) -> FailedTask {
    let entries = task.entries.iter().take(MAX_NAMES).map(|name| shortened(name, MAX_TEXT_BYTES)).collect();
    FailedTask { id: task.id.clone(), error: shortened(&task.error, MAX_TEXT_BYTES), entries }
}
