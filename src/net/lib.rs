//! The libp2p swarm of a node, behind four handles.
//!
//! [`Peers`] manages connections and addresses, [`Streams`] opens and accepts negotiated
//! substreams, [`Dht`] finds and announces providers, [`Gossip`] publishes to topics. Invariants:
//! one task owns the swarm and only routes commands and events to the driver of each handle; it
//! never blocks; stream data bypasses it. Start reading at `service.rs`, then `streams/`.
//! `transport/` makes connections, `swarm/` assembles the protocols, `discovery/` finds peers, and
//! `reachability/` gets through routers.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod address;
mod audience;
mod dht;
mod discovery;
mod error;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod gossip;
mod options;
mod peer_filter;
mod peers;
pub mod pubsub;
mod reachability;
mod service;
mod streams;
mod swarm;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use tokio::sync::{mpsc, watch};

use ipfs_kit_base::{PeerId, Tasks};

use self::{
    address::Scope,
    dht::{PendingWrites, ProviderStore, Records, Servers, SwarmRemote},
    peers::{AddressBook, Dialer, SavedPeers, SwarmState},
    service::Service,
    transport::{filters::Filters, tunnels::Tunnels},
};

/// The capacity of the queue of commands to the swarm task.
const MAX_COMMANDS: usize = 256;
/// The capacity of the queue of gossip validation results to the swarm task.
const MAX_VALIDATIONS: usize = 16 * 1024;
/// The capacity of the queue of port mapping updates to the swarm task.
const MAX_PORTS: usize = 16;

/// The protocol name of the local network's DHT.
const LAN_DHT: &str = "/ipfs/lan/kad/1.0.0";
/// The protocol name of the public IPFS network's DHT.
const PUBLIC_DHT: &str = "/ipfs/kad/1.0.0";

/// The tag of [`Peers::protect`] for hubs: peers that all nodes of a group reach, such as a
/// cluster's masters. They get every provider record and are asked in every search, because the
/// closest servers of a key may be out of reach for some nodes.
pub const HUB: &str = "hub";

#[cfg(any(fuzzing, test))]
pub(crate) use dht::fuzz::message as fuzz_dht;
pub use dht::{Dht, DhtStore, MemoryDhtStore, ProviderRecord, StoreChange, StoreRecord};
pub use discovery::{Discovery, PUBLIC_BOOTSTRAP, rendezvous::rendezvous_key};
pub use error::NetError;
pub use gossip::{Gossip, Incoming};
pub use options::{Connectivity, NetLimits, NetOptions, Profile};
pub(crate) use peer_filter::PeerFilter;
pub use peers::{Direction, PeerEvent, PeerInfo, Peers};
pub use reachability::{PortMapping, Reachability};
pub use service::has_ipv6;
pub use streams::{Class, Inbound, RateLimits, Stream, Streams};
pub use swarm::resources::Resource;
pub(crate) use transport::bandwidth::Bandwidth;
#[cfg(any(fuzzing, test))]
pub(crate) use transport::muxer::fuzz as fuzz_yamux;
pub use transport::{
    certificate::WebSocketCertificate, filters::AddressFilter, swarm_key::SwarmKey,
};
pub use {
    address::{is_loopback, translated},
    audience::{Audience, Publicity},
    dht::{SweepOrder, is_announced},
    peer_filter::{Admitted, Disclosure, Privacy},
    transport::backend::Backend,
    transport::bandwidth::Traffic,
    transport::hosts::resolve_host,
};

/// The network of a node. Cheap to clone; clones share one swarm.
#[derive(Clone)]
pub struct Net {
    inner: Arc<Inner>,
}

struct Inner {
    local_peer: PeerId,
    peers: Peers,
    dht: Dht,
    gossip: Gossip,
    filter: PeerFilter,
    streams: Streams,
    discovery: Discovery,
    bandwidth: Arc<Bandwidth>,
    registry: parking_lot::Mutex<Registry>,
    max_connections: u32,
    max_known_peers: usize,
}

impl Net {
    /// Builds the swarm and listens; returns when every address of `options.listen` is bound.
    /// `records` persists DHT records across restarts. The network stops with `tasks`.
    ///
    /// # Errors
    /// [`NetError::Listen`] when an address cannot be listened on, [`NetError::Setup`] when the
    /// swarm cannot be built.
    ///
    /// Boxed, so that the large future is compiled once, with this crate.
    pub fn start(
        options: NetOptions,
        records: Arc<dyn DhtStore>,
        tasks: &Tasks,
    ) -> BoxFuture<'_, Result<Net, NetError>> {
        Box::pin(Self::build(options, records, tasks))
    }

    async fn build(
        options: NetOptions,
        records: Arc<dyn DhtStore>,
        tasks: &Tasks,
    ) -> Result<Net, NetError> {
        let connectivity = &options.connectivity;
        let profile = connectivity.profile;
        let local = options.keypair.public().to_peer_id();
        let limits = &options.limits;
        let mut registry = Registry::default();

        // The state that the handles share with the swarm task.
        let filters = Filters::new(connectivity.filters.clone());
        let book = AddressBook::new(
            local,
            limits.known_peers,
            limits.addresses_per_peer,
            profile,
        );
        let book = Arc::new(book.with_filters(filters));
        let state = Arc::new(SwarmState::new());
        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (validations, validation_queue) = mpsc::channel(MAX_VALIDATIONS);
        let dialer = Dialer {
            commands: commands.clone(),
            book: book.clone(),
            state: state.clone(),
            limit: limits.dial_timeout,
            has_swarm_key: connectivity.swarm_key.is_some(),
        };
        let (streams, behaviour) = Streams::new(
            limits.inbound_streams_per_connection,
            limits.open_timeout,
            connectivity,
            dialer.clone(),
        );
        for announced in &options.announce {
            state.add_external_addr(address::split(announced).0);
        }

        let persisted = load_persisted(
            local,
            limits.remote_records,
            records.clone(),
            book.clone(),
            state.clone(),
        )
        .await?;
        let Persisted {
            dht_records,
            pending_writes,
            saved_peers,
        } = persisted;

        // The swarm and its protocols.
        let tunnels = Tunnels::default();
        let gossip_filter = gossip::MessageFilter::new(limits.gossip_message_bytes);
        let filter = PeerFilter::default();
        filter.set_privacy(connectivity.privacy);
        filter.set_awaits_mode(connectivity.awaits_mode);
        let gossipsub = gossip::build(
            &options.keypair,
            gossip_filter.clone(),
            filter.clone(),
            &mut registry,
        )?;
        let bandwidth = Arc::default();
        let swarm = swarm::build(
            &options,
            book.clone(),
            tunnels.clone(),
            &bandwidth,
            behaviour,
            gossipsub,
            tasks,
        )?;
        if matches!(profile, Profile::Public | Profile::Server) {
            reachability::autonat_server::start(
                &streams,
                connectivity.clone(),
                book.clone(),
                tasks,
            );
        }

        let dht_protocols = dht_protocols(&options.kad_protocol, profile);
        let (primary_protocol, _) = dht_protocols[0];
        let remote = |(name, scope)| {
            SwarmRemote::new(
                intern(name),
                scope,
                streams.clone(),
                dialer.clone(),
                filter.clone(),
                limits.connections,
            )
        };
        let dhts = Servers::new(
            local,
            dht_protocols.iter().copied().map(remote).collect(),
            dht_records,
        );
        dhts.restore(saved_peers.all().into_iter().map(|(peer, _)| peer));

        let dropped = Counter::default();
        registry.register(
            "gossip_ignored",
            "Messages ignored because a queue was full",
            dropped.clone(),
        );
        registry.register(
            "streams_refused",
            "Inbound streams refused at a limit",
            streams.refused_counter(),
        );

        // Requests of the public DHT are answered while others reach this node.
        let serves = options.kad_server && profile != Profile::LowPower;
        let (serves_public, serving_public) = watch::channel(false);
        let (opened, opened_ports) = mpsc::channel(MAX_PORTS);
        let mut service = Service {
            metrics: libp2p::metrics::Metrics::new(&mut registry),
            swarm,
            commands: command_queue,
            validations: validation_queue,
            reachability: reachability::Driver::new(
                profile,
                state.clone(),
                book.clone(),
                serves.then_some(serves_public),
                opened_ports,
            ),
            peers: peers::Driver::new(
                book,
                state,
                saved_peers,
                pending_writes.clone(),
                primary_protocol.to_owned(),
            ),
            dht: dhts.clone(),
            gossip: gossip::Driver::new(validations, dropped.clone(), gossip_filter),
            admitted: filter.watch(),
            connections: limits.connections,
            low_water: connectivity.low_water,
            idle_timeout: limits.idle_timeout,
        };
        let uses_sockets = connectivity.backend.is_none();
        service
            .listen(&options.listen, &options.announce, uses_sockets)
            .await?;

        // The listeners are bound: create the handles and start the background tasks.
        let peers = Peers {
            local,
            dialer,
            streams: streams.clone(),
            protocols: service::protocols(profile.is_public()),
            is_public: profile.is_public(),
            unreached: Arc::default(),
            tunnels,
            backend: connectivity.backend.clone(),
        };
        let dht = Dht::new(&dhts, peers.clone(), filter.clone(), tasks.clone());
        for (index, (_, scope)) in dht_protocols.iter().enumerate() {
            let serving = match scope {
                Scope::Public => serving_public.clone(),
                _ => watch::channel(options.kad_server).1,
            };
            dhts.start(index, &streams, serving, tasks);
        }

        if profile.is_public() && profile != Profile::Server {
            let peers = peers.clone();
            tasks.spawn(
                "port mapping",
                reachability::port_mapping::run(move || peers.listen_addrs(), opened),
            );
        }

        let discovery = Discovery::start(peers.clone(), dht.clone(), tasks);
        discovery.set_bootstrap_peers(connectivity.bootstrap.clone());
        for address in &connectivity.peering {
            match discovery.add_peering(address) {
                // All nodes of a group may have the same list.
                Ok(_) | Err(NetError::OwnAddress) => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(name) = connectivity.rendezvous.clone() {
            tasks.spawn("rendezvous", discovery::rendezvous::meet(dht.clone(), name));
        }

        let gossip = Gossip {
            commands,
            dropped,
            limit: limits.gossip_message_bytes,
        };
        tasks.spawn_graceful(
            "dht records",
            dht::persist_records(pending_writes, records, tasks.clone()),
        );
        tasks.spawn("swarm", service.run());

        let inner = Inner {
            local_peer: local,
            peers,
            dht,
            gossip,
            filter,
            streams,
            discovery,
            bandwidth,
            registry: parking_lot::Mutex::new(registry),
            max_connections: limits.connections,
            max_known_peers: limits.known_peers,
        };
        Ok(Net {
            inner: Arc::new(inner),
        })
    }

    /// Resolves when the swarm's task has ended: with its group, or by a panic.
    pub async fn ended(&self) {
        self.inner.gossip.commands.closed().await;
    }

    /// The bytes exchanged with peers.
    pub fn bandwidth(&self) -> &Bandwidth {
        &self.inner.bandwidth
    }

    /// Which peers may see the reserved topics and the content.
    pub fn filter(&self) -> &PeerFilter {
        &self.inner.filter
    }

    /// This node's peer id.
    pub fn local_peer(&self) -> PeerId {
        self.inner.local_peer
    }

    /// Connections and addresses.
    pub fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    /// Provider records and peer lookups on the DHT.
    pub fn dht(&self) -> &Dht {
        &self.inner.dht
    }

    /// Gossipsub topics.
    pub fn gossip(&self) -> &Gossip {
        &self.inner.gossip
    }

    /// Raw negotiated substreams.
    pub fn streams(&self) -> &Streams {
        &self.inner.streams
    }

    /// Bootstrap peers and peering.
    pub fn discovery(&self) -> &Discovery {
        &self.inner.discovery
    }

    /// Locks the registry of the network's metrics (libp2p's and this crate's), for `/metrics`.
    pub fn lock_metrics(&self) -> parking_lot::MutexGuard<'_, Registry> {
        self.inner.registry.lock()
    }
}

/// The protocol and address scope of each DHT that the node joins, the primary one first. A custom
/// protocol replaces both the public and the LAN DHT.
fn dht_protocols(configured: &str, profile: Profile) -> Vec<(&str, Scope)> {
    if configured != LAN_DHT {
        return vec![(configured, Scope::Any)];
    }

    match profile {
        Profile::Local => vec![(LAN_DHT, Scope::Any)],
        Profile::Server => vec![(PUBLIC_DHT, Scope::Public)],
        Profile::Public | Profile::LowPower => {
            vec![(PUBLIC_DHT, Scope::Public), (LAN_DHT, Scope::Local)]
        }
    }
}

/// The state that is restored from the [`DhtStore`].
struct Persisted {
    dht_records: Arc<Records>,
    pending_writes: Arc<PendingWrites>,
    saved_peers: SavedPeers,
}

/// Reads the persisted DHT records and saved peers, on a blocking thread.
async fn load_persisted(
    local: PeerId,
    max: usize,
    store: Arc<dyn DhtStore>,
    book: Arc<AddressBook>,
    state: Arc<SwarmState>,
) -> Result<Persisted, NetError> {
    let load = move || {
        let (providers, values) = ProviderStore::load(local, max, store.as_ref());
        Persisted {
            pending_writes: providers.pending_writes(),
            dht_records: Records::new(providers.with_origins(book, state), values),
            saved_peers: SavedPeers::load(store.as_ref()),
        }
    };

    ipfs_kit_base::spawn_blocking(load)
        .await
        .map_err(|error| NetError::Setup {
            reason: error.to_string(),
        })
}

/// Interns a protocol name for the lifetime of the process.
fn intern(name: &str) -> &'static str {
    static NAMES: Mutex<Vec<&'static str>> = Mutex::new(Vec::new());
    let mut names = NAMES.lock();
    if let Some(known) = names.iter().find(|known| **known == name) {
        return known;
    }

    let interned: &'static str = Box::leak(name.to_owned().into_boxed_str());
    names.push(interned);
    interned
}

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[
    ("dht", fuzz_dht),
    ("net", fuzz::decoders),
    ("yamux", fuzz_yamux),
];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
