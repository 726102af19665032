//! The client of one delegated router. A router that fails is left out for the time of its backoff.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::ready,
    stream::{self, BoxStream},
};
use hyper::{
    Method,
    header::{CONTENT_TYPE, HeaderValue},
};
use tokio::{
    sync::{Mutex, Semaphore, mpsc},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Cid, PeerId, ipns::MAX_RECORD_BYTES, time};
use ipfs_kit_web::{Client, Request, Response, to_bytes};

use super::{
    Endpoint, Failure, PROBE_TIMEOUT, ROUTER_PROBE, has_type,
    records::{Decoder, IPNS_RECORD, JSON, MAX_RECORDS, NDJSON, PeerRecord},
};
use crate::routing::{Observation, Routing};

/// Maximum concurrent requests to one router; further ones wait.
const MAX_REQUESTS: usize = 64;
/// Timeout for a response's headers, and again for its body. Routers search the DHT for up to 30 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(35);
/// Once a request has waited this long, a probe checks whether the router is searching or
/// unresponsive. Callers give up before [`RESPONSE_TIMEOUT`], so that alone would never start a
/// backoff.
const PROBE_DELAY: Duration = Duration::from_secs(1);
/// How long the result of a probe holds. It is the shortest backoff of a silent router, as each try
/// costs seconds.
const PROBE_TTL: Duration = Duration::from_secs(30);
/// The multicodec of a peer id in a CID.
const LIBP2P_KEY: u64 = 0x72;
/// Keeps providers that support neither Bitswap nor HTTP from filling a response.
const PROTOCOL_FILTER: &str =
    "filter-protocols=transport-bitswap,transport-ipfs-gateway-http,unknown";

/// A server of `/routing/v1`.
pub struct Router {
    pub(super) endpoint: Endpoint,
    client: Client,
    routing: Routing,
    requests: Semaphore,
    /// When the router's last `Retry-After` expires.
    paused_until_ms: AtomicU64,
    /// When the router last answered a probe. Locked while a probe runs.
    probed: Mutex<Option<Instant>>,
    /// The router counts as silent until this time, unless it answers before.
    silent_until_ms: AtomicU64,
}

fn key_cid(peer: PeerId) -> ::cid::Cid {
    ::cid::Cid::new_v1(LIBP2P_KEY, peer.into())
}

impl Router {
    pub(super) fn new(endpoint: Endpoint, client: Client, routing: Routing) -> Router {
        Router {
            endpoint,
            client,
            routing,
            requests: Semaphore::new(MAX_REQUESTS),
            paused_until_ms: 0.into(),
            probed: Mutex::default(),
            silent_until_ms: 0.into(),
        }
    }

    /// Whether the router is asked for peers and IPNS names as well as providers.
    pub fn is_general(&self) -> bool {
        !self.endpoint.providers_only
    }

    /// The providers of `cid`, as they arrive.
    pub(super) fn providers(self: &Arc<Self>, cid: &Cid) -> BoxStream<'static, PeerRecord> {
        self.records(format!(
            "/providers/{}?{PROTOCOL_FILTER}",
            Cid::new_v1(cid.codec(), *cid.hash())
        ))
    }

    /// The records of `peer` that have addresses.
    pub(super) fn peers(self: &Arc<Self>, peer: PeerId) -> BoxStream<'static, PeerRecord> {
        let records = self.records(format!("/peers/{}", key_cid(peer)));
        records
            .filter(move |record| ready(record.peer == peer && !record.addrs.is_empty()))
            .boxed()
    }

    /// The IPNS record of `name`, unverified.
    pub(crate) async fn get_name(&self, name: PeerId) -> Option<Bytes> {
        let request = self.endpoint.request(
            Method::GET,
            &format!("/ipns/{}", key_cid(name)),
            IPNS_RECORD,
        );

        let _permit = self.requests.acquire().await;
        let response = self
            .send(request)
            .await
            .filter(|response| has_type(response, IPNS_RECORD))?;
        timeout(
            RESPONSE_TIMEOUT,
            to_bytes(response.into_body(), MAX_RECORD_BYTES),
        )
        .await
        .ok()?
        .ok()
    }

    /// Publishes an IPNS record; returns whether the router accepted it.
    pub(crate) async fn put_name(&self, name: PeerId, record: Bytes) -> bool {
        let mut request =
            self.endpoint
                .request(Method::PUT, &format!("/ipns/{}", key_cid(name)), "*/*");
        request
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(IPNS_RECORD));
        *request.body_mut() = record.into();

        let _permit = self.requests.acquire().await;
        self.send(request).await.is_some()
    }

    /// Streams the peer records at `path`. Polling the stream drives the request.
    fn records(self: &Arc<Self>, path: String) -> BoxStream<'static, PeerRecord> {
        let router = self.clone();
        let (found, records) = mpsc::channel(MAX_RECORDS);
        let reading = async move {
            let request = router.endpoint.request(
                Method::GET,
                &path,
                "application/x-ndjson, application/json",
            );
            let _permit = router.requests.acquire().await;
            // A body that is still open at the timeout means a long search, not a failure.
            if let Some(response) = router.send(request).await
                && let Ok(Err(failure)) = timeout(RESPONSE_TIMEOUT, read(response, found)).await
            {
                router.record_failure(&failure);
            }
        };

        let reading = reading.into_stream().filter_map(|()| ready(None));
        stream::select(ReceiverStream::new(records), reading)
            .take(MAX_RECORDS)
            .boxed()
    }

    /// Sends a request and updates the router's reputation. Returns `None` if the router is in
    /// backoff, fails, or has no result.
    async fn send(&self, request: Request) -> Option<Response> {
        let id = self.endpoint.id();
        let began = time::now();
        if !self.routing.usable(&id)
            || time::unix_ms() < self.paused_until_ms.load(Relaxed)
            || self.is_silent()
        {
            return None;
        }

        let response = match self.exchange(request).await {
            Ok(response) => response,
            Err(failure) => {
                self.record_failure(&failure);
                return None;
            }
        };

        let observation = if response.is_some() {
            Observation::Delivered {
                bytes: 0,
                first_byte: began.elapsed(),
                whole: began.elapsed(),
            }
        } else {
            Observation::DontHave
        };
        self.routing.note(id, observation);
        response
    }

    /// Sends a request and classifies the response's status; `None` if the router has no result.
    async fn exchange(&self, request: Request) -> Result<Option<Response>, Failure> {
        let response = tokio::select! {
            response = timeout(RESPONSE_TIMEOUT, self.client.send(request)) => response??,
            true = self.detect_silence() => return Err(Failure::Timeout),
        };

        match response.status().as_u16() {
            200 if has_type(&response, "text/html") => Err(Failure::WebPage),
            200..300 => Ok(Some(response)),
            // These concern one key or one route. Kubo answers 500 when a lookup fails.
            400 | 404 | 405 | 409 | 410 | 422 | 451 | 500 | 501 | 504 => Ok(None),
            _ => Err(Failure::of_status(&response)),
        }
    }

    fn is_silent(&self) -> bool {
        time::unix_ms() < self.silent_until_ms.load(Relaxed)
            && self.routing.score(&self.endpoint.id()).failures_in_a_row > 0
    }

    /// Probes the router while a slow request waits, and returns true if it does not respond.
    /// Concurrent requests share one probe.
    async fn detect_silence(&self) -> bool {
        sleep(PROBE_DELAY).await;
        let mut probed = self.probed.lock().await;
        if self.is_silent() {
            return true;
        }
        if probed.is_some_and(|answered| answered.elapsed() < PROBE_TTL) {
            return false;
        }

        let probe = self
            .client
            .send(self.endpoint.request(Method::GET, ROUTER_PROBE, JSON));
        if timeout(PROBE_TIMEOUT, probe).await.is_ok() {
            *probed = Some(time::now());
            return false;
        }

        self.silent_until_ms
            .store(time::unix_ms() + PROBE_TTL.as_millis() as u64, Relaxed);
        self.record_failure(&Failure::Timeout);
        true
    }

    fn record_failure(&self, failure: &Failure) {
        self.paused_until_ms.fetch_max(
            time::unix_ms() + failure.retry_after().as_millis() as u64,
            Relaxed,
        );

        // Requests that fail together count once.
        if self.routing.usable(&self.endpoint.id()) {
            info!(router = %self.endpoint, %failure, "a router failed");
            self.routing.note(self.endpoint.id(), failure.observation());
        }
    }
}

async fn read(response: Response, found: mpsc::Sender<PeerRecord>) -> Result<(), Failure> {
    let mut decoder = Decoder::new(has_type(&response, NDJSON));
    let mut pieces = response.into_body().into_data_stream();
    // The channel holds `MAX_RECORDS`, and further records would not be used.
    let report = |records: Vec<PeerRecord>| {
        for record in records {
            let _ = found.try_send(record);
        }
    };

    while let Some(piece) = pieces.next().await {
        report(decoder.push(&piece.map_err(|_| Failure::TRUNCATED)?)?);
    }
    decoder.finish().map(report)
}
