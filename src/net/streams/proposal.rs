//! Optimistic protocol negotiation: a stream's first message follows its multistream-select
//! proposal at once, which saves a round trip.
//!
//! libp2p offers that only for all protocols of a swarm, and gossipsub would then assume that every
//! peer speaks it. So the handler asks for the pseudo-protocol [`RAW`], which [`RawStreams`]
//! confirms locally without sending a byte, and [`Streams::propose`] writes the real proposal.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent, StreamMuxerExt};

use ipfs_kit_base::PeerId;

use super::{Class, Stream, Streams, table::Pick};
use crate::NetError;

const RAW: &str = "/raw";
/// The proposal of [`RAW`]. A listener confirms a proposal by repeating it.
const RAW_PROPOSAL: &[u8] = b"\x13/multistream/1.0.0\n\x05/raw\n";

/// The bytes that propose a protocol, and that confirm it.
pub(crate) fn proposal(protocol: &str) -> Vec<u8> {
    let mut length = unsigned_varint::encode::usize_buffer();
    let length = unsigned_varint::encode::usize(protocol.len() + 1, &mut length);
    [
        b"\x13/multistream/1.0.0\n",
        length,
        protocol.as_bytes(),
        b"\n",
    ]
    .concat()
}

impl Streams {
    /// As [`Streams::open_on`] with one protocol, without waiting for the peer. The caller writes
    /// its first message, and then calls [`Stream::confirm`]. If either fails, it sends the message
    /// again on a stream from [`Streams::open`], which tells a refusal from a failure.
    ///
    /// A peer that refuses reads the message as another proposal: after its length it must not
    /// begin with `/`.
    pub async fn propose(
        &self,
        peer: PeerId,
        protocol: &'static str,
        class: Option<Class>,
    ) -> Result<Stream, NetError> {
        let (_, stream) = self.open_on(peer, &[RAW], class).await?;
        Ok(stream.proposing(protocol).await)
    }

    /// As [`Streams::propose`], but it never dials and tries once.
    pub async fn try_propose(
        &self,
        peer: PeerId,
        protocol: &'static str,
        class: Class,
    ) -> Option<Stream> {
        match self.pick(&peer, Some(class)) {
            Pick::Use(conn) if !conn.relayed => {
                let (_, stream) = self.open_at(peer, &conn, &[RAW], Some(class)).await.ok()?;
                Some(stream.proposing(protocol).await)
            }
            _ => None,
        }
    }
}

impl Stream {
    async fn proposing(mut self, protocol: &'static str) -> Stream {
        // After an error here `confirm` fails.
        let _ = self.io.write_all(&proposal(protocol)).await;
        self.proposed = Some(protocol);
        self
    }

    /// Waits until the peer has accepted the protocol of [`Streams::propose`]; returns at once if
    /// it already has.
    pub async fn confirm(&mut self) -> io::Result<()> {
        let Some(protocol) = self.proposed else {
            return Ok(());
        };

        self.io.flush().await?;
        // Byte by byte, because a refusal is shorter.
        for expected in proposal(protocol) {
            let mut byte = [0];
            self.io.read_exact(&mut byte).await?;
            if byte != [expected] {
                return Err(io::ErrorKind::Unsupported.into());
            }
        }

        self.proposed = None;
        Ok(())
    }
}

/// A muxer whose outbound streams answer the proposal of [`RAW`] themselves.
pub(crate) struct RawStreams<M>(pub(crate) M);

impl<M: StreamMuxer<Substream: Unpin> + Unpin> StreamMuxer for RawStreams<M> {
    type Substream = Substream<M::Substream>;
    type Error = M::Error;

    fn poll_inbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, M::Error>> {
        self.0.poll_inbound_unpin(cx).map_ok(|io| Substream {
            io,
            awaits_proposal: false,
            answer: &[],
        })
    }

    fn poll_outbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, M::Error>> {
        self.0.poll_outbound_unpin(cx).map_ok(|io| Substream {
            io,
            awaits_proposal: true,
            answer: &[],
        })
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), M::Error>> {
        self.0.poll_close_unpin(cx)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<StreamMuxerEvent, M::Error>> {
        self.0.poll_unpin(cx)
    }
}

/// A stream of [`RawStreams`].
pub(crate) struct Substream<S> {
    io: S,
    /// The stream is outbound, and its next write is its proposal.
    awaits_proposal: bool,
    /// The unread rest of the local confirmation.
    answer: &'static [u8],
}

impl<S: AsyncRead + Unpin> AsyncRead for Substream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if self.answer.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, out);
        }
        Pin::new(&mut self.answer).poll_read(cx, out)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Substream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if std::mem::take(&mut self.awaits_proposal) && bytes == RAW_PROPOSAL {
            self.answer = RAW_PROPOSAL;
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_close(cx)
    }
}
