//! `/api/v2/tasks`: submits, lists, follows and cancels tasks, and reads their results.

mod model;
mod reports;

use std::time::Duration;

use axum::{body::Body, extract::State, response::Response};
use futures::TryStreamExt;

use ipfs_kit_base::{HasKind, Kind, cid};
use ipfs_kit_cluster::{
    FailedAttempt, Fence, MemberFit, TaskExplanation, TaskId, TaskOutput, TaskRecord, TaskState,
    Via,
};
use ipfs_kit_member::batches::{NewTask, OrderOptions};
use ipfs_kit_node::Node;

pub use model::{
    ExplainReply, FailureReply, FitReply, OutputReply, TaskIdRequest, TaskOrder, TaskPage,
    TaskReply, TaskReport, TaskRequest, TasksReply,
};
pub(super) use reports::{PeerNames, accepted_report, receipt_report};

use super::{Json, invalid_cursor, task_scopes::owners};
use crate::http::{
    Caller, HttpError,
    params::Params,
    reply::{self, StreamType},
};

/// Default time limit for a receipt.
pub(super) const RECEIPT_TIMEOUT: Duration = Duration::from_secs(60);

type Reply = Result<axum::Json<TaskReport>, HttpError>;

/// How a request with the key `direct` submits.
pub(super) fn via(is_direct: bool) -> Via {
    if is_direct { Via::Direct } else { Via::Gossip }
}

/// Submits a task; replies when the accepted receipt arrives, or with `wait_ms` when the task has
/// ended.
pub(super) async fn submit(node: Node, request: TaskOrder) -> Reply {
    if request.kind.is_empty() {
        return Err(HttpError::invalid("missing field `kind`: the kind of task"));
    }

    let input = request.input.as_deref().map(cid::parse).transpose()?;
    let limit = request
        .timeout_ms
        .map_or(RECEIPT_TIMEOUT, Duration::from_millis);

    let cluster = &node.online()?.cluster;
    if let Some(wait) = request.wait_ms.map(Duration::from_millis) {
        let record = cluster.submit_and_wait(
            request.priority,
            &request.kind,
            input,
            request.params,
            limit,
            wait,
        );
        return Ok(axum::Json(record.await?.into()));
    }

    let new = NewTask {
        kind: request.kind.clone(),
        input,
        params: request.params,
        priority: request.priority,
    };
    let order = cluster
        .order(vec![new], OrderOptions::new(via(request.direct), limit))
        .await?;
    let (_, accepted) = order.finish().await.remove(0);

    let mut report = accepted_report(accepted?, &mut PeerNames::default());
    report.task.kind = Some(request.kind);
    report.task.input = input.map(|c| c.to_string());
    Ok(axum::Json(report))
}

/// Runs a task on this node alone; replies when it has ended.
pub async fn run(State(node): State<Node>, Json(request): Json<TaskOrder>) -> Reply {
    let TaskOrder {
        kind,
        input,
        params,
        ..
    } = request;
    let parsed = input.as_deref().map(cid::parse).transpose()?;
    node.online()?;

    let outcome = node.run_task(kind.clone(), parsed, params).await;

    let mut reply = TaskReply {
        kind: Some(kind),
        input,
        worker: Some(node.peer_id().to_string()),
        ..TaskReply::default()
    };
    let mut value = None;
    match outcome {
        Ok(output) => {
            value = output.value;
            reply.state = TaskState::Completed.to_string();
            reply.result = output.cid.map(|cid| cid.to_string());
        }
        Err(error) => {
            reply.state = TaskState::Failed.to_string();
            reply.error = Some(error.to_string());
        }
    }
    Ok(axum::Json(TaskReport {
        value,
        ..reply.into()
    }))
}

/// Waits for a task's outcome receipt.
pub(super) async fn wait(State(node): State<Node>, caller: Caller, params: Params) -> Reply {
    let id = id(&params)?;
    let limit = params.timeout()?.unwrap_or(RECEIPT_TIMEOUT);
    let cluster = &node.online()?.cluster;

    let record = owners::record_to_check(&node, &caller, id).await?;
    let may_read = record.is_none_or(|record| owners::may_read(&node, &caller, &record.spec));

    match cluster.wait_outcome(id, limit).await {
        Ok(receipt) if may_read => Ok(axum::Json(receipt_report(&receipt))),
        Ok(_) => {
            let record = cluster.ended_task(id).await?;
            Ok(axum::Json(owners::report(&node, &caller, record)))
        }
        Err(error) => {
            let waits = if error.kind() == Kind::Timeout && may_read {
                cluster.task_waits(id).await?
            } else {
                None
            };
            let why = waits.map(|why| format!(": {why}")).unwrap_or_default();
            Err(HttpError::new(error.kind(), format!("{error}{why}")))
        }
    }
}

/// The state of a task in the masters' log; with `after` once it has changed.
pub(super) async fn status(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
) -> Result<axum::Json<TaskReport>, HttpError> {
    let cluster = &node.online()?.cluster;
    let id = id(&params)?;
    let record = match params.number("after")? {
        None => cluster.task(id).await?,
        Some(after) => {
            cluster
                .task_change(id, after, wait_timeout(&params)?)
                .await?
        }
    };

    hint_result(&node, &record);
    // The program of a task that was cancelled or has timed out may still be stopping.
    let may_wait = !matches!(record.state, TaskState::Completed | TaskState::Failed);
    let waiting = if may_wait && owners::may_read(&node, &caller, &record.spec) {
        cluster.task_waits(record.id).await?
    } else {
        None
    };
    Ok(axum::Json(TaskReport {
        waiting,
        ..owners::report(&node, &caller, record)
    }))
}

/// Makes a fetch of the task's result ask its worker first, and no outsider.
pub(super) fn hint_result(node: &Node, task: &TaskRecord) {
    if let (Some(result), Some(worker)) = (&task.result, task.worker) {
        node.content().withhold(result);
        node.content().hint(result, worker);
    }
}

/// A page of the tasks in one state, in several or in all.
pub(super) async fn page(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
) -> Result<axum::Json<TaskPage>, HttpError> {
    let report = |record| owners::report(&node, &caller, record);
    if let Some(worker) = params.text("worker") {
        let tasks = of_worker(&node, worker, &params).await?;
        return Ok(axum::Json(TaskPage {
            tasks: tasks.into_iter().map(report).collect(),
            next: None,
        }));
    }

    let mut states = states_to_list(params.text("state"))?;
    let mut after = None;

    // A cursor is `STATE/ACCEPTED_INDEX/TASK`. The states before its own are already listed.
    if let Some(cursor) = params.text("after") {
        let [state, accepted_index, task] = cursor.split('/').collect::<Vec<_>>()[..] else {
            return Err(invalid_cursor());
        };
        let position = states.iter().position(|other| other.as_str() == state);
        states.drain(..position.ok_or_else(invalid_cursor)?);

        let accepted_index = accepted_index.parse().map_err(|_| invalid_cursor())?;
        let task = task.parse().map_err(|_| invalid_cursor())?;
        after = Some((accepted_index, task));
    }

    for state in states {
        let page = node.online()?.cluster.tasks(state, after.take()).await?;
        if let Some(last) = page.last() {
            let next = Some(format!("{state}/{}/{}", last.accepted_index, last.id));
            return Ok(axum::Json(TaskPage {
                tasks: page.into_iter().map(report).collect(),
                next,
            }));
        }
    }

    Ok(axum::Json(TaskPage {
        tasks: Vec::new(),
        next: None,
    }))
}

async fn of_worker(
    node: &Node,
    worker: &str,
    params: &Params,
) -> Result<Vec<TaskRecord>, HttpError> {
    if params.text("state").or(params.text("after")).is_some() {
        return Err(HttpError::invalid(
            "`worker` cannot be used with `state` or `after`",
        ));
    }
    let worker = ipfs_kit_base::id_text::decode(worker)
        .map_err(|_| HttpError::invalid("invalid `worker`: expected a peer ID"))?;

    Ok(Box::pin(super::member_tasks::of(&node.online()?.cluster, worker)).await?)
}

/// The states that the parameter `state` selects, in the order in which they are listed.
fn states_to_list(filter: Option<&str>) -> Result<Vec<TaskState>, HttpError> {
    let mut all = TaskState::ALL.into_iter();
    match filter {
        None => Ok(all.filter(|state| !state.is_final()).collect()),
        Some("all") => Ok(all.collect()),
        // A task stays assigned while it runs.
        Some("running") => Ok(vec![TaskState::Assigned, TaskState::Running]),
        Some(text) => match all.find(|state| state.as_str() == text) {
            Some(state) => Ok(vec![state]),
            None => Err(HttpError::invalid(format!(
                "invalid state `{text}`: expected a task state or `all`"
            ))),
        },
    }
}

/// Cancels a task.
pub(super) async fn cancel(
    State(node): State<Node>,
    caller: Caller,
    Json(request): Json<TaskIdRequest>,
) -> Result<axum::Json<TaskReport>, HttpError> {
    let id = parse_id(&request.id)?;
    owners::check_cancel(&node, &caller, id).await?;

    let record = node.online()?.cluster.cancel_task(id).await?;
    Ok(axum::Json(owners::report(&node, &caller, record)))
}

/// Submits the work of an ended task again.
pub async fn retry(
    State(node): State<Node>,
    params: Params,
    Json(request): Json<TaskIdRequest>,
) -> Result<axum::Json<TaskReport>, HttpError> {
    let limit = params
        .timeout()?
        .filter(|limit| *limit != Duration::MAX)
        .unwrap_or(RECEIPT_TIMEOUT);
    let submitted = node
        .online()?
        .cluster
        .retry_task(parse_id(&request.id)?, limit)
        .await?;
    Ok(axum::Json(receipt_report(&submitted.accepted)))
}

/// Explains why a task runs on its worker, or why it is not running.
pub(super) async fn explain(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
) -> Result<axum::Json<ExplainReply>, HttpError> {
    let id = id(&params)?;
    if let Some(record) = owners::record_to_check(&node, &caller, id).await? {
        owners::check(&node, &caller, &record.spec)?;
    }

    let TaskExplanation {
        state,
        reason,
        members,
        failures,
    } = node.online()?.cluster.explain_task(id).await?;

    let fit = |fit: MemberFit| FitReply {
        peer: fit.peer.to_string(),
        role: fit.role,
        note: fit.note,
    };
    let members = members.into_iter().map(fit).collect();
    let failure = |attempt: FailedAttempt| FailureReply {
        worker: attempt.worker.to_string(),
        assigned_ms: attempt.assigned_ms,
        ended_ms: attempt.ended_ms,
        error: attempt.error,
    };
    let failures = failures.into_iter().map(failure).collect();

    Ok(axum::Json(ExplainReply {
        id: id.to_string(),
        state: state.to_string(),
        reason,
        members,
        failures,
    }))
}

/// The log of a task's last attempt.
pub async fn output(
    State(node): State<Node>,
    params: Params,
) -> Result<axum::Json<OutputReply>, HttpError> {
    let id = id(&params)?;
    let offset = params.number("offset")?.unwrap_or(0);
    let invalid =
        || HttpError::invalid("invalid `attempt`: expected the `attempt` of an earlier reply");
    let read_fence = |text: &str| {
        let (epoch, index) = text.split_once('.')?;
        Some(Fence {
            epoch: epoch.parse().ok()?,
            index: index.parse().ok()?,
        })
    };
    let attempt = params
        .text("attempt")
        .map(|text| read_fence(text).ok_or_else(invalid))
        .transpose()?;

    let cluster = &node.online()?.cluster;
    let wait = wait_timeout(&params)?;
    let runner = &node.job_service()?.runner;
    let output = match runner.output_here(id, attempt, offset).await {
        Some(output) => output,
        None => cluster.task_output(id, attempt, offset, wait).await?,
    };

    let TaskOutput {
        fence,
        worker,
        offset,
        mut data,
        printed,
        running,
    } = output;

    // Hold back an incomplete UTF-8 sequence at the end if its remaining bytes may follow.
    let end = offset + data.len() as u64;
    let followed = running && !wait.is_zero();
    let incomplete = data
        .utf8_chunks()
        .last()
        .map_or(0, |last| last.invalid().len());
    if incomplete < data.len() && (end < printed || followed) {
        data.truncate(data.len() - incomplete);
    } else if incomplete > 0 && followed && end >= printed {
        // This call only waits for those bytes: the next request gets the whole character.
        cluster.task_output(id, fence, end, wait).await?;
        data.clear();
    }

    Ok(axum::Json(OutputReply {
        attempt: fence.map(|fence| fence.to_string()),
        worker: worker.map(|worker| worker.to_string()),
        text: String::from_utf8_lossy(&data).into_owned(),
        offset,
        next: offset + data.len() as u64,
        printed,
        running,
    }))
}

/// How long the reply may wait for a change (`wait_ms`).
fn wait_timeout(params: &Params) -> Result<Duration, HttpError> {
    Ok(Duration::from_millis(
        params.number("wait_ms")?.unwrap_or(0),
    ))
}

/// The bytes of a task's result, or else its value.
pub async fn result(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let task = node.online()?.cluster.task(id(&params)?).await?;
    if let (None, Some(value)) = (task.result, &task.value) {
        let json = futures::stream::iter([Ok(reply::line(value))]);
        return reply::stream(StreamType::Bytes, params.trailers, Box::pin(json)).await;
    }

    let missing = || {
        HttpError::new(
            Kind::NotFound,
            format!("task {} has no result: it is {}", task.id, task.state),
        )
    };
    let cid = task
        .result
        .filter(|_| task.state == TaskState::Completed)
        .ok_or_else(missing)?;

    hint_result(&node, &task);
    let content = node
        .content()
        .with_timeout(params.timeout()?.unwrap_or(RECEIPT_TIMEOUT));
    let bytes = Box::pin(content.cat(cid, None).map_err(HttpError::from));
    reply::stream(StreamType::Bytes, params.trailers, bytes).await
}

pub(super) fn id(params: &Params) -> Result<TaskId, HttpError> {
    parse_id(
        params
            .text("id")
            .ok_or_else(|| HttpError::invalid("missing parameter `id`: the task's ID"))?,
    )
}

pub(super) fn parse_id(text: &str) -> Result<TaskId, HttpError> {
    text.parse::<TaskId>()
        .map_err(|error| HttpError::invalid(error.to_string()))
}
