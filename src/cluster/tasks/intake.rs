//! Validates the messages of the tasks and receipts topics: only valid ones are forwarded and used.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::{
    Submitter,
    bucket::Buckets,
    leader::LeaderMsg,
    topics::{read_receipts, read_specs, receipts_topic, tasks_topic},
};
use crate::cluster::link::Link;
use crate::cluster::local::{
    boot_ms,
    metrics::{MessageVerdict, RECEIPTS, TASKS},
};
use crate::net::{Incoming, NetError};

/// Most messages that wait for validation; further ones are not forwarded.
const BOUND: usize = 1_024;
const RETRY: std::time::Duration = std::time::Duration::from_secs(1);

async fn subscribe(link: &Link, topic: &str) -> Option<mpsc::Receiver<Incoming>> {
    loop {
        match link.net.gossip().subscribe(topic, BOUND).await {
            Ok(incoming) => return Some(incoming),
            Err(NetError::Stopped) => return None,
            Err(e) => tracing::warn!(topic, "cannot subscribe to the topic: {e}"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Validates specs, and on a master hands them to the leader task. Forged, foreign and long expired specs are rejected,
/// floods are not forwarded.
pub async fn specs(submitter: Arc<Submitter>) {
    let Some(mut incoming) = subscribe(&submitter.link, &tasks_topic(&submitter.link.cluster)).await else { return };
    let mut buckets = Buckets::default();
    while let Some(message) = incoming.recv().await {
        let now = boot_ms();
        if !buckets.take(message.author, 1.0, now) {
            submitter.link.metrics.judged(TASKS, MessageVerdict::Ignored);
            message.ignore();
            continue;
        }
        match read_specs(&message.data, &submitter.link.cluster, submitter.link.log_ms()) {
            Err(e) => {
                tracing::debug!(author = %message.author, via = %message.via, "a task message is refused: {e}");
                submitter.link.metrics.judged(TASKS, MessageVerdict::Rejected);
                message.reject();
            }
            Ok(specs) => {
                if !buckets.take(message.author, specs.len() as f64 - 1.0, now) {
                    submitter.link.metrics.judged(TASKS, MessageVerdict::Ignored);
                    message.ignore();
                    continue;
                }
                submitter.link.metrics.judged(TASKS, MessageVerdict::Accepted);
                message.accept();
                let Some(side) = &submitter.server else { continue };
                for signed in specs {
                    let msg = LeaderMsg::Spec { task: signed.spec.id(), signed: Box::new(signed) };
                    // A full queue drops the spec: its author publishes it again.
                    if side.leader_task.try_send(msg).is_err() {
                        tracing::debug!("the leader task's queue is full; a spec is dropped");
                    }
                }
            }
        }
    }
}

/// Validates receipts and stores them.
pub async fn receipts(submitter: Arc<Submitter>) {
    let Some(mut incoming) = subscribe(&submitter.link, &receipts_topic(&submitter.link.cluster)).await else { return };
    while let Some(message) = incoming.recv().await {
        match read_receipts(&message.data, &submitter.link.cluster, submitter.link.clock.now_ms()) {
            Err(e) => {
                tracing::debug!(author = %message.author, via = %message.via, "a receipt message is refused: {e}");
                submitter.link.metrics.judged(RECEIPTS, MessageVerdict::Rejected);
                message.reject();
            }
            Ok(receipts) => {
                submitter.link.metrics.judged(RECEIPTS, MessageVerdict::Accepted);
                message.accept();
                for receipt in receipts {
                    submitter.receipts.note(receipt);
                }
            }
        }
    }
}
