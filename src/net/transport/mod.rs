//! The transports: TCP, QUIC and WebSocket with DNS names, circuits through relays, and tunnels.
//! With a swarm key, TCP is the only direct transport.

pub(super) mod backend;
pub(super) mod bandwidth;
pub(super) mod certificate;
mod dnsaddr;
pub(super) mod filters;
mod gate;
pub(super) mod hosts;
pub(super) mod muxer;
mod names;
mod quic;
mod security;
mod silence;
pub(super) mod swarm_key;
mod tls_buffers;
mod tls_client;
pub(super) mod tunnels;

use std::{sync::Arc, time::Duration};

use futures::{AsyncRead, AsyncWrite};
use libp2p::{
    Transport,
    core::{
        ConnectedPoint,
        muxing::{StreamMuxer, StreamMuxerBox},
        transport::{Boxed, map::Map, timeout::TransportTimeout},
        upgrade::Version,
    },
    relay,
    tcp::{self, tokio::TcpStream},
    websocket,
};

use ipfs_kit_base::PeerId;

use self::{
    bandwidth::Bandwidth,
    dnsaddr::Dnsaddr,
    gate::Gate,
    muxer::Yamux,
    names::named,
    quic::{Handshakes, Quic},
    security::{Security, Socket},
    tunnels::Tunnels,
};
use super::{NetError, NetOptions, peers::AddressBook, streams::RawStreams};

/// How long TCP data may stay unacknowledged; the same as QUIC's idle timeout.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A transport whose connections are authenticated and multiplexed.
pub(super) type Connections = Boxed<(PeerId, StreamMuxerBox)>;

/// Builds the transports, and the relay client for a node that uses relays.
pub(super) fn build(
    options: &NetOptions,
    book: Arc<AddressBook>,
    tunnels: Tunnels,
    bandwidth: &Arc<Bandwidth>,
) -> Result<(Connections, Option<relay::client::Behaviour>), NetError> {
    let connectivity = &options.connectivity;
    let security = Security::new(&options.keypair)?;
    let inner = match &connectivity.backend {
        Some(backend) => {
            let local = options.keypair.public().to_peer_id();
            let counters = bandwidth.clone();
            let count = move |(peer, muxer), _| counted(peer, muxer, &counters);
            backend.transport(local).map(count).boxed()
        }
        None => sockets(options, &security, &book, bandwidth)?,
    };

    let mut inner = Dnsaddr::new(inner).boxed();
    let mut client = None;
    if connectivity.profile.is_public() {
        let (circuits, behaviour) = relay::client::new(options.keypair.public().to_peer_id());
        client = Some(behaviour);
        inner = encrypted(circuits, &security, bandwidth)
            .or_transport(inner)
            .map(|either, _| either.into_inner())
            .boxed();
    }
    let inner = encrypted(tunnels, &security, bandwidth)
        .or_transport(inner)
        .map(|either, _| either.into_inner())
        .boxed();

    let gate = Gate::new(
        inner,
        book,
        connectivity.profile,
        options.limits.pending_connections,
    );
    Ok((
        TransportTimeout::new(gate, options.limits.dial_timeout).boxed(),
        client,
    ))
}

/// The transports that use the machine's sockets.
fn sockets(
    options: &NetOptions,
    security: &Security,
    book: &Arc<AddressBook>,
    bandwidth: &Arc<Bandwidth>,
) -> Result<Connections, NetError> {
    Ok(match &options.connectivity.swarm_key {
        Some(key) => {
            let key = key.config();
            let private = tcp().and_then(move |socket, _| key.handshake(socket));
            named(book, encrypted(private, security, bandwidth))
        }
        None => {
            let handshakes =
                Handshakes::new(&options.keypair, options.limits.streams_per_connection).map_err(
                    |error| NetError::Setup {
                        reason: error.to_string(),
                    },
                )?;
            let quic = Quic::new(&options.keypair, handshakes);
            let counters = bandwidth.clone();
            let quic = quic.map(move |(peer, muxer), _| counted(peer, muxer, &counters));
            let quic = quic.boxed();

            let direct = encrypted(tcp(), security, bandwidth).or_transport(quic);
            let direct = named(book, direct.map(|either, _| either.into_inner()).boxed());

            // WebSocket is layered above DNS, because it needs the name to check a certificate.
            let mut websocket = websocket::Config::new(named(book, tcp().boxed()));
            if let Some(certificate) = &options.connectivity.certificate {
                websocket.set_tls_config(certificate.config());
            }
            let both = encrypted(websocket, security, bandwidth).or_transport(direct);
            both.map(|either, _| either.into_inner()).boxed()
        }
    })
}

/// Adds what every connection has: raw streams, and the counting of its bytes.
fn counted<M>(peer: PeerId, muxer: M, bandwidth: &Arc<Bandwidth>) -> (PeerId, StreamMuxerBox)
where
    M: StreamMuxer + Send + Unpin + 'static,
    M::Substream: Send + Unpin + 'static,
    M::Error: Send + Sync + 'static,
{
    let muxer = RawStreams(bandwidth.count(peer, muxer));
    (peer, StreamMuxerBox::new(muxer))
}

fn tcp() -> Map<tcp::tokio::Transport, fn(TcpStream, ConnectedPoint) -> TcpStream> {
    tcp::tokio::Transport::new(tcp::Config::default().nodelay(true)).map(limit_retransmissions)
}

/// Makes the kernel end a connection after [`RETRANSMISSION_TIMEOUT`]. The kernel's default is a
/// quarter of an hour with doubling pauses, during which a peer with a new address, or after an
/// outage, would stay out of reach.
fn limit_retransmissions(socket: TcpStream, _: ConnectedPoint) -> TcpStream {
    if let Err(error) =
        ipfs_kit_base::platform::limit_retransmissions((&socket.0).into(), RETRANSMISSION_TIMEOUT)
    {
        debug!(%error, "failed to set the retransmission timeout of a connection");
    }
    socket
}

/// Adds encryption and yamux to a transport of byte streams.
fn encrypted<T>(sockets: T, security: &Security, bandwidth: &Arc<Bandwidth>) -> Connections
where
    T: Transport + Send + Unpin + 'static,
    T::Output: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    T::Error: Send + Sync + 'static,
    T::Dial: Send,
    T::ListenerUpgrade: Send,
{
    let sockets = sockets.map(|socket, _| Box::new(socket) as Socket);
    let upgraded = sockets
        .upgrade(Version::V1Lazy)
        .authenticate(security.clone())
        .multiplex_ext(|_, endpoint| Yamux {
            relayed: endpoint.is_relayed(),
        });

    let counters = bandwidth.clone();
    upgraded
        .map(move |(peer, muxer), _| counted(peer, muxer, &counters))
        .boxed()
}
