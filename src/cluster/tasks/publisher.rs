//! Publishes this member's specs, many in one message when they queue up.

use std::{sync::Arc, time::Duration};

use tokio::sync::{Mutex, mpsc, oneshot};

use super::{
    Submitter,
    topics::{MAX_ITEMS, Payload, submissions_topic, tasks_topic},
};
use crate::base::{PeerId, random};
use crate::cluster::link::Link;
use crate::cluster::model::{ClusterError, SignedSpec};
use crate::net::NetError;

/// Most queued specs; further submitters wait.
const QUEUE: usize = 1_024;
/// The pause under load, in which the next message fills: each costs every receiver a signature check for each copy.
const LINGER: Duration = Duration::from_millis(2);
/// So many items at once are load. One task has two receipts.
const LOAD: usize = 3;

/// A spec, and the receiver of whether a peer got it.
type Queued = (SignedSpec, oneshot::Sender<bool>);

/// The specs that wait for [`run`].
pub struct SpecQueue {
    sender: mpsc::Sender<Queued>,
    receiver: Mutex<mpsc::Receiver<Queued>>,
}

impl Default for SpecQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        SpecQueue { sender, receiver: Mutex::new(receiver) }
    }
}

/// Publishes a spec of this member, for the masters alone if possible. False if no peer received it.
pub async fn to_masters(author: &Submitter, signed: SignedSpec) -> bool {
    let (answer, sent) = oneshot::channel();
    let sending = async { author.specs.sender.send((signed, answer)).await.is_ok() && sent.await == Ok(true) };
    tokio::select! {
        sent = sending => sent,
        () = author.link.tasks.stopped() => false,
    }
}

/// Publishes queued specs until the membership ends.
pub async fn run(author: Arc<Submitter>) {
    let (link, mut queue, mut due) = (&author.link, author.specs.receiver.lock().await, Vec::new());
    while queue.recv_many(&mut due, MAX_ITEMS).await > 0 {
        let count = due.len();
        let (specs, answers): (Vec<_>, Vec<_>) = due.drain(..).unzip();
        let sent = publish(link, &topic(link).await, Payload::pack(specs, random::u64)).await.unwrap_or(false);
        for answer in answers {
            let _ = answer.send(sent);
        }
        linger(count, MAX_ITEMS).await;
    }
}

/// Pauses after `count` items of at most `most`, if more are likely to come and none are left over.
pub async fn linger(count: usize, most: usize) {
    if (LOAD..most).contains(&count) {
        tokio::time::sleep(LINGER).await;
    }
}

/// The masters' topic needs a connection to the leader, since no member forwards its answers.
async fn topic(link: &Link) -> String {
    if reaches(link, link.leader()).await { submissions_topic(&link.cluster) } else { tasks_topic(&link.cluster) }
}

/// Whether the masters' topic reaches this master directly, or without one all of them.
pub async fn reaches(link: &Link, master: Option<PeerId>) -> bool {
    let subscribers = link.net.gossip().subscribers(&submissions_topic(&link.cluster)).await;
    let hears = |master| master == link.peer || subscribers.contains(&master);
    master.map_or_else(|| link.masters().iter().all(|master| hears(master.peer)), hears)
}

/// Publishes messages; false if no peer received any.
pub async fn publish(link: &Link, topic: &str, payloads: Vec<Vec<u8>>) -> Result<bool, ClusterError> {
    let mut received = false;
    for payload in payloads {
        match link.net.gossip().publish(topic, payload).await {
            Ok(()) => received = true,
            Err(NetError::NoPeers { .. } | NetError::Busy { .. }) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(received)
}
