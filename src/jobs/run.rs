//! Runs the stages of a job, each as soon as those that it depends on have completed.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    Error, Job, JobOutput, JobStage, JobState, Jobs,
    holds::Holds,
    journal::{Journal, stage_key},
    remote::Remote,
    results::Results,
    spec::{Plan, Source},
    stage::{self, Outcome},
};
use crate::{
    base::{Cid, HasKind, Kind, PeerId, Role, alongside, heavy},
    cluster::{
        Cluster, ClusterError,
        catalog::{Entry, USER},
        job_leader::JobLeader,
        model::handlers::HandlerInfo,
    },
    content::ContentError,
    store::PinKind,
};

/// How long the results of a caller that may not pin are kept from garbage collection.
const UNPINNED_LIFETIME: Duration = Duration::from_secs(3600);
const UNPINNED_NOTE: &str =
    "the results are kept for an hour and not pinned, because the token lacks the scope write";
/// How often a stage runs while results of its tasks are lost before they are copied.
const MAX_STAGE_RUNS: usize = 3;

/// A job that runs.
pub struct Run<'a> {
    pub jobs: &'a Jobs,
    /// [`Jobs::for_cluster`], if an input is spread.
    pub spread: Option<Jobs>,
    pub job: &'a Job,
    pub plans: &'a [Plan],
    pub author: PeerId,
    pub progress: &'a watch::Sender<Vec<JobStage>>,
    pub holds: &'a Holds<'a>,
    pub detached: Option<Detached<'a>>,
}

/// What only a detached job has.
pub struct Detached<'a> {
    pub id: &'a str,
    /// When it was submitted or last retried, by the log's clock.
    pub round_ms: u64,
    pub leader: &'a JobLeader,
    pub journal: &'a Mutex<Journal>,
}

impl Jobs {
    /// Runs a job in the foreground and pins its results on this node. Dropping the future cancels
    /// its tasks.
    pub async fn run(
        &self,
        mut job: Job,
        progress: &watch::Sender<Vec<JobStage>>,
    ) -> Result<JobOutput, Error> {
        job.expand_programs()?;
        job.check()?;

        let cluster = match self.cluster().and_then(Cluster::check_member) {
            _ if job.parallel == Some(0) => None,
            // A node that is joining, or was removed, is an error: its jobs are meant for the
            // workers.
            Err(ClusterError::NotMember) => None,
            membership => membership.map(|()| self.cluster.clone())?,
        };
        let jobs = Jobs {
            cluster,
            ..self.clone()
        };

        let running = jobs.run_checked(job, progress).boxed();
        self.stopping
            .run_until_cancelled(running)
            .await
            .unwrap_or(Err(ClusterError::Stopped.into()))
    }

    async fn run_checked(
        &self,
        mut job: Job,
        progress: &watch::Sender<Vec<JobStage>>,
    ) -> Result<JobOutput, Error> {
        let inputs = self.resolve_inputs(&mut job).await?;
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
        let run = Run {
            jobs: self,
            spread,
            job: &job,
            plans: &plans,
            author,
            progress,
            holds: &holds,
            detached: None,
        };
        let leasing = holds
            .remote
            .as_ref()
            .map(|remote| remote.lease_regularly().boxed());
        let ended = alongside(run.stages().boxed(), leasing).await;
        let Some(last) = run.last_result() else {
            return ended;
        };
        if job.is_unpinned {
            return self.keep_unpinned(last, ended?).await;
        }

        let mut ended = match ended {
            Ok(mut output) if output.failed.is_empty() => {
                self.push(&job, last).await.map(|version| {
                    output.set_pushed(version);
                    output
                })
            }
            ended => ended.map_err(|error| Error::Stage {
                before: Box::new(last),
                error: Box::new(error),
            }),
        };

        // Also after an error: the stages before may have taken hours. A version holds its files
        // itself.
        if ended.as_ref().is_ok_and(|output| output.pushed.is_some()) {
            return ended;
        }
        let name = job.name.as_ref().unwrap_or(&plans[0].name);
        if holds.active_remote().is_none() || self.content.has_all_blocks(&last).boxed().await? {
            self.pin_result(last, name).await?;
            return ended;
        }

        self.pin_in_cluster(last, name).boxed().await?;
        if let Ok(output) = &mut ended {
            output.notes.push(format!(
                "the result is too large for this node, so the cluster pins it; 'ipfs-kit cluster pin rm {last}' frees it"
            ));
        }
        ended
    }

    /// Pins a result that has its copies under a lease.
    async fn pin_in_cluster(&self, result: Cid, job: &str) -> Result<(), ClusterError> {
        let cluster = self.cluster()?;
        let entry = Entry::new(USER, result);
        if cluster
            .entry(entry.id.clone())
            .await?
            .is_some_and(|pin| pin.expires_ms.is_none())
        {
            return Ok(());
        }
        cluster
            .put_entries(
                vec![Entry {
                    name: Some(format!("job result: {job}")),
                    ..entry
                }],
                None,
            )
            .await
    }

    /// A pin that exists keeps its name.
    async fn pin_result(&self, result: Cid, job: &str) -> Result<(), ContentError> {
        let name = self
            .content
            .repo()
            .pins()
            .get(&result)?
            .is_none()
            .then(|| format!("job result: {job}"));
        self.content
            .pin(&result, PinKind::Recursive, name)
            .boxed()
            .await
            .map(drop)
    }

    async fn keep_unpinned(&self, results: Cid, mut output: JobOutput) -> Result<JobOutput, Error> {
        let hold = self.content.hold(results).await?;
        self.content.announce(&results).await;
        self.tasks.spawn("results of a job", async move {
            tokio::time::sleep(UNPINNED_LIFETIME).await;
            drop(hold);
        });

        output.notes.push(UNPINNED_NOTE.into());
        Ok(output)
    }

    /// The job's plan, with `reuse` decided. Fails if no handler can run one of its stages.
    pub(super) async fn plan(&self, job: &Job, author: PeerId) -> Result<Vec<Plan>, Error> {
        // Compiling a glob takes far longer than decoding its text.
        heavy::step(super::to_json(job).len() * 64).await;
        let mut plans = job.plan()?;
        for plan in &mut plans {
            let handlers = self.handlers(&plan.kind, author).await?.unwrap_or_default();
            if plan.each && !handlers.is_empty() && !handlers.iter().any(|handler| handler.each) {
                return Err(Error::Invalid(format!(
                    "--each needs a program, and the kind '{}' is none",
                    plan.kind
                )));
            }
            plan.reuse.get_or_insert(
                !handlers.is_empty() && handlers.iter().all(|handler| handler.deterministic),
            );
        }
        Ok(plans)
    }

    /// The handlers of a kind that answer now; `None` if the leader is of a release that cannot
    /// tell.
    pub(super) async fn handlers(
        &self,
        kind: &str,
        author: PeerId,
    ) -> Result<Option<Vec<HandlerInfo>>, Error> {
        if self.cluster.is_none() {
            let handler = self
                .runner
                .describe(kind)
                .await
                .map_err(|error| Error::Invalid(error.to_string()))?;
            return Ok(Some(vec![handler]));
        }
        match self.cluster()?.handlers(kind, author).boxed().await {
            Err(ClusterError::Outdated { .. }) => Ok(None),
            // A job waits for its masters.
            Err(error) if is_transient(&error) => Ok(Some(Vec::new())),
            handlers => Ok(Some(handlers?)),
        }
    }
}

/// Whether the same call may succeed later.
pub fn is_transient(error: &impl HasKind) -> bool {
    matches!(error.kind(), Kind::Offline | Kind::Timeout | Kind::Busy)
}

impl Run<'_> {
    /// Runs the stages. After a failed task, those that depend on its stage are left out.
    pub async fn stages(&self) -> Result<JobOutput, Error> {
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
        if let Some(target) = self.job.push.as_ref().filter(|_| !output.failed.is_empty()) {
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
    }

    fn last_result(&self) -> Option<Cid> {
        self.progress
            .borrow()
            .iter()
            .rev()
            .find_map(|stage| stage.cid.as_ref()?.parse().ok())
    }

    async fn stage(&self, number: usize) -> Result<Outcome, Error> {
        let completed = self.journal(|journal| journal.completed.get(&number).cloned());
        if let Some((before, notes)) = completed.flatten()
            && let Some(Ok(cid)) = before.cid.as_deref().map(crate::base::cid::decode_text)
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
            self.update(number, |stage| (stage.reused, stage.empty) = (0, 0));
        };
        if runs > 1 {
            let name = &self.plans[number].name;
            outcome.notes.push(format!(
                "{name}: some tasks ran again, because their results were lost; the others count as reused"
            ));
        }

        let size = self.jobs.link("", outcome.cid).await?.0.tsize;
        self.update(number, |stage| {
            stage.state = if outcome.failed.is_empty() {
                JobState::Completed
            } else {
                JobState::Failed
            };
            (stage.cid, stage.seconds_left, stage.waiting) =
                (Some(outcome.cid.to_string()), None, None);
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
    pub async fn keep_stage(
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

        let waiting =
            format!("members copy its result; 'ipfs-kit cluster pin status {cid}' says how far");
        self.update(number, |stage| stage.waiting = Some(waiting));
        notes.extend(remote.copy(cid).boxed().await?);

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

    /// What reads and writes the folders of inputs and results.
    pub fn data(&self) -> &Jobs {
        let remote = self.holds.active_remote().map(|remote| &remote.jobs);
        remote.or(self.spread.as_ref()).unwrap_or(self.jobs)
    }

    pub async fn resolve(&self, source: &Source) -> Result<Cid, Error> {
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

    /// Changes what users see of a stage.
    pub fn update(&self, number: usize, change: impl FnOnce(&mut JobStage)) {
        self.progress
            .send_modify(|stages| change(&mut stages[number]));
    }

    /// Uses the journal, if the job is detached.
    pub fn journal<T>(&self, access: impl FnOnce(&mut Journal) -> T) -> Option<T> {
        self.detached
            .as_ref()
            .map(|detached| access(&mut detached.journal.lock()))
    }

    pub fn is_local(&self) -> bool {
        self.jobs.cluster.is_none()
    }
}
