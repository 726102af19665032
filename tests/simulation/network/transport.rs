//! Dialling and listening, as the transport of a member's swarm. Host number `n` has the address
//! 10.0.0.`n + 1`.

use std::{
    collections::VecDeque,
    future::{Ready, ready},
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::future::BoxFuture;
use libp2p::{
    Multiaddr, PeerId, Transport,
    core::{
        muxing::StreamMuxerBox,
        transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent},
    },
    multiaddr::Protocol,
};
use tokio::{sync::oneshot, time::sleep};

use ipfs_kit_net::Backend;

use super::{connection::Muxer, network};

const PORT: u16 = 4001;
/// The port from which connections seem to come.
const DIALLING_PORT: u16 = 50_000;
/// How often a dial sends its first packet again.
const DIAL_INTERVAL: Duration = Duration::from_secs(1);

type Connected = (PeerId, StreamMuxerBox);

/// The address at which a host listens.
pub fn address(host: usize) -> Multiaddr {
    address_with_port(host, PORT)
}

fn address_with_port(host: usize, port: u16) -> Multiaddr {
    let ip = [10, 0, 0, host as u8 + 1];
    Multiaddr::from(Protocol::Ip4(ip.into())).with(Protocol::Tcp(port))
}

fn host_at(socket: SocketAddr) -> Option<usize> {
    match socket.ip() {
        IpAddr::V4(ip) if socket.port() == PORT => usize::from(ip.octets()[3]).checked_sub(1),
        _ => None,
    }
}

pub(super) struct Listener {
    peer: PeerId,
    arrivals: VecDeque<Arrival>,
    waker: Option<Waker>,
}

struct Arrival {
    host: usize,
    peer: PeerId,
    muxer: Muxer,
    accepted: oneshot::Sender<()>,
}

/// The network interface of a host.
#[derive(Debug)]
pub struct Interface(pub usize);

impl Backend for Interface {
    fn transport(&self, peer: PeerId) -> Boxed<Connected> {
        let sockets = Sockets {
            host: self.0,
            peer,
            listener: None,
            has_reported_address: false,
        };
        sockets.boxed()
    }

    fn probe(&self, socket: SocketAddr) -> BoxFuture<'static, io::Result<()>> {
        let from = self.0;
        Box::pin(async move {
            let to = host_at(socket).ok_or(io::ErrorKind::ConnectionRefused)?;
            reach(from, to).await
        })
    }
}

/// Waits for one round trip, which takes as long as a cut lasts.
async fn round_trip(from: usize, to: usize) {
    loop {
        let time = network().round_trip(from, to);
        sleep(time.unwrap_or(DIAL_INTERVAL)).await;
        if time.is_some() && network().round_trip(from, to).is_some() {
            return;
        }
    }
}

/// TCP's handshake, which the machine answers even if the process is frozen.
async fn reach(from: usize, to: usize) -> io::Result<()> {
    round_trip(from, to).await;
    match network().hosts[to].listener {
        Some(_) => Ok(()),
        None => Err(io::ErrorKind::ConnectionRefused.into()),
    }
}

async fn dial(from: usize, peer: PeerId, to: usize) -> io::Result<Connected> {
    reach(from, to).await?;

    let (accepted, acceptance) = oneshot::channel();
    let (remote_peer, muxer) = {
        let mut network = network();
        let [near, far] = network.connect(from, to);
        let listener = network.hosts[to].listener.as_mut().unwrap();
        listener.arrivals.push_back(Arrival {
            host: from,
            peer,
            muxer: far,
            accepted,
        });
        listener.waker.take().into_iter().for_each(Waker::wake);
        (listener.peer, near)
    };

    // The handshake of the encryption needs the other process.
    acceptance.await.or(Err(io::ErrorKind::ConnectionReset))?;
    round_trip(from, to).await;
    Ok((remote_peer, StreamMuxerBox::new(muxer)))
}

struct Sockets {
    host: usize,
    peer: PeerId,
    listener: Option<ListenerId>,
    has_reported_address: bool,
}

impl Transport for Sockets {
    type Output = Connected;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<Connected>>;
    type Dial = BoxFuture<'static, io::Result<Connected>>;

    fn listen_on(
        &mut self,
        id: ListenerId,
        at: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        if at != address(self.host) {
            return Err(TransportError::MultiaddrNotSupported(at));
        }

        self.listener = Some(id);
        network().hosts[self.host].listener = Some(Listener {
            peer: self.peer,
            arrivals: VecDeque::new(),
            waker: None,
        });
        Ok(())
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(
        &mut self,
        to: Multiaddr,
        _: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let parts: Vec<_> = to.iter().collect();
        let ([Protocol::Ip4(ip), Protocol::Tcp(port)]
        | [Protocol::Ip4(ip), Protocol::Tcp(port), Protocol::P2p(_)]) = parts[..]
        else {
            return Err(TransportError::MultiaddrNotSupported(to.clone()));
        };

        match host_at((ip, port).into()) {
            Some(host) => Ok(Box::pin(dial(self.host, self.peer, host))),
            None => Err(TransportError::Other(
                io::ErrorKind::ConnectionRefused.into(),
            )),
        }
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        let Some(listener_id) = self.listener else {
            return Poll::Pending;
        };
        if !self.has_reported_address {
            self.has_reported_address = true;
            return Poll::Ready(TransportEvent::NewAddress {
                listener_id,
                listen_addr: address(self.host),
            });
        }

        let mut network = network();
        let listener = network.hosts[self.host].listener.as_mut().unwrap();
        let Some(arrival) = listener.arrivals.pop_front() else {
            listener.waker = Some(context.waker().clone());
            return Poll::Pending;
        };

        let _ = arrival.accepted.send(());
        Poll::Ready(TransportEvent::Incoming {
            listener_id,
            upgrade: ready(Ok((arrival.peer, StreamMuxerBox::new(arrival.muxer)))),
            local_addr: address(self.host),
            send_back_addr: address_with_port(arrival.host, DIALLING_PORT),
        })
    }
}
