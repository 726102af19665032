//! Connections to peers, and the addresses of known peers.
//!
//! `address_book.rs` stores addresses, `dial.rs` sends dial requests, `driver.rs` runs in the swarm
//! task, `state.rs` is the state it shares, this file has the handle. `saved_peers.rs` selects the
//! peers to dial again after an outage or a restart, `reconnect.rs` dials them. `refusal.rs`
//! notices peers whose process has ended, `introduction.rs` connects those that cannot be dialled.

mod address_book;
mod contact;
mod dial;
mod driver;
mod introduction;
mod reconnect;
mod refusal;
mod refusals;
mod saved_peers;
mod several;
mod state;
#[cfg(test)]
mod tests;

use std::{net::IpAddr, sync::Arc, time::Duration};

use tokio::sync::{broadcast, watch};

use ipfs_kit_base::{Multiaddr, PeerId};

pub(super) use self::{
    address_book::{AddressBook, AddressSource},
    dial::{DialRequest, Dialer},
    driver::Driver,
    saved_peers::{PREFIX, SavedPeers},
    state::SwarmState,
};
use super::{
    AddressFilter, Backend, address, error::NetError, reachability::Reachability, streams::Streams,
    transport::tunnels::Tunnels,
};

/// Which side dialled a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The peer.
    Inbound,
    /// This node.
    Outbound,
}

/// A connected peer.
#[derive(Clone, Debug)]
pub struct PeerInfo {
    /// The peer's id.
    pub peer: PeerId,
    /// The peer's address on the oldest direct connection, or else that of a relay.
    pub address: Multiaddr,
    /// The direction of that connection.
    pub direction: Direction,
    /// How many connections there are.
    pub connections: usize,
    /// The last ping's round trip.
    pub latency: Option<Duration>,
    /// The agent version, once identified.
    pub agent_version: Option<String>,
    /// The supported protocols, once identified.
    pub protocols: Vec<String>,
}

/// Changes of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerEvent {
    /// The first connection to a peer was established.
    Connected(PeerId),
    /// The last connection to a peer has ended.
    Disconnected(PeerId),
    /// An identify message of a connected peer has arrived, the first or an update.
    Identified(PeerId),
}

/// The handle for connections and addresses. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    pub(super) local: PeerId,
    pub(super) dialer: Dialer,
    pub(super) streams: Streams,
    /// Protocols of the swarm's own behaviours.
    pub(super) protocols: Vec<String>,
    /// Whether the node takes part in the public network.
    pub(super) is_public: bool,
    pub(super) unreached: Arc<introduction::Reports>,
    pub(super) tunnels: Tunnels,
    pub(super) backend: Option<Arc<dyn Backend>>,
}

impl Peers {
    /// Connects to an address given by the operator or the cluster, with or without `/p2p/…`; with
    /// it, the peer's identity must match. Returns at once when the peer is connected.
    ///
    /// # Errors
    /// [`NetError::WrongPeer`], [`NetError::Unreachable`], [`NetError::BadAddress`],
    /// [`NetError::Refused`], [`NetError::OwnAddress`], [`NetError::Timeout`].
    pub async fn connect(&self, address: Multiaddr) -> Result<PeerId, NetError> {
        let (bare, peer) = address::split(&address);
        if peer == Some(self.local) {
            return Err(NetError::OwnAddress);
        }
        if let Some(peer) = peer
            && bare.is_empty()
        {
            return self.connect_peer(peer, Vec::new()).await.map(|()| peer);
        }

        if !address::is_supported(&bare) {
            let reason = "expected a host name or IP address with …/tcp/PORT, …/ws, …/tls/ws or \
             …/udp/PORT/quic-v1"
                .into();
            return Err(NetError::BadAddress {
                address: address.to_string(),
                reason,
            });
        }
        if self.dialer.book.is_own(&bare) {
            return Err(NetError::OwnAddress);
        }

        self.dialer.book.trust(&bare);
        match peer {
            Some(peer) => {
                self.dialer
                    .book
                    .learn(peer, std::slice::from_ref(&bare), AddressSource::Operator);
                if self.is_connected(&peer) {
                    return Ok(peer);
                }
                self.dialer.dial(Some(peer), vec![bare], false).await
            }
            None => {
                let peer = self.dialer.dial(None, vec![bare.clone()], false).await?;
                self.dialer
                    .book
                    .learn(peer, &[bare], AddressSource::Operator);
                Ok(peer)
            }
        }
    }

    /// Connects to a peer at `addrs` (named by other peers: public ones are not dialled) or at an
    /// address in the address book. Returns at once when the peer is connected.
    ///
    /// # Errors
    /// As [`Peers::connect`], and [`NetError::NoAddress`].
    pub async fn connect_peer(&self, peer: PeerId, addrs: Vec<Multiaddr>) -> Result<(), NetError> {
        if peer == self.local {
            return Err(NetError::OwnAddress);
        }

        self.hint_address(peer, addrs);
        if self.is_connected(&peer) {
            return Ok(());
        }
        self.dialer.dial_known(peer, false).await
    }

    /// Closes all connections to a peer, if any.
    pub fn disconnect(&self, peer: PeerId) {
        self.dialer.state.queue_command(|pending| {
            pending.disconnect.insert(peer);
        });
    }

    /// The connected peers, ordered by id.
    pub fn connected(&self) -> Vec<PeerInfo> {
        self.dialer.state.connected()
    }

    /// Whether there is a connection to the peer.
    pub fn is_connected(&self, peer: &PeerId) -> bool {
        self.dialer.state.is_connected(peer)
    }

    /// The connected peers that have announced a protocol.
    pub fn speaking(&self, protocol: &str) -> Vec<PeerId> {
        self.dialer.state.speaking(protocol)
    }

    /// Whether a peer is connected and has announced a protocol.
    pub fn speaks(&self, peer: &PeerId, protocol: &str) -> bool {
        self.dialer.state.speaks(peer, protocol)
    }

    /// The round trip of the last ping to a connected peer.
    pub fn latency(&self, peer: &PeerId) -> Option<Duration> {
        self.dialer.state.latency(peer)
    }

    /// The listen addresses, expanded to the interfaces, without `/p2p/…`.
    pub fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.dialer.state.listen_addrs()
    }

    /// The addresses sent to other peers: those to announce, then the listen addresses, without
    /// `/p2p/…`.
    pub fn announce_addrs(&self) -> Vec<Multiaddr> {
        self.dialer.state.announce_addrs()
    }

    /// The IP address at which a connected peer says that it sees this node.
    pub fn observed_by(&self, peer: &PeerId) -> Option<IpAddr> {
        self.dialer.state.observed_by(peer)
    }

    /// Changes when this node gains an external address, which makes its provider records stale.
    pub fn address_changes(&self) -> watch::Receiver<u64> {
        self.dialer.state.external_changes()
    }

    /// Whether the node's profile is one of the public IPFS network.
    pub fn is_public(&self) -> bool {
        self.is_public
    }

    /// How others reach this node.
    pub fn reachability(&self) -> Reachability {
        self.dialer.state.reachability(self.is_public)
    }

    /// The protocols of which this node accepts streams, sorted.
    pub fn protocols(&self) -> Vec<String> {
        let mut all = self.protocols.clone();
        let hop = || libp2p::relay::HOP_PROTOCOL_NAME.to_string();
        self.dialer
            .state
            .findings(|findings| all.extend(findings.is_relay.then(hop)));
        all.extend(self.streams.accepted().into_iter().map(str::to_owned));

        all.sort_unstable();
        all.dedup();
        all
    }

    /// Adds addresses given by the operator or the cluster: they may always be dialled.
    pub fn add_address(&self, peer: PeerId, addrs: Vec<Multiaddr>) {
        self.dialer.book.learn(peer, &addrs, AddressSource::Cluster);
    }

    /// Adds addresses named by other peers; public ones are not dialled.
    pub(crate) fn hint_address(&self, peer: PeerId, addrs: Vec<Multiaddr>) {
        self.dialer
            .book
            .learn(peer, &addrs, AddressSource::ThirdParty);
    }

    /// The number of peers in the address book.
    pub(super) fn known(&self) -> usize {
        self.dialer.book.peers()
    }

    /// The known addresses of a peer, the best first.
    pub fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        self.dialer.book.addresses_of(peer)
    }

    /// Events from now on; a slow receiver misses the oldest.
    pub fn subscribe(&self) -> broadcast::Receiver<PeerEvent> {
        self.dialer.state.subscribe()
    }

    /// Keeps connections to the peer open when idle, and exempt from the limits, until every tag is
    /// removed.
    pub fn protect(&self, peer: PeerId, tag: &str) {
        if self.streams.protect(peer, tag) {
            self.bypass(peer, true);
        }
    }

    /// Removes a tag.
    pub fn unprotect(&self, peer: PeerId, tag: &str) {
        if self.streams.unprotect(peer, tag) {
            self.bypass(peer, false);
        }
    }

    fn bypass(&self, peer: PeerId, bypass: bool) {
        self.dialer.state.queue_command(|pending| {
            pending.bypass.insert(peer, bypass);
        });
    }

    /// Finds peers of the local network by mDNS from now on, unless all listen addresses are
    /// loopback ones.
    pub fn start_mdns(&self) {
        self.dialer
            .state
            .queue_command(|pending| pending.mdns = true);
    }

    /// The address filters.
    pub fn filters(&self) -> Vec<AddressFilter> {
        self.dialer.book.filters.list()
    }

    /// Neither dials nor accepts peers in this IP range from now on, and closes their connections.
    /// False when there are too many filters.
    pub fn add_filter(&self, filter: AddressFilter) -> bool {
        if !self.dialer.book.filters.add(filter.clone()) {
            return false;
        }

        // The IP address of a connection that was dialled by DNS name is unknown. Close it if it
        // may be in the range; the next dial checks the address.
        let was_dialled = self.dialer.book.has_dialled_in(&filter);
        let denied = |address: &Multiaddr| match address::ip(address) {
            Some(ip) => filter.matches(ip),
            None => was_dialled && address::is_named(address),
        };
        for peer in self.dialer.state.connected_at(denied) {
            self.disconnect(peer);
        }
        true
    }

    /// Reverts [`Peers::add_filter`]; false when there was no such filter.
    pub fn remove_filter(&self, filter: &AddressFilter) -> bool {
        self.dialer.book.filters.remove(filter)
    }

    /// Refuses the peer from now on and closes its connections.
    pub fn block(&self, peer: PeerId) {
        self.dialer.state.queue_command(|pending| {
            pending.block.insert(peer, true);
        });
    }

    /// Reverts [`Peers::block`].
    pub fn unblock(&self, peer: PeerId) {
        self.dialer.state.queue_command(|pending| {
            pending.block.insert(peer, false);
        });
    }
}
