//! One node in a model of the public DHT, on a paused clock: answers take 100 ms, 15 % of the named
//! servers are dead, and records lack addresses or have stale ones. The servers check records as
//! go-libp2p-kad-dht does.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    sync::{Semaphore, mpsc},
    time::sleep,
};

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{
    super::{
        SweepOrder, find_providers,
        kademlia::{Kademlia, Records, Remote},
        position::{KadId, common_bits, distance, kad_id},
        provider_store::ProviderStore,
        sweep_order::tests::cids,
        table::K,
        value_store::ValueStore,
        wire::{self, Message, MessageType},
    },
    simulation::{keys, provide},
};
use crate::Audience;
use crate::NetError;

const ROUND_TRIP: Duration = Duration::from_millis(100);
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

fn current() -> Multiaddr {
    Multiaddr::from(std::net::Ipv4Addr::new(198, 51, 100, 1))
}

fn stale() -> Multiaddr {
    Multiaddr::from(std::net::Ipv4Addr::new(198, 51, 100, 2))
}

fn peer(rng: &mut StdRng) -> PeerId {
    PeerId::from_bytes(&keys(1, rng)[0]).unwrap()
}

#[derive(Default)]
struct State {
    dead: HashSet<PeerId>,
    own_addresses: Vec<Multiaddr>,
    /// What each server returns for every key, in this order.
    providers: Vec<wire::Peer>,
    /// A client. Its closest servers know its address, all others a stale one.
    client: Option<PeerId>,
    last_used: HashMap<PeerId, tokio::time::Instant>,
    /// The keys that were looked up.
    lookups: HashSet<Bytes>,
    dials: usize,
    resets: usize,
    /// The servers that store each of the watched keys.
    watched: HashMap<Bytes, Vec<PeerId>>,
}

struct Internet {
    /// Ordered by position.
    servers: Vec<(KadId, PeerId)>,
    state: Mutex<State>,
}

impl Internet {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The servers that share at least so many bits with a position.
    fn sharing(&self, position: &KadId, bits: usize) -> &[(KadId, PeerId)] {
        let from = self
            .servers
            .partition_point(|(at, _)| at < position && common_bits(at, position) < bits);
        let rest = &self.servers[from..];
        &rest[..rest.partition_point(|(at, _)| common_bits(at, position) >= bits)]
    }

    fn closest(&self, position: &KadId, count: usize) -> Vec<PeerId> {
        let near = (0..12)
            .rev()
            .map(|bits| self.sharing(position, bits))
            .find(|near| near.len() >= count);
        let mut near = near.unwrap().to_vec();
        near.sort_by_cached_key(|(at, _)| distance(at, position));
        near.into_iter().take(count).map(|(_, peer)| peer).collect()
    }

    /// The servers that one with full buckets names for a position.
    fn named(&self, server: &PeerId, position: &KadId) -> Vec<PeerId> {
        let own = kad_id(&server.to_bytes());
        let bucket = self.sharing(position, common_bits(&own, position) + 1);
        if bucket.len() >= K {
            return bucket
                .sample(&mut StdRng::from_seed(own), K)
                .map(|(_, peer)| *peer)
                .collect();
        }

        self.closest(position, K + 1)
            .into_iter()
            .filter(|peer| peer != server)
            .take(K)
            .collect()
    }

    fn answer(&self, server: PeerId, messages: &[Message]) -> Result<Message, NetError> {
        let mut state = self.state();
        let (request, records) = messages.split_last().unwrap();
        for record in records {
            if record.key.len() > 80 || record.provider_peers[0].addrs.is_empty() {
                state.resets += 1;
                return Err(NetError::Closed { peer: server });
            }
            state
                .watched
                .get_mut(&record.key)
                .into_iter()
                .for_each(|servers| servers.push(server));
        }

        let mut answer = request.clone();
        let position = kad_id(&request.key);
        if !records.is_empty() {
            return Ok(answer);
        }

        state.lookups.insert(request.key.clone());
        answer.closer_peers = self
            .named(&server, &position)
            .into_iter()
            .map(|peer| wire::peer(peer, &[]))
            .collect();

        if let Some(client) = state
            .client
            .filter(|client| client.to_bytes() == request.key)
        {
            let address = if self.closest(&position, 5).contains(&server) {
                current()
            } else {
                stale()
            };
            answer.closer_peers.push(wire::peer(client, &[address]));
        }

        if request.r#type() == MessageType::GetProviders {
            answer.provider_peers.clone_from(&state.providers);
        }
        Ok(answer)
    }

    async fn dial(&self, peer: PeerId, is_there: bool) -> bool {
        if !(is_there && self.is_connected(&peer)) {
            self.state().dials += 1;
            sleep(if is_there {
                3 * ROUND_TRIP
            } else {
                DIAL_TIMEOUT
            })
            .await;
        }

        self.state()
            .last_used
            .extend(is_there.then(|| (peer, time::timer_now())));
        is_there
    }

    fn is_server(&self, peer: &PeerId) -> bool {
        self.servers
            .binary_search(&(kad_id(&peer.to_bytes()), *peer))
            .is_ok()
    }
}

impl Remote for Internet {
    fn exchange(
        &self,
        peer: PeerId,
        messages: Vec<Message>,
    ) -> BoxFuture<'_, Result<Message, NetError>> {
        let is_there = self.is_server(&peer) && !self.state().dead.contains(&peer);
        Box::pin(async move {
            if !self.dial(peer, is_there).await {
                return Err(NetError::Timeout {
                    what: "dialling a peer",
                    limit: DIAL_TIMEOUT,
                });
            }
            sleep(ROUND_TRIP).await;
            self.answer(peer, &messages)
        })
    }

    fn connect(&self, peer: PeerId, addrs: Vec<Multiaddr>) -> BoxFuture<'_, bool> {
        Box::pin(self.dial(peer, addrs.contains(&current())))
    }

    fn is_connected(&self, peer: &PeerId) -> bool {
        self.state()
            .last_used
            .get(peer)
            .is_some_and(|at| at.elapsed() < IDLE_TIMEOUT)
    }

    fn learn(&self, _: PeerId, _: Vec<Multiaddr>) {}

    fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        Vec::from_iter(self.is_server(peer).then(current))
    }

    fn own_addresses(&self) -> Vec<Multiaddr> {
        self.state().own_addresses.clone()
    }

    fn admitted(&self, addrs: Vec<Multiaddr>) -> Vec<Multiaddr> {
        addrs
    }

    fn connected(&self) -> Vec<PeerId> {
        Vec::new()
    }

    fn hubs(&self) -> Vec<PeerId> {
        Vec::new()
    }
}

type Node = Arc<Kademlia<Internet>>;

/// A node that has joined so many servers.
async fn joined(size: usize) -> (Node, StdRng) {
    let mut rng = StdRng::seed_from_u64(size as u64);
    let mut servers: Vec<_> = (0..size)
        .map(|_| peer(&mut rng))
        .map(|peer| (kad_id(&peer.to_bytes()), peer))
        .collect();
    servers.sort_unstable();

    let dead = servers[1..]
        .iter()
        .map(|(_, peer)| *peer)
        .filter(|_| rng.random_bool(0.15))
        .collect();
    let state = Mutex::new(State {
        dead,
        own_addresses: vec![current()],
        ..State::default()
    });

    let local = peer(&mut rng);
    let bootstrap = servers[0].1;
    let records = Records::new(
        ProviderStore::new(local, 1),
        ValueStore::new(Arc::default()),
    );
    let node = Arc::new(Kademlia::new(
        local,
        Internet { servers, state },
        records,
        false,
    ));

    node.add_server(bootstrap);
    node.refresh().await;
    node.remote.state().lookups.clear();
    (node, rng)
}

#[tokio::test(start_paused = true)]
async fn departed_providers_hide_no_live_one() {
    let (node, mut rng) = joined(1000).await;
    for (departed, addrs, seconds) in [(8, vec![], 15), (40, vec![], 60), (60, vec![current()], 1)]
    {
        let live = peer(&mut rng);
        let departed = (0..departed).map(|_| wire::peer(peer(&mut rng), &[]));
        node.remote.state().providers = departed.chain([wire::peer(live, &addrs)]).collect();
        node.remote.state().client = Some(live);

        let (to, mut found) = mpsc::channel(1);
        let began = time::timer_now();
        find_providers::providers(
            std::slice::from_ref(&node),
            &Semaphore::new(1),
            b"key",
            Audience::Everyone,
            1,
            to,
        )
        .await;

        let record = found.try_recv().unwrap();
        println!("found after {:?}", began.elapsed());
        assert!(
            record.peer == live && record.addrs.contains(&current()),
            "{record:?}"
        );
        assert!(began.elapsed().as_secs() < seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_address_does_not_end_the_lookup_of_a_peer() {
    let (node, mut rng) = joined(1000).await;
    let client = *node.remote.state().client.insert(peer(&mut rng));
    assert!(
        node.find_peer(client).await.0.contains(&current()) && node.remote.is_connected(&client)
    );
}

#[tokio::test(start_paused = true)]
async fn records_that_servers_refuse_are_not_sent() {
    let (node, mut rng) = joined(100).await;
    let keys = [vec![vec![0; 102]], keys(100, &mut rng)].concat();
    let stored = provide(&node, &keys).await;
    assert!(stored[0] == 0 && !stored[1..].contains(&0), "{stored:?}");

    node.remote.state().own_addresses.clear();
    assert_eq!(
        (
            provide(&node, &keys[1..2]).await,
            provide(&node, &keys[1..3]).await
        ),
        (vec![0], vec![0, 0])
    );
    assert_eq!(node.remote.state().resets, 0);
}

#[tokio::test(start_paused = true)]
async fn after_a_refresh_no_dead_server_is_named() {
    let (node, _) = joined(1000).await;
    let named = || node.table().closest(&[0; 32], usize::MAX);
    node.remote
        .state()
        .dead
        .extend(named().into_iter().step_by(3));

    sleep(Duration::from_secs(600)).await;
    node.refresh().await;
    assert!(
        named().len() > K
            && named()
                .iter()
                .all(|server| !node.remote.state().dead.contains(server))
    );
}

/// Announces so many keys, and checks where their records are. Returns the number of lookups, and
/// the time.
async fn sweep(servers: usize, count: u64) -> (usize, Duration) {
    let (node, _) = joined(servers).await;
    let dir = tempfile::tempdir().unwrap();
    let mut order = SweepOrder::new(dir.path(), 0);
    (0..count)
        .step_by(16_384)
        .for_each(|from| order.push(&cids(from..count.min(from + 16_384))).unwrap());

    let watched = cids(0..count.min(500));
    node.remote.state().watched = watched
        .iter()
        .map(|cid| (cid.hash().to_bytes().into(), Vec::new()))
        .collect();

    let began = time::timer_now();
    while order.next_slice().is_some() {
        let keys: Vec<_> = order
            .next_batch()
            .unwrap()
            .iter()
            .map(|cid| cid.hash().to_bytes())
            .collect();
        assert!(
            provide(&node, &keys)
                .await
                .iter()
                .all(|servers| *servers == K)
        );
    }

    let state = node.remote.state();
    let well_placed = |(key, stored): (&Bytes, &Vec<PeerId>)| {
        let live = node
            .remote
            .closest(&kad_id(key), 2 * K)
            .into_iter()
            .filter(|peer| !state.dead.contains(peer));
        live.take(K).filter(|peer| stored.contains(peer)).count()
    };
    let share =
        state.watched.iter().map(well_placed).sum::<usize>() as f64 / (watched.len() * K) as f64;

    let lookups = state.lookups.len();
    let dials = state.dials;
    let minutes = began.elapsed().as_secs_f64() / 60.0;
    println!(
        "{count} keys: {lookups} lookups, {dials} dials, {minutes:.1} min, \
         {share:.3} at the closest live servers"
    );
    assert!(share > 0.9);
    (lookups, began.elapsed())
}

#[tokio::test(start_paused = true)]
#[ignore = "slow; .ci/run long runs it"]
async fn few_keys_are_announced_several_at_a_time() {
    let (lookups, took) = sweep(2000, 100).await;
    assert!(lookups <= 110 && took < Duration::from_secs(120));
}

/// `KEYS` sets the size of the larger sweep.
#[tokio::test(start_paused = true)]
#[ignore = "takes long: 10,000 servers"]
async fn the_lookups_of_a_sweep_do_not_grow_with_its_keys() {
    let (few, _) = sweep(10_000, 10_000).await;
    let (many, took) = sweep(
        10_000,
        std::env::var("KEYS").map_or(40_000, |keys| keys.parse().unwrap()),
    )
    .await;
    assert!(many * 10 <= few * 11 && took < Duration::from_secs(12 * 3600));
}
