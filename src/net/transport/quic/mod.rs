//! libp2p's QUIC transport, on the quinn crate. libp2p's own wrapper of the crate cannot set the
//! buffers of its sockets, the order of ciphers, or any limit for one connection (ADR 24).
//!
//! A hole is punched by both peers dialling from their listen ports.

mod congestion;
mod endpoint;
mod handshake;
mod listener;
mod muxer;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::Pin,
    task::{Context, Poll, Waker},
};

use futures::{StreamExt, stream::SelectAll};
use libp2p::{
    Transport,
    core::transport::{DialOpts, ListenerId, PortUse, TransportError},
    multiaddr::Protocol,
};
use quinn::Endpoint;

use ipfs_kit_base::{Keypair, Multiaddr, PeerId};

pub(super) use self::handshake::Handshakes;
use self::{
    handshake::Handshake,
    listener::{Event, Events},
    muxer::Muxer,
};

struct Listener {
    id: ListenerId,
    address: SocketAddr,
    endpoint: Endpoint,
}

/// The QUIC transport.
pub(super) struct Quic {
    keypair: Keypair,
    handshakes: Handshakes,
    listeners: Vec<Listener>,
    events: SelectAll<Events>,
    /// Wakes the swarm when a listener is added.
    waker: Waker,
    /// Endpoints to dial from when no listener fits, by the unspecified address of their IP
    /// version.
    dialers: HashMap<IpAddr, Endpoint>,
}

impl Quic {
    pub(super) fn new(keypair: &Keypair, handshakes: Handshakes) -> Self {
        Quic {
            keypair: keypair.clone(),
            handshakes,
            listeners: Vec::new(),
            events: SelectAll::new(),
            waker: Waker::noop().clone(),
            dialers: HashMap::new(),
        }
    }

    /// The endpoint to dial from.
    fn endpoint(&mut self, remote: IpAddr, port: PortUse) -> io::Result<Endpoint> {
        let any = if remote.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        if port == PortUse::New {
            return endpoint::dialling(any);
        }

        let reaches = |own: IpAddr| {
            own == any
                || (own.is_ipv4() == remote.is_ipv4() && own.is_loopback() == remote.is_loopback())
        };
        let listening = self
            .listeners
            .iter()
            .find(|listener| reaches(listener.address.ip()))
            .map(|listener| &listener.endpoint);
        if let Some(endpoint) = listening.or(self.dialers.get(&any)) {
            return Ok(endpoint.clone());
        }

        Ok(self
            .dialers
            .entry(any)
            .or_insert(endpoint::dialling(any)?)
            .clone())
    }
}

fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip = match parts.next()? {
        Protocol::Ip4(ip) => ip.into(),
        Protocol::Ip6(ip) => ip.into(),
        _ => return None,
    };
    let (Protocol::Udp(port), Protocol::QuicV1) = (parts.next()?, parts.next()?) else {
        return None;
    };
    parts
        .all(|part| matches!(part, Protocol::P2p(_)))
        .then_some(SocketAddr::new(ip, port))
}

fn multiaddress(socket: SocketAddr) -> Multiaddr {
    Multiaddr::from(socket.ip())
        .with(Protocol::Udp(socket.port()))
        .with(Protocol::QuicV1)
}

impl Transport for Quic {
    type Output = (PeerId, Muxer);
    type Error = io::Error;
    type ListenerUpgrade = Handshake;
    type Dial = Handshake;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        let wanted =
            socket_address(&address).ok_or(TransportError::MultiaddrNotSupported(address))?;
        let (endpoint, own) = endpoint::listening(wanted, &self.keypair, self.handshakes.server())
            .map_err(TransportError::Other)?;

        let events = listener::events(id, own, endpoint.clone(), self.handshakes.clone());
        self.events.push(events.map_err(TransportError::Other)?);
        self.listeners.push(Listener {
            id,
            address: own,
            endpoint,
        });
        self.waker.wake_by_ref();
        Ok(())
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        let Some(index) = self.listeners.iter().position(|listener| listener.id == id) else {
            return false;
        };

        let listener = self.listeners.remove(index);
        listener.endpoint.close(0u32.into(), &[]);
        true
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Handshake, TransportError<io::Error>> {
        let remote = socket_address(&address)
            .filter(|remote| remote.port() != 0 && !remote.ip().is_unspecified());
        let remote = remote.ok_or(TransportError::MultiaddrNotSupported(address))?;
        let endpoint = self
            .endpoint(remote.ip(), options.port_use)
            .map_err(TransportError::Other)?;
        Ok(self.handshakes.dial(endpoint, remote))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Event> {
        if let Poll::Ready(Some(event)) = self.events.poll_next_unpin(cx) {
            if let Event::ListenerClosed { listener_id, .. } = &event {
                self.remove_listener(*listener_id);
            }
            return Poll::Ready(event);
        }

        self.waker.clone_from(cx.waker());
        Poll::Pending
    }
}
