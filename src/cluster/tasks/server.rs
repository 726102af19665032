//! Answers the calls of members about tasks.

use std::{sync::Arc, time::Duration};

use tokio::sync::{broadcast::error::RecvError, oneshot};

use crate::{
    base::{Kind, Role, cbor, time},
    cluster::{
        ctx::{Ctx, MasterSide},
        error::{ClusterError, storage},
        leader::LeaderMsg,
        model::{Certificate, Fence, ReceiptBody, SignedSpec, TaskId, TaskRecord, TaskSpec, TaskState},
        rpc::{RpcRequest, RpcResponse, unexpected},
        rpc_server::{LOG_LIMIT, status_limit},
        state::{Command, Event, Reply},
    },
};

use super::reports::TaskOutput;

/// How long a read waits for the leader to confirm that a task does not exist. Callers try another master after 3 s.
const LEADER_LIMIT: Duration = Duration::from_millis(2_500);
/// The same for the output of an attempt, from its worker.
const WORKER_LIMIT: Duration = LEADER_LIMIT;
const LEADER_PAUSE: Duration = Duration::from_millis(100);
/// How long a master waits for its own log before it asks the leader about an unknown task.
const APPLY_WAIT: Duration = Duration::from_millis(250);
/// Most tasks in one answer, and the size at which it ends early, so that it passes a slow link in time.
const PAGE: usize = 256;
const PAGE_BYTES: usize = 128 * 1024;

/// Accepts a task; answers with the signed receipt.
pub async fn submit(ctx: &Arc<Ctx>, from: &Certificate, signed: SignedSpec) -> Result<RpcResponse, ClusterError> {
    // This node has signed or verified the specs that it submits itself.
    let task = if from.peer == ctx.peer { signed.spec.id() } else { signed.verify(&ctx.cluster, ctx.log_ms())? };
    match ctx.propose_one(Command::Submit { task, spec: signed.spec }, LOG_LIMIT).await? {
        Reply::Task { id, index, .. } => {
            let body = ReceiptBody::Accepted { task: id, log_index: index };
            Ok(RpcResponse::Receipt(Box::new(body.sign(ctx.certificate(), ctx.repo.keypair())?)))
        }
        other => Err(ClusterError::Raft { reason: format!("a submission was answered with {other:?}") }),
    }
}

/// Accepts a task of the caller; answers with its record at its end, or as it is after `wait_ms`.
pub async fn run(
    ctx: &Arc<Ctx>,
    side: &MasterSide,
    from: &Certificate,
    spec: TaskSpec,
    wait_ms: u32,
) -> Result<RpcResponse, ClusterError> {
    if spec.author != from.peer {
        let message = format!("a task of {} needs its signature", spec.author);
        return Err(ClusterError::Refused { kind: Kind::Denied, message });
    }
    spec.check(&ctx.cluster, ctx.log_ms())?;
    let task = spec.id();
    let mut end = side.task_ends.subscribe(task);
    let reply = ctx.propose_one(Command::Submit { task, spec }, LOG_LIMIT).await?;
    let waiting = async {
        if matches!(reply, Reply::Task { duplicate: false, .. }) {
            end.woken().await;
        }
        loop {
            match side.raft.state().task(&task).map_err(storage)? {
                Some(record) if record.state.is_final() => return Ok(Some(record)),
                _ => end.woken().await,
            }
        }
    };
    let known = match tokio::time::timeout(Duration::from_millis(u64::from(wait_ms)), waiting).await {
        Ok(ended) => ended,
        Err(_) => Box::pin(record(ctx, side, task)).await,
    };
    Ok(RpcResponse::Task(known?.map(Box::new)))
}

/// A task's record. A follower's state may be stale, so only the leader, after a read barrier, reports that a task does
/// not exist or has not ended.
pub async fn record(ctx: &Arc<Ctx>, side: &MasterSide, task: TaskId) -> Result<Option<TaskRecord>, ClusterError> {
    let own = || side.raft.state().task(&task).map_err(storage);
    let sure = async {
        loop {
            let record = own()?;
            if record.as_ref().is_some_and(|r| r.state.is_final()) {
                return Ok(record);
            }
            let raft = side.raft.watch().borrow().clone();
            if raft.is_leader {
                if side.raft.read_barrier().await.is_ok() {
                    return own();
                }
            } else if let Some(leader) = raft.leader_info.filter(|leader| leader.peer != ctx.peer)
                && let Ok(RpcResponse::Task(record)) =
                    ctx.call(leader.peer, RpcRequest::Task(task), status_limit(ctx)).await
            {
                return Ok(record.map(|record| *record));
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    };
    match tokio::time::timeout(LEADER_LIMIT, sure).await {
        Ok(record) => record,
        // A stale record is better than none, but a missing one proves nothing.
        Err(_) => match own()? {
            Some(record) => Ok(Some(record)),
            None => {
                Err(ClusterError::NoLeader { reason: format!("only a leader can tell whether task {task} exists") })
            }
        },
    }
}

/// Why a task is pending, which only the leader's task knows.
pub async fn waits(ctx: &Arc<Ctx>, side: &MasterSide, task: TaskId) -> Result<RpcResponse, ClusterError> {
    let raft = side.raft.watch().borrow().clone();
    if raft.is_leader {
        let (answer, reply) = oneshot::channel();
        side.leader_task.send(LeaderMsg::PendingReason { task, answer }).await.map_err(|_| ClusterError::Stopped)?;
        if let Ok(waits) = reply.await {
            return Ok(RpcResponse::Waits(waits));
        }
    } else if let Some(leader) = raft.leader_info.filter(|leader| leader.peer != ctx.peer) {
        return ctx.call(leader.peer, RpcRequest::Waits(task), status_limit(ctx)).await;
    }
    Ok(RpcResponse::Waits(Some("the masters are electing a leader; a majority of them must run".into())))
}

pub async fn outcome(
    ctx: &Arc<Ctx>,
    side: &MasterSide,
    task: TaskId,
    wait_ms: u32,
) -> Result<RpcResponse, ClusterError> {
    let limit = Duration::from_millis(u64::from(wait_ms));
    let mut changes = side.task_changes.subscribe(task);
    let waiting = async {
        loop {
            match side.raft.state().task(&task).map_err(storage)? {
                Some(record) if record.state.is_final() => return Ok(record),
                Some(_) => {}
                // A follower may be about to apply the submission.
                None if tokio::time::timeout(APPLY_WAIT.min(limit / 2), changes.woken()).await.is_ok() => continue,
                None => match record(ctx, side, task).await? {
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
            let receipt = ReceiptBody::of(&record?).sign(ctx.certificate(), ctx.repo.keypair())?;
            Ok(RpcResponse::Receipt(Box::new(receipt)))
        }
        Err(_) => Err(ClusterError::Timeout { what: format!("the end of task {task}"), limit }),
    }
}

/// Signals the changes of tasks to the calls that wait for them, until the node stops.
pub async fn follow_log(ctx: Arc<Ctx>) {
    let Some(side) = &ctx.master else { return };
    let mut events = side.raft.events();
    let signals = [&side.task_changes, &side.task_ends];
    // Calls may have begun before the subscription.
    signals.iter().for_each(|signals| signals.wake_all());
    loop {
        match events.recv().await.map(|(_, event)| event) {
            Ok(Event::TaskSubmitted { id } | Event::TaskAssigned { id, .. } | Event::TaskRequeued { id, .. }) => {
                side.task_changes.wake(&id);
            }
            Ok(Event::TaskEnded { id, .. }) => signals.iter().for_each(|signals| signals.wake(&id)),
            Ok(Event::Reloaded) | Err(RecvError::Lagged(_)) => signals.iter().for_each(|signals| signals.wake_all()),
            Ok(_) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// A task's record, as soon as it has changed after the log index `after`, or as it is after `wait_ms`.
pub async fn changed(
    ctx: &Arc<Ctx>,
    side: &MasterSide,
    task: TaskId,
    after: u64,
    wait_ms: u32,
) -> Result<TaskRecord, ClusterError> {
    let mut changes = side.task_changes.subscribe(task);
    let mut known = record(ctx, side, task).await?.ok_or(ClusterError::NoTask { task })?;
    let limit = tokio::time::sleep(Duration::from_millis(u64::from(wait_ms)));
    tokio::pin!(limit);
    while known.changed_index <= after {
        tokio::select! {
            () = changes.woken() => {}
            () = &mut limit => break,
        }
        // The leader, which was asked above, may be ahead of this master.
        let now = side.raft.state().task(&task).map_err(storage)?;
        if let Some(now) = now.filter(|now| now.changed_index > known.changed_index) {
            known = now;
        }
    }
    Ok(known)
}

/// A page of the tasks in one state, in the order of their acceptance.
pub fn page(side: &MasterSide, state: TaskState, after: Option<(u64, TaskId)>) -> Result<RpcResponse, ClusterError> {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for record in side.raft.state().tasks_in(state, after, PAGE).map_err(storage)? {
        bytes += cbor::to_vec(&record).len();
        page.push(record);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(RpcResponse::Tasks(page))
}

/// Cancels a task for its author or a master.
pub async fn cancel(
    ctx: &Arc<Ctx>,
    side: &MasterSide,
    from: &Certificate,
    task: TaskId,
) -> Result<RpcResponse, ClusterError> {
    let refused = |kind, message| Err(ClusterError::Refused { kind, message });
    let known = record(ctx, side, task).await?.ok_or(ClusterError::NoTask { task })?;
    if known.spec.author != from.peer && from.role != Role::Master {
        let author = known.spec.author;
        return refused(
            Kind::Denied,
            format!("only the node that submitted the task, {author}, and masters can cancel it"),
        );
    }
    match ctx.propose_one(Command::Cancel { task }, LOG_LIMIT).await? {
        Reply::Completed { state: state @ TaskState::Cancelled, index, .. } => {
            Ok(RpcResponse::Task(Some(Box::new(TaskRecord { state, changed_index: index, ..known }))))
        }
        Reply::Completed { state, .. } => {
            refused(Kind::Conflict, format!("task {task} has ended already: it is {state}"))
        }
        other => Err(ClusterError::Raft { reason: format!("a cancellation was answered with {other:?}") }),
    }
}

/// Why a task runs where it does, or why nowhere; on the leader.
pub async fn explain(side: &MasterSide, task: TaskId) -> Result<RpcResponse, ClusterError> {
    let (answer, reply) = oneshot::channel();
    side.leader_task.send(LeaderMsg::Explain { task, answer }).await.map_err(|_| ClusterError::Stopped)?;
    let lost = |_| ClusterError::NoLeader { reason: "the masters are electing a leader".into() };
    if let Some(found) = reply.await.map_err(lost)?.map_err(storage)? {
        return Ok(RpcResponse::Explanation(Box::new(found)));
    }
    let (answer, reply) = oneshot::channel();
    side.leader_task.send(LeaderMsg::PendingReason { task, answer }).await.map_err(|_| ClusterError::Stopped)?;
    Err(match reply.await.map_err(lost)? {
        Some(why) => {
            ClusterError::Refused { kind: Kind::NotFound, message: format!("task {task} is not accepted: {why}") }
        }
        None => ClusterError::NoTask { task },
    })
}

/// The log of a task's last attempt, from the member that runs or ran it. `offset` counts from the start of
/// the attempt `fence`, and is 0 for any other.
pub async fn output(
    ctx: &Arc<Ctx>,
    side: &MasterSide,
    task: TaskId,
    fence: Option<Fence>,
    offset: u64,
    wait_ms: u32,
) -> Result<RpcResponse, ClusterError> {
    let mut known = record(ctx, side, task).await?.ok_or(ClusterError::NoTask { task })?;
    if known.fence.is_none() && !known.state.is_final() {
        known = changed(ctx, side, task, known.changed_index, wait_ms).await?;
    }
    let running = !known.state.is_final();
    let (Some(last), Some(worker)) = (known.fence, known.worker) else {
        return Ok(RpcResponse::Output(Box::new(TaskOutput { running, ..TaskOutput::default() })));
    };
    let offset = if fence.is_none_or(|fence| fence == last) { offset } else { 0 };
    let read = if worker == ctx.peer {
        own_output(ctx, task, last, offset, wait_ms).await
    } else {
        let (began, wait) = (time::now(), Duration::from_millis(u64::from(wait_ms)));
        let request = RpcRequest::Output { task, fence: Some(last), offset, wait_ms };
        match ctx.call_member(worker, request, WORKER_LIMIT + wait).await {
            Ok(read) => read,
            Err(error @ ClusterError::Outdated { .. }) => return Err(error),
            // A caller that waits continues until the worker is back, or until the next attempt.
            Err(_) if running && wait_ms > 0 => {
                tokio::time::sleep(wait.saturating_sub(began.elapsed())).await;
                RpcResponse::Output(Box::new(TaskOutput { offset, printed: offset, ..TaskOutput::default() }))
            }
            Err(error) => {
                let message = format!(
                    "only {worker} has what the task printed, and it does not answer ({error}); start it again"
                );
                return Err(ClusterError::Refused { kind: Kind::NotFound, message });
            }
        }
    };
    let RpcResponse::Output(read) = read else { return Err(unexpected(worker)) };
    Ok(RpcResponse::Output(Box::new(TaskOutput { fence: Some(last), worker: Some(worker), running, ..*read })))
}

/// The log of an attempt of this node.
pub async fn own_output(ctx: &Ctx, task: TaskId, fence: Fence, offset: u64, wait_ms: u32) -> RpcResponse {
    let wait = Duration::from_millis(u64::from(wait_ms));
    RpcResponse::Output(Box::new(ctx.data.output(task, fence, offset, wait).await))
}

/// Has the attempts of a member that stops run elsewhere, on the leader.
pub async fn stopping(side: &MasterSide, from: &Certificate) -> Result<RpcResponse, ClusterError> {
    if let Some(node) = from.node {
        let (answer, done) = oneshot::channel();
        side.leader_task.send(LeaderMsg::Stopping { node, answer }).await.map_err(|_| ClusterError::Stopped)?;
        done.await.map_err(|_| ClusterError::NoLeader { reason: "the leader has changed".into() })?;
    }
    Ok(RpcResponse::Done)
}
