//! [`Jobs`]: the library's form of `ipfs-kit job run --detach` and the commands that follow it.

use ipfs_kit_base::{Cid, Kind};
use ipfs_kit_jobs::JobList;
use ipfs_kit_node::{FailedTask, Job};

use super::parse_cid;
use crate::{Client, ClientError, routes};

/// Detached jobs: the cluster's leader runs them, so they outlive the program that submits them.
/// The node must be a member of a cluster. See `examples/12_datasets_and_jobs.rs`.
#[derive(Clone)]
pub struct Jobs {
    pub(super) client: Client,
}

/// The state of a detached job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// The cluster is copying the input.
    Pending,
    /// Tasks are running, or waiting for a worker.
    Running,
    /// All tasks have completed.
    Completed,
    /// The job or some of its tasks have failed.
    Failed,
    /// The job was cancelled.
    Cancelled,
}

/// A snapshot of a detached job.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobStatus {
    /// The ID that the methods of [`Jobs`] take.
    pub id: String,
    /// The job's name in lists.
    pub name: String,
    /// The job's state.
    pub state: JobState,
    /// The folder with the results. That of a failed job is incomplete.
    pub result: Option<Cid>,
    /// The version that [`Job::push`] has created, such as `dataset:NAME@3`.
    pub pushed: Option<String>,
    /// Why the job failed.
    pub error: Option<String>,
    /// The number of tasks in the stages that have started.
    pub tasks: usize,
    /// The number of tasks that have ended.
    pub ended: usize,
    /// The first few tasks that did not complete.
    pub failed: Vec<FailedTask>,
    /// Why the job is waiting, if that takes long.
    pub waiting: Option<String>,
    /// Notes for the user about unexpected results.
    pub notes: Vec<String>,
}

impl Jobs {
    /// Submits a job, and returns its ID once the cluster has copied the input. The input and any
    /// program must be in IPFS already.
    pub async fn submit(&self, job: &Job) -> Result<String, ClientError> {
        let client = self.client.for_transfer();
        let status = JobStatus::from_reply(client.post(routes::JOBS_SUBMIT, job).await?)?;

        if status.state == JobState::Failed && status.tasks == 0 {
            let cause = status.error.unwrap_or_default();
            return Err(ClientError::Refused {
                kind: Kind::Conflict,
                message: format!("failed to start job {}: {cause}", status.id),
            });
        }
        Ok(status.id)
    }

    /// Returns the current status of a job.
    pub async fn status(&self, id: &str) -> Result<JobStatus, ClientError> {
        let query = [("id", id)];
        JobStatus::from_reply(self.client.call(routes::JOBS_STATUS, &query).await?)
    }

    /// Waits until a job has ended. A failed or cancelled job is `Ok` too: check
    /// [`JobStatus::state`].
    ///
    /// The wait has no time limit, and continues through a change of leader. Dropping the future
    /// leaves the job running.
    pub async fn wait(&self, id: &str) -> Result<JobStatus, ClientError> {
        JobStatus::from_reply(self.client.wait_for_job(id, |_| ()).await?)
    }

    /// Lists all detached jobs, newest first.
    pub async fn list(&self) -> Result<Vec<JobStatus>, ClientError> {
        let mut jobs = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(after) = cursor {
            let query = [("after", after.as_str())];
            let page: JobList = self.client.call(routes::JOBS, &query).await?;
            jobs.extend(page.jobs);
            cursor = page.next;
        }

        jobs.into_iter().map(JobStatus::from_reply).collect()
    }

    /// Cancels a job and its tasks.
    pub async fn cancel(&self, id: &str) -> Result<JobStatus, ClientError> {
        JobStatus::from_reply(self.client.call(routes::JOBS_CANCEL, &[("id", id)]).await?)
    }

    /// Runs the missing tasks of a failed or cancelled job.
    pub async fn retry(&self, id: &str) -> Result<JobStatus, ClientError> {
        JobStatus::from_reply(self.client.call(routes::JOBS_RETRY, &[("id", id)]).await?)
    }

    /// Removes a job that has ended, and releases its input and results.
    pub async fn remove(&self, id: &str) -> Result<(), ClientError> {
        self.client
            .call(routes::JOBS_RM, &[("id", id)])
            .await
            .map(drop)
    }
}

impl JobStatus {
    fn from_reply(reply: ipfs_kit_jobs::JobStatus) -> Result<Self, ClientError> {
        let state = match reply.state {
            ipfs_kit_jobs::JobState::Pending => JobState::Pending,
            ipfs_kit_jobs::JobState::Running => JobState::Running,
            ipfs_kit_jobs::JobState::Completed => JobState::Completed,
            ipfs_kit_jobs::JobState::Cancelled => JobState::Cancelled,
            // Only tasks are split or retried, and only after a failure.
            ipfs_kit_jobs::JobState::Failed
            | ipfs_kit_jobs::JobState::Split
            | ipfs_kit_jobs::JobState::Retried => JobState::Failed,
        };

        Ok(JobStatus {
            id: reply.id,
            name: reply.name,
            state,
            result: reply.cid.as_deref().map(parse_cid).transpose()?,
            pushed: reply.pushed,
            error: reply.error,
            tasks: reply.tasks,
            ended: reply.ended,
            failed: reply.failed,
            waiting: reply.waiting,
            notes: reply.notes,
        })
    }
}
