//! The public API of [`ipfs_kit_jobs`]: runs a job in the foreground. Start with [`Node::run_job`].

#[cfg(test)]
mod tests;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use ipfs_kit_base::{Cid, HasKind, Kind, alongside};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::content::ContentError;
use ipfs_kit_jobs::{Error, JobStage, JobState, Jobs, new_job_id};

use super::{Node, NodeError};
pub use ipfs_kit_jobs::{FailedTask, Job, JobOutput};

/// The progress of a job's current stage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JobProgress {
    /// The ID under which a foreground job is listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The number of the stage, from 1.
    pub stage: usize,
    /// CID of the stage's input; after the first stage, the results of the previous one.
    pub over: String,
    /// The number of tasks in the stage.
    pub tasks: usize,
    /// The number of tasks that have ended.
    pub ended: usize,
    /// Estimated seconds until the stage ends; `None` before a task has ended.
    pub seconds_left: Option<u64>,
    /// Why a task is waiting, if none has ended for some seconds.
    pub waiting: Option<String>,
}

impl JobProgress {
    /// The progress of the first running stage, or else of the last one that has ended.
    pub fn of(stages: &[JobStage]) -> Option<Self> {
        let number = stages
            .iter()
            .position(|stage| stage.state == JobState::Running);
        let number = number.or_else(|| stages.iter().rposition(|stage| stage.state.has_ended()))?;

        let JobStage {
            over,
            tasks,
            ended,
            seconds_left,
            waiting,
            ..
        } = stages[number].clone();
        Some(JobProgress {
            id: None,
            stage: number + 1,
            over: over?,
            tasks,
            ended,
            seconds_left,
            waiting,
        })
    }
}

/// Why a job as a whole failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JobError {
    /// The input or a result cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// Content cannot be read or written.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The node has no network, or the cluster accepts none of its tasks.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A stage after the first cannot run.
    #[error(
        "{error}; the results of the previous stage are pinned: continue from them with \
         `--over {before}`"
    )]
    Stage {
        /// The folder with the results of the previous stage.
        before: Box<Cid>,
        /// Why the stage cannot run.
        error: Box<JobError>,
    },
}

impl From<ClusterError> for JobError {
    fn from(error: ClusterError) -> Self {
        JobError::Node(error.into())
    }
}

impl HasKind for JobError {
    fn kind(&self) -> Kind {
        match self {
            JobError::Invalid(_) => Kind::Invalid,
            JobError::Content(error) => error.kind(),
            JobError::Node(error) => error.kind(),
            JobError::Stage { error, .. } => error.kind(),
        }
    }
}

fn public_error(error: Error) -> JobError {
    match error {
        Error::Invalid(why) | Error::OverQuota(why) => JobError::Invalid(why),
        Error::ResultsLost => public_error(Error::refused(error.kind(), error.to_string())),
        Error::Content(error) => error.into(),
        Error::Cluster(error) => (*error).into(),
        Error::Stage { before, error } => JobError::Stage {
            before,
            error: Box::new(public_error(*error)),
        },
    }
}

impl Node {
    /// Runs a job and pins the folder with its results. Failed tasks are listed in the output, and
    /// no stage follows theirs. Dropping the future, or stopping the node, cancels its tasks. A
    /// node that is in no cluster runs them itself.
    ///
    /// # Errors
    /// See [`JobError`].
    pub async fn run_job(
        &self,
        job: &Job,
        progress: &watch::Sender<JobProgress>,
    ) -> Result<JobOutput, JobError> {
        Self::run_job_on(self.job_service()?, job, progress).await
    }

    /// As [`Node::run_job`], with the rights of `jobs`.
    pub async fn run_job_on(
        jobs: &Jobs,
        job: &Job,
        progress: &watch::Sender<JobProgress>,
    ) -> Result<JobOutput, JobError> {
        let id = new_job_id();
        let report = |stages: &[JobStage]| {
            if let Some(mut now) = JobProgress::of(stages) {
                now.id = Some(id.clone());
                progress.send_replace(now);
            }
        };

        let (stages, mut changes) = watch::channel(Vec::new());
        let reporting = async {
            while changes.changed().await.is_ok() {
                report(&changes.borrow());
            }
        };

        let ended = alongside(jobs.run(&id, job.clone(), &stages), Some(reporting)).await;
        report(&stages.borrow());
        ended.map_err(public_error)
    }

    pub fn job_service(&self) -> Result<&Jobs, NodeError> {
        self.inner.jobs.as_ref().ok_or_else(|| NodeError::Offline {
            repo: self.config().repo.clone(),
        })
    }
}
