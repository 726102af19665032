//! Builds the libp2p swarm: connection limits, and the protocols of its `NetworkBehaviour`.

#![expect(
    unreachable_code,
    reason = "libp2p's derive passes on the events of protocols that have none"
)]

mod boxed;
pub(super) mod forward;
mod identify;
mod pings;
pub(super) mod resources;

use std::sync::Arc;

use libp2p::{
    Swarm, allow_block_list, connection_limits,
    connection_limits::ConnectionLimits,
    dcutr, swarm,
    swarm::{NetworkBehaviour, behaviour::toggle::Toggle},
};

use ipfs_kit_base::Tasks;

use self::boxed::BoxedHandlers;
use super::{
    NetError, NetOptions, Profile, address,
    discovery::mdns,
    gossip::FilteredGossipsub,
    peers::AddressBook,
    reachability::{autonat_client, direct_upnp::DirectUpnp, observed, relay_client, relay_server},
    streams,
    transport::{self, tunnels::Tunnels},
};

/// The swarm of this node.
pub(super) type NetSwarm = Swarm<BoxedHandlers<Behaviour>>;

/// The protocols of the swarm. Those that deny connections come first, up to `streams`: the others
/// keep state for every connection that they have seen until it is closed, which a denied one never
/// is.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    pub(super) block_list: allow_block_list::Behaviour<allow_block_list::BlockedPeers>,
    pub(super) limits: connection_limits::Behaviour,
    pub(super) streams: streams::Behaviour,
    pub(super) identify: identify::Behaviour,
    pub(super) ping: pings::Behaviour,
    pub(super) gossip: FilteredGossipsub,
    pub(super) mdns: mdns::Behaviour,
    pub(super) observed: observed::Behaviour,
    pub(super) autonat_client: Toggle<autonat_client::Behaviour>,
    pub(super) upnp: Toggle<DirectUpnp>,
    pub(super) relay_client: Toggle<relay_client::Behaviour>,
    pub(super) relay_server: Toggle<relay_server::Behaviour>,
    pub(super) hole_punching: Toggle<dcutr::Behaviour>,
}

/// Builds the swarm; connections run as tasks of `tasks`.
pub(super) fn build(
    options: &NetOptions,
    book: Arc<AddressBook>,
    tunnels: Tunnels,
    bandwidth: &Arc<super::Bandwidth>,
    streams: streams::Behaviour,
    gossip: FilteredGossipsub,
    tasks: &Tasks,
) -> Result<NetSwarm, NetError> {
    let limits = &options.limits;
    let local = options.keypair.public().to_peer_id();
    let connection_limits = ConnectionLimits::default()
        .with_max_pending_incoming(Some(limits.pending_connections))
        .with_max_pending_outgoing(Some(limits.pending_connections))
        .with_max_established(Some(limits.connections))
        // Reserves an eighth for outbound connections: inbound ones must not prevent dialling
        // providers.
        .with_max_established_incoming(Some(limits.connections - limits.connections / 8))
        .with_max_established_per_peer(Some(limits.connections_per_peer));

    let identify = libp2p::identify::Config::new("ipfs/0.1.0".into(), options.keypair.public())
        .with_agent_version(options.agent_version.clone())
        .with_push_listen_addr_updates(true)
        .with_cache_size(0);

    let (transport, relay_client) = transport::build(options, book, tunnels, bandwidth)?;
    let profile = options.connectivity.profile;
    let serves = matches!(profile, Profile::Public | Profile::Server);
    let behaviour = Behaviour {
        block_list: allow_block_list::Behaviour::default(),
        limits: connection_limits::Behaviour::new(connection_limits),
        identify: identify::Behaviour::new(identify, profile),
        ping: pings::Behaviour::new(streams.protected.clone()),
        gossip,
        mdns: mdns::Behaviour::new(local, !options.listen.iter().all(address::is_loopback)),
        observed: observed::Behaviour::default(),
        autonat_client: profile
            .is_public()
            .then(autonat_client::Behaviour::default)
            .into(),
        // A server's ports need no router.
        upnp: (profile.is_public() && profile != Profile::Server)
            .then(DirectUpnp::default)
            .into(),
        relay_client: relay_client.map(relay_client::Behaviour::new).into(),
        // `reachability` switches it on.
        relay_server: serves
            .then(|| relay_server::Behaviour::new(local, relay_server::config()))
            .into(),
        hole_punching: profile
            .is_public()
            .then(|| dcutr::Behaviour::new(local))
            .into(),
        streams,
    };

    let tasks = tasks.clone();
    let config = swarm::Config::with_executor(move |connection| {
        tasks.spawn("connection", connection);
    })
    .with_idle_connection_timeout(limits.idle_timeout)
    .with_max_negotiating_inbound_streams(limits.inbound_streams_per_connection)
    .with_per_connection_event_buffer_size(64);
    Ok(Swarm::new(
        transport,
        BoxedHandlers(behaviour),
        local,
        config,
    ))
}
