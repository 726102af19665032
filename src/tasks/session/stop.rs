//! The last steps of a worker's orderly stop, once its attempts have ended: the leader takes back its
//! other tasks, and other members copy its latest results.

use std::time::Duration;

use ipfs_kit_cluster::{
    link::{Link, RpcRequest, ask},
    model::TaskId,
};

use super::runner::Runner;

/// How long a stopping node waits for its disk and for the leader, once its attempts have ended.
const RETURN_TIMEOUT: Duration = Duration::from_millis(600);
/// The same, if it has had attempts: they would count as failed unless the leader hears of the stop.
const BUSY_RETURN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping node waits for the first copies of its results.
const COPIES_TIMEOUT: Duration = Duration::from_secs(10);
const COPIES_INTERVAL: Duration = Duration::from_millis(100);
/// It does not wait for older results, which no member seems able to copy.
const MAX_RESULT_AGE: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn hand_back(link: &Link, runner: &mut Runner) {
    let limit = if runner.was_busy_at_stop() {
        BUSY_RETURN_TIMEOUT
    } else {
        RETURN_TIMEOUT
    };
    let returning = async { futures::join!(runner.flush(), report_stopping(link)).1 };
    if tokio::time::timeout(limit, returning).await != Ok(true) {
        return debug!("the leader has not heard of the shutdown; tasks wait for their leases");
    }

    let copying = await_copies(link, runner.recent_results(MAX_RESULT_AGE));
    if tokio::time::timeout(COPIES_TIMEOUT, copying).await.is_err() {
        warn!("some results of tasks have no copy yet, and cannot be read until this node is back");
    }
}

/// Lets the leader assign this node's tasks again at once. Returns whether it has answered.
async fn report_stopping(link: &Link) -> bool {
    let reported = match link.leader() {
        Some(leader) if leader == link.peer => {
            link.call_any_master(RpcRequest::Stopping, CALL_TIMEOUT)
                .await
        }
        Some(leader) => link.call(leader, RpcRequest::Stopping, CALL_TIMEOUT).await,
        None => return false,
    };
    reported.is_ok()
}

async fn await_copies(link: &Link, tasks: Vec<TaskId>) {
    if tasks.is_empty() {
        return;
    }

    let call = ask::AreBeingCopied(tasks);
    while let Ok(true) = link.ask_leader(call.clone(), CALL_TIMEOUT).await {
        tokio::time::sleep(COPIES_INTERVAL).await;
    }
}
