//! The routes of [`tasks`] whose scopes depend on the task. Each checks its caller, then calls the
//! public handler.

pub(super) mod owners;

use axum::{extract::State, response::Response};

use ipfs_kit_cluster::model::{TaskSpec, spec::args_param};
use ipfs_kit_node::Node;

use super::{
    Json,
    tasks::{self, OutputReply, TaskIdRequest, TaskOrder, TaskReport},
};
use crate::http::{Caller, HttpError, access::Work, params::Params, paths};

type Reply<T> = Result<axum::Json<T>, HttpError>;

pub(super) async fn submit(
    State(node): State<Node>,
    caller: Caller,
    Json(mut order): Json<TaskOrder>,
) -> Reply<TaskReport> {
    caller.check_start(&work_of_order(&order))?;
    resolve_inputs(&node, &caller, order.input.iter_mut().collect()).await?;
    order.params.extend(order.args.take().map(args_param));
    owners::mark(&node, &caller, &mut order.params);
    tasks::submit(node, order).await
}

pub(super) async fn run(
    node: State<Node>,
    caller: Caller,
    Json(mut order): Json<TaskOrder>,
) -> Reply<TaskReport> {
    caller.check_start(&work_of_order(&order))?;
    resolve_inputs(&node, &caller, order.input.iter_mut().collect()).await?;
    order.params.extend(order.args.take().map(args_param));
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
    owners::check(&node, &caller, &task.spec)?;
    tasks::retry(node, params, request).await
}

pub(super) async fn result(
    node: State<Node>,
    caller: Caller,
    params: Params,
) -> Result<Response, HttpError> {
    if let Some(task) = owners::record_to_check(&node, &caller, tasks::id(&params)?).await? {
        check_results(&node, &caller, &task.spec)?;
    }
    tasks::result(node, params).await
}

pub(super) async fn output(
    node: State<Node>,
    caller: Caller,
    params: Params,
) -> Reply<OutputReply> {
    // A job marks no task as the caller's, and the kinds that it may run have empty logs.
    if let Some(task) = owners::record_to_check(&node, &caller, tasks::id(&params)?).await?
        && caller
            .check_results(&Work::of_stage(&task.spec.kind))
            .is_err()
    {
        check_results(&node, &caller, &task.spec)?;
    }
    tasks::output(node, params).await
}

fn check_results(node: &Node, caller: &Caller, spec: &TaskSpec) -> Result<(), HttpError> {
    caller.check_results(&work_of_spec(spec))?;
    owners::check(node, caller, spec)
}

fn work_of_order(order: &TaskOrder) -> Work<'_> {
    Work::of_task(&order.kind, order.input.is_some(), &order.params)
}

fn work_of_spec(spec: &TaskSpec) -> Work<'_> {
    Work::of_task(&spec.kind, spec.input.is_some(), &spec.params)
}
