//! Runs one detached job: replicates its input, runs its stages from the last checkpoint, and
//! records the outcome.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::try_join_all};
use parking_lot::Mutex;

use ipfs_kit_base::{
    Cid, PeerId, alongside,
    retry::{self, Retry, is_transient},
    time,
};
use ipfs_kit_ipfs::content::PinProgress;

use super::{Entry, Leader, Record, Spec, checkpoint::Copies};
use crate::{
    Error, FailedTask, Job, JobOutput, JobState,
    holds::{Holds, measure, within_quota},
    journal::Journal,
    quota::Quota,
    remote::{COPY_INTERVAL, Remote},
    run::{Detached, Run},
};

/// The shortest time between checkpoints. The interval grows with the job's age, because each
/// checkpoint may be placed on other members, which then copy all results. Task records cover the
/// work since the last checkpoint.
const MIN_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(15);
const MAX_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1_800);

/// One round of a job. A round begins with the submission or with a retry.
struct Coordinator<'a> {
    leader: &'a Leader,
    entry: &'a Entry,
    round_ms: u64,
    journal: Arc<Mutex<Journal>>,
    quota: Option<&'a Quota>,
    holds: &'a Holds<'a>,
}

/// Runs the round that began at `round_ms`, until the job ends or is removed.
pub(super) async fn run(leader: Arc<Leader>, entry: Arc<Entry>, round_ms: u64) {
    let coordinating = entry.coordinating.lock().await;
    let outcome = entry
        .unless(
            |record| record.is_removed,
            coordinate(&leader, &entry, round_ms).boxed(),
        )
        .await;
    if let Some(Err(error)) = outcome {
        warn!(job = entry.id, %error, "failed to record a job's state; retrying");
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
        // The leader that cancelled the previous round may have died before its tasks ended.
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
    let outcome = entry.unless(is_cancelled, coordinator.work().boxed()).await;
    coordinator.end(outcome).boxed().await
}

impl Coordinator<'_> {
    /// Replicates the inputs, runs the stages, then pushes and replicates the result.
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
            self.replicate_inputs(&inputs, author).boxed().await?;
        }

        let stages = entry.record.borrow().status.stages.clone();
        job.scripts = stages.into_iter().map(|stage| stage.script).collect();
        let mut plans = job.plan().await?;
        for (plan, reuse) in plans.iter_mut().zip(reuse) {
            plan.reuse = reuse;
        }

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
            tasks: journal,
            detached,
        };

        let running = async {
            let outcome = run.stages().boxed().await;
            // Take the write lock, so that the checkpoint loop is not dropped in the middle of a
            // write.
            (outcome, self.leader.writing.lock().await)
        };
        let mut output = alongside(running, Some(self.save_regularly().boxed()))
            .await
            .0?;

        if output.failed.is_empty() {
            self.push(&job, &mut output).boxed().await?;
            self.replicate_result(&mut output).boxed().await?;
        }
        Ok(output)
    }

    /// Pushes the result as a new version if the job asks for one, and retries transient errors.
    async fn push(&self, job: &Job, output: &mut JobOutput) -> Result<(), Error> {
        let jobs = &self.leader.jobs;
        let result = jobs.resolve(&output.cid).await?;

        // Each attempt writes to the log, so attempts are far apart.
        let mut retry = Retry::new(retry::BACKGROUND);
        loop {
            match jobs.push(Some(&self.leader.log), job, result).await {
                Err(error) if is_transient(&error) => {
                    *self.entry.waiting.lock() = Some(error.to_string())
                }
                pushed => return pushed.map(|version| output.set_pushed(version)),
            }
            retry.wait().await;
        }
    }

    /// Replicates the inputs, and moves the job from `Pending` to `Running`.
    async fn replicate_inputs(&self, inputs: &[Cid], author: PeerId) -> Result<(), Error> {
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
                .map(|input| leader.replicate_input(entry, *input, author).boxed()),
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

    /// Charges the inputs to the quota, before any member is told to copy them.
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
                let reading = if self.leader.has_space_for(*input).await? {
                    jobs.content.fetch_counted(input, &progress).boxed()
                } else {
                    jobs.content.read_counted(*input, &progress).boxed()
                };
                charge.absorb(within_quota(quota, &progress, reading).await?);
            }
        }

        entry.usage.inputs.absorb(charge);
        let record_borrowed = |record: &mut Record| {
            record.borrowed.clone_from(&borrowed);
            true
        };
        self.leader.update(entry, &record_borrowed).await.map(drop)
    }

    async fn replicate_result(&self, output: &mut JobOutput) -> Result<(), Error> {
        let Coordinator { leader, entry, .. } = self;
        let result = leader.jobs.resolve(&output.cid).await?;
        let _result = leader.jobs.content.hold(result).await?;

        let mut retry = Retry::new(retry::SERVICE);
        let Copies { holders, wanted } = loop {
            match leader.replicate(entry, &entry.owner(), result).await {
                Ok(copies) => break copies,
                Err(error) => *entry.waiting.lock() = Some(error.to_string()),
            }
            retry.wait().await;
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
        let started = time::now();
        loop {
            tokio::time::sleep(
                (started.elapsed() / 2).clamp(MIN_CHECKPOINT_INTERVAL, MAX_CHECKPOINT_INTERVAL),
            )
            .await;
            // The copies of large results would take the space that the stage's result needs soon.
            if self.holds.active_remote().is_none() || started.elapsed() >= COPY_INTERVAL {
                self.save().await;
            }
        }
    }

    /// Saves a checkpoint, and returns whether that succeeded.
    async fn save(&self) -> bool {
        let journal = self.journal.lock().clone();
        let saved = self.leader.save(self.entry, journal).boxed().await;
        if let Err(error) = &saved {
            warn!(job = self.entry.id, %error, "failed to save a job's checkpoint");
        }
        saved.is_ok()
    }

    /// Records the outcome; a cancelled job has none.
    async fn end(&self, outcome: Option<Result<JobOutput, Error>>) -> Result<(), Error> {
        let Coordinator {
            leader: Leader { log, .. },
            entry,
            ..
        } = self;
        self.leader.cancel_tasks(entry).await?;
        self.journal.lock().cancel_rest(log.now_ms());
        if let Some(Ok(output)) = &outcome {
            self.journal.lock().explained = output.explained();
        }

        let has_input = entry.record.borrow().has_input;
        let is_unsaved = has_input && !self.save().await;

        let Some(outcome) = outcome else {
            return Ok(());
        };
        let expires_ms = self.leader.expiry_from_now(entry)?;
        let end = |record: &mut Record| {
            let is_current = record.is_in_round(self.round_ms);
            let stages = entry.progress.borrow().clone();
            let status = &mut record.status;
            status.set_outcome(&outcome, stages, log.now_ms());
            status.expires_ms = expires_ms;
            status
                .failed
                .iter_mut()
                .for_each(FailedTask::remove_explanation);

            if is_unsaved && status.error.is_some() {
                status
                    .notes
                    .push("the latest results could not be copied, and are not kept".into());
            }
            is_current
        };
        self.leader.update(entry, &end).await.map(drop)
    }
}
