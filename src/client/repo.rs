//! Client calls for the repo: statistics, garbage collection and verification.

use std::time::Duration;

use ipfs_kit_server::http::model::repo::{RepoStat, RepoVersion};

use super::{Client, ClientError, Lines};
use crate::routes;

impl Client {
    /// Returns repo statistics; with `size_only` only sizes.
    pub async fn repo_stat(&self, size_only: bool) -> Result<RepoStat, ClientError> {
        self.send(routes::REPO_STAT.request().with("size-only", size_only))
            .await?
            .json()
            .await
    }

    /// Collects garbage: one [`ipfs_kit_server::http::model::repo::GcLine`] for each removed block, none when
    /// `silent`.
    pub async fn repo_gc(&self, stream_errors: bool, silent: bool) -> Result<Lines, ClientError> {
        let request = routes::REPO_GC
            .request()
            .with("stream-errors", stream_errors)
            .with("silent", silent);
        Ok(self.send(request).await?.lines())
    }

    /// Verifies all files of the repo: one [`ipfs_kit_server::http::model::repo::VerifyLine`] for each
    /// damaged block or file, and some for progress. Damaged blocks are removed with `drop`, or
    /// fetched again with `heal`, the time limit of each. Ends with an error when damage remains.
    pub async fn repo_verify(
        &self,
        drop: bool,
        heal: Option<Duration>,
    ) -> Result<Lines, ClientError> {
        let mut request = routes::REPO_VERIFY
            .request()
            .with("drop", drop)
            .with("heal", heal.is_some());
        if let Some(limit) = heal {
            request = request.with("heal-timeout", format!("{}ms", limit.as_millis()));
        }
        Ok(self.send(request).await?.lines())
    }

    /// The version of the repo's layout.
    pub async fn repo_version(&self) -> Result<String, ClientError> {
        Ok(self
            .send(routes::REPO_VERSION.request())
            .await?
            .json::<RepoVersion>()
            .await?
            .version)
    }
}
