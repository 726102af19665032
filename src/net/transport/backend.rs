//! The seam at which the simulation (`tests/simulation`) replaces the machine's sockets.

use std::{fmt::Debug, io, net::SocketAddr};

use futures::future::BoxFuture;
use libp2p::core::{muxing::StreamMuxerBox, transport::Boxed};

use ipfs_kit_base::PeerId;

/// A network in place of TCP, QUIC and WebSocket.
pub trait Backend: Debug + Send + Sync {
    /// The authenticated and multiplexed connections of the node `local`.
    fn transport(&self, local: PeerId) -> Boxed<(PeerId, StreamMuxerBox)>;

    /// Opens a TCP connection, and closes it again.
    fn probe(&self, socket: SocketAddr) -> BoxFuture<'static, io::Result<()>>;
}
