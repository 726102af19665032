//! The DHT's [`Remote`] on this node's connections.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{AsyncWriteExt, future::BoxFuture};
use tokio::sync::Semaphore;

use super::{
    super::{
        address::{self, Scope},
        error::NetError,
        peers::{AddressBook, AddressSource, SwarmState},
        streams::{Stream, Streams},
    },
    kademlia::Remote,
    wire::{self, Message},
};
use crate::base::{Multiaddr, PeerId, time};

/// The time limit of an exchange with one request, including the dial.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The further time for each record that comes before it.
const RECORD_TIMEOUT: Duration = Duration::from_millis(50);

/// The servers of one DHT, over raw streams.
pub(in super::super) struct SwarmRemote {
    /// The protocol's name.
    pub(in super::super) protocol: &'static str,
    /// Which addresses this DHT may name.
    pub(in super::super) scope: Scope,
    pub(in super::super) streams: Streams,
    pub(in super::super) book: Arc<AddressBook>,
    pub(in super::super) state: Arc<SwarmState>,
    /// Bounds the memory of answers being read.
    pub(in super::super) read_permits: Semaphore,
}

impl Remote for SwarmRemote {
    fn exchange(&self, peer: PeerId, messages: Vec<Message>) -> BoxFuture<'_, Result<Message, NetError>> {
        let limit = REQUEST_TIMEOUT + RECORD_TIMEOUT * messages.len() as u32;
        let exchange = async move {
            // Every request may be repeated.
            if let Some((stream, opened)) = self.streams.unpark(peer, self.protocol)
                && let Ok(answer) = self.ask(stream, opened, &messages).await
            {
                return Ok(answer);
            }
            let (_, stream) = self.streams.open_on(peer, &[self.protocol], None).await?;
            self.ask(stream, time::now(), &messages).await.map_err(|_| NetError::Closed { peer })
        };
        Box::pin(async move {
            match tokio::time::timeout(limit, exchange).await {
                Ok(done) => done,
                Err(_) => Err(NetError::Timeout { what: "a DHT request", limit }),
            }
        })
    }

    fn learn(&self, peer: PeerId, addrs: Vec<Multiaddr>) {
        self.book.learn(peer, &self.admitted(addrs), AddressSource::ThirdParty);
    }

    fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        self.admitted(self.book.addresses_of(peer))
    }

    fn own_addresses(&self) -> Vec<Multiaddr> {
        self.admitted(self.state.announce_addrs())
    }

    fn admitted(&self, mut addrs: Vec<Multiaddr>) -> Vec<Multiaddr> {
        addrs.retain(|address| self.scope.admits(address));
        addrs
    }

    fn connected(&self) -> Vec<PeerId> {
        self.state.speaking(self.protocol)
    }
}

impl SwarmRemote {
    pub(in super::super) fn new(
        protocol: &'static str,
        scope: Scope,
        streams: Streams,
        book: Arc<AddressBook>,
        state: Arc<SwarmState>,
    ) -> Self {
        SwarmRemote { protocol, scope, streams, book, state, read_permits: wire::read_permits() }
    }

    /// Sends messages, reads the answer to the last, and parks the stream.
    async fn ask(&self, mut stream: Stream, opened: Instant, messages: &[Message]) -> io::Result<Message> {
        for message in messages {
            wire::write(&mut stream, message).await?;
        }
        let answer = wire::read(&mut stream, wire::MAX_ANSWER_BYTES, &self.read_permits).await?;
        // With the answer here, an error on close does not matter.
        if messages.len() > 1 {
            // Some servers answer `ADD_PROVIDER` too, so further answers may follow.
            let _ = stream.close().await;
        } else if let Some(mut former) = stream.park(self.protocol, opened) {
            let _ = former.close().await;
        }
        Ok(answer)
    }

    /// Whether an address of the peer may be named in this DHT: else the peer is no server for others.
    pub(super) fn is_public(&self) -> bool {
        self.scope == address::Scope::Public
    }
}
