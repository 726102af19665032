//! Streamed responses with error reporting: a failure before the first item sets the status, a
//! later one is sent in the trailer `X-Stream-Error` if the client accepts trailers, else it aborts
//! the connection.

use std::{io, time::Duration};

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, Response, header},
};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde::Serialize;

use ipfs_kit_base::heavy;

use super::{HttpError, access::redact};

/// The trailer with the error of a response that failed after its first bytes.
pub(crate) const STREAM_ERROR: HeaderName = HeaderName::from_static("x-stream-error");
/// The trailer with the kind of that error, as a JSON string. Kubo has none.
pub(crate) const STREAM_ERROR_KIND: HeaderName = HeaderName::from_static("x-stream-error-kind");

/// The header with the content length of a streamed response.
pub(crate) const CONTENT_LENGTH: HeaderName = HeaderName::from_static("x-content-length");

/// The content type of a streamed response, which decides the headers that Kubo's clients expect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamType {
    /// Bytes of a file or block.
    Bytes,
    /// A tar archive.
    Tar,
    /// Gzip-compressed data.
    Gzip,
    /// A CAR archive.
    Car,
    /// A block.
    Block,
    /// Newline-delimited JSON.
    Lines,
}

/// Whether the client accepts trailers.
pub(crate) fn takes_trailers(headers: &HeaderMap) -> bool {
    headers.get_all(header::TE).iter().any(|v| {
        v.to_str()
            .is_ok_and(|v| v.to_ascii_lowercase().contains("trailers"))
    })
}

/// A streamed response; waits for the first item, so that a failure before it becomes an error
/// status.
pub async fn stream<S>(
    content: StreamType,
    trailers: bool,
    items: S,
) -> Result<Response<Body>, HttpError>
where
    S: Stream<Item = Result<Bytes, HttpError>> + Send + Unpin + 'static,
{
    boxed_stream(content, trailers, items.boxed()).await
}

/// Not generic, so that it is compiled once and not for every route.
async fn boxed_stream(
    content: StreamType,
    trailers: bool,
    mut items: stream::BoxStream<'static, Result<Bytes, HttpError>>,
) -> Result<Response<Body>, HttpError> {
    let first = match items.next().await {
        Some(Ok(first)) => Some(Ok(first)),
        Some(Err(error)) => return Err(error),
        None => None,
    };

    let frames = stream::iter(first)
        .chain(items)
        .then(move |item| async move {
            match item {
                Ok(bytes) => {
                    // Lines that are always ready would otherwise be encoded without ever yielding.
                    let cost = match content {
                        StreamType::Lines => bytes.len(),
                        _ => 0,
                    };
                    heavy::step(cost).await;
                    Ok(Frame::data(bytes))
                }
                Err(error) => failed(error, trailers).await,
            }
        });

    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    let headers = response.headers_mut();
    let (kind, flag) = match content {
        StreamType::Bytes => ("text/plain", "x-stream-output"),
        StreamType::Tar => ("application/x-tar", "x-stream-output"),
        StreamType::Gzip => ("application/gzip", "x-stream-output"),
        StreamType::Block => ("application/vnd.ipld.raw", "x-stream-output"),
        StreamType::Car => ("application/vnd.ipld.car", "x-stream-output"),
        StreamType::Lines => ("application/json", "x-chunked-output"),
    };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(HeaderName::from_static(flag), HeaderValue::from_static("1"));
    headers.insert(
        header::TRAILER,
        HeaderValue::from_static("X-Stream-Error, X-Stream-Error-Kind"),
    );
    Ok(response)
}

/// How long a stream may be silent before an empty line is sent.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Adds empty lines to a stream of JSON lines while it is silent; JSON parsers skip them.
pub(crate) fn with_keep_alive<S>(items: S) -> impl Stream<Item = Result<Bytes, HttpError>> + Send
where
    S: Stream<Item = Result<Bytes, HttpError>> + Send + Unpin + 'static,
{
    stream::unfold(items, |mut items| async move {
        match tokio::time::timeout(KEEP_ALIVE_INTERVAL, items.next()).await {
            Ok(next) => next.map(|item| (item, items)),
            Err(_) => Some((Ok(Bytes::from_static(b"\n")), items)),
        }
    })
    .fuse()
}

/// The maximum number of values sent in one chunk.
const MAX_BATCH: usize = 512;

/// A streamed response of newline-delimited JSON. Values that are ready together are sent together.
pub async fn lines<T, S>(trailers: bool, items: S) -> Result<Response<Body>, HttpError>
where
    T: Serialize + 'static,
    S: Stream<Item = Result<T, HttpError>> + Send + 'static,
{
    stream(StreamType::Lines, trailers, Box::pin(json_lines(items))).await
}

/// Serializes values as JSON lines; those that are ready together form one piece.
pub fn json_lines<T, S>(items: S) -> impl Stream<Item = Result<Bytes, HttpError>> + Send
where
    T: Serialize + 'static,
    S: Stream<Item = Result<T, HttpError>> + Send + 'static,
{
    items.ready_chunks(MAX_BATCH).flat_map(|chunk| {
        let mut bytes = Vec::new();
        let mut failure = None;
        for item in chunk {
            match item {
                Ok(value) => put_line(&mut bytes, &value),
                Err(error) => {
                    failure = Some(Err(error));
                    break;
                }
            }
        }

        let encoded = (!bytes.is_empty()).then(|| Ok(Bytes::from(bytes)));
        stream::iter(encoded.into_iter().chain(failure))
    })
}

fn put_line<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    serde_json::to_writer(&mut *out, value).expect("plain data becomes JSON");
    out.push(b'\n');
}

/// One JSON value and a newline.
pub fn line<T: Serialize>(value: &T) -> Bytes {
    let mut out = Vec::new();
    put_line(&mut out, value);
    out.into()
}

/// The last frame of a response that fails after its first bytes.
pub async fn failed(error: HttpError, trailers: bool) -> io::Result<Frame<Bytes>> {
    if trailers {
        return Ok(Frame::trailers(trailer(&error)));
    }

    // Lets hyper flush the earlier chunks, which would be lost with the connection.
    tokio::task::yield_now().await;
    Err(io::Error::other(error.message))
}

fn trailer(error: &HttpError) -> HeaderMap {
    let text: String = redact(&error.for_kubo().message)
        .chars()
        .map(|c| {
            if c.is_ascii_graphic() || c == ' ' {
                c
            } else {
                '?'
            }
        })
        .collect();

    let mut map = HeaderMap::new();
    map.insert(
        STREAM_ERROR,
        HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static("failed")),
    );
    if let Ok(kind) = HeaderValue::try_from(serde_json::json!(error.kind).to_string()) {
        map.insert(STREAM_ERROR_KIND, kind);
    }
    map
}

/// A stream of one item.
pub fn once(bytes: Bytes) -> impl Stream<Item = Result<Bytes, HttpError>> + Send + Unpin {
    stream::iter([Ok(bytes)])
}
