//! Bodies that report when they wait for the client. The socket does not show that under HTTP/2's
//! flow control.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::{
    Version,
    body::{Body as HttpBody, Frame, Incoming, SizeHint},
    header::CONTENT_LENGTH,
};

use ipfs_kit_base::heavy::Metered;

use super::activity::{Activity, InFlight, Stall};
use crate::{Body, Response};

/// A request's body. It counts as stalled while its next frame has not arrived.
pub(super) struct RequestBody {
    body: Incoming,
    activity: Arc<Activity>,
    stall: Option<Stall>,
}

impl RequestBody {
    pub(super) fn wrap(body: Incoming, activity: &Arc<Activity>) -> Body {
        if body.is_end_stream() {
            return Body::empty();
        }
        Body::new(RequestBody {
            body,
            activity: activity.clone(),
            stall: None,
        })
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if frame.is_ready() {
            self.stall = None;
        } else if self.stall.is_none() {
            self.stall = Some(Stall::begin(&self.activity));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A response's body. It counts as stalled from when it yields a frame until it is polled again.
pub(super) struct ResponseBody {
    body: Metered<Body, Option<Result<Frame<Bytes>, axum::Error>>>,
    stall: Option<Stall>,
    request: InFlight,
    /// An HTTP/1.0 stream ends with the connection, so only a reset tells the client that it is
    /// incomplete.
    ends_by_close: bool,
}

impl ResponseBody {
    pub(super) fn wrap(
        response: Response,
        version: Version,
        request: InFlight,
    ) -> Response<ResponseBody> {
        let ends_by_close = version <= Version::HTTP_10
            && response.body().size_hint().exact().is_none()
            && !response.headers().contains_key(CONTENT_LENGTH);

        response.map(|body| ResponseBody {
            body: Metered::new(body, Body::poll_frame),
            stall: Some(Stall::begin(&request.0)),
            request,
            ends_by_close,
        })
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.stall = None;
        let frame = Pin::new(&mut self.body).poll(cx);
        if frame.is_ready() {
            self.stall = Some(Stall::begin(&self.request.0));
        }

        if self.ends_by_close {
            let is_complete = match &frame {
                Poll::Ready(None) => true,
                Poll::Ready(Some(Ok(frame))) => frame.is_data() && self.is_end_stream(),
                _ => false,
            };
            self.request.0.reset_on_close.store(!is_complete, Relaxed);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.get().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.get().map(Body::size_hint).unwrap_or_default()
    }
}
