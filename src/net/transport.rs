//! The transports: TCP, QUIC and WebSocket with DNS names, and circuits through relays. With a swarm key TCP only.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{AsyncRead, AsyncWrite};
use libp2p::{
    Transport,
    core::{
        Endpoint,
        muxing::StreamMuxerBox,
        transport::{Boxed, DialOpts, ListenerId, PortUse, TransportError, TransportEvent, timeout::TransportTimeout},
        upgrade::Version,
    },
    dns, quic, relay, tcp, websocket,
};

use super::{
    address,
    error::NetError,
    muxer::Yamux,
    options::{Connectivity, NetOptions},
    peers::AddressBook,
    security::{Security, Socket},
};
use crate::base::{Multiaddr, PeerId};

type Connections = Boxed<(PeerId, StreamMuxerBox)>;

/// Builds the transports, and the client of relays for a node that uses them.
pub(super) fn build(
    options: &NetOptions,
    connectivity: &Connectivity,
    book: Arc<AddressBook>,
) -> Result<(Connections, Option<relay::client::Behaviour>), NetError> {
    let security = Security::new(&options.keypair)?;
    let mut inner = match &connectivity.swarm_key {
        Some(key) => {
            let key = key.config();
            let tcp = move || tcp().and_then(move |socket, _| key.handshake(socket));
            named(|| Ok(encrypted(tcp(), &security)))?
        }
        None => {
            let direct = named(|| {
                let both = encrypted(tcp(), &security).or_transport(quic(options));
                Ok(both.map(|either, _| either.into_inner()).boxed())
            })?;
            // It takes names itself, which it needs for certificates.
            let websocket = websocket::Config::new(named(|| Ok(tcp().boxed()))?);
            let both = encrypted(websocket, &security).or_transport(direct);
            both.map(|either, _| either.into_inner()).boxed()
        }
    };
    let mut client = None;
    if connectivity.profile.is_public() {
        let (circuits, behaviour) = relay::client::new(options.keypair.public().to_peer_id());
        client = Some(behaviour);
        inner = encrypted(circuits, &security).or_transport(inner).map(|either, _| either.into_inner()).boxed();
    }
    let reuse_port = connectivity.profile.is_public();
    let filter = DialFilter { inner, book, reuse_port };
    Ok((TransportTimeout::new(filter, options.limits.dial_timeout).boxed(), client))
}

fn tcp() -> tcp::tokio::Transport {
    tcp::tokio::Transport::new(tcp::Config::default().nodelay(true))
}

fn quic(options: &NetOptions) -> Connections {
    let mut config = quic::Config::new(&options.keypair);
    config.max_concurrent_stream_limit = u32::try_from(options.limits.streams_per_connection).unwrap_or(u32::MAX);
    quic::tokio::Transport::new(config).map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer))).boxed()
}

/// Adds encryption and yamux to a transport of byte streams.
fn encrypted<T>(sockets: T, security: &Security) -> Connections
where
    T: Transport + Send + Unpin + 'static,
    T::Output: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    T::Error: Send + Sync + 'static,
    T::Dial: Send,
    T::ListenerUpgrade: Send,
{
    let sockets = sockets.map(|socket, _| Box::new(socket) as Socket);
    let upgraded = sockets.upgrade(Version::V1Lazy).authenticate(security.clone()).multiplex(Yamux);
    upgraded.map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer))).boxed()
}

/// Resolves DNS names for a transport. Without /etc/resolv.conf names in /etc/hosts still resolve.
fn named<O: 'static>(make: impl Fn() -> Result<Boxed<O>, NetError>) -> Result<Boxed<O>, NetError> {
    match dns::tokio::Transport::system(make()?) {
        Ok(transport) => Ok(transport.boxed()),
        Err(error) => {
            tracing::warn!(%error, "no resolver is configured; only names in /etc/hosts are found");
            Ok(without_resolver(make()?))
        }
    }
}

fn without_resolver<O: 'static>(transport: Boxed<O>) -> Boxed<O> {
    dns::tokio::Transport::custom(transport, dns::ResolverConfig::default(), dns::ResolverOpts::default()).boxed()
}

/// A transport that refuses to dial this node's own addresses, and those that the profile excludes.
struct DialFilter {
    inner: Connections,
    book: Arc<AddressBook>,
    /// Whether to dial public addresses from the listen port: the peer then sees the port at which a router lets others
    /// in.
    reuse_port: bool,
}

impl Transport for DialFilter {
    type Output = (PeerId, StreamMuxerBox);
    type Error = io::Error;
    type ListenerUpgrade = <Connections as Transport>::ListenerUpgrade;
    type Dial = <Connections as Transport>::Dial;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, mut opts: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let refused = |reason| Err(TransportError::Other(io::Error::new(io::ErrorKind::PermissionDenied, reason)));
        if opts.role == Endpoint::Dialer && self.book.is_own(&address) {
            return Err(TransportError::Other(io::Error::other("this node listens there itself")));
        }
        if self.book.filters.deny(&address) {
            return refused("an address filter excludes it; 'ipfs-kit swarm filters ls' lists them");
        }
        if !self.book.may_dial(&address) {
            let reason = "of addresses learnt from others only private ones are dialled; connect to it by its full address to allow it";
            return refused(reason);
        }
        // Only the AutoNAT server asks for a new port: it dials what a stranger names.
        if opts.port_use == PortUse::New && !address::is_public(&address) {
            return refused("AutoNAT tests public addresses only");
        }
        if opts.role == Endpoint::Dialer && !(self.reuse_port && address::is_public(&address)) {
            // Reusing the listen port would fail for a second connection to the same address.
            opts.port_use = PortUse::New;
        }
        self.book.dialled(&address);
        self.inner.dial(address, opts)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        loop {
            let event = ready!(Pin::new(&mut self.inner).poll(cx));
            match &event {
                // Dropping the event closes the connection before any handshake.
                TransportEvent::Incoming { send_back_addr, .. } if self.book.filters.deny(send_back_addr) => {}
                _ => return Poll::Ready(event),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Keypair;

    #[tokio::test]
    async fn hosts_file_names_resolve_without_a_configured_resolver() {
        let security = Security::new(&Keypair::generate_ed25519()).unwrap();
        let mut transport = without_resolver(encrypted(tcp(), &security));
        let dial = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
        let address = "/dns4/localhost/tcp/1".parse().unwrap();
        let error = transport.dial(address, dial).unwrap().await.map(drop).unwrap_err();
        // The name was resolved from /etc/hosts; the port is closed.
        assert!(format!("{error:?} {error}").to_lowercase().contains("refused"), "{error:?}");
    }
}
