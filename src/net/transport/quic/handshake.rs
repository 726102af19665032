//! Runs QUIC handshakes with libp2p's certificates, and chooses the settings of each connection.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use futures_rustls::pki_types::CertificateDer;
use libp2p::tls;
use quinn::{
    ClientConfig, Connecting, Endpoint, Incoming, ServerConfig, TransportConfig, VarInt,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};

use ipfs_kit_base::{Keypair, PeerId};

use super::{
    congestion::CubicOrRenoFactory,
    muxer::{FIRST_STREAMS, Muxer},
};
use crate::transport::tls_client;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Inbound handshakes beyond which a peer must first prove its address: anybody can forge the
/// sender of a datagram.
pub(super) const MAX_UNVALIDATED: usize = 32;
/// Up to this many connections get a short idle timeout, which soon shows that a peer is gone. Its
/// keep-alives would be nearly all the work of an idle node with hundreds of peers.
const FEW_CONNECTIONS: usize = 32;
/// The keep-alive interval of the first [`FEW_CONNECTIONS`]. The idle timeout is twice as long.
const SHORT_KEEP_ALIVE_SECS: u32 = 5;
/// The keep-alive interval of further connections.
const LONG_KEEP_ALIVE_SECS: u32 = 15;

pub(super) type Handshake = BoxFuture<'static, io::Result<(PeerId, Muxer)>>;

/// The settings of a connection in either direction.
struct Settings {
    client: ClientConfig,
    server: Arc<ServerConfig>,
}

/// Starts the handshakes of one node.
#[derive(Clone)]
pub(in super::super) struct Handshakes(Arc<Shared>);

struct Shared {
    /// The settings while few connections are open.
    few: Settings,
    /// The settings beyond [`FEW_CONNECTIONS`].
    many: Settings,
    max_streams: u32,
    /// Each connection holds a reference.
    open: Arc<()>,
    /// Each inbound handshake holds a reference.
    inbound: Arc<()>,
}

fn transport(max_streams: u32, keep_alive_s: u32) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    config
        .congestion_controller_factory(Arc::new(CubicOrRenoFactory))
        .max_concurrent_bidi_streams(max_streams.min(FIRST_STREAMS).into())
        .max_concurrent_uni_streams(0u32.into())
        .datagram_receive_buffer_size(None)
        .allow_spin(false)
        // One stream that is not read leaves receive window for the others.
        .stream_receive_window(10_000_000u32.into())
        .receive_window(15_000_000u32.into())
        .keep_alive_interval(Some(Duration::from_secs(keep_alive_s.into())))
        .max_idle_timeout(Some(VarInt::from_u32(2_000 * keep_alive_s).into()));
    config.into()
}

impl Handshakes {
    /// A peer may have `max_streams` streams open on one connection.
    pub(in super::super) fn new(keypair: &Keypair, max_streams: usize) -> io::Result<Self> {
        let max_streams = u32::try_from(max_streams).unwrap_or(u32::MAX);
        let client =
            QuicClientConfig::try_from(tls_client::config(keypair)?).map_err(io::Error::other)?;
        let mut server = tls::make_server_config(keypair).map_err(io::Error::other)?;
        server.send_tls13_tickets = 0;
        let server = QuicServerConfig::try_from(server).map_err(io::Error::other)?;

        // Both settings share the key of retry tokens.
        let client = ClientConfig::new(Arc::new(client));
        let mut server = ServerConfig::with_crypto(Arc::new(server));
        // The swarm's filters and limits know a connection by its first address.
        server.migration(false).validation_token.sent(0);
        // The limit of handshakes that wait for the swarm; more packets are dropped.
        server
            .max_incoming(1024)
            .incoming_buffer_size_total(4 << 20);

        let settings = |keep_alive_s| {
            let mut client = client.clone();
            let mut server = server.clone();
            server.transport = transport(max_streams, keep_alive_s);
            client.transport_config(server.transport.clone());
            Settings {
                client,
                server: server.into(),
            }
        };
        Ok(Handshakes(Arc::new(Shared {
            few: settings(SHORT_KEEP_ALIVE_SECS),
            many: settings(LONG_KEEP_ALIVE_SECS),
            max_streams,
            open: Arc::default(),
            inbound: Arc::default(),
        })))
    }

    pub(super) fn server(&self) -> ServerConfig {
        ServerConfig::clone(&self.0.few.server)
    }

    fn settings(&self) -> &Settings {
        if Arc::strong_count(&self.0.open) <= FEW_CONNECTIONS {
            &self.0.few
        } else {
            &self.0.many
        }
    }

    pub(super) fn dial(&self, endpoint: Endpoint, remote: SocketAddr) -> Handshake {
        let this = self.clone();
        Box::pin(async move {
            // With an address in the name's place no SNI is sent, as the specification demands.
            let connecting = endpoint.connect_with(
                this.settings().client.clone(),
                remote,
                &remote.ip().to_string(),
            );
            this.finish(connecting.map_err(io::Error::other)?).await
        })
    }

    /// Starts an inbound handshake; `None` if the peer is asked to prove its address first. A
    /// handshake that the swarm drops unpolled costs no key exchange.
    pub(super) fn accept(&self, incoming: Incoming) -> Option<Handshake> {
        if Arc::strong_count(&self.0.inbound) > MAX_UNVALIDATED
            && !incoming.remote_address_validated()
        {
            let _ = incoming.retry();
            return None;
        }

        let this = self.clone();
        let counted = self.0.inbound.clone();
        Some(Box::pin(async move {
            let _counted = counted;
            this.finish(incoming.accept_with(this.settings().server.clone())?)
                .await
        }))
    }

    async fn finish(&self, connecting: Connecting) -> io::Result<(PeerId, Muxer)> {
        let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the QUIC handshake timed out");
        let connection = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting)
            .await
            .map_err(timed_out)??;

        let certificates = connection
            .peer_identity()
            .and_then(|certificates| certificates.downcast::<Vec<CertificateDer>>().ok());
        let peer = tls_client::peer(certificates.as_deref().map(Vec::as_slice))?;
        Ok((
            peer,
            Muxer::new(connection, self.0.max_streams, self.0.open.clone()),
        ))
    }
}
