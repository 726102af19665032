//! Runs the stages of a job, each as soon as those that it depends on have completed.

use std::time::Duration;

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::watch;

use ipfs_kit_base::{Cid, Kind, PeerId, Role, alongside, retry::is_transient, time};
use ipfs_kit_cluster::{
    ClusterError,
    model::handlers::{HandlerInfo, SENT_KIND},
    settings::{DEFAULT_JOB_RETENTION, JOB_RETENTION},
};
use ipfs_kit_ipfs::content::ContentError;
use ipfs_kit_member::{
    Cluster,
    catalog::{Entry, USER},
    job_leader::JobLeader,
};
use ipfs_kit_store::{PinKind, pins::JOB_RESULT_PREFIX};

use super::{
    Error, Job, JobOutput, JobStage, JobState, JobStatus, Jobs,
    holds::Holds,
    journal::{Journal, stage_key},
    remote::Remote,
    results::Results,
    spec::{Plan, Source},
    stage::{self, Outcome},
};

/// How long the results of a caller that may not pin are kept from garbage collection.
const UNPINNED_TTL: Duration = Duration::from_secs(3600);
const UNPINNED_NOTE: &str =
    "the results are kept for an hour and not pinned, because the token lacks the scope `write`";
/// How long a job that has ended waits for the setting `jobs.retention`.
const SETTING_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of runs for a stage whose task results are lost before they are copied.
const MAX_STAGE_RUNS: usize = 3;

/// A running job.
pub(crate) struct Run<'a> {
    pub jobs: &'a Jobs,
    /// [`Jobs::for_cluster`], if an input is spread.
    pub spread: Option<Jobs>,
    pub job: &'a Job,
    pub plans: &'a [Plan],
    pub author: PeerId,
    pub progress: &'a watch::Sender<Vec<JobStage>>,
    pub holds: &'a Holds<'a>,
    /// The list of the job's tasks.
    pub tasks: &'a Mutex<Journal>,
    pub detached: Option<Detached<'a>>,
}

/// The additional state of a detached job.
pub(crate) struct Detached<'a> {
    pub id: &'a str,
    /// When the job was submitted or last retried, by the log's clock.
    pub round_ms: u64,
    pub leader: &'a JobLeader,
    pub journal: &'a Mutex<Journal>,
}

impl Jobs {
    /// Runs a job in the foreground and pins its results on this node. Dropping the future cancels
    /// its tasks. It is listed under `id`, which [`new_job_id`](super::new_job_id) has made.
    pub async fn run(
        &self,
        id: &str,
        mut job: Job,
        progress: &watch::Sender<Vec<JobStage>>,
    ) -> Result<JobOutput, Error> {
        job.expand_programs()?;
        job.check().await?;

        let sends_program = job.kinds()?.iter().any(|kind| kind == SENT_KIND);
        let runs_alone = sends_program && self.runs_programs_alone().await;
        let cluster = match self.cluster().and_then(Cluster::check_member) {
            _ if runs_alone || job.parallel == Some(0) => None,
            // A node that is joining, or was removed, is an error: its jobs are meant for the
            // workers.
            Err(ClusterError::NotMember) => None,
            membership => membership.map(|()| self.cluster.clone())?,
        };
        let jobs = Jobs {
            cluster,
            ..self.clone()
        };

        let running = jobs
            .run_checked(id, job, progress, self.retention().boxed())
            .boxed();
        self.stopping
            .run_until_cancelled(running)
            .await
            .unwrap_or(Err(ClusterError::Stopped.into()))
    }

    /// How long a result is pinned: as long as the cluster keeps a detached job. `None` is no
    /// limit, also if the leader does not say.
    async fn retention(&self) -> Option<Duration> {
        let Some(cluster) = self.cluster.as_ref().filter(|it| it.membership().is_some()) else {
            return Some(DEFAULT_JOB_RETENTION);
        };

        let reading = tokio::time::timeout(SETTING_TIMEOUT, cluster.settings());
        let settings = reading.await.ok()?.ok()?;
        let seconds = settings.iter().find(|it| it.name == JOB_RETENTION)?.value;
        (seconds > 0).then(|| Duration::from_secs(seconds))
    }

    /// Runs a validated job until it ends or a user cancels it, and records it in the history.
    async fn run_checked(
        &self,
        id: &str,
        mut job: Job,
        progress: &watch::Sender<Vec<JobStage>>,
        retention: BoxFuture<'_, Option<Duration>>,
    ) -> Result<JobOutput, Error> {
        let inputs = self.resolve_with_scripts(&mut job).await?;
        let spread = self
            .prepare_for_spread(&inputs)
            .await
            .then(|| self.for_cluster());
        let _inputs = self.content.hold_all(&inputs).await?;
        self.check_push(&job).await?;

        let is_leecher = self
            .cluster
            .as_ref()
            .is_some_and(|cluster| *cluster.watch_role().borrow() == Some(Role::Leecher));
        let may_pin = !job.is_unpinned && !is_leecher;
        let holds = Holds::new(None, Remote::new(self, false).filter(|_| may_pin));

        let author = self.content.repo().keypair().public().to_peer_id();
        let plans = self.plan(&job, author).await?;
        let status = JobStatus {
            id: id.into(),
            name: job.shown_name(&plans[0]),
            foreground: true,
            state: JobState::Running,
            author: author.to_string(),
            over: job.over.clone(),
            only: job.only.clone(),
            push: job.push.clone(),
            created_ms: time::unix_ms(),
            ..JobStatus::default()
        };
        let recorder = self
            .begin_record(status, progress.subscribe())
            .boxed()
            .await;

        let run = Run {
            jobs: self,
            spread,
            job: &job,
            plans: &plans,
            author,
            progress,
            holds: &holds,
            tasks: recorder.tasks(),
            detached: None,
        };
        let outcome = tokio::select! {
            biased;
            outcome = self.run_and_keep(&run, retention).boxed() => outcome,
            () = recorder.cancelled() => {
                return Err(Error::refused(Kind::Conflict, format!("job {id} was cancelled")));
            }
        };

        recorder.end(&outcome);
        let id = Some(id.to_owned());
        outcome.map(|output| JobOutput { id, ..output })
    }

    /// Runs the stages, then pushes the result, or pins it for the time of `retention`.
    async fn run_and_keep(
        &self,
        run: &Run<'_>,
        retention: BoxFuture<'_, Option<Duration>>,
    ) -> Result<JobOutput, Error> {
        let Run {
            job, plans, holds, ..
        } = *run;
        let leasing = holds
            .remote
            .as_ref()
            .map(|remote| remote.lease_regularly().boxed());
        let outcome = alongside(run.stages().boxed(), leasing).await;

        let Some(last) = run.last_result() else {
            return outcome;
        };
        if job.is_unpinned {
            return self.keep_unpinned(last, outcome?).await;
        }

        let mut outcome = match outcome {
            Ok(mut output) if output.failed.is_empty() => {
                self.push(None, job, last).await.map(|version| {
                    output.set_pushed(version);
                    output
                })
            }
            outcome => outcome.map_err(|error| Error::Stage {
                before: Box::new(last),
                error: Box::new(error),
            }),
        };

        // A pushed version pins its files itself.
        if outcome.as_ref().is_ok_and(|output| output.pushed.is_some()) {
            return outcome;
        }

        // Pin the last result even after an error: the earlier stages may have taken hours.
        let name = format!("{JOB_RESULT_PREFIX}{}", job.shown_name(&plans[0]));
        let retention = retention.await;
        if holds.active_remote().is_none() || self.content.has_all_blocks(&last).boxed().await? {
            self.pin_result(last, name, retention).await?;
            return outcome;
        }

        self.pin_in_cluster(last, name, retention).boxed().await?;
        if let Ok(output) = &mut outcome {
            output.notes.push(format!(
                "the result is too large for this node, so the cluster pins it; run \
                 `ipfs-kit cluster pin rm {last}` to free it"
            ));
        }
        outcome
    }

    /// Adds a cluster pin for a result that is already replicated under a lease, unless it has one
    /// that lasts as long.
    async fn pin_in_cluster(
        &self,
        result: Cid,
        name: String,
        retention: Option<Duration>,
    ) -> Result<(), ClusterError> {
        let cluster = self.cluster()?;
        let entry = Entry {
            name: Some(name),
            expires_ms: retention.map(|retention| cluster.time_in(retention)),
            ..Entry::new(USER, result)
        };

        let end_ms = |entry: &Entry| entry.expires_ms.unwrap_or(u64::MAX);
        let existing = cluster.entry(entry.id.clone()).await?;
        if existing.is_some_and(|existing| end_ms(&existing) >= end_ms(&entry)) {
            return Ok(());
        }
        cluster.put_entries(vec![entry], None).await
    }

    /// Pins a result on this node. An existing pin keeps its name.
    async fn pin_result(
        &self,
        result: Cid,
        name: String,
        retention: Option<Duration>,
    ) -> Result<(), ContentError> {
        let content = &self.content;
        let pinning = match retention {
            Some(retention) => {
                let expires_ms = time::unix_ms() + retention.as_millis() as u64;
                content.pin_until(&result, name, expires_ms).boxed()
            }
            None => {
                let is_new = content.repo().pins().get(&result)?.is_none();
                let name = is_new.then_some(name);
                content.pin(&result, PinKind::Recursive, name).boxed()
            }
        };
        pinning.await.map(drop)
    }

    /// Holds the results of a caller that may not pin for [`UNPINNED_TTL`].
    async fn keep_unpinned(&self, results: Cid, mut output: JobOutput) -> Result<JobOutput, Error> {
        let hold = self.content.hold(results).await?;
        self.content.announce(&results).await;
        self.tasks.spawn("results of a job", async move {
            tokio::time::sleep(UNPINNED_TTL).await;
            drop(hold);
        });

        output.notes.push(UNPINNED_NOTE.into());
        Ok(output)
    }

    /// The job's plan, with `reuse` decided. Fails if no handler can run one of its stages.
    pub(super) async fn plan(&self, job: &Job, author: PeerId) -> Result<Vec<Plan>, Error> {
        let mut plans = job.plan().await?;

        for plan in &mut plans {
            let handlers = self.handlers(&plan.kind, author).await?;
            if plan.each && !handlers.is_empty() && !handlers.iter().any(|handler| handler.each) {
                return Err(Error::Invalid(format!(
                    "`--each` cannot be used with the task kind `{}`, which does not run a \
                     program; remove it, or pass `--program`",
                    plan.kind
                )));
            }

            plan.reuse.get_or_insert(
                !handlers.is_empty() && handlers.iter().all(|handler| handler.deterministic),
            );
        }
        Ok(plans)
    }

    /// Lists the handlers of `kind` that respond now.
    pub(super) async fn handlers(
        &self,
        kind: &str,
        author: PeerId,
    ) -> Result<Vec<HandlerInfo>, Error> {
        if self.cluster.is_none() {
            let handler = self
                .runner
                .describe(kind)
                .await
                .map_err(|error| Error::Invalid(error.to_string()))?;
            return Ok(vec![handler]);
        }

        match self.cluster()?.handlers(kind, author).boxed().await {
            // Report none, so that the job waits for the masters instead of failing.
            Err(error) if is_transient(&error) => Ok(Vec::new()),
            handlers => Ok(handlers?),
        }
    }
}

impl Run<'_> {
    /// Runs the stages. If a task fails, the stages that depend on its stage are skipped.
    pub(crate) fn stages(&self) -> BoxFuture<'_, Result<JobOutput, Error>> {
        Box::pin(async move {
            self.progress
                .send_replace(self.plans.iter().map(JobStage::pending).collect());
            let mut output = JobOutput::default();
            let mut running = FuturesUnordered::new();

            loop {
                self.progress.send_modify(|stages| {
                    for (number, plan) in self.plans.iter().enumerate() {
                        let is_ready = plan
                            .after
                            .iter()
                            .all(|before| stages[*before].state == JobState::Completed);
                        if is_ready && stages[number].state == JobState::Pending {
                            stages[number].state = JobState::Running;
                            running.push(self.stage(number).boxed());
                        }
                    }
                });

                let Some(Outcome { failed, notes, .. }) = running.next().await.transpose()? else {
                    break;
                };
                output.failed.extend(failed);
                output.notes.extend(notes);
            }

            if let Some(target) = &self.job.push
                && !output.failed.is_empty()
            {
                output.notes.push(format!(
                    "nothing was pushed to {target}, because tasks have failed"
                ));
            }

            output.stages = self.progress.borrow().clone();
            for stage in &output.stages {
                output.entries += stage.entries;
                output.tasks += stage.tasks;
                output.reused += stage.reused;
            }
            output.cid = self
                .last_result()
                .map(|cid| cid.to_string())
                .unwrap_or_default();
            Ok(output)
        })
    }

    /// The result of the last stage that has one.
    fn last_result(&self) -> Option<Cid> {
        self.progress
            .borrow()
            .iter()
            .rev()
            .find_map(|stage| stage.cid.as_ref()?.parse().ok())
    }

    /// Runs one stage, unless the journal shows it as completed.
    async fn stage(&self, number: usize) -> Result<Outcome, Error> {
        let completed = self.journal(|journal| journal.completed.get(&number).cloned());
        if let Some((before, notes)) = completed.flatten()
            && let Some(Ok(cid)) = before.cid.as_deref().map(ipfs_kit_base::cid::decode_text)
        {
            self.update(number, |stage| *stage = before);
            return Ok(Outcome {
                cid,
                failed: Vec::new(),
                notes,
            });
        }

        let mut runs = 1;
        let mut outcome = loop {
            match stage::run(self, number).await {
                Err(Error::ResultsLost) if runs < MAX_STAGE_RUNS => runs += 1,
                outcome => break outcome?,
            }
            self.update(number, |stage| {
                stage.reused = 0;
                stage.empty = 0;
            });
        };
        if runs > 1 {
            let name = &self.plans[number].name;
            outcome.notes.push(format!(
                "{name}: some tasks ran again, because their results were lost; the others count \
                 as reused"
            ));
        }

        let size = self.jobs.link("", outcome.cid).await?.0.tsize;
        self.update(number, |stage| {
            stage.state = if outcome.failed.is_empty() {
                JobState::Completed
            } else {
                JobState::Failed
            };
            stage.cid = Some(outcome.cid.to_string());
            stage.seconds_left = None;
            stage.waiting = None;
        });

        let stage = self.progress.borrow()[number].clone();
        self.journal(|journal| {
            journal
                .results
                .insert(stage_key(number), (outcome.cid, size));
            if stage.state == JobState::Completed {
                journal.complete(number, stage, outcome.notes.clone());
            }
        });
        Ok(outcome)
    }

    /// Stores the merged results of a stage, and has the cluster copy them unless this node has
    /// them all.
    pub(crate) async fn keep_stage(
        &self,
        number: usize,
        results: Results,
        notes: &mut Vec<String>,
    ) -> Result<Cid, Error> {
        let jobs = self.data();
        let (cid, hold) = jobs.write_held(results.store(jobs).boxed()).await?;
        self.holds.insert(cid, hold);
        let Some(remote) = self.holds.active_remote() else {
            return Ok(cid);
        };

        let waiting = format!(
            "members are copying the result; see `ipfs-kit cluster pin status {cid}` for progress"
        );
        self.update(number, |stage| stage.waiting = Some(waiting));
        notes.extend(remote.copy(cid).boxed().await?);

        // Another running stage would still need its task results.
        let running = self
            .progress
            .borrow()
            .iter()
            .filter(|stage| stage.state == JobState::Running)
            .count();
        if running == 1 {
            remote.forget_tasks().await?;
        }
        Ok(cid)
    }

    /// The handle through which input and result folders are read and written.
    pub(crate) fn data(&self) -> &Jobs {
        let remote = self.holds.active_remote().map(|remote| &remote.jobs);
        remote.or(self.spread.as_ref()).unwrap_or(self.jobs)
    }

    pub(crate) async fn resolve(&self, source: &Source) -> Result<Cid, Error> {
        let path = match source {
            Source::Content(path) => path.clone(),
            Source::Stage(number, below) => {
                self.progress.borrow()[*number]
                    .cid
                    .clone()
                    .unwrap_or_default()
                    + below
            }
        };
        self.jobs.resolve(&path).await
    }

    /// Updates the reported progress of a stage.
    pub(crate) fn update(&self, number: usize, change: impl FnOnce(&mut JobStage)) {
        self.progress
            .send_modify(|stages| change(&mut stages[number]));
    }

    /// Calls `access` with the journal. Returns `None` for a foreground job, which has none.
    pub(crate) fn journal<T>(&self, access: impl FnOnce(&mut Journal) -> T) -> Option<T> {
        self.detached
            .as_ref()
            .map(|detached| access(&mut detached.journal.lock()))
    }

    pub(crate) fn is_local(&self) -> bool {
        self.jobs.cluster.is_none()
    }
}
