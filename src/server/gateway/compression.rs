//! Compresses whole responses of text with gzip, for `gateway.gzip`. Ranges, blocks and archives
//! are sent as they are.

use std::io::{self, Write};

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::{StreamExt, stream};

use ipfs_kit_base::heavy;

use super::request::header_text;

/// A smaller response gains nothing.
const MIN_BYTES: u64 = 1024;
/// The types beside `text/…`, `…+json` and `…+xml` that are text.
const TEXT_TYPES: [&str; 3] = [
    "application/javascript",
    "application/json",
    "application/xml",
];

fn is_text(headers: &HeaderMap) -> bool {
    let media_type = header_text(headers, header::CONTENT_TYPE).unwrap_or_default();
    let media_type = media_type.split(';').next().unwrap_or_default();
    media_type.starts_with("text/")
        || media_type.ends_with("+json")
        || media_type.ends_with("+xml")
        || TEXT_TYPES.contains(&media_type)
}

/// Whether `Accept-Encoding` lists gzip with a weight above zero.
fn accepts_gzip(request: &HeaderMap) -> bool {
    let list = header_text(request, header::ACCEPT_ENCODING).unwrap_or_default();
    list.split(',').any(|item| {
        let (name, weight) = item.split_once(';').unwrap_or((item, ""));
        let weight = weight.trim().strip_prefix("q=");
        name.trim().eq_ignore_ascii_case("gzip")
            && weight.is_none_or(|weight| weight.parse().is_ok_and(|weight: f32| weight > 0.0))
    })
}

/// Compresses the response if it is text and the client accepts that.
pub(super) fn apply(request: &Parts, mut response: Response) -> Response {
    let status = response.status();
    let headers = response.headers_mut();
    headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));

    let length = header_text(headers, header::CONTENT_LENGTH).and_then(|text| text.parse().ok());
    let is_suited = status == StatusCode::OK && is_text(headers);
    let is_wanted = request.method == Method::GET && accepts_gzip(&request.headers);
    let length = length.or_else(|| hyper::body::Body::size_hint(response.body()).exact());
    if !is_suited || !is_wanted || length.is_some_and(|length| length < MIN_BYTES) {
        return response;
    }

    // Ranges count the bytes before compression, so a client must not resume this response by one.
    let headers = response.headers_mut();
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::ACCEPT_RANGES);
    headers.remove(header::LAST_MODIFIED);
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    let strong = header_text(headers, header::ETAG).filter(|tag| !tag.starts_with("W/"));
    if let Some(Ok(weak)) = strong.map(|tag| HeaderValue::try_from(format!("W/{tag}"))) {
        headers.insert(header::ETAG, weak);
    }

    response.map(compressed)
}

/// A body that fails has no end of its gzip stream, so it never looks complete.
fn compressed(body: Body) -> Body {
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let state = Some((body.into_data_stream(), encoder));

    Body::from_stream(stream::try_unfold(state, |state| async move {
        let Some((mut pieces, mut encoder)) = state else {
            return io::Result::Ok(None);
        };
        let Some(piece) = pieces.next().await else {
            return Ok(Some((Bytes::from(encoder.finish()?), None)));
        };

        let piece = piece.map_err(io::Error::other)?;
        heavy::step(piece.len()).await;
        encoder.write_all(&piece)?;
        encoder.flush()?;
        let bytes = Bytes::from(std::mem::take(encoder.get_mut()));
        Ok(Some((bytes, Some((pieces, encoder)))))
    }))
}
