//! How others reach this node: confirmed addresses, the router's port mapping, relays, and hole
//! punching.

pub(super) mod autonat_client;
pub(super) mod autonat_server;
pub(super) mod direct_upnp;
pub(super) mod observed;
pub(super) mod port_mapping;
pub(super) mod relay_client;
pub(super) mod relay_server;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use libp2p::{
    autonat::v2::client as autonat,
    core::{ConnectedPoint, transport::ListenerId},
    dcutr, identify,
    multiaddr::Protocol,
    relay,
    swarm::{
        ConnectionId, SwarmEvent,
        dial_opts::{DialOpts, PeerCondition},
    },
    upnp,
};
use tokio::sync::{mpsc, watch};

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{
    Profile, address,
    peers::{AddressBook, SwarmState},
    swarm::{BehaviourEvent, NetSwarm},
};

/// How long after the start relays are asked for reservations.
const RESERVATION_DELAY: Duration = Duration::from_secs(1);
/// Relays with a reservation at a time.
const MAX_RELAYS: usize = 2;
/// The maximum number of test results that are remembered.
const MAX_TESTED: usize = 64;
/// The maximum number of a relayed peer's addresses that are dialled directly.
const MAX_DIALLED_BACK: usize = 4;

/// The router's response to port mapping.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PortMapping {
    /// The router has not answered yet, or was not asked.
    #[default]
    Unknown,
    /// The router has opened a port at this address.
    Open(Multiaddr),
    /// No router answers.
    NoRouter,
    /// The router has no public address itself: it is behind another NAT.
    NotPublic,
}

/// How others reach this node.
#[derive(Clone, Debug, Default)]
pub struct Reachability {
    /// Whether the node takes part in the public network. Otherwise reachability does not matter.
    pub is_public: bool,
    /// Addresses that others have reached.
    pub reachable: Vec<Multiaddr>,
    /// Whether a peer that this node had never dialled has reached it. Some routers let in only
    /// peers that were dialled first.
    pub had_unsolicited_inbound: bool,
    /// Addresses that another peer could not reach.
    pub unreachable: Vec<Multiaddr>,
    /// Relays that pass on connections to this node.
    pub relays: Vec<PeerId>,
    /// The router's response.
    pub port_mapping: PortMapping,
    /// Relayed connections that hole punching made direct.
    pub punched: u64,
    /// Relayed connections on which hole punching failed.
    pub not_punched: u64,
}

/// The known reachability, shared with the handles.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) is_relay: bool,
    /// Whether each address passed its last AutoNAT test.
    tested: BTreeMap<Multiaddr, bool>,
    had_unsolicited_inbound: bool,
    relays: Vec<PeerId>,
    port_mapping: PortMapping,
    punched: u64,
    not_punched: u64,
}

impl Findings {
    /// A summary; `external` are the confirmed addresses.
    pub(super) fn summary(&self, is_public: bool, external: &[Multiaddr]) -> Reachability {
        let direct = external
            .iter()
            .filter(|address| !address::is_relayed(address));
        let reachable: Vec<_> = direct.cloned().collect();
        let failed = self
            .tested
            .iter()
            .filter(|(address, reached)| !**reached && !reachable.contains(address));

        Reachability {
            is_public,
            unreachable: failed.map(|(address, _)| address.clone()).collect(),
            reachable,
            had_unsolicited_inbound: self.had_unsolicited_inbound,
            relays: self.relays.clone(),
            port_mapping: self.port_mapping.clone(),
            punched: self.punched,
            not_punched: self.not_punched,
        }
    }
}

/// The part of the swarm task that keeps this node reachable.
pub(super) struct Driver {
    profile: Profile,
    state: Arc<SwarmState>,
    started: Instant,
    /// Relays asked for a reservation, by the listener of their circuits.
    relays: HashMap<ListenerId, PeerId>,
    /// Whether this node answers requests of the public DHT: others must reach it. `None` when it
    /// never does.
    serving: Option<watch::Sender<bool>>,
    book: Arc<AddressBook>,
    /// Addresses that the router has opened by PCP or NAT-PMP.
    opened: mpsc::Receiver<Multiaddr>,
    /// A peer that this node had never dialled has connected directly. AutoNAT alone cannot tell:
    /// some routers let in the peers that a node has dialled, and its tests come from those.
    had_unsolicited_inbound: bool,
    /// Inbound connections through relays whose peer was not dialled back yet.
    relayed_in: HashSet<ConnectionId>,
}

impl Driver {
    pub(super) fn new(
        profile: Profile,
        state: Arc<SwarmState>,
        book: Arc<AddressBook>,
        serving: Option<watch::Sender<bool>>,
        opened: mpsc::Receiver<Multiaddr>,
    ) -> Self {
        // A server's public address needs no proof.
        let had_unsolicited_inbound = profile == Profile::Server;
        state.findings(|findings| findings.had_unsolicited_inbound = had_unsolicited_inbound);

        Driver {
            profile,
            state,
            started: time::now(),
            relays: HashMap::new(),
            serving,
            book,
            opened,
            had_unsolicited_inbound,
            relayed_in: HashSet::new(),
        }
    }

    /// Handles the events of AutoNAT, UPnP, relays and hole punching.
    pub(super) fn on_event(&mut self, swarm: &mut NetSwarm, event: &SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::AutonatClient(event)) => self.on_autonat(event),
            SwarmEvent::Behaviour(BehaviourEvent::Upnp(event)) => self.on_upnp(event),
            SwarmEvent::Behaviour(BehaviourEvent::HolePunching(event)) => self.on_hole_punch(event),
            SwarmEvent::Behaviour(BehaviourEvent::RelayClient(
                relay::client::Event::ReservationReqAccepted { relay_peer_id, .. },
            )) => {
                self.state.findings(|findings| {
                    if !findings.relays.contains(relay_peer_id) {
                        info!(
                            relay = %relay_peer_id,
                            "others reach this node through a relay"
                        );
                        findings.relays.push(*relay_peer_id);
                    }
                });
            }
            SwarmEvent::ListenerClosed {
                listener_id,
                reason,
                ..
            } => {
                if let Some(relay) = self.relays.remove(listener_id) {
                    debug!(%relay, ?reason, "a reservation has ended");
                    swarm.behaviour_mut().streams.relays.remove(&relay);
                    self.state
                        .findings(|findings| findings.relays.retain(|other| *other != relay));
                }
            }
            SwarmEvent::NewListenAddr { address, .. }
                if self.profile == Profile::Server
                    && address::is_public(address)
                    && !address::is_relayed(address) =>
            {
                // A server's public address needs no test: the first node of a network has no peer
                // for it.
                swarm.add_external_address(address::split(address).0);
                self.state.add_external_addr(address::split(address).0);
                self.update_dht_mode();
            }
            SwarmEvent::ExpiredListenAddr { address, .. } if self.profile == Profile::Server => {
                swarm.remove_external_address(&address::split(address).0);
                self.state.remove_external_addr(&address::split(address).0);
            }
            // The node may be behind another router now.
            SwarmEvent::ExternalAddrExpired { address }
                if self.profile != Profile::Server && !address::is_relayed(address) =>
            {
                self.had_unsolicited_inbound = false;
                self.state
                    .findings(|findings| findings.had_unsolicited_inbound = false);
            }
            SwarmEvent::ConnectionEstablished {
                endpoint:
                    ConnectedPoint::Listener {
                        local_addr,
                        send_back_addr,
                    },
                ..
            } if !self.had_unsolicited_inbound
                && !address::is_relayed(local_addr)
                && address::is_public(send_back_addr) =>
            {
                self.had_unsolicited_inbound =
                    address::ip(send_back_addr).is_some_and(|ip| !self.book.has_dialled(&ip));
                self.state.findings(|findings| {
                    findings.had_unsolicited_inbound = self.had_unsolicited_inbound
                });
            }
            SwarmEvent::ConnectionEstablished {
                connection_id,
                endpoint: ConnectedPoint::Listener { local_addr, .. },
                ..
            } if address::is_relayed(local_addr) => {
                self.relayed_in.insert(*connection_id);
            }
            SwarmEvent::ConnectionClosed { connection_id, .. } => {
                self.relayed_in.remove(connection_id);
            }
            SwarmEvent::Behaviour(BehaviourEvent::Identify(identify::Event::Received {
                connection_id,
                peer_id,
                info,
            })) if self.relayed_in.contains(connection_id) => {
                self.dial_back(swarm, *connection_id, *peer_id, &info.listen_addrs);
            }
            _ => {}
        }
    }

    /// Dials the public addresses of a peer that has come through a relay, once. Hole punching over
    /// TCP fails where that peer's router lets this node in, but not the reverse: both ends then
    /// wait as listeners.
    fn dial_back(
        &mut self,
        swarm: &mut NetSwarm,
        relayed: ConnectionId,
        peer: PeerId,
        listen: &[Multiaddr],
    ) {
        let direct =
            |address: &&Multiaddr| address::is_public(address) && !address::is_relayed(address);
        let tcp = listen
            .iter()
            .filter(direct)
            .filter(|address| address::is_tcp(address));
        let addresses: Vec<_> = tcp.take(MAX_DIALLED_BACK).cloned().collect();
        if addresses.is_empty() {
            return;
        }

        self.relayed_in.remove(&relayed);
        // Dial from a different port than the hole punch uses.
        let dial = DialOpts::peer_id(peer)
            .addresses(addresses)
            .condition(PeerCondition::Always)
            .allocate_new_port();
        if let Err(error) = swarm.dial(dial.build()) {
            debug!(%peer, %error, "failed to dial a relayed peer directly");
        }
    }

    fn on_autonat(&self, event: &autonat::Event) {
        let address = address::split(&event.tested_addr).0;
        let reached = event.result.is_ok();
        // A peer connected through a relay sees no address of this node.
        if address::ip(&address).is_none() || address::is_relayed(&address) {
            return;
        }

        debug!(%address, reached, server = %event.server, "AutoNAT has tested an address");
        self.state.findings(|findings| {
            if findings.tested.len() >= MAX_TESTED {
                findings.tested.pop_first();
            }
            findings.tested.insert(address, reached);
        });
    }

    fn on_upnp(&self, event: &upnp::Event) {
        let port_mapping = match event {
            upnp::Event::NewExternalAddr { external_addr, .. } => {
                PortMapping::Open(external_addr.clone())
            }
            upnp::Event::ExpiredExternalAddr { .. } => PortMapping::Unknown,
            // PCP or NAT-PMP may have opened one.
            upnp::Event::GatewayNotFound => {
                return self.state.findings(|findings| {
                    if findings.port_mapping == PortMapping::Unknown {
                        findings.port_mapping = PortMapping::NoRouter;
                    }
                });
            }
            upnp::Event::NonRoutableGateway => PortMapping::NotPublic,
        };

        debug!(?port_mapping, "the router has answered");
        self.state
            .findings(|findings| findings.port_mapping = port_mapping);
    }

    fn on_hole_punch(&self, event: &dcutr::Event) {
        debug!(
            peer = %event.remote_peer_id,
            result = ?event.result,
            "hole punching has ended"
        );
        self.state.findings(|findings| match event.result {
            Ok(_) => findings.punched += 1,
            Err(_) => findings.not_punched += 1,
        });
    }

    fn is_reachable(&self) -> bool {
        let external = self.state.external_addrs();
        external
            .iter()
            .any(|address| address::is_public(address) && !address::is_relayed(address))
    }

    /// Serves the public DHT while others reach this node.
    fn update_dht_mode(&self) {
        if let Some(serving) = &self.serving {
            let reachable = self.is_reachable();
            serving.send_if_modified(|serving| std::mem::replace(serving, reachable) != reachable);
        }
    }

    /// Passes on connections for others while this node is reachable. libp2p would do so by itself,
    /// also when it is reached through a relay only.
    fn relay_for_others(&self, swarm: &mut NetSwarm) {
        if let Some(server) = swarm.behaviour_mut().relay_server.as_mut() {
            let is_relay = self.is_reachable() && self.had_unsolicited_inbound;
            server.set_enabled(is_relay);
            self.state.findings(|findings| findings.is_relay = is_relay);
        }
    }

    /// Runs the periodic work: updates this node's server roles, drives AutoNAT, and holds relay
    /// reservations until the node is known to be reachable.
    pub(super) fn tick(&mut self, swarm: &mut NetSwarm) {
        self.update_dht_mode();
        self.relay_for_others(swarm);

        if let Some(autonat) = swarm.behaviour_mut().autonat_client.as_mut() {
            autonat.tick(time::since_boot());
            // Between protected peers, dial-back connections would stay open for ever.
            for connection in autonat.ended_dial_backs(time::since_boot()) {
                if swarm.behaviour().streams.is_unused(connection) {
                    swarm.close_connection(connection);
                }
            }
        }

        while let Ok(address) = self.opened.try_recv() {
            self.state
                .findings(|findings| findings.port_mapping = PortMapping::Open(address.clone()));
            swarm.behaviour_mut().observed.add(address);
        }

        let now = time::now();
        if !self.profile.is_public()
            || now.saturating_duration_since(self.started) < RESERVATION_DELAY
        {
            return;
        }
        if self.is_reachable() && self.had_unsolicited_inbound {
            self.release_reservations(swarm);
        } else {
            self.request_reservations(swarm);
        }
    }

    /// Ends the granted reservations. Pending ones stay, because libp2p-relay 0.22 would
    /// still send a request that it has queued.
    fn release_reservations(&self, swarm: &mut NetSwarm) {
        let mut granted = Vec::new();
        self.state
            .findings(|findings| granted.clone_from(&findings.relays));

        for (listener, relay) in &self.relays {
            if granted.contains(relay) {
                swarm.remove_listener(*listener);
            }
        }
    }

    /// Asks connected relays for reservations, up to [`MAX_RELAYS`].
    fn request_reservations(&mut self, swarm: &mut NetSwarm) {
        for relay in self.state.speaking(relay::HOP_PROTOCOL_NAME.as_ref()) {
            if self.relays.len() >= MAX_RELAYS {
                return;
            }
            let Some(client) = swarm.behaviour().relay_client.as_ref() else {
                return;
            };
            if client.is_backed_off(&relay) || self.relays.values().any(|other| *other == relay) {
                continue;
            }

            let direct =
                |address: &Multiaddr| address::is_public(address) && !address::is_relayed(address);
            let Some(address) = self.state.dialled(&relay).filter(direct) else {
                continue;
            };
            let circuit = address
                .with(Protocol::P2p(relay))
                .with(Protocol::P2pCircuit);
            let listening = swarm.listen_on(circuit);

            let Some(client) = swarm.behaviour_mut().relay_client.as_mut() else {
                return;
            };
            match listening {
                Ok(listener) => {
                    client.requested(listener, relay);
                    swarm.behaviour_mut().streams.relays.insert(relay);
                    self.relays.insert(listener, relay);
                }
                Err(error) => {
                    debug!(%relay, %error, "the relay cannot be used");
                    client.back_off(relay);
                }
            }
        }
    }
}
