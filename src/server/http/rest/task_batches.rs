//! `/api/v2/tasks/batch`: submits many tasks in one request.

use std::{collections::BTreeMap, time::Duration};

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, cbor, cid};
use ipfs_kit_cluster::{TaskValue, model::spec::args_param};
use ipfs_kit_member::batches::{Accepted, NewTask, OrderOptions};
use ipfs_kit_node::Node;

use super::{
    Json,
    task_calls::StreamError,
    tasks::{PeerNames, RECEIPT_TIMEOUT, TaskReply, TaskReport, accepted_report, via},
};
use crate::http::{Caller, HttpError, access::Work};

/// The maximum number of tasks in one request.
pub const MAX_TASKS: usize = 1_000;

/// Tasks to submit together.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BatchOrder {
    /// 1 to 1,000 tasks.
    pub tasks: Vec<BatchTask>,
    /// Sends the tasks to a master instead of publishing them.
    pub direct: bool,
    /// Time limit for accepting the tasks, in milliseconds; also sets their deadline, which is 1 to
    /// 24 hours.
    pub timeout_ms: Option<u64>,
    /// How long the reply waits for the tasks to end, in milliseconds, at most 20,000.
    pub wait_ms: Option<u64>,
    /// Adds each task's receipt to the reply.
    pub receipts: bool,
}

/// One task of a batch.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchTask {
    /// The kind of task.
    pub kind: String,
    /// CID of the input.
    #[serde(default)]
    pub input: Option<String>,
    /// Parameters of the task.
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// Arguments of the task: any JSON, up to 16 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub args: Option<TaskValue>,
    /// Each priority level moves the task ten turns forward in the queue.
    #[serde(default)]
    pub priority: u8,
}

/// The result of submitting a batch.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct BatchReply {
    /// How many tasks were accepted
    pub accepted: usize,
    /// The tasks in the given order. One that was not accepted has the `state` `refused`, or
    /// `unknown` if no master has answered
    pub tasks: Vec<BatchEntry>,
}

/// A task of a batch.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct BatchEntry {
    /// The task.
    #[serde(flatten)]
    pub task: TaskReply,
    /// What the task has returned, as any JSON
    #[serde(default)]
    #[schemars(with = "Option<serde_json::Value>")]
    pub value: Option<TaskValue>,
    /// The kind of `error`, such as `denied` or `busy`; null if the task was accepted
    #[schemars(with = "Option<String>")]
    pub error_kind: Option<Kind>,
    /// The task's latest receipt, which can be verified without the rest of the batch, as CBOR in
    /// base64; only on request
    pub receipt: Option<String>,
}

/// The `state` of a batch entry for which no master has answered.
const UNKNOWN_STATE: &str = "unknown";

impl BatchEntry {
    /// Whether no master has answered, so that the task may or may not have been accepted.
    pub fn is_in_doubt(&self) -> bool {
        self.task.state == UNKNOWN_STATE
    }
}

pub(super) async fn submit(
    State(node): State<Node>,
    caller: Caller,
    Json(mut order): Json<BatchOrder>,
) -> Result<axum::Json<BatchReply>, HttpError> {
    let count = order.tasks.len();
    if !(1..=MAX_TASKS).contains(&count) {
        return Err(HttpError::invalid(format!(
            "invalid batch: expected 1 to {MAX_TASKS} tasks, got {count}"
        )));
    }

    let inputs = order.tasks.iter_mut().flat_map(|task| &mut task.input);
    super::task_scopes::resolve_inputs(&node, &caller, inputs.collect()).await?;

    let mut new = Vec::with_capacity(count);
    for (at, task) in order.tasks.iter().enumerate() {
        let with_position = |error: HttpError| {
            HttpError::new(error.kind, format!("task {} of the batch: {error}", at + 1))
        };
        new.push(validate(&node, &caller, task).map_err(with_position)?);
    }

    let options = OrderOptions {
        via: via(order.direct),
        timeout: order
            .timeout_ms
            .map_or(RECEIPT_TIMEOUT, Duration::from_millis),
        wait: order.wait_ms.map(Duration::from_millis),
        needs_receipts: order.receipts,
        waits_for_room: true,
    };
    let results = node
        .online()?
        .cluster
        .order(new, options)
        .await?
        .finish()
        .await;

    let mut reply = BatchReply::default();
    let mut names = PeerNames::default();
    for (task, (id, result)) in order.tasks.into_iter().zip(results) {
        reply.accepted += usize::from(result.is_ok());
        let mut entry = match result {
            Ok(accepted) => accepted_entry(accepted, order.receipts, &mut names),
            Err(error) => StreamError::of_task(id, error).into(),
        };
        entry.task.kind = Some(task.kind);
        entry.task.input = task.input;
        reply.tasks.push(entry);
    }
    Ok(axum::Json(reply))
}

pub(super) fn validate(
    node: &Node,
    caller: &Caller,
    task: &BatchTask,
) -> Result<NewTask, HttpError> {
    caller.check_start(&Work::of_task(
        &task.kind,
        task.input.is_some(),
        &task.params,
    ))?;

    let input = task.input.as_deref().map(cid::parse).transpose()?;
    let mut params = task.params.clone();
    params.extend(task.args.clone().map(args_param));
    super::task_scopes::owners::mark(node, caller, &mut params);
    Ok(NewTask {
        kind: task.kind.clone(),
        input,
        params,
        priority: task.priority,
    })
}

fn accepted_entry(accepted: Accepted, with_receipt: bool, names: &mut PeerNames) -> BatchEntry {
    let receipt = match &accepted {
        Accepted::Receipts { accepted, outcome } if with_receipt => {
            let latest = outcome.as_ref().unwrap_or(accepted).to_receipt();
            Some(data_encoding::BASE64.encode(&cbor::to_vec(&latest)))
        }
        _ => None,
    };
    BatchEntry {
        receipt,
        ..accepted_report(accepted, names).into()
    }
}

impl From<TaskReport> for BatchEntry {
    fn from(report: TaskReport) -> Self {
        BatchEntry {
            task: report.task,
            value: report.value,
            ..BatchEntry::default()
        }
    }
}

impl From<StreamError> for BatchEntry {
    fn from(error: StreamError) -> Self {
        let state = if error.may_be_accepted {
            UNKNOWN_STATE
        } else {
            "refused"
        };
        BatchEntry {
            task: TaskReply {
                id: error.id.unwrap_or_default(),
                state: state.into(),
                error: Some(error.message),
                ..TaskReply::default()
            },
            error_kind: Some(error.kind),
            ..BatchEntry::default()
        }
    }
}
