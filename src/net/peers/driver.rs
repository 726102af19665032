//! The peers part of the swarm task: tracks pending dials and applies swarm events to the shared
//! state.

use std::{collections::HashMap, num::NonZeroUsize, sync::Arc};

use libp2p::{
    core::{ConnectedPoint, transport::TransportError},
    identify, ping,
    swarm::{
        ConnectionError, ConnectionId, DialError, ListenError, SwarmEvent,
        dial_opts::{DialOpts, PeerCondition},
    },
};
use lru::LruCache;
use tokio::sync::oneshot;

use ipfs_kit_base::{Multiaddr, PeerId, random, time};

use super::{
    super::{
        NetError, address,
        dht::PendingWrites,
        discovery::mdns,
        swarm::{BehaviourEvent, NetSwarm},
    },
    Direction,
    address_book::{AddressBook, AddressSource},
    dial::DialRequest,
    refusals::Refusals,
    saved_peers::SavedPeers,
    state::SwarmState,
};

/// Consecutive ping timeouts after which a connection is closed.
const MAX_MISSED_PINGS: u32 = 2;
/// Size of the cache of peers whose addresses were probed.
const PROBED_PEERS: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

type Reply = oneshot::Sender<Result<PeerId, NetError>>;

/// The peers part of the swarm task.
pub(in super::super) struct Driver {
    pub(in super::super) book: Arc<AddressBook>,
    pub(in super::super) state: Arc<SwarmState>,
    dials: HashMap<ConnectionId, (Option<PeerId>, Reply)>,
    missed_pings: HashMap<ConnectionId, u32>,
    refusals: Refusals,
    pub(in super::super) saved_peers: SavedPeers,
    /// Peers whose addresses were probed, to decide whether to save them.
    pub(super) probed: LruCache<PeerId, ()>,
    /// Changes of saved peers to be written to the store.
    pub(super) pending_writes: Arc<PendingWrites>,
    /// The DHT's protocol name.
    pub(super) protocol: String,
}

impl Driver {
    pub(in super::super) fn new(
        book: Arc<AddressBook>,
        state: Arc<SwarmState>,
        saved_peers: SavedPeers,
        pending_writes: Arc<PendingWrites>,
        protocol: String,
    ) -> Self {
        let driver = Driver {
            book,
            state,
            dials: HashMap::new(),
            missed_pings: HashMap::new(),
            refusals: Refusals::default(),
            saved_peers,
            probed: LruCache::new(PROBED_PEERS),
            pending_writes,
            protocol,
        };
        driver.restore_to_address_book();
        driver
    }

    /// Starts a dial.
    pub(in super::super) fn dial(&mut self, swarm: &mut NetSwarm, request: DialRequest) {
        let DialRequest {
            peer,
            addrs,
            force_new,
            role,
            reply,
        } = request;
        if let Some(peer) = peer
            && !force_new
            && swarm.is_connected(&peer)
        {
            let _ = reply.send(Ok(peer));
            return;
        }

        let options = match (peer, addrs.first()) {
            (Some(peer), None) => DialOpts::peer_id(peer)
                .condition(PeerCondition::Always)
                .build(),
            (Some(peer), Some(_)) => {
                let mut options = DialOpts::peer_id(peer)
                    .addresses(addrs)
                    .condition(PeerCondition::Always);
                if role.is_listener() {
                    options = options.override_role();
                }
                options.build()
            }
            (None, Some(address)) => DialOpts::unknown_peer_id().address(address.clone()).build(),
            (None, None) => {
                let reason = "no address was given".into();
                let _ = reply.send(Err(NetError::Unreachable {
                    target: "a peer".into(),
                    reason,
                }));
                return;
            }
        };

        let id = options.connection_id();
        match swarm.dial(options) {
            Ok(()) => {
                self.dials.insert(id, (peer, reply));
            }
            Err(error) => {
                let _ = reply.send(Err(dial_error(peer, &error)));
            }
        }
    }

    /// Executes the commands of callers that do not wait for a reply.
    pub(in super::super) fn run_pending_commands(&mut self, swarm: &mut NetSwarm) {
        let pending = self.state.take_pending();
        for (peer, bypass) in pending.bypass {
            let limits = &mut swarm.behaviour_mut().limits;
            if bypass {
                limits.bypass_peer_id(&peer)
            } else {
                limits.remove_peer_id(&peer)
            }
        }

        for (peer, block) in pending.block {
            let list = &mut swarm.behaviour_mut().block_list;
            if block {
                list.block_peer(peer)
            } else {
                list.unblock_peer(peer)
            };
        }

        if pending.mdns {
            swarm.behaviour_mut().mdns.enable();
        }

        for peer in pending.disconnect {
            // An error means that the peer is not connected any more.
            let _ = swarm.disconnect_peer_id(peer);
        }
    }

    /// Applies a swarm event to the address book, the shared state and the saved peers.
    pub(in super::super) fn on_event(&mut self, event: &SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                concurrent_dial_errors,
                ..
            } => {
                for (address, _) in concurrent_dial_errors.iter().flatten() {
                    self.book.failed(*peer_id, address);
                }
                if let ConnectedPoint::Dialer { address, .. } = endpoint {
                    self.book.succeeded(*peer_id, address);
                }

                let (address, direction) = remote(endpoint);
                self.state
                    .opened(*peer_id, *connection_id, address, direction);
                self.saved_peers.mark_connected(peer_id, time::now());

                if let Some((_, reply)) = self.dials.remove(connection_id) {
                    let _ = reply.send(Ok(*peer_id));
                }
            }
            SwarmEvent::ConnectionClosed {
                peer_id,
                connection_id,
                cause,
                ..
            } => {
                self.missed_pings.remove(connection_id);
                let was_server = self.state.speaks(peer_id, &self.protocol);
                self.state.closed(*peer_id, *connection_id);

                // Peers may close connections at will; only the loss of the last DHT server
                // triggers a redial.
                if matches!(cause, Some(ConnectionError::IO(_)))
                    && self.state.speaking(&self.protocol).is_empty()
                {
                    if was_server {
                        self.saved_peers
                            .mark_lost(peer_id, time::now(), random::fraction());
                    } else {
                        self.mark_unreachable(peer_id);
                    }
                }
            }
            SwarmEvent::OutgoingConnectionError {
                connection_id,
                peer_id,
                error,
            } => {
                if let Some(peer) = peer_id {
                    self.note_failures(*peer, error);
                    if !self.state.is_connected(peer) {
                        self.mark_unreachable(peer);
                    }
                }

                if let Some((peer, reply)) = self.dials.remove(connection_id) {
                    let _ = reply.send(Err(dial_error(peer, error)));
                }
            }
            SwarmEvent::IncomingConnectionError {
                send_back_addr,
                error: ListenError::Denied { cause },
                ..
            } => {
                self.refusals.note(send_back_addr, cause);
            }
            SwarmEvent::NewListenAddr { address, .. } => {
                self.state.add_listen_addr(address::split(address).0);
                self.book.set_own(self.state.listen_addrs());
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                self.state.remove_listen_addr(&address::split(address).0);
                self.book.set_own(self.state.listen_addrs());
            }
            SwarmEvent::ExternalAddrConfirmed { address } => {
                self.state.add_external_addr(address::split(address).0);
            }
            SwarmEvent::ExternalAddrExpired { address } => {
                self.state.remove_external_addr(&address::split(address).0);
            }
            SwarmEvent::ListenerClosed {
                addresses, reason, ..
            } => {
                // Relays refuse and end reservations all the time; `reachability` asks the next
                // one.
                if let Err(error) = reason
                    && !addresses.iter().all(address::is_relayed)
                {
                    warn!(?addresses, %error, "a listener ended");
                }

                for address in addresses {
                    self.state.remove_listen_addr(&address::split(address).0);
                }
                self.book.set_own(self.state.listen_addrs());
            }
            SwarmEvent::ListenerError { error, .. } => self.refusals.note_accept_failed(error),
            _ => {}
        }
    }

    /// Applies an mDNS event to the address book. The address of a connected peer stays, because it
    /// evidently works.
    pub(in super::super) fn on_mdns(&self, event: mdns::Event) {
        match event {
            mdns::Event::Found(peer, address) => {
                self.book.learn(peer, &[address], AddressSource::Mdns)
            }
            mdns::Event::Expired(peer, address) if !self.state.is_connected(&peer) => {
                self.book.expire(peer, &address)
            }
            mdns::Event::Expired(..) => {}
        }
    }

    fn note_failures(&mut self, peer: PeerId, error: &DialError) {
        match error {
            DialError::WrongPeerId { address, .. } => {
                self.book.forget(peer, address);
                let change = self
                    .saved_peers
                    .remove_address(&peer, &address::split(address).0);
                self.write(change);
            }
            DialError::Transport(errors) => {
                for (address, _) in errors {
                    self.book.failed(peer, address);
                }
            }
            _ => {}
        }
    }

    /// Records the result of a ping. Returns whether the connection is dead.
    pub(in super::super) fn pinged(&mut self, event: &ping::Event) -> bool {
        match &event.result {
            Ok(latency) => {
                self.missed_pings.remove(&event.connection);
                self.state.pinged(&event.peer, *latency);
                false
            }
            Err(ping::Failure::Timeout) => {
                let missed_pings = self.missed_pings.entry(event.connection).or_default();
                *missed_pings += 1;
                let dead = *missed_pings >= MAX_MISSED_PINGS;
                if dead {
                    self.mark_unreachable(&event.peer);
                }
                dead
            }
            Err(_) => false,
        }
    }

    /// The listen addresses in an identify message that are reachable from here; loopback ones only
    /// on the same host.
    fn reachable(&self, peer: &PeerId, info: &identify::Info) -> Vec<Multiaddr> {
        let same_host = self.state.is_on_this_host(peer);
        let usable = |address: &&Multiaddr| {
            (same_host || !address::is_loopback(address))
                && !address::needs_interface(address)
                && !self.book.is_own(address)
        };
        info.listen_addrs
            .iter()
            .filter(usable)
            .map(|address| address::split(address).0)
            .collect()
    }

    /// Stores the addresses of an identify message.
    pub(in super::super) fn identified(&mut self, peer: PeerId, info: &identify::Info) {
        self.book.identified(peer, &self.reachable(&peer, info));
        self.save_peer(peer, info);
    }
}

/// The remote address of a connection. Where the peer came through a relay, it is that of the
/// relay.
fn remote(endpoint: &ConnectedPoint) -> (Multiaddr, Direction) {
    match endpoint {
        ConnectedPoint::Dialer { address, .. } => (address::split(address).0, Direction::Outbound),
        ConnectedPoint::Listener {
            local_addr,
            send_back_addr,
        } => {
            let from = address::split(send_back_addr).0;
            let address = if from.is_empty() {
                local_addr.clone()
            } else {
                from
            };
            (address, Direction::Inbound)
        }
    }
}

fn dial_error(peer: Option<PeerId>, error: &DialError) -> NetError {
    let target = || peer.map_or_else(|| "the address".to_owned(), |peer| format!("peer {peer}"));
    match error {
        DialError::LocalPeerId { .. } => NetError::OwnAddress,
        DialError::WrongPeerId { obtained, address } => match peer {
            Some(expected) => NetError::WrongPeer {
                expected,
                obtained: Box::new(*obtained),
                address: address::split(address).0,
            },
            None => NetError::Unreachable {
                target: target(),
                reason: "it answered with an unexpected peer id".into(),
            },
        },
        DialError::NoAddresses => match peer {
            Some(peer) => NetError::NoAddress { peer },
            None => NetError::Unreachable {
                target: target(),
                reason: "no address was given".into(),
            },
        },
        DialError::Denied { cause }
            if cause
                .downcast_ref::<libp2p_allow_block_list::Blocked>()
                .is_some() =>
        {
            let reason = format!(
                "{}; run `ipfs-kit swarm unban PEER` to lift the ban",
                root_cause(cause)
            );
            NetError::Refused {
                target: target(),
                reason,
            }
        }
        DialError::Denied { cause } => NetError::Refused {
            target: target(),
            reason: root_cause(cause),
        },
        DialError::Transport(errors) => NetError::Unreachable {
            target: target(),
            reason: transport_errors(errors),
        },
        other => NetError::Unreachable {
            target: target(),
            reason: other.to_string(),
        },
    }
}

fn transport_errors(errors: &[(Multiaddr, TransportError<std::io::Error>)]) -> String {
    let reason = |(address, error): &(Multiaddr, TransportError<std::io::Error>)| {
        let cause = match error {
            TransportError::MultiaddrNotSupported(_) => {
                "this kind of address is not supported".to_owned()
            }
            TransportError::Other(error) => root_cause(error),
        };
        format!("{}: {cause}", address::split(address).0)
    };
    errors.iter().map(reason).collect::<Vec<_>>().join("; ")
}

/// The innermost source of an error: the outer ones only name the layers it passed.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_came_through_a_relay_has_the_address_of_the_relay() {
        let relay = PeerId::random();
        let peer = PeerId::random();
        let local_addr: Multiaddr = format!("/ip4/198.18.0.1/tcp/4001/p2p/{relay}/p2p-circuit")
            .parse()
            .unwrap();
        let send_back_addr = format!("/p2p/{peer}").parse().unwrap();

        let (address, direction) = remote(&ConnectedPoint::Listener {
            local_addr: local_addr.clone(),
            send_back_addr,
        });
        assert_eq!((&address, direction), (&local_addr, Direction::Inbound));
        assert!(address::is_relayed(&address));

        let send_back_addr: Multiaddr = "/ip4/10.0.0.1/tcp/5".parse().unwrap();
        let direct = ConnectedPoint::Listener {
            local_addr,
            send_back_addr: send_back_addr.clone(),
        };
        assert_eq!(remote(&direct).0, send_back_addr);
    }
}
