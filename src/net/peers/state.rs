//! The shared state of connected peers and listen addresses: written by the swarm task, read by the
//! handles.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    net::IpAddr,
    time::Duration,
};

use libp2p::{identify, swarm::ConnectionId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, broadcast, watch};

use ipfs_kit_base::{Multiaddr, PeerId};

use super::{
    super::{
        address,
        reachability::{Findings, Reachability},
    },
    Direction, PeerEvent, PeerInfo,
};

/// The event buffer: a receiver that lags further misses events.
const EVENT_QUEUE: usize = 1024;
/// The maximum length of the agent version or a protocol name in an identify message.
const MAX_TEXT: usize = 256;
/// The maximum number of protocols that are kept from an identify message.
const MAX_PROTOCOLS: usize = 256;

#[derive(Debug)]
struct Connection {
    id: ConnectionId,
    /// The remote address.
    address: Multiaddr,
    direction: Direction,
}

#[derive(Debug, Default)]
struct ConnectedPeer {
    /// The open connections, oldest first.
    connections: Vec<Connection>,
    latency: Option<Duration>,
    agent_version: Option<String>,
    protocols: Vec<String>,
    identified: bool,
    /// The IP address at which the peer sees this node.
    observed: Option<IpAddr>,
}

impl ConnectedPeer {
    /// The remote address of each connection, oldest first.
    fn addrs(&self) -> impl DoubleEndedIterator<Item = &Multiaddr> {
        self.connections
            .iter()
            .map(|connection| &connection.address)
    }
}

/// Commands without a reply, for callers that cannot wait. Bounded: only the last command about
/// each peer is kept.
#[derive(Debug, Default)]
pub(in super::super) struct PendingCommands {
    /// Peers to disconnect.
    pub(in super::super) disconnect: HashSet<PeerId>,
    /// Peers to exempt from the connection limits, or not any more.
    pub(in super::super) bypass: HashMap<PeerId, bool>,
    /// Peers to block or unblock.
    pub(in super::super) block: HashMap<PeerId, bool>,
    /// Whether to start mDNS.
    pub(in super::super) mdns: bool,
}

#[derive(Debug, Default)]
struct Inner {
    connected: BTreeMap<PeerId, ConnectedPeer>,
    listen: Vec<Multiaddr>,
    /// Addresses at which this node is reachable besides the listen addresses.
    external: Vec<Multiaddr>,
    /// How others reach this node.
    findings: Findings,
    pending: PendingCommands,
}

/// The shared state of the swarm. No call blocks for long.
#[derive(Debug)]
pub(in super::super) struct SwarmState {
    inner: Mutex<Inner>,
    events: broadcast::Sender<PeerEvent>,
    /// Counts the changes of the external addresses.
    external_changes: watch::Sender<u64>,
    /// Wakes the swarm task for pending commands.
    pub(in super::super) pending_notify: Notify,
}

impl SwarmState {
    pub(in super::super) fn new() -> Self {
        let events = broadcast::channel(EVENT_QUEUE).0;
        let external_changes = watch::Sender::new(0);
        SwarmState {
            inner: Mutex::default(),
            events,
            external_changes,
            pending_notify: Notify::new(),
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    pub(super) fn queue_command(&self, change: impl FnOnce(&mut PendingCommands)) {
        change(&mut self.inner().pending);
        self.pending_notify.notify_one();
    }

    pub(in super::super) fn take_pending(&self) -> PendingCommands {
        std::mem::take(&mut self.inner().pending)
    }

    pub(in super::super) fn subscribe(&self) -> broadcast::Receiver<PeerEvent> {
        self.events.subscribe()
    }

    fn emit(&self, event: PeerEvent) {
        // An error means that there is no receiver.
        let _ = self.events.send(event);
    }

    pub(in super::super) fn is_connected(&self, peer: &PeerId) -> bool {
        self.inner().connected.contains_key(peer)
    }

    pub(super) fn latency(&self, peer: &PeerId) -> Option<Duration> {
        self.inner().connected.get(peer)?.latency
    }

    pub(in super::super) fn is_identified(&self, peer: &PeerId) -> bool {
        self.inner()
            .connected
            .get(peer)
            .is_some_and(|connected| connected.identified)
    }

    /// Whether a connection to the peer runs over loopback.
    pub(super) fn is_on_this_host(&self, peer: &PeerId) -> bool {
        self.inner()
            .connected
            .get(peer)
            .is_some_and(|connected| connected.addrs().any(address::is_loopback))
    }

    /// The peers with a connection whose remote address matches.
    pub(super) fn connected_at(&self, matches: impl Fn(&Multiaddr) -> bool) -> Vec<PeerId> {
        self.inner()
            .connected
            .iter()
            .filter(|(_, connected)| connected.addrs().any(&matches))
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Whether the peer is connected, but not within the local network.
    pub(in super::super) fn is_far(&self, peer: &PeerId) -> bool {
        let is_near = |address: &Multiaddr| address::Scope::Local.admits(address);
        self.inner()
            .connected
            .get(peer)
            .is_some_and(|connected| !connected.addrs().any(is_near))
    }

    /// The remote address of the latest outbound connection to the peer.
    pub(in super::super) fn dialled(&self, peer: &PeerId) -> Option<Multiaddr> {
        let inner = self.inner();
        let mut connections = inner.connected.get(peer)?.connections.iter().rev();
        connections
            .find(|connection| connection.direction == Direction::Outbound)
            .map(|connection| connection.address.clone())
    }

    /// Whether this node dialled the connection at a public address, without a relay.
    pub(in super::super) fn is_dialled_publicly(&self, peer: &PeerId, id: ConnectionId) -> bool {
        let inner = self.inner();
        let Some(connected) = inner.connected.get(peer) else {
            return false;
        };

        connected.connections.iter().any(|connection| {
            connection.id == id
                && connection.direction == Direction::Outbound
                && address::is_public(&connection.address)
                && !address::is_relayed(&connection.address)
        })
    }

    /// The remote address of the latest direct connection to the peer.
    pub(super) fn seen_at(&self, peer: &PeerId) -> Option<Multiaddr> {
        self.inner()
            .connected
            .get(peer)?
            .addrs()
            .rfind(|address| !address::is_relayed(address))
            .cloned()
    }

    /// The peers whose connections are all tunnels.
    pub(super) fn tunnelled(&self) -> Vec<PeerId> {
        self.inner()
            .connected
            .iter()
            .filter(|(_, connected)| connected.addrs().all(address::is_tunnel))
            .map(|(peer, _)| *peer)
            .collect()
    }

    pub(super) fn observed_by(&self, peer: &PeerId) -> Option<IpAddr> {
        self.inner().connected.get(peer)?.observed
    }

    /// The IP address of the peer on its oldest connection.
    pub(in super::super) fn ip(&self, peer: &PeerId) -> Option<IpAddr> {
        address::ip(self.inner().connected.get(peer)?.addrs().next()?)
    }

    /// The connected peers whose identify message lists the protocol.
    pub(in super::super) fn speaking(&self, protocol: &str) -> Vec<PeerId> {
        let inner = self.inner();
        let speaks =
            |connected: &ConnectedPeer| connected.protocols.iter().any(|name| name == protocol);
        inner
            .connected
            .iter()
            .filter(|(_, connected)| speaks(connected))
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Whether the peer is one of [`SwarmState::speaking`].
    pub(in super::super) fn speaks(&self, peer: &PeerId, protocol: &str) -> bool {
        self.inner()
            .connected
            .get(peer)
            .is_some_and(|connected| connected.protocols.iter().any(|name| name == protocol))
    }

    pub(super) fn connected(&self) -> Vec<PeerInfo> {
        let inner = self.inner();
        let info = |(peer, connected): (&PeerId, &ConnectedPeer)| {
            // Prefer a direct connection to the relayed one that preceded it.
            let shown = connected
                .connections
                .iter()
                .find(|connection| !address::is_relayed(&connection.address))
                .or(connected.connections.first())?;
            Some(PeerInfo {
                peer: *peer,
                address: shown.address.clone(),
                direction: shown.direction,
                connections: connected.connections.len(),
                latency: connected.latency,
                agent_version: connected.agent_version.clone(),
                protocols: connected.protocols.clone(),
            })
        };

        inner.connected.iter().filter_map(info).collect()
    }

    pub(super) fn opened(
        &self,
        peer: PeerId,
        id: ConnectionId,
        address: Multiaddr,
        direction: Direction,
    ) {
        let first = {
            let mut inner = self.inner();
            let connected = inner.connected.entry(peer).or_default();
            connected.connections.push(Connection {
                id,
                address,
                direction,
            });
            connected.connections.len() == 1
        };
        if first {
            self.emit(PeerEvent::Connected(peer));
        }
    }

    pub(super) fn closed(&self, peer: PeerId, id: ConnectionId) {
        let last = {
            let mut inner = self.inner();
            let Some(connected) = inner.connected.get_mut(&peer) else {
                return;
            };
            connected
                .connections
                .retain(|connection| connection.id != id);
            connected.connections.is_empty() && inner.connected.remove(&peer).is_some()
        };
        if last {
            self.emit(PeerEvent::Disconnected(peer));
        }
    }

    pub(super) fn pinged(&self, peer: &PeerId, latency: Duration) {
        if let Some(connected) = self.inner().connected.get_mut(peer) {
            connected.latency = Some(latency);
        }
    }

    /// Stores an identify message, except for its addresses, and reports the event.
    pub(in super::super) fn identified(&self, peer: PeerId, info: &identify::Info) {
        let protocols = info
            .protocols
            .iter()
            .take(MAX_PROTOCOLS)
            .map(ToString::to_string);
        let protocols = protocols.filter(|name| name.len() <= MAX_TEXT).collect();

        if let Some(connected) = self.inner().connected.get_mut(&peer) {
            connected.agent_version = Some(info.agent_version.chars().take(MAX_TEXT).collect());
            connected.protocols = protocols;
            connected.identified = true;
            if !address::is_relayed(&info.observed_addr) {
                connected.observed = address::ip(&info.observed_addr).or(connected.observed);
            }
        }

        self.emit(PeerEvent::Identified(peer));
    }

    pub(in super::super) fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.inner().listen.clone()
    }

    /// The addresses to send to other peers, without `/p2p/…`: external ones, then the listen
    /// addresses.
    pub(in super::super) fn announce_addrs(&self) -> Vec<Multiaddr> {
        let inner = self.inner();
        let listen = inner
            .listen
            .iter()
            .filter(|address| !inner.external.contains(address));
        inner.external.iter().chain(listen).cloned().collect()
    }

    pub(in super::super) fn external_addrs(&self) -> Vec<Multiaddr> {
        self.inner().external.clone()
    }

    /// Changes what is known about how others reach this node.
    pub(in super::super) fn findings(&self, change: impl FnOnce(&mut Findings)) {
        change(&mut self.inner().findings);
    }

    pub(super) fn reachability(&self, is_public: bool) -> Reachability {
        let inner = self.inner();
        inner.findings.summary(is_public, &inner.external)
    }

    pub(in super::super) fn add_external_addr(&self, address: Multiaddr) {
        let mut inner = self.inner();
        if !inner.external.contains(&address) {
            inner.external.push(address);
            self.external_changes.send_modify(|changes| *changes += 1);
        }
    }

    pub(super) fn external_changes(&self) -> watch::Receiver<u64> {
        self.external_changes.subscribe()
    }

    pub(in super::super) fn remove_external_addr(&self, address: &Multiaddr) {
        self.inner().external.retain(|other| other != address);
    }

    /// IPv4 comes first: peers that truncate the list then keep the addresses that everyone can
    /// use.
    pub(super) fn add_listen_addr(&self, address: Multiaddr) {
        let mut inner = self.inner();
        if inner.listen.contains(&address) || address::needs_interface(&address) {
            return;
        }

        if !address::is_ipv6(&address)
            && let Some(first_ipv6) = inner.listen.iter().position(address::is_ipv6)
        {
            inner.listen.insert(first_ipv6, address);
        } else {
            inner.listen.push(address);
        }
    }

    pub(super) fn remove_listen_addr(&self, address: &Multiaddr) {
        self.inner().listen.retain(|other| other != address);
    }
}
