//! Tests of gossipsub's limits, most of them beside a peer with libp2p's own defaults.

use futures::StreamExt;
use libp2p::{
    Swarm, Transport,
    core::upgrade::Version,
    gossipsub::{Behaviour, ConfigBuilder, Event, IdentTopic, MessageAuthenticity},
    noise,
    swarm::{Config, SwarmEvent},
    tcp, yamux,
};

use super::*;

const TOPIC: &str = "news";
/// Their ids take more than 16 KiB.
const MANY: usize = 400;

/// A subscriber that stays out of every mesh, so that it exchanges the messages of others by IHAVE
/// and IWANT only.
struct Outsider(Swarm<Behaviour>);

impl Outsider {
    async fn new(config: &mut ConfigBuilder, neighbours: &[&Node]) -> Self {
        let key = Keypair::generate_ed25519();
        let id = key.public().to_peer_id();
        let transport = tcp::tokio::Transport::default().upgrade(Version::V1);
        let transport = transport
            .authenticate(noise::Config::new(&key).unwrap())
            .multiplex(yamux::Config::default());

        config
            .mesh_outbound_min(0)
            .mesh_n_low(0)
            .mesh_n(0)
            .mesh_n_high(0)
            .history_length(30)
            .history_gossip(30);
        let mut gossip =
            Behaviour::new(MessageAuthenticity::Signed(key), config.build().unwrap()).unwrap();
        gossip.subscribe(&IdentTopic::new(TOPIC)).unwrap();
        let mut peer = Outsider(Swarm::new(
            transport.boxed(),
            gossip,
            id,
            Config::with_tokio_executor(),
        ));

        peer.0
            .listen_on("/ip4/127.0.0.1/tcp/0".parse().unwrap())
            .unwrap();
        let SwarmEvent::NewListenAddr { address, .. } = peer.0.select_next_some().await else {
            panic!("no address")
        };

        for node in neighbours {
            peer.during(
                node.net
                    .peers()
                    .connect(address.clone().with_p2p(id).unwrap()),
            )
            .await
            .unwrap();
            peer.during(eventually(async || {
                node.net.gossip().subscribers(TOPIC).await.contains(&id)
            }))
            .await;
        }
        peer
    }

    async fn during<F: Future>(&mut self, future: F) -> F::Output {
        tokio::select! {
            done = soon("gossip", future) => done,
            _ = self.0.by_ref().count() => unreachable!("a swarm never ends"),
        }
    }

    /// Waits until a subscribed neighbour has tried to add it to its mesh, and was refused.
    async fn refuse(&mut self, node: &Node) {
        self.during(eventually(async || {
            metric(node, "mesh_peer_churn_events") > 0
        }))
        .await;
    }
}

async fn eventually(holds: impl AsyncFn() -> bool) {
    let mut beat = tokio::time::interval(Duration::from_millis(20));
    while !holds().await {
        beat.tick().await;
    }
}

fn metric(node: &Node, counter: &str) -> usize {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &node.net.lock_metrics()).unwrap();
    let name = format!("gossipsub_{counter}_total{{");
    let lines = text.lines().filter(|line| line.contains(&name));
    lines
        .map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap())
        .sum()
}

async fn publish(author: &Node, messages: usize, bytes: usize) {
    for _ in 0..messages {
        author
            .net
            .gossip()
            .publish(TOPIC, vec![0; bytes])
            .await
            .unwrap();
    }
}

async fn accept(reader: &mut mpsc::Receiver<Incoming>, messages: usize) {
    for _ in 0..messages {
        soon("a message", reader.recv()).await.unwrap().accept();
    }
}

async fn subscriber() -> (Node, mpsc::Receiver<Incoming>) {
    let node = Node::new().await;
    let reader = node.net.gossip().subscribe(TOPIC, MANY).await.unwrap();
    (node, reader)
}

async fn author_beside(node: &Node) -> Node {
    let author = Node::new().await;
    author.meet(node).await;
    soon(
        "the subscription",
        eventually(async || !author.net.gossip().subscribers(TOPIC).await.is_empty()),
    )
    .await;
    author
}

#[tokio::test]
async fn the_largest_messages_arrive_back_to_back() {
    let (node, mut reader) = subscriber().await;
    let author = author_beside(&node).await;
    for _ in 0..10 {
        join_all((0..4).map(|_| publish(&author, 1, 64 << 10))).await;
        accept(&mut reader, 4).await;
    }
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn announcements_of_a_busy_topic_fit_the_default_limit_of_other_peers() {
    let (node, mut reader) = subscriber().await;
    let author = author_beside(&node).await;
    let mut outsider = Outsider::new(&mut ConfigBuilder::default(), &[&node]).await;
    outsider.refuse(&node).await;

    publish(&author, MANY, 1).await;
    let is_message = |event| {
        std::future::ready(matches!(
            event,
            SwarmEvent::Behaviour(Event::Message { .. })
        ))
    };
    tokio::select! {
        _ = soon("an announced message", outsider.0.any(is_message)) => {}
        () = accept(&mut reader, usize::MAX) => {}
    }
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn long_announcements_of_other_peers_are_followed() {
    let (node, mut reader) = subscriber().await;
    let author = Node::new().await;
    let mut outsider = Outsider::new(&mut ConfigBuilder::default(), &[&node, &author]).await;
    outsider.refuse(&node).await;

    publish(&author, MANY, 1).await;
    outsider.during(accept(&mut reader, MANY * 3 / 4)).await;
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn an_unanswered_request_expires_and_is_repeated() {
    let (node, _reader) = subscriber().await;
    let author = Node::new().await;
    let mut silent = Outsider::new(
        ConfigBuilder::default().gossip_retransimission(0),
        &[&node, &author],
    )
    .await;
    silent.refuse(&node).await;

    publish(&author, 1, 1).await;
    silent
        .during(eventually(async || metric(&node, "topic_iwant_msgs") > 1))
        .await;
}

#[tokio::test]
async fn messages_of_other_topics_are_not_cached() {
    let (node, reader) = subscriber().await;
    let mut outsider = Outsider::new(&mut ConfigBuilder::default(), &[&node]).await;
    outsider.refuse(&node).await;

    // The first message ends the subscription, unless the periodic cleanup has.
    drop(reader);
    for sent in 1..=10 {
        outsider
            .0
            .behaviour_mut()
            .publish(IdentTopic::new(TOPIC), [0])
            .unwrap();
        soon(
            "the message",
            eventually(async || metric(&node, "topic_msg_recv_counts_unfiltered") == sent),
        )
        .await;
    }

    assert!(metric(&node, "topic_msg_recv_counts") <= 1);
}

#[tokio::test]
async fn messages_arrive_behind_oversized_ones() {
    let (node, mut reader) = subscriber().await;
    let mut outsider = Outsider::new(
        ConfigBuilder::default().max_transmit_size(4 << 20),
        &[&node],
    )
    .await;
    outsider.refuse(&node).await;

    // More often than libp2p opens a stream again.
    for round in 0..6 {
        for bytes in [node.net.gossip().limit + (100 << 10), 1] {
            outsider
                .0
                .behaviour_mut()
                .publish(IdentTopic::new(TOPIC), vec![round; bytes])
                .unwrap();
        }
        assert_eq!(
            outsider.during(reader.recv()).await.unwrap().data,
            vec![round]
        );
    }
}

#[tokio::test]
async fn a_stream_is_read_on_after_a_malformed_frame() {
    let node = Node::new().await;
    let peer = Node::new().await;
    peer.meet(&node).await;
    let (_, mut stream) = peer
        .net
        .streams()
        .open(node.id(), &["/meshsub/1.1.0"], Class::Bulk)
        .await
        .unwrap();

    let malformed = b"\x02\xff\xff";
    let subscription = b"\x0a\x0a\x08\x08\x01\x12\x04news";
    stream
        .write_all(&[&malformed[..], subscription].concat())
        .await
        .unwrap();

    soon(
        "the subscription",
        eventually(async || node.net.gossip().subscribers(TOPIC).await == [peer.id()]),
    )
    .await;
}
