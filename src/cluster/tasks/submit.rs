//! Submits tasks by gossip or RPC, and waits for their outcomes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    Submitter,
    publisher::{self, Publication, Sent},
};
use crate::base::{Cid, Kind, backoff::Backoff, random, time};
use crate::cluster::link::{
    Link, Response, RpcRequest, RpcResponse, calls::LAST_ATTEMPT, server::MAX_WAIT_MS, unexpected,
};
use crate::cluster::model::{
    ClusterError, Receipt, SignedSpec, TaskId, TaskRecord, TaskSpec,
    spec::{IN_JOB, MAX_LIFE_MS},
    view::Submitted,
};

/// The backoff between publications of the same spec.
const REPEAT: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(15),
};
/// After so many publications without a receipt, all members forward the spec if the leader may be
/// out of reach.
const DIRECT_PUBLICATIONS: u32 = 3;
/// The retry interval while no peer subscribes to the topic or no leader is known.
const RETRY: Duration = Duration::from_millis(100);
/// The backoff between calls while the cluster has no capacity for a task.
const NO_ROOM: Backoff = Backoff {
    base: RETRY,
    max: Duration::from_secs(1),
};
/// Timeout of the question why a task is pending; masters of version 1.0 never answer it.
const WAITS_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a master may hold one request for an outcome.
const OUTCOME_WAIT_MS: u32 = 5_000;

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
pub(crate) fn spec(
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
pub(in crate::cluster) async fn until_accepted(
    author: &Arc<Submitter>,
    id: TaskId,
    spec: &Publication,
    mut queued: Option<Sent>,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    let repeating = async {
        let mut sent = 0;
        loop {
            let is_heard = sent < DIRECT_PUBLICATIONS
                || author.receipts.refusal(&id).is_some()
                || publisher::reaches(&author.link, None).await;
            let is_received = match queued.take() {
                Some(queued) => queued.await == Ok(true),
                None => Box::pin(publisher::publish_one(author, spec, is_heard)).await?,
            };
            let wait = if is_received {
                sent += 1;
                REPEAT.wait(sent, random::fraction() / 4.0)
            } else {
                RETRY
            };
            tokio::time::sleep(wait).await;
        }
    };
    let timing_out = async {
        let deadline = tokio::time::sleep(limit);
        let asking = WAITS_TIMEOUT.min(limit / 2);
        tokio::time::sleep(limit - asking).await;
        let inquiry = async {
            let _permit = author.inquiries.acquire().await;
            waits(&author.link, id).await
        };
        let why = tokio::time::timeout(asking, Box::pin(inquiry))
            .await
            .ok()
            .flatten();
        deadline.await;
        let what = match why {
            Some(why) => format!("{why}. The accepted receipt of task {id}"),
            None => format!("the accepted receipt of task {id}"),
        };
        ClusterError::Timeout { what, limit }
    };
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
        failed = repeating => failed,
        ended = membership_ended(&author.link) => Err(ended),
        timed_out = timing_out => Err(timed_out),
    }
}

/// Waits until this membership has ended, after which no receipt arrives; returns the reason as an
/// error.
async fn membership_ended(link: &Link) -> ClusterError {
    link.tasks.stopped().await;
    let (kind, message) = match link.next_role() {
        Some(next) => (
            Kind::Offline,
            format!(
                "this node is becoming a {}; try again when it is one",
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
pub(in crate::cluster) async fn send(
    author: &Arc<Submitter>,
    signed: SignedSpec,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    let began = time::timer_now();
    let mut refusals = 0;
    loop {
        let called = time::timer_now();
        let error = match offer(author, &signed, limit.saturating_sub(called - began)).await {
            Err(
                error @ ClusterError::Refused {
                    kind: Kind::Busy, ..
                },
            ) if author.link.master.is_none() => error,
            ended => return ended.map_err(|error| with_task(error, &signed.spec, limit)),
        };
        refusals += 1;
        let pause = NO_ROOM.wait(refusals, random::fraction());
        // A call that the limit cuts short could be accepted unseen.
        if began.elapsed() + pause + called.elapsed() + LAST_ATTEMPT >= limit {
            return Err(error);
        }
        tokio::time::sleep(pause).await;
    }
}

/// Names the task in an error that leaves open whether it was accepted within `limit`.
fn with_task(error: ClusterError, spec: &TaskSpec, limit: Duration) -> ClusterError {
    let unsure = format!(
        "'ipfs-kit task status {}' shows later whether the task was accepted all the same",
        spec.id()
    );
    match error {
        ClusterError::NoLeader { reason } => ClusterError::NoLeader {
            reason: format!("{reason}; {unsure}"),
        },
        ClusterError::Timeout { what, .. } => ClusterError::Timeout {
            what: format!("{what} ({unsure})"),
            limit,
        },
        error => error,
    }
}

/// As [`send`], without waiting for capacity.
pub(crate) async fn offer(
    author: &Arc<Submitter>,
    signed: &SignedSpec,
    limit: Duration,
) -> Result<Submitted, ClusterError> {
    let id = signed.spec.id();
    let RpcResponse::Receipt(receipt) = ask(
        &author.link,
        RpcRequest::Submit(Box::new(signed.clone())),
        limit,
    )
    .await?
    else {
        return Err(unexpected(author.link.peer));
    };
    check(&author.link, &receipt)?;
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
fn check(link: &Link, receipt: &Receipt) -> Result<(), ClusterError> {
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
pub(in crate::cluster) async fn outcome_of(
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
        let alive = |spec: &TaskSpec| spec.not_after_ms > author.link.log_ms() + 1_000;
        if let Some(published) = published {
            // No receipt arrives after this membership, but a master still answers, or says why
            // not.
            while alive(published.spec()) && !author.link.tasks.is_stopped() {
                tokio::time::sleep(REPEAT.wait(round, random::fraction() / 4.0)).await;
                Box::pin(publisher::publish_one(author, &published, true)).await?;
                round += 1;
            }
        }
        loop {
            let question = RpcRequest::Outcome {
                task,
                wait_ms: OUTCOME_WAIT_MS.min(MAX_WAIT_MS),
            };
            match Box::pin(ask(&author.link, question, limit)).await {
                Ok(RpcResponse::Receipt(receipt)) => {
                    check(&author.link, &receipt)?;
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
async fn ask(link: &Arc<Link>, question: RpcRequest, limit: Duration) -> Response {
    // Other members repeat their calls anyway, and know the last error.
    if link.master.is_none() {
        return link.call_any_master(question, limit).await;
    }
    let mut leaderless = "no master has answered".to_owned();
    let asking = async {
        loop {
            match link.call_any_master(question.clone(), limit).await {
                Err(ClusterError::NoLeader { reason }) => leaderless = reason,
                answer => return answer,
            }
            tokio::time::sleep(RETRY).await;
        }
    };
    match tokio::time::timeout(limit, asking).await {
        Ok(answer) => answer,
        Err(_) => Err(ClusterError::NoLeader { reason: leaderless }),
    }
}

/// Why a task is pending, as the leader explains it; `None` if nothing blocks the task or no leader
/// answers.
pub async fn waits(link: &Arc<Link>, task: TaskId) -> Option<String> {
    match link
        .call_any_master(RpcRequest::Waits(task), WAITS_TIMEOUT)
        .await
    {
        Ok(RpcResponse::Waits(waits)) => waits,
        Ok(_) | Err(_) => None,
    }
}

/// A task's record, as a master has it.
pub async fn record(
    link: &Arc<Link>,
    task: TaskId,
    limit: Duration,
) -> Result<TaskRecord, ClusterError> {
    match ask(link, RpcRequest::Task(task), limit).await? {
        RpcResponse::Task(Some(record)) => Ok(*record),
        RpcResponse::Task(None) => Err(ClusterError::NoTask { task }),
        _ => Err(unexpected(link.peer)),
    }
}
