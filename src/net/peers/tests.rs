//! Tests of reconnecting and of trimming connections, on loopback.

use std::{sync::Arc, time::Duration};

use ipfs_kit_base::{Keypair, Tasks};

use super::{
    super::{
        Class, Connectivity, DhtStore, MemoryDhtStore, Net, NetOptions, Profile,
        tests::{Node, ask, soon, until},
    },
    *,
};

const ECHO: &str = "/test/echo/1.0.0";

fn options() -> NetOptions {
    NetOptions::new(Keypair::generate_ed25519())
}

fn saved_peers(store: &MemoryDhtStore) -> Vec<Vec<u8>> {
    let rows = store.load(None, 1000).unwrap().into_iter();
    rows.map(|(key, _)| key)
        .filter(|key| key[0] == PREFIX)
        .map(|key| key[1..].to_vec())
        .collect()
}

#[tokio::test]
async fn a_restarted_node_reconnects_to_saved_peers() {
    let own = options();
    let store = Arc::new(MemoryDhtStore::default());
    let others = Arc::new(MemoryDhtStore::default());
    let other = Node::with(options(), others.clone()).await;
    let node = Node::with(own.clone(), store.clone()).await;

    node.meet(&other).await;
    assert!(node.tasks.shutdown(Duration::from_secs(30)).await);
    assert_eq!(saved_peers(&store), [other.id().to_bytes()]);

    // No other peer could name the address to the restarted node.
    let mut events = other.net.peers().subscribe();
    let again = Node::with(own, store).await;
    until(&mut events, PeerEvent::Identified(again.id())).await;
    assert!(again.net.peers().is_connected(&other.id()));

    // The other node had an inbound connection only, so it saved no peer.
    assert!(other.tasks.shutdown(Duration::from_secs(30)).await);
    assert!(saved_peers(&others).is_empty());
}

/// Otherwise one run with the profile `public` would let every later one dial the public network.
#[tokio::test]
async fn a_former_bootstrap_peer_is_dialled_only_where_the_profile_allows_it() {
    // Both have one DHT; the profile `server` excludes loopback addresses.
    let options = || NetOptions {
        kad_protocol: "/test/kad/1.0.0".into(),
        ..options()
    };
    let own = options();
    let store = Arc::new(MemoryDhtStore::default());
    let start = async |bootstrap| {
        let tasks = Tasks::new();
        let connectivity = Connectivity {
            profile: Profile::Server,
            bootstrap,
            ..Default::default()
        };
        let options = NetOptions {
            connectivity,
            ..own.clone()
        };
        Node {
            net: Net::start(options, store.clone(), &tasks).await.unwrap(),
            tasks,
        }
    };

    let other = Node::with(options(), Arc::new(MemoryDhtStore::default())).await;
    let node = start(vec![other.address()]).await;
    until(
        &mut node.net.peers().subscribe(),
        PeerEvent::Identified(other.id()),
    )
    .await;
    assert!(node.tasks.shutdown(Duration::from_secs(30)).await);
    assert_eq!(saved_peers(&store), [other.id().to_bytes()]);

    let again = start(Vec::new()).await;
    assert_eq!(again.net.peers().addresses_of(&other.id()), []);
}

#[tokio::test]
async fn connections_to_a_peer_that_has_ended_are_refused() {
    let node = Node::new().await;
    let other = Node::new().await;
    let peers = node.net.peers();
    let limit = Duration::from_secs(30);
    peers.add_address(other.id(), other.net.peers().listen_addrs());
    assert!(!peers.refuses(&other.id(), limit).await);

    assert!(other.tasks.shutdown(Duration::from_secs(30)).await);
    assert!(peers.refuses(&other.id(), limit).await);

    // An excluded address is not asked either.
    assert!(peers.add_filter("/ip4/127.0.0.0/ipcidr/8".parse().unwrap()));
    assert!(!peers.refuses(&other.id(), limit).await);
}

#[tokio::test]
async fn the_routing_table_refills_after_an_outage() {
    let mut far = options();
    let store = Arc::new(MemoryDhtStore::default());
    let node = Node::new().await;
    let other = Node::with(far.clone(), store.clone()).await;
    node.meet(&other).await;
    far.listen = other.net.peers().listen_addrs();

    let mut events = node.net.peers().subscribe();
    assert!(other.tasks.shutdown(Duration::from_secs(30)).await);
    until(&mut events, PeerEvent::Disconnected(other.id())).await;
    // A failed dial removes the peer from the routing table.
    while node.net.dht().routing_table_size() > 0 {
        assert!(
            soon("a dial", node.net.peers().connect_peer(other.id(), vec![]))
                .await
                .is_err()
        );
    }

    let back = Node::with(far, store).await;
    until(&mut events, PeerEvent::Identified(back.id())).await;
    assert_eq!(node.net.dht().routing_table_size(), 1);
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn a_node_with_many_saved_peers_reconnects_after_an_outage() {
    let node = Node::new().await;
    let mut others = Vec::new();
    for _ in 0..6 {
        let mut far = options();
        let other = Node::with(far.clone(), Arc::new(MemoryDhtStore::default())).await;
        node.meet(&other).await;
        far.listen = other.net.peers().listen_addrs();
        others.push((other, far));
    }

    let mut events = node.net.peers().subscribe();
    for (other, _) in &others {
        assert!(other.tasks.shutdown(Duration::from_secs(30)).await);
        until(&mut events, PeerEvent::Disconnected(other.id())).await;
    }

    // Not the one that was lost last.
    let back = Node::with(others[0].1.clone(), Arc::new(MemoryDhtStore::default())).await;
    until(&mut events, PeerEvent::Identified(back.id())).await;
}

#[tokio::test]
async fn an_inbound_peer_is_saved_once_its_address_is_verified() {
    let mut patient = options();
    let store = Arc::new(MemoryDhtStore::default());
    patient.limits.idle_timeout = Duration::from_millis(300);
    let node = Node::with(patient, store.clone()).await;
    let other = Node::new().await;
    let mut events = node.net.peers().subscribe();

    soon("connect", other.net.peers().connect(node.address()))
        .await
        .unwrap();
    until(&mut events, PeerEvent::Identified(other.id())).await;
    // The probe of its listen address.
    until(&mut events, PeerEvent::Identified(other.id())).await;

    assert!(node.tasks.shutdown(Duration::from_secs(30)).await);
    assert_eq!(saved_peers(&store), [other.id().to_bytes()]);
}

#[tokio::test]
async fn idle_connections_are_trimmed_for_new_ones() {
    // Without a DHT server no peer looks up others.
    let new = |connections| {
        let mut options = options();
        options.kad_server = false;
        options.limits.connections = connections;
        Node::with(options, Arc::new(MemoryDhtStore::default()))
    };
    let node = new(16).await;
    node.echo(&[ECHO], Class::Bulk, 64);

    let protected = new(64).await;
    let busy = new(64).await;
    node.net.peers().protect(protected.id(), "test");
    soon("connect", protected.net.peers().connect(node.address()))
        .await
        .unwrap();
    busy.net
        .peers()
        .add_address(node.id(), vec![node.address()]);
    let (_, mut stream) = soon(
        "open",
        busy.net.streams().open(node.id(), &[ECHO], Class::Bulk),
    )
    .await
    .unwrap();
    soon("an echo", ask(&mut stream, b"x")).await.unwrap();

    let mut idle = Vec::new();
    for _ in 0..24 {
        // A refused connection would not get as far as identify.
        let next = new(64).await;
        next.meet(&node).await;
        idle.push(next);
    }

    soon("an echo", ask(&mut stream, b"x")).await.unwrap();
    assert!(node.net.peers().is_connected(&protected.id()));
    assert!(node.net.peers().connected().len() <= 14);
}
