//! Simulated networks of 1 to 10,000 DHT nodes with churn: every provided key is found.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::sync::{Semaphore, mpsc};

use ipfs_kit_base::{Keypair, Multiaddr, PeerId, time};

use super::super::{
    find_providers,
    kademlia::{Kademlia, Records, Remote},
    position::{KadId, common_bits, flipped, kad_id},
    provider_store::ProviderStore,
    table::K,
    value_store::ValueStore,
    values::tests::record,
    wire::Message,
};
use crate::Audience;
use crate::NetError;

type Node = Arc<Kademlia<Link>>;

/// All living nodes, and how many requests they have sent.
#[derive(Default)]
struct Network {
    nodes: RwLock<HashMap<PeerId, Node>>,
    requests: AtomicUsize,
    /// How long a request to a missing node takes to fail.
    dial_timeout: RwLock<Duration>,
    /// Nodes to which all have a connection.
    connected: RwLock<Vec<PeerId>>,
    hubs: RwLock<Vec<PeerId>>,
}

/// A node's link to the others.
struct Link {
    local: PeerId,
    address: Multiaddr,
    network: Arc<Network>,
}

impl Remote for Link {
    fn exchange(
        &self,
        peer: PeerId,
        messages: Vec<Message>,
    ) -> BoxFuture<'_, Result<Message, NetError>> {
        Box::pin(async move {
            self.network.requests.fetch_add(1, Ordering::Relaxed);
            let Some(node) = self.network.node(&peer) else {
                let limit = *self.network.dial_timeout.read();
                if !limit.is_zero() {
                    tokio::time::sleep(limit).await;
                }
                return Err(NetError::Timeout {
                    what: "dialling a peer",
                    limit,
                });
            };

            // As after an identify message.
            node.add_server(self.local);
            let mut last = None;
            for message in &messages {
                last = node
                    .answer(self.local, message)
                    .map_err(|_| NetError::Closed { peer })?;
            }
            last.ok_or(NetError::Closed { peer })
        })
    }

    fn connect(&self, peer: PeerId, _: Vec<Multiaddr>) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(self.network.node(&peer).is_some()))
    }

    fn is_connected(&self, peer: &PeerId) -> bool {
        self.connected().contains(peer)
    }

    fn learn(&self, _: PeerId, _: Vec<Multiaddr>) {}

    fn addresses_of(&self, _: &PeerId) -> Vec<Multiaddr> {
        vec![self.address.clone()]
    }

    fn own_addresses(&self) -> Vec<Multiaddr> {
        self.addresses_of(&self.local)
    }

    fn admitted(&self, addrs: Vec<Multiaddr>) -> Vec<Multiaddr> {
        addrs
    }

    fn connected(&self) -> Vec<PeerId> {
        self.network.connected.read().clone()
    }

    fn hubs(&self) -> Vec<PeerId> {
        self.network.hubs.read().clone()
    }
}

impl Network {
    fn node(&self, peer: &PeerId) -> Option<Node> {
        self.nodes.read().get(peer).cloned()
    }

    fn peers(&self) -> Vec<PeerId> {
        let mut peers: Vec<_> = self.nodes.read().keys().copied().collect();
        peers.sort_unstable();
        peers
    }

    fn any(&self, rng: &mut StdRng) -> Node {
        self.node(self.peers().choose(rng).unwrap()).unwrap()
    }

    fn add(self: &Arc<Self>, rng: &mut StdRng) -> Node {
        let digest: [u8; 32] = rng.random();
        let local = PeerId::from_bytes(&[&[0x12, 0x20][..], &digest].concat()).unwrap();
        let records = Records::new(
            ProviderStore::new(local, 100_000),
            ValueStore::new(Arc::default()),
        );
        let address = "/ip4/127.0.0.1/tcp/4001".parse().unwrap();
        let node = Arc::new(Kademlia::new(
            local,
            Link {
                local,
                address,
                network: self.clone(),
            },
            records,
            false,
        ));

        self.nodes.write().insert(local, node.clone());
        node
    }

    /// A network in which each node knows up to [`K`] others in every bucket, as after some hours.
    fn settled(size: usize, rng: &mut StdRng) -> Arc<Network> {
        let network = Arc::new(Network::default());
        let mut order: Vec<(KadId, PeerId)> = (0..size)
            .map(|_| network.add(rng).local)
            .map(|peer| (kad_id(&peer.to_bytes()), peer))
            .collect();
        order.sort_unstable();

        for (position, peer) in &order {
            let node = network.node(peer).unwrap();
            for bit in 0..255 {
                // All whose position shares exactly `bit` bits.
                let other = flipped(position, bit);
                let from =
                    order.partition_point(|(at, _)| *at < other && common_bits(at, &other) <= bit);
                let bucket = &order[from..];
                let bucket =
                    &bucket[..bucket.partition_point(|(at, _)| common_bits(at, &other) > bit)];
                bucket
                    .sample(rng, K)
                    .for_each(|(_, known)| node.add_server(*known));

                let neighbours = [from.checked_sub(1), Some(from)].into_iter().flatten();
                if bucket.is_empty()
                    && neighbours
                        .filter_map(|at| order.get(at))
                        .all(|(_, near)| near == peer)
                {
                    break;
                }
            }
        }
        network
    }

    /// Removes a part of the nodes, and adds as many, but at most 50; new ones know one other when
    /// they start.
    async fn churn(self: &Arc<Self>, part: f64, stays: &PeerId, rng: &mut StdRng) {
        let peers = self.peers();
        let count = (peers.len() as f64 * part) as usize;
        for peer in peers.sample(rng, count).filter(|peer| *peer != stays) {
            self.nodes.write().remove(peer);
        }

        for _ in 0..count.min(50) {
            let known = self.any(rng).local;
            let node = self.add(rng);
            node.add_server(known);
            node.refresh().await;
        }
    }
}

async fn finds(node: &Node, key: &[u8], provider: PeerId) -> bool {
    let (to, mut found) = mpsc::channel(64);
    let permits = Semaphore::new(1);
    find_providers::providers(
        std::slice::from_ref(node),
        &permits,
        key,
        Audience::Everyone,
        20,
        to,
    )
    .await;
    std::iter::from_fn(|| found.try_recv().ok()).any(|record| record.peer == provider)
}

/// Announces keys; returns how many servers have stored each.
pub(super) async fn provide<R: Remote>(node: &Kademlia<R>, keys: &[Vec<u8>]) -> Vec<usize> {
    let stored = RwLock::new(vec![None; keys.len()]);
    node.provide(keys, Audience::Everyone, &|at, servers| {
        assert_eq!(stored.write()[at].replace(servers), None)
    })
    .await;
    stored
        .into_inner()
        .into_iter()
        .map(Option::unwrap)
        .collect()
}

pub(super) fn keys(count: usize, rng: &mut StdRng) -> Vec<Vec<u8>> {
    (0..count)
        .map(|_| [&[0x12, 0x20][..], &rng.random::<[u8; 32]>()].concat())
        .collect()
}

async fn every_key_is_found(size: usize) {
    let rng = &mut StdRng::seed_from_u64(size as u64);
    let network = Network::settled(size, rng);
    let provider = network.any(rng);
    network.churn(0.1, &provider.local, rng).await;

    let one = keys(20, rng);
    let many = keys(200, rng);
    for key in &one {
        provider.records.providers().add_own(key, time::unix_ms());
        assert!(
            provide(&provider, std::slice::from_ref(key)).await[0]
                >= K.min(size.saturating_sub(1) * 8 / 10),
            "of {size}"
        );
    }

    many.iter()
        .for_each(|key| provider.records.providers().add_own(key, time::unix_ms()));
    let stored = provide(&provider, &many).await;
    assert!(
        stored
            .iter()
            .all(|servers| *servers >= K.min(size.saturating_sub(1) * 8 / 10)),
        "{stored:?} of {size}"
    );

    network.churn(0.2, &provider.local, rng).await;
    for key in one.iter().chain(&many) {
        assert!(
            finds(&network.any(rng), key, provider.local).await,
            "in a network of {size}"
        );
    }
}

#[tokio::test]
async fn keys_are_found_between_two_networks_that_share_only_a_hub() {
    let rng = &mut StdRng::seed_from_u64(1);
    let here = Network::settled(60, rng);
    let there = Network::settled(60, rng);
    let provider = here.any(rng);
    let reader = there.any(rng);
    let hub = Arc::new(Network::default()).add(rng);
    for network in [&here, &there] {
        network.nodes.write().insert(hub.local, hub.clone());
        network.hubs.write().push(hub.local);
    }

    let one = keys(5, rng);
    let many = keys(20, rng);
    for key in &one {
        provide(&provider, std::slice::from_ref(key)).await;
    }
    provide(&provider, &many).await;

    for key in one.iter().chain(&many) {
        assert!(finds(&reader, key, provider.local).await);
    }
}

#[tokio::test]
async fn a_lookup_that_finds_few_servers_of_a_large_network_does_not_stand_for_all_keys() {
    for (size, is_whole) in [(6, true), (100, false)] {
        let rng = &mut StdRng::seed_from_u64(1);
        let network = Network::settled(size, rng);
        let key = keys(1, rng).remove(0);
        let provider = network.any(rng);
        let peers = network.peers();
        network
            .nodes
            .write()
            .retain(|peer, _| peers[..6].contains(peer));

        let mut region = provider.region(&key).await;
        provider.widen(&mut region).await;
        assert_eq!(region.bits == 0, is_whole);
    }
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn every_provided_key_is_found_in_small_networks() {
    for size in [1, 2, 3, 10, 30] {
        every_key_is_found(size).await;
    }
}

#[tokio::test]
#[ignore = "slow; .ci/run slow runs it"]
async fn every_provided_key_is_found_among_three_hundred_nodes() {
    every_key_is_found(300).await;
}

#[tokio::test]
#[ignore = "takes long: 10,000 nodes"]
async fn every_provided_key_is_found_among_ten_thousand_nodes() {
    every_key_is_found(10_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_vanished_server_that_others_name_delays_few_lookups_and_is_found_when_it_is_back() {
    let network = Network::settled(5, &mut StdRng::seed_from_u64(3));
    *network.dial_timeout.write() = Duration::from_secs(10);
    let peers = network.peers();
    let node = network.node(&peers[0]).unwrap();
    let gone = peers[1];
    let vanished = network.nodes.write().remove(&gone).unwrap();
    // Its connections do not end with it.
    network.connected.write().push(gone);

    let mut delayed = 0;
    for n in 0..600 {
        let start = time::timer_now();
        assert_eq!(node.closest(format!("key {n}").as_bytes()).await.len(), 3);
        delayed += usize::from(time::timer_now() > start);
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    assert!(delayed < 20, "{delayed} of 600 lookups have waited for it");

    network.nodes.write().insert(gone, vanished);
    tokio::time::advance(Duration::from_secs(60)).await;
    assert!(node.closest(b"key").await.contains(&gone));
}

#[tokio::test(start_paused = true)]
async fn all_servers_are_asked_at_once_after_an_outage_of_the_own_link() {
    let network = Network::settled(5, &mut StdRng::seed_from_u64(4));
    let node = network.node(&network.peers()[0]).unwrap();
    let all = std::mem::take(&mut *network.nodes.write());
    assert_eq!(node.closest(b"key").await, []);

    *network.nodes.write() = all;
    assert_eq!(node.closest(b"key").await.len(), 4);
}

/// `KEYS` sets their number.
#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn many_keys_share_their_lookups() {
    let rng = &mut StdRng::seed_from_u64(1);
    let network = Network::settled(200, rng);
    let provider = network.any(rng);
    let requests = || network.requests.swap(0, Ordering::Relaxed);
    provide(&provider, &keys(1, rng)).await;
    let one = requests();

    let count = std::env::var("KEYS").map_or(2_000, |count| count.parse().unwrap());
    assert!(
        provide(&provider, &keys(count, rng))
            .await
            .iter()
            .all(|servers| *servers == K)
    );
    let together = requests();
    println!("{together} requests for {count} keys, {one} for one key");
    assert!(together * 100 < one * count * 3);
}

#[tokio::test]
async fn the_newest_value_is_found_and_spread() {
    let rng = &mut StdRng::seed_from_u64(2);
    let network = Network::settled(100, rng);
    let keypair = Keypair::ed25519_from_bytes([2; 32]).unwrap();
    let (key, first) = record(&keypair, 1, "2100-01-01T00:00:00Z");
    let (_, second) = record(&keypair, 2, "2100-01-01T00:00:00Z");
    assert_eq!(network.any(rng).get_value(&key).await.0, None);

    assert_eq!(
        network
            .any(rng)
            .put_value(&key, &first.clone().into())
            .await,
        K
    );

    // A node that knows few others has stored the newer one at a few of the closest only.
    let closest = network.any(rng).closest(&key).await;
    for server in &closest[..3] {
        network
            .node(server)
            .unwrap()
            .records
            .values()
            .put(&key, &second.clone().into(), time::unix_ms())
            .unwrap();
    }

    let ((sequence, _), value) = network.any(rng).get_value(&key).await.0.unwrap();
    assert_eq!((sequence, &value[..]), (2, &second[..]));

    // Two lookups may differ in the last of the closest.
    let newest = Some(second.into());
    let has = |server: &PeerId| {
        network
            .node(server)
            .unwrap()
            .records
            .values()
            .get(&key, time::unix_ms())
            == newest
    };
    let spread = closest.iter().filter(|server| has(server)).count();
    assert!(spread >= K - 2, "{spread} of {K}");
}
