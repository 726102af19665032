//! The job requests that members send to the leader. They are encoded as JSON, which programs can
//! also send over pubsub.

use futures::FutureExt;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use ipfs_kit_base::{HasKind, Kind, random, retry::is_transient};
use ipfs_kit_cluster::{ClusterError, TaskId};
use ipfs_kit_member::Cluster;

use super::{
    Error, Job, JobState, JobStatus, Jobs, from_json,
    reuse::{Cached, Key},
    to_json,
};

/// The longest wait of one call, in milliseconds.
const MAX_WAIT_MS: u32 = 20_000;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Submits a job, and waits while it is pending. The job's ID derives from the caller and
    /// `key`, so the request is idempotent.
    Submit {
        key: String,
        job: Box<Job>,
        wait_ms: Option<u32>,
        /// The name of the caller's API token, if the token may not pin.
        #[serde(skip_serializing_if = "Option::is_none")]
        token: Option<String>,
        /// The name of each stage's script.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        scripts: Vec<Option<String>>,
    },
    /// Returns a job's status, after waiting up to `wait_ms` for the job to end.
    Status {
        id: String,
        wait_ms: Option<u32>,
    },
    List {
        state: Option<JobState>,
        after: Option<String>,
        limit: Option<usize>,
    },
    Tasks {
        id: String,
        state: Option<JobState>,
        after: Option<u64>,
        limit: Option<usize>,
    },
    /// Returns the log tails of a few tasks, for callers that cannot read a stream.
    Logs {
        id: String,
        state: Option<JobState>,
        after: Option<u64>,
    },
    Cancel {
        id: String,
    },
    Retry {
        id: String,
    },
    /// A retry that discards the checkpoint. `token` is as in `Submit`.
    Restart {
        id: String,
        token: Option<String>,
    },
    #[serde(rename = "rm")]
    Remove {
        id: String,
        token: Option<String>,
    },
    /// Reads the cache of results.
    LookUp(Vec<Key>),
    /// Caches the results of completed tasks.
    Remember(Vec<TaskId>),
    /// Caches the results of chunks that shared a task. Only masters may send this, and not over
    /// pubsub.
    RememberJoined(Vec<Cached>),
}

impl Request {
    /// The ID of the existing job that the request is about.
    pub(super) fn job(&self) -> Option<&str> {
        match self {
            Request::Status { id, .. }
            | Request::Tasks { id, .. }
            | Request::Logs { id, .. }
            | Request::Cancel { id }
            | Request::Retry { id }
            | Request::Restart { id, .. }
            | Request::Remove { id, .. } => Some(id),
            _ => None,
        }
    }

    /// How long the leader may take in addition to the usual call timeout.
    pub(super) fn wait_ms(&self) -> u32 {
        match self {
            Request::Submit { wait_ms, .. } | Request::Status { wait_ms, .. } => {
                wait_ms.unwrap_or(0).min(MAX_WAIT_MS)
            }
            // The leader may have to fetch a checkpoint.
            Request::Tasks { .. } | Request::Logs { .. } => MAX_WAIT_MS / 4,
            _ => 0,
        }
    }
}

/// The leader's response. Its errors are final, unlike transport errors.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Response {
    Ok(serde_json::Value),
    Error { kind: Kind, message: String },
}

impl From<Error> for Response {
    fn from(error: Error) -> Self {
        Response::Error {
            kind: error.kind(),
            message: error.to_string(),
        }
    }
}

impl Jobs {
    /// Answers a request about a foreground job here, and sends any other to the leader.
    pub async fn call<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        let value = match self.answer_here(&request).boxed().await {
            Some(answer) => answer?,
            None => self.call_leader(request).boxed().await?,
        };
        serde_json::from_value(value).map_err(|error| Error::refused(Kind::Bug, error.to_string()))
    }

    async fn call_leader(&self, request: Request) -> Result<serde_json::Value, Error> {
        let membership = self.cluster().and_then(Cluster::check_member);
        if let (Some(id), Err(ClusterError::NotMember)) = (request.job(), membership) {
            return Err(Error::unknown_job(id));
        }

        let calling = self
            .cluster()?
            .call_jobs(to_json(&request), request.wait_ms());
        match from_json(calling.boxed().await?)? {
            Response::Ok(value) => Ok(value),
            Response::Error { kind, message } => Err(Error::refused(kind, message)),
        }
    }

    /// Submits a detached job, and returns once the job no longer needs this node.
    pub async fn submit(
        &self,
        mut job: Job,
        key: Option<String>,
        token: Option<String>,
    ) -> Result<JobStatus, Error> {
        job.expand_programs()?;
        job.check().await?;
        self.cluster()?.check_member()?;

        // Blocks that this node fetches for the job belong to the cluster, and must be reclaimable
        // once the job is removed.
        let jobs = self.for_cluster();
        let inputs = jobs.resolve_with_scripts(&mut job).await?;
        let _inputs = self.content.hold_all(&inputs).await?;
        jobs.check_push(&job).await?;

        for cid in inputs {
            // Fail now if no peer has the content, rather than leave the job waiting.
            jobs.link("", cid).await?;
            self.content.announce(&cid).await;
        }

        let key = key.unwrap_or_else(|| data_encoding::HEXLOWER.encode(&random::bytes::<16>()));
        let mut scripts = job.scripts.clone();
        while scripts.pop_if(|script| script.is_none()).is_some() {}
        let request = |wait_ms| Request::Submit {
            key: key.clone(),
            job: Box::new(job.clone()),
            wait_ms,
            token: token.clone(),
            scripts: scripts.clone(),
        };

        let mut status: JobStatus = self.call(request(None)).await?;
        while status.state == JobState::Pending {
            status = match self.call(request(Some(MAX_WAIT_MS))).await {
                Ok(status) => status,
                Err(error) if is_transient(&error) => {
                    let id = &status.id;
                    let message = format!("{error}; job {id} needs this node while it is pending");
                    return Err(Error::refused(error.kind(), message));
                }
                Err(error) => return Err(error),
            };
        }
        Ok(status)
    }
}
