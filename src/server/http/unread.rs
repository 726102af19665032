//! Reads the rest of a request's body that its handler has left, such as the last, empty chunk
//! after a form. Otherwise the connection is closed with unread bytes, which resets it, and the
//! client loses the end of the response.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::{body::Body, extract::Request, http::header::EXPECT};
use bytes::Bytes;
use futures::StreamExt;
use hyper::body::{Body as HttpBody, Frame, SizeHint};

use ipfs_kit_base::Tasks;

/// How long the rest of a body is read. A client whose upload is refused notices within this time.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

struct ReadToEnd {
    body: Body,
    /// Whether the client will send more. One that expects `100 Continue` sends nothing before the
    /// first read.
    is_open: bool,
    tasks: Tasks,
}

/// Makes one of `tasks` read the rest of the body when it is dropped.
pub(super) fn read_to_end(request: Request, tasks: &Tasks) -> Request {
    if request.body().is_end_stream() {
        return request;
    }

    let is_open = !request.headers().contains_key(EXPECT);
    request.map(|body| {
        Body::new(ReadToEnd {
            body,
            is_open,
            tasks: tasks.clone(),
        })
    })
}

impl HttpBody for ReadToEnd {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.is_open = !matches!(frame, Poll::Ready(None | Some(Err(_))));
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ReadToEnd {
    fn drop(&mut self) {
        if !self.is_open || self.body.is_end_stream() {
            return;
        }

        let mut rest = std::mem::take(&mut self.body).into_data_stream();
        self.tasks.spawn("rest of a request", async move {
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, async {
                while let Some(Ok(_)) = rest.next().await {}
            })
            .await;
        });
    }
}
