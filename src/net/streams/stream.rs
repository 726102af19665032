//! A raw substream and its class.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::IpAddr,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{AsyncRead, AsyncWrite};

use ipfs_kit_base::PeerId;

use super::{
    rate::{Direction, StreamRate},
    shared::StreamGuard,
};

/// The stream class of a protocol: each class has its own connection between two peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// Small and urgent messages (Raft, cluster sessions), never queued behind bulk data.
    Control,
    /// Blocks and everything else.
    Bulk,
}

/// A raw substream with the traits of [`futures::io`]. Dropped without `close`, it is reset.
#[derive(Debug)]
pub struct Stream {
    pub(super) io: libp2p::Stream,
    pub(super) guard: StreamGuard,
    rate: Option<Box<StreamRate>>,
    /// A protocol that the peer has not yet confirmed.
    pub(super) proposed: Option<&'static str>,
}

impl Stream {
    pub(super) fn new(
        io: libp2p::Stream,
        guard: StreamGuard,
        rate: Option<Box<StreamRate>>,
    ) -> Self {
        Stream {
            io,
            guard,
            rate,
            proposed: None,
        }
    }

    /// Exempts the stream from the bandwidth limits.
    pub(crate) fn without_rate(self) -> Self {
        Stream { rate: None, ..self }
    }

    /// The peer's IP address, unless the connection runs through a relay or was dialled by a name.
    pub(crate) fn direct_ip(&self) -> Option<IpAddr> {
        self.guard.conn.ip.filter(|_| !self.guard.conn.relayed)
    }

    /// Lets the connection close as idle while this stream is open.
    pub(crate) fn ignore_for_keep_alive(&mut self) {
        self.io.ignore_for_keep_alive();
    }
}

impl Stream {
    /// Waits until the limits let bytes pass; returns how many at most.
    fn poll_rate(&mut self, direction: Direction, cx: &mut Context<'_>) -> Poll<usize> {
        self.rate.as_mut().map_or(Poll::Ready(usize::MAX), |rate| {
            rate.poll_ready(direction, cx)
        })
    }

    fn is_limited(&self, direction: Direction) -> bool {
        self.rate
            .as_ref()
            .is_some_and(|rate| rate.is_limited(direction))
    }

    fn count_bytes(
        &self,
        direction: Direction,
        result: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let (Some(rate), Poll::Ready(Ok(bytes))) = (&self.rate, &result) {
            rate.pass(direction, *bytes);
        }
        result
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let limit = ready!(self.poll_rate(Direction::Download, cx)).min(buf.len());
        let result = Pin::new(&mut self.io).poll_read(cx, &mut buf[..limit]);
        self.count_bytes(Direction::Download, result)
    }

    fn poll_read_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.is_limited(Direction::Download) {
            return Pin::new(&mut self.io).poll_read_vectored(cx, bufs);
        }
        match bufs.iter_mut().find(|buf| !buf.is_empty()) {
            Some(buf) => self.poll_read(cx, buf),
            None => Poll::Ready(Ok(0)),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let limit = ready!(self.poll_rate(Direction::Upload, cx)).min(buf.len());
        let result = Pin::new(&mut self.io).poll_write(cx, &buf[..limit]);
        self.count_bytes(Direction::Upload, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.is_limited(Direction::Upload) {
            return Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        }
        match bufs.iter().find(|buf| !buf.is_empty()) {
            Some(buf) => self.poll_write(cx, buf),
            None => Poll::Ready(Ok(0)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_close(cx)
    }
}

/// An accepted inbound stream.
#[derive(Debug)]
pub struct Inbound {
    /// The peer that opened it.
    pub peer: PeerId,
    /// The negotiated protocol.
    pub protocol: &'static str,
    /// The stream.
    pub stream: Stream,
}
