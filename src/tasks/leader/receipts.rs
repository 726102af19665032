//! Signs receipts and refusals, and publishes them, batched when many are queued.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::mpsc;

use ipfs_kit_base::{PeerId, random};
use ipfs_kit_cluster::model::{
    ClusterError, Receipt, ReceiptBody,
    batch::{self, Batch, Item},
    refusal::RefusalBody,
};

use crate::{
    Submitter,
    coalesce::LOAD_THRESHOLD,
    publisher,
    topics::{Audience, Payload, pack_batch, refusals_topic},
};

/// The maximum number of queued notices; more are dropped, and their submitters republish the spec.
const MAX_QUEUED: usize = 4_096;
/// The maximum number of notices that are signed before they are published.
const MAX_BATCH: usize = 256;
/// How long notices are collected for the next message, under load.
const LINGER_DELAY: Duration = Duration::from_millis(2);

/// An answer to a published spec.
pub(super) enum Notice {
    Receipt(Audience, Box<ReceiptBody>),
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
    while let count @ 1.. = queue.recv_many(&mut due, MAX_BATCH).await {
        if let Err(e) = publish(&submitter, std::mem::take(&mut due)).await {
            debug!("failed to publish receipts: {e}");
        }
        if (LOAD_THRESHOLD..MAX_BATCH).contains(&count) {
            tokio::time::sleep(LINGER_DELAY).await;
        }
    }
}

async fn publish(submitter: &Submitter, due: Vec<Notice>) -> Result<(), ClusterError> {
    let Submitter { link, receipts, .. } = submitter;
    let mut batched: BTreeMap<PeerId, Vec<ReceiptBody>> = BTreeMap::new();
    let mut signed: BTreeMap<Audience, Vec<Receipt>> = BTreeMap::new();
    for notice in due {
        match notice {
            Notice::Receipt(Audience::BatchAuthor(author), body) => {
                batched.entry(author).or_default().push(*body)
            }
            Notice::Receipt(audience, body) => {
                let receipt = body.sign(link.certificate(), link.repo.keypair())?;
                receipts.note(receipt.clone());
                signed.entry(audience).or_default().push(receipt);
            }
            Notice::Refusal(author, body) if author == link.peer => receipts.note_refusal(body),
            Notice::Refusal(author, body) => {
                let payloads = Payload::pack(
                    vec![body.sign(link.certificate(), link.repo.keypair())?],
                    random::u64,
                );
                publisher::publish(link, &refusals_topic(&link.cluster, author), payloads).await?;
            }
        }
    }

    for (author, bodies) in batched {
        publish_batches(submitter, author, bodies).await?;
    }
    for (audience, items) in signed {
        publisher::publish(
            link,
            &audience.topic(&link.cluster),
            Payload::pack(items, random::u64),
        )
        .await?;
    }
    Ok(())
}

async fn publish_batches(
    submitter: &Submitter,
    author: PeerId,
    bodies: Vec<ReceiptBody>,
) -> Result<(), ClusterError> {
    let Submitter { link, receipts, .. } = submitter;
    let topic = Audience::BatchAuthor(author).topic(&link.cluster);

    for bodies in batch::divide(bodies, Item::max_bytes) {
        let batch = Batch::sign(bodies, link.certificate(), link.repo.keypair())?;
        if author == link.peer {
            for receipt in batch.into_receipts(&link.cluster, link.clock.now_ms())? {
                receipts.note(receipt);
            }
        } else {
            publisher::publish(link, &topic, vec![pack_batch(&batch, random::u64())]).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use ipfs_kit_cluster::{
        Via,
        model::{TaskState, spec::IN_JOB},
        state::{Command, Event},
    };

    use crate::leader::leader_core::Leader;
    use crate::test_member::Node;

    /// Every member verifies a receipt on the topic, and submitters by RPC do not read it.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn after_a_reload_only_tasks_that_may_have_been_gossiped_get_receipts() {
        const LIMIT: Duration = Duration::from_secs(60);
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let link = master.cluster.link().unwrap();
        let (bodies, mut receipts) = tokio::sync::mpsc::channel(1);
        let mut leader = Leader::new(&master.task_server(), bodies);
        leader.ready = true;

        // `None` is a task that an earlier leader has accepted.
        let cases = [
            (Some(Via::Direct), false, false),
            (Some(Via::Gossip), true, true),
            (None, true, false),
            (None, false, true),
        ];
        for (via, in_job, gossiped) in cases {
            // It stays pending.
            let mut params = BTreeMap::from([("ipfs-kit.needs".to_owned(), "absent".to_owned())]);
            params.extend(in_job.then(|| (IN_JOB.to_owned(), String::new())));
            let id = master
                .cluster
                .submit("noop", None, params, Via::Direct, LIMIT)
                .await
                .unwrap()
                .id;
            leader.submitted_via.extend(via.map(|via| (id, via)));

            leader.reload();
            link.propose_one(Command::Cancel { task: id }, LIMIT)
                .await
                .unwrap();
            leader.handle_event(Event::TaskEnded {
                id,
                state: TaskState::Cancelled,
                attempt: None,
            });
            assert_eq!(
                receipts.try_recv().is_ok(),
                gossiped,
                "{via:?}, in a job: {in_job}"
            );

            leader.submitted_via.insert(id, Via::Direct);
            leader.reload();
            assert!(
                leader.submitted_via.is_empty(),
                "a task whose end was missed is forgotten"
            );
        }

        drop(leader);
        master.stop().await;
    }
}
