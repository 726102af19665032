//! The masters' relay (`/ipfs-kit/relay/1.0.0`), for members without a direct way to each other.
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

use super::admission;
use crate::base::{PeerId, frame};
use crate::cluster::link::{Link, RpcResponse, rpc};
use crate::cluster::local::peer_limits::{PeerLimits, Permit};
use crate::cluster::model::{Certificate, ClusterError};
use crate::net::{Class, Inbound, Stream};

pub const PROTOCOL: &str = "/ipfs-kit/relay/1.0.0";
/// The largest [`Opening`], in bytes.
const MAX_OPENING_BYTES: usize = 4 * 1024;
/// Streams that wait to be served.
const QUEUE: usize = 64;
/// Relayed streams of one member and of all; a connection has two.
const MAX_STREAMS: (usize, usize) = (64, 1_024);
/// Time limit for the [`Opening`], and again for the other member's stream.
const OPENING_TIMEOUT: Duration = Duration::from_secs(8);
/// A connection ends when it carries fewer bytes in this time. Pings and gossip would keep it open
/// for ever.
const IDLE: (usize, Duration) = (256 * 1024, Duration::from_secs(120));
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
pub(crate) async fn connect(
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
        frame::write(
            &mut stream,
            &Opening {
                certificate: link.certificate(),
                peer,
                dials,
            },
        )
        .await?;
        rpc::read_answer(&mut stream, master).await.map(|_| stream)
    };
    let limit = 2 * OPENING_TIMEOUT;
    let late = |_| ClusterError::Timeout {
        what: format!("the relay of {master}"),
        limit,
    };
    let stream = timeout(limit, opening).await.map_err(late)??;
    Ok(link
        .net
        .peers()
        .connect_through(master, peer, stream, dials)
        .await?)
}

/// A stream: its member, the other member, and [`Opening::dials`].
type End = (PeerId, PeerId, bool);
/// Hands the second stream of a connection to the task of the first.
type Handover = oneshot::Sender<(Stream, Permit)>;

struct Relay {
    link: Arc<Link>,
    limits: Arc<PeerLimits>,
    /// The streams that wait for the other member's.
    waiting: Mutex<HashMap<End, Handover>>,
}

/// Serves streams until the membership ends.
pub async fn serve(link: Arc<Link>) {
    let mut inbound = link.net.streams().accept(&[PROTOCOL], Class::Bulk, QUEUE);
    let limits = PeerLimits::new(MAX_STREAMS.0, MAX_STREAMS.1);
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
                tracing::debug!(%peer, %error, "a relayed connection has failed");
            }
        });
    }
}

impl Relay {
    fn waiting(&self) -> MutexGuard<'_, HashMap<End, Handover>> {
        self.waiting.lock()
    }

    async fn admit(
        &self,
        from: PeerId,
        stream: &mut Stream,
    ) -> Result<(End, Permit), ClusterError> {
        let late = |_| ClusterError::Timeout {
            what: format!("a call of {from}"),
            limit: OPENING_TIMEOUT,
        };
        let opening = timeout(OPENING_TIMEOUT, frame::read(stream, MAX_OPENING_BYTES))
            .await
            .map_err(late)??;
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
                what: "the master's relay",
            })?;
        Ok(((from, peer, dials), permit))
    }

    async fn serve(
        &self,
        from: PeerId,
        mut first: Stream,
        unauthenticated: Permit,
    ) -> Result<(), ClusterError> {
        let (end @ (_, peer, dials), permit) = match self.admit(from, &mut first).await {
            Ok(admitted) => admitted,
            Err(error) => {
                frame::write(&mut first, &RpcResponse::Error(error.to_wire())).await?;
                first.close().await.map_err(frame::FrameError::Io)?;
                return Err(error);
            }
        };
        drop(unauthenticated);
        let (handover, second) = oneshot::channel();
        {
            let mut waiting = self.waiting();
            waiting.retain(|_, handover| !handover.is_closed());
            if let Some(other) = waiting.remove(&(peer, from, !dials)) {
                return other
                    .send((first, permit))
                    .map_err(|_| ClusterError::Stopped);
            }
            waiting.insert(end, handover);
        }
        let Ok(Ok((mut second, _permit))) = timeout(OPENING_TIMEOUT, second).await else {
            return Err(ClusterError::Timeout {
                what: format!("a stream of {peer}"),
                limit: OPENING_TIMEOUT,
            });
        };
        for stream in [&mut first, &mut second] {
            frame::write(stream, &RpcResponse::Done).await?;
        }
        tracing::debug!(%from, %peer, "relaying a connection between two members");
        self.link.metrics.relayed(1);
        let ended = splice(first, second).await;
        self.link.metrics.relayed(-1);
        Ok(ended.map_err(frame::FrameError::Io)?)
    }
}

/// Copies bytes in both directions, until a stream ends or the connection is [`IDLE`].
async fn splice<S: AsyncRead + AsyncWrite + Unpin>(first: S, second: S) -> io::Result<()> {
    let (first_in, first_out) = first.split();
    let (second_in, second_out) = second.split();
    let passed = AtomicUsize::new(0);
    let idle = async {
        loop {
            tokio::time::sleep(IDLE.1).await;
            if passed.swap(0, Ordering::Relaxed) < IDLE.0 {
                return;
            }
        }
    };
    tokio::select! {
        () = idle => Ok(()),
        ended = copy(first_in, second_out, &passed) => ended,
        ended = copy(second_in, first_out, &passed) => ended,
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    passed: &AtomicUsize,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let bytes = from.read(&mut buffer).await?;
        if bytes == 0 {
            return to.close().await;
        }
        to.write_all(&buffer[..bytes]).await?;
        to.flush().await?;
        passed.fetch_add(bytes, Ordering::Relaxed);
        tokio::task::coop::consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_when_it_carries_little_more_than_pings() {
        let pipe = || tokio::io::duplex(2 * IDLE.0);
        let (one, first) = pipe();
        let (other, second) = pipe();
        let mut one = one.compat();
        let mut other = other.compat();
        let mut relayed = std::pin::pin!(splice(first.compat(), second.compat()));
        for (bytes, goes_on) in [(IDLE.0, true), (IDLE.0, true), (IDLE.0 - 1, false)] {
            one.write_all(&vec![7; bytes]).await.unwrap();
            let ended = timeout(IDLE.1 + Duration::from_millis(1), &mut relayed).await;
            assert_eq!(ended.is_err(), goes_on, "{bytes} bytes");
            other.read_exact(&mut vec![0; bytes]).await.unwrap();
        }
    }
}
