//! A kind of task whose result tells which attempt made it. Only the last attempt's may count.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use futures::future::BoxFuture;
use serde_json::Value;

use ipfs_kit_worker::{TaskContext, TaskHandler, TaskResult, WorkError};

pub const KIND: &str = "slow";
/// The first attempt ends before a worker that is cut off gives it up.
const FIRST_ATTEMPT: Duration = Duration::from_secs(3);
/// A later one still runs when that worker is back with its outcome.
const LATER_ATTEMPT: Duration = Duration::from_secs(40);

/// The attempts on all members: by task, and then by fence, the CID of the result.
static ATTEMPTS: Mutex<BTreeMap<String, BTreeMap<String, Option<String>>>> =
    Mutex::new(BTreeMap::new());

pub struct Handler;

impl TaskHandler for Handler {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(async move {
            let is_first = record(&context, None) == 1;
            tokio::time::sleep(if is_first {
                FIRST_ATTEMPT
            } else {
                LATER_ATTEMPT
            })
            .await;

            let result = context
                .output(format!("{} {}", context.task, context.fence))
                .await?;
            record(&context, result.cid.map(|cid| cid.to_string()));
            Ok(result)
        })
    }
}

/// Returns the number of the task's attempts.
fn record(context: &TaskContext, result: Option<String>) -> usize {
    let mut all = ATTEMPTS.lock().unwrap();
    let attempts = all.entry(context.task.to_string()).or_default();
    attempts.insert(context.fence.to_string(), result);
    attempts.len()
}

/// Checks the status of any task.
pub fn check(status: &Value) {
    let all = ATTEMPTS.lock().unwrap();
    let attempts = status["id"].as_str().and_then(|id| all.get(id));
    let Some(attempts) = attempts.filter(|_| status["state"] == "completed") else {
        return;
    };

    let last = status["fence"]
        .as_str()
        .and_then(|fence| attempts.get(fence));
    if last.and_then(Option::as_deref) != status["result"].as_str() {
        violation!("a task has another result than its last attempt: {status}, {attempts:?}");
    }
}
