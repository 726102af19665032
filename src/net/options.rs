//! Sans-IO: settings and limits of the network.

use std::time::Duration;

use ipfs_kit_base::{Keypair, Multiaddr};

use super::{AddressFilter, RateLimits, SwarmKey, WebSocketCertificate};

/// Settings of the network.
#[derive(Clone, Debug)]
pub struct NetOptions {
    /// The node's identity.
    pub keypair: Keypair,
    /// Listen addresses: an unspecified address (`0.0.0.0`) means all interfaces, port 0 any free
    /// port. The start fails when one cannot be bound.
    pub listen: Vec<Multiaddr>,
    /// The agent version in identify messages, `ipfs-kit/<version>`.
    pub agent_version: String,
    /// The DHT's protocol name, such as `/ipfs/lan/kad/1.0.0`.
    pub kad_protocol: String,
    /// Whether this node is a DHT server: answers queries and stores provider records of other
    /// peers.
    pub kad_server: bool,
    /// Addresses to announce in addition to the listen addresses.
    pub announce: Vec<Multiaddr>,
    /// Limits on connections, streams and memory.
    pub limits: NetLimits,
    /// How the node finds peers and is reached by them.
    pub connectivity: Connectivity,
}

impl NetOptions {
    /// A node on a free TCP port of the loopback interface, as a server of the LAN DHT.
    pub fn new(keypair: Keypair) -> Self {
        NetOptions {
            keypair,
            listen: vec![
                "/ip4/127.0.0.1/tcp/0"
                    .parse()
                    .expect("a constant multiaddress parses"),
            ],
            agent_version: concat!("ipfs-kit/", env!("CARGO_PKG_VERSION")).into(),
            kad_protocol: "/ipfs/lan/kad/1.0.0".into(),
            kad_server: true,
            announce: Vec::new(),
            limits: NetLimits::default(),
            connectivity: Connectivity::default(),
        }
    }
}

/// How far a node reaches: which peers it looks for, dials and serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// Peers of the local network, and those whose address it was given.
    #[default]
    Local,
    /// Also the public IPFS network, as a full peer.
    Public,
    /// As `Public`, on a machine with a public address: never dials private addresses learned from
    /// other peers.
    Server,
    /// As `Public`, with few connections and without serving others.
    LowPower,
}

impl Profile {
    /// The names of the profiles in settings.
    pub const NAMES: &[&str] = &["local", "public", "server", "lowpower"];

    /// Whether the node takes part in the public IPFS network.
    pub fn is_public(self) -> bool {
        self != Profile::Local
    }
}

impl std::str::FromStr for Profile {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let all = [
            Profile::Local,
            Profile::Public,
            Profile::Server,
            Profile::LowPower,
        ];
        match Profile::NAMES.iter().position(|other| *other == name) {
            Some(index) => Ok(all[index]),
            None => Err(format!(
                "invalid profile `{name}`: expected one of {}",
                Profile::NAMES.join(", ")
            )),
        }
    }
}

/// How a node finds peers and is reached by them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Connectivity {
    /// The networks that the node takes part in.
    pub profile: Profile,
    /// The key of a private network: only nodes with the same key can connect, over TCP.
    pub swarm_key: Option<SwarmKey>,
    /// Bootstrap peers, as addresses that end in `/p2p/PEER`.
    pub bootstrap: Vec<Multiaddr>,
    /// Whether a node of the public network also uses that network's bootstrap peers; `None` means
    /// only if `bootstrap` is empty.
    pub auto_bootstrap: Option<bool>,
    /// Peers to stay connected to, as addresses that end in `/p2p/PEER`.
    pub peering: Vec<Multiaddr>,
    /// IP ranges whose peers are neither dialled nor accepted.
    pub filters: Vec<AddressFilter>,
    /// A rendezvous name: nodes with the same name find each other through the DHT.
    pub rendezvous: Option<String>,
    /// Bandwidth limits.
    pub rates: RateLimits,
    /// Whether every stored block is announced, and not only the roots; `None` follows the profile.
    pub provide_all: Option<bool>,
    /// The certificate for listen addresses that end in `/tls/ws` or `/wss`.
    pub certificate: Option<WebSocketCertificate>,
    /// The maximum number of inbound connections from one IP address, except for protected peers
    /// and `localhost`; `None` is [`Connectivity::PER_ADDRESS`].
    pub connections_per_address: Option<u32>,
    /// How many connections stay when [`NetLimits::connections`] is near and idle ones are closed;
    /// `None` closes only as many as new ones need.
    pub low_water: Option<u32>,
    /// The data that is hidden from outsiders, starting with the first connection.
    pub privacy: super::Privacy,
    /// Hides the content until the node knows the mode of the cluster that it is to join.
    pub awaits_mode: bool,
    /// Replaces the machine's sockets.
    pub backend: Option<std::sync::Arc<dyn super::Backend>>,
}

impl Connectivity {
    /// Whether the node is part of the public IPFS network.
    pub fn is_public_network(&self) -> bool {
        self.profile.is_public() && self.swarm_key.is_none()
    }

    /// The default of [`Connectivity::connections_per_address`].
    pub const PER_ADDRESS: u32 = 128;

    /// Whether every stored block is announced. Peers of a local network ask each other directly,
    /// so roots suffice there.
    pub fn provides_all(&self) -> bool {
        self.provide_all
            .unwrap_or(matches!(self.profile, Profile::Public | Profile::Server))
    }
}

/// Limits on connections, streams and memory.
#[derive(Clone, Debug)]
pub struct NetLimits {
    /// All connections; an eighth of them is reserved for outbound ones.
    pub connections: u32,
    /// Connections with one peer.
    pub connections_per_peer: u32,
    /// Pending connections in each direction.
    pub pending_connections: u32,
    /// Concurrent inbound raw streams of one connection.
    pub inbound_streams_per_connection: usize,
    /// Concurrent streams of one QUIC connection, of any protocol (TCP: see `MAX_STREAMS` in
    /// `muxer.rs`). Keep it above `inbound_streams_per_connection`. Each takes up to 100 bytes in a
    /// busy connection, also while it is unused.
    pub streams_per_connection: usize,
    /// How long an idle connection stays open.
    pub idle_timeout: Duration,
    /// How long dialling a peer may take.
    pub dial_timeout: Duration,
    /// How long negotiating a stream may take.
    pub open_timeout: Duration,
    /// Provider records stored for other peers.
    pub remote_records: usize,
    /// Peers in each group of the address book.
    pub known_peers: usize,
    /// Addresses of one peer in the address book.
    pub addresses_per_peer: usize,
    /// The largest gossip message, in bytes.
    pub gossip_message_bytes: usize,
}

impl Default for NetLimits {
    fn default() -> Self {
        NetLimits {
            connections: 1024,
            connections_per_peer: 8,
            pending_connections: 256,
            inbound_streams_per_connection: 512,
            streams_per_connection: 640,
            idle_timeout: Duration::from_secs(60),
            dial_timeout: Duration::from_secs(10),
            open_timeout: Duration::from_secs(10),
            remote_records: 100_000,
            known_peers: 10_000,
            addresses_per_peer: 16,
            gossip_message_bytes: 64 * 1024,
        }
    }
}
