//! Counts the bytes of all streams: in total, by peer and by protocol. Encryption and framing are
//! not counted.

use std::{
    collections::HashMap,
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent, StreamMuxerExt};
use parking_lot::Mutex;

use ipfs_kit_base::PeerId;

/// Whenever the number of peers reaches a multiple of this, those without a connection are
/// forgotten.
const PRUNE_STEP: usize = 1024;
/// How many bytes in each direction are searched for a stream's protocol.
const NEGOTIATION_BYTES: usize = 256;

// Indexes of the two directions in `Counters`.
const RECEIVED: usize = 0;
const SENT: usize = 1;

type Counters = [AtomicU64; 2];

/// Selects the streams whose bytes are reported.
#[derive(Clone, Debug)]
pub enum Traffic {
    All,
    Peer(PeerId),
    Protocol(String),
}

/// The counters of a node.
#[derive(Default)]
pub struct Bandwidth {
    total: Counters,
    peers: Mutex<HashMap<PeerId, Arc<Counters>>>,
    /// Counters by protocol name. Bounded, because this node has proposed or accepted each name
    /// itself.
    protocols: Mutex<HashMap<Vec<u8>, Arc<Counters>>>,
}

impl Bandwidth {
    /// The bytes received and sent so far.
    pub fn bytes(&self, traffic: &Traffic) -> [u64; 2] {
        let read = |counters: &Counters| counters.each_ref().map(|counter| counter.load(Relaxed));
        match traffic {
            Traffic::All => read(&self.total),
            Traffic::Peer(peer) => self
                .peers
                .lock()
                .get(peer)
                .map_or([0; 2], |counters| read(counters)),
            Traffic::Protocol(name) => self
                .protocols
                .lock()
                .get(name.as_bytes())
                .map_or([0; 2], |counters| read(counters)),
        }
    }

    /// Counts the streams of a connection.
    pub(crate) fn count<M>(self: &Arc<Self>, peer: PeerId, muxer: M) -> CountedMuxer<M> {
        let mut peers = self.peers.lock();
        if peers.len().is_multiple_of(PRUNE_STEP) {
            peers.retain(|_, counters| Arc::strong_count(counters) > 1);
        }

        CountedMuxer {
            muxer,
            node: self.clone(),
            peer: peers.entry(peer).or_default().clone(),
        }
    }
}

pub(crate) struct CountedMuxer<M> {
    muxer: M,
    node: Arc<Bandwidth>,
    peer: Arc<Counters>,
}

impl<M> CountedMuxer<M> {
    fn stream<S>(&self, io: S) -> CountedStream<S> {
        CountedStream {
            io,
            node: self.node.clone(),
            peer: self.peer.clone(),
            protocol: Protocol::Negotiating(Box::default()),
        }
    }
}

impl<M: StreamMuxer<Substream: Unpin> + Unpin> StreamMuxer for CountedMuxer<M> {
    type Substream = CountedStream<M::Substream>;
    type Error = M::Error;

    fn poll_inbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, M::Error>> {
        self.muxer
            .poll_inbound_unpin(cx)
            .map_ok(|io| self.stream(io))
    }

    fn poll_outbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, M::Error>> {
        self.muxer
            .poll_outbound_unpin(cx)
            .map_ok(|io| self.stream(io))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), M::Error>> {
        self.muxer.poll_close_unpin(cx)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<StreamMuxerEvent, M::Error>> {
        self.muxer.poll_unpin(cx)
    }
}

/// The first bytes of a stream in each direction. libp2p does not tell a muxer the protocol, so it
/// is read from these.
#[derive(Default)]
struct Negotiation {
    heads: [Vec<u8>; 2],
    bytes: [u64; 2],
}

impl Negotiation {
    /// The lines of multistream-select after its header. Names are short, so a length is one byte.
    fn lines(&self, direction: usize) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.heads[direction][..];
        let next = move || {
            let (length, after) = rest.split_first()?;
            let (line, remaining) = after.split_at_checked(usize::from(*length))?;
            rest = remaining;
            line.strip_suffix(b"\n")
        };
        std::iter::from_fn(next).skip(1)
    }

    /// The protocol that one side has proposed and the other has repeated.
    fn agreed(&self) -> Option<&[u8]> {
        self.lines(SENT)
            .zip(self.lines(RECEIVED))
            .find_map(|(sent, received)| (sent == received).then_some(sent))
    }
}

enum Protocol {
    Negotiating(Box<Negotiation>),
    Agreed(Arc<Counters>),
}

pub(crate) struct CountedStream<S> {
    io: S,
    node: Arc<Bandwidth>,
    peer: Arc<Counters>,
    protocol: Protocol,
}

impl<S> CountedStream<S> {
    /// Counts the first `count` bytes of `data`.
    fn count_bytes<'a>(
        &mut self,
        direction: usize,
        count: usize,
        data: impl Iterator<Item = &'a u8>,
    ) -> Poll<io::Result<usize>> {
        self.node.total[direction].fetch_add(count as u64, Relaxed);
        self.peer[direction].fetch_add(count as u64, Relaxed);

        match &mut self.protocol {
            Protocol::Agreed(counters) => {
                counters[direction].fetch_add(count as u64, Relaxed);
            }
            Protocol::Negotiating(negotiation) => {
                let head = &mut negotiation.heads[direction];
                head.extend(data.take(count.min(NEGOTIATION_BYTES - head.len())));
                negotiation.bytes[direction] += count as u64;

                if let Some(name) = negotiation.agreed() {
                    let counters = self
                        .node
                        .protocols
                        .lock()
                        .entry(name.to_vec())
                        .or_default()
                        .clone();
                    for direction in [RECEIVED, SENT] {
                        counters[direction].fetch_add(negotiation.bytes[direction], Relaxed);
                    }
                    self.protocol = Protocol::Agreed(counters);
                }
            }
        }
        Poll::Ready(Ok(count))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        self.count_bytes(RECEIVED, count, buf.iter())
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.io).poll_write(cx, buf))?;
        self.count_bytes(SENT, count, buf.iter())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, bufs))?;
        self.count_bytes(SENT, count, bufs.iter().flat_map(|buf| buf.iter()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_of_a_stream_count_for_the_protocol_that_was_accepted() {
        let sent = b"\x13/multistream/1.0.0\n\x05/new\n\x05/old\nrequest";
        let received = b"\x13/multistream/1.0.0\n\x03na\n\x05/old\na long response";
        for piece in [1, 7, 100] {
            let node = Arc::<Bandwidth>::default();
            let peer = PeerId::random();
            let mut stream = node.count(peer, ()).stream(());

            for (direction, bytes) in [(SENT, &sent[..]), (RECEIVED, received)] {
                assert!(bytes.chunks(piece).all(|piece| {
                    stream
                        .count_bytes(direction, piece.len(), piece.iter())
                        .is_ready()
                }));
            }

            for traffic in [
                Traffic::All,
                Traffic::Peer(peer),
                Traffic::Protocol("/old".into()),
            ] {
                assert_eq!(
                    node.bytes(&traffic),
                    [received.len() as u64, sent.len() as u64],
                    "{traffic:?}"
                );
            }
            assert_eq!(node.protocols.lock().len(), 1);
        }
    }

    #[test]
    fn only_peers_without_a_connection_are_forgotten() {
        let node = Arc::<Bandwidth>::default();
        let connected = PeerId::random();
        let _connection = node.count(connected, ());
        (0..3 * PRUNE_STEP).for_each(|_| drop(node.count(PeerId::random(), ())));

        let peers = node.peers.lock();
        assert!(peers.len() <= PRUNE_STEP && peers.contains_key(&connected));
    }
}
