//! `/api/v2/tasks/stream`: the [calls](super::task_calls) of one request, for clients without a
//! WebSocket.

use axum::{body::Body, extract::State, response::Response};
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use ipfs_kit_node::Node;

use super::{
    Json,
    task_batches::{BatchTask, MAX_TASKS},
    task_calls::{Calls, Submission, SubmitOptions},
};
use crate::http::{
    Caller, HttpError,
    params::Params,
    reply::{self, StreamType},
};

/// Tasks to submit and to follow: 1 to 1,000 in all.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StreamOrder {
    /// The tasks to submit.
    pub tasks: Vec<BatchTask>,
    /// The IDs of earlier tasks, whose ends are reported.
    pub follow: Vec<String>,
    /// Reports the ends of `tasks` too.
    pub wait: bool,
    /// Sends the tasks to a master instead of publishing them.
    pub direct: bool,
    /// Time limit for accepting the tasks, in milliseconds; also sets their deadline, which is 1 to
    /// 24 hours.
    pub timeout_ms: Option<u64>,
}

pub(super) async fn open(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
    Json(order): Json<StreamOrder>,
) -> Result<Response<Body>, HttpError> {
    let submitted = order.tasks.len();
    let count = submitted + order.follow.len();
    if !(1..=MAX_TASKS).contains(&count) {
        return Err(HttpError::invalid(format!(
            "invalid request: expected 1 to {MAX_TASKS} entries in `tasks` and `follow`, got {count}"
        )));
    }

    let options = SubmitOptions {
        wait: order.wait,
        direct: order.direct,
        timeout_ms: order.timeout_ms,
    };
    let tasks = order.tasks.into_iter().enumerate().collect();
    let submission = Submission::begin(node.clone(), caller.clone(), tasks, options).await?;

    let mut calls = Calls::new(node.clone(), caller);
    (0..submitted).for_each(|index| calls.expect(index));
    calls.submit(submission);
    for (index, id) in (submitted..).zip(order.follow) {
        calls.follow(index, id);
    }

    // The lines are made whether or not the client reads them. Each task has at most two.
    let (sender, mut receiver) = mpsc::channel(2 * MAX_TASKS);
    node.tasks().spawn("stream of tasks", async move {
        while calls.count() > 0 {
            tokio::select! {
                biased;
                () = sender.closed() => return,
                lines = calls.next(true) => drop(sender.try_send(lines)),
            }
        }
    });

    let lines = stream::poll_fn(move |context| receiver.poll_recv(context)).flat_map(stream::iter);
    let bytes = reply::json_lines(lines.map(Ok)).boxed();
    let bytes = reply::with_keep_alive(bytes).boxed();
    reply::stream(StreamType::Lines, params.trailers, bytes).await
}
