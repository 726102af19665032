//! Exchanges metadata with the other members of a space.
//!
//! New entries are published on the space's topic. Every few seconds a member also compares its
//! entries with those of one other member, and both get what they miss.

use std::{sync::Arc, time::Duration};

use tokio::sync::{Notify, Semaphore, broadcast::error::RecvError, mpsc};

use super::{
    Metadata, MetadataError,
    fair_queue::FairQueue,
    replica::{FruitlessSyncs, Replica, protocol},
    wire::{Message, PROTOCOL, topic},
};
use crate::{
    base::{PeerId, cbor, random, time},
    net::{Class, Inbound, Incoming, Net, NetError},
};

/// How often entries are compared with those of another member.
const COMPARE: Duration = Duration::from_secs(2);
/// The shortest pause after a comparison that returned new entries: other members may lack them
/// too.
pub(super) const NEXT: Duration = Duration::from_millis(200);
/// How much longer than the comparison itself that pause is.
const REST: u32 = 4;
/// Time limit of a comparison.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(120);
/// Most members that are compared with on request.
const MAX_ASKED: usize = 8;
/// Comparisons served at once; more are refused.
const MAX_SERVED: usize = 4;
/// Messages of the topic that may wait.
const QUEUE: usize = 256;
const RETRY: Duration = Duration::from_secs(1);

/// Decides who takes part in a space.
pub trait Members: Send + Sync + 'static {
    /// This node's proof of membership.
    fn credential(&self) -> Option<Vec<u8>>;
    /// Whether a peer with this credential may read the space at the time `at_ms`, or publish in
    /// it.
    fn allows(&self, peer: &PeerId, credential: &[u8], at_ms: u64, publish: bool) -> bool;
}

/// One space that a node takes part in.
struct Space {
    replica: Replica,
    topic: String,
    net: Net,
    /// Notified when a comparison that another member started has delivered new entries.
    received: Notify,
}

/// The pause after a comparison; `productive` has its duration if it brought new entries, `jitter`
/// is from 0 to 1.
pub(super) fn pause(productive: Option<Duration>, jitter: f64) -> Duration {
    productive
        .map_or(COMPARE, |took| (took * REST).clamp(NEXT, COMPARE))
        .mul_f64(0.75 + jitter / 2.0)
}

/// Takes part in a space until the future is dropped.
pub async fn run(name: String, metadata: Metadata, net: Net, members: Arc<dyn Members>) {
    let space = Space {
        topic: topic(&name),
        replica: Replica::new(name, metadata, members),
        net,
        received: Notify::new(),
    };
    // Accepted from the start, so that no early caller is refused.
    let inbound = space
        .net
        .streams()
        .accept(&[PROTOCOL], Class::Bulk, MAX_SERVED);
    tokio::join!(
        space.receive(),
        space.publish(),
        space.compare(),
        space.serve(inbound)
    );
}

impl Space {
    async fn receive(&self) {
        let mut incoming = loop {
            match self.net.gossip().subscribe(&self.topic, QUEUE).await {
                Ok(incoming) => break incoming,
                Err(NetError::Stopped) => return,
                // An earlier membership may still have it.
                Err(error) => tracing::debug!(%error, "the topic of metadata cannot be had yet"),
            }
            tokio::time::sleep(RETRY).await;
        };
        while let Some(message) = incoming.recv().await {
            let mut waiting = FairQueue::new();
            let mut next = Some(message);
            while let Some(message) = next {
                self.hear(message).await;
                let arrived = std::iter::from_fn(|| incoming.try_recv().ok()).take(QUEUE);
                // The comparison finds the entries of dropped messages.
                arrived
                    .filter_map(|message| waiting.push(message.author, message))
                    .for_each(Incoming::ignore);
                next = waiting.pop();
            }
        }
    }

    async fn hear(&self, message: Incoming) {
        // A removed member's certificate is still valid. The comparison finds the entries of a new
        // member.
        if !self.net.filter().admitted().to_topics(&message.via) {
            return message.ignore();
        }

        let taken = match Message::decode(&message.data) {
            // A former member may publish nothing new.
            Ok(message) => self.replica.take(message, Some(time::unix_ms())).await,
            Err(error) => Err(error),
        };
        match taken.and_then(|taken| taken.refusal.map_or(Ok(()), Err)) {
            Ok(()) => message.accept(),
            Err(
                error @ (MetadataError::Refused { .. }
                | MetadataError::Protocol { .. }
                | MetadataError::Invalid { .. }),
            ) => {
                tracing::debug!(via = %message.via, %error, "metadata is refused");
                message.reject();
            }
            Err(error) => {
                tracing::warn!(%error, "metadata of others cannot be stored");
                message.ignore();
            }
        }
    }

    async fn publish(&self) {
        let mut new = self.replica.metadata.inner.new.subscribe();
        loop {
            let entry = match new.recv().await {
                Ok(entry) => *entry,
                // The comparison finds the others.
                Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return,
            };
            let mut entries = vec![entry];
            entries.extend(
                std::iter::from_fn(|| new.try_recv().ok().map(|entry| *entry)).take(super::QUEUE),
            );
            let messages = self
                .replica
                .messages(|_| Ok(entries))
                .await
                .unwrap_or_else(|error| {
                    tracing::warn!(%error, "metadata was not published");
                    Vec::new()
                });
            for message in messages {
                match self
                    .net
                    .gossip()
                    .publish(&self.topic, cbor::to_vec(&message))
                    .await
                {
                    Ok(()) | Err(NetError::NoPeers { .. }) => {}
                    Err(error) => {
                        tracing::debug!(%error, "metadata was not published; others find it by comparison")
                    }
                }
            }
        }
    }

    async fn compare(&self) {
        const HOUR_MS: u64 = 3_600_000;
        let mut in_vain = FruitlessSyncs::new();
        let mut hour = 0;
        let mut requests = self.replica.metadata.inner.requests.1.lock().await;
        let mut productive = None;
        loop {
            let regular = tokio::time::sleep(pause(productive.take(), random::fraction()));
            let notified = async {
                self.received.notified().await;
                tokio::time::sleep(NEXT).await;
            };
            let asked = tokio::select! {
                asked = requests.recv() => asked,
                () = regular => None,
                () = notified => None,
            };
            let others = self.net.gossip().subscribers(&self.topic).await;
            // Entries that were refused as ahead are taken in time, or once this node's clock is
            // set.
            let same_hour = std::mem::replace(&mut hour, time::unix_ms() / HOUR_MS) == hour;
            in_vain.retain(|peer, _| same_hour && others.contains(peer));
            if let Some(reply) = asked {
                in_vain.clear();
                let mut reached = 0;
                let mut new = 0;
                for peer in others.into_iter().take(MAX_ASKED) {
                    if let Ok(Ok(more)) = tokio::time::timeout(
                        COMPARE_TIMEOUT,
                        self.compare_with(peer, &mut in_vain, true),
                    )
                    .await
                    {
                        (reached, new) = (reached + 1, new + more);
                    }
                }
                // The caller may have gone.
                let _ = reply.send((reached, new));
                continue;
            }
            if others.is_empty() {
                continue;
            }
            let peer = others[random::u64() as usize % others.len()];
            let began = time::now();
            match tokio::time::timeout(
                COMPARE_TIMEOUT,
                self.compare_with(peer, &mut in_vain, false),
            )
            .await
            {
                Ok(Ok(0)) => {}
                Ok(Ok(new)) => {
                    tracing::debug!(%peer, new, "metadata that was missing here");
                    productive = Some(began.elapsed());
                }
                Ok(Err(error)) => tracing::debug!(%peer, %error, "metadata was not compared"),
                Err(_) => tracing::debug!(%peer, "comparing metadata took too long"),
            }
        }
    }

    async fn compare_with(
        &self,
        peer: PeerId,
        in_vain: &mut FruitlessSyncs,
        requested: bool,
    ) -> Result<usize, MetadataError> {
        let (_, stream) = self
            .net
            .streams()
            .open(peer, &[PROTOCOL], Class::Bulk)
            .await
            .map_err(protocol)?;
        self.replica.compare(peer, stream, in_vain, requested).await
    }

    async fn serve(&self, mut inbound: mpsc::Receiver<Inbound>) {
        let slots = Arc::new(Semaphore::new(MAX_SERVED));
        let mut serving = futures::stream::FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(Inbound { peer, stream, .. }) = inbound.recv() => {
                    // Dropping the stream resets it.
                    if !self.net.filter().admitted().to_topics(&peer) {
                        continue;
                    }
                    let Ok(slot) = slots.clone().try_acquire_owned() else { continue };
                    serving.push(async move {
                        let answering = self.replica.answer(peer, stream, || self.received.notify_one());
                        if let Ok(Err(error)) = tokio::time::timeout(COMPARE_TIMEOUT, answering).await {
                            tracing::debug!(%peer, %error, "metadata was not compared");
                        }
                        drop(slot);
                    });
                }
                Some(()) = futures::StreamExt::next(&mut serving), if !serving.is_empty() => {}
                else => return,
            }
        }
    }
}
