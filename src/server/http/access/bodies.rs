//! Aborts a request body at the size limit, and request and response bodies when their token is
//! revoked or expires.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use axum::{body::Body, extract::Request, response::Response};
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Body as _;

use super::{refusal::Refusal, tokens::Token};
use crate::http::reply;

/// Counts the bytes of a body of unknown length.
pub(super) struct BodyMeter {
    read: AtomicU64,
    limit: u64,
}

impl BodyMeter {
    /// Refuses a body that is announced as too long; one of unknown length fails at the limit.
    pub(crate) fn attach(
        request: &mut Request,
        limit: Option<u64>,
    ) -> Result<Option<Arc<BodyMeter>>, Refusal> {
        let Some(limit) = limit else { return Ok(None) };
        if let Some(length) = request.body().size_hint().exact() {
            return if length > limit {
                Err(Refusal::TooLarge(limit))
            } else {
                Ok(None)
            };
        }

        let meter = Arc::new(BodyMeter {
            read: AtomicU64::new(0),
            limit,
        });

        let counter = meter.clone();
        let chunks = std::mem::take(request.body_mut())
            .into_data_stream()
            .map(move |chunk| {
                let chunk = chunk?;
                counter.read.fetch_add(chunk.len() as u64, Relaxed);
                counter.check().map(|()| chunk).map_err(axum::Error::new)
            });
        *request.body_mut() = Body::from_stream(chunks);
        Ok(Some(meter))
    }

    pub(super) fn check(&self) -> Result<(), Refusal> {
        if self.read.load(Relaxed) > self.limit {
            Err(Refusal::TooLarge(self.limit))
        } else {
            Ok(())
        }
    }
}

/// Makes an upload fail once `token` is no longer valid. [`until_revoked`] does not notice that
/// while the caller leaves the response unread.
pub(super) fn upload_until_revoked(request: &mut Request, token: Arc<Token>) {
    let chunks = std::mem::take(request.body_mut()).into_data_stream();
    let checked = move |chunk| {
        if token.is_valid() {
            chunk
        } else {
            Err(axum::Error::new(Refusal::InvalidToken))
        }
    };
    *request.body_mut() = Body::from_stream(chunks.map(checked));
}

/// Makes a streamed response fail when `token` is revoked or expires.
pub(super) fn until_revoked(response: Response, token: Arc<Token>, trailers: bool) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }

    response.map(|body| {
        let frames = stream::unfold(Some((body, token)), move |state| async move {
            let (mut body, token) = state?;
            let frame = tokio::select! {
                biased;
                frame = body.frame() => Some(frame?),
                () = token.ended() => None,
            };

            match frame.filter(|_| token.is_valid()) {
                Some(frame) => Some((frame.map_err(io::Error::other), Some((body, token)))),
                None => Some((
                    reply::failed(Refusal::InvalidToken.error(), trailers).await,
                    None,
                )),
            }
        });
        Body::new(StreamBody::new(frames))
    })
}
