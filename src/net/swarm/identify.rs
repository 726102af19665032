//! libp2p's identify, which tells each peer only the addresses of its scope: a public peer learns
//! no private address, and only a peer on loopback learns the loopback ones.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    task::{Context, Poll, ready},
};

use libp2p::{
    core::{ConnectedPoint, Endpoint, transport::PortUse},
    identify,
    swarm::{
        ConnectionDenied, ConnectionHandler, ConnectionId, ExternalAddresses, FromSwarm,
        ListenAddresses, NetworkBehaviour, NotifyHandler, THandler, THandlerInEvent,
        THandlerOutEvent, ToSwarm,
    },
};

use ipfs_kit_base::{Multiaddr, OrderBy, PeerId};

use super::super::{Profile, address};

/// The bytes of all addresses in a message. libp2p reads none above 4 KiB, and the key and the
/// protocols need the rest.
const ADDRESS_BYTES: usize = 2_048;
/// The protobuf tag and length that precede each address, in bytes.
const FIELD_OVERHEAD: usize = 3;

type HandlerEvent = THandlerInEvent<identify::Behaviour>;

/// How far away an address is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    Host,
    Network,
    Internet,
}

impl Distance {
    /// The distance of a peer at this address. A DNS name does not reveal it, and counts as the
    /// farthest that the profile reaches.
    fn of_peer(address: &Multiaddr, profile: Profile) -> Distance {
        if address::is_relayed(address) {
            Distance::Internet
        } else if address::ip(address).is_none() && !profile.is_public() {
            Distance::Network
        } else {
            Distance::of_own(address)
        }
    }

    /// The greatest distance from which this address of the node can be dialled.
    fn of_own(address: &Multiaddr) -> Distance {
        match address::ip(address) {
            Some(ip) if ip.is_loopback() => Distance::Host,
            _ if address::is_public(address) => Distance::Internet,
            _ => Distance::Network,
        }
    }
}

/// The `NetworkBehaviour` of identify.
pub(crate) struct Behaviour {
    inner: identify::Behaviour,
    profile: Profile,
    listening: ListenAddresses,
    external: ExternalAddresses,
    connections: HashMap<ConnectionId, Distance>,
}

impl Behaviour {
    pub(crate) fn new(config: identify::Config, profile: Profile) -> Self {
        Behaviour {
            inner: identify::Behaviour::new(config),
            profile,
            listening: ListenAddresses::default(),
            external: ExternalAddresses::default(),
            connections: HashMap::new(),
        }
    }

    /// As many addresses as fit: confirmed ones first, then direct ones by their reach, then
    /// relayed ones.
    fn advertised(&self, peer: Distance) -> HashSet<Multiaddr> {
        let mut listening: Vec<_> = self.listening.iter().collect();
        listening.order_by_key(|own| {
            (
                address::is_relayed(own),
                Reverse(Distance::of_own(own)),
                own.len(),
                *own,
            )
        });

        let all = self
            .external
            .iter()
            .chain(listening)
            .filter(|address| Distance::of_own(address) >= peer);
        let fitting = all.scan(ADDRESS_BYTES, |free, address| {
            *free = free.checked_sub(address.len() + FIELD_OVERHEAD)?;
            Some(address.clone())
        });
        fitting.collect()
    }

    /// Limits a new handler to the addresses that the peer at `remote` may learn.
    fn restrict(&self, mut handler: THandler<Self>, remote: &Multiaddr) -> THandler<Self> {
        handler.on_behaviour_event(HandlerEvent::AddressesChanged(
            self.advertised(Distance::of_peer(remote, self.profile)),
        ));
        handler
    }
}

/// The address of a peer that has dialled this node; through a relay, it is that of the circuit.
fn dialler_address<'a>(local: &'a Multiaddr, remote: &'a Multiaddr) -> &'a Multiaddr {
    if address::is_relayed(local) {
        local
    } else {
        remote
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = THandler<identify::Behaviour>;
    type ToSwarm = identify::Event;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let handler = self
            .inner
            .handle_established_inbound_connection(id, peer, local, remote)?;
        Ok(self.restrict(handler, dialler_address(local, remote)))
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        remote: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let handler = self
            .inner
            .handle_established_outbound_connection(id, peer, remote, role, port_use)?;
        Ok(self.restrict(handler, remote))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        self.listening.on_swarm_event(&event);
        self.external.on_swarm_event(&event);

        match &event {
            FromSwarm::ConnectionEstablished(event) => {
                let remote = match event.endpoint {
                    ConnectedPoint::Dialer { address, .. } => address,
                    ConnectedPoint::Listener {
                        local_addr,
                        send_back_addr,
                    } => dialler_address(local_addr, send_back_addr),
                };
                self.connections
                    .insert(event.connection_id, Distance::of_peer(remote, self.profile));
            }
            FromSwarm::ConnectionClosed(event) => {
                self.connections.remove(&event.connection_id);
            }
            _ => {}
        }

        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        self.inner.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<identify::Event, HandlerEvent>> {
        let mut event = ready!(self.inner.poll(cx));
        if let ToSwarm::NotifyHandler {
            handler: NotifyHandler::One(id),
            event: HandlerEvent::AddressesChanged(addresses),
            ..
        } = &mut event
        {
            *addresses = self.advertised(
                self.connections
                    .get(id)
                    .copied()
                    .unwrap_or(Distance::Internet),
            );
        }
        Poll::Ready(event)
    }
}

#[cfg(test)]
mod tests {
    use libp2p::swarm::behaviour::ExternalAddrConfirmed;

    use ipfs_kit_base::Keypair;

    use super::*;

    #[test]
    fn a_peer_learns_the_addresses_that_it_can_dial() {
        let own = [
            "/ip4/127.0.0.1/tcp/1",
            "/ip4/10.0.0.1/tcp/1",
            "/ip4/11.18.0.1/tcp/1",
            "/dns4/node.example/tcp/1",
        ];
        let own = own.map(|text| text.parse::<Multiaddr>().unwrap());
        let circuit = format!("/ip4/10.0.0.9/tcp/1/p2p/{}/p2p-circuit", PeerId::random());

        for (remote, profile, hidden) in [
            ("/ip6/::1/tcp/2", Profile::Public, 0),
            ("/ip4/192.168.0.2/udp/2/quic-v1", Profile::Public, 1),
            ("/ip4/11.18.0.2/tcp/2", Profile::Local, 2),
            ("/dns4/master.example/tcp/2", Profile::Local, 1),
            ("/dnsaddr/bootstrap.example", Profile::Public, 2),
            (&circuit, Profile::Public, 2),
        ] {
            let config = identify::Config::new(String::new(), Keypair::generate_ed25519().public());
            let mut behaviour = Behaviour::new(config, profile);
            for addr in &own {
                behaviour.on_swarm_event(FromSwarm::ExternalAddrConfirmed(ExternalAddrConfirmed {
                    addr,
                }));
            }

            let advertised =
                behaviour.advertised(Distance::of_peer(&remote.parse().unwrap(), profile));
            assert_eq!(
                advertised,
                own[hidden..].iter().cloned().collect(),
                "{remote}"
            );
        }
    }
}
