//! The calls to one remote pinning service.

use std::{collections::HashSet, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use hyper::{Method, StatusCode, header};
use jiff::{SignedDuration, Timestamp};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use ipfs_kit_base::{Cid, HasKind, Kind, backoff::Backoff};
use ipfs_kit_web::{Body, Client};

use crate::pinning::{
    PinningError,
    wire::{Failure, MAX_LIMIT, Pin, PinResults, PinStatus, RequestStatus},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: usize = 32 << 20;
const MAX_MESSAGE_CHARS: usize = 500;
/// The maximum number of retries of a throttled call.
const MAX_RETRIES: u32 = 4;
/// A call fails at once if the service's `Retry-After` is longer than this.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The wait after a 429 without `Retry-After`. It is long enough for a rate limit to reset.
const THROTTLE_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: MAX_RETRY_DELAY,
};
/// The interval at which a pending request is polled grows between these bounds.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The characters that are percent-encoded in paths and queries.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b',');

/// A client of one remote pinning service.
#[derive(Clone)]
pub struct Remote {
    pub name: String,
    pub endpoint: String,
    pub(super) key: String,
    pub(super) http: Client,
}

/// A filter on a service's pin requests.
#[derive(Clone)]
pub struct Selection {
    pub name: Option<String>,
    pub cids: Vec<Cid>,
    pub statuses: Vec<RequestStatus>,
}

impl Selection {
    fn query(&self, limit: usize, before: Option<Timestamp>) -> String {
        let cids = Some(Vec::from_iter(self.cids.iter().map(Cid::to_string)).join(","))
            .filter(|cids| !cids.is_empty());
        let statuses = Vec::from_iter(self.statuses.iter().map(|status| status.name())).join(",");

        let mut query = format!("?limit={limit}&status={statuses}");
        for (name, value) in [
            ("cid", cids),
            ("name", self.name.clone()),
            ("before", before.map(|at| at.to_string())),
        ] {
            query.extend(
                value.map(|value| format!("&{name}={}", utf8_percent_encode(&value, RESERVED))),
            );
        }
        query
    }
}

/// The position from which a listing continues.
#[derive(Default)]
struct Cursor {
    before: Option<Timestamp>,
    /// The request ids of the previous page, which the next one may repeat.
    seen: HashSet<String>,
}

impl Remote {
    pub async fn add(&self, pin: &Pin) -> Result<PinStatus, PinningError> {
        let body = serde_json::to_vec(pin).expect("plain data becomes JSON");
        self.parse(&self.call(Method::POST, "", body.into()).await?)
    }

    /// Waits until a request is pinned.
    pub async fn wait(&self, mut status: PinStatus) -> Result<PinStatus, PinningError> {
        let path = path_of(&status.requestid);
        let mut interval = MIN_POLL_INTERVAL;
        loop {
            match RequestStatus::from_name(&status.status) {
                Some(RequestStatus::Pinned) => return Ok(status),
                Some(RequestStatus::Queued | RequestStatus::Pinning) => {}
                Some(RequestStatus::Failed) | None => break,
            }

            tokio::time::sleep(interval).await;
            interval = MAX_POLL_INTERVAL.min(interval * 3 / 2);
            status = self.parse(&self.call(Method::GET, &path, Bytes::new()).await?)?;
        }

        let why = status
            .info
            .get("status_details")
            .and_then(|why| why.as_str())
            .unwrap_or("no reason given");
        Err(self.error(
            Kind::Conflict,
            &format!("failed to pin {}: {why}", status.pin.cid),
        ))
    }

    pub async fn remove(&self, id: &str) -> Result<(), PinningError> {
        self.call(Method::DELETE, &path_of(id), Bytes::new())
            .await
            .map(drop)
    }

    pub async fn count(&self, selection: &Selection) -> Result<u64, PinningError> {
        let query = selection.query(1, None);
        let body = self.call(Method::GET, &query, Bytes::new()).await?;
        Ok(self.parse::<PinResults>(&body)?.count)
    }

    /// All selected requests, the newest first.
    pub fn list(
        &self,
        selection: Selection,
    ) -> BoxStream<'static, Result<PinStatus, PinningError>> {
        let start = (self.clone(), selection, Some(Cursor::default()));
        let pages = stream::try_unfold(start, |(remote, selection, cursor)| async move {
            let Some(cursor) = cursor else {
                return Ok::<_, PinningError>(None);
            };
            let (page, next) = remote.page(&selection, cursor).await?;
            Ok(Some((
                stream::iter(page).map(Ok),
                (remote, selection, next),
            )))
        });
        pages.try_flatten().fuse().boxed()
    }

    /// Reads one page. Pages overlap by a millisecond, because some services give several requests
    /// the same time.
    async fn page(
        &self,
        selection: &Selection,
        cursor: Cursor,
    ) -> Result<(Vec<PinStatus>, Option<Cursor>), PinningError> {
        let body = self
            .call(
                Method::GET,
                &selection.query(MAX_LIMIT, cursor.before),
                Bytes::new(),
            )
            .await?;
        let PinResults { count, mut results } = self.parse(&body)?;

        let is_last = results.is_empty() || count <= results.len() as u64;
        let oldest = results
            .iter()
            .filter_map(|status| status.created.parse::<Timestamp>().ok())
            .min();
        let before =
            oldest.and_then(|oldest| oldest.checked_add(SignedDuration::from_millis(1)).ok());
        if !is_last && before.is_none_or(|before| cursor.before.is_some_and(|last| last <= before))
        {
            return Err(self.error(
                Kind::Corrupt,
                "failed to paginate its list; select fewer pins by name or CID",
            ));
        }

        let seen = results
            .iter()
            .map(|status| status.requestid.clone())
            .collect();
        results.retain(|status| !cursor.seen.contains(&status.requestid));
        Ok((results, (!is_last).then_some(Cursor { before, seen })))
    }

    /// Calls `path` below `/pins`, and retries if the service throttles the call.
    async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, PinningError> {
        let mut retries = 0;
        loop {
            let exchange = tokio::time::timeout(
                CALL_TIMEOUT,
                Box::pin(self.exchange(method.clone(), path, body.clone())),
            );
            let response = exchange
                .await
                .map_err(|_| self.error(Kind::Timeout, "did not respond in time"))??;
            let status = response.status();
            if status.is_success() {
                return Ok(response.into_body());
            }

            retries += 1;
            let delay = response
                .headers()
                .get(header::RETRY_AFTER)
                .and_then(|after| after.to_str().ok()?.parse().ok())
                .map_or(THROTTLE_BACKOFF.wait(retries, 0.0), Duration::from_secs);
            if status != StatusCode::TOO_MANY_REQUESTS
                || retries > MAX_RETRIES
                || delay > MAX_RETRY_DELAY
            {
                return Err(self.refusal(status, response.body()));
            }
            tokio::time::sleep(delay).await;
        }
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<hyper::Response<Bytes>, PinningError> {
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(format!("{}/pins{path}", self.endpoint));
        request = request.header(header::AUTHORIZATION, format!("Bearer {}", self.key));
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let request = request.body(Body::from(body));
        let request = request
            .map_err(|error| self.error(Kind::Invalid, &format!("cannot be called: {error}")))?;

        let response = self.http.send(request).await;
        let (head, body) = response
            .map_err(|e| self.error(e.kind(), &format!("is unreachable: {e}")))?
            .into_parts();
        let body = ipfs_kit_web::to_bytes(body, MAX_RESPONSE_BYTES).await;
        let body = body.map_err(|error| {
            self.error(
                Kind::Offline,
                &format!("sent an incomplete response: {error}"),
            )
        })?;
        Ok(hyper::Response::from_parts(head, body))
    }

    fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, PinningError> {
        let message =
            |error| format!("does not speak the Pinning Service API; check its endpoint ({error})");
        serde_json::from_slice(body).map_err(|error| self.error(Kind::Corrupt, &message(error)))
    }

    /// Converts an error response. Its kind is never [`Kind::Denied`], which would say that the
    /// caller's token for this node is wrong.
    fn refusal(&self, status: StatusCode, body: &[u8]) -> PinningError {
        let kind = match status.as_u16() {
            404 => Kind::NotFound,
            409 => Kind::Conflict,
            429 => Kind::Busy,
            500.. => Kind::Offline,
            _ => Kind::Invalid,
        };
        let what = match serde_json::from_slice(body) {
            Ok(Failure { error }) => format!("responded with {}: {}", error.reason, error.details),
            Err(_) => format!("responded with {status}; check its endpoint and key"),
        };
        self.error(kind, &what)
    }

    /// An error that names the service. `what` may quote the service, so it is truncated and
    /// cleared of the key and of control characters.
    fn error(&self, kind: Kind, what: &str) -> PinningError {
        let what = what
            .replace(&self.key, "KEY")
            .replace(char::is_control, " ");
        PinningError::new(
            kind,
            format!("the service '{}' {what:.MAX_MESSAGE_CHARS$}", self.name),
        )
    }
}

fn path_of(id: &str) -> String {
    format!("/{}", utf8_percent_encode(id, RESERVED))
}
