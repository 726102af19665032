//! libp2p's gossipsub, configured: the mesh, and the limits on frames, announcements, subscriptions
//! and cached messages.

use std::{collections::HashSet, io, sync::Arc, time::Duration};

use libp2p::gossipsub::{
    Behaviour, CallbackSubscriptionFilter, Config, ConfigBuilder, DataTransform, IdentityTransform,
    MaxCountSubscriptionFilter, Message, MessageAuthenticity, MetricsConfig, PeerScoreParams,
    PeerScoreThresholds, RawMessage, TopicHash, ValidationMode,
};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::registry::Registry;

use ipfs_kit_base::Keypair;

use super::FilteredGossipsub;
use crate::{NetError, PeerFilter};

/// The maximum number of topics that one peer may subscribe to.
pub(super) const MAX_TOPICS: usize = 100;
/// The maximum length of a topic's name.
const MAX_TOPIC_BYTES: usize = 16 << 10;
/// The bytes of a frame besides its payload: 4 KiB for topic and signature, and 8 KiB of the next
/// frame, which libp2p reads ahead and counts too.
const FRAME_OVERHEAD: usize = 12 << 10;
/// Message ids in one IHAVE or IWANT. By default libp2p closes a stream with more than 16 KiB of
/// them, and ends gossip on a connection after a few such streams.
const MAX_IDS: usize = 200;

type TopicFilter = CallbackSubscriptionFilter<fn(&TopicHash) -> bool>;
pub(crate) type Gossipsub = Behaviour<MessageFilter, MaxCountSubscriptionFilter<TopicFilter>>;

/// Drops oversized messages and those of other topics. libp2p would cache them for five seconds,
/// however many arrive. Clones share the topics.
#[derive(Clone)]
pub(crate) struct MessageFilter {
    topics: Arc<Mutex<HashSet<TopicHash>>>,
    pub(super) max_bytes: usize,
}

impl MessageFilter {
    pub(crate) fn new(max_bytes: usize) -> Self {
        MessageFilter {
            topics: Arc::default(),
            max_bytes,
        }
    }

    /// The topics whose messages pass the filter.
    pub(super) fn topics(&self) -> MutexGuard<'_, HashSet<TopicHash>> {
        self.topics.lock()
    }
}

impl DataTransform for MessageFilter {
    fn inbound_transform(&self, message: RawMessage) -> io::Result<Message> {
        if message.data.len() > self.max_bytes || !self.topics().contains(&message.topic) {
            return Err(io::Error::other(
                "the message is too large, or this node is not subscribed to its topic",
            ));
        }
        IdentityTransform.inbound_transform(message)
    }

    fn outbound_transform(&self, _: &TopicHash, data: Vec<u8>) -> io::Result<Vec<u8>> {
        Ok(data)
    }
}

fn setup_error(error: impl ToString) -> NetError {
    NetError::Setup {
        reason: error.to_string(),
    }
}

fn config(frame_bytes: usize) -> Result<Config, NetError> {
    ConfigBuilder::default()
        .validation_mode(ValidationMode::Strict)
        .validate_messages()
        .max_transmit_size(frame_bytes)
        .max_control_message_size(frame_bytes)
        .max_control_messages_sent(MAX_IDS)
        .mesh_outbound_min(1)
        .mesh_n_low(3)
        .mesh_n(5)
        .mesh_n_high(8)
        .flood_publish(true)
        // With the default of 10 s a peer that reconnects would stay out of the mesh for that long.
        .unsubscribe_backoff(Duration::from_secs(2))
        .connection_handler_queue_len(1024)
        .build()
        .map_err(setup_error)
}

pub(crate) fn build(
    keypair: &Keypair,
    messages: MessageFilter,
    peers: PeerFilter,
    registry: &mut Registry,
) -> Result<FilteredGossipsub, NetError> {
    let config = config(messages.max_bytes + FRAME_OVERHEAD)?;

    let filter: TopicFilter =
        CallbackSubscriptionFilter(|topic| topic.as_str().len() <= MAX_TOPIC_BYTES);
    let topics = MaxCountSubscriptionFilter {
        filter,
        max_subscribed_topics: MAX_TOPICS,
        max_subscriptions_per_request: MAX_TOPICS,
    };
    let signed = MessageAuthenticity::Signed(keypair.clone());
    let gossip =
        Gossipsub::new_with_subscription_filter_and_transform(signed, config, topics, messages)
            .map_err(setup_error)?;

    let metrics = MetricsConfig {
        // Every score is zero, and OpenMetrics forbids the default's negative buckets beside a sum.
        score_buckets: vec![0.0],
        ..Default::default()
    };
    Ok(FilteredGossipsub::new(
        gossip.with_metrics(registry.sub_registry_with_prefix("gossipsub"), metrics),
        peers,
    ))
}

/// Makes unanswered IWANTs expire. Without peer scores libp2p remembers them for ever, and never
/// asks again; so scores are switched on, with no weights. Scoring costs time for every peer in
/// every heartbeat, so it starts only with the first subscription.
pub(super) fn expire_requests(gossip: &mut Gossipsub) {
    let params = PeerScoreParams {
        ip_colocation_factor_weight: 0.0,
        behaviour_penalty_weight: 0.0,
        slow_peer_weight: 0.0,
        retain_score: Duration::ZERO,
        ..Default::default()
    };
    // The call fails if scoring is already on.
    let _ = gossip.with_peer_score(params, PeerScoreThresholds::default());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Programs that publish tasks compute the same ID, as `docs/internals/wire.md` tells them to.
    #[test]
    fn a_message_is_named_by_its_author_in_base58_and_its_number_in_decimal() {
        let author = Keypair::generate_ed25519().public().to_peer_id();
        let message = Message {
            source: Some(author),
            data: b"payload".to_vec(),
            sequence_number: Some(1_234),
            topic: TopicHash::from_raw("topic"),
        };

        let id = config(1 << 16).unwrap().message_id(&message);
        assert_eq!(id.0, format!("{}1234", author.to_base58()).into_bytes());
    }
}
