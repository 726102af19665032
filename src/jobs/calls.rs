//! The calls of members to the leader about jobs. They are JSON, which programs also send over
//! pubsub.

use futures::FutureExt;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Error, Job, JobState, JobStatus, Jobs, from_json,
    reuse::{Cached, Key},
    run::is_transient,
    to_json,
};
use crate::{
    base::{HasKind, Kind, random},
    cluster::TaskId,
};

/// The longest wait of one call, in milliseconds.
const MAX_WAIT_MS: u32 = 20_000;
/// How the answer of an earlier release to a request or a field that it does not know begins.
const UNKNOWN_TO_LEADER: &str = "unexpected JSON: unknown ";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Request {
    /// The job's ID derives from the caller and `key`, so a repetition is the same job. Waits while
    /// the job is pending.
    Submit {
        key: String,
        job: Box<Job>,
        wait_ms: Option<u32>,
        /// The name of the caller's API token, if that may not pin.
        #[serde(skip_serializing_if = "Option::is_none")]
        token: Option<String>,
    },
    /// Waits for the job's end.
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
    /// The ends of the logs of a few tasks, for callers that cannot read a stream.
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
    /// Puts the results of completed tasks into it.
    Remember(Vec<TaskId>),
    /// Puts the results of chunks that have shared a task into it. Only masters may, and not over
    /// pubsub.
    RememberJoined(Vec<Cached>),
}

impl Request {
    /// How long the leader may take, beyond the usual.
    pub(super) fn wait_ms(&self) -> u32 {
        match self {
            Request::Submit { wait_ms, .. } | Request::Status { wait_ms, .. } => {
                wait_ms.unwrap_or(0).min(MAX_WAIT_MS)
            }
            // It may have to fetch a checkpoint.
            Request::Tasks { .. } | Request::Logs { .. } => MAX_WAIT_MS / 4,
            _ => 0,
        }
    }
}

/// The leader's answer. Its errors are final, unlike those of the call.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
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
    /// Calls the leader.
    pub async fn call<T: DeserializeOwned>(&self, mut request: Request) -> Result<T, Error> {
        let response = loop {
            let response = from_json(
                self.cluster()?
                    .call_jobs(to_json(&request), request.wait_ms())
                    .boxed()
                    .await?,
            )?;
            if !matches!(&response, Response::Error { message, .. } if message.starts_with(UNKNOWN_TO_LEADER))
            {
                break response;
            }

            match &mut request {
                // That leader has no quotas.
                Request::Submit { token, .. } if token.is_some() => *token = None,
                _ => {
                    return Err(Error::refused(
                        Kind::Conflict,
                        "the leader runs an earlier release; upgrade it first",
                    ));
                }
            }
        };

        match response {
            Response::Ok(value) => serde_json::from_value(value)
                .map_err(|error| Error::refused(Kind::Bug, error.to_string())),
            Response::Error { kind, message } => Err(Error::refused(kind, message)),
        }
    }

    /// Hands a job to the cluster; returns when it no longer needs this node.
    pub async fn submit(
        &self,
        mut job: Job,
        key: Option<String>,
        token: Option<String>,
    ) -> Result<JobStatus, Error> {
        job.expand_programs()?;
        job.check()?;
        self.cluster()?.check_member()?;

        // What this node fetches for the job is the cluster's, and must not keep its copies after
        // the job's removal.
        let jobs = self.for_cluster();
        let inputs = jobs.resolve_inputs(&mut job).await?;
        let _inputs = self.content.hold_all(&inputs).await?;
        jobs.check_push(&job).await?;
        for cid in inputs {
            // Content that no peer has is an error now, and not a job that waits.
            jobs.link("", cid).await?;
            self.content.announce(&cid).await;
        }
        let key = key.unwrap_or_else(|| data_encoding::HEXLOWER.encode(&random::bytes::<16>()));
        let request = |wait_ms| Request::Submit {
            key: key.clone(),
            job: Box::new(job.clone()),
            wait_ms,
            token: token.clone(),
        };
        let mut status: JobStatus = self.call(request(None)).await?;
        while status.state == JobState::Pending {
            status =
                self.call(request(Some(MAX_WAIT_MS)))
                    .await
                    .map_err(|error| match is_transient(&error) {
                        true => Error::refused(
                            error.kind(),
                            format!(
                                "{error}; job {} needs this node while it is pending",
                                status.id
                            ),
                        ),
                        false => error,
                    })?;
        }
        Ok(status)
    }
}
