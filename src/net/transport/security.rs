//! Encrypts connections: TLS, which this node proposes first for its faster cipher, or Noise.

use std::io;

use futures::{AsyncRead, AsyncWrite, future::BoxFuture};
use libp2p::{
    core::{
        UpgradeInfo,
        upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade},
    },
    noise, tls,
};

use ipfs_kit_base::{Keypair, PeerId};

use super::{
    super::NetError,
    tls_buffers::{HoldHeader, ReadAhead},
    tls_client::TlsClient,
};

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection of any transport, so that the protocols above it are compiled once.
pub(super) type Socket = Box<dyn Duplex>;
type Upgraded = BoxFuture<'static, io::Result<(PeerId, Socket)>>;

/// Both protocols, as one upgrade of a connection.
#[derive(Clone)]
pub(super) struct Security {
    noise: noise::Config,
    tls_server: tls::Config,
    tls_client: TlsClient,
}

impl Security {
    pub(super) fn new(keypair: &Keypair) -> Result<Self, NetError> {
        let setup = |reason: String| NetError::Setup { reason };
        Ok(Security {
            noise: noise::Config::new(keypair).map_err(|e| setup(e.to_string()))?,
            tls_server: tls::Config::new(keypair).map_err(|e| setup(e.to_string()))?,
            tls_client: TlsClient::new(keypair).map_err(|e| setup(e.to_string()))?,
        })
    }
}

impl UpgradeInfo for Security {
    type Info = &'static str;
    type InfoIter = std::iter::Chain<
        <tls::Config as UpgradeInfo>::InfoIter,
        <noise::Config as UpgradeInfo>::InfoIter,
    >;

    fn protocol_info(&self) -> Self::InfoIter {
        self.tls_server
            .protocol_info()
            .chain(self.noise.protocol_info())
    }
}

fn is_tls(name: &str) -> bool {
    name.starts_with("/tls/")
}

fn boxed((peer, io): (PeerId, impl Duplex + 'static)) -> (PeerId, Socket) {
    (peer, Box::new(io))
}

fn buffered((peer, io): (PeerId, impl Duplex + 'static)) -> (PeerId, Socket) {
    boxed((peer, HoldHeader::new(io)))
}

impl<C: Duplex + 'static> InboundConnectionUpgrade<C> for Security {
    type Output = (PeerId, Socket);
    type Error = io::Error;
    type Future = Upgraded;

    fn upgrade_inbound(self, socket: C, name: &'static str) -> Upgraded {
        Box::pin(async move {
            if is_tls(name) {
                let socket = ReadAhead::new(socket);
                self.tls_server
                    .upgrade_inbound(socket, name)
                    .await
                    .map(buffered)
                    .map_err(io::Error::other)
            } else {
                self.noise
                    .upgrade_inbound(socket, name)
                    .await
                    .map(boxed)
                    .map_err(io::Error::other)
            }
        })
    }
}

impl<C: Duplex + 'static> OutboundConnectionUpgrade<C> for Security {
    type Output = (PeerId, Socket);
    type Error = io::Error;
    type Future = Upgraded;

    fn upgrade_outbound(self, socket: C, name: &'static str) -> Upgraded {
        Box::pin(async move {
            if is_tls(name) {
                self.tls_client
                    .connect(ReadAhead::new(socket))
                    .await
                    .map(buffered)
            } else {
                self.noise
                    .upgrade_outbound(socket, name)
                    .await
                    .map(boxed)
                    .map_err(io::Error::other)
            }
        })
    }
}
