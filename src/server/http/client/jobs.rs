//! Calls for detached jobs.

use super::{Client, ClientError, Lines, transport::ApiRequest};
use crate::{
    base::retry::{self, Retry},
    jobs::JobStatus,
    node::JobProgress,
};

impl Client {
    /// Waits without a time limit until a job has ended, and reports its progress every second.
    #[doc(hidden)]
    pub async fn wait_for_job(
        &self,
        id: &str,
        mut on_progress: impl FnMut(JobProgress),
    ) -> Result<JobStatus, ClientError> {
        let client = self.clone().with_timeout(None);
        let query = [("id", id), ("wait_ms", "1000")];
        let mut retry = Retry::new(retry::SERVICE);

        loop {
            match client
                .get_json::<JobStatus>("/api/v1/jobs/status", &query)
                .await
            {
                Ok(job) if job.state.has_ended() => return Ok(job),
                Ok(job) => {
                    retry.reset();
                    on_progress(JobProgress {
                        waiting: job.waiting,
                        ..JobProgress::of(&job.stages).unwrap_or_default()
                    });
                }
                // The job outlives its leader, and so does the wait.
                Err(ClientError::Refused { kind, message })
                    if kind.is_transient() && !self.node_has_stopped() =>
                {
                    on_progress(JobProgress {
                        waiting: Some(message),
                        ..JobProgress::default()
                    });
                    retry.wait().await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Streams the output of a job's tasks; with `failed`, only that of failed ones.
    #[doc(hidden)]
    pub async fn job_logs(
        &self,
        id: &str,
        follow: bool,
        failed: bool,
    ) -> Result<Lines, ClientError> {
        let request = ApiRequest::get("/api/v1/jobs/logs")
            .with("id", id)
            .with("follow", follow)
            .with("failed", failed);
        Ok(self.send(request).await?.lines())
    }
}
