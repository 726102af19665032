//! The RPC server of every member: reads calls, verifies certificates and limits concurrency.

use std::{sync::Arc, time::Duration};

use tokio::sync::{Semaphore, mpsc};

use ipfs_kit_base::{Kind, PeerId, frame};
use ipfs_kit_net::{Class, Inbound, Stream};

use super::{
    Link, Response, RpcRequest, RpcResponse,
    rpc::{CLIENT_PROTOCOL, Call, CallWithLevel, MAX_CALL_BYTES, PROTOCOLS},
};
use crate::local::peer_limits::{PeerLimits, Permit};
use crate::model::{Certificate, ClusterError, refused};

/// Inbound streams that may wait to be served; more are reset.
const ACCEPT_BACKLOG: usize = 64;
/// Concurrent calls of members; more wait.
const MAX_CALLS: usize = 256;
/// The limit of concurrent long polls of one leecher; more are refused as busy.
const MAX_WAITS_PER_LEECHER: usize = 512;
/// The limit of concurrent long polls of all leechers together.
const MAX_WAITS: usize = 2_048;
/// The timeout for reading a call.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for writing a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for an outcome, in milliseconds.
pub const MAX_WAIT_MS: u32 = 20_000;

/// Limits of concurrent calls.
struct CallLimits {
    /// Calls of members.
    calls: Semaphore,
    /// Waits for outcomes, which take long and cost little.
    waits: Arc<PeerLimits>,
}

/// Serves calls until the node stops. Calls are accepted before the first poll, so a member answers
/// once it has joined.
pub fn run(link: Arc<Link>) -> impl Future<Output = ()> {
    let inbound = link
        .net
        .streams()
        .accept(PROTOCOLS, Class::Control, ACCEPT_BACKLOG);
    serve_all(link, inbound)
}

async fn serve_all(link: Arc<Link>, mut inbound: mpsc::Receiver<Inbound>) {
    let limits = Arc::new(CallLimits {
        calls: Semaphore::new(MAX_CALLS),
        waits: PeerLimits::new(MAX_WAITS_PER_LEECHER, MAX_WAITS),
    });
    let unauthenticated = PeerLimits::unauthenticated();

    while let Some(inbound) = inbound.recv().await {
        let peer = inbound.peer;
        // Dropping the stream resets it at the caller's end.
        let Some(permit) = unauthenticated.try_acquire(peer, link.is_member(&peer)) else {
            continue;
        };

        let own = link.clone();
        let limits = limits.clone();
        link.tasks.spawn("cluster call", async move {
            if let Err(e) = serve(&own, inbound, permit, &limits).await {
                debug!(%peer, "a call failed: {e}");
            }
        });
    }
}

/// Reads one call from a stream, and writes its response.
async fn serve(
    link: &Arc<Link>,
    inbound: Inbound,
    permit: Permit,
    limits: &CallLimits,
) -> Result<(), ClusterError> {
    let Inbound {
        peer,
        protocol,
        mut stream,
    } = inbound;
    let call = match protocol {
        CLIENT_PROTOCOL => read(&mut stream, peer)
            .await
            .map(|call| CallWithLevel { level: 0, call }),
        _ => read(&mut stream, peer).await,
    };

    let response = match call {
        Ok(CallWithLevel {
            level,
            call: Call { certificate, ask },
        }) => {
            link.metrics.called(ask.name());
            match (ask, certificate) {
                // A joining node stays unauthenticated and keeps its permit to the end.
                (RpcRequest::Join(request), _) => {
                    link.handler()?
                        .join(peer, level, request, &mut stream)
                        .await
                }
                (ask, Some(certificate)) => {
                    match certificate.verify_shown_by(peer, &link.cluster, link.clock.now_ms()) {
                        Ok(()) => {
                            answer_limited(limits, permit, link, &certificate, level, ask).await
                        }
                        Err(e) => {
                            link.note_bad_certificate(peer);
                            Err(e.into())
                        }
                    }
                }
                (_, None) => Err(refused(Kind::Denied, "the call carries no certificate")),
            }
        }
        // The call of a newer build gets an error that explains it, not a reset.
        Err(ClusterError::Frame(frame::FrameError::Cbor(e))) => {
            let message = format!(
                "{} failed to decode the call ({e}); if it runs an older ipfs-kit, upgrade it",
                link.peer
            );
            Err(ClusterError::Refused {
                kind: Kind::Invalid,
                message,
            })
        }
        Err(e) => return Err(e),
    };
    let response = response.unwrap_or_else(|e| RpcResponse::Error(e.to_wire()));

    let writing = async {
        frame::write(&mut stream, &response).await?;
        futures::AsyncWriteExt::close(&mut stream)
            .await
            .map_err(frame::FrameError::Io)
    };
    let written = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
    Ok(written.map_err(|_| ClusterError::Timeout {
        what: format!("{peer} to read the response"),
        limit: WRITE_TIMEOUT,
    })??)
}

/// Answers a member within [`CallLimits`]. While the call waits, it keeps the permit of an
/// unauthenticated stream.
async fn answer_limited(
    limits: &CallLimits,
    permit: Permit,
    link: &Arc<Link>,
    from: &Certificate,
    level: u32,
    request: RpcRequest,
) -> Response {
    if request.wait_ms().is_some() {
        let Some(_wait) = limits
            .waits
            .try_acquire(from.peer, link.is_member(&from.peer))
        else {
            return Err(too_many_calls());
        };
        drop(permit);
        return link.handler()?.answer(from, level, request).await;
    }

    let _call = limits
        .calls
        .acquire()
        .await
        .map_err(|_| ClusterError::Stopped)?;
    drop(permit);
    link.handler()?.answer(from, level, request).await
}

/// The error for a call that exceeds a concurrency limit.
pub(super) fn too_many_calls() -> ClusterError {
    refused(Kind::Busy, "too many concurrent calls; try again later")
}

/// Reads one frame of a call.
pub async fn read<T: serde::de::DeserializeOwned>(
    stream: &mut Stream,
    peer: PeerId,
) -> Result<T, ClusterError> {
    let frame = tokio::time::timeout(READ_TIMEOUT, frame::read(stream, MAX_CALL_BYTES)).await;
    let frame = frame.map_err(|_| ClusterError::Timeout {
        what: format!("a request from {peer}"),
        limit: READ_TIMEOUT,
    })??;
    frame.ok_or(ClusterError::Protocol {
        peer,
        why: "the stream ended early".into(),
    })
}

/// The timeout for a response of the leader, and for its read barrier, without the round trips.
pub fn status_limit(link: &Link) -> Duration {
    Duration::from_millis(link.timing.unwrap_or_default().election_min_ms.max(1_000))
}
