//! Yamux with large frames, and receive windows for distant peers; libp2p's wrapper of the crate
//! can set neither.
//!
//! js-libp2p sends a frame as large as the window it is given, and the yamux crate ends a
//! connection over a frame of more than 1 MiB. [`SplitFrames`] cuts such frames up before the crate
//! reads them.

use std::{
    collections::VecDeque,
    io, iter,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use futures::{
    AsyncRead, AsyncWrite,
    future::{Ready, ok},
};
use libp2p::core::{
    UpgradeInfo,
    muxing::{StreamMuxer, StreamMuxerEvent},
    upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade},
};
use yamux::{Config, Connection, ConnectionError, DEFAULT_CREDIT, Mode, Stream};

use ipfs_kit_base::time;

use super::silence::Silence;

/// The stream limit of a connection.
const MAX_STREAMS: usize = 4032;
/// The total number of bytes by which the receive windows of a connection may grow.
const WINDOW_GROWTH: usize = 16 << 20;
/// Inbound streams that wait for the swarm; more are reset. A peer opens no more before it gets an
/// answer.
const MAX_WAITING: usize = 256;
/// The body of a frame that is sent: with its header it fills four TLS records, and takes one
/// system call.
const SENT_BODY: usize = (64 << 10) - HEADER_BYTES;
/// The largest body of a frame that the crate reads, in bytes.
const MAX_BODY: u32 = 1024 * 1024;

/// A header: version, type, two bytes of flags, stream, length.
const HEADER_BYTES: usize = 12;
/// The offset in a header of the low byte of the flags.
const FLAGS_OFFSET: usize = 3;
/// The offset in a header of the length.
const LENGTH_OFFSET: usize = 8;
/// The type of a data frame, the only frame with a body.
const DATA: u8 = 0;
/// SYN and ACK, which belong to the first piece of a frame; FIN and RST belong to the last.
const OPENING_FLAGS: u8 = 0b11;

/// The upgrade of an encrypted connection.
#[derive(Clone)]
pub(super) struct Yamux {
    /// Whether the connection leads through a relay; see [`Substream`].
    pub(super) relayed: bool,
}

impl UpgradeInfo for Yamux {
    type Info = &'static str;
    type InfoIter = iter::Once<&'static str>;

    fn protocol_info(&self) -> Self::InfoIter {
        iter::once("/yamux/1.0.0")
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> InboundConnectionUpgrade<C> for Yamux {
    type Output = Muxer<C>;
    type Error = io::Error;
    type Future = Ready<io::Result<Muxer<C>>>;

    fn upgrade_inbound(self, socket: C, _: &'static str) -> Self::Future {
        ok(Muxer::new(socket, Mode::Server, self.relayed))
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> OutboundConnectionUpgrade<C> for Yamux {
    type Output = Muxer<C>;
    type Error = io::Error;
    type Future = Ready<io::Result<Muxer<C>>>;

    fn upgrade_outbound(self, socket: C, _: &'static str) -> Self::Future {
        ok(Muxer::new(socket, Mode::Client, self.relayed))
    }
}

/// A Yamux connection. Only [`StreamMuxer::poll`] reads and writes; the swarm calls it before each
/// `poll_inbound`.
pub(super) struct Muxer<C> {
    connection: Connection<SplitFrames<C>>,
    inbound: VecDeque<Stream>,
    silence: Silence,
    relayed: bool,
}

impl<C: AsyncRead + AsyncWrite + Unpin> Muxer<C> {
    fn new(socket: C, mode: Mode, relayed: bool) -> Self {
        let mut config = Config::default();
        config
            .set_max_num_streams(MAX_STREAMS)
            .set_max_connection_receive_window(Some(
                MAX_STREAMS * DEFAULT_CREDIT as usize + WINDOW_GROWTH,
            ))
            .set_split_send_size(SENT_BODY);

        let socket = SplitFrames::new(socket);
        let silence = Silence::new(socket.received.clone());
        Muxer {
            connection: Connection::new(socket, config, mode),
            inbound: VecDeque::new(),
            silence,
            relayed,
        }
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> StreamMuxer for Muxer<C> {
    type Substream = Substream;
    type Error = ConnectionError;

    fn poll_inbound(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Result<Substream, ConnectionError>> {
        match self.inbound.pop_front() {
            Some(stream) => Poll::Ready(Ok(Substream {
                stream,
                relayed: self.relayed,
            })),
            None => Poll::Pending,
        }
    }

    fn poll_outbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Substream, ConnectionError>> {
        if self.silence.opening(time::timer_now()) {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the peer has stopped answering",
            )
            .into()));
        }

        self.connection
            .poll_new_outbound(cx)
            .map_ok(|stream| Substream {
                stream,
                relayed: self.relayed,
            })
    }

    fn poll_close(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), ConnectionError>> {
        self.connection.poll_close(cx)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<StreamMuxerEvent, ConnectionError>> {
        let stream =
            ready!(self.connection.poll_next_inbound(cx)).ok_or(ConnectionError::Closed)??;
        if self.inbound.len() < MAX_WAITING {
            self.inbound.push_back(stream);
        }

        // The socket may have more.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// A stream that, on a relayed connection, is closed when it is dropped, not reset. libp2p's hole
/// punching drops its stream after the last message, and go-libp2p discards a message that it has
/// not read by the time of a reset.
pub(super) struct Substream {
    stream: Stream,
    relayed: bool,
}

impl Drop for Substream {
    fn drop(&mut self) {
        if self.relayed {
            // Closing only queues a frame. With a full queue the stream is reset.
            let _ = Pin::new(&mut self.stream).poll_close(&mut Context::from_waker(Waker::noop()));
        }
    }
}

impl AsyncRead for Substream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(cx, out)
    }
}

impl AsyncWrite for Substream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

/// A connection whose inbound data frames have at most [`MAX_BODY`] bytes. It buffers headers only.
pub(super) struct SplitFrames<C> {
    socket: C,
    /// The header of the next frame, or of the rest of a large one.
    next_header: [u8; HEADER_BYTES],
    /// How many bytes of `next_header` have arrived.
    next_header_len: usize,
    /// The header of the current piece.
    header: io::Cursor<[u8; HEADER_BYTES]>,
    /// The unread bytes of the current piece's body.
    body: usize,
    /// Set whenever bytes arrive.
    received: Arc<AtomicBool>,
}

impl<C> SplitFrames<C> {
    fn new(socket: C) -> Self {
        let mut header = io::Cursor::default();
        header.set_position(HEADER_BYTES as u64);
        SplitFrames {
            socket,
            next_header: [0; HEADER_BYTES],
            next_header_len: 0,
            header,
            body: 0,
            received: Arc::default(),
        }
    }

    /// Starts the next piece from a complete `next_header`, which then describes the rest of a
    /// large frame.
    fn begin_piece(&mut self) {
        let next = &mut self.next_header;
        let mut piece = *next;
        let [_, kind, .., a, b, c, d] = piece;
        let length = if kind == DATA {
            u32::from_be_bytes([a, b, c, d])
        } else {
            0
        };

        if length > MAX_BODY {
            piece[FLAGS_OFFSET] &= OPENING_FLAGS;
            piece[LENGTH_OFFSET..].copy_from_slice(&MAX_BODY.to_be_bytes());
            next[FLAGS_OFFSET] &= !OPENING_FLAGS;
            next[LENGTH_OFFSET..].copy_from_slice(&(length - MAX_BODY).to_be_bytes());
        } else {
            self.next_header_len = 0;
        }

        self.header = io::Cursor::new(piece);
        self.body = length.min(MAX_BODY) as usize;
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for SplitFrames<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        while this.header.position() == HEADER_BYTES as u64 {
            let socket = Pin::new(&mut this.socket);
            if this.body > 0 {
                let limit = this.body.min(out.len());
                let count = ready!(socket.poll_read(cx, &mut out[..limit]))?;
                this.body -= count;
                this.received.store(true, Ordering::Relaxed);
                return Poll::Ready(Ok(count));
            } else if this.next_header_len == HEADER_BYTES {
                this.begin_piece();
                this.received.store(true, Ordering::Relaxed);
            } else {
                let missing = &mut this.next_header[this.next_header_len..];
                match ready!(socket.poll_read(cx, missing))? {
                    0 if this.next_header_len == 0 => return Poll::Ready(Ok(0)),
                    0 => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                    count => this.next_header_len += count,
                }
            }
        }

        Poll::Ready(io::Read::read(&mut this.header, out))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for SplitFrames<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

/// Reads any bytes as frames.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    let mut frames = SplitFrames::new(data);
    let mut out = Vec::new();
    let _ = futures::executor::block_on(futures::AsyncReadExt::read_to_end(&mut frames, &mut out));
    assert!(out.len() <= data.len() + data.len() / MAX_BODY as usize * HEADER_BYTES);
}

#[cfg(test)]
mod tests {
    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt, TryStreamExt, future::poll_fn, stream};
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    const ACK: u8 = 2;
    const FIN: u8 = 4;
    const RST: u8 = 8;

    fn frame(kind: u8, flags: u8, length: usize, body: &[u8]) -> Vec<u8> {
        [
            &[0, kind, 0, flags, 0, 0, 0, 7][..],
            &(length as u32).to_be_bytes(),
            body,
        ]
        .concat()
    }

    #[tokio::test]
    async fn a_dropped_stream_is_closed_on_a_relayed_connection_and_reset_on_others() {
        for (relayed, flag) in [(true, FIN), (false, RST)] {
            let (near, far) = tokio::io::duplex(1 << 16);
            let mut muxer = Muxer::new(near.compat(), Mode::Client, relayed);
            let mut far = far.compat();

            let mut stream = poll_fn(|cx| Pin::new(&mut muxer).poll_outbound(cx))
                .await
                .unwrap();
            stream.write_all(b"sync").await.unwrap();
            drop(stream);

            let last_flag = async {
                let mut header = [0; HEADER_BYTES];
                while header[3] & (FIN | RST) == 0 {
                    far.read_exact(&mut header).await.unwrap();
                    let body = if header[1] == DATA {
                        header[HEADER_BYTES - 1]
                    } else {
                        0
                    };
                    far.read_exact(&mut vec![0; body.into()]).await.unwrap();
                }
                header[3] & (FIN | RST)
            };
            tokio::select! {
                last = last_flag => assert_eq!(last, flag),
                ended = poll_fn(|cx| Pin::new(&mut muxer).poll(cx)) => panic!("{ended:?}"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_when_its_peer_is_silent_but_not_when_it_is_slow() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut muxer = Muxer::new(near.compat(), Mode::Client, false);
        let mut far = far.compat();
        let mut opens_streams = async || {
            tokio::time::advance(std::time::Duration::from_secs(10)).await;
            assert!(
                poll_fn(|cx| Pin::new(&mut muxer).poll(cx))
                    .now_or_never()
                    .is_none()
            );
            // A burst counts once.
            (0..8).all(|_| {
                matches!(
                    poll_fn(|cx| Pin::new(&mut muxer).poll_outbound(cx)).now_or_never(),
                    Some(Ok(_))
                )
            })
        };

        far.write_all(&frame(DATA, 0, 1000, &[])).await.unwrap();
        for _ in 0..10 {
            far.write_all(&[0]).await.unwrap();
            assert!(opens_streams().await);
        }

        for alive in [true, true, true, false] {
            assert_eq!(opens_streams().await, alive);
        }
    }

    #[tokio::test]
    async fn large_frames_are_split_and_others_pass_unchanged() {
        let data = |flags, body: &[u8]| frame(DATA, flags, body.len(), body);
        let max = MAX_BODY as usize;
        let body: Vec<u8> = (0..2 * max + 5).map(|at| (at % 251) as u8).collect();
        // The length of a window update is no body's.
        let others = [
            frame(1, 0, 8 * max, &[]),
            data(FIN, &[]),
            data(0, &body[..max]),
        ]
        .concat();
        let sent = [data(ACK | FIN, &body), others.clone()].concat();
        let pieces = [
            data(ACK, &body[..max]),
            data(0, &body[max..2 * max]),
            data(FIN, &body[2 * max..]),
            others,
        ];

        for packet in [11, sent.len()] {
            let socket = stream::iter(sent.chunks(packet).map(Ok)).into_async_read();
            let mut read = Vec::new();
            SplitFrames::new(socket)
                .read_to_end(&mut read)
                .await
                .unwrap();
            assert!(read == pieces.concat(), "in packets of {packet} bytes");
        }

        assert!(
            SplitFrames::new(&sent[..5])
                .read_to_end(&mut Vec::new())
                .await
                .is_err()
        );
    }
}
