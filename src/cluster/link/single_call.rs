//! Sends one call on a stream of its own, and reads the response.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::timeout_at;

use ipfs_kit_base::{PeerId, cbor, frame, time};
use ipfs_kit_net::{Class, Net, NetError, Stream};

use super::rpc::{CLIENT_PROTOCOL, Call, CallWithLevel, MAX_ANSWER_BYTES, RpcResponse};
use crate::{model::ClusterError, state::FEATURE_LEVEL};

/// Opens a stream to a member and sends the call.
pub async fn send_call(net: &Net, peer: PeerId, call: &Call) -> Result<Stream, ClusterError> {
    let streams = net.streams();
    let protocols = &[call.ask.protocol()];
    let (_, mut stream) = match streams.open(peer, protocols, Class::Control).await {
        Err(NetError::Unsupported { .. }) => {
            // A daemon that is starting, or is no member, speaks no version.
            Box::pin(streams.open(peer, &[CLIENT_PROTOCOL], Class::Control)).await?;

            // It may have begun to speak all versions between the two attempts.
            match Box::pin(streams.open(peer, protocols, Class::Control)).await {
                Err(NetError::Unsupported { .. }) => return Err(ClusterError::Outdated { peer }),
                opened => opened?,
            }
        }
        opened => opened?,
    };

    let call = CallWithLevel {
        level: FEATURE_LEVEL,
        call,
    };
    frame::write(&mut stream, &call).await?;
    Ok(stream)
}

/// Calls a member and returns its response; [`RpcResponse::Error`] becomes an error. A response
/// that has begun within `limit` gets the time that its size needs on a slow link.
pub async fn call(
    net: &Net,
    peer: PeerId,
    call: &Call,
    limit: Duration,
) -> Result<RpcResponse, ClusterError> {
    Ok(timed_call(net, peer, call, limit).await?.0)
}

/// As [`call`], and also returns the time from the request to the start of the response.
pub(super) fn timed_call<'a>(
    net: &'a Net,
    peer: PeerId,
    call: &'a Call,
    limit: Duration,
) -> BoxFuture<'a, Result<(RpcResponse, Duration), ClusterError>> {
    Box::pin(async move {
        let deadline = time::timer_now() + limit;
        let timed_out = |limit| ClusterError::Timeout {
            what: format!("a response from {peer}"),
            limit,
        };

        let sending = timeout_at(deadline, send_call(net, peer, call));
        let mut stream = sending.await.map_err(|_| timed_out(limit))??;

        let sent = time::timer_now();
        let length = timeout_at(deadline, frame::read_length(&mut stream, MAX_ANSWER_BYTES));
        let bytes = length
            .await
            .map_err(|_| timed_out(limit))??
            .ok_or(NetError::Closed { peer })?;
        let took = time::timer_now().duration_since(sent);

        let transfer = frame::transfer_time(bytes);
        let body = timeout_at(deadline + transfer, frame::read_body(&mut stream, bytes));
        let body = body.await.map_err(|_| timed_out(limit + transfer))??;
        let response =
            cbor::from_slice(&body, MAX_ANSWER_BYTES).map_err(frame::FrameError::Cbor)?;
        Ok((into_result(response)?, took))
    })
}

/// Reads one response.
pub async fn read_answer(stream: &mut Stream, peer: PeerId) -> Result<RpcResponse, ClusterError> {
    into_result(
        frame::read(stream, MAX_ANSWER_BYTES)
            .await?
            .ok_or(NetError::Closed { peer })?,
    )
}

fn into_result(response: RpcResponse) -> Result<RpcResponse, ClusterError> {
    match response {
        RpcResponse::Error(e) => Err(e.into()),
        response => Ok(response),
    }
}
