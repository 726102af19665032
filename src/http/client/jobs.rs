//! Calls for detached jobs.

use super::{Client, ClientError, Lines, transport::ApiRequest};

impl Client {
    /// Streams the output of a job's tasks; with `failed`, only that of failed ones.
    pub(crate) async fn job_logs(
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
