//! Submits this member's specs by RPC, many in one call when they queue up.

use std::{sync::Arc, time::Duration};

use futures::future::OptionFuture;
use tokio::{sync::oneshot, time::Instant};

use ipfs_kit_base::time;
use ipfs_kit_cluster::{
    link::{
        Link, REQUEST_TIMEOUT, RpcRequest, RpcResponse,
        batch_messages::{BatchRequest, BatchResponse, TaskAnswer},
        unexpected,
    },
    model::{ClusterError, TaskSpec},
};

use super::{
    Submitter,
    board::News,
    coalesce::{Batches, Outgoing},
    submit::call_master,
};

/// How a spec is sent to a master.
#[derive(Clone, Copy)]
pub(super) struct Call {
    /// How long to wait for the task's end; `None` asks for the receipt of its acceptance.
    pub wait_ms: Option<u32>,
    /// When the search for a leader ends.
    pub deadline: Instant,
}

/// Queues specs for the next call. Each gets one piece of news, unless the membership ends.
pub(super) fn enqueue(author: &Submitter, specs: Vec<Outgoing<Call>>) {
    for rejected in author.calls.push(specs) {
        rejected.address.send(News::Failed(ClusterError::Busy {
            what: "this node is submitting too many tasks",
        }));
    }
}

/// Sends queued specs until the membership ends.
pub(super) async fn run(author: Arc<Submitter>, mut queue: Batches<Call>) {
    let mut last = None;
    while let Some(batches) = queue
        .next(|call| call.wait_ms, OptionFuture::from(last.take()))
        .await
    {
        for batch in batches {
            let (answered, answer) = oneshot::channel();
            last = Some(answer);
            let sending = send(author.clone(), batch, answered);
            author.link.tasks.spawn("batch of tasks", sending);
        }
    }
}

/// Sends one batch. The master responds when the first task ends, so this asks again for the rest.
/// `answered` is dropped with the first response.
async fn send(
    author: Arc<Submitter>,
    mut batch: Vec<Outgoing<Call>>,
    answered: oneshot::Sender<()>,
) {
    let mut answered = Some(answered);
    let began = time::timer_now();
    let wait_ms = batch[0].way.wait_ms;
    let deadline = batch.iter().map(|it| it.way.deadline).min();

    let specs = batch.iter().map(|it| TaskSpec::clone(&it.spec)).collect();
    let mut request = match wait_ms {
        Some(wait_ms) => BatchRequest::Run { specs, wait_ms },
        None => BatchRequest::Submit(specs),
    };
    let mut limit = deadline.unwrap_or(began).saturating_duration_since(began);
    let mut failure: fn(ClusterError) -> News = News::Failed;

    let error = loop {
        let before = batch.len();
        let response = call(&author.link, request, limit).await;
        answered.take();
        if let Err(error) = response.and_then(|response| deliver(&author, &mut batch, response)) {
            break error;
        }
        if batch.is_empty() {
            return;
        }

        failure = News::Interrupted;
        let Some(wait_ms) = wait_ms.filter(|_| batch.len() < before) else {
            break ClusterError::NoLeader {
                reason: "the master that has answered does not know the task yet".into(),
            };
        };
        let remaining = Duration::from_millis(wait_ms.into()).saturating_sub(began.elapsed());
        request = BatchRequest::Wait {
            tasks: batch.iter().map(|it| it.task).collect(),
            wait_ms: remaining.as_millis() as u32,
        };
        limit = REQUEST_TIMEOUT;
    };

    for outgoing in batch {
        outgoing.address.send(failure(duplicate(&error)));
    }
}

/// The same error for each task of a call: with its kind and its message, if not its variant.
fn duplicate(error: &ClusterError) -> ClusterError {
    match error {
        ClusterError::NoLeader { reason } => ClusterError::NoLeader {
            reason: reason.clone(),
        },
        ClusterError::Timeout { what, limit } => ClusterError::Timeout {
            what: what.clone(),
            limit: *limit,
        },
        other => other.to_wire().into(),
    }
}

/// Sends a request, whose response covers each of its tasks.
async fn call(
    link: &Arc<Link>,
    request: BatchRequest,
    limit: Duration,
) -> Result<BatchResponse, ClusterError> {
    let count = request.count();
    let wait = Duration::from_millis(request.wait_ms().unwrap_or(0).into());
    match call_master(link, RpcRequest::Batch(request), limit.saturating_add(wait)).await? {
        RpcResponse::Batch(response) if response.tasks.len() == count => Ok(response),
        _ => Err(unexpected(link.peer)),
    }
}

/// Passes on the answers, and leaves those tasks in `batch` that are still running.
fn deliver(
    Submitter { link, board, .. }: &Submitter,
    batch: &mut Vec<Outgoing<Call>>,
    response: BatchResponse,
) -> Result<(), ClusterError> {
    let receipts = match response.receipts {
        Some(signed) => signed.into_receipts(&link.cluster, link.clock.now_ms())?,
        None => Vec::new(),
    };
    let mut accepted = receipts.iter().map(|receipt| receipt.body().task());

    let mut answers = response.tasks.into_iter();
    batch.retain(|outgoing| {
        match answers.next() {
            Some(TaskAnswer::Progress(it)) => outgoing.address.send(News::Progress(it)),
            Some(TaskAnswer::Error(it)) => outgoing.address.send(News::Failed(it.into())),
            _ => return accepted.next() != Some(outgoing.task),
        }
        false
    });
    board.post(receipts);
    Ok(())
}
