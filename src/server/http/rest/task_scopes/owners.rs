//! What a token without the scope `read` may see of the tasks that it has not submitted: kinds,
//! states, workers and times. An error may quote data, and a CID lets its holder fetch data from a
//! public node. A token without `write` may cancel only its own tasks.

use std::collections::BTreeMap;

use ipfs_kit_cluster::{
    TaskId, TaskRecord, TaskSpec,
    model::{needs::NEEDS, spec::SUBMITTER},
};
use ipfs_kit_node::Node;

use crate::http::{Caller, HttpError, Scope, rest::tasks::TaskReport};

/// Replaces the error of another's task.
const HIDDEN_ERROR: &str = "hidden, because the token lacks the scope read";

/// The value of [`SUBMITTER`] in the caller's tasks; `None` if the caller may read and cancel all
/// tasks.
fn mark_of(node: &Node, caller: &Caller) -> Option<String> {
    let is_limited = !caller.has(Scope::Read) || !caller.has(Scope::Write);
    let name = caller.name().filter(|_| is_limited)?;
    Some(if caller.is_of_this_node() {
        format!("{}/{name}", node.peer_id())
    } else {
        name.to_owned()
    })
}

/// Records in the parameters of a new task that it is the caller's.
pub(crate) fn mark(node: &Node, caller: &Caller, params: &mut BTreeMap<String, String>) {
    params.extend(mark_of(node, caller).map(|mark| (SUBMITTER.to_owned(), mark)));
}

fn is_own(node: &Node, caller: &Caller, spec: &TaskSpec) -> bool {
    mark_of(node, caller).is_some_and(|mark| spec.params.get(SUBMITTER) == Some(&mark))
}

pub(crate) fn may_read(node: &Node, caller: &Caller, spec: &TaskSpec) -> bool {
    caller.has(Scope::Read) || is_own(node, caller, spec)
}

/// Fails unless the caller may cancel this task.
pub(crate) async fn check_cancel(
    node: &Node,
    caller: &Caller,
    task: TaskId,
) -> Result<(), HttpError> {
    if caller.has(Scope::Write) {
        return Ok(());
    }

    let record = node.online()?.cluster.task(task).await?;
    if is_own(node, caller, &record.spec) {
        return Ok(());
    }
    caller.require(
        Scope::Write,
        "cancelling a task that another caller has submitted",
    )
}

/// Fails unless the caller may read all of this task.
pub(crate) fn check(node: &Node, caller: &Caller, spec: &TaskSpec) -> Result<(), HttpError> {
    if may_read(node, caller, spec) {
        return Ok(());
    }
    caller.require(Scope::Read, "a task that another caller has submitted")
}

/// The record of a task, unless the caller may read all tasks, which saves a call to a master.
pub(crate) async fn record_to_check(
    node: &Node,
    caller: &Caller,
    task: TaskId,
) -> Result<Option<TaskRecord>, HttpError> {
    if caller.has(Scope::Read) {
        return Ok(None);
    }
    Ok(Some(node.online()?.cluster.task(task).await?))
}

/// A task as the caller may see it.
pub(crate) fn report(node: &Node, caller: &Caller, mut record: TaskRecord) -> TaskReport {
    if !may_read(node, caller, &record.spec) {
        record.spec.input = None;
        record.spec.params.retain(|name, _| name == NEEDS);
        record.result = None;
        record.value = None;
        record.error = record.error.map(|_| HIDDEN_ERROR.into());
    }
    record.into()
}
