//! A QUIC connection as libp2p's `StreamMuxer`.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{
    AsyncRead, AsyncWrite, StreamExt,
    stream::{self, BoxStream},
};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use quinn::{Connection, ConnectionError, RecvStream, SendStream};

/// The stream limit until the peer has opened half as many: quinn takes memory for every stream
/// that it allows.
pub(super) const FIRST_STREAMS: u32 = 32;

type Streams = BoxStream<'static, Result<(SendStream, RecvStream), ConnectionError>>;

pub(in super::super) struct Muxer {
    pub(super) connection: Connection,
    inbound: Streams,
    outbound: Streams,
    /// The number of inbound streams so far.
    accepted: u32,
    max_streams: u32,
    /// Counts this connection as open until it is dropped.
    _counted: Arc<()>,
}

impl Muxer {
    pub(super) fn new(connection: Connection, max_streams: u32, counted: Arc<()>) -> Self {
        let inbound = stream::unfold(connection.clone(), |connection| async {
            Some((connection.accept_bi().await, connection))
        })
        .boxed();
        let outbound = stream::unfold(connection.clone(), |connection| async {
            Some((connection.open_bi().await, connection))
        })
        .boxed();
        Muxer {
            connection,
            inbound,
            outbound,
            accepted: 0,
            max_streams,
            _counted: counted,
        }
    }
}

fn poll_stream(
    streams: &mut Streams,
    cx: &mut Context<'_>,
) -> Poll<Result<Substream, ConnectionError>> {
    let (send, receive) =
        ready!(streams.poll_next_unpin(cx)).ok_or(ConnectionError::LocallyClosed)??;
    Poll::Ready(Ok(Substream { send, receive }))
}

impl StreamMuxer for Muxer {
    type Substream = Substream;
    type Error = ConnectionError;

    fn poll_inbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Substream, ConnectionError>> {
        let stream = ready!(poll_stream(&mut self.inbound, cx))?;
        self.accepted = self.accepted.saturating_add(1);
        if self.accepted == FIRST_STREAMS / 2 {
            self.connection
                .set_max_concurrent_bi_streams(self.max_streams.into());
        }
        Poll::Ready(Ok(stream))
    }

    fn poll_outbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Substream, ConnectionError>> {
        poll_stream(&mut self.outbound, cx)
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<(), ConnectionError>> {
        self.connection.close(0u32.into(), &[]);
        Poll::Ready(Ok(()))
    }

    /// quinn's own task drives the connection, and `poll_inbound` reports its end.
    fn poll(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Result<StreamMuxerEvent, ConnectionError>> {
        Poll::Pending
    }
}

/// Both directions of a stream.
pub(in super::super) struct Substream {
    send: SendStream,
    receive: RecvStream,
}

impl AsyncRead for Substream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.receive.poll_read(cx, out).map_err(io::Error::from)
    }
}

impl AsyncWrite for Substream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.send)
            .poll_write(cx, bytes)
            .map_err(io::Error::from)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Finishing fails only for a stream that is already closed.
        let _ = self.send.finish();
        Poll::Ready(Ok(()))
    }
}
