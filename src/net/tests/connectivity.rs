//! Tests of swarm keys, WebSocket, rate limits, filters and peering.

use super::*;

#[tokio::test]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_swarm_key_admits_nodes_with_the_same_key_only() {
    let key = |byte: &str| {
        format!("/key/swarm/psk/1.0.0/\n/base16/\n{}", byte.repeat(32))
            .parse()
            .unwrap()
    };
    let node = |swarm_key| async move {
        let connectivity = Connectivity {
            swarm_key,
            ..Connectivity::default()
        };
        Node::connected(NetOptions::new(Keypair::generate_ed25519()), connectivity).await
    };

    let a = node(Some(key("0a"))).await;
    let b = node(Some(key("0a"))).await;
    b.echo(&[ECHO], Class::Bulk, 4);
    a.meet(&b).await;

    let mut stream = soon("open", a.net.streams().open(b.id(), &[ECHO], Class::Bulk))
        .await
        .unwrap()
        .1;
    assert_eq!(
        soon("ask", ask(&mut stream, b"private")).await.unwrap(),
        b"private"
    );

    for other in [node(Some(key("0b"))).await, node(None).await] {
        let to = other.net.peers().connect(a.address());
        let from = a.net.peers().connect(other.address());
        let (to, from) = soon("connect", futures::future::join(to, from)).await;
        assert!(to.is_err() && from.unwrap_err().to_string().contains("swarm key"));
    }

    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.listen = vec!["/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap()];
    let connectivity = Connectivity {
        swarm_key: Some(key("0a")),
        ..Connectivity::default()
    };
    let quic = Net::start(
        NetOptions {
            connectivity,
            ..options
        },
        Arc::new(MemoryDhtStore::default()),
        &a.tasks,
    )
    .await;
    let error = quic.map(drop).unwrap_err().to_string();
    assert!(error.contains("swarm key"), "{error}");
}

#[tokio::test]
async fn streams_work_over_websocket() {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.listen = vec!["/ip4/127.0.0.1/tcp/0/ws".parse().unwrap()];
    let a = Node::new().await;
    let b = Node::with(options, Arc::new(MemoryDhtStore::default())).await;
    b.echo(&[ECHO], Class::Bulk, 4);

    a.meet(&b).await;
    assert!(
        a.net.peers().connected()[0]
            .address
            .to_string()
            .ends_with("/ws")
    );

    let mut stream = soon("open", a.net.streams().open(b.id(), &[ECHO], Class::Bulk))
        .await
        .unwrap()
        .1;
    let question = vec![7; 100_000];
    assert_eq!(
        soon("ask", ask(&mut stream, &question)).await.unwrap(),
        question
    );
}

#[tokio::test]
async fn secure_websocket_needs_a_certificate_that_the_dialler_trusts() {
    let made = || rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
    let read = |chain: &rcgen::CertifiedKey<rcgen::KeyPair>,
                key: &rcgen::CertifiedKey<rcgen::KeyPair>| {
        WebSocketCertificate::from_pem(
            chain.cert.pem().as_bytes(),
            key.signing_key.serialize_pem().as_bytes(),
        )
    };
    let own = made();
    assert!(read(&own, &made()).unwrap_err().contains("cannot be used"));

    let connectivity = Connectivity {
        certificate: Some(read(&own, &own).unwrap()),
        ..Connectivity::default()
    };
    let listen = vec!["/ip4/127.0.0.1/tcp/0/tls/ws".parse().unwrap()];
    let options = || NetOptions {
        listen: listen.clone(),
        ..NetOptions::new(Keypair::generate_ed25519())
    };
    let a = Node::connected(options(), connectivity.clone()).await;
    let b = Node::connected(options(), connectivity).await;
    b.echo(&[ECHO], Class::Bulk, 4);

    soon("connect", a.net.peers().connect(by_name(&b)))
        .await
        .unwrap();
    let mut stream = soon("open", a.net.streams().open(b.id(), &[ECHO], Class::Bulk))
        .await
        .unwrap()
        .1;
    assert_eq!(
        soon("ask", ask(&mut stream, &[7; 100_000])).await.unwrap(),
        [7; 100_000]
    );

    assert!(
        soon(
            "connect",
            Node::new().await.net.peers().connect(by_name(&b))
        )
        .await
        .is_err()
    );

    let without = Net::start(options(), Arc::new(MemoryDhtStore::default()), &a.tasks).await;
    assert!(
        without
            .map(drop)
            .unwrap_err()
            .to_string()
            .contains("swarm.certificate")
    );
}

/// Passes the connections to a port on to `to`, from another loopback address.
async fn proxy(from: [u8; 4], to: &Node) -> Multiaddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!(
        "/ip4/127.0.0.1/tcp/{}/p2p/{}",
        listener.local_addr().unwrap().port(),
        to.id()
    );

    let target = to.address();
    let tasks = to.tasks.clone();
    to.tasks.spawn("proxy", async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = socket_from(from, &target).await;
            tasks.spawn("copy", async move {
                drop(tokio::io::copy_bidirectional(&mut near, &mut far).await)
            });
        }
    });
    address.parse().unwrap()
}

async fn socket_from(from: [u8; 4], to: &Multiaddr) -> tokio::net::TcpStream {
    let Some(libp2p::multiaddr::Protocol::Tcp(port)) = to.iter().nth(1) else {
        panic!("{to} has no port")
    };
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    socket.connect(([127, 0, 0, 1], port).into()).await.unwrap()
}

#[tokio::test]
async fn one_address_takes_neither_all_handshakes_nor_all_connections() {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.limits.pending_connections = 32;
    options.limits.dial_timeout = Duration::from_secs(600);
    let connectivity = Connectivity {
        connections_per_address: Some(2),
        ..Connectivity::default()
    };
    let server = Node::connected(options, connectivity).await;
    server.echo(&[ECHO], Class::Bulk, 4);

    let mut stalled = Vec::new();
    for _ in 0..40 {
        stalled.push(socket_from([127, 0, 0, 2], &server.address()).await);
    }

    let crowded = proxy([127, 0, 0, 3], &server).await;
    let other = proxy([127, 0, 0, 4], &server).await;
    let mut nodes = Vec::new();
    for (address, protected, served) in [
        (&crowded, false, true),
        (&crowded, false, true),
        (&crowded, false, false),
        (&crowded, true, true),
        (&other, false, true),
    ] {
        let node = Node::new().await;
        if protected {
            server.net.peers().protect(node.id(), "test");
        }

        let mut events = node.net.peers().subscribe();
        let connected = soon("connect", node.net.peers().connect(address.clone())).await;
        if served {
            until(&mut events, PeerEvent::Identified(connected.unwrap())).await;
        } else if connected.is_ok() {
            until(&mut events, PeerEvent::Disconnected(server.id())).await;
        }
        nodes.push(node);
    }
}

/// The other protocols would keep its state for ever, because they see no end of it.
#[tokio::test]
async fn a_connection_from_a_crowded_address_is_denied_before_gossipsub_sees_it() {
    use libp2p::swarm::{ConnectionId, NetworkBehaviour};
    let options = NetOptions::new(Keypair::generate_ed25519());
    let tasks = Tasks::new();
    let limit = Duration::from_secs(1);
    let connectivity = Connectivity {
        connections_per_address: Some(0),
        ..Connectivity::default()
    };
    let book = Arc::new(AddressBook::new(
        PeerId::random(),
        1,
        1,
        connectivity.profile,
    ));
    let commands = mpsc::channel(1).0;
    let state = Arc::new(SwarmState::new());
    let dialer = Dialer {
        commands,
        book: book.clone(),
        state,
        limit,
        has_swarm_key: false,
    };
    let streams = Streams::new(1, limit, &connectivity, dialer).1;

    let mut registry = Registry::default();
    let gossip = gossip::build(
        &options.keypair,
        gossip::MessageFilter::new(1),
        Default::default(),
        &mut registry,
    )
    .unwrap();
    let mut swarm = swarm::build(
        &NetOptions {
            connectivity,
            ..options
        },
        book,
        Tunnels::default(),
        &Default::default(),
        streams,
        gossip,
        &tasks,
    )
    .unwrap();

    let id = ConnectionId::new_unchecked(1);
    let from = "/ip4/192.168.1.9/tcp/1".parse().unwrap();
    assert!(
        swarm
            .behaviour_mut()
            .handle_established_inbound_connection(id, PeerId::random(), &from, &from)
            .is_err()
    );
    assert_eq!(swarm.behaviour().gossip.all_peers().count(), 0);
}

#[tokio::test]
async fn bulk_streams_keep_to_their_rate() {
    let rates = RateLimits {
        upload: 400_000,
        ..RateLimits::default()
    };
    let connectivity = Connectivity {
        rates,
        ..Connectivity::default()
    };
    let a = Node::connected(NetOptions::new(Keypair::generate_ed25519()), connectivity).await;
    let b = Node::new().await;
    a.echo(&[ECHO], Class::Bulk, 4);
    b.echo(&[ECHO], Class::Bulk, 4);
    b.echo(&[URGENT], Class::Control, 4);
    a.meet(&b).await;

    let started = ipfs_kit_base::time::now();
    // Two streams share the limit.
    let sends = [0, 1].map(|_| async {
        let mut stream = a
            .net
            .streams()
            .open(b.id(), &[ECHO], Class::Bulk)
            .await
            .unwrap()
            .1;
        ask(&mut stream, &[7; 100_000]).await.unwrap()
    });
    soon("both", join_all(sends)).await;
    assert!(
        started.elapsed() > Duration::from_millis(400),
        "{:?}",
        started.elapsed()
    );

    let mut stream = soon(
        "open",
        a.net.streams().open(b.id(), &[URGENT], Class::Control),
    )
    .await
    .unwrap()
    .1;
    soon("ask", ask(&mut stream, &[7; 100_000])).await.unwrap();

    // A stream that is open keeps to a new limit too.
    let mut stream = soon("open", b.net.streams().open(a.id(), &[ECHO], Class::Bulk))
        .await
        .unwrap()
        .1;
    b.net.streams().set_rates(RateLimits {
        peer_upload: 400_000,
        ..RateLimits::default()
    });
    let started = ipfs_kit_base::time::now();
    soon("ask", ask(&mut stream, &[7; 200_000])).await.unwrap();
    assert!(
        started.elapsed() > Duration::from_millis(400),
        "{:?}",
        started.elapsed()
    );

    b.net.streams().set_rates(RateLimits {
        download: 400_000,
        ..RateLimits::default()
    });
    a.net.streams().set_rates(RateLimits::default());
    let mut stream = soon("open", b.net.streams().open(a.id(), &[ECHO], Class::Bulk))
        .await
        .unwrap()
        .1;
    let started = ipfs_kit_base::time::now();
    soon("ask", ask(&mut stream, &[7; 200_000])).await.unwrap();
    assert!(
        started.elapsed() > Duration::from_millis(300),
        "{:?}",
        started.elapsed()
    );
}

#[tokio::test]
async fn filtered_addresses_are_neither_dialled_nor_accepted() {
    let a = Node::new().await;
    let b = Node::new().await;
    a.meet(&b).await;

    let filter: AddressFilter = "/ip4/127.0.0.0/ipcidr/8".parse().unwrap();
    let mut events = b.net.peers().subscribe();
    assert!(b.net.peers().add_filter(filter.clone()));
    until(&mut events, PeerEvent::Disconnected(a.id())).await;

    let error = soon("connect", b.net.peers().connect(a.address()))
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("filter"), "{error}");
    assert!(
        soon("connect", a.net.peers().connect(b.address()))
            .await
            .is_err()
    );

    assert!(b.net.peers().remove_filter(&filter));
    soon("connect", a.net.peers().connect(b.address()))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_new_filter_closes_connections_that_were_dialled_by_name() {
    let a = Node::new().await;
    let b = Node::new().await;
    let mut events = b.net.peers().subscribe();
    soon("connect", b.net.peers().connect(by_name(&a)))
        .await
        .unwrap();

    assert!(
        b.net
            .peers()
            .add_filter("/ip4/127.0.0.0/ipcidr/8".parse().unwrap())
    );
    until(&mut events, PeerEvent::Disconnected(a.id())).await;
}

/// The address of a node with `localhost` in the place of its IP address.
fn by_name(node: &Node) -> Multiaddr {
    node.address()
        .to_string()
        .replace("/ip4/127.0.0.1", "/dns4/localhost")
        .parse()
        .unwrap()
}

#[tokio::test]
async fn filters_and_the_profile_apply_to_what_a_name_resolves_to() {
    let options = || NetOptions::new(Keypair::generate_ed25519());
    let filters = vec!["/ip4/127.0.0.0/ipcidr/8".parse().unwrap()];
    let filtering = Node::connected(
        options(),
        Connectivity {
            filters,
            ..Connectivity::default()
        },
    )
    .await;
    let server = Node::connected(
        options(),
        Connectivity {
            profile: Profile::Server,
            ..Connectivity::default()
        },
    )
    .await;

    for listen in [
        "/ip4/127.0.0.1/tcp/0",
        "/ip4/127.0.0.1/tcp/0/ws",
        "/ip4/127.0.0.1/udp/0/quic-v1",
    ] {
        let options = NetOptions {
            listen: vec![listen.parse().unwrap()],
            ..options()
        };
        let target = Node::connected(options, Connectivity::default()).await;

        let error = soon("connect", filtering.net.peers().connect(by_name(&target)))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("filter"), "{error}");

        // As from a DHT response.
        let unasked =
            server
                .net
                .peers()
                .dialer
                .dial(Some(target.id()), vec![by_name(&target)], false);
        let error = soon("dial", unasked).await.unwrap_err();
        assert!(error.to_string().contains("profile"), "{error}");

        soon(
            "the operator may",
            server.net.peers().connect(by_name(&target)),
        )
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn a_peer_to_stay_connected_to_is_dialled_again() {
    let a = Node::new().await;
    let b = Node::new().await;
    let mut events = b.net.peers().subscribe();

    a.net.discovery().add_peering(&b.address()).unwrap();
    for _ in 0..2 {
        until(&mut events, PeerEvent::Connected(a.id())).await;
        b.net.peers().disconnect(a.id());
        until(&mut events, PeerEvent::Disconnected(a.id())).await;
    }

    assert_eq!(a.net.discovery().peering().len(), 1);
    assert!(
        a.net.discovery().remove_peering(&b.id()) && !a.net.discovery().remove_peering(&b.id())
    );
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn a_peer_that_refuses_after_the_handshake_is_dialled_with_pauses() {
    let a = Node::new().await;
    let b = Node::new().await;
    let mut events = a.net.peers().subscribe();
    let started = ipfs_kit_base::time::now();

    b.net.peers().block(a.id());
    a.net.discovery().add_peering(&b.address()).unwrap();
    for _ in 0..3 {
        until(&mut events, PeerEvent::Connected(b.id())).await;
    }

    assert!(
        started.elapsed() > Duration::from_secs(1),
        "{:?}",
        started.elapsed()
    );
}

#[tokio::test]
async fn a_peer_that_has_moved_is_found_through_the_dht() {
    // Clients do not dial each other by themselves.
    let client = || NetOptions {
        kad_server: false,
        ..NetOptions::new(Keypair::generate_ed25519())
    };
    let start = |options| Node::with(options, Arc::new(MemoryDhtStore::default()));
    let moving = client();
    let server = Node::new().await;
    let asking = start(client()).await;
    let peering = start(client()).await;

    let before = start(moving.clone()).await;
    let old = before.address();
    assert!(before.tasks.shutdown(Duration::from_secs(30)).await);
    let moved = start(moving).await;
    for node in [&moved, &asking, &peering] {
        node.meet(&server).await;
    }

    asking
        .net
        .peers()
        .add_address(moved.id(), vec![old.clone()]);
    let found = soon("find", asking.net.dht().find_peer(moved.id()))
        .await
        .unwrap();
    assert!(
        found.contains(&moved.net.peers().listen_addrs()[0]),
        "{found:?}"
    );

    let mut events = peering.net.peers().subscribe();
    peering.net.discovery().add_peering(&old).unwrap();
    until(&mut events, PeerEvent::Connected(moved.id())).await;
}

#[tokio::test]
async fn nodes_with_the_same_meeting_point_find_each_other() {
    let node = |name: &'static str| async move {
        let connectivity = Connectivity {
            rendezvous: Some(name.into()),
            ..Connectivity::default()
        };
        let mut options = NetOptions::new(Keypair::generate_ed25519());
        // Searches connect to servers anyway.
        options.kad_server = false;
        Node::connected(options, connectivity).await
    };

    let a = node("library").await;
    let b = node("library").await;
    let other = node("elsewhere").await;
    let between = Node::new().await;
    let mut events = a.net.peers().subscribe();
    for node in [&a, &b, &other] {
        node.meet(&between).await;
    }

    let met = async {
        while !a.net.peers().is_connected(&b.id()) {
            events.recv().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), met)
        .await
        .expect("they meet by way of the node between");
    assert!(!a.net.peers().is_connected(&other.id()));
}
