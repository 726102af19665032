//! Keeps the messages of reserved topics, and on a private node those of all topics, from peers that
//! the [`PeerFilter`] does not admit.
//!
//! Gossipsub sends a message to the subscribers of its topic, and to any peer that names its id in
//! an IWANT. An outsider's subscriptions are therefore withheld from gossipsub until that peer is
//! admitted, and its IWANTs are passed on only for the topics that are open to it.

use std::{
    collections::{HashMap, HashSet},
    num::NonZeroUsize,
    sync::Arc,
};

use libp2p::{
    gossipsub::{MessageId, TopicHash},
    swarm::{ConnectionId, NetworkBehaviour},
};
use lru::LruCache;
use parking_lot::Mutex;
use prost::Message;

use ipfs_kit_base::PeerId;

use super::{
    Gossipsub,
    behaviour::MAX_TOPICS,
    frames::{self, HandlerEvent},
};
use crate::{Admitted, PeerFilter};

const RESERVED_PREFIX: &str = "ipfs-kit/";
/// The maximum length of a withheld topic's name. This node subscribes to no longer one.
const MAX_NAME_BYTES: usize = 512;
/// How many of the latest messages of unreserved topics an outsider can request.
const MAX_PUBLIC_IDS: NonZeroUsize = NonZeroUsize::new(8_192).expect("it is not zero");

fn is_reserved(topic: &str) -> bool {
    topic.starts_with(RESERVED_PREFIX)
}

/// Whether `peer` may read a topic. The users' own topics are as private as their content.
fn may_read(admitted: &Admitted, peer: &PeerId, topic: &TopicHash) -> bool {
    if is_reserved(topic.as_str()) {
        admitted.to_topics(peer)
    } else {
        admitted.to_content(peer)
    }
}

fn may_read_all(admitted: &Admitted, peer: &PeerId) -> bool {
    admitted.to_topics(peer) && admitted.to_content(peer)
}

/// A frame of gossipsub, decoded only as far as this file needs it.
#[derive(Message)]
struct Frame {
    #[prost(message, repeated, tag = "1")]
    subscriptions: Vec<Subscription>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    messages: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "3")]
    control: Option<Control>,
}

#[derive(Message)]
struct Subscription {
    #[prost(bool, optional, tag = "1")]
    subscribe: Option<bool>,
    #[prost(string, optional, tag = "2")]
    topic: Option<String>,
}

#[derive(Message)]
struct Control {
    #[prost(bytes = "vec", repeated, tag = "1")]
    ihave: Vec<Vec<u8>>,
    #[prost(message, repeated, tag = "2")]
    iwant: Vec<IWant>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    graft: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "4")]
    prune: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "5")]
    idontwant: Vec<Vec<u8>>,
}

#[derive(Message)]
struct IWant {
    #[prost(bytes = "vec", repeated, tag = "1")]
    ids: Vec<Vec<u8>>,
}

/// Restricts the IWANTs of outsiders. An id is its author and a counter, and so easy to guess.
/// Clones share their state.
#[derive(Clone)]
pub(super) struct RequestFilter {
    peers: PeerFilter,
    public_ids: Arc<Mutex<LruCache<Vec<u8>, ()>>>,
}

impl RequestFilter {
    pub(super) fn new(peers: PeerFilter) -> Self {
        RequestFilter {
            peers,
            public_ids: Arc::new(Mutex::new(LruCache::sparse(MAX_PUBLIC_IDS))),
        }
    }

    /// Records a message that was published or received.
    pub(super) fn note(&self, topic: &str, id: &MessageId) {
        if !is_reserved(topic) {
            self.public_ids.lock().put(id.0.clone(), ());
        }
    }

    /// Removes from a length-prefixed frame the requests that its sender may not make. Returns
    /// `None` if an outsider's frame is malformed.
    pub(super) fn apply(&self, sender: &PeerId, frame: Vec<u8>) -> Option<Vec<u8>> {
        let admitted = self.peers.admitted();
        if may_read_all(&admitted, sender) {
            return Some(frame);
        }

        let mut frame = Frame::decode_length_delimited(&frame[..]).ok()?;
        if let Some(control) = &mut frame.control {
            let public_ids = self.public_ids.lock();
            for request in &mut control.iwant {
                request
                    .ids
                    .retain(|id| admitted.to_content(sender) && public_ids.contains(id));
            }
        }
        Some(frame.encode_length_delimited_to_vec())
    }
}

/// The subscriptions of connected outsiders to the topics that are closed to them.
pub(super) struct Withheld {
    admitted: Admitted,
    topics: HashMap<PeerId, HashSet<TopicHash>>,
}

impl Withheld {
    pub(super) fn new(admitted: Admitted) -> Self {
        Withheld {
            admitted,
            topics: HashMap::new(),
        }
    }

    /// Moves an outsider's subscriptions to closed topics out of `event`, and drops its messages on
    /// the users' closed topics. Those on reserved topics carry a certificate, which their readers
    /// check.
    pub(crate) fn take_from(&mut self, peer: PeerId, event: &mut HandlerEvent) {
        let HandlerEvent::Message { rpc, .. } = event else {
            return;
        };
        if !self.admitted.to_content(&peer) {
            rpc.messages
                .retain(|message| is_reserved(message.topic.as_str()));
        }
        if rpc.subscriptions.is_empty() || may_read_all(&self.admitted, &peer) {
            return;
        }

        // libp2p does not export the type of an action, so each is compared with a sample.
        let subscribe = match subscription("sample", true) {
            Some(HandlerEvent::Message { mut rpc, .. }) => {
                rpc.subscriptions.pop().map(|sample| sample.action)
            }
            _ => None,
        };
        let admitted = self.admitted.clone();
        for change in rpc
            .subscriptions
            .extract_if(.., |change| !may_read(&admitted, &peer, &change.topic_hash))
        {
            if Some(change.action) == subscribe {
                self.insert(peer, change.topic_hash);
            } else if let Some(topics) = self.topics.get_mut(&peer) {
                topics.remove(&change.topic_hash);
            }
        }
    }

    fn insert(&mut self, peer: PeerId, topic: TopicHash) {
        let topics = self.topics.entry(peer).or_default();
        if topics.len() < MAX_TOPICS && topic.as_str().len() <= MAX_NAME_BYTES {
            topics.insert(topic);
        }
    }

    pub(super) fn disconnected(&mut self, peer: &PeerId) {
        self.topics.remove(peer);
    }

    /// Unsubscribes the peers that are no longer admitted, and subscribes those that are now.
    pub(super) fn update(&mut self, gossip: &mut Gossipsub, admitted: Admitted) {
        let mut revoked = Vec::new();
        for (peer, topics) in gossip.all_peers() {
            let closed = topics
                .into_iter()
                .filter(|topic| !may_read(&admitted, peer, topic));
            revoked.extend(closed.map(|topic| (*peer, topic.clone())));
        }
        for (peer, topic) in revoked {
            report(gossip, peer, &topic, false);
            self.insert(peer, topic);
        }

        for (peer, topics) in &mut self.topics {
            for topic in topics.extract_if(|topic| may_read(&admitted, peer, topic)) {
                report(gossip, *peer, &topic, true);
            }
        }
        self.topics.retain(|_, topics| !topics.is_empty());
        self.admitted = admitted;
    }
}

/// The event of a peer that subscribes to a topic, or unsubscribes.
fn subscription(topic: &str, subscribe: bool) -> Option<HandlerEvent> {
    let change = Subscription {
        subscribe: Some(subscribe),
        topic: Some(topic.into()),
    };
    let frame = Frame {
        subscriptions: vec![change],
        ..Frame::default()
    };
    frames::decoder(Default::default())(frame.encode_length_delimited_to_vec())
}

/// Tells gossipsub that `peer` has subscribed to `topic`, or unsubscribed.
fn report(gossip: &mut Gossipsub, peer: PeerId, topic: &TopicHash, subscribe: bool) {
    if let Some(event) = subscription(topic.as_str(), subscribe) {
        // Gossipsub does not read the connection.
        gossip.on_connection_handler_event(peer, ConnectionId::new_unchecked(0), event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Privacy;

    #[test]
    fn an_outsider_can_ask_only_for_messages_of_other_topics() {
        let member = PeerId::random();
        let peers = PeerFilter::default();
        peers.set_privacy(Privacy::Topics);
        peers.set_peers([member].into());
        let filter = RequestFilter::new(peers.clone());
        filter.note("news", &MessageId::new(b"public"));
        filter.note("ipfs-kit/cluster/tasks", &MessageId::new(b"secret"));

        let asking_for = |ids: &[&str]| {
            let iwant = vec![IWant {
                ids: ids.iter().map(|id| id.as_bytes().to_vec()).collect(),
            }];
            let control = Some(Control {
                iwant,
                graft: vec![b"kept".to_vec()],
                ..Control::default()
            });
            Frame {
                control,
                ..Frame::default()
            }
            .encode_length_delimited_to_vec()
        };
        let both = asking_for(&["secret", "public"]);
        assert_eq!(
            filter.apply(&PeerId::random(), both.clone()),
            Some(asking_for(&["public"]))
        );
        assert_eq!(filter.apply(&member, both.clone()), Some(both.clone()));

        peers.set_privacy(Privacy::Private);
        assert_eq!(filter.apply(&PeerId::random(), both), Some(asking_for(&[])));
    }
}
