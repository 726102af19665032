//! Carries the requests of object_store over the node's HTTP client, with a limit on silence.

use std::{
    fmt,
    pin::pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{body::Frame, header::CONTENT_LENGTH};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use tokio::sync::Notify;

use crate::web::{Body, Client, WebError};

/// How long a server may neither take nor send a byte.
const SILENCE: Duration = Duration::from_secs(20);
/// The longest body of an error.
const MAX_ERROR_BYTES: usize = 64 << 10;
/// The longest body of any other response.
pub(super) const MAX_BODY_BYTES: usize = 1 << 30;

#[derive(Clone)]
pub(super) struct Transport {
    pub client: Client,
    pub requests: Arc<AtomicU64>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &object_store::ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if !request.method().is_safe() {
            let bytes = request.body().content_length();
            request.headers_mut().insert(CONTENT_LENGTH, bytes.into());
        }
        let progress = Arc::new(Notify::new());
        let sent = progress.clone();
        let watch = move |frame| {
            sent.notify_one();
            frame
        };
        let mut sending = pin!(self.client.send(request.map(|body| Body::new(body.map_frame(watch)))));
        let response = loop {
            tokio::select! {
                response = &mut sending => break response.map_err(failed)?,
                moved = tokio::time::timeout(SILENCE, progress.notified()) => moved.map_err(|_| silent())?,
            }
        };
        let limit = if response.status().is_success() { MAX_BODY_BYTES } else { MAX_ERROR_BYTES };
        Ok(response.map(|body| guarded(body, limit)))
    }
}

/// The body, which fails when it stalls or passes `limit` bytes.
fn guarded(body: Body, limit: usize) -> HttpResponseBody {
    let frames = stream::try_unfold((body.into_data_stream(), limit), |(mut pieces, left)| async move {
        let Some(piece) = tokio::time::timeout(SILENCE, pieces.next()).await.map_err(|_| silent())? else {
            return Ok::<_, HttpError>(None);
        };
        let piece = piece.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
        let too_long = || HttpError::new_boxed(HttpErrorKind::Decode, "the response is too long".into());
        let left = left.checked_sub(piece.len()).ok_or_else(too_long)?;
        Ok(Some((Frame::data(piece), (pieces, left))))
    });
    // The lock only makes the stream `Sync`.
    let mut frames = Mutex::new(frames.boxed());
    let frames =
        stream::poll_fn(move |cx| frames.get_mut().unwrap_or_else(PoisonError::into_inner).poll_next_unpin(cx));
    HttpResponseBody::new(StreamBody::new(frames))
}

fn failed(error: WebError) -> HttpError {
    // Every request of a tier can be repeated.
    HttpError::new(HttpErrorKind::Request, error)
}

fn silent() -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Timeout, format!("no answer for {} s", SILENCE.as_secs()).into())
}
