//! Exchanges metadata with the other members of a space.
//!
//! New entries are published on the space's topic. Every few seconds a member also compares its
//! entries with those of one other member, and both get what they miss.

use std::{sync::Arc, time::Duration};

use tokio::sync::{Notify, Semaphore, broadcast::error::RecvError, mpsc};

use ipfs_kit_base::{
    PeerId, cbor, random,
    retry::{self, Retry},
    time,
};
use ipfs_kit_net::{Class, Inbound, Incoming, Net, NetError};

use super::{
    Metadata, MetadataError,
    fair_queue::FairQueue,
    replica::{FruitlessSyncs, Replica, protocol_error},
    wire::{Message, PROTOCOL, topic},
};

/// How often entries are compared with those of another member.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest pause after a comparison that returned new entries: other members may lack them
/// too.
pub(super) const MIN_COMPARE_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a comparison that returned new entries, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
/// Time limit of a comparison.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(120);
/// Most members that are compared with on request.
const MAX_COMPARED_ON_REQUEST: usize = 8;
/// Comparisons served at once; more are refused.
const MAX_SERVED: usize = 4;
/// Messages of the topic that may wait.
const MAX_QUEUED_MESSAGES: usize = 256;

/// Decides who takes part in a space.
pub trait Members: Send + Sync + 'static {
    /// This node's proof of membership.
    fn credential(&self) -> Option<Vec<u8>>;
    /// Whether a peer with this credential may read the space at the time `at_ms`, or publish in
    /// it.
    fn allows(&self, peer: &PeerId, credential: &[u8], at_ms: u64, publish: bool) -> bool;

    /// Whether members may pass on an entry that its author has signed at the time `at_ms`.
    fn allows_stored(&self, author: &PeerId, credential: &[u8], at_ms: u64) -> bool {
        self.allows(author, credential, at_ms, true)
    }
}

/// One space that a node takes part in.
struct Space {
    replica: Replica,
    topic: String,
    net: Net,
    /// Notified when a comparison that another member started has delivered new entries.
    received: Notify,
}

/// The pause after a comparison. `productive` is its duration if it returned new entries; `jitter`
/// is from 0 to 1.
pub(super) fn pause(productive: Option<Duration>, jitter: f64) -> Duration {
    productive
        .map_or(COMPARE_INTERVAL, |took| {
            (took * PAUSE_FACTOR).clamp(MIN_COMPARE_INTERVAL, COMPARE_INTERVAL)
        })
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
    /// Subscribes to the topic and validates its messages, taking the publishers in turn.
    async fn receive(&self) {
        let mut retry = Retry::new(retry::SERVICE);
        let mut incoming = loop {
            match self
                .net
                .gossip()
                .subscribe(&self.topic, MAX_QUEUED_MESSAGES)
                .await
            {
                Ok(incoming) => break incoming,
                Err(NetError::Stopped) => return,
                // The task of an earlier membership may still hold the subscription.
                Err(error) => debug!(%error, "failed to subscribe to the metadata topic"),
            }
            retry.wait().await;
        };

        while let Some(message) = incoming.recv().await {
            let mut waiting = FairQueue::new();
            let mut next = Some(message);
            while let Some(message) = next {
                self.validate(message).await;

                let arrived =
                    std::iter::from_fn(|| incoming.try_recv().ok()).take(MAX_QUEUED_MESSAGES);
                // The comparison finds the entries of dropped messages.
                for message in arrived {
                    if let Some(dropped) = waiting.push(message.author, message) {
                        dropped.ignore();
                    }
                }
                next = waiting.pop();
            }
        }
    }

    /// Stores the entries of a message, and tells gossipsub whether to forward it.
    async fn validate(&self, message: Incoming) {
        // A removed member's certificate is still valid, so the peer must be admitted too. The
        // entries of a member that is not admitted yet arrive by comparison.
        if !self.net.filter().admitted().to_topics(&message.via) {
            return message.ignore();
        }

        let ingested = match Message::decode(&message.data) {
            // A former member may publish nothing new.
            Ok(message) => self.replica.ingest(message, Some(time::unix_ms())).await,
            Err(error) => Err(error),
        };
        match ingested.and_then(|ingested| ingested.refusal.map_or(Ok(()), Err)) {
            Ok(()) => message.accept(),
            Err(
                error @ (MetadataError::Refused { .. }
                | MetadataError::Protocol { .. }
                | MetadataError::Invalid { .. }),
            ) => {
                debug!(via = %message.via, %error, "rejected a metadata message");
                message.reject();
            }
            Err(error) => {
                warn!(%error, "failed to store metadata from another member");
                message.ignore();
            }
        }
    }

    /// Publishes this node's new entries on the topic, in batches.
    async fn publish(&self) {
        let mut new = self.replica.metadata.inner.new_entries.subscribe();
        loop {
            let entry = match new.recv().await {
                Ok(entry) => *entry,
                // Other members get the skipped entries by comparison.
                Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return,
            };
            let mut entries = vec![entry];
            let queued = std::iter::from_fn(|| new.try_recv().ok().map(|entry| *entry));
            entries.extend(queued.take(super::MAX_UNPUBLISHED));

            let messages = self
                .replica
                .messages(|_| Ok(entries))
                .await
                .unwrap_or_else(|error| {
                    warn!(%error, "failed to publish metadata");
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
                        debug!(%error, "failed to publish metadata; it will be reconciled")
                    }
                }
            }
        }
    }

    /// Compares entries with a random member at intervals, and with several on request.
    async fn compare(&self) {
        const HOUR_MS: u64 = 3_600_000;

        let mut fruitless = FruitlessSyncs::new();
        let mut hour = 0;
        let mut requests = self.replica.metadata.inner.sync_receiver.lock().await;
        let mut productive = None;

        loop {
            let regular = tokio::time::sleep(pause(productive.take(), random::fraction()));
            let notified = async {
                self.received.notified().await;
                tokio::time::sleep(MIN_COMPARE_INTERVAL).await;
            };
            let request = tokio::select! {
                request = requests.recv() => request,
                () = regular => None,
                () = notified => None,
            };
            let others = self.net.gossip().subscribers(&self.topic).await;

            // Fruitless comparisons are forgotten every hour: entries that were refused as too far
            // ahead become valid in time, or once this node's clock is set.
            let current_hour = time::unix_ms() / HOUR_MS;
            fruitless.retain(|peer, _| current_hour == hour && others.contains(peer));
            hour = current_hour;

            if let Some(reply) = request {
                fruitless.clear();
                let mut reached = 0;
                let mut new = 0;
                for peer in others.into_iter().take(MAX_COMPARED_ON_REQUEST) {
                    let comparison = self.compare_with(peer, &mut fruitless, true);
                    if let Ok(Ok(more)) = tokio::time::timeout(COMPARE_TIMEOUT, comparison).await {
                        reached += 1;
                        new += more;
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
            let comparison = self.compare_with(peer, &mut fruitless, false);
            match tokio::time::timeout(COMPARE_TIMEOUT, comparison).await {
                Ok(Ok(0)) => {}
                Ok(Ok(new)) => {
                    debug!(%peer, new, "received missing metadata");
                    productive = Some(began.elapsed());
                }
                Ok(Err(error)) => debug!(%peer, %error, "failed to compare metadata"),
                Err(_) => debug!(%peer, "comparing metadata timed out"),
            }
        }
    }

    async fn compare_with(
        &self,
        peer: PeerId,
        fruitless: &mut FruitlessSyncs,
        requested: bool,
    ) -> Result<usize, MetadataError> {
        let (_, stream) = self
            .net
            .streams()
            .open(peer, &[PROTOCOL], Class::Bulk)
            .await
            .map_err(protocol_error)?;
        self.replica
            .compare(peer, stream, fruitless, requested)
            .await
    }

    /// Answers the comparisons that other members start.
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
                        let on_new = || self.received.notify_one();
                        let answering = self.replica.answer(peer, stream, on_new);
                        if let Ok(Err(error)) = tokio::time::timeout(COMPARE_TIMEOUT, answering).await {
                            debug!(%peer, %error, "failed to compare metadata");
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
