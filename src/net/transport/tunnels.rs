//! The transport of tunnels: connections inside a stream to a third peer, which passes their bytes
//! on.
//!
//! Both ends dial; one of them takes the listener's part in the handshake. The connection is
//! encrypted from end to end.

use std::{
    collections::HashMap,
    future::{Ready, ready},
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use libp2p::{
    Transport,
    core::transport::{DialOpts, ListenerId, TransportError, TransportEvent},
};
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::Multiaddr;

use crate::streams::Stream;

/// The streams that are about to be dialled, by their address. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Tunnels {
    waiting: Arc<Mutex<HashMap<Multiaddr, Stream>>>,
}

impl Tunnels {
    fn waiting(&self) -> MutexGuard<'_, HashMap<Multiaddr, Stream>> {
        self.waiting.lock()
    }

    /// The next dial of `address` gets the stream.
    pub(crate) fn insert(&self, address: Multiaddr, stream: Stream) {
        self.waiting().insert(address, stream);
    }

    pub(crate) fn take(&self, address: &Multiaddr) -> Option<Stream> {
        self.waiting().remove(address)
    }
}

impl Transport for Tunnels {
    type Output = Stream;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<Stream>>;
    type Dial = Ready<io::Result<Stream>>;

    fn listen_on(
        &mut self,
        _: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        _: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        self.take(&address)
            .map(|stream| ready(Ok(stream)))
            .ok_or(TransportError::MultiaddrNotSupported(address))
    }

    fn poll(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Poll::Pending
    }
}
