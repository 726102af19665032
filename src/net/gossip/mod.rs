//! Publish and subscribe on gossipsub: signed messages, forwarded only after validation, with
//! bounded queues.
//!
//! `behaviour.rs` configures libp2p's gossipsub, and `driver.rs` runs it in the swarm task;
//! `reserved.rs` keeps outsiders from a cluster's topics. This file has the handle.

mod behaviour;
mod driver;
mod frames;
mod reserved;

use bytes::Bytes;
use libp2p::gossipsub::MessageAcceptance;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{mpsc, oneshot};

use ipfs_kit_base::PeerId;

pub(super) use self::behaviour::{Gossipsub, MessageFilter, build};
use self::driver::PendingValidation;
pub(super) use self::driver::{Command, Driver, ValidationResult};
pub(super) use self::frames::FilteredGossipsub;
use super::{error::NetError, service};

/// A message to be validated; it is forwarded to other peers only after [`Incoming::accept`].
/// Dropping it counts as [`Incoming::ignore`].
#[derive(Debug)]
pub struct Incoming {
    /// The topic.
    pub topic: String,
    /// The peer that signed the message.
    pub author: PeerId,
    /// The peer that forwarded it.
    pub via: PeerId,
    /// The payload.
    pub data: Bytes,
    /// The author's sequence number.
    pub(crate) sequence: u64,
    validation: PendingValidation,
}

impl Incoming {
    /// Marks the message as valid, so that gossipsub forwards it.
    pub fn accept(mut self) {
        self.validation.report(MessageAcceptance::Accept);
    }

    /// Marks the message as forged or malformed: it is not forwarded, and is counted in the
    /// metrics.
    pub fn reject(mut self) {
        self.validation.report(MessageAcceptance::Reject);
    }

    /// Drops the message without forwarding it, and without a penalty.
    pub fn ignore(mut self) {
        self.validation.report(MessageAcceptance::Ignore);
    }
}

/// The gossipsub handle. Cheap to clone.
#[derive(Clone)]
pub struct Gossip {
    pub(super) commands: mpsc::Sender<service::Command>,
    pub(super) dropped: Counter,
    /// The maximum size of a message, in bytes.
    pub(super) limit: usize,
}

impl Gossip {
    /// Subscribes to a topic. The queue holds `bound` messages; further ones are ignored and
    /// counted. Dropping the receiver ends the subscription.
    ///
    /// # Errors
    /// [`NetError::Subscribed`] when the topic has a subscriber already, [`NetError::Stopped`].
    pub async fn subscribe(
        &self,
        topic: &str,
        bound: usize,
    ) -> Result<mpsc::Receiver<Incoming>, NetError> {
        let (queue, receiver) = mpsc::channel(bound.max(1));
        let topic = topic.to_owned();
        self.request(|reply| Command::Subscribe {
            topic,
            queue,
            reply,
        })
        .await??;
        Ok(receiver)
    }

    /// Ends a subscription at once. If the receiver is merely dropped, peers learn of it up to a
    /// minute later.
    pub(crate) async fn unsubscribe(&self, receiver: mpsc::Receiver<Incoming>) {
        drop(receiver);
        let _ = self
            .commands
            .send(service::Command::Gossip(Command::Cleanup))
            .await;
    }

    /// Signs and publishes a message; the node need not be subscribed itself.
    ///
    /// # Errors
    /// [`NetError::NoPeers`] when no connected peer is subscribed, [`NetError::TooLarge`],
    /// [`NetError::Busy`].
    pub async fn publish(&self, topic: &str, data: Vec<u8>) -> Result<(), NetError> {
        if data.len() > self.limit {
            return Err(NetError::TooLarge {
                bytes: data.len(),
                limit: self.limit,
            });
        }

        let topic = topic.to_owned();
        self.request(|reply| Command::Publish { topic, data, reply })
            .await?
    }

    /// The connected peers that are subscribed to the topic.
    pub async fn subscribers(&self, topic: &str) -> Vec<PeerId> {
        let topic = topic.to_owned();
        self.request(|reply| Command::Subscribers { topic, reply })
            .await
            .unwrap_or_default()
    }

    /// How many messages were ignored because a queue was full.
    pub fn dropped(&self) -> u64 {
        self.dropped.get()
    }

    async fn request<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, NetError> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .send(service::Command::Gossip(command(reply)))
            .await
            .map_err(|_| NetError::Stopped)?;
        answer.await.map_err(|_| NetError::Stopped)
    }
}
