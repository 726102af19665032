//! The routes that read and publish IPNS records.

use std::time::Duration;

use axum::{
    body::{Body, to_bytes},
    http::{StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use ipfs_kit_base::{HasKind, Kind, PeerId, deny, time};
use ipfs_kit_ipfs::{
    names::{MAX_RECORD_BYTES, NameError, Record},
    routing::http::records::IPNS_RECORD,
};

use super::{
    LOOKUP_TIMEOUT, MISS_TTL, Refusal, RoutingApi, cache_headers, http_date, lists, parse_peer,
    require_accept,
};

/// How long a record without a TTL may be cached.
const DEFAULT_TTL: Duration = Duration::from_secs(60);
/// The longest time that caches are told to keep a record.
const MAX_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);

impl RoutingApi {
    /// Parses an IPNS name, and checks it against the deny lists.
    fn allowed_name(&self, text: &str) -> Result<PeerId, Refusal> {
        let name = parse_peer(text).map_err(|(_, reason)| (StatusCode::BAD_REQUEST, reason))?;
        match self.node.deny_list().check(deny::Root::Key(&name), &[]) {
            Ok(()) => Ok(name),
            Err(denied) => Err((
                StatusCode::from_u16(denied.status()).unwrap_or(StatusCode::GONE),
                denied.to_string(),
            )),
        }
    }

    pub(super) async fn get_name(&self, request: &Parts, name: &str) -> Result<Response, Refusal> {
        let name = self.allowed_name(name)?;
        require_accept(request, IPNS_RECORD)?;

        match timeout(
            LOOKUP_TIMEOUT,
            self.node.name_service().without_routers().get(name),
        )
        .await
        {
            Ok(Ok(record)) => Ok(record_reply(&record, self.node.name_service().max_ttl())),
            Ok(Err(error)) if matches!(error.kind(), Kind::Busy | Kind::Corrupt | Kind::Bug) => {
                Err(refusal(&error))
            }
            // A miss has the status 200 too; clients recognise it by its media type (IPIP-513).
            _ => Ok((cache_headers(MISS_TTL, MISS_TTL), "no record was found").into_response()),
        }
    }

    pub(super) async fn put_name(
        &self,
        request: &Parts,
        name: &str,
        body: Body,
    ) -> Result<Response, Refusal> {
        let name = self.allowed_name(name)?;
        if !lists(request, header::CONTENT_TYPE, IPNS_RECORD) {
            return Err((
                StatusCode::NOT_ACCEPTABLE,
                format!("retry with 'Content-Type: {IPNS_RECORD}'"),
            ));
        }

        let body_error = |_| {
            (
                StatusCode::BAD_REQUEST,
                format!("the record is truncated or larger than {MAX_RECORD_BYTES} bytes"),
            )
        };
        let record = to_bytes(body, MAX_RECORD_BYTES).await.map_err(body_error)?;
        self.node
            .name_service()
            .without_routers()
            .put(name, record)
            .await
            .map_err(|error| refusal(&error))?;
        Ok(StatusCode::OK.into_response())
    }
}

fn record_reply(record: &Record, max_ttl: Duration) -> Response {
    let valid = record.remaining(time::unix_ms()).min(MAX_VALIDITY);
    let ttl = if record.ttl().is_zero() {
        DEFAULT_TTL
    } else {
        record.ttl()
    };
    let fresh = ttl.min(valid).min(max_ttl);

    let etag = format!(
        "\"{}\"",
        HEXLOWER.encode(&Sha256::digest(record.bytes())[..16])
    );
    let headers = [
        (header::CONTENT_TYPE, IPNS_RECORD.into()),
        (header::ETAG, etag),
        (header::EXPIRES, http_date(valid)),
    ];
    (
        cache_headers(fresh, valid - fresh),
        headers,
        record.bytes().clone(),
    )
        .into_response()
}

fn refusal(error: &NameError) -> Refusal {
    let status = match error.kind() {
        Kind::Invalid | Kind::Conflict => StatusCode::BAD_REQUEST,
        Kind::Busy => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, error.to_string())
}
