//! `/api/v2/tasks`: submits, lists, follows and cancels tasks, and reads their results.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use axum::{body::Body, extract::State, response::Response};
use futures::TryStreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, Kind, PeerId, Role, cid};
use ipfs_kit_cluster::{
    FailedAttempt, Fence, MemberFit, Receipt, ReceiptBody, TaskExplanation, TaskId, TaskOutput,
    TaskRecord, TaskState, Via, model::handlers,
};
use ipfs_kit_member::batches::{Accepted, NewTask, OrderOptions};
use ipfs_kit_node::Node;

use super::{Json, invalid_cursor, task_scopes::owners};
use crate::http::{
    Caller, HttpError,
    params::Params,
    reply::{self, StreamType},
};

/// Default time limit for a receipt.
pub(super) const RECEIPT_TIMEOUT: Duration = Duration::from_secs(60);

/// The request body of `POST /api/v2/tasks`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskRequest {
    /// The kind of task.
    pub kind: String,
    /// CID of the input.
    #[serde(default)]
    pub input: Option<String>,
    /// Parameters of the task.
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// Sends the task to a master instead of publishing it.
    #[serde(default)]
    pub direct: bool,
    /// Time limit for the receipt, in milliseconds.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

/// The request body of `POST /api/v2/tasks` with all its fields; a superset of [`TaskRequest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskOrder {
    /// The kind of task.
    pub kind: String,
    /// CID of the input.
    pub input: Option<String>,
    /// Parameters of the task.
    pub params: BTreeMap<String, String>,
    /// Sends the task to a master instead of publishing it.
    pub direct: bool,
    /// Time limit for the receipt, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// Each priority level moves the task ten turns forward in the queue. Older nodes know only 0,
    /// which is omitted.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority: u8,
    /// How long the reply waits for the task's end, in milliseconds, at most 20,000. Implies
    /// `direct`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

fn is_zero(priority: &u8) -> bool {
    *priority == 0
}

/// A task; fields that are not known yet are null.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskReply {
    /// Task ID
    pub id: String,
    /// `pending`, `assigned`, `running`, `completed`, `failed`, `cancelled` or `timed_out`
    pub state: String,
    /// Kind of task
    pub kind: Option<String>,
    /// CID of the input
    pub input: Option<String>,
    /// Peer ID of the task's current or last worker
    pub worker: Option<String>,
    /// CID of the result
    pub result: Option<String>,
    /// Why the task failed
    pub error: Option<String>,
    /// How many times the task was assigned to a worker
    pub attempts: Option<u32>,
    /// Fencing token of the last attempt, `EPOCH.INDEX`; that of a later attempt is greater
    pub fence: Option<String>,
    /// Raft log index at which the task was accepted
    pub accepted_index: Option<u64>,
    /// Peer ID of the master that signed the acceptance receipt
    pub accepted_by: Option<String>,
    /// Raft log index of the task's outcome
    pub outcome_index: Option<u64>,
    /// Peer ID of the master that signed the outcome receipt
    pub outcome_by: Option<String>,
}

/// [`TaskReply`] with fields of later versions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskReport {
    /// The task.
    #[serde(flatten)]
    pub task: TaskReply,
    /// Why the task is not done yet, and which command helps; only `task status` asks for it
    #[serde(default)]
    pub waiting: Option<String>,
    /// Raft log index of the task's last change; null while only its receipt is known
    #[serde(default)]
    pub changed_index: Option<u64>,
    /// Time of the last change, in milliseconds since 1970
    #[serde(default)]
    pub changed_ms: Option<u64>,
    /// Time of acceptance, in milliseconds since 1970
    #[serde(default)]
    pub accepted_ms: Option<u64>,
    /// Deadline after which the task times out, in milliseconds since 1970
    #[serde(default)]
    pub expires_ms: Option<u64>,
    /// Peer ID of the node that submitted the task; null while only its receipt is known
    #[serde(default)]
    pub author: Option<String>,
    /// The task's requirements for a worker, such as `gpu` or `cores=4`
    #[serde(default)]
    pub needs: Vec<String>,
}

impl From<TaskReply> for TaskReport {
    fn from(task: TaskReply) -> Self {
        TaskReport {
            task,
            ..TaskReport::default()
        }
    }
}

impl From<TaskRecord> for TaskReport {
    fn from(record: TaskRecord) -> Self {
        TaskReport {
            waiting: None,
            changed_index: Some(record.changed_index),
            changed_ms: Some(record.changed_ms),
            accepted_ms: Some(record.accepted_ms),
            expires_ms: Some(record.spec.not_after_ms),
            author: Some(record.spec.author.to_string()),
            needs: handlers::own_needs(&record.spec.params),
            task: record_reply(record),
        }
    }
}

/// The request body of the routes that name a task.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskIdRequest {
    /// The task's id.
    pub id: String,
}

/// A page of tasks.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TasksReply {
    /// The tasks.
    pub tasks: Vec<TaskReply>,
    /// The cursor of the next page; null on the last.
    pub next: Option<String>,
}

/// A page of tasks, with their times and needs.
#[derive(Serialize, JsonSchema)]
pub struct TaskPage {
    /// The tasks.
    tasks: Vec<TaskReport>,
    /// The cursor of the next page; null on the last.
    next: Option<String>,
}

/// A chunk of the output of a task's last attempt.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OutputReply {
    /// The attempt's fencing token; none before the first attempt.
    pub attempt: Option<String>,
    /// Peer id of the attempt's worker.
    pub worker: Option<String>,
    /// The text; invalid UTF-8 is replaced.
    pub text: String,
    /// The offset of the text: greater than the requested one when the bytes between are no longer
    /// kept.
    #[serde(default)]
    pub offset: u64,
    /// The offset to request next.
    pub next: u64,
    /// How many bytes the attempt has printed by now.
    pub printed: u64,
    /// Whether the task has not ended, so that more may follow.
    pub running: bool,
}

/// Why a task runs on its worker, or why it is not running.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ExplainReply {
    /// Task ID
    pub id: String,
    /// The task's state, as in `task status`
    pub state: String,
    /// Why the task runs on its worker, or why it is not running
    pub reason: String,
    /// For a pending task: all members, and whether each can take it
    pub members: Vec<FitReply>,
    /// The failed attempts, oldest first
    #[serde(default)]
    pub failures: Vec<FailureReply>,
}

/// An attempt that failed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FailureReply {
    /// Peer ID of the member that ran the attempt
    pub worker: String,
    /// When the attempt was assigned, in milliseconds since 1970
    pub assigned_ms: u64,
    /// When the attempt ended, in milliseconds since 1970
    pub ended_ms: u64,
    /// Why the attempt failed
    pub error: String,
}

/// Whether a member can take a task.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FitReply {
    /// Peer ID of the member
    pub peer: String,
    /// `master` or `worker`
    #[schemars(with = "String")]
    pub role: Role,
    /// Whether the member can take the task, or why not
    pub note: String,
}

type Reply = Result<axum::Json<TaskReply>, HttpError>;

/// Submits a task; replies when the accepted receipt arrives, or with `wait_ms` when the task has
/// ended.
pub(super) async fn submit(node: Node, request: TaskOrder) -> Reply {
    if request.kind.is_empty() {
        return Err(HttpError::invalid("missing field `kind`: the kind of task"));
    }

    let input = request.input.as_deref().map(cid::parse).transpose()?;
    let via = if request.direct {
        Via::Direct
    } else {
        Via::Gossip
    };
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
        return Ok(axum::Json(record_reply(record.await?)));
    }

    let new = NewTask {
        kind: request.kind.clone(),
        input,
        params: request.params,
        priority: request.priority,
    };
    let order = cluster
        .order(vec![new], OrderOptions::new(via, limit))
        .await?;
    let (_, accepted) = order.finish().await.remove(0);

    let mut task = accepted_reply(accepted?, &mut PeerNames::default());
    task.kind = Some(request.kind);
    task.input = input.map(|c| c.to_string());
    Ok(axum::Json(task))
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
    match outcome {
        Ok(output) => {
            reply.state = TaskState::Completed.to_string();
            reply.result = output.cid.map(|cid| cid.to_string());
        }
        Err(error) => {
            reply.state = TaskState::Failed.to_string();
            reply.error = Some(error.to_string());
        }
    }
    Ok(axum::Json(reply))
}

/// Waits for a task's outcome receipt.
pub(super) async fn wait(State(node): State<Node>, caller: Caller, params: Params) -> Reply {
    let id = id(&params)?;
    let limit = params.timeout()?.unwrap_or(RECEIPT_TIMEOUT);
    let cluster = &node.online()?.cluster;

    let record = owners::record_to_check(&node, &caller, id).await?;
    let may_read = record.is_none_or(|record| owners::may_read(&node, &caller, &record.spec));

    match cluster.wait_outcome(id, limit).await {
        Ok(receipt) if may_read => Ok(axum::Json(receipt_reply(&receipt))),
        Ok(_) => {
            let record = cluster.ended_task(id).await?;
            Ok(axum::Json(owners::report(&node, &caller, record).task))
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
    Ok(axum::Json(receipt_reply(&submitted.accepted).into()))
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

/// The bytes of a task's result.
pub async fn result(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let task = node.online()?.cluster.task(id(&params)?).await?;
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

/// The texts of peer ids, which take long to make. The tasks of a reply name the same few.
#[derive(Default)]
pub(super) struct PeerNames(HashMap<PeerId, String>);

impl PeerNames {
    fn of(&mut self, peer: PeerId) -> String {
        let name = self.0.entry(peer).or_insert_with(|| peer.to_string());
        name.clone()
    }
}

pub(super) fn accepted_reply(accepted: Accepted, names: &mut PeerNames) -> TaskReply {
    let (accepted, outcome) = match accepted {
        Accepted::Record(record) => return named_record_reply(*record, names),
        Accepted::Receipts { accepted, outcome } => (accepted, outcome),
    };

    let latest = outcome.as_ref().unwrap_or(&accepted);
    let mut reply = body_reply(latest.body(), latest.signer(), names);
    if let ReceiptBody::Accepted { log_index, .. } = accepted.body() {
        reply.accepted_index = Some(*log_index);
        reply.accepted_by = Some(names.of(accepted.signer()));
    }
    reply
}

pub(super) fn receipt_reply(receipt: &Receipt) -> TaskReply {
    let signer = receipt.certificate.peer;
    body_reply(&receipt.body, signer, &mut PeerNames::default())
}

fn body_reply(body: &ReceiptBody, signer: PeerId, names: &mut PeerNames) -> TaskReply {
    let signer = Some(names.of(signer));
    match body {
        ReceiptBody::Accepted { task, log_index } => TaskReply {
            id: task.to_string(),
            state: TaskState::Pending.to_string(),
            accepted_index: Some(*log_index),
            accepted_by: signer,
            ..TaskReply::default()
        },
        ReceiptBody::Outcome {
            task,
            state,
            result,
            worker,
            error,
            log_index,
        } => TaskReply {
            id: task.to_string(),
            state: state.to_string(),
            worker: worker.map(|peer| names.of(peer)),
            result: result.map(|c| c.to_string()),
            error: error.clone(),
            outcome_index: Some(*log_index),
            outcome_by: signer,
            ..TaskReply::default()
        },
    }
}

fn record_reply(record: TaskRecord) -> TaskReply {
    named_record_reply(record, &mut PeerNames::default())
}

fn named_record_reply(record: TaskRecord, names: &mut PeerNames) -> TaskReply {
    TaskReply {
        id: record.id.to_string(),
        state: record.state.to_string(),
        kind: Some(record.spec.kind),
        input: record.spec.input.map(|c| c.to_string()),
        worker: record.worker.map(|peer| names.of(peer)),
        result: record.result.map(|c| c.to_string()),
        error: record.error,
        attempts: Some(record.attempts),
        fence: record.fence.map(|fence| fence.to_string()),
        accepted_index: Some(record.accepted_index),
        accepted_by: None,
        outcome_index: record.state.is_final().then_some(record.changed_index),
        outcome_by: None,
    }
}
