//! Validates the messages of the topics of specs, receipts and refusals: only valid ones are
//! forwarded and used.

use std::sync::Arc;

use tokio::sync::mpsc;

use ipfs_kit_base::{
    HasKind, Kind,
    retry::{self, Retry},
};
use ipfs_kit_cluster::{
    link::Link,
    local::{
        boot_ms,
        metrics::{MessageVerdict, RECEIPTS, TASKS},
    },
    model::{SignedSpec, TaskId, TaskSpec, refusal::RefusalBody},
    state::tasks::Audience,
};
use ipfs_kit_net::{Incoming, NetError};

use super::{
    Submitter,
    bucket::Buckets,
    leader::{LeaderMsg, Source, Submission},
    topics::{
        batches_topic, own_receipts_topic, read_batch, read_receipts_of, read_refusals,
        receipts_topic, refusals_topic, submissions_topic, tasks_topic, time_of_check, unpack,
        verify_spec,
    },
};

/// The maximum number of messages that wait for validation; further ones are not forwarded.
const MAX_QUEUED_MESSAGES: usize = 1_024;
/// The rate-limit tokens that a spec on the masters' topic costs; allows 5,000 a second.
const SUBMISSION_COST: f64 = 0.04;
/// The tokens that each spec of a batch costs after the first; allows 100,000 a second.
const BATCHED_COST: f64 = 0.002;
/// A follower reads batches up to this size, a few specs. It keeps them only to save their author a
/// repetition after an election, which is not worth its time under load.
const MAX_FOLLOWED_BYTES: usize = 1_536;
/// The reason in the refusal of a spec that exceeds its author's rate limit.
const RATE_LIMITED: &str = "its author publishes too many tasks per second";

/// Subscribes to a topic, retrying on failure; `None` once the network has stopped.
async fn subscribe(link: &Link, topic: &str) -> Option<mpsc::Receiver<Incoming>> {
    let mut retry = Retry::new(retry::SERVICE);
    loop {
        match link
            .net
            .gossip()
            .subscribe(topic, MAX_QUEUED_MESSAGES)
            .await
        {
            Ok(incoming) => return Some(incoming),
            Err(NetError::Stopped) => return None,
            Err(e) => warn!(topic, "failed to subscribe to the topic: {e}"),
        }
        retry.wait().await;
    }
}

/// Validates specs, and on a master hands them to the leader task. Forged, foreign and long expired
/// specs are rejected, floods are not forwarded.
pub async fn specs(submitter: Arc<Submitter>) {
    let tasks = &submitter.link.tasks;
    if submitter.server.is_some() {
        tasks.spawn("task submissions", receive_specs(submitter.clone(), true));
        tasks.spawn("task batches", batches(submitter.clone()));
    }
    receive_specs(submitter, false).await;
}

/// Reads the masters' topic of specs, or the topic that all members forward.
async fn receive_specs(submitter: Arc<Submitter>, masters_only: bool) {
    let link = &submitter.link;
    let (topic, cost) = if masters_only {
        (submissions_topic(&link.cluster), SUBMISSION_COST)
    } else {
        (tasks_topic(&link.cluster), 1.0)
    };
    let Some(mut incoming) = subscribe(link, &topic).await else {
        return;
    };

    let mut buckets = Buckets::default();
    while let Some(message) = incoming.recv().await {
        await_clocks(&submitter).await;
        let validated = validate_specs(&submitter, &message, masters_only, &mut |specs| {
            buckets.take(message.author, specs as f64 * cost, boot_ms())
        });
        match validated {
            Ok(specs) => {
                link.metrics.judged(TASKS, MessageVerdict::Accepted);
                message.accept();
                if submitter.server.is_some() {
                    let audience = match masters_only {
                        true => Audience::Author,
                        false => Audience::Everyone,
                    };
                    submit_signed(&submitter, &specs, audience);
                }
            }
            Err(MessageVerdict::Ignored) => {
                link.metrics.judged(TASKS, MessageVerdict::Ignored);
                message.ignore();
            }
            Err(verdict) => {
                link.metrics.judged(TASKS, verdict);
                message.reject();
            }
        }
    }
}

/// A leader refuses expired specs for good, so it first waits for the other masters' clocks.
async fn await_clocks(submitter: &Submitter) {
    if leads(submitter) {
        submitter.link.clock.settled().await;
    }
}

fn leads(submitter: &Submitter) -> bool {
    let server = submitter.server.as_ref();
    server.is_some_and(|server| *server.raft.watch_leads().borrow())
}

/// Hands the specs of a valid message to the leader task, as a batch for each author.
fn submit_signed(submitter: &Submitter, specs: &[SignedSpec], audience: Audience) {
    for signed in specs.chunk_by(|a, b| a.certificate == b.certificate) {
        let submission = Submission {
            specs: Vec::from_iter(signed.iter().map(|it| (it.spec.id(), it.spec.clone()))),
            source: Source::Published(audience, Box::new(signed[0].certificate.clone())),
        };
        notify_leader(submitter, LeaderMsg::Submit(submission));
    }
}

/// Returns the specs of a valid message. `allow` charges a number of specs to the publisher's rate
/// limit, and returns whether they are within it.
fn validate_specs(
    submitter: &Submitter,
    message: &Incoming,
    masters_only: bool,
    allow: &mut dyn FnMut(usize) -> bool,
) -> Result<Vec<SignedSpec>, MessageVerdict> {
    let cluster = &submitter.link.cluster;
    let now_ms = submitter.link.log_ms();
    let rejected = |e| {
        debug!(author = %message.author, via = %message.via, "rejected a task message: {e}");
        MessageVerdict::Rejected
    };

    // A refusal is sent only if the author published the message itself: another peer could have
    // altered the signature.
    let refuse = |signed: &SignedSpec, kind, reason| {
        let SignedSpec {
            spec, certificate, ..
        } = signed;
        if spec.author == message.author
            && certificate
                .verify_shown_by(spec.author, cluster, certificate.issued_ms)
                .is_ok()
        {
            notify_leader(
                submitter,
                LeaderMsg::Refuse(
                    spec.author,
                    RefusalBody {
                        task: spec.id(),
                        kind,
                        message: reason,
                    },
                ),
            );
        }
    };

    // The first spec is charged before decoding, so that a flood costs little.
    if !allow(1) {
        return Err(MessageVerdict::Ignored);
    }
    let specs: Vec<SignedSpec> = unpack(&message.data).map_err(rejected)?;
    if !allow(specs.len() - 1) {
        refuse(&specs[0], Kind::Busy, RATE_LIMITED.into());
        return Err(MessageVerdict::Ignored);
    }

    for signed in &specs {
        // On the common topic, members of earlier releases must come to the same verdict.
        verify_spec(
            signed,
            masters_only.then_some(message.author),
            cluster,
            now_ms,
        )
        .inspect_err(|e| refuse(signed, e.kind(), e.to_string()))
        .map_err(rejected)?;
        submitter.link.note_member(&signed.certificate);
    }
    Ok(specs)
}

/// Hands the specs of valid batches to the leader task, on a master.
async fn batches(submitter: Arc<Submitter>) {
    let link = &submitter.link;
    let Some(mut incoming) = subscribe(link, &batches_topic(&link.cluster)).await else {
        return;
    };

    let mut buckets = Buckets::default();
    while let Some(message) = incoming.recv().await {
        if !leads(&submitter) && message.data.len() > MAX_FOLLOWED_BYTES {
            message.ignore();
            continue;
        }

        await_clocks(&submitter).await;
        let verdict = validate_batch(&submitter, &message, &mut buckets);
        match verdict {
            MessageVerdict::Rejected => message.reject(),
            // Not even a valid batch is forwarded: its author sends it to every master, and each
            // copy costs a check.
            _ => message.ignore(),
        }
        link.metrics.judged(TASKS, verdict);
    }
}

/// Validates a batch, and hands its valid specs and the refusals of the others to the leader task.
fn validate_batch(
    submitter: &Submitter,
    message: &Incoming,
    buckets: &mut Buckets,
) -> MessageVerdict {
    if !buckets.take(message.author, SUBMISSION_COST, boot_ms()) {
        return MessageVerdict::Ignored;
    }

    let link = &submitter.link;
    let now_ms = link.log_ms();
    let (mut specs, certificate) = match read_batch(&message.data, &link.cluster, now_ms) {
        Ok(batch) => batch,
        Err(e) => {
            debug!(author = %message.author, via = %message.via, "rejected a task batch: {e}");
            return MessageVerdict::Rejected;
        }
    };

    // Another peer could replay it under ever new ids, each with a bucket of its own.
    let author = certificate.peer;
    if author != message.author {
        return MessageVerdict::Rejected;
    }
    link.note_member(&certificate);

    let refuse = |task, kind, message| {
        notify_leader(
            submitter,
            LeaderMsg::Refuse(
                author,
                RefusalBody {
                    task,
                    kind,
                    message,
                },
            ),
        )
    };
    if !buckets.take(author, (specs.len() - 1) as f64 * BATCHED_COST, boot_ms()) {
        refuse(specs[0].0, Kind::Busy, RATE_LIMITED.into());
        return MessageVerdict::Ignored;
    }

    specs.retain(|(task, spec): &(TaskId, TaskSpec)| {
        let checked = spec.check(&link.cluster, time_of_check(spec, now_ms));
        let refused = checked.inspect_err(|e| refuse(*task, e.kind(), e.to_string()));
        refused.is_ok()
    });
    let source = Source::Published(Audience::BatchAuthor, Box::new(certificate));
    notify_leader(submitter, LeaderMsg::Submit(Submission { specs, source }));
    MessageVerdict::Accepted
}

/// Queues a message for the leader task, if this member is a master. A full queue drops the
/// message: the author publishes its spec again.
fn notify_leader(submitter: &Submitter, message: LeaderMsg) {
    if let Some(server) = &submitter.server
        && server.leader_task.try_send(message).is_err()
    {
        debug!("dropped a spec: the leader task's queue is full");
    }
}

/// Validates receipts and refusals, and stores them.
pub async fn receipts(submitter: Arc<Submitter>) {
    futures::join!(
        receipts_for(&submitter, Audience::Author),
        receipts_for(&submitter, Audience::Everyone),
        refusals(&submitter)
    );
}

async fn refusals(Submitter { link, board, .. }: &Submitter) {
    let Some(mut incoming) = subscribe(link, &refusals_topic(&link.cluster, link.peer)).await
    else {
        return;
    };

    while let Some(message) = incoming.recv().await {
        match read_refusals(&message.data, &link.cluster, link.clock.now_ms()) {
            Ok(refusals) => {
                message.accept();
                for refusal in refusals {
                    board.post_refusal(refusal.body);
                }
            }
            Err(_) => message.reject(),
        }
    }
}

async fn receipts_for(submitter: &Submitter, audience: Audience) {
    let link = &submitter.link;
    let topic = match audience {
        Audience::Everyone => receipts_topic(&link.cluster),
        _ => own_receipts_topic(&link.cluster, link.peer),
    };
    let Some(mut incoming) = subscribe(link, &topic).await else {
        return;
    };

    while let Some(message) = incoming.recv().await {
        let publisher = (audience != Audience::Everyone).then_some(message.author);
        match read_receipts_of(publisher, &message.data, &link.cluster, link.clock.now_ms()) {
            Err(e) => {
                debug!(
                    author = %message.author,
                    via = %message.via,
                    "rejected a receipt message: {e}"
                );
                link.metrics.judged(RECEIPTS, MessageVerdict::Rejected);
                message.reject();
            }
            Ok(receipts) => {
                link.metrics.judged(RECEIPTS, MessageVerdict::Accepted);
                message.accept();
                submitter.board.post(receipts);
            }
        }
    }
}
