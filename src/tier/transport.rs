//! Sends the requests of object_store through the node's HTTP client, with an idle timeout.
//!
//! It also reads response headers that the library discards, and makes more failures retryable.

use std::{
    collections::BTreeMap,
    error::Error,
    fmt,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{Method, StatusCode, body::Frame, header::CONTENT_LENGTH, http::response::Parts};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use ipfs_kit_base::time;
use ipfs_kit_web::{Body, Client, ClientOptions};

use super::{TierOptions, listing, options::is_word};

pub(super) const STORAGE_CLASS: &str = "x-amz-storage-class";
/// How long a server may neither take nor send a byte.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// A proxy or a tunnel may buffer this much of an upload, and pass it on unseen at this many bytes
/// a second.
const BUFFERED_BYTES: u64 = 8 << 20;
const SLOWEST_RATE: u64 = 48 << 10;
/// The longest body of an error.
const MAX_ERROR_BYTES: usize = 64 << 10;
/// The longest body of any other response.
pub(super) const MAX_BODY_BYTES: usize = 1 << 30;

#[derive(Debug, thiserror::Error)]
#[error(
    "is in the region {actual}, not {used}; repeat `ipfs-kit tier add` with `--region {actual}`"
)]
pub(super) struct WrongRegion {
    used: String,
    actual: String,
}

/// An extension of each response: how the server keeps the object.
#[derive(Clone)]
pub(super) struct StoredAs {
    pub is_encrypted: bool,
    pub class: Option<String>,
}

#[derive(Clone)]
pub(super) struct Transport {
    pub client: Client,
    pub requests: Arc<AtomicU64>,
    /// The region for which requests are signed, if they are.
    pub region: Option<String>,
    /// Set when a deletion leaves an old version.
    pub versioned: Arc<AtomicBool>,
    /// The keys that were taken out of listings, with their sizes.
    pub unusual_keys: Arc<Mutex<BTreeMap<String, u64>>>,
    /// Set from the timeout of an upload until another is fast. Uploads then wait for buffers.
    pub may_be_buffered: Arc<AtomicBool>,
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
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_download = request.method() == Method::GET && request.uri().query().is_none();
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|pair| pair == "list-type=2");
        let (mut head, body) = self.send(request).await?.into_parts();

        if head.status.is_success() {
            self.observe(&mut head);
            // The library resumes a download, but gives up when the body of a listing or a copy
            // breaks.
            let body = if is_download {
                body
            } else if is_listing {
                let xml = body.bytes().await?;
                let (xml, unusual) = listing::without_unusual_keys(&String::from_utf8_lossy(&xml));
                self.unusual_keys.lock().extend(unusual);
                xml.into()
            } else {
                body.bytes().await?.into()
            };
            return Ok(HttpResponse::from_parts(head, body));
        }

        let body = String::from_utf8_lossy(&body.bytes().await?).into_owned();
        if let Some(wrong) = self.wrong_region(&head, &body) {
            return Err(HttpError::new(HttpErrorKind::Unknown, wrong));
        }
        // Amazon sends this code with status 400, which the library does not retry.
        if element(&body, "Code") == Some("RequestTimeout") {
            head.status = StatusCode::REQUEST_TIMEOUT;
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl Transport {
    pub(crate) fn new(
        options: &TierOptions,
        proxy: Option<&str>,
    ) -> Result<Transport, Box<dyn Error>> {
        let proxy = proxy.map(str::parse).transpose()?;
        let client = Client::new(ClientOptions {
            ca_file: options.ca_file.clone(),
            proxy,
            ..ClientOptions::default()
        })?;
        Ok(Transport {
            client,
            requests: Arc::default(),
            region: None,
            versioned: Arc::default(),
            unusual_keys: Arc::default(),
            may_be_buffered: Arc::default(),
        })
    }

    /// Notes the versioning, encryption and storage class that a successful response shows.
    fn observe(&self, head: &mut Parts) {
        // A version ID alone proves nothing: Garage sends one. With versioning suspended, the
        // marker's is "null".
        if header(head, "x-amz-delete-marker") == Some("true")
            && header(head, "x-amz-version-id") != Some("null")
        {
            self.versioned.store(true, Ordering::Relaxed);
        }

        let is_encrypted = header(head, "x-amz-server-side-encryption").is_some();
        let class = header(head, STORAGE_CLASS).map(str::to_owned);
        head.extensions.insert(StoredAs {
            is_encrypted,
            class,
        });
    }

    fn wrong_region(&self, head: &Parts, body: &str) -> Option<WrongRegion> {
        // Servers name their region in unrelated errors too. The response to HEAD has no code.
        let is_about_region = match element(body, "Code") {
            Some(
                "AuthorizationHeaderMalformed"
                | "IllegalLocationConstraintException"
                | "InvalidRegion",
            ) => true,
            Some(_) => head.status.is_redirection(),
            None => head.status.is_redirection() || head.status == StatusCode::BAD_REQUEST,
        };

        let used = self.region.as_deref()?;
        let actual = header(head, "x-amz-bucket-region")
            .filter(|name| is_word(name))
            .or(element(body, "Region"))?;
        (is_about_region && actual != used).then(|| WrongRegion {
            used: used.into(),
            actual: actual.into(),
        })
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let bytes = request.body().content_length();
        if !request.method().is_safe() {
            request.headers_mut().insert(CONTENT_LENGTH, bytes.into());
        }

        let began = time::now();
        let drain_time = Duration::from_secs(BUFFERED_BYTES.min(bytes as u64) / SLOWEST_RATE);
        let is_large = !drain_time.is_zero();
        let idle_timeout = if self.may_be_buffered.load(Ordering::Relaxed) {
            IDLE_TIMEOUT + drain_time
        } else {
            IDLE_TIMEOUT
        };

        let progress = Arc::new(Notify::new());
        let sent = progress.clone();
        let watch = move |frame| {
            sent.notify_one();
            frame
        };
        let mut sending = pin!(
            self.client
                .send(request.map(|body| Body::new(body.map_frame(watch))))
        );
        let response = loop {
            tokio::select! {
                response = &mut sending => break response.map_err(transient)?,
                sent = tokio::time::timeout(idle_timeout, progress.notified()) => {
                    if sent.is_err() {
                        self.may_be_buffered.fetch_or(is_large, Ordering::Relaxed);
                        return Err(idle_error(idle_timeout));
                    }
                }
            }
        };
        if drain_time > IDLE_TIMEOUT && began.elapsed() < IDLE_TIMEOUT / 4 {
            self.may_be_buffered.store(false, Ordering::Relaxed);
        }

        let limit = if response.status().is_success() {
            MAX_BODY_BYTES
        } else {
            MAX_ERROR_BYTES
        };
        Ok(response.map(|body| limit_body(body, limit)))
    }
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

/// The text of an element in an error's XML, if it is one word.
pub(super) fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (text, _) = body.split_once(&format!("<{name}>"))?.1.split_once('<')?;
    is_word(text).then_some(text)
}

/// Wraps a body so that it fails when it stalls or exceeds `limit` bytes.
fn limit_body(body: Body, limit: usize) -> HttpResponseBody {
    let frames = stream::try_unfold(
        (body.into_data_stream(), limit),
        |(mut pieces, remaining)| async move {
            let Some(piece) = tokio::time::timeout(IDLE_TIMEOUT, pieces.next())
                .await
                .map_err(|_| idle_error(IDLE_TIMEOUT))?
            else {
                return Ok::<_, HttpError>(None);
            };

            let piece = piece.map_err(transient)?;
            let too_long =
                || HttpError::new_boxed(HttpErrorKind::Decode, "the response is too long".into());
            let remaining = remaining.checked_sub(piece.len()).ok_or_else(too_long)?;
            Ok(Some((Frame::data(piece), (pieces, remaining))))
        },
    );

    // The lock only makes the stream `Sync`.
    let mut frames = Mutex::new(frames.boxed());
    let frames = stream::poll_fn(move |cx| frames.get_mut().poll_next_unpin(cx));
    HttpResponseBody::new(StreamBody::new(frames))
}

/// An error of the kind that the library retries for every request, including conditional writes.
fn transient(error: impl Into<Box<dyn Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Request, error.into())
}

fn idle_error(timeout: Duration) -> HttpError {
    transient(format!(
        "timed out after {}s without a response",
        timeout.as_secs()
    ))
}
