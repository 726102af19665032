//! TCP and Unix listeners, and their sockets, which report blocked writes.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::atomic::Ordering::Relaxed,
    task::{Context, Poll},
    time::Duration,
};

use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
};
use tokio_util::either::Either;

use ipfs_kit_base::platform::SocketOwners;

use super::{Remote, table::Slot};

/// The listen backlog. The default is only 128, and a client that finds it full is delayed by a
/// second.
const BACKLOG: i32 = 4_096;
/// Shorter writes do not count as progress: HTTP/2 answers pings even from a client that reads no
/// response.
const PROGRESS_BYTES: usize = 512;

pub(super) type Stream = Either<TcpStream, UnixStream>;

/// A bound socket.
#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Listener::Tcp(listener)
    }
}

impl From<UnixListener> for Listener {
    fn from(listener: UnixListener) -> Self {
        Listener::Unix(listener)
    }
}

impl Listener {
    pub(super) fn raise_backlog(&self) {
        if let Listener::Tcp(listener) = self
            && let Err(error) = SockRef::from(listener).listen(BACKLOG)
        {
            debug!(%error, "failed to raise the listen backlog");
        }
    }
}

/// A listener that tells the account of each local client.
pub(super) struct Accepting {
    listener: Listener,
    /// Kept open, so that a lack of descriptors cannot lock the owner out.
    owners: Option<SocketOwners>,
}

impl Accepting {
    pub(super) fn new(listener: Listener) -> Self {
        let owners = match listener {
            Listener::Tcp(_) => SocketOwners::open().ok(),
            Listener::Unix(_) => None,
        };
        Accepting { listener, owners }
    }

    /// The account of a client on loopback.
    fn account(&mut self, stream: &TcpStream, client: SocketAddr) -> Option<u32> {
        if !client.ip().to_canonical().is_loopback() {
            return None;
        }

        let server = stream.local_addr().ok()?;
        let uid = self.owners.as_mut()?.find(client, server)?;
        // After a reset, the socket that was found may be a later one with the same port.
        stream.peer_addr().is_ok().then_some(uid)
    }

    pub(super) async fn accept(&mut self) -> io::Result<(Stream, Remote)> {
        match &self.listener {
            Listener::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                // Nagle's algorithm would delay the end of a response by a delayed ACK, 40 ms.
                let _ = stream.set_nodelay(true);
                let uid = self.account(&stream, address);
                Ok((Either::Left(stream), Remote::Tcp { address, uid }))
            }
            Listener::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let uid = stream.peer_cred().ok().map(|peer| peer.uid());
                Ok((Either::Right(stream), Remote::Unix { uid }))
            }
        }
    }
}

/// An accepted socket. It holds the slot, so that it also counts after an upgrade.
pub(super) struct Socket {
    stream: Stream,
    slot: Slot,
    /// Whether the socket is currently set to reset the connection on close.
    resets: bool,
}

impl Socket {
    pub(super) fn new(stream: Stream, slot: Slot) -> Socket {
        Socket {
            stream,
            slot,
            resets: false,
        }
    }

    /// Whether a TCP client begins with the preface of HTTP/2. It only peeks: if hyper gets the
    /// first bytes apart from the rest, as from hyper-util's detection, it doubles its buffer for
    /// the life of the connection.
    pub(super) async fn begins_http2(&self) -> io::Result<bool> {
        let mut method = [0; 4];
        if let Either::Left(stream) = &self.stream {
            stream.peek(&mut method).await?;
        }
        Ok(&method == b"PRI ")
    }

    /// Applies `reset_on_close` to the socket. Called before each write, so that the kernel resets
    /// the connection even if this process is killed.
    fn apply_reset(&mut self) {
        let wanted = self.slot.activity.reset_on_close.load(Relaxed);
        if std::mem::replace(&mut self.resets, wanted) != wanted
            && let Either::Left(stream) = &self.stream
        {
            let _ = SockRef::from(stream).set_linger(wanted.then_some(Duration::ZERO));
        }
    }

    /// Records a write's result in the connection's activity.
    fn report(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.slot
            .activity
            .write_blocked
            .store(written.is_pending(), Relaxed);
        if let Poll::Ready(Ok(PROGRESS_BYTES..)) = written {
            self.slot.activity.progress();
        }
        written
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // After a plain close the kernel would keep megabytes for a client that does not read.
        let activity = &self.slot.activity;
        activity
            .reset_on_close
            .fetch_or(activity.write_blocked.load(Relaxed), Relaxed);
        self.apply_reset();
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.apply_reset();
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.report(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.apply_reset();
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.report(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.apply_reset();
        if self.resets {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
