//! Calls for detached jobs.

use ipfs_kit_base::retry::{self, Retry};
use ipfs_kit_jobs::JobStatus;
use ipfs_kit_node::JobProgress;

use super::{Client, ClientError, Lines};
use crate::routes;

#[doc(hidden)]
impl Client {
    /// Waits without a time limit until a job has ended, and reports its progress every second.
    pub async fn wait_for_job(
        &self,
        id: &str,
        mut on_progress: impl FnMut(JobProgress),
    ) -> Result<JobStatus, ClientError> {
        let client = self.clone().with_timeout(None);
        let query = [("id", id), ("wait_ms", "1000")];
        let mut retry = Retry::new(retry::SERVICE);

        loop {
            match client.call(routes::JOBS_STATUS, &query).await {
                Ok(job) if job.state.has_ended() => return Ok(job),
                Ok(job) => {
                    retry.reset();
                    let mut progress = JobProgress::of(&job.stages).unwrap_or_default();
                    progress.waiting = job.waiting;
                    on_progress(progress);
                }
                // The job outlives its leader, and so does the wait.
                Err(ClientError::Refused { kind, message })
                    if kind.is_transient() && !self.node_has_stopped() =>
                {
                    let mut progress = JobProgress::default();
                    progress.waiting = Some(message);
                    on_progress(progress);
                    retry.wait().await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Streams the output of a job's tasks; with `failed`, only that of failed ones.
    pub async fn job_logs(
        &self,
        id: &str,
        follow: bool,
        failed: bool,
    ) -> Result<Lines, ClientError> {
        let request = routes::JOBS_LOGS
            .request()
            .with("id", id)
            .with("follow", follow)
            .with("failed", failed);
        Ok(self.send(request).await?.lines())
    }
}
