//! Users' own gossipsub topics, each with any number of subscribers on this node.
//!
//! They share connections and queues with the cluster's topics. Invariants: users can neither read
//! nor write the cluster's topics, and the limits on users' topics and message rate (`budget`)
//! leave capacity for the cluster. Start with [`Pubsub`].

mod budget;
mod error;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use tokio::sync::{Mutex, broadcast, mpsc};
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError::Lagged};

use ipfs_kit_base::{PeerId, Tasks, time};

use self::budget::Budget;
pub use self::error::PubsubError;
use crate::{Incoming, Net, NetError};

/// The prefix of the topics that clusters and metadata use.
const RESERVED_PREFIX: &str = "ipfs-kit/";
/// Peers ignore the subscriptions of a node with over 100 topics, those of its cluster included.
const MAX_TOPICS: usize = 64;
const MAX_TOPIC_BYTES: usize = 512;
/// How many messages a subscriber may lag behind before it misses some.
const QUEUE_CAPACITY: usize = 256;
/// The longest time that a publisher waits for the budget.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(2);

/// A message on a user's topic.
#[derive(Clone, Debug)]
pub struct Message {
    /// The peer that signed the message.
    pub from: PeerId,
    /// The author's sequence number, which grows with each of its messages.
    pub sequence: u64,
    pub data: Bytes,
}

/// The topics of a node's users. Cheap to clone.
#[derive(Clone)]
pub struct Pubsub(Arc<Shared>);

struct Shared {
    net: Net,
    tasks: Tasks,
    /// Locked while a topic is joined or left.
    topics: Mutex<BTreeMap<String, broadcast::Sender<Message>>>,
    /// The rate limit of this node's own messages.
    published: parking_lot::Mutex<Budget>,
    /// The rate limit of relayed messages. It is separate, so that a flood from peers does not
    /// silence this node.
    forwarded: parking_lot::Mutex<Budget>,
    sequence: AtomicU64,
}

fn validate_topic(topic: &str) -> Result<(), PubsubError> {
    if topic.starts_with(RESERVED_PREFIX) {
        return Err(PubsubError::Reserved);
    }

    match topic.len() {
        1..=MAX_TOPIC_BYTES => Ok(()),
        bytes => Err(PubsubError::Name { bytes }),
    }
}

fn spend(budget: &parking_lot::Mutex<Budget>, data: &[u8], max_wait: Duration) -> Option<Duration> {
    budget
        .lock()
        .spend(data.len(), time::since_boot(), max_wait)
}

impl Pubsub {
    pub fn new(net: Net, tasks: &Tasks) -> Self {
        // Starting at the time in nanoseconds keeps the sequence growing across restarts.
        let sequence = AtomicU64::new(time::unix_ms() * 1_000_000);
        Pubsub(Arc::new(Shared {
            net,
            tasks: tasks.clone(),
            topics: Mutex::default(),
            published: Default::default(),
            forwarded: Default::default(),
            sequence,
        }))
    }

    /// Sends a message to the topic's subscribers, including those on this node. As in Kubo, it
    /// succeeds even if there are none.
    pub async fn publish(&self, topic: &str, data: Bytes) -> Result<(), PubsubError> {
        validate_topic(topic)?;
        let wait = spend(&self.0.published, &data, BUDGET_TIMEOUT).ok_or(PubsubError::TooFast)?;
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }

        match self.0.net.gossip().publish(topic, data.to_vec()).await {
            Ok(()) | Err(NetError::NoPeers { .. }) => {}
            Err(error) => return Err(error.into()),
        }

        // Gossipsub does not deliver a node's own messages to it.
        if let Some(subscribers) = self.0.topics.lock().await.get(topic) {
            let sequence = self.0.sequence.fetch_add(1, Ordering::Relaxed);
            let _ = subscribers.send(Message {
                from: self.0.net.local_peer(),
                sequence,
                data,
            });
        }
        Ok(())
    }

    /// Streams the topic's messages until the node stops. The node leaves the topic when its last
    /// subscriber is dropped.
    pub async fn subscribe(
        &self,
        topic: &str,
    ) -> Result<impl Stream<Item = Result<Message, PubsubError>> + Send + use<>, PubsubError> {
        validate_topic(topic)?;

        let mut topics = self.0.topics.lock().await;
        let receiver = match topics.get(topic) {
            Some(subscribers) => subscribers.subscribe(),
            None if topics.len() >= MAX_TOPICS => return Err(PubsubError::TooManyTopics),
            None => {
                let incoming = self.0.net.gossip().subscribe(topic, QUEUE_CAPACITY).await?;
                let (subscribers, receiver) = broadcast::channel(QUEUE_CAPACITY);
                topics.insert(topic.into(), subscribers.clone());
                self.0.tasks.spawn(
                    "pubsub topic",
                    self.clone().deliver(topic.into(), incoming, subscribers),
                );
                receiver
            }
        };

        let tasks = self.0.tasks.clone();
        let messages =
            BroadcastStream::new(receiver).map_err(|Lagged(count)| PubsubError::Missed { count });
        Ok(messages.take_until(async move { tasks.stopped().await }))
    }

    /// Passes a topic's messages to its local subscribers, until the last one is gone.
    async fn deliver(
        self,
        topic: String,
        mut incoming: mpsc::Receiver<Incoming>,
        subscribers: broadcast::Sender<Message>,
    ) {
        loop {
            tokio::select! {
                Some(message) = incoming.recv() => {
                    let from = message.author;
                    let sequence = message.sequence;
                    let data = message.data.clone();

                    // A message over the budget is not relayed, but is still delivered locally.
                    match spend(&self.0.forwarded, &data, Duration::ZERO) {
                        Some(_) => message.accept(),
                        None => message.ignore(),
                    }
                    let _ = subscribers.send(Message { from, sequence, data });
                }
                () = subscribers.closed() => {
                    let mut topics = self.0.topics.lock().await;
                    if subscribers.receiver_count() == 0 {
                        self.0.net.gossip().unsubscribe(incoming).await;
                        topics.remove(&topic);
                        return;
                    }
                }
            }
        }
    }

    /// The topics with subscribers on this node, sorted.
    pub async fn topics(&self) -> Vec<String> {
        self.0.topics.lock().await.keys().cloned().collect()
    }

    /// The connected peers that subscribe to the topic; without one, all that speak pubsub.
    pub async fn peers(&self, topic: Option<&str>) -> Result<Vec<PeerId>, PubsubError> {
        let Some(topic) = topic else {
            let connected = self.0.net.peers().connected().into_iter();
            let speaking = connected.filter(|info| {
                info.protocols
                    .iter()
                    .any(|name| name.starts_with("/meshsub/"))
            });
            return Ok(speaking.map(|info| info.peer).collect());
        };

        validate_topic(topic)?;
        Ok(self.0.net.gossip().subscribers(topic).await)
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::Keypair;

    use super::*;
    use crate::{MemoryDhtStore, NetOptions};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_slow_subscriber_is_told_what_it_missed_and_topics_are_limited() {
        let options = NetOptions::new(Keypair::generate_ed25519());
        let tasks = Tasks::new();
        let net = Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks)
            .await
            .unwrap();
        let pubsub = Pubsub::new(net, &tasks);
        let mut slow = pubsub.subscribe("0").await.unwrap().boxed();
        let mut fast = pubsub.subscribe("0").await.unwrap().boxed();

        for number in 0..QUEUE_CAPACITY + 3 {
            pubsub
                .publish("0", number.to_string().into())
                .await
                .unwrap();
            assert_eq!(fast.next().await.unwrap().unwrap().data, number.to_string());
        }

        assert!(matches!(
            slow.next().await,
            Some(Err(PubsubError::Missed { count: 3 }))
        ));

        let mut others = Vec::new();
        for number in 1..MAX_TOPICS {
            others.push(pubsub.subscribe(&number.to_string()).await.unwrap());
        }
        assert!(matches!(
            pubsub.subscribe("more").await,
            Err(PubsubError::TooManyTopics)
        ));

        tasks.stop();
        assert!(fast.next().await.is_none());
    }
}
