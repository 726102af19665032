//! Buffers around TLS that save system calls in a transfer, and take no memory on an idle
//! connection.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{AsyncRead, AsyncWrite};

/// Bytes of one read from the socket in a transfer.
const READ_BYTES: usize = 64 << 10;
/// Writes up to this size wait for the next write or flush.
const HELD_BYTES: usize = 32;

/// A read buffer below TLS, which reads only 4 KiB at a time. Buffering starts when a read fills
/// the caller's buffer, and ends when the socket is empty.
pub(super) struct ReadAhead<C> {
    socket: C,
    /// Empty while reads go to the socket directly.
    buffer: Vec<u8>,
    unread: std::ops::Range<usize>,
}

impl<C> ReadAhead<C> {
    pub(super) fn new(socket: C) -> Self {
        ReadAhead {
            socket,
            buffer: Vec::new(),
            unread: 0..0,
        }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for ReadAhead<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let ReadAhead {
            socket,
            buffer,
            unread,
        } = self.get_mut();
        if buffer.is_empty() {
            let count = ready!(Pin::new(socket).poll_read(cx, out))?;
            if count == out.len() {
                *buffer = vec![0; READ_BYTES];
            }
            return Poll::Ready(Ok(count));
        }

        if unread.start == unread.end {
            let Poll::Ready(count) = Pin::new(socket).poll_read(cx, buffer)? else {
                *buffer = Vec::new();
                return Poll::Pending;
            };
            *unread = 0..count;
        }

        let count = io::Read::read(&mut &buffer[unread.clone()], out)?;
        unread.start += count;
        Poll::Ready(Ok(count))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for ReadAhead<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, parts)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

/// A write buffer above TLS, which sends each write by itself. Holds the header of a Yamux frame to
/// send it together with the body, without copying the body.
pub(super) struct HoldHeader<C> {
    tls: C,
    held: Vec<u8>,
}

impl<C: AsyncWrite + Unpin> HoldHeader<C> {
    pub(super) fn new(tls: C) -> Self {
        HoldHeader {
            tls,
            held: Vec::new(),
        }
    }

    /// Writes all held bytes, and returns how many of `more` went with them.
    fn poll_held(&mut self, cx: &mut Context<'_>, more: &[u8]) -> Poll<io::Result<usize>> {
        while !self.held.is_empty() {
            let parts = [IoSlice::new(&self.held), IoSlice::new(more)];
            let count = match ready!(Pin::new(&mut self.tls).poll_write_vectored(cx, &parts))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => count,
            };
            let held_written = self.held.drain(..count.min(self.held.len())).len();
            if count > held_written {
                return Poll::Ready(Ok(count - held_written));
            }
        }
        Poll::Ready(Ok(0))
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for HoldHeader<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tls).poll_read(cx, out)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for HoldHeader<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.held.len() + bytes.len() <= HELD_BYTES {
            self.held.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }

        match ready!(self.poll_held(cx, bytes))? {
            0 => Pin::new(&mut self.tls).poll_write(cx, bytes),
            count => Poll::Ready(Ok(count)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_held(cx, &[]))?;
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_held(cx, &[]))?;
        Pin::new(&mut self.tls).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    #[tokio::test]
    async fn bytes_pass_in_order_whatever_the_socket_takes_and_an_idle_connection_has_no_buffer() {
        let bytes: Vec<u8> = (0..300_000).map(|at| (at % 251) as u8).collect();
        for capacity in [5, 13, 5_000, 1 << 20] {
            let (near, far) = tokio::io::duplex(capacity);
            let mut writer = HoldHeader::new(near.compat());
            let mut reader = ReadAhead::new(far.compat());

            let writing = async {
                let mut rest = &bytes[..];
                let mut sizes = [12, 70_000, 12, 12, 3, 12, 40].into_iter().cycle();
                while let Some(piece) = rest.split_off(..sizes.next().unwrap()) {
                    writer.write_all(piece).await.unwrap();
                }
                writer.write_all(&rest[..rest.len() - 1]).await.unwrap();
                writer.write_all(&rest[rest.len() - 1..]).await.unwrap();
                writer.flush().await.unwrap();
            };
            let mut read = vec![0; bytes.len()];
            let reading = async {
                for piece in read.chunks_mut(4096) {
                    reader.read_exact(piece).await.unwrap();
                }
            };
            tokio::join!(writing, reading);

            assert!(read == bytes, "with a buffer of {capacity} bytes");
            assert!(reader.read(&mut [0; 4096]).now_or_never().is_none());
            assert_eq!(reader.buffer.capacity(), 0);
        }
    }
}
