//! Submits this member's specs by RPC, many in one call when they queue up.
//!
//! A batch is sent once, to one master. A task that the batch does not settle is resubmitted
//! individually by [`submit`], whose calls masters of all releases support. That is safe because
//! equal specs have the same task id.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{sync::oneshot, time::timeout};

use ipfs_kit_base::{Kind, PeerId, time};
use ipfs_kit_cluster::{
    link::{
        Link, REQUEST_TIMEOUT, RpcRequest, RpcResponse,
        batch_messages::{BatchRequest, BatchResponse, TaskAnswer},
        rpc::PROTOCOL,
    },
    model::{
        ClusterError, Receipt, TaskId, TaskRecord, TaskSpec,
        batch::{self, Item},
        cluster_error::WireError,
        progress::Progress,
    },
};

use super::{
    Submitter,
    coalesce::{Batches, Items},
    submit,
};

/// How long submissions are collected for the next call, under load.
pub(super) const LINGER_DELAY: Duration = Duration::from_millis(1);

/// The submission of one task.
#[derive(Clone)]
pub struct Call {
    pub task: TaskId,
    pub spec: Arc<TaskSpec>,
    /// How long to wait for the task's end; `None` asks for the receipt of its acceptance.
    pub wait_ms: Option<u32>,
}

/// The result of a batch call for one task.
pub(super) enum Answer {
    Receipt(Box<Receipt>),
    Progress(Box<Progress>),
    Refused(WireError),
    /// Nothing was sent, since the master is not known to take batches.
    Unsupported,
}

/// A queued call.
pub struct Ticket {
    call: Call,
    answer: oneshot::Receiver<Answer>,
}

/// Queues calls for the next batch.
pub fn enqueue(author: &Submitter, calls: Vec<Call>) -> Vec<Ticket> {
    let answers = author.calls.push(calls.iter().cloned());
    calls
        .into_iter()
        .zip(answers)
        .map(|(call, answer)| Ticket { call, answer })
        .collect()
}

impl Ticket {
    /// The verified receipt of the task's acceptance.
    pub async fn receipt(
        self,
        author: &Arc<Submitter>,
        limit: Duration,
    ) -> Result<Receipt, ClusterError> {
        let started = time::timer_now();
        match timeout(limit / 2, self.answer).await {
            Ok(Ok(Answer::Receipt(receipt))) => Ok(*receipt),
            Ok(Ok(Answer::Refused(error))) => Err(error.into()),
            _ => {
                Box::pin(send_alone(
                    author,
                    &self.call.spec,
                    limit.saturating_sub(started.elapsed()),
                ))
                .await
            }
        }
    }

    /// The task's record at its end, or as it is after the time to wait.
    pub async fn record(
        self,
        author: &Arc<Submitter>,
        limit: Duration,
    ) -> Result<TaskRecord, ClusterError> {
        let Call {
            task,
            spec,
            wait_ms,
        } = self.call;
        let wait_ms = wait_ms.unwrap_or(0);
        let wait = Duration::from_millis(wait_ms.into());
        let started = time::timer_now();

        match timeout(limit / 2 + wait, self.answer).await {
            Ok(Ok(Answer::Progress(progress))) => {
                return Ok(progress.into_record(task, Arc::unwrap_or_clone(spec)));
            }
            Ok(Ok(Answer::Refused(error))) => return Err(error.into()),
            Ok(Ok(Answer::Unsupported)) => {
                let request = RpcRequest::Run {
                    spec: Box::new(TaskSpec::clone(&spec)),
                    wait_ms,
                };
                if let Some(RpcResponse::Task(Some(record))) =
                    Box::pin(author.link.try_pipelined(request, limit)).await
                {
                    return Ok(*record);
                }
            }
            _ => {}
        }

        let remaining = limit.saturating_sub(started.elapsed()).max(limit / 2);
        Box::pin(send_alone(author, &spec, remaining)).await?;

        // The result is ignored, because the record shows whether the task has ended.
        let _ = Box::pin(submit::outcome(author, task, None, wait)).await;
        let _permit = timeout(limit, author.inquiries.acquire()).await;
        Box::pin(submit::record(&author.link, task, limit)).await
    }
}

/// Signs a spec and submits it outside a batch.
async fn send_alone(
    author: &Arc<Submitter>,
    spec: &TaskSpec,
    limit: Duration,
) -> Result<Receipt, ClusterError> {
    let signed = spec
        .clone()
        .sign(author.link.certificate(), author.link.repo.keypair())?;
    Ok(submit::send(author, signed, limit).await?.accepted)
}

/// Sends queued calls until the membership ends.
pub(super) async fn run(author: Arc<Submitter>, mut queue: Batches<Call, Answer>) {
    while let Some(due) = queue.next().await {
        let Some(master) = master_for_batches(&author.link) else {
            for (_, answer) in due {
                let _ = answer.send(Answer::Unsupported);
            }
            continue;
        };

        let mut by_wait: BTreeMap<Option<u32>, Items<Call, Answer>> = BTreeMap::new();
        for (call, answer) in due {
            by_wait
                .entry(call.wait_ms)
                .or_default()
                .push((call, answer));
        }

        for (wait_ms, calls) in by_wait {
            for calls in batch::divide(calls, |(call, _)| call.spec.max_bytes()) {
                author.link.tasks.spawn(
                    "batch of tasks",
                    send(author.link.clone(), master, calls, wait_ms),
                );
            }
        }
    }
}

/// The master to send batches to, if it supports them. A master of an earlier release would close
/// the stream of pipelined calls at the first batch.
fn master_for_batches(link: &Link) -> Option<PeerId> {
    if link.master.is_some() {
        return Some(link.peer);
    }
    link.candidates(None)
        .first()
        .copied()
        .filter(|master| link.net.peers().speaks(master, PROTOCOL))
}

/// Sends one batch. The master responds when the first task ends, so this polls again for the rest.
async fn send(
    link: Arc<Link>,
    master: PeerId,
    mut calls: Items<Call, Answer>,
    wait_ms: Option<u32>,
) {
    let deadline = time::timer_now() + Duration::from_millis(wait_ms.unwrap_or(0).into());
    let specs = calls
        .iter()
        .map(|(call, _)| TaskSpec::clone(&call.spec))
        .collect();
    let mut request = match wait_ms {
        Some(wait_ms) => BatchRequest::Run { specs, wait_ms },
        None => BatchRequest::Submit(specs),
    };

    loop {
        let pending_before = calls.len();
        let Some(response) = call_master(&link, master, request).await else {
            return;
        };

        calls = deliver(&link, calls, response);
        if calls.is_empty() || calls.len() == pending_before || wait_ms.is_none() {
            return;
        }

        let remaining = deadline.saturating_duration_since(time::timer_now());
        let tasks = calls.iter().map(|(call, _)| call.task).collect();
        request = BatchRequest::Wait {
            tasks,
            wait_ms: remaining.as_millis() as u32,
        };
    }
}

/// Sends a batch request; `None` if the call fails or the response does not cover every task.
async fn call_master(link: &Link, master: PeerId, request: BatchRequest) -> Option<BatchResponse> {
    let count = request.count();
    let limit = REQUEST_TIMEOUT + Duration::from_millis(request.wait_ms().unwrap_or(0).into());
    let response = match link.master {
        Some(_) => link
            .call_any_master(RpcRequest::Batch(request), limit)
            .await
            .ok()?,
        None => {
            link.try_pipelined_at(master, RpcRequest::Batch(request), limit)
                .await?
        }
    };

    match response {
        RpcResponse::Batch(response) if response.tasks.len() == count => Some(response),
        _ => None,
    }
}

/// Answers the callers whose tasks are settled; returns the calls whose tasks are still running.
fn deliver(
    link: &Link,
    calls: Items<Call, Answer>,
    response: BatchResponse,
) -> Items<Call, Answer> {
    let receipts = response
        .receipts
        .and_then(|batch| batch.into_receipts(&link.cluster, link.clock.now_ms()).ok());
    let mut receipts = receipts.into_iter().flatten();

    let mut waiting = Vec::new();
    for ((call, caller), answer) in calls.into_iter().zip(response.tasks) {
        let answer = match answer {
            TaskAnswer::Progress(progress) => Answer::Progress(progress),
            TaskAnswer::Error(error) if is_final(link, &error) => Answer::Refused(error),
            TaskAnswer::Error(_) => continue,
            TaskAnswer::Accepted => match receipts
                .next()
                .filter(|receipt| receipt.body.task() == call.task)
            {
                Some(receipt) => Answer::Receipt(Box::new(receipt)),
                None => {
                    waiting.push((call, caller));
                    continue;
                }
            },
        };
        let _ = caller.send(answer);
    }
    waiting
}

/// Whether an error ends the submission. Workers and leechers wait for capacity.
fn is_final(link: &Link, error: &WireError) -> bool {
    match error.kind {
        Kind::Invalid | Kind::Denied | Kind::Conflict => true,
        Kind::Busy => link.master.is_some(),
        _ => false,
    }
}
