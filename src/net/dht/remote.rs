//! The DHT's [`Remote`] on this node's connections.

use std::{io, time::Duration};

use futures::{AsyncWriteExt, future::BoxFuture};
use tokio::sync::Semaphore;

use ipfs_kit_base::{Multiaddr, PeerId};

use super::{
    super::{
        HUB, NetError, PeerFilter, Stream, Streams,
        address::{self, Scope},
        peers::{AddressSource, Dialer},
    },
    kademlia::Remote,
    wire::{self, Message},
};

/// The time limit of an exchange with one request, including the dial.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time added to the limit for each message of an exchange.
const RECORD_TIMEOUT: Duration = Duration::from_millis(50);

/// The servers of one DHT, over raw streams.
pub(in super::super) struct SwarmRemote {
    /// The protocol's name.
    pub(in super::super) protocol: &'static str,
    /// The addresses that may be advertised in this DHT.
    pub(in super::super) scope: Scope,
    pub(in super::super) streams: Streams,
    dialer: Dialer,
    filter: PeerFilter,
    max_connections: u32,
    /// Bounds the memory of answers being read.
    pub(in super::super) read_permits: Semaphore,
}

impl Remote for SwarmRemote {
    fn exchange(
        &self,
        peer: PeerId,
        messages: Vec<Message>,
    ) -> BoxFuture<'_, Result<Message, NetError>> {
        let limit = REQUEST_TIMEOUT + RECORD_TIMEOUT * messages.len() as u32;
        let exchange = async move {
            let failed = |_| NetError::Closed { peer };
            let mut stream = self.streams.propose(peer, self.protocol, None).await?;

            // The address at which a saved or discovered server is reached is known only now.
            if self.is_outside(&peer) {
                return Err(NetError::Unsupported {
                    peer,
                    protocols: self.protocol.into(),
                });
            }

            if send(&mut stream, &messages).await.is_err() {
                // Requests are idempotent, so they can be repeated on a fully negotiated stream.
                (_, stream) = self.streams.open_on(peer, &[self.protocol], None).await?;
                send(&mut stream, &messages).await.map_err(failed)?;
            }

            let answer = wire::read(&mut stream, wire::MAX_ANSWER_BYTES, &self.read_permits)
                .await
                .map_err(failed)?;
            // The answer has arrived, so an error on close does not matter.
            let _ = stream.close().await;
            Ok(answer)
        };

        Box::pin(async move {
            match tokio::time::timeout(limit, exchange).await {
                Ok(result) => result,
                Err(_) => Err(NetError::Timeout {
                    what: "a DHT request",
                    limit,
                }),
            }
        })
    }

    fn connect(&self, peer: PeerId, addrs: Vec<Multiaddr>) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.dialer.dial_named(peer, addrs).await.is_ok() })
    }

    fn is_connected(&self, peer: &PeerId) -> bool {
        self.dialer.state.is_connected(peer)
    }

    fn learn(&self, peer: PeerId, addrs: Vec<Multiaddr>) {
        self.dialer
            .book
            .learn(peer, &self.admitted(addrs), AddressSource::ThirdParty);
    }

    fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        if self.is_outside(peer) {
            Vec::new()
        } else {
            self.admitted(self.dialer.book.addresses_of(peer))
        }
    }

    fn browser_addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        if self.is_outside(peer) {
            Vec::new()
        } else {
            self.admitted(self.dialer.book.browser_addresses_of(peer))
        }
    }

    fn own_addresses(&self) -> Vec<Multiaddr> {
        self.admitted(self.dialer.state.announce_addrs())
    }

    fn admitted(&self, mut addrs: Vec<Multiaddr>) -> Vec<Multiaddr> {
        addrs.retain(|address| self.scope.admits(address));
        addrs
    }

    fn connected(&self) -> Vec<PeerId> {
        let mut servers = self.dialer.state.speaking(self.protocol);
        servers.retain(|server| !self.is_outside(server));
        servers
    }

    fn hubs(&self) -> Vec<PeerId> {
        let mut hubs = self.streams.tagged(HUB);
        hubs.retain(|hub| self.dialer.state.speaks(hub, self.protocol));
        hubs
    }

    fn filter(&self) -> Option<&PeerFilter> {
        Some(&self.filter)
    }

    fn max_connections(&self) -> usize {
        self.max_connections as usize
    }
}

async fn send(stream: &mut Stream, messages: &[Message]) -> io::Result<()> {
    wire::write(stream, messages).await?;
    stream.confirm().await
}

impl SwarmRemote {
    pub(in super::super) fn new(
        protocol: &'static str,
        scope: Scope,
        streams: Streams,
        dialer: Dialer,
        filter: PeerFilter,
        max_connections: u32,
    ) -> Self {
        SwarmRemote {
            protocol,
            scope,
            streams,
            dialer,
            filter,
            max_connections,
            read_permits: wire::read_permits(),
        }
    }

    /// Whether this is the LAN DHT of a public node, and the peer is on the internet. Most peers
    /// there also speak the LAN protocol, for their own networks; they must neither learn nor
    /// supply private addresses. A cluster's masters are exempt.
    pub(super) fn is_outside(&self, peer: &PeerId) -> bool {
        self.scope == Scope::Local
            && self.dialer.state.is_far(peer)
            && !self.streams.tagged(HUB).contains(peer)
    }

    /// Whether this is the public DHT.
    pub(super) fn is_public(&self) -> bool {
        self.scope == address::Scope::Public
    }
}
