//! Single requests to a trustless gateway: [`probe`] asks whether it has a block, and [`download`]
//! fetches and verifies one.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use hyper::{Method, Version, body::Body as _, header::TRANSFER_ENCODING};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use ipfs_kit_base::{Block, Cid, MAX_BLOCK_BYTES, PeerId, spawn_blocking, time};
use ipfs_kit_web::{Body, Response};

use crate::{
    exchange::{
        inbound::{Hashed, ReceiveGuard, handle_blocks},
        service::Inner,
    },
    routing::http::{Endpoint, Failure, RAW_BLOCK, has_type},
};

/// Timeout for a response's headers, and between the pieces of its body. Gateways search for 30 s
/// before they answer 504.
const READ_TIMEOUT: Duration = Duration::from_secs(35);
/// Timeout for a whole block, not counting waits for this node's rate limits.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(300);
/// Once a body pauses for this long, its block may be requested elsewhere.
const STALL_TIMEOUT: Duration = Duration::from_millis(300);

/// The result of a successful request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Have,
    DontHave,
    Delivered,
}

/// Acquires a permit of a limit that all providers share. Configured gateways need none.
async fn permit(
    inner: &Inner,
    source: &Endpoint,
    limit: &Arc<Semaphore>,
) -> Option<OwnedSemaphorePermit> {
    if inner.http.routing.is_gateway(source) {
        None
    } else {
        limit.clone().acquire_owned().await.ok()
    }
}

/// Asks with a `HEAD` request whether the source has a block.
pub(super) async fn probe(inner: &Inner, source: &Endpoint, cid: Cid) -> Result<Answer, Failure> {
    let _permit = permit(inner, source, &inner.http.probes).await;
    let began = time::now();

    match timeout(
        READ_TIMEOUT,
        inner.http.routing.block(source, Method::HEAD, &cid),
    )
    .await
    {
        Ok(response) => Ok(if response?.is_some() {
            Answer::Have
        } else {
            Answer::DontHave
        }),
        // The source is alive and still searching for this block, so its other requests continue.
        Err(_)
            if inner
                .fetching()
                .client
                .has_answered_since(&source.id(), began) =>
        {
            Ok(Answer::DontHave)
        }
        Err(elapsed) => Err(elapsed.into()),
    }
}

/// Fetches a block with a `GET` request, verifies it and stores it.
pub(super) async fn download(
    inner: &Arc<Inner>,
    source: &Endpoint,
    cid: Cid,
) -> Result<Answer, Failure> {
    let permit = permit(inner, source, &inner.http.downloads).await;
    let Some(response) = timeout(
        READ_TIMEOUT,
        inner.http.routing.block(source, Method::GET, &cid),
    )
    .await??
    else {
        return Ok(Answer::DontHave);
    };

    let id = source.id();
    let mismatch = cause_of_mismatch(&response);
    let data = read(inner, id, response.into_body()).await?;

    let arrival = ReceiveGuard::begin(inner, id, data.len());
    let at = time::now();
    arrival.progress(data.len(), at);
    let hashed = spawn_blocking(move || Block::verify(cid, data).ok().map(Hashed::of)).await;
    let hashed = hashed.map_err(|_| Failure::TRUNCATED)?.ok_or(mismatch)?;

    // Store in a separate task: the request can be cancelled, but storing must finish.
    let work = inner.clone();
    let storing = inner.tasks.spawn("http block", async move {
        handle_blocks(&work, id, vec![hashed], at).await;
        drop((permit, arrival));
    });
    let _ = storing.await;
    Ok(Answer::Delivered)
}

/// The failure to report if this response's body does not match the CID. Only wrong bytes that
/// claim to be a block lead to a ban, because proxies send error pages with any content type.
fn cause_of_mismatch(response: &Response) -> Failure {
    let ends_by_close = response.version() < Version::HTTP_2
        && response.body().size_hint().exact().is_none()
        && !response.headers().contains_key(TRANSFER_ENCODING);

    if has_type(response, "text/html") {
        Failure::WebPage
    } else if !has_type(response, RAW_BLOCK) {
        Failure::NOT_A_BLOCK
    } else if ends_by_close {
        Failure::TRUNCATED
    } else {
        Failure::WrongBytes
    }
}

/// Reads a block within the node's download rates, and reports its progress to the client.
async fn read(inner: &Arc<Inner>, id: PeerId, body: Body) -> Result<Vec<u8>, Failure> {
    let length = body.size_hint().exact().map(|length| length as usize);
    if length > Some(MAX_BLOCK_BYTES) {
        return Err(Failure::TOO_LONG);
    }

    let mut pieces = body.into_data_stream();
    let mut data = Vec::with_capacity(length.unwrap_or(0));
    let mut rate = inner.net.streams().download_rate(id);
    let mut time_left = BLOCK_TIMEOUT;
    let mut arrival = None;
    loop {
        let began = time::now();
        let piece = match timeout(STALL_TIMEOUT, pieces.next()).await {
            Ok(piece) => piece,
            Err(_) => {
                arrival = None;
                timeout(READ_TIMEOUT, pieces.next()).await?
            }
        };

        time_left = time_left
            .checked_sub(began.elapsed())
            .ok_or(Failure::Malformed("too slow"))?;
        let Some(piece) = piece.transpose().map_err(|_| Failure::TRUNCATED)? else {
            return Ok(data);
        };
        if data.len() + piece.len() > MAX_BLOCK_BYTES {
            return Err(Failure::TOO_LONG);
        }

        let arrival = arrival.get_or_insert_with(|| {
            ReceiveGuard::begin(inner, id, length.unwrap_or(MAX_BLOCK_BYTES))
        });
        let mut rest = &piece[..];
        while !rest.is_empty() {
            let (passed, later) = rest.split_at(rate.download(rest.len()).await);
            data.extend_from_slice(passed);
            arrival.progress(data.len(), time::now());
            rest = later;
        }
    }
}
