//! Resets the connection when a streamed response to an HTTP/1.0 client fails. Such a response ends with the
//! connection, so only a reset tells the client that it is incomplete.

use std::{
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use axum::{body::Body, http::Version, response::Response};
use futures::{StreamExt, stream};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Body as _;
use socket2::SockRef;
use tokio::net::TcpStream;

/// A duplicate of a connection's socket; `None` when no file descriptor was left.
#[derive(Clone)]
pub(super) struct Socket(Option<Arc<OwnedFd>>);

impl Socket {
    /// Prepares a new connection.
    pub(super) fn of(stream: &TcpStream) -> Self {
        // Nagle's algorithm would delay the end of a response by a delayed ACK, 40 ms.
        let _ = stream.set_nodelay(true);
        Socket(stream.as_fd().try_clone_to_owned().ok().map(Arc::new))
    }

    /// Sets whether closing the connection resets it, also when this process ends.
    fn reset_on_close(&self, reset: bool) {
        if let Some(socket) = &self.0 {
            let _ = SockRef::from(&**socket).set_linger(reset.then_some(Duration::ZERO));
        }
    }

    /// Resets the connection unless the whole response was sent.
    pub(super) fn reset_unless_whole(self, request: Version, response: Response) -> Response {
        if request > Version::HTTP_10 || response.body().size_hint().exact().is_some() {
            return response;
        }
        self.reset_on_close(true);
        response.map(|body| {
            let end = stream::poll_fn(move |_| {
                self.reset_on_close(false);
                Poll::Ready(None)
            });
            Body::new(StreamBody::new(BodyStream::new(body).chain(end)))
        })
    }
}
