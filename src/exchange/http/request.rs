//! Single requests to a trustless gateway: whether it has a block, and the block, which is hashed
//! before it is used.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use hyper::{Method, Version, body::Body as _, header::TRANSFER_ENCODING};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{
    base::{Block, Cid, MAX_BLOCK_BYTES, PeerId, spawn_blocking, time},
    exchange::{
        inbound::{Hashed, ReceiveGuard, take_blocks},
        service::Inner,
    },
    routing::http::{Endpoint, Failure, RAW_BLOCK, has_type},
    web::{Body, Response},
};

/// For the head of a response, and between the pieces of its body. Gateways search for 30 s before
/// they answer 504.
const SILENCE: Duration = Duration::from_secs(35);
/// For a whole block, without the waits of this node's rate limits.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(300);
/// A body that pauses for longer no more keeps its block from being requested elsewhere.
const STEADY: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Have,
    DontHave,
    Delivered,
}

/// A permit of a limit that providers share, and from which the operator's gateways are exempt.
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

pub(super) async fn probe(inner: &Inner, source: &Endpoint, cid: Cid) -> Result<Answer, Failure> {
    let _permit = permit(inner, source, &inner.http.probes).await;
    let began = time::now();
    match timeout(
        SILENCE,
        inner.http.routing.block(source, Method::HEAD, &cid),
    )
    .await
    {
        Ok(response) => Ok(if response?.is_some() {
            Answer::Have
        } else {
            Answer::DontHave
        }),
        // It still searches for this block, which is no reason to end its other requests.
        Err(_)
            if inner
                .fetching()
                .client
                .has_answered_since(&source.id(), began) =>
        {
            Ok(Answer::DontHave)
        }
        Err(silent) => Err(silent.into()),
    }
}

pub(super) async fn download(
    inner: &Arc<Inner>,
    source: &Endpoint,
    cid: Cid,
) -> Result<Answer, Failure> {
    let permit = permit(inner, source, &inner.http.downloads).await;
    let Some(response) =
        timeout(SILENCE, inner.http.routing.block(source, Method::GET, &cid)).await??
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
    let hashed = hashed.map_err(|_| Failure::CUT_OFF)?.ok_or(mismatch)?;
    // In a task, because a request can be cancelled and storing must not be.
    let work = inner.clone();
    let storing = inner.tasks.spawn("http block", async move {
        take_blocks(&work, id, vec![hashed], at).await;
        drop((permit, arrival));
    });
    let _ = storing.await;
    Ok(Answer::Delivered)
}

/// What it means if the body of this response does not match the CID. Only wrong bytes that claim
/// to be a block lead to a ban: proxies send their notices in any type.
fn cause_of_mismatch(response: &Response) -> Failure {
    let ends_by_close = response.version() < Version::HTTP_2
        && response.body().size_hint().exact().is_none()
        && !response.headers().contains_key(TRANSFER_ENCODING);
    match has_type(response, "text/html") {
        true => Failure::WebPage,
        false if !has_type(response, RAW_BLOCK) => Failure::NO_BLOCK,
        false if ends_by_close => Failure::CUT_OFF,
        false => Failure::WrongBytes,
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
    let mut left = BLOCK_TIMEOUT;
    let mut arrival = None;
    loop {
        let began = time::now();
        let piece = match timeout(STEADY, pieces.next()).await {
            Ok(piece) => piece,
            Err(_) => {
                arrival = None;
                timeout(SILENCE, pieces.next()).await?
            }
        };
        left = left
            .checked_sub(began.elapsed())
            .ok_or(Failure::Malformed("too slow"))?;
        let Some(piece) = piece.transpose().map_err(|_| Failure::CUT_OFF)? else {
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
