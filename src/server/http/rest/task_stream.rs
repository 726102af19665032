//! `/api/v2/tasks/stream`: submits and follows many tasks in one request. Its reply has a line for
//! each acceptance and each end, as it happens, so that no task waits for another.

use std::time::Duration;

use axum::{body::Body, extract::State, response::Response};
use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, FuturesUnordered},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use ipfs_kit_base::Kind;
use ipfs_kit_cluster::{ClusterError, TaskId, Via};
use ipfs_kit_member::{
    Cluster,
    batches::{Accepted, Order, OrderOptions},
};
use ipfs_kit_node::Node;

use super::{
    Json,
    task_batches::{self, BatchTask, MAX_TASKS},
    tasks::{self, PeerNames, RECEIPT_TIMEOUT, TaskReply, TaskReport},
};
use crate::http::{
    Caller, HttpError,
    params::Params,
    reply::{self, StreamType},
};

/// With `wait`, a task that ends within this time gets no line for its acceptance.
const FIRST_WAIT: Duration = Duration::from_secs(1);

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

/// What has happened to one task. It has one of `accepted`, `ended` and `error`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct StreamLine {
    /// The task's position in `tasks`, from 0. Those of `follow` continue the count.
    pub index: usize,
    /// The task, which a master has accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<TaskReply>,
    /// The task, which has completed or ended otherwise. Only those of `follow` have all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<TaskReport>,
    /// Why nothing more is reported about the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<StreamError>,
}

/// The error that a request for this task alone would get.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct StreamError {
    /// Its kind, such as `denied`. After `timeout` or `offline`, the task may have been accepted.
    #[schemars(with = "String")]
    pub kind: Kind,
    /// What has failed, and why.
    pub message: String,
}

impl StreamLine {
    fn accepted(index: usize, task: TaskReply) -> Self {
        StreamLine {
            index,
            accepted: Some(task),
            ..StreamLine::default()
        }
    }

    fn ended(index: usize, task: TaskReport) -> Self {
        StreamLine {
            index,
            ended: Some(task),
            ..StreamLine::default()
        }
    }

    fn failed(index: usize, error: HttpError) -> Self {
        let HttpError { kind, message, .. } = error;
        StreamLine {
            index,
            error: Some(StreamError { kind, message }),
            ..StreamLine::default()
        }
    }
}

pub(super) async fn open(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
    Json(mut order): Json<StreamOrder>,
) -> Result<Response<Body>, HttpError> {
    let count = order.tasks.len() + order.follow.len();
    if !(1..=MAX_TASKS).contains(&count) {
        return Err(HttpError::invalid(format!(
            "invalid request: expected 1 to {MAX_TASKS} entries in `tasks` and `follow`, got {count}"
        )));
    }

    // The tasks may be those of unrelated callers of an SDK, so an invalid one fails alone.
    let mut invalid = Vec::new();
    let mut valid = Vec::new();
    let mut new = Vec::new();
    for (index, task) in order.tasks.iter_mut().enumerate() {
        let input = task.input.iter_mut().collect();
        let resolved = super::task_scopes::resolve_inputs(&node, &caller, input).await;
        match resolved.and_then(|()| task_batches::validate(&node, &caller, task)) {
            Ok(task) => {
                valid.push(Submitted {
                    index,
                    kind: task.kind.clone(),
                    input: task.input.map(|cid| cid.to_string()),
                });
                new.push(task);
            }
            Err(error) => invalid.push(StreamLine::failed(index, error)),
        }
    }

    let cluster = &node.online()?.cluster;
    let options = OrderOptions {
        via: if order.direct {
            Via::Direct
        } else {
            Via::Gossip
        },
        timeout: order
            .timeout_ms
            .map_or(RECEIPT_TIMEOUT, Duration::from_millis),
        wait: order.wait.then_some(FIRST_WAIT),
        needs_receipts: false,
        waits_for_room: true,
    };
    let reporter = Reporter {
        turns: wait_for_turns(&node, new.len(), options.timeout).await?,
        order: cluster.order(new, options).await?,
        cluster: cluster.clone(),
        tasks: valid,
        reports_ends: order.wait,
        names: PeerNames::default(),
        later: FuturesUnordered::new(),
    };
    for (index, id) in (order.tasks.len()..).zip(order.follow) {
        let line = follow(node.clone(), caller.clone(), id).map(move |ended| match ended {
            Ok(task) => StreamLine::ended(index, task),
            Err(error) => StreamLine::failed(index, error),
        });
        reporter.later.push(line.boxed());
    }

    // The lines are made whether or not the client reads them. A line is small, but the work for it
    // takes kilobytes, and turns that other requests wait for. Each task has at most two.
    let (sender, mut receiver) = mpsc::channel(2 * MAX_TASKS);
    node.tasks().spawn("stream of tasks", async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            () = reporter.report(&sender) => {}
        }
    });

    let made = stream::poll_fn(move |context| receiver.poll_recv(context));
    let lines = stream::iter([invalid]).chain(made).flat_map(stream::iter);
    let bytes = reply::json_lines(lines.map(Ok)).boxed();
    let bytes = reply::with_keep_alive(bytes).boxed();
    reply::stream(StreamType::Lines, params.trailers, bytes).await
}

/// Waits until `count` more tasks may be submitted, so that many streams do not add up in memory.
async fn wait_for_turns(
    node: &Node,
    count: usize,
    limit: Duration,
) -> Result<OwnedSemaphorePermit, HttpError> {
    let turns = node.submission_turns().acquire_many_owned(count as u32);
    match tokio::time::timeout(limit, turns).await {
        Ok(Ok(turns)) => Ok(turns),
        _ => Err(HttpError::new(
            Kind::Busy,
            "this node is submitting too many tasks; try again later",
        )),
    }
}

/// A valid task of `tasks`.
struct Submitted {
    index: usize,
    /// Receipts have neither the kind nor the input.
    kind: String,
    input: Option<String>,
}

/// Makes the lines of a request.
struct Reporter {
    cluster: Cluster,
    order: Order,
    /// The tasks of `order`.
    tasks: Vec<Submitted>,
    /// One for each of them that has had no line yet.
    turns: OwnedSemaphorePermit,
    reports_ends: bool,
    names: PeerNames,
    /// The ends of the tasks that take long, or are only followed.
    later: FuturesUnordered<BoxFuture<'static, StreamLine>>,
}

impl Reporter {
    async fn report(mut self, lines: &mpsc::Sender<Vec<StreamLine>>) {
        loop {
            let next = tokio::select! {
                Some(settled) = self.order.next() => {
                    drop(self.turns.split(settled.len()));
                    let line = |(number, result)| self.first_line(number, result);
                    settled.into_iter().map(line).collect()
                }
                Some(line) = self.later.next() => vec![line],
                else => return,
            };
            let _ = lines.try_send(next);
        }
    }

    fn first_line(&mut self, number: usize, result: Result<Accepted, ClusterError>) -> StreamLine {
        let Submitted { index, kind, input } = &mut self.tasks[number];
        let index = *index;
        let accepted = match result {
            Ok(accepted) => accepted,
            Err(error) => return StreamLine::failed(index, error.into()),
        };

        let task = TaskReply {
            kind: Some(std::mem::take(kind)),
            input: input.take(),
            ..tasks::accepted_reply(accepted, &mut self.names)
        };
        if task.outcome_index.is_some() {
            return StreamLine::ended(index, task.into());
        }

        if self.reports_ends {
            let end = end_of(self.cluster.clone(), self.order.ids()[number], task.clone());
            self.later.push(Box::pin(end.map(move |ended| match ended {
                Ok(task) => StreamLine::ended(index, task.into()),
                Err(error) => StreamLine::failed(index, error.into()),
            })));
        }
        StreamLine::accepted(index, task)
    }
}

async fn end_of(
    cluster: Cluster,
    id: TaskId,
    accepted: TaskReply,
) -> Result<TaskReply, ClusterError> {
    let outcome = cluster.follow_outcome(id).await?;
    Ok(TaskReply {
        kind: accepted.kind,
        input: accepted.input,
        accepted_index: accepted.accepted_index,
        accepted_by: accepted.accepted_by,
        ..tasks::receipt_reply(&outcome)
    })
}

/// Waits for the end of an earlier task, and returns its record.
async fn follow(node: Node, caller: Caller, id: String) -> Result<TaskReport, HttpError> {
    let id = tasks::parse_id(&id)?;
    let cluster = &node.online()?.cluster;
    let outcome = cluster.follow_outcome(id).await?;
    let record = cluster.ended_task(id).await?;
    tasks::hint_result(&node, &record);

    let mut report = super::task_scopes::owners::report(&node, &caller, record);
    report.task.outcome_by = Some(outcome.certificate.peer.to_string());
    Ok(report)
}
