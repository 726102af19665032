//! The routes of [`tasks`] whose scopes depend on the task. Each checks its caller, then calls the
//! public handler.

use axum::{extract::State, response::Response};

use super::{
    Json,
    tasks::{self, OutputReply, TaskIdRequest, TaskOrder, TaskReply, TaskReport},
};
use crate::{
    cluster::model::TaskSpec,
    http::{Caller, HttpError, Scope, access::Work, params::Params, paths},
    node::Node,
};

type Reply<T> = Result<axum::Json<T>, HttpError>;

pub(super) async fn submit(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
    Json(mut order): Json<TaskOrder>,
) -> Reply<TaskReply> {
    caller.check_start(&work_of_order(&order))?;
    resolve_inputs(&node, &caller, order.input.iter_mut().collect()).await?;
    tasks::submit_as(node, order, tasks::is_transient(&params)?).await
}

pub(super) async fn run(
    node: State<Node>,
    caller: Caller,
    Json(mut order): Json<TaskOrder>,
) -> Reply<TaskReply> {
    caller.check_start(&work_of_order(&order))?;
    resolve_inputs(&node, &caller, order.input.iter_mut().collect()).await?;
    tasks::run(node, Json(order)).await
}

/// Replaces the inputs of tasks that name a dataset or a model by their CIDs.
pub(super) async fn resolve_inputs(
    node: &Node,
    caller: &Caller,
    inputs: Vec<&mut String>,
) -> Result<(), HttpError> {
    for input in &inputs {
        caller.check_input(input)?;
    }
    paths::replace_references(node, inputs).await
}

pub(super) async fn retry(
    node: State<Node>,
    caller: Caller,
    params: Params,
    request: Json<TaskIdRequest>,
) -> Reply<TaskReport> {
    let task = node
        .online()?
        .cluster
        .task(tasks::parse_id(&request.0.id)?)
        .await?;
    caller.check_start(&work_of_spec(&task.spec))?;
    tasks::retry(node, params, request).await
}

pub(super) async fn result(
    node: State<Node>,
    caller: Caller,
    params: Params,
) -> Result<Response, HttpError> {
    check_results(&node, &caller, &params).await?;
    tasks::result(node, params).await
}

pub(super) async fn output(
    node: State<Node>,
    caller: Caller,
    params: Params,
) -> Reply<OutputReply> {
    check_results(&node, &caller, &params).await?;
    tasks::output(node, params).await
}

async fn check_results(node: &Node, caller: &Caller, params: &Params) -> Result<(), HttpError> {
    // The scope `read` covers every task, which saves a call to a master.
    if caller.has(Scope::Read) {
        return Ok(());
    }

    let task = node.online()?.cluster.task(tasks::id(params)?).await?;
    caller.check_results(&work_of_spec(&task.spec))
}

fn work_of_order(order: &TaskOrder) -> Work<'_> {
    Work::of_task(&order.kind, order.input.is_some(), &order.params)
}

fn work_of_spec(spec: &TaskSpec) -> Work<'_> {
    Work::of_task(&spec.kind, spec.input.is_some(), &spec.params)
}
