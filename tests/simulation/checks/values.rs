//! A kind of task that returns its arguments. No task may end with the value of another.

use futures::future::BoxFuture;
use serde_json::Value;

use ipfs_kit_worker::{TaskContext, TaskHandler, TaskResult, WorkError};

pub const KIND: &str = "echo";

pub struct Handler;

impl TaskHandler for Handler {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(async move { TaskResult::of_value(&context.args::<Value>()?) })
    }
}

/// Checks the status of any task.
pub fn check(status: &Value) {
    let has_value = status["kind"] == KIND && status["state"] == "completed";
    if has_value && (status["value"].is_null() || status["value"] != status["args"]) {
        violation!("a task has another value than it returned: {status}");
    }
}
