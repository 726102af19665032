//! Validates the messages of the tasks and receipts topics: only valid ones are forwarded and used.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::{
    base::time,
    cluster::{
        ctx::Ctx,
        leader::LeaderMsg,
        metrics::{MessageVerdict, RECEIPTS, TASKS},
    },
    net::{Incoming, NetError},
};

use super::{
    bucket::Buckets,
    topics::{read_receipts, read_specs, receipts_topic, tasks_topic},
};

/// Most messages that wait for validation; further ones are not forwarded.
const BOUND: usize = 1_024;
const RETRY: std::time::Duration = std::time::Duration::from_secs(1);

async fn subscribe(ctx: &Ctx, topic: &str) -> Option<mpsc::Receiver<Incoming>> {
    loop {
        match ctx.net.gossip().subscribe(topic, BOUND).await {
            Ok(incoming) => return Some(incoming),
            Err(NetError::Stopped) => return None,
            Err(e) => tracing::warn!(topic, "cannot subscribe to the topic: {e}"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Validates specs, and on a master hands them to the leader task. Forged, foreign and long expired specs are rejected,
/// floods are not forwarded.
pub async fn specs(ctx: Arc<Ctx>) {
    let Some(mut incoming) = subscribe(&ctx, &tasks_topic(&ctx.cluster)).await else { return };
    let mut buckets = Buckets::default();
    while let Some(message) = incoming.recv().await {
        let now = time::since_boot().as_millis() as u64;
        if !buckets.take(message.author, 1.0, now) {
            ctx.metrics.judged(TASKS, MessageVerdict::Ignored);
            message.ignore();
            continue;
        }
        match read_specs(&message.data, &ctx.cluster, ctx.log_ms()) {
            Err(e) => {
                tracing::debug!(author = %message.author, via = %message.via, "a task message is refused: {e}");
                ctx.metrics.judged(TASKS, MessageVerdict::Rejected);
                message.reject();
            }
            Ok(specs) => {
                if !buckets.take(message.author, specs.len() as f64 - 1.0, now) {
                    ctx.metrics.judged(TASKS, MessageVerdict::Ignored);
                    message.ignore();
                    continue;
                }
                ctx.metrics.judged(TASKS, MessageVerdict::Accepted);
                message.accept();
                let Some(side) = &ctx.master else { continue };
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
pub async fn receipts(ctx: Arc<Ctx>) {
    let Some(mut incoming) = subscribe(&ctx, &receipts_topic(&ctx.cluster)).await else { return };
    while let Some(message) = incoming.recv().await {
        match read_receipts(&message.data, &ctx.cluster, ctx.clock.now_ms()) {
            Err(e) => {
                tracing::debug!(author = %message.author, via = %message.via, "a receipt message is refused: {e}");
                ctx.metrics.judged(RECEIPTS, MessageVerdict::Rejected);
                message.reject();
            }
            Ok(receipts) => {
                ctx.metrics.judged(RECEIPTS, MessageVerdict::Accepted);
                message.accept();
                for receipt in receipts {
                    ctx.receipts.note(receipt);
                }
            }
        }
    }
}
