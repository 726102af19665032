//! Signs receipts and publishes them on the receipts topic, batched when many are queued.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::base::random;
use crate::cluster::model::ReceiptBody;
use crate::cluster::tasks::{
    Submitter,
    topics::{MAX_ITEMS, Payload, receipts_topic},
};
use crate::net::NetError;

/// Most queued receipts; more are dropped, and their submitters repeat the spec.
const QUEUE: usize = 4_096;

/// Starts the task that publishes receipts.
pub(super) fn start(submitter: &Arc<Submitter>) -> mpsc::Sender<ReceiptBody> {
    let (bodies, queue) = mpsc::channel(QUEUE);
    submitter.link.tasks.spawn("receipts", publish(submitter.clone(), queue));
    bodies
}

async fn publish(submitter: Arc<Submitter>, mut queue: mpsc::Receiver<ReceiptBody>) {
    let topic = receipts_topic(&submitter.link.cluster);
    let mut due = Vec::with_capacity(MAX_ITEMS);
    while queue.recv_many(&mut due, MAX_ITEMS).await > 0 {
        let mut receipts = Vec::with_capacity(due.len());
        for body in due.drain(..) {
            match body.sign(submitter.link.certificate(), submitter.link.repo.keypair()) {
                Ok(receipt) => {
                    submitter.receipts.note(receipt.clone());
                    receipts.push(receipt);
                }
                Err(e) => tracing::error!("a receipt cannot be signed: {e}"),
            }
        }
        for payload in Payload::pack(receipts, random::u64) {
            match submitter.link.net.gossip().publish(&topic, payload).await {
                Ok(()) | Err(NetError::NoPeers { .. }) => {}
                Err(e) => tracing::debug!("receipts were not published: {e}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use crate::cluster::{
        Via,
        model::{TaskState, spec::IN_JOB},
        state::{Command, Event},
        tasks::leader::leader_core::Leader,
        tests::Node,
    };

    /// Every member verifies a receipt on the topic, and submitters by RPC do not read it.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn after_a_reload_only_tasks_that_may_have_been_gossiped_get_receipts() {
        const LIMIT: Duration = Duration::from_secs(60);
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let link = master.cluster.link().unwrap();
        let (bodies, mut receipts) = tokio::sync::mpsc::channel(1);
        let mut leader = Leader::new(&master.services().tasks, bodies);
        leader.ready = true;
        // `None` is a task that an earlier leader has accepted.
        let cases = [(Some(Via::Direct), false, false), (Some(Via::Gossip), true, true)];
        for (via, in_job, gossiped) in cases.into_iter().chain([(None, true, false), (None, false, true)]) {
            // It stays pending.
            let mut params = BTreeMap::from([("ipfs-kit.needs".to_owned(), "absent".to_owned())]);
            params.extend(in_job.then(|| (IN_JOB.to_owned(), String::new())));
            let id = master.cluster.submit("noop", None, params, Via::Direct, LIMIT).await.unwrap().id;
            leader.submitted_via.extend(via.map(|via| (id, via)));
            leader.reload();
            link.propose_one(Command::Cancel { task: id }, LIMIT).await.unwrap();
            leader.handle_event(Event::TaskEnded { id, state: TaskState::Cancelled, attempt: None });
            assert_eq!(receipts.try_recv().is_ok(), gossiped, "{via:?}, in a job: {in_job}");

            leader.submitted_via.insert(id, Via::Direct);
            leader.reload();
            assert!(leader.submitted_via.is_empty(), "a task whose end was missed is forgotten");
        }
        drop(leader);
        master.stop().await;
    }
}
