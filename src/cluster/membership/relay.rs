//! The masters' relay (`/ipfs-kit/relay/1.0.0`), for members that cannot connect directly.
//!
//! Each of two members opens a stream that names the other. The master then copies bytes between
//! the streams, which carry an encrypted libp2p connection.

use std::{
    collections::HashMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, time::timeout};

use ipfs_kit_base::{PeerId, frame};
use ipfs_kit_net::{Class, Inbound, Stream};

use super::admission;
use crate::link::{Link, RpcResponse, rpc};
use crate::local::peer_limits::{PeerLimits, Permit};
use crate::model::{Certificate, ClusterError};

pub const PROTOCOL: &str = "/ipfs-kit/relay/1.0.0";
/// The largest [`Opening`], in bytes.
const MAX_OPENING_BYTES: usize = 4 * 1024;
/// Streams that wait to be served.
const ACCEPT_BACKLOG: usize = 64;
const MAX_STREAMS_PER_MEMBER: usize = 64;
/// The limit of relayed streams; a connection has two.
const MAX_STREAMS: usize = 1_024;
/// The timeout for the [`Opening`], and again for the other member's stream.
const OPENING_TIMEOUT: Duration = Duration::from_secs(8);
/// A connection is closed as idle if it carries less than this in an [`IDLE_CHECK_INTERVAL`]. Pings
/// and gossip would otherwise keep it open for ever.
const MIN_ACTIVE_BYTES: usize = 256 * 1024;
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(120);
const BUFFER_BYTES: usize = 64 * 1024;

/// The first frame of a stream; the response is an [`RpcResponse`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opening {
    pub certificate: Certificate,
    /// The other member.
    pub peer: PeerId,
    /// Whether the caller begins the handshake; the other member says the opposite.
    pub dials: bool,
}

/// Connects to `peer` through `master`, while the peer does the same.
pub async fn connect(
    link: &Link,
    master: PeerId,
    peer: PeerId,
    dials: bool,
) -> Result<(), ClusterError> {
    let opening = async {
        let (_, mut stream) = link
            .net
            .streams()
            .open(master, &[PROTOCOL], Class::Bulk)
            .await?;
        let opening = Opening {
            certificate: link.certificate(),
            peer,
            dials,
        };
        frame::write(&mut stream, &opening).await?;
        rpc::read_answer(&mut stream, master).await.map(|_| stream)
    };

    let limit = 2 * OPENING_TIMEOUT;
    let timed_out = |_| ClusterError::Timeout {
        what: format!("the relay of {master}"),
        limit,
    };
    let stream = timeout(limit, opening).await.map_err(timed_out)??;

    Ok(link
        .net
        .peers()
        .connect_through(master, peer, stream, dials)
        .await?)
}

/// One of the two streams of a relayed connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Endpoint {
    /// The member that opened the stream.
    from: PeerId,
    /// The other member.
    peer: PeerId,
    /// See [`Opening::dials`].
    dials: bool,
}

impl Endpoint {
    /// The endpoint that completes the connection.
    fn counterpart(self) -> Endpoint {
        Endpoint {
            from: self.peer,
            peer: self.from,
            dials: !self.dials,
        }
    }
}

/// Hands the second stream of a connection to the task of the first.
type Handover = oneshot::Sender<(Stream, Permit)>;

struct Relay {
    link: Arc<Link>,
    limits: Arc<PeerLimits>,
    /// The streams that wait for the other member's.
    waiting: Mutex<HashMap<Endpoint, Handover>>,
}

/// Serves streams until the membership ends.
pub async fn serve(link: Arc<Link>) {
    let mut inbound = link
        .net
        .streams()
        .accept(&[PROTOCOL], Class::Bulk, ACCEPT_BACKLOG);
    let limits = PeerLimits::new(MAX_STREAMS_PER_MEMBER, MAX_STREAMS);
    let relay = Arc::new(Relay {
        link: link.clone(),
        limits,
        waiting: Mutex::default(),
    });
    let unauthenticated = PeerLimits::unauthenticated();

    while let Some(Inbound { peer, stream, .. }) = inbound.recv().await {
        let Some(permit) = unauthenticated.try_acquire(peer, link.is_member(&peer)) else {
            continue;
        };
        let relay = relay.clone();
        link.tasks.spawn("relay", async move {
            if let Err(error) = relay.serve(peer, stream, permit).await {
                debug!(%peer, %error, "a relayed connection has failed");
            }
        });
    }
}

impl Relay {
    fn waiting(&self) -> MutexGuard<'_, HashMap<Endpoint, Handover>> {
        self.waiting.lock()
    }

    /// Reads a stream's [`Opening`], authenticates the member and acquires a permit.
    async fn admit(
        &self,
        from: PeerId,
        stream: &mut Stream,
    ) -> Result<(Endpoint, Permit), ClusterError> {
        let timed_out = |_| ClusterError::Timeout {
            what: format!("a request from {from}"),
            limit: OPENING_TIMEOUT,
        };
        let opening = timeout(OPENING_TIMEOUT, frame::read(stream, MAX_OPENING_BYTES))
            .await
            .map_err(timed_out)??;
        let Opening {
            certificate,
            peer,
            dials,
        } = opening.ok_or_else(|| rpc::unexpected(from))?;

        certificate.verify_shown_by(from, &self.link.cluster, self.link.clock.now_ms())?;
        admission::refuse_removed(&self.link, &certificate).await?;

        let permit = self
            .limits
            .try_acquire(from, false)
            .ok_or(ClusterError::Busy {
                what: "the master's relay is full",
            })?;
        Ok((Endpoint { from, peer, dials }, permit))
    }

    async fn serve(
        &self,
        from: PeerId,
        mut first: Stream,
        unauthenticated: Permit,
    ) -> Result<(), ClusterError> {
        let (endpoint, permit) = match self.admit(from, &mut first).await {
            Ok(admitted) => admitted,
            Err(error) => {
                frame::write(&mut first, &RpcResponse::Error(error.to_wire())).await?;
                first.close().await.map_err(frame::FrameError::Io)?;
                return Err(error);
            }
        };
        drop(unauthenticated);

        // The task of the stream that arrives first relays the connection.
        let (handover, second) = oneshot::channel();
        {
            let mut waiting = self.waiting();
            waiting.retain(|_, handover| !handover.is_closed());
            if let Some(other) = waiting.remove(&endpoint.counterpart()) {
                return other
                    .send((first, permit))
                    .map_err(|_| ClusterError::Stopped);
            }
            waiting.insert(endpoint, handover);
        }

        let peer = endpoint.peer;
        let Ok(Ok((mut second, _permit))) = timeout(OPENING_TIMEOUT, second).await else {
            return Err(ClusterError::Timeout {
                what: format!("a stream from {peer}"),
                limit: OPENING_TIMEOUT,
            });
        };
        for stream in [&mut first, &mut second] {
            frame::write(stream, &RpcResponse::Done).await?;
        }

        debug!(%from, %peer, "relaying a connection between two members");
        self.link.metrics.relayed(1);
        let ended = splice(first, second).await;
        self.link.metrics.relayed(-1);
        Ok(ended.map_err(frame::FrameError::Io)?)
    }
}

/// Copies bytes in both directions, until a stream ends or the connection is idle.
async fn splice<S: AsyncRead + AsyncWrite + Unpin>(first: S, second: S) -> io::Result<()> {
    let (first_in, first_out) = first.split();
    let (second_in, second_out) = second.split();

    let transferred = AtomicUsize::new(0);
    let idle = async {
        loop {
            tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
            if transferred.swap(0, Ordering::Relaxed) < MIN_ACTIVE_BYTES {
                return;
            }
        }
    };

    tokio::select! {
        () = idle => Ok(()),
        ended = copy(first_in, second_out, &transferred) => ended,
        ended = copy(second_in, first_out, &transferred) => ended,
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    transferred: &AtomicUsize,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let bytes = from.read(&mut buffer).await?;
        if bytes == 0 {
            return to.close().await;
        }
        to.write_all(&buffer[..bytes]).await?;
        to.flush().await?;
        transferred.fetch_add(bytes, Ordering::Relaxed);
        tokio::task::coop::consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_when_it_carries_little_more_than_pings() {
        let pipe = || tokio::io::duplex(2 * MIN_ACTIVE_BYTES);
        let (one, first) = pipe();
        let (other, second) = pipe();
        let mut one = one.compat();
        let mut other = other.compat();
        let mut relayed = std::pin::pin!(splice(first.compat(), second.compat()));

        for (bytes, goes_on) in [
            (MIN_ACTIVE_BYTES, true),
            (MIN_ACTIVE_BYTES, true),
            (MIN_ACTIVE_BYTES - 1, false),
        ] {
            one.write_all(&vec![7; bytes]).await.unwrap();
            let ended = timeout(IDLE_CHECK_INTERVAL + Duration::from_millis(1), &mut relayed).await;
            assert_eq!(ended.is_err(), goes_on, "{bytes} bytes");
            other.read_exact(&mut vec![0; bytes]).await.unwrap();
        }
    }
}
