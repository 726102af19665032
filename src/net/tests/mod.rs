//! Integration tests of the network, with several nodes on loopback.

mod connectivity;
mod gossip_limits;
mod proposals;
mod providers;
mod pubsub;
mod relay_client;
mod relay_server;

use std::{future::Future, sync::Arc, time::Duration};

use futures::{AsyncReadExt, AsyncWriteExt, future::join_all};
use tokio::sync::mpsc;

use ipfs_kit_base::{Keypair, Multiaddr, PeerId, Tasks};

use super::*;

const ECHO: &str = "/test/echo/1.0.0";
const OLD_ECHO: &str = "/test/echo/0.9.0";
const URGENT: &str = "/test/urgent/1.0.0";

/// Panics instead of hanging; the limit is no expectation of any test.
pub(super) async fn soon<F: Future>(what: &str, future: F) -> F::Output {
    match tokio::time::timeout(Duration::from_secs(30), future).await {
        Ok(done) => done,
        Err(_) => panic!("{what}: nothing after 30 s"),
    }
}

pub(super) struct Node {
    pub(super) net: Net,
    pub(super) tasks: Tasks,
}

impl Node {
    pub(super) async fn with(options: NetOptions, records: Arc<dyn DhtStore>) -> Node {
        let tasks = Tasks::new();
        let net = soon("start", Net::start(options, records, &tasks))
            .await
            .unwrap();
        Node { net, tasks }
    }

    pub(super) async fn connected(options: NetOptions, connectivity: Connectivity) -> Node {
        let options = NetOptions {
            connectivity,
            ..options
        };
        Self::with(options, Arc::new(MemoryDhtStore::default())).await
    }

    pub(super) async fn new() -> Node {
        Self::with(
            NetOptions::new(Keypair::generate_ed25519()),
            Arc::new(MemoryDhtStore::default()),
        )
        .await
    }

    pub(super) fn id(&self) -> PeerId {
        self.net.local_peer()
    }

    pub(super) fn address(&self) -> Multiaddr {
        self.net.peers().listen_addrs()[0]
            .clone()
            .with_p2p(self.id())
            .unwrap()
    }

    /// Connects, and waits until both nodes have received the other's identify message.
    pub(super) async fn meet(&self, other: &Node) {
        let mut mine = self.net.peers().subscribe();
        let mut theirs = other.net.peers().subscribe();
        soon("connect", self.net.peers().connect(other.address()))
            .await
            .unwrap();
        until(&mut mine, PeerEvent::Identified(other.id())).await;
        until(&mut theirs, PeerEvent::Identified(self.id())).await;
    }

    /// Echoes every stream of the protocols.
    pub(super) fn echo(&self, protocols: &[&'static str], class: Class, bound: usize) {
        let mut inbound = self.net.streams().accept(protocols, class, bound);
        let tasks = self.tasks.clone();
        self.tasks.spawn("echo", async move {
            while let Some(Inbound { stream, .. }) = inbound.recv().await {
                tasks.spawn("one echo", async move {
                    let (mut read, mut write) = stream.split();
                    futures::io::copy(&mut read, &mut write).await.ok();
                    write.close().await.ok();
                });
            }
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

pub(super) async fn until(
    events: &mut tokio::sync::broadcast::Receiver<PeerEvent>,
    event: PeerEvent,
) {
    soon("an event", async {
        while events.recv().await.unwrap() != event {}
    })
    .await;
}

pub(super) async fn ask(stream: &mut Stream, bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    stream.write_all(bytes).await?;
    stream.flush().await?;
    let mut back = vec![0; bytes.len()];
    stream.read_exact(&mut back).await?;
    Ok(back)
}

#[tokio::test]
async fn peers_connect_identify_and_disconnect() {
    let a = Node::new().await;
    let b = Node::new().await;
    a.echo(&[ECHO], Class::Bulk, 4);
    a.meet(&b).await;

    let info = &b.net.peers().connected()[0];
    assert_eq!(
        (info.peer, info.direction, info.connections),
        (a.id(), Direction::Inbound, 1)
    );
    assert_eq!(
        info.agent_version.as_deref(),
        Some(concat!("ipfs-kit/", env!("CARGO_PKG_VERSION")))
    );
    for protocol in a.net.peers().protocols() {
        assert!(
            info.protocols.contains(&protocol),
            "{protocol} is not in {:?}",
            info.protocols
        );
    }
    assert!(info.protocols.contains(&ECHO.to_owned()));

    let info = &a.net.peers().connected()[0];
    assert_eq!(info.direction, Direction::Outbound);
    assert_eq!(info.address, b.net.peers().listen_addrs()[0]);
    assert_eq!(a.net.dht().routing_table_size(), 1);

    // Connected already: at once, and still one connection.
    assert_eq!(a.net.peers().connect(b.address()).await.unwrap(), b.id());
    assert_eq!(a.net.peers().connected()[0].connections, 1);

    let mut events = b.net.peers().subscribe();
    a.net.peers().disconnect(b.id());
    until(&mut events, PeerEvent::Disconnected(a.id())).await;
    assert!(!b.net.peers().is_connected(&a.id()));

    // The addresses of the identify message suffice to reconnect.
    soon("reconnect", b.net.peers().connect_peer(a.id(), vec![]))
        .await
        .unwrap();

    let text = {
        let registry = a.net.lock_metrics();
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    };
    assert!(
        text.contains("libp2p_swarm_connections_established") && text.contains("streams_refused"),
        "{text}"
    );
}

#[tokio::test]
async fn wrong_and_unreachable_addresses_return_specific_errors() {
    let a = Node::new().await;
    let b = Node::new().await;
    let c = Node::new().await;
    let bare = b.net.peers().listen_addrs()[0].clone();
    assert_eq!(
        soon("connect", a.net.peers().connect(bare.clone()))
            .await
            .unwrap(),
        b.id()
    );

    let wrong = c
        .net
        .peers()
        .connect(bare.clone().with_p2p(a.id()).unwrap());
    match soon("connect", wrong).await {
        Err(NetError::WrongPeer {
            expected,
            obtained,
            address,
        }) => {
            assert_eq!((expected, *obtained, address), (a.id(), b.id(), bare));
        }
        other => panic!("{other:?}"),
    }

    let dead = c
        .net
        .peers()
        .connect("/ip4/127.0.0.1/tcp/1".parse().unwrap());
    let error = soon("connect", dead).await.unwrap_err();
    assert!(error.to_string().contains("refused"), "{error}");

    assert!(matches!(
        c.net.peers().connect(c.address()).await,
        Err(NetError::OwnAddress)
    ));
    let useless = c
        .net
        .peers()
        .connect("/ip4/127.0.0.1/udp/5".parse().unwrap());
    assert!(matches!(useless.await, Err(NetError::BadAddress { .. })));

    let unknown = PeerId::random();
    let error = soon("connect", c.net.peers().connect_peer(unknown, vec![]))
        .await
        .unwrap_err();
    assert!(
        matches!(error, NetError::NoAddress { peer } if peer == unknown),
        "{error:?}"
    );

    // A public address named by another peer is not dialled.
    let public = vec!["/ip4/203.0.113.1/tcp/4001".parse().unwrap()];
    let error = soon("connect", c.net.peers().connect_peer(unknown, public))
        .await
        .unwrap_err();
    assert!(matches!(error, NetError::NoAddress { .. }), "{error:?}");
}

#[tokio::test]
async fn a_listen_port_in_use_is_an_error() {
    let a = Node::new().await;
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.listen = a.net.peers().listen_addrs();

    let taken = Net::start(options, Arc::new(MemoryDhtStore::default()), &a.tasks).await;
    assert!(matches!(
        taken.map(drop),
        Err(NetError::Listen { in_use: true, .. })
    ));
}

#[tokio::test]
async fn one_port_serves_ipv4_and_ipv6() {
    if !has_ipv6() {
        return eprintln!("this machine has no IPv6");
    }

    let node = |listen: Vec<String>| {
        let mut options = NetOptions::new(Keypair::generate_ed25519());
        options.listen = listen.iter().map(|text| text.parse().unwrap()).collect();
        Node::with(options, Arc::new(MemoryDhtStore::default()))
    };

    for transport in [
        |port: u16| format!("tcp/{port}"),
        |port: u16| format!("udp/{port}/quic-v1"),
    ] {
        // A port that was free for both just before.
        let port = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        let both = ["/ip4/127.0.0.1", "/ip6/::"].map(|host| format!("{host}/{}", transport(port)));
        let server = node(both.into()).await;

        for host in ["/ip4/127.0.0.1", "/ip6/::1"] {
            let client = node(Vec::new()).await;
            let address: Multiaddr = format!("{host}/{}", transport(port)).parse().unwrap();
            assert_eq!(
                soon("connect", client.net.peers().connect(address.clone()))
                    .await
                    .unwrap(),
                server.id()
            );
            assert_eq!(client.net.peers().connected()[0].address, address);
        }

        let listen = server.net.peers().listen_addrs();
        assert!(
            address::ip(&listen[0]).unwrap().is_ipv4()
                && !listen.iter().any(address::needs_interface),
            "{listen:?}"
        );
    }
}

#[tokio::test]
async fn a_blocked_peer_is_refused() {
    let a = Node::new().await;
    let b = Node::new().await;
    a.meet(&b).await;

    let mut events = b.net.peers().subscribe();
    b.net.peers().block(a.id());
    until(&mut events, PeerEvent::Disconnected(a.id())).await;
    let error = soon("connect", b.net.peers().connect(a.address()))
        .await
        .unwrap_err();
    assert!(matches!(error, NetError::Refused { .. }), "{error:?}");

    b.net.peers().unblock(a.id());
    soon("connect", b.net.peers().connect(a.address()))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_opens_lose_no_stream() {
    let a = Node::new().await;
    let b = Node::new().await;
    b.echo(&[ECHO], Class::Bulk, 64);
    a.net.peers().add_address(b.id(), vec![b.address()]);

    for round in 0..8u8 {
        let asks = (0..16u8).map(|i| {
            let streams = a.net.streams().clone();
            let peer = b.id();
            async move {
                let (name, mut stream) = streams.open(peer, &[ECHO], Class::Bulk).await.unwrap();
                assert_eq!(name, ECHO);
                let question = [round, i].repeat(5000);
                assert_eq!(ask(&mut stream, &question).await.unwrap(), question);
            }
        });
        soon("echoes", join_all(asks)).await;
    }

    // Sixteen opens without a connection dialled once.
    assert_eq!(a.net.peers().connected()[0].connections, 1);
    assert_eq!(b.net.streams().refused(), 0);
}

#[tokio::test]
async fn protocols_are_negotiated_in_order_and_can_be_added_later() {
    let a = Node::new().await;
    let b = Node::new().await;
    a.meet(&b).await;

    let open = |names: &'static [&'static str]| a.net.streams().open(b.id(), names, Class::Bulk);
    let error = soon("open", open(&[ECHO, OLD_ECHO])).await.unwrap_err();
    assert!(matches!(error, NetError::Unsupported { .. }), "{error:?}");

    // Registered after the connection was made.
    let mut inbound = b.net.streams().accept(&[OLD_ECHO], Class::Bulk, 4);
    assert_eq!(
        soon("open", open(&[ECHO, OLD_ECHO])).await.unwrap().0,
        OLD_ECHO
    );
    let arrived = soon("inbound", inbound.recv()).await.unwrap();
    assert_eq!((arrived.peer, arrived.protocol), (a.id(), OLD_ECHO));

    drop(inbound);
    b.echo(&[ECHO], Class::Bulk, 4);
    assert_eq!(soon("open", open(&[ECHO, OLD_ECHO])).await.unwrap().0, ECHO);
}

#[tokio::test]
async fn a_full_queue_resets_inbound_streams() {
    let a = Node::new().await;
    let b = Node::new().await;
    let mut inbound = b.net.streams().accept(&[ECHO], Class::Bulk, 1);
    b.echo(&[URGENT], Class::Bulk, 4);
    a.meet(&b).await;

    let open = || a.net.streams().open(b.id(), &[ECHO], Class::Bulk);
    let mut streams = Vec::new();
    for _ in 0..3 {
        streams.push(soon("open", open()).await.unwrap().1);
    }

    let mut lost = 0;
    for mut stream in streams.split_off(1) {
        lost += usize::from(soon("a reset", ask(&mut stream, b"anyone?")).await.is_err());
    }
    assert_eq!(lost, 2);
    assert_eq!(b.net.streams().refused(), 2);

    // The queued stream and the connection still work.
    let mut kept = soon("inbound", inbound.recv()).await.unwrap().stream;
    streams[0].write_all(b"hello").await.unwrap();
    streams[0].flush().await.unwrap();
    let mut heard = [0; 5];
    soon("read", kept.read_exact(&mut heard)).await.unwrap();
    let mut other = soon("open", a.net.streams().open(b.id(), &[URGENT], Class::Bulk))
        .await
        .unwrap()
        .1;
    assert_eq!(
        soon("ask", ask(&mut other, b"still here")).await.unwrap(),
        b"still here"
    );
}

#[tokio::test]
async fn inbound_streams_of_one_connection_are_bounded() {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.limits.inbound_streams_per_connection = 3;
    let a = Node::new().await;
    let b = Node::with(options, Arc::new(MemoryDhtStore::default())).await;
    b.echo(&[ECHO], Class::Bulk, 64);
    a.meet(&b).await;

    let mut open = Vec::new();
    for _ in 0..3 {
        let mut stream = soon("open", a.net.streams().open(b.id(), &[ECHO], Class::Bulk))
            .await
            .unwrap()
            .1;
        soon("ask", ask(&mut stream, b"x")).await.unwrap();
        open.push(stream);
    }

    let mut fourth = soon("open", a.net.streams().open(b.id(), &[ECHO], Class::Bulk))
        .await
        .unwrap()
        .1;
    assert!(soon("ask", ask(&mut fourth, b"x")).await.is_err());
    assert_eq!(b.net.streams().refused(), 1);
}

#[tokio::test]
async fn each_stream_class_has_its_own_connection() {
    let a = Node::new().await;
    let b = Node::new().await;
    for node in [&a, &b] {
        node.echo(&[ECHO], Class::Bulk, 16);
        node.echo(&[URGENT], Class::Control, 16);
    }
    a.meet(&b).await;

    let mut kept = Vec::new();
    for (from, to) in [(&a, &b), (&b, &a), (&a, &b)] {
        for (name, class) in [(ECHO, Class::Bulk), (URGENT, Class::Control)] {
            let mut stream = soon("open", from.net.streams().open(to.id(), &[name], class))
                .await
                .unwrap()
                .1;
            soon("ask", ask(&mut stream, b"x")).await.unwrap();
            kept.push(stream);
        }
    }

    for (from, to) in [(&a, &b), (&b, &a)] {
        let classes = from.net.streams().classes(&to.id());
        assert_eq!(classes, vec![Some(Class::Bulk), Some(Class::Control)]);
        assert_eq!(from.net.peers().connected()[0].connections, 2);
    }
}

#[tokio::test]
async fn stream_classes_share_a_connection_without_a_dialable_address() {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.listen.clear();
    let a = Node::with(options, Arc::new(MemoryDhtStore::default())).await;
    let b = Node::new().await;
    a.echo(&[ECHO, URGENT], Class::Bulk, 16);
    a.meet(&b).await;

    for (name, class) in [(ECHO, Class::Bulk), (URGENT, Class::Control)] {
        let mut stream = soon("open", b.net.streams().open(a.id(), &[name], class))
            .await
            .unwrap()
            .1;
        soon("ask", ask(&mut stream, b"x")).await.unwrap();
    }
    assert_eq!(b.net.peers().connected()[0].connections, 1);
}

/// A peer without protocols that never closes a connection. (A [`Node`] keeps its gossip streams
/// open.)
async fn bare_peer(tasks: &Tasks) -> Multiaddr {
    use futures::StreamExt;
    use libp2p::{SwarmBuilder, noise, swarm::SwarmEvent, swarm::dummy, tcp, yamux};
    let mut swarm = SwarmBuilder::with_new_identity()
        .with_tokio()
        .with_tcp(
            tcp::Config::default(),
            noise::Config::new,
            yamux::Config::default,
        )
        .unwrap()
        .with_behaviour(|_| dummy::Behaviour)
        .unwrap()
        .with_swarm_config(|config| config.with_idle_connection_timeout(Duration::from_secs(3600)))
        .build();

    swarm
        .listen_on("/ip4/127.0.0.1/tcp/0".parse().unwrap())
        .unwrap();
    let address = loop {
        if let SwarmEvent::NewListenAddr { address, .. } = swarm.select_next_some().await {
            break address.with_p2p(*swarm.local_peer_id()).unwrap();
        }
    };

    tasks.spawn("raw peer", async move {
        loop {
            swarm.select_next_some().await;
        }
    });
    address
}

#[tokio::test]
async fn an_idle_connection_is_closed_unless_its_peer_is_protected() {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.limits.idle_timeout = Duration::from_millis(50);
    let a = Node::with(options, Arc::new(MemoryDhtStore::default())).await;
    let mut events = a.net.peers().subscribe();
    let kept = bare_peer(&a.tasks).await;
    let other = bare_peer(&a.tasks).await;
    let kept_id = address::split(&kept).1.unwrap();

    a.net.peers().protect(kept_id, "test");
    soon("connect", a.net.peers().connect(kept)).await.unwrap();
    // An unprotected one, connected later, shows that the timeout has passed for both.
    let other_id = soon("connect", a.net.peers().connect(other)).await.unwrap();
    until(&mut events, PeerEvent::Disconnected(other_id)).await;
    assert!(a.net.peers().is_connected(&kept_id));

    a.net.peers().unprotect(kept_id, "test");
    until(&mut events, PeerEvent::Disconnected(kept_id)).await;
}

#[tokio::test]
async fn streams_and_peer_ids_work_over_quic() {
    let quic = || {
        let mut options = NetOptions::new(Keypair::generate_ed25519());
        options.listen = vec!["/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap()];
        Node::with(options, Arc::new(MemoryDhtStore::default()))
    };
    let a = quic().await;
    let b = quic().await;
    b.echo(&[ECHO], Class::Bulk, 16);
    b.echo(&[URGENT], Class::Control, 16);
    a.meet(&b).await;

    for (name, class) in [(ECHO, Class::Bulk), (URGENT, Class::Control)] {
        let mut stream = soon("open", a.net.streams().open(b.id(), &[name], class))
            .await
            .unwrap()
            .1;
        let question = vec![7; 10_000];
        assert_eq!(
            soon("ask", ask(&mut stream, &question)).await.unwrap(),
            question
        );
    }

    assert_eq!(a.net.peers().connected()[0].connections, 2);
    assert_eq!(
        address::split(&b.net.peers().connected()[0].address).0,
        a.net.peers().listen_addrs()[0]
    );

    let wrong = b.net.peers().listen_addrs()[0]
        .clone()
        .with_p2p(PeerId::random())
        .unwrap();
    let error = soon("connect", a.net.peers().connect(wrong))
        .await
        .unwrap_err();
    assert!(
        matches!(&error, NetError::WrongPeer { obtained, .. } if **obtained == b.id()),
        "{error:?}"
    );
}

#[tokio::test]
async fn inbound_connections_leave_capacity_for_outbound_ones() {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.limits.connections = 8;
    let node = Node::with(options, Arc::new(MemoryDhtStore::default())).await;

    let mut peers = Vec::new();
    for _ in 0..9 {
        let peer = Node::new().await;
        // Some connections are refused.
        let _ = soon("connect", peer.net.peers().connect(node.address())).await;
        peers.push(peer);
    }

    let provider = Node::new().await;
    soon("dial", node.net.peers().connect(provider.address()))
        .await
        .unwrap();
}
