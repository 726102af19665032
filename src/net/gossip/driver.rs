//! The gossipsub part of the swarm task: subscriptions, publishing and message validation.

use std::collections::HashMap;

use bytes::Bytes;
use libp2p::{
    core::ConnectedPoint,
    gossipsub::{self, IdentTopic, MessageAcceptance, MessageId, PublishError, TopicHash},
    swarm::{ConnectionId, FromSwarm, NetworkBehaviour, behaviour::ConnectionEstablished},
};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{mpsc, oneshot};

use ipfs_kit_base::{Multiaddr, PeerId};

use super::{
    super::{error::NetError, swarm::NetSwarm},
    Incoming,
    behaviour::{Gossipsub, MessageFilter, expire_requests},
};

/// A command of the [`super::Gossip`] handle.
#[derive(Debug)]
pub(in super::super) enum Command {
    /// Subscribes to a topic.
    Subscribe {
        topic: String,
        queue: mpsc::Sender<Incoming>,
        reply: oneshot::Sender<Result<(), NetError>>,
    },
    /// Unsubscribes from topics whose receiver was dropped.
    Cleanup,
    /// Publishes a message.
    Publish {
        topic: String,
        data: Vec<u8>,
        reply: oneshot::Sender<Result<(), NetError>>,
    },
    /// Lists the connected subscribers of a topic.
    Subscribers {
        topic: String,
        reply: oneshot::Sender<Vec<PeerId>>,
    },
}

/// The subscriber's validation result of a message.
#[derive(Debug)]
pub(in super::super) struct ValidationResult {
    pub(super) id: MessageId,
    pub(super) via: PeerId,
    pub(super) acceptance: MessageAcceptance,
}

/// Reports the validation result of one message. If it is dropped first, the message is ignored.
#[derive(Debug)]
pub(super) struct PendingValidation {
    message: Option<(MessageId, PeerId)>,
    validations: mpsc::Sender<ValidationResult>,
}

impl PendingValidation {
    pub(super) fn report(&mut self, acceptance: MessageAcceptance) {
        if let Some((id, via)) = self.message.take() {
            // The queue is far longer than those of the topics; a message without a result is
            // ignored.
            let _ = self.validations.try_send(ValidationResult {
                id,
                via,
                acceptance,
            });
        }
    }
}

impl Drop for PendingValidation {
    fn drop(&mut self) {
        self.report(MessageAcceptance::Ignore);
    }
}

/// The gossipsub part of the swarm task.
pub(in super::super) struct Driver {
    topics: HashMap<TopicHash, (String, mpsc::Sender<Incoming>)>,
    validations: mpsc::Sender<ValidationResult>,
    dropped: Counter,
    filter: MessageFilter,
}

impl Driver {
    pub(in super::super) fn new(
        validations: mpsc::Sender<ValidationResult>,
        dropped: Counter,
        filter: MessageFilter,
    ) -> Self {
        Driver {
            topics: HashMap::new(),
            validations,
            dropped,
            filter,
        }
    }

    /// Executes a command of the handle.
    pub(in super::super) fn on_command(&mut self, swarm: &mut NetSwarm, command: Command) {
        let gossip = &mut swarm.behaviour_mut().gossip;
        match command {
            Command::Subscribe {
                topic,
                queue,
                reply,
            } => {
                let _ = reply.send(self.subscribe(gossip, topic, queue));
            }
            Command::Cleanup => self.cleanup(swarm),
            Command::Publish { topic, data, reply } => {
                let bytes = data.len();
                let result = match gossip.publish(IdentTopic::new(&topic), data) {
                    Ok(id) => {
                        gossip.requests.note(&topic, &id);
                        Ok(())
                    }
                    Err(PublishError::Duplicate) => Ok(()),
                    Err(PublishError::NoPeersSubscribedToTopic) => {
                        Err(NetError::NoPeers { what: topic })
                    }
                    Err(PublishError::MessageTooLarge) => Err(NetError::TooLarge {
                        bytes,
                        limit: self.filter.max_bytes,
                    }),
                    Err(PublishError::AllQueuesFull(_)) => Err(NetError::Busy { what: "gossip" }),
                    Err(error) => Err(NetError::Setup {
                        reason: error.to_string(),
                    }),
                };
                let _ = reply.send(result);
            }
            Command::Subscribers { topic, reply } => {
                let hash = IdentTopic::new(topic).hash();
                let peers = gossip
                    .all_peers()
                    .filter(|(_, topics)| topics.contains(&&hash));
                let _ = reply.send(peers.map(|(peer, _)| *peer).collect());
            }
        }
    }

    fn subscribe(
        &mut self,
        gossip: &mut Gossipsub,
        topic: String,
        queue: mpsc::Sender<Incoming>,
    ) -> Result<(), NetError> {
        let name = IdentTopic::new(&topic);
        if self
            .topics
            .get(&name.hash())
            .is_some_and(|(_, queue)| !queue.is_closed())
        {
            return Err(NetError::Subscribed { topic });
        }

        gossip.subscribe(&name).map_err(|error| NetError::Setup {
            reason: error.to_string(),
        })?;
        expire_requests(gossip);
        self.filter.topics().insert(name.hash());
        self.topics.insert(name.hash(), (topic, queue));
        Ok(())
    }

    /// Unsubscribes from topics whose receiver was dropped.
    pub(in super::super) fn cleanup(&mut self, swarm: &mut NetSwarm) {
        let gossip = &mut swarm.behaviour_mut().gossip;
        self.topics.retain(|hash, (topic, queue)| {
            let keep = !queue.is_closed();
            if !keep {
                self.filter.topics().remove(hash);
                gossip.unsubscribe(&IdentTopic::new(topic.as_str()));
            }
            keep
        });
    }

    /// Sends the subscriptions to a connected peer again. gossipsub sends them only with the first
    /// connection, but a peer that has restarted or lost its connections has forgotten them, even
    /// if this node still holds an old connection open.
    pub(in super::super) fn repeat_subscriptions(
        swarm: &mut NetSwarm,
        peer_id: PeerId,
        connection_id: ConnectionId,
    ) {
        // libp2p has no method for this, so replay a first connection. It reads only the peer from
        // this event, and an IP address if there is one.
        let endpoint = &ConnectedPoint::Listener {
            local_addr: Multiaddr::empty(),
            send_back_addr: Multiaddr::empty(),
        };
        let first = ConnectionEstablished {
            peer_id,
            connection_id,
            endpoint,
            failed_addresses: &[],
            other_established: 0,
        };

        swarm
            .behaviour_mut()
            .gossip
            .on_swarm_event(FromSwarm::ConnectionEstablished(first));
    }

    /// Reports a validation result to gossipsub.
    pub(in super::super) fn on_validation(&self, swarm: &mut NetSwarm, result: ValidationResult) {
        let ValidationResult {
            id,
            via,
            acceptance,
        } = result;
        // The returned false means that the message has left the cache: the result came too late.
        swarm
            .behaviour_mut()
            .gossip
            .report_message_validation_result(&id, &via, acceptance);
    }

    /// Queues a message for the subscriber of its topic.
    pub(in super::super) fn on_event(&mut self, swarm: &mut NetSwarm, event: gossipsub::Event) {
        let gossipsub::Event::Message {
            propagation_source: via,
            message_id,
            message,
        } = event
        else {
            return;
        };

        swarm
            .behaviour()
            .gossip
            .requests
            .note(message.topic.as_str(), &message_id);

        let ignore = |driver: &Self, swarm: &mut NetSwarm, id| {
            driver.on_validation(
                swarm,
                ValidationResult {
                    id,
                    via,
                    acceptance: MessageAcceptance::Ignore,
                },
            );
        };
        let (Some((topic, queue)), Some(author)) =
            (self.topics.get(&message.topic), message.source)
        else {
            return ignore(self, swarm, message_id);
        };

        let topic = topic.clone();
        let queue = queue.clone();
        let validation = |id| PendingValidation {
            message: Some((id, via)),
            validations: self.validations.clone(),
        };
        match queue.try_reserve() {
            Ok(slot) => slot.send(Incoming {
                topic,
                author,
                via,
                data: Bytes::from(message.data),
                sequence: message.sequence_number.unwrap_or_default(),
                validation: validation(message_id),
            }),
            Err(mpsc::error::TrySendError::Full(())) => {
                self.dropped.inc();
                debug!(topic, %author, "ignoring a gossip message: the queue is full");
                ignore(self, swarm, message_id);
            }
            Err(mpsc::error::TrySendError::Closed(())) => {
                ignore(self, swarm, message_id);
                self.cleanup(swarm);
            }
        }
    }
}
