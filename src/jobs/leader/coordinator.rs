//! Runs one detached job: has its input copied, runs its stages from the last checkpoint on, and
//! records its end.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::try_join_all};
use parking_lot::Mutex;

use super::{Entry, Leader, PAUSE, Record, Spec, checkpoint::Copies};
use crate::{
    base::{Cid, PeerId, alongside, time},
    content::PinProgress,
    jobs::{
        Error, FailedTask, Job, JobOutput, JobState,
        holds::{Holds, measure, within},
        journal::Journal,
        quota::Quota,
        remote::{COPY_INTERVAL, Remote},
        run::{Detached, Run, is_transient},
        status::shortened,
    },
};

/// The shortest time between checkpoints. It grows with the job's age, because other members may
/// hold each, and copy all results. The records of tasks cover the time between.
const CHECKPOINTS: Duration = Duration::from_secs(15);
const MAX_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1_800);
/// The pause before a push is tried again; each attempt writes to the log.
const PUSH_PAUSE: Duration = Duration::from_secs(5);
/// The failed tasks in a job's status, the names of each, and the bytes of a name or an error.
const MAX_FAILED: usize = 20;
const MAX_NAMES: usize = 10;
const MAX_TEXT_BYTES: usize = 500;

struct Coordinator<'a> {
    leader: &'a Leader,
    entry: &'a Entry,
    round_ms: u64,
    journal: Arc<Mutex<Journal>>,
    quota: Option<&'a Quota>,
    holds: &'a Holds<'a>,
}

pub async fn run(leader: Arc<Leader>, entry: Arc<Entry>, round_ms: u64) {
    let coordinating = entry.coordinating.lock().await;
    let ended = entry
        .unless(
            |record| record.is_removed,
            coordinate(&leader, &entry, round_ms).boxed(),
        )
        .await;
    if let Some(Err(error)) = ended {
        tracing::warn!(job = entry.id, %error, "the state of a job cannot be recorded yet");
        leader.tasks.stop();
    }

    *entry.waiting.lock() = None;
    drop(coordinating);
    leader.job_ended.notify_one();
}

async fn coordinate(leader: &Leader, entry: &Entry, round_ms: u64) -> Result<(), Error> {
    let record = entry.record.borrow().clone();
    let is_retry = round_ms != record.status.created_ms;
    if is_retry && record.status.state == JobState::Pending {
        // The leader that cancelled the round before may have died before its tasks ended.
        leader.cancel_tasks(entry).boxed().await?;
    }
    if record.from_scratch {
        leader.discard_results(entry).boxed().await?;
    }

    let quota = leader.quota(&entry.terms)?;
    let holds = Holds::new(
        quota.as_ref().zip(Some(&entry.usage.results)),
        Remote::new(&leader.jobs, true),
    );
    let is_cancelled = move |record: &Record| !record.is_in_round(round_ms);

    // Without the journal nothing is saved, so an unread checkpoint stays as it is.
    let Some(mut journal) = entry
        .unless(is_cancelled, leader.restore(entry, &holds).boxed())
        .await
    else {
        return Ok(());
    };
    journal.resume(round_ms);
    let journal = Arc::new(Mutex::new(journal));
    *entry.journal.lock() = Arc::downgrade(&journal);

    let coordinator = Coordinator {
        leader,
        entry,
        round_ms,
        journal,
        quota: quota.as_ref(),
        holds: &holds,
    };
    let ended = entry.unless(is_cancelled, coordinator.work().boxed()).await;
    coordinator.end(ended).boxed().await
}

impl Coordinator<'_> {
    async fn work(&self) -> Result<JobOutput, Error> {
        let Coordinator {
            leader: Leader { jobs, log, .. },
            entry,
            round_ms,
            journal,
            holds,
            ..
        } = self;
        let Spec {
            mut job,
            author,
            reuse,
            ..
        } = self.leader.spec(&entry.id)?;
        let inputs = jobs.resolve_inputs(&mut job).await?;
        jobs.prepare_for_spread(&inputs).await;
        let _inputs = jobs.content.hold_all(&inputs).await?;

        // The submitter may go offline once the job leaves `Pending`, so its inputs are copied
        // first.
        if entry.record.borrow().status.state == JobState::Pending {
            self.keep_inputs(&inputs, author).boxed().await?;
        }

        let mut plans = job.plan()?;
        plans
            .iter_mut()
            .zip(reuse)
            .for_each(|(plan, reuse)| plan.reuse = reuse);
        let detached = Some(Detached {
            id: &entry.id,
            round_ms: *round_ms,
            leader: log,
            journal,
        });
        let run = Run {
            jobs,
            spread: None,
            job: &job,
            plans: &plans,
            author,
            progress: &entry.progress,
            holds,
            detached,
        };
        let running = async {
            let ended = run.stages().boxed().await;
            // So that no checkpoint is dropped in the middle of its write.
            (ended, self.leader.writing.lock().await)
        };
        let mut output = alongside(running, Some(self.save_regularly().boxed()))
            .await
            .0?;

        if output.failed.is_empty() {
            self.push(&job, &mut output).boxed().await?;
            self.keep_result(&mut output).boxed().await?;
        }
        Ok(output)
    }

    async fn push(&self, job: &Job, output: &mut JobOutput) -> Result<(), Error> {
        let jobs = &self.leader.jobs;
        let result = jobs.resolve(&output.cid).await?;
        loop {
            match jobs.push(job, result).await {
                Err(error) if is_transient(&error) => {
                    *self.entry.waiting.lock() = Some(error.to_string())
                }
                pushed => return pushed.map(|version| output.set_pushed(version)),
            }
            tokio::time::sleep(PUSH_PAUSE).await;
        }
    }

    async fn keep_inputs(&self, inputs: &[Cid], author: PeerId) -> Result<(), Error> {
        let Coordinator { leader, entry, .. } = self;
        let content = &leader.jobs.content;
        if author != content.repo().keypair().public().to_peer_id() {
            inputs.iter().for_each(|input| content.hint(input, author));
        }

        if let Some(quota) = self.quota {
            self.charge_inputs(quota, inputs).await?;
        }
        try_join_all(
            inputs
                .iter()
                .map(|input| leader.keep_input(entry, *input, author).boxed()),
        )
        .await?;

        let begin = |record: &mut Record| {
            let is_current = record.is_in_round(self.round_ms);
            record.status.state = JobState::Running;
            record.has_input = true;
            is_current
        };
        leader.update(entry, &begin).await.map(drop)
    }

    /// Measures the inputs before any member is told to copy them.
    async fn charge_inputs(&self, quota: &Quota, inputs: &[Cid]) -> Result<(), Error> {
        let Coordinator {
            leader: Leader { jobs, .. },
            entry,
            ..
        } = self;
        let before = entry.record.borrow().clone();
        if !before.has_input {
            entry.usage.inputs.set(0);
        }

        let charge = quota.total.charge(0);
        let mut borrowed = Vec::new();
        for (position, input) in inputs.iter().enumerate() {
            let is_charged = before.has_input && !before.borrowed.contains(&position);
            if is_charged || inputs[..position].contains(input) {
                continue;
            }

            let pinned = jobs
                .cluster()?
                .pin_status_without_jobs(*input)
                .boxed()
                .await;
            if matches!(pinned, Ok(Some(status)) if status.complete() > 0) {
                borrowed.push(position);
            } else {
                let progress = PinProgress::default();
                let reading = match self.leader.has_space_for(*input).await? {
                    true => jobs.content.fetch_counted(input, &progress).boxed(),
                    false => jobs.content.read_counted(*input, &progress).boxed(),
                };
                charge.absorb(within(quota, &progress, reading).await?);
            }
        }

        entry.usage.inputs.absorb(charge);
        let note = |record: &mut Record| {
            record.borrowed.clone_from(&borrowed);
            true
        };
        self.leader.update(entry, &note).await.map(drop)
    }

    async fn keep_result(&self, output: &mut JobOutput) -> Result<(), Error> {
        let Coordinator { leader, entry, .. } = self;
        let result = leader.jobs.resolve(&output.cid).await?;
        let _result = leader.jobs.content.hold(result).await?;

        let Copies { holders, wanted } = loop {
            match leader.keep(entry, &entry.owner(), result).await {
                Ok(copies) => break copies,
                Err(error) => *entry.waiting.lock() = Some(error.to_string()),
            }
            tokio::time::sleep(PAUSE).await;
        };
        if holders.len() < wanted {
            output.notes.push(format!(
                "the result had {} of {wanted} copies when the job ended",
                holders.len()
            ));
        }
        if self.quota.is_some() {
            entry
                .usage
                .results
                .set(measure(&leader.jobs.content, result).await?);
        }

        // The last checkpoint must not keep the results when users remove their pin.
        self.journal.lock().results.clear();
        Ok(())
    }

    async fn save_regularly(&self) {
        let began = time::now();
        loop {
            tokio::time::sleep((began.elapsed() / 2).clamp(CHECKPOINTS, MAX_CHECKPOINT_INTERVAL))
                .await;
            // The copies of large results would take the space that the stage's result needs soon.
            if self.holds.active_remote().is_none() || began.elapsed() >= COPY_INTERVAL {
                self.save().await;
            }
        }
    }

    /// Returns whether the checkpoint is saved.
    async fn save(&self) -> bool {
        let journal = self.journal.lock().clone();
        let saved = self.leader.save(self.entry, journal).boxed().await;
        saved
            .inspect_err(|error| tracing::warn!(job = self.entry.id, %error, "a job's checkpoint cannot be saved"))
            .is_ok()
    }

    /// Records the outcome; a cancelled job has none.
    async fn end(&self, ended: Option<Result<JobOutput, Error>>) -> Result<(), Error> {
        let Coordinator {
            leader: Leader { log, .. },
            entry,
            ..
        } = self;
        self.leader.cancel_tasks(entry).await?;
        self.journal.lock().cancel_rest(log.now_ms());

        let has_input = entry.record.borrow().has_input;
        let is_unsaved = has_input && !self.save().await;

        let Some(ended) = ended else { return Ok(()) };
        let expires_ms = self.leader.expiry_from_now(entry)?;
        let end = |record: &mut Record| {
            let is_current = record.is_in_round(self.round_ms);
            let stages = entry.progress.borrow().clone();
            let status = &mut record.status;
            status.cid = stages.iter().rev().find_map(|stage| stage.cid.clone());
            status.error = match &ended {
                Ok(JobOutput {
                    failed,
                    tasks,
                    notes,
                    pushed,
                    ..
                }) => {
                    status.pushed.clone_from(pushed);
                    (status.notes, status.failed) = (
                        notes.clone(),
                        failed.iter().take(MAX_FAILED).map(brief).collect(),
                    );
                    (!failed.is_empty())
                        .then(|| format!("{} of {tasks} tasks did not complete", failed.len()))
                }
                Err(error) => Some(shortened(&error.to_string(), MAX_TEXT_BYTES)),
            };
            if is_unsaved && status.error.is_some() {
                status
                    .notes
                    .push("its latest results could not be copied, and are not kept".into());
            }
            status.expires_ms = expires_ms;
            status.end(
                if status.error.is_some() {
                    JobState::Failed
                } else {
                    JobState::Completed
                },
                stages,
                log.now_ms(),
            );
            is_current
        };
        self.leader.update(entry, &end).await.map(drop)
    }
}

fn brief(task: &FailedTask) -> FailedTask {
    let entries = task
        .entries
        .iter()
        .take(MAX_NAMES)
        .map(|name| shortened(name, MAX_TEXT_BYTES))
        .collect();
    FailedTask {
        id: task.id.clone(),
        error: shortened(&task.error, MAX_TEXT_BYTES),
        entries,
    }
}
