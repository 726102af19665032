//! `/api/v1/jobs`: runs a job and reports its progress.

use std::time::Duration;

use axum::{body::Body, extract::State, response::Response};
use futures::{FutureExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use super::Json;
use crate::{
    base::Kind,
    http::{HttpError, params::Params, reply},
    node::{Job, JobOutput, JobProgress, Node},
};

/// The interval of progress lines.
const PROGRESS: Duration = Duration::from_millis(500);

/// A line of the reply.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobEvent {
    /// The job runs.
    Progress(JobProgress),
    /// The last line.
    Done(JobOutput),
}

/// Runs a job for as long as the request lasts.
pub async fn run(State(node): State<Node>, params: Params, Json(job): Json<Job>) -> Result<Response<Body>, HttpError> {
    let ((progress, latest), (mut done, output)) = (watch::channel(JobProgress::default()), oneshot::channel());
    // A task of its own, so that a caller that reads slowly does not hold the job up.
    node.tasks().clone().spawn("job", async move {
        tokio::select! {
            ended = node.run_job(&job, &progress).boxed() => drop(done.send(ended)),
            () = done.closed() => {}
        }
    });
    let events = stream::unfold(Some((output, latest)), |running| async move {
        let (mut output, latest) = running?;
        let last = match tokio::time::timeout(PROGRESS, &mut output).await {
            Ok(Ok(ended)) => ended.map(JobEvent::Done).map_err(HttpError::from),
            Ok(Err(_)) => Err(HttpError::new(Kind::Offline, "the node is stopping")),
            Err(_) => {
                let progress = latest.borrow().clone();
                return Some((Ok(JobEvent::Progress(progress)), Some((output, latest))));
            }
        };
        Some((last, None))
    });
    reply::lines(params.trailers, events).await
}
