//! Pipelined RPC (`/ipfs-kit/cluster/1.2.0`): the calls that every task needs share one stream to a
//! master.
//!
//! The caller shows its certificate once. Requests carry a number, and responses return in any
//! order. Masters without this protocol get a stream for each call, see
//! [`rpc`](crate::link::rpc).

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{AsyncReadExt, StreamExt, TryStreamExt, stream::FuturesUnordered};
use libp2p::swarm::ConnectionId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Kind, PeerId, frame};
use ipfs_kit_net::{Class, Inbound, Net, NetError, Stream};

use super::{Link, RpcRequest, RpcResponse, rpc::MAX_ANSWER_BYTES, server::too_many_calls};
use crate::local::peer_limits::{PeerLimits, Permit};
use crate::model::{Certificate, ClusterError, refused, spec::MAX_SPEC_BYTES};
use crate::state::FEATURE_LEVEL;

pub const PROTOCOL: &str = "/ipfs-kit/cluster/1.2.0";
/// The largest frame of a caller, in bytes.
pub const MAX_FRAME_BYTES: usize = MAX_SPEC_BYTES + 1024;
/// The capacity of the queues of outbound frames and of inbound streams.
const QUEUE_CAPACITY: usize = 256;
/// The limit of open streams of one leecher; more are reset.
const MAX_STREAMS_PER_LEECHER: usize = 8;
/// The limit of open streams of all leechers together.
const MAX_STREAMS: usize = 4_096;
/// The limit of concurrent calls of one leecher; more are refused as busy. Each task of a batch
/// counts as a call.
const MAX_CALLS_PER_LEECHER: usize = 2_048;
/// The limit of concurrent calls of all leechers together.
const MAX_CALLS: usize = 8_192;
/// The timeout of the first frame.
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// The caller closes a stream after this time without a request, which is longer than any call; the
/// master after twice that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The first frame.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opening {
    /// The highest feature level the caller's build supports.
    pub level: u32,
    pub certificate: Certificate,
}

/// Whether a request may be pipelined: these are frequent, and small in both directions.
pub(crate) fn carries(request: &RpcRequest) -> bool {
    matches!(
        request,
        RpcRequest::Submit(_) | RpcRequest::Outcome { .. } | RpcRequest::Batch(_)
    )
}

/// Receives the response, or `None` if the master lacks the protocol.
type Responder = oneshot::Sender<Option<RpcResponse>>;
type Queued = (RpcRequest, Responder);

/// A master, and the latest connection to it: after a restart it gets another stream.
type Route = (PeerId, Option<ConnectionId>);

/// The caller's side: the queues of the open streams.
#[derive(Default)]
pub(crate) struct Pipelines(Mutex<HashMap<Route, mpsc::Sender<Queued>>>);

impl Pipelines {
    /// Calls a master; `None` if it lacks the protocol.
    pub(crate) async fn call(
        &self,
        link: &Link,
        peer: PeerId,
        request: RpcRequest,
        limit: Duration,
    ) -> Result<Option<RpcResponse>, ClusterError> {
        let limit = link.timeout_for(peer, limit);
        let queue = self.queue(link, peer);
        let (responder, response) = oneshot::channel();
        let calling = async {
            queue.send((request, responder)).await.ok()?;
            response.await.ok()
        };

        match timeout(limit, calling).await {
            Ok(Some(Some(RpcResponse::Error(error)))) => Err(error.into()),
            Ok(Some(response)) => Ok(response),
            Ok(None) => Err(NetError::Closed { peer }.into()),
            Err(_) => {
                // The connection may be dead: later calls open another stream.
                self.0.lock().retain(|_, open| !open.same_channel(&queue));
                Err(ClusterError::Timeout {
                    what: format!("a response from {peer}"),
                    limit,
                })
            }
        }
    }

    /// The queue of the stream to `peer`. Opens a stream if there is none on the current route.
    fn queue(&self, link: &Link, peer: PeerId) -> mpsc::Sender<Queued> {
        let mut open = self.0.lock();
        let route = (peer, link.net.streams().latest(&peer, Class::Control));
        // A stream on a former route ends with its last call.
        open.retain(|known, queue| !queue.is_closed() && (known.0 != peer || *known == route));

        let start = || {
            let (queue, calls) = mpsc::channel(QUEUE_CAPACITY);
            let net = link.net.clone();
            let opening = Opening {
                level: FEATURE_LEVEL,
                certificate: link.certificate(),
            };
            link.tasks.spawn("pipelined calls", async move {
                if let Err(error) = drive(net, peer, opening, calls).await {
                    debug!(%peer, %error, "the stream of pipelined calls ended");
                }
            });
            queue
        };
        open.entry(route).or_insert_with(start).clone()
    }
}

/// Sends calls and delivers their responses, until the stream fails or is not used any more.
async fn drive(
    net: Net,
    peer: PeerId,
    opening: Opening,
    mut calls: mpsc::Receiver<Queued>,
) -> Result<(), ClusterError> {
    let mut stream = match net.streams().open(peer, &[PROTOCOL], Class::Control).await {
        Err(NetError::Unsupported { .. }) => {
            let declining = async {
                while let Some((_, responder)) = calls.recv().await {
                    let _ = responder.send(None);
                }
            };
            // Only for a while, since the master may be upgraded.
            let _ = timeout(IDLE_TIMEOUT, declining).await;
            return Ok(());
        }
        opened => opened?.1,
    };
    frame::write(&mut stream, &opening).await?;

    let (reader, mut writer) = stream.split();
    let waiting = Mutex::new(HashMap::<u64, Responder>::new());
    let mut next = 0u64;
    let calls = tokio_stream::StreamExt::timeout(ReceiverStream::new(calls), IDLE_TIMEOUT);
    let requests =
        tokio_stream::StreamExt::map_while(calls, Result::ok).map(|(request, responder)| {
            next += 1;
            waiting.lock().insert(next, responder);
            (next, request)
        });

    let receiving = frame::read_all(reader, MAX_ANSWER_BYTES).try_for_each(
        |(number, response): (u64, RpcResponse)| {
            if let Some(responder) = waiting.lock().remove(&number) {
                // The caller may have given up.
                let _ = responder.send(Some(response));
            }
            std::future::ready(Ok(()))
        },
    );

    tokio::select! {
        sent = frame::write_all(&mut writer, requests) => Ok(sent?),
        received = receiving => Ok(received?),
    }
}

/// Serves pipelined calls until the node stops.
pub async fn serve(link: Arc<Link>) {
    let mut inbound = link
        .net
        .streams()
        .accept(&[PROTOCOL], Class::Control, QUEUE_CAPACITY);
    let unauthenticated = PeerLimits::unauthenticated();
    let streams = PeerLimits::new(MAX_STREAMS_PER_LEECHER, MAX_STREAMS);
    let calls = PeerLimits::new(MAX_CALLS_PER_LEECHER, MAX_CALLS);

    while let Some(Inbound { peer, stream, .. }) = inbound.recv().await {
        // Dropping the stream resets it.
        let Some(permit) = unauthenticated.try_acquire(peer, link.is_member(&peer)) else {
            continue;
        };

        let own = link.clone();
        let streams = streams.clone();
        let calls = calls.clone();
        link.tasks.spawn("pipelined calls", async move {
            if let Err(error) = serve_stream(&own, peer, stream, permit, &streams, &calls).await {
                debug!(%peer, %error, "a stream of pipelined calls ended");
            }
        });
    }
}

async fn serve_stream(
    link: &Arc<Link>,
    peer: PeerId,
    mut stream: Stream,
    unauthenticated: Permit,
    streams: &Arc<PeerLimits>,
    calls: &Arc<PeerLimits>,
) -> Result<(), ClusterError> {
    let Ok(opening) = timeout(OPENING_TIMEOUT, frame::read(&mut stream, MAX_FRAME_BYTES)).await
    else {
        return Ok(());
    };
    let Some(Opening { level, certificate }) = opening? else {
        return Ok(());
    };

    if let Err(error) = certificate.verify_shown_by(peer, &link.cluster, link.clock.now_ms()) {
        // The error is sent as the response to the first request.
        let refusal = (
            1u64,
            RpcResponse::Error(ClusterError::from(error).to_wire()),
        );
        let refusing = async {
            frame::read_bytes(&mut stream, MAX_FRAME_BYTES).await?;
            frame::write(&mut stream, &refusal).await
        };
        return Ok(timeout(OPENING_TIMEOUT, refusing).await.unwrap_or(Ok(()))?);
    }

    let is_member = link.is_member(&peer);
    let from = &certificate;
    let Some(_stream) = streams.try_acquire(peer, is_member) else {
        return Ok(());
    };
    drop(unauthenticated);

    let answer = |(number, request): (u64, RpcRequest)| async move {
        link.metrics.called(request.name());
        let count = if let RpcRequest::Batch(batch) = &request {
            batch.count()
        } else {
            1
        };
        let permits: Option<Vec<Permit>> = (0..count)
            .map(|_| calls.try_acquire(peer, is_member))
            .collect();

        let response = match permits {
            _ if !carries(&request) => {
                Err(refused(Kind::Invalid, "this request cannot be pipelined"))
            }
            None => Err(too_many_calls()),
            Some(_call) => async { link.handler()?.answer(from, level, request).await }.await,
        };
        (
            number,
            response.unwrap_or_else(|error| RpcResponse::Error(error.to_wire())),
        )
    };

    let (reader, mut writer) = stream.split();
    let (respond, responses) = mpsc::channel(QUEUE_CAPACITY);
    let answering = async {
        let mut requests = std::pin::pin!(frame::read_all(reader, MAX_FRAME_BYTES));
        let mut running = FuturesUnordered::new();
        // The stream ends when the certificate expires. The caller then opens another with the
        // renewed one.
        while from.expires_ms.is_none_or(|end| link.clock.now_ms() < end) {
            tokio::select! {
                biased;
                Some(response) = running.next() => {
                    if respond.send_timeout(response, IDLE_TIMEOUT).await.is_err() {
                        break;
                    }
                }
                request = timeout(2 * IDLE_TIMEOUT, requests.next()) => match request {
                    Ok(Some(request)) => running.push(answer(request?)),
                    Ok(None) | Err(_) => break,
                },
            }
        }
        Ok(())
    };

    tokio::select! {
        biased;
        answered = answering => answered,
        sent = frame::write_all(&mut writer, ReceiverStream::new(responses)) => Ok(sent?),
    }
}
