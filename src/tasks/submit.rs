//! Submits tasks by gossip or RPC, and waits for their outcomes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ipfs_kit_base::{
    Cid, Kind,
    backoff::Backoff,
    random,
    retry::{self, Retry},
    time,
};
use ipfs_kit_cluster::{
    link::{
        Link, Response, RpcRequest, RpcResponse, ask, calls::LAST_ATTEMPT, server::MAX_WAIT_MS,
        unexpected,
    },
    model::{
        ClusterError, Receipt, SignedSpec, TaskId, TaskRecord, TaskSpec,
        spec::{IN_JOB, MAX_LIFE_MS},
        view::Submitted,
    },
};

use super::{
    Submitter,
    publisher::{self, Publication, Sent},
};

/// The backoff between publications of the same spec. Each one costs every master a signature
/// check.
const REPUBLISH_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(15),
};
/// After this many publications without a receipt, the spec is published to all members, which
/// forward it, unless all masters are directly reachable.
const DIRECT_PUBLICATIONS: u32 = 3;
/// The backoff between calls while the cluster has no capacity for a task. It grows further than
/// [`retry::REQUEST`], to relieve a leader that is already busy.
const BUSY_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(100),
    max: Duration::from_secs(1),
};
/// How long to wait for the reason why a task is pending; masters of version 1.0 never send it.
const PENDING_REASON_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a master may hold one request for an outcome.
const OUTCOME_WAIT_MS: u32 = 5_000;
/// The shortest time limit of such a request. One that is cut short looks like a lack of masters.
const MIN_OUTCOME_TIMEOUT: Duration = Duration::from_millis(2 * OUTCOME_WAIT_MS as u64);
/// A spec is not republished once its deadline is this close.
const EXPIRY_MARGIN_MS: u64 = 1_000;

/// Creates and signs a spec with this node as its author.
pub fn sign(
    link: &Link,
    kind: &str,
    input: Option<Cid>,
    params: BTreeMap<String, String>,
    life: Duration,
) -> Result<SignedSpec, ClusterError> {
    sign_with_priority(link, 0, kind, input, params, life)
}

/// As [`sign`], with a priority.
pub fn sign_with_priority(
    link: &Link,
    priority: u8,
    kind: &str,
    input: Option<Cid>,
    params: BTreeMap<String, String>,
    life: Duration,
) -> Result<SignedSpec, ClusterError> {
    let spec = spec(link, priority, kind, input, params, life);
    let spec = if spec.params.contains_key(IN_JOB) {
        spec.transient(link.log_ms())
    } else {
        spec
    };
    Ok(spec.sign(link.certificate(), link.repo.keypair())?)
}

/// Creates a spec with this node as its author.
pub fn spec(
    link: &Link,
    priority: u8,
    kind: &str,
    input: Option<Cid>,
    params: BTreeMap<String, String>,
    life: Duration,
) -> TaskSpec {
    let life_ms = u64::try_from(life.as_millis())
        .unwrap_or(u64::MAX)
        .min(MAX_LIFE_MS);
    TaskSpec {
        cluster: link.cluster,
        author: link.peer,
        nonce: random::bytes(),
        kind: kind.into(),
        input,
        params,
        not_after_ms: link.log_ms().saturating_add(life_ms),
        priority,
    }
}

/// Publishes a spec. A master also hands it to its own leader task, because gossipsub does not
/// deliver to the sender. False if no peer received it.
pub async fn publish(author: &Submitter, signed: &SignedSpec) -> Result<bool, ClusterError> {
    publisher::publish_one(author, &Publication::Signed(Arc::new(signed.clone())), true).await
}

/// Submits by gossip: publishes the spec until the accepted receipt arrives. Calls a master only
/// shortly before `limit`, to learn why none has arrived.
pub async fn by_gossip(
    author: &Arc<Submitter>,
    signed: &SignedSpec,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    let id = signed.verify(&author.link.cluster, author.link.log_ms())?;
    until_accepted(
        author,
        id,
        &Publication::Signed(Arc::new(signed.clone())),
        None,
        limit,
    )
    .await
}

/// As [`by_gossip`], for a spec that needs no check. `queued` is its first publication, if that is
/// under way.
pub async fn until_accepted(
    author: &Arc<Submitter>,
    id: TaskId,
    spec: &Publication,
    queued: Option<Sent>,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    let repeating = republish(author, id, spec, queued);
    let timing_out = acceptance_timeout(author, id, limit);
    let refused = || {
        let refusal = author
            .receipts
            .refusal(&id)
            .filter(|refusal| refusal.kind != Kind::Busy)?;
        Some(Err(ClusterError::Refused {
            kind: refusal.kind,
            message: format!("task {id} is refused: {}", refusal.message),
        }))
    };

    tokio::select! {
        answer = author.receipts.wait(&id, |r| r.accepted.map(Ok).or_else(refused)) => {
            answer.map(|accepted| Submitted { id, accepted })
        }
        error = repeating => Err(error),
        ended = membership_ended(&author.link) => Err(ended),
        timed_out = timing_out => Err(timed_out),
    }
}

/// Publishes a spec repeatedly; returns only with an error.
async fn republish(
    author: &Submitter,
    id: TaskId,
    spec: &Publication,
    mut queued: Option<Sent>,
) -> ClusterError {
    let mut sent = 0;
    let mut retry = Retry::new(retry::REQUEST);
    loop {
        let masters_only = sent < DIRECT_PUBLICATIONS
            || author.receipts.refusal(&id).is_some()
            || publisher::reaches(&author.link, None).await;
        let published = match queued.take() {
            Some(queued) => Ok(queued.await == Ok(true)),
            None => Box::pin(publisher::publish_one(author, spec, masters_only)).await,
        };

        let delay = match published {
            Ok(true) => {
                sent += 1;
                republish_delay(sent)
            }
            // No peer has received the spec, perhaps because none subscribes yet.
            Ok(false) => retry.next_delay(),
            Err(error) => return error,
        };
        tokio::time::sleep(delay).await;
    }
}

/// The wait after a number of publications of one spec, with a quarter of the usual jitter.
fn republish_delay(publications: u32) -> Duration {
    REPUBLISH_BACKOFF.wait(publications, random::fraction() / 4.0)
}

/// Returns a timeout error after `limit`. Shortly before, asks the leader why it has not accepted
/// the task, to include the reason.
async fn acceptance_timeout(author: &Submitter, id: TaskId, limit: Duration) -> ClusterError {
    let deadline = tokio::time::sleep(limit);
    let inquiry_timeout = PENDING_REASON_TIMEOUT.min(limit / 2);
    tokio::time::sleep(limit - inquiry_timeout).await;

    let inquiry = async {
        let _permit = author.inquiries.acquire().await;
        waits(&author.link, id).await
    };
    let reason = tokio::time::timeout(inquiry_timeout, Box::pin(inquiry)).await;
    deadline.await;

    let what = match reason {
        Ok(Some(reason)) => format!("a leader to accept task {id}: {reason}"),
        _ => format!("a leader to accept task {id}"),
    };
    ClusterError::Timeout { what, limit }
}

/// Waits until this membership has ended, after which no receipt arrives; returns the reason as an
/// error.
async fn membership_ended(link: &Link) -> ClusterError {
    link.tasks.stopped().await;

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

/// Submits by RPC to a master.
pub async fn direct(
    author: &Arc<Submitter>,
    signed: SignedSpec,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    signed.verify(&author.link.cluster, author.link.log_ms())?;
    send(author, signed, limit).await
}

/// As [`direct`], for a spec that this node has just signed or verified. Workers and leechers wait
/// for capacity until `limit`.
pub async fn send(
    author: &Arc<Submitter>,
    signed: SignedSpec,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    let started = time::timer_now();
    let mut retry = Retry::new(BUSY_BACKOFF);
    loop {
        let call_started = time::timer_now();
        let error = match offer(
            author,
            &signed,
            limit.saturating_sub(call_started - started),
        )
        .await
        {
            Err(
                error @ ClusterError::Refused {
                    kind: Kind::Busy, ..
                },
            ) if author.link.master.is_none() => error,
            result => return result.map_err(|error| with_task(error, &signed.spec, limit)),
        };

        let delay = retry.next_delay();
        // If `limit` cut the next call short, the task could be accepted without the caller
        // knowing.
        if started.elapsed() + delay + call_started.elapsed() + LAST_ATTEMPT >= limit {
            return Err(error);
        }
        tokio::time::sleep(delay).await;
    }
}

/// Names the task in an error that leaves open whether it was accepted within `limit`.
fn with_task(error: ClusterError, spec: &TaskSpec, limit: Duration) -> ClusterError {
    let hint = format!(
        "the task may still be accepted; check with `ipfs-kit task status {}`",
        spec.id()
    );
    match error {
        ClusterError::NoLeader { reason } => ClusterError::NoLeader {
            reason: format!("{reason}; {hint}"),
        },
        ClusterError::Timeout { what, .. } => ClusterError::Timeout {
            what: format!("{what}; {hint}"),
            limit,
        },
        error => error,
    }
}

/// As [`send`], without waiting for capacity.
pub async fn offer(
    author: &Arc<Submitter>,
    signed: &SignedSpec,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    let id = signed.spec.id();
    let request = RpcRequest::Submit(Box::new(signed.clone()));
    let RpcResponse::Receipt(receipt) = call_master(&author.link, request, limit).await? else {
        return Err(unexpected(author.link.peer));
    };

    verify_receipt(&author.link, &receipt)?;
    if receipt.body.task() != id {
        return Err(unexpected(receipt.certificate.peer));
    }

    author.receipts.note((*receipt).clone());
    Ok(Submitted {
        id,
        accepted: *receipt,
    })
}

/// Verifies the receipt of a call. A master answers its own calls, so it has signed the receipt
/// itself.
fn verify_receipt(link: &Link, receipt: &Receipt) -> Result<(), ClusterError> {
    if link.master.is_none() {
        receipt.verify(&link.cluster, link.clock.now_ms())?;
    }
    Ok(())
}

/// Waits for a task's outcome receipt. A spec `published` by this node is published again, which
/// makes the leader repeat its receipts; for any other task a master is asked.
pub async fn outcome(
    author: &Arc<Submitter>,
    task: TaskId,
    published: Option<SignedSpec>,
    limit: Duration,
) -> Result<Receipt, ClusterError> {
    outcome_of(
        author,
        task,
        published.map(|signed| Publication::Signed(Arc::new(signed))),
        limit,
    )
    .await
}

/// As [`outcome`], for a spec that may have been part of a batch.
pub async fn outcome_of(
    author: &Arc<Submitter>,
    task: TaskId,
    published: Option<Publication>,
    limit: Duration,
) -> Result<Receipt, ClusterError> {
    let repeating = async {
        // Without the accepted receipt, the cache has dropped the task: its outcome has most likely
        // arrived long ago.
        let mut round = if author.receipts.get(&task).accepted.is_some() {
            2
        } else {
            0
        };
        let is_valid =
            |spec: &TaskSpec| spec.not_after_ms > author.link.log_ms() + EXPIRY_MARGIN_MS;
        if let Some(published) = published {
            // No receipt arrives by gossip once the membership has ended, but the call below still
            // gets the outcome or an error.
            while is_valid(published.spec()) && !author.link.tasks.is_stopped() {
                tokio::time::sleep(republish_delay(round)).await;
                Box::pin(publisher::publish_one(author, &published, true)).await?;
                round += 1;
            }
        }

        loop {
            let request = RpcRequest::Outcome {
                task,
                wait_ms: OUTCOME_WAIT_MS.min(MAX_WAIT_MS),
            };
            let call = call_master(&author.link, request, limit.max(MIN_OUTCOME_TIMEOUT));
            match Box::pin(call).await {
                Ok(RpcResponse::Receipt(receipt)) => {
                    verify_receipt(&author.link, &receipt)?;
                    if receipt.body.task() == task {
                        author.receipts.note(*receipt);
                    }
                    tokio::task::yield_now().await;
                }
                Ok(_) => return Err(unexpected(author.link.peer)),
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
    };

    tokio::select! {
        // A receipt that has arrived is not asked for again.
        biased;
        outcome = author.receipts.wait(&task, |r| r.outcome) => Ok(outcome),
        failed = repeating => failed,
        () = tokio::time::sleep(limit) => {
            Err(ClusterError::Timeout { what: format!("the end of task {task}"), limit })
        }
    }
}

/// As [`Link::call_any_master`], but repeats the request until `limit` while there is no leader.
async fn call_master(link: &Arc<Link>, request: RpcRequest, limit: Duration) -> Response {
    // Other members repeat their calls anyway, and know the last error.
    if link.master.is_none() {
        return link.call_any_master(request, limit).await;
    }

    let mut last_reason = "no master has answered".to_owned();
    let calling = async {
        let mut retry = Retry::new(retry::REQUEST);
        loop {
            match link.call_any_master(request.clone(), limit).await {
                Err(ClusterError::NoLeader { reason }) => last_reason = reason,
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
