//! Makes this member's specs, and asks the masters about single tasks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ipfs_kit_base::{
    Cid, Kind, random,
    retry::{self, Retry},
};
use ipfs_kit_cluster::{
    link::{Link, Response, RpcRequest, RpcResponse, ask, unexpected},
    model::{
        ClusterError, ReceiptBody, TaskId, TaskRecord, TaskSpec, batch::ProvenReceipt,
        spec::MAX_LIFE_MS,
    },
};

use super::{
    Submitter,
    board::{News, Watch},
    coalesce::Outgoing,
    publisher::{self, Reach, republish_delay},
};

/// How long to wait for the reason why a task is pending.
pub(super) const PENDING_REASON_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a master may hold one request for an outcome.
const OUTCOME_WAIT_MS: u32 = 5_000;
/// The shortest time limit of such a request. One that is cut short looks like a lack of masters.
const MIN_OUTCOME_TIMEOUT: Duration = Duration::from_millis(2 * OUTCOME_WAIT_MS as u64);
/// A spec is not republished once its deadline is this close.
const EXPIRY_MARGIN_MS: u64 = 1_000;

/// A task to submit.
#[derive(Clone, Debug, Default)]
pub struct NewTask {
    pub kind: String,
    pub input: Option<Cid>,
    pub params: BTreeMap<String, String>,
    pub priority: u8,
}

impl NewTask {
    /// A task of this kind, without an input or parameters.
    pub fn of_kind(kind: &str) -> Self {
        NewTask {
            kind: kind.into(),
            ..NewTask::default()
        }
    }
}

/// Makes the specs of tasks with this member as their author, and a deadline after `life`.
pub fn specs(link: &Link, tasks: Vec<NewTask>, life: Duration) -> Vec<TaskSpec> {
    let now_ms = link.log_ms();
    let life_ms = life.min(Duration::from_millis(MAX_LIFE_MS)).as_millis() as u64;

    let spec = |task: NewTask| TaskSpec {
        cluster: link.cluster,
        author: link.peer,
        nonce: random::bytes(),
        kind: task.kind,
        input: task.input,
        params: task.params,
        not_after_ms: now_ms.saturating_add(life_ms),
        priority: task.priority,
    };
    let specs = tasks.into_iter().map(spec);
    specs.map(|spec| spec.created_at(now_ms)).collect()
}

/// Why a membership has ended, after which no receipt arrives.
pub(super) fn membership_error(link: &Link) -> ClusterError {
    let (kind, message) = match link.next_role() {
        Some(next) => (
            Kind::Offline,
            format!(
                "this node is becoming a {}; try again after the role switch",
                next.role
            ),
        ),
        None if link.removed.is_cancelled() => (
            Kind::Denied,
            "this node is no longer a member of the cluster; join with a new token".to_owned(),
        ),
        None => return ClusterError::Stopped,
    };
    ClusterError::Refused { kind, message }
}

/// Waits until a task's outcome receipt arrives, without asking for it.
pub async fn posted_outcome(author: &Submitter, task: TaskId) -> ProvenReceipt {
    next_outcome(&author.board.watch(vec![task])).await
}

async fn next_outcome(watch: &Watch) -> ProvenReceipt {
    loop {
        for (_, news) in watch.inbox.next().await {
            if let News::Receipt(receipt) = news
                && matches!(receipt.body(), ReceiptBody::Outcome { .. })
            {
                return receipt;
            }
        }
    }
}

/// Waits for a task's outcome receipt. A task that this member has published lately is published
/// again, which makes the leader repeat its receipts; for any other task a master is asked.
pub async fn outcome(
    author: &Arc<Submitter>,
    task: TaskId,
    limit: Duration,
) -> Result<ProvenReceipt, ClusterError> {
    let watch = author.board.watch(vec![task]);
    let asking = async {
        republish(author, &watch).await;
        Box::pin(ask_for_outcome(author, task, limit)).await
    };

    let outcome = tokio::select! {
        // A receipt that has arrived is not asked for again.
        biased;
        outcome = next_outcome(&watch) => outcome,
        answer = asking => answer?,
        () = tokio::time::sleep(limit) => {
            return Err(ClusterError::Timeout { what: format!("the end of task {task}"), limit });
        }
    };
    author.published.lock().pop(&task);
    Ok(outcome)
}

/// Repeats the spec of a watched task for as long as that can bring its receipts.
async fn republish(author: &Submitter, watch: &Watch) {
    let task = watch.tasks[0];
    let Some(spec) = author.published.lock().peek(&task).cloned() else {
        return;
    };

    // Without the accepted receipt, the board has dropped the task: its outcome has most likely
    // arrived long ago.
    let mut round = match author.board.receipts(&task).accepted {
        Some(_) => 2,
        None => 0,
    };
    let link = &author.link;
    while spec.not_after_ms > link.log_ms() + EXPIRY_MARGIN_MS && !link.tasks.is_stopped() {
        tokio::time::sleep(republish_delay(round)).await;
        let outgoing = Outgoing {
            task,
            spec: spec.clone(),
            way: Reach::Leader,
            address: watch.inbox.address(0),
        };
        publisher::enqueue(author, vec![outgoing]);
        round += 1;
    }
}

async fn ask_for_outcome(
    Submitter { link, board, .. }: &Submitter,
    task: TaskId,
    limit: Duration,
) -> Result<ProvenReceipt, ClusterError> {
    loop {
        let request = RpcRequest::Outcome {
            task,
            wait_ms: OUTCOME_WAIT_MS,
        };
        match call_master(link, request, limit.max(MIN_OUTCOME_TIMEOUT)).await {
            Ok(RpcResponse::Receipt(receipt)) if matches!(receipt.body, ReceiptBody::Outcome { task: of, .. } if of == task) =>
            {
                // A master answers its own calls, so it has signed the receipt itself.
                if link.master.is_none() {
                    receipt.verify(&link.cluster, link.clock.now_ms())?;
                }
                let receipt = ProvenReceipt::from(*receipt);
                board.post([receipt.clone()]);
                return Ok(receipt);
            }
            Ok(_) => return Err(unexpected(link.peer)),
            Err(
                ClusterError::Refused {
                    kind: Kind::Timeout,
                    ..
                }
                | ClusterError::Timeout { .. },
            ) => {}
            Err(e) => return Err(e),
        }
    }
}

/// Calls a master, or the leader if that is redirected. Repeats the request until `limit` while
/// there is no leader.
pub(super) async fn call_master(link: &Link, request: RpcRequest, limit: Duration) -> Response {
    // Other members repeat their calls anyway, and know the last error.
    if link.master.is_none() {
        return link.call_any_master(request, limit).await;
    }

    let mut last_reason = "no master has answered".to_owned();
    let calling = async {
        let mut retry = Retry::new(retry::REQUEST);
        loop {
            match link.call_leader(request.clone(), limit).await {
                Err(ClusterError::NoLeader { reason }) => last_reason = reason,
                Err(error @ ClusterError::Net(_)) => last_reason = error.to_string(),
                answer => return answer,
            }
            retry.wait().await;
        }
    };

    match tokio::time::timeout(limit, calling).await {
        Ok(answer) => answer,
        Err(_) => Err(ClusterError::NoLeader {
            reason: last_reason,
        }),
    }
}

/// Why a task is pending, as the leader explains it; `None` if nothing blocks the task or no leader
/// answers.
pub async fn waits(link: &Arc<Link>, task: TaskId) -> Option<String> {
    let reason = link.ask_master(ask::Waits(task), PENDING_REASON_TIMEOUT);
    reason.await.ok()?
}

/// A task's record, as a master has it.
pub async fn record(
    link: &Arc<Link>,
    task: TaskId,
    limit: Duration,
) -> Result<TaskRecord, ClusterError> {
    match call_master(link, RpcRequest::Task(task), limit).await? {
        RpcResponse::Task(Some(record)) => Ok(*record),
        RpcResponse::Task(None) => Err(ClusterError::NoTask { task }),
        _ => Err(unexpected(link.peer)),
    }
}
