//! Signs receipts and refusals, and publishes them, batched when many are queued.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::mpsc;

use ipfs_kit_base::{PeerId, random};
use ipfs_kit_cluster::{
    model::{
        ClusterError, ReceiptBody,
        batch::{self, Batch, Item, ProvenReceipt},
        refusal::RefusalBody,
    },
    state::tasks::Audience,
};

use crate::{
    Submitter, publisher,
    topics::{Payload, own_receipts_topic, pack_batch, receipts_topic, refusals_topic},
};

/// The maximum number of queued notices; more are dropped, and their submitters republish the spec.
const MAX_QUEUED: usize = 4_096;
/// The maximum number of notices that are signed before they are published.
const MAX_JOINED: usize = 64;
/// How long notices are collected for the next message, while many small ones arrive.
const LINGER_DELAY: Duration = Duration::from_millis(2);
/// The number of simultaneous notices that counts as load. Two do not: one task has two receipts.
const LOAD_THRESHOLD: usize = 3;
/// With this many receipts a message has paid for itself.
const WORTHWHILE_ITEMS: usize = 32;

/// An answer to the published specs of an author.
pub(super) enum Notice {
    Receipts(PeerId, Audience, Vec<ReceiptBody>),
    Refusal(PeerId, RefusalBody),
}

/// Starts the task that publishes notices, and returns its queue.
pub(super) fn start(submitter: &Arc<Submitter>) -> mpsc::Sender<Notice> {
    let (notices, queue) = mpsc::channel(MAX_QUEUED);
    submitter
        .link
        .tasks
        .spawn("receipts", run(submitter.clone(), queue));
    notices
}

async fn run(submitter: Arc<Submitter>, mut queue: mpsc::Receiver<Notice>) {
    let mut due = Vec::new();
    while let joined @ 1.. = queue.recv_many(&mut due, MAX_JOINED).await {
        let count = |notice: &Notice| match notice {
            Notice::Receipts(_, _, bodies) => bodies.len(),
            Notice::Refusal(..) => 1,
        };
        let items: usize = due.iter().map(count).sum();

        if let Err(e) = publish(&submitter, std::mem::take(&mut due)).await {
            debug!("failed to publish receipts: {e}");
        }
        if joined >= LOAD_THRESHOLD && items < WORTHWHILE_ITEMS {
            tokio::time::sleep(LINGER_DELAY).await;
        }
    }
}

async fn publish(submitter: &Submitter, due: Vec<Notice>) -> Result<(), ClusterError> {
    let Submitter { link, board, .. } = submitter;
    let mut receipts = BTreeMap::<(PeerId, Audience), Vec<ReceiptBody>>::new();
    for notice in due {
        match notice {
            Notice::Receipts(author, audience, bodies) => {
                receipts
                    .entry((author, audience))
                    .or_default()
                    .extend(bodies);
            }
            Notice::Refusal(author, body) if author == link.peer => board.post_refusal(body),
            Notice::Refusal(author, body) => {
                let refusal = body.sign(link.certificate(), link.repo.keypair())?;
                let payloads = Payload::pack(vec![refusal], random::u64);
                publisher::publish(link, &refusals_topic(&link.cluster, author), payloads).await?;
            }
        }
    }

    for ((author, audience), bodies) in receipts {
        let topic = match audience {
            Audience::Everyone => receipts_topic(&link.cluster),
            _ => own_receipts_topic(&link.cluster, author),
        };
        for bodies in batch::divide(bodies, Item::max_bytes) {
            let payloads = match audience {
                Audience::BatchAuthor => sign_together(submitter, author, bodies)?,
                _ => sign_each(submitter, bodies)?,
            };
            publisher::publish(link, &topic, payloads).await?;
        }
    }
    Ok(())
}

/// The message with a batch of receipts; none if this master is their author.
fn sign_together(
    Submitter { link, board, .. }: &Submitter,
    author: PeerId,
    bodies: Vec<ReceiptBody>,
) -> Result<Vec<Vec<u8>>, ClusterError> {
    let batch = Batch::sign(bodies, link.certificate(), link.repo.keypair())?;
    if author != link.peer {
        return Ok(vec![pack_batch(&batch, random::u64())]);
    }

    board.post(batch.into_receipts(&link.cluster, link.clock.now_ms())?);
    Ok(Vec::new())
}

/// The messages with receipts that have a signature each.
fn sign_each(
    Submitter { link, board, .. }: &Submitter,
    bodies: Vec<ReceiptBody>,
) -> Result<Vec<Vec<u8>>, ClusterError> {
    let sign = |body: ReceiptBody| body.sign(link.certificate(), link.repo.keypair());
    let receipts = bodies
        .into_iter()
        .map(sign)
        .collect::<Result<Vec<_>, _>>()?;

    // Gossipsub does not deliver to the sender.
    board.post(receipts.iter().cloned().map(ProvenReceipt::from));
    Ok(Payload::pack(receipts, random::u64))
}
