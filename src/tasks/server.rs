//! Answers the calls of members about tasks.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast::error::RecvError;

use ipfs_kit_base::{
    Kind, Role, cbor,
    retry::{self, Retry},
    time,
};
use ipfs_kit_cluster::{
    link::{
        LOG_TIMEOUT, Response, RpcRequest, RpcResponse,
        server::status_limit,
        unexpected,
        worker_messages::{WorkerRequest, WorkerResponse},
    },
    local::options::DataPlane,
    model::{
        Certificate, ClusterError, Fence, ReceiptBody, TaskId, TaskRecord, TaskSpec, TaskState,
        refused, reports::TaskOutput, storage,
    },
    state::{Command, Event, Reply},
};

use super::{TaskServer, inquiry, leader::LeaderMsg};

/// How long a read waits for the leader to confirm that a task does not exist. Callers try another
/// master after 3 s.
const LEADER_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long a read of an attempt's output waits for the worker.
const WORKER_TIMEOUT: Duration = LEADER_TIMEOUT;
/// How long a worker has to say whether it has fetched an input.
const INPUT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a master waits for its own log before it asks the leader about an unknown task.
const APPLY_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum number of tasks in one page.
const MAX_PAGE_TASKS: usize = 256;
/// The size at which a page ends early, so that it crosses a slow link in time.
const PAGE_BYTES: usize = 128 * 1024;

/// A task's record. A follower's state may be stale, so only the leader, after a read barrier,
/// reports that a task does not exist or has not ended.
pub async fn record(server: &TaskServer, task: TaskId) -> Result<Option<TaskRecord>, ClusterError> {
    let read_local = || server.raft.state().task(&task).map_err(storage);
    let confirmed = async {
        let mut retry = Retry::new(retry::REQUEST);
        loop {
            let record = read_local()?;
            if record.as_ref().is_some_and(|r| r.state.is_final()) {
                return Ok(record);
            }

            let raft = server.raft.watch().borrow().clone();
            if raft.is_leader {
                if server.raft.read_barrier().await.is_ok() {
                    return read_local();
                }
            } else if let Some(leader) = raft
                .leader_info
                .filter(|leader| leader.peer != server.link.peer)
                && let Ok(RpcResponse::Task(record)) = server
                    .link
                    .call(
                        leader.peer,
                        RpcRequest::Task(task),
                        status_limit(&server.link),
                    )
                    .await
            {
                return Ok(record.map(|record| *record));
            }

            retry.wait().await;
        }
    };

    match tokio::time::timeout(LEADER_TIMEOUT, confirmed).await {
        Ok(record) => record,
        // A stale record is better than none, but a missing one proves nothing.
        Err(_) => match read_local()? {
            Some(record) => Ok(Some(record)),
            None => Err(ClusterError::NoLeader {
                reason: format!("only a leader can tell whether task {task} exists"),
            }),
        },
    }
}

/// Why a task is pending, which only the leader's task knows.
pub async fn waits(server: &TaskServer, task: TaskId) -> Response {
    let raft = server.raft.watch().borrow().clone();
    if let Some(reason) = raft.stopped {
        let stopped = ClusterError::Raft { reason };
        return Ok(RpcResponse::Waits(Some(stopped.to_string())));
    }

    if raft.is_leader {
        if let Ok(waits) = server
            .ask(|answer| LeaderMsg::PendingReason { task, answer })
            .await
        {
            let is_running = waits.is_some()
                && tokio::time::timeout(INPUT_TIMEOUT, has_input(server, task)).await == Ok(true);
            return Ok(RpcResponse::Waits(waits.filter(|_| !is_running)));
        }
    } else if let Some(leader) = raft
        .leader_info
        .filter(|leader| leader.peer != server.link.peer)
    {
        return server
            .link
            .call(
                leader.peer,
                RpcRequest::Waits(task),
                status_limit(&server.link),
            )
            .await;
    }

    Ok(RpcResponse::Waits(Some(
        "the masters are electing a leader; a majority of them must be running".into(),
    )))
}

/// Whether a task is assigned, and its worker has all of its input by now.
async fn has_input(server: &TaskServer, task: TaskId) -> bool {
    let (worker, input) = match server.raft.state().task(&task) {
        Ok(Some(TaskRecord {
            state: TaskState::Assigned,
            worker: Some(worker),
            spec: TaskSpec {
                input: Some(input), ..
            },
            ..
        })) => (worker, input),
        _ => return false,
    };

    let answer = Box::pin(inquiry::ask(
        &server.link,
        &*server.data,
        worker,
        WorkerRequest::Holds(input),
    ))
    .await;
    matches!(answer, Ok(WorkerResponse::Holds(true)))
}

/// Waits up to `wait_ms` for a task to end; answers with the signed receipt of its outcome.
pub async fn outcome(server: &TaskServer, task: TaskId, wait_ms: u32) -> Response {
    let limit = Duration::from_millis(u64::from(wait_ms));
    let mut changes = server.task_changes.subscribe(task);
    let waiting = async {
        loop {
            match server.raft.state().task(&task).map_err(storage)? {
                Some(record) if record.state.is_final() => return Ok(record),
                Some(_) => {}
                // A follower may be about to apply the submission.
                None if tokio::time::timeout(APPLY_TIMEOUT.min(limit / 2), changes.woken())
                    .await
                    .is_ok() =>
                {
                    continue;
                }
                None => match record(server, task).await? {
                    Some(record) if record.state.is_final() => return Ok(record),
                    // The leader has it, so this master will apply it soon.
                    Some(_) => {}
                    None => return Err(ClusterError::NoTask { task }),
                },
            }
            changes.woken().await;
        }
    };

    match tokio::time::timeout(limit, waiting).await {
        Ok(record) => {
            let receipt = ReceiptBody::of(&record?)
                .sign(server.link.certificate(), server.link.repo.keypair())?;
            Ok(RpcResponse::Receipt(Box::new(receipt)))
        }
        Err(_) => Err(ClusterError::Timeout {
            what: format!("the end of task {task}"),
            limit,
        }),
    }
}

/// Signals the changes of tasks to the calls that wait for them, until the node stops.
pub async fn follow_log(server: Arc<TaskServer>) {
    let mut events = server.raft.events();
    let signals = [&server.task_changes, &server.task_ends];
    // Calls may have begun before the subscription.
    signals.iter().for_each(|signals| signals.wake_all());

    loop {
        match events.recv().await.map(|(_, event)| event) {
            Ok(Event::Tasks(event)) => {
                server.task_changes.wake(event.run.ids());
                if event.run.status.state.is_final() {
                    server.task_ends.wake(event.run.ids());
                }
            }
            Ok(Event::Reloaded) | Err(RecvError::Lagged(_)) => {
                signals.iter().for_each(|signals| signals.wake_all())
            }
            Ok(_) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// A task's record, as soon as it has changed after the log index `after`, or as it is after
/// `wait_ms`.
pub async fn changed(
    server: &TaskServer,
    task: TaskId,
    after: u64,
    wait_ms: u32,
) -> Result<TaskRecord, ClusterError> {
    let mut changes = server.task_changes.subscribe(task);
    let mut known = record(server, task)
        .await?
        .ok_or(ClusterError::NoTask { task })?;

    let deadline = tokio::time::sleep(Duration::from_millis(u64::from(wait_ms)));
    tokio::pin!(deadline);
    while known.changed_index <= after {
        tokio::select! {
            () = changes.woken() => {}
            () = &mut deadline => break,
        }

        // The leader, which was asked above, may be ahead of this master.
        let latest = server.raft.state().task(&task).map_err(storage)?;
        if let Some(latest) = latest.filter(|latest| latest.changed_index > known.changed_index) {
            known = latest;
        }
    }
    Ok(known)
}

/// A page of the tasks in one state, in the order of their acceptance.
pub fn page(server: &TaskServer, state: TaskState, after: Option<(u64, TaskId)>) -> Response {
    let mut page = Vec::new();
    let mut bytes = 0;
    for record in server
        .raft
        .state()
        .tasks_in(state, after, MAX_PAGE_TASKS)
        .map_err(storage)?
    {
        bytes += cbor::to_vec(&record).len();
        page.push(record);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(RpcResponse::Tasks(page))
}

/// Cancels a task for its author or a master.
pub async fn cancel(server: &TaskServer, from: &Certificate, task: TaskId) -> Response {
    let known = record(server, task)
        .await?
        .ok_or(ClusterError::NoTask { task })?;
    if known.spec.author != from.peer && from.role != Role::Master {
        let author = known.spec.author;
        let reason =
            format!("only the node that submitted the task, {author}, and masters can cancel it");
        return Err(refused(Kind::Denied, reason));
    }

    match server
        .link
        .propose_one(Command::Cancel { task }, LOG_TIMEOUT)
        .await?
    {
        Reply::Completed {
            state: state @ TaskState::Cancelled,
            index,
            ..
        } => Ok(RpcResponse::Task(Some(Box::new(TaskRecord {
            state,
            changed_index: index,
            ..known
        })))),
        Reply::Completed { state, .. } => Err(refused(
            Kind::Conflict,
            format!("task {task} has already ended: it is {state}"),
        )),
        other => Err(ClusterError::Raft {
            reason: format!("unexpected reply to a task cancellation: {other:?}"),
        }),
    }
}

/// Explains why a task was assigned to its worker, or why it has none. Only for the leader.
pub async fn explain(server: &TaskServer, task: TaskId) -> Response {
    if let Some(found) = server
        .ask(|answer| LeaderMsg::Explain { task, answer })
        .await?
        .map_err(storage)?
    {
        return Ok(RpcResponse::Explanation(Box::new(found)));
    }

    // The task is not in the log, but the leader may know why it has not accepted it.
    let reason = server
        .ask(|answer| LeaderMsg::PendingReason { task, answer })
        .await?;
    match reason {
        Some(reason) => Err(ClusterError::Refused {
            kind: Kind::NotFound,
            message: format!("task {task} is not accepted: {reason}"),
        }),
        None => Err(ClusterError::NoTask { task }),
    }
}

/// The log of a task's last attempt, from the member that runs or ran it. `offset` counts from the
/// start of the attempt `fence`, and is 0 for any other.
pub async fn output(
    server: &TaskServer,
    task: TaskId,
    fence: Option<Fence>,
    offset: u64,
    wait_ms: u32,
) -> Response {
    let mut known = record(server, task)
        .await?
        .ok_or(ClusterError::NoTask { task })?;
    if known.fence.is_none() && !known.state.is_final() {
        known = changed(server, task, known.changed_index, wait_ms).await?;
    }

    let running = !known.state.is_final();
    let (Some(last_fence), Some(worker)) = (known.fence, known.worker) else {
        return Ok(RpcResponse::Output(Box::new(TaskOutput {
            running,
            ..TaskOutput::default()
        })));
    };

    let offset = if fence.is_none_or(|fence| fence == last_fence) {
        offset
    } else {
        0
    };

    let read = if worker == server.link.peer {
        own_output(&*server.data, task, last_fence, offset, wait_ms).await
    } else {
        let started = time::now();
        let wait = Duration::from_millis(u64::from(wait_ms));
        let request = RpcRequest::Output {
            task,
            fence: Some(last_fence),
            offset,
            wait_ms,
        };
        match server
            .link
            .call_member(worker, request, WORKER_TIMEOUT + wait)
            .await
        {
            Ok(read) => read,
            Err(error @ ClusterError::Outdated { .. }) => return Err(error),
            // A caller that waits continues until the worker is back, or until the next attempt.
            Err(_) if running && wait_ms > 0 => {
                tokio::time::sleep(wait.saturating_sub(started.elapsed())).await;
                RpcResponse::Output(Box::new(TaskOutput {
                    offset,
                    printed: offset,
                    ..TaskOutput::default()
                }))
            }
            Err(error) => {
                let message = format!(
                    "failed to read the task's output: only {worker} has it, and that worker does \
                     not answer ({error}); restart the worker"
                );
                return Err(ClusterError::Refused {
                    kind: Kind::NotFound,
                    message,
                });
            }
        }
    };

    let RpcResponse::Output(read) = read else {
        return Err(unexpected(worker));
    };
    Ok(RpcResponse::Output(Box::new(TaskOutput {
        fence: Some(last_fence),
        worker: Some(worker),
        running,
        ..*read
    })))
}

/// The log of an attempt of this node.
pub async fn own_output(
    data: &dyn DataPlane,
    task: TaskId,
    fence: Fence,
    offset: u64,
    wait_ms: u32,
) -> RpcResponse {
    let wait = Duration::from_millis(u64::from(wait_ms));
    RpcResponse::Output(Box::new(data.output(task, fence, offset, wait).await))
}

/// Reschedules the attempts of a member that is shutting down. Only for the leader.
pub async fn stopping(server: &TaskServer, from: &Certificate) -> Response {
    if let Some(node) = from.node {
        server
            .ask(|answer| LeaderMsg::Stopping { node, answer })
            .await?;
    }
    Ok(RpcResponse::Done)
}
