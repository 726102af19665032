//! Body wrappers for shutdown: the daemon waits for bodies that make progress, and ends endless
//! ones.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio_util::sync::CancellationToken;

use super::Serving;
use crate::http::{HttpError, monitor::BodySize, reply};

struct Watched {
    body: Body,
    serving: Arc<Serving>,
    size: Option<BodySize>,
}

/// Wraps a body so that each frame counts as progress in `serving`, and is added to `size`.
pub(super) fn watched(body: Body, serving: &Arc<Serving>, size: Option<BodySize>) -> Body {
    if body.is_end_stream() {
        body
    } else {
        Body::new(Watched {
            body,
            serving: serving.clone(),
            size,
        })
    }
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let (Some(size), Some(Ok(frame))) = (&mut self.size, &frame) {
            size.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
        }

        // Load first: all threads share the flag, and a store would invalidate their cache lines.
        if !self.serving.has_progressed.load(Relaxed) {
            self.serving.has_progressed.store(true, Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Ends the body when `end` is cancelled, with the reason in a trailer.
pub(super) fn until(body: Body, end: &CancellationToken) -> Body {
    // An endless route may also send a single reply, which needs no interruption.
    if body.size_hint().exact().is_some() {
        return body;
    }

    let frames = stream::unfold(Some((body, end.child_token())), |state| async move {
        let (mut body, end) = state?;
        match end.run_until_cancelled(body.frame()).await {
            Some(frame) => Some((frame?, Some((body, end)))),
            None => Some((
                reply::failed(HttpError::stopping(), true)
                    .await
                    .map_err(axum::Error::new),
                None,
            )),
        }
    });
    Body::new(StreamBody::new(frames))
}
