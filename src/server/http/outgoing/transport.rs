//! Sends requests to a node, over a connection or to the router of a node in this process, and
//! reads the replies.

use std::time::Duration;

use axum::{
    Router,
    body::Body,
    http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use tower::ServiceExt;

use crate::http::{
    error::{ErrorBody, REVISION, REVISION_HEADER},
    reply::{CONTENT_LENGTH, STREAM_ERROR, STREAM_ERROR_KIND},
};
use ipfs_kit_base::{Kind, Tasks};

use super::{ClientError, Pool, WebSocket, websocket};

/// The maximum size of a reply that is not streamed.
const REPLY_LIMIT_BYTES: usize = 64 * 1024 * 1024;
/// The maximum size of an error response.
const ERROR_LIMIT_BYTES: usize = 64 * 1024;
/// How much of an unexpected response an error quotes.
const QUOTED_CHARS: usize = 300;
/// Added to the node's own time limit, so that its error arrives, which names the cause.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct Transport {
    pub link: Link,
    /// Boxed, so that `Client` has no interior mutability and keeps its auto traits.
    pub authorization: Option<Box<HeaderValue>>,
}

/// How requests reach the node: over a connection, or through its router in this process.
#[derive(Clone)]
pub enum Link {
    Remote(Box<Pool>),
    /// The router, and the node's tasks, which tell whether it has stopped.
    Local(Router, Box<Tasks>),
}

/// A request under construction.
pub struct ApiRequest {
    pub method: Method,
    pub path: &'static str,
    pub query: Vec<(&'static str, String)>,
    pub body: Body,
    pub content_type: Option<String>,
    /// Time limit for each piece of the reply; `None` = no limit.
    pub limit: Option<Duration>,
}

impl ApiRequest {
    pub fn post(path: &'static str) -> ApiRequest {
        ApiRequest {
            method: Method::POST,
            path,
            query: Vec::new(),
            body: Body::empty(),
            content_type: None,
            limit: None,
        }
    }

    pub fn get(path: &'static str) -> ApiRequest {
        ApiRequest {
            method: Method::GET,
            ..ApiRequest::post(path)
        }
    }

    pub fn arg(self, value: impl ToString) -> ApiRequest {
        self.with("arg", value)
    }

    pub fn with(mut self, name: &'static str, value: impl ToString) -> ApiRequest {
        self.query.push((name, value.to_string()));
        self
    }

    pub fn with_all(self, query: &[(&'static str, &str)]) -> ApiRequest {
        query
            .iter()
            .fold(self, |request, (name, value)| request.with(name, value))
    }

    pub fn json<T: serde::Serialize>(mut self, value: &T) -> ApiRequest {
        self.body = Body::from(serde_json::to_vec(value).expect("plain data becomes JSON"));
        self.content_type = Some("application/json".into());
        self
    }

    pub fn uri(&self) -> Result<Uri, ClientError> {
        let mut text = self.path.to_owned();
        for (i, (name, value)) in self.query.iter().enumerate() {
            text.push(if i == 0 { '?' } else { '&' });
            text.push_str(name);
            text.push('=');
            text.push_str(&escape(value));
        }
        text.parse().map_err(|e| ClientError::Malformed {
            reason: format!("invalid URI for {}: {e}", self.path),
        })
    }
}

/// Percent-encodes everything but letters, digits and `-._~`.
pub fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(byte as char);
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

impl Transport {
    /// Without credentials.
    pub fn new(link: Link) -> Transport {
        Transport {
            link,
            authorization: None,
        }
    }

    /// Sends the request; an error status becomes [`ClientError::Refused`].
    ///
    /// Boxed, so that the HTTP client is compiled with this crate and not again with each program
    /// that polls it.
    pub fn send(&self, request: ApiRequest) -> BoxFuture<'_, Result<Reply, ClientError>> {
        Box::pin(self.exchange(request))
    }

    /// Opens a WebSocket on a route, within a time limit.
    pub async fn open_websocket(
        &self,
        path: &'static str,
        limit: Option<Duration>,
    ) -> Result<WebSocket, ClientError> {
        let Link::Remote(pool) = &self.link else {
            return Err(ClientError::Refused {
                kind: Kind::Invalid,
                message: "a node in this process has no connections; call its cluster".into(),
            });
        };

        let mut request = self.build(ApiRequest::get(path))?;
        websocket::ask_for_upgrade(request.headers_mut());
        let pool = pool.clone().for_upgrades()?;
        let response = with_limit(limit, "a response", pool.send(request)).await??;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let status = response.status();
            read_head(response, limit).await?;
            return Err(unexpected_response(status, b"no WebSocket"));
        }
        websocket::upgrade(response).await.map_err(broken)
    }

    async fn exchange(&self, api_request: ApiRequest) -> Result<Reply, ClientError> {
        let (route, limit) = (api_request.path, api_request.limit);
        let request = self.build(api_request)?;
        let response = with_limit(limit, "a response", self.send_raw(request)).await??;
        debug!(route, status = response.status().as_u16(), "answered");
        read_head(response, limit).await
    }

    fn build(&self, api_request: ApiRequest) -> Result<Request<Body>, ClientError> {
        let mut request = Request::new(Body::empty());
        *request.method_mut() = api_request.method.clone();
        *request.uri_mut() = api_request.uri()?;

        let headers = request.headers_mut();
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(
            header::USER_AGENT,
            HeaderValue::from_static(concat!("ipfs-kit/", env!("CARGO_PKG_VERSION"))),
        );
        if let Some(kind) = api_request
            .content_type
            .as_deref()
            .and_then(|k| HeaderValue::from_str(k).ok())
        {
            headers.insert(header::CONTENT_TYPE, kind);
        }
        if let Some(authorization) = self.authorization.clone() {
            headers.insert(header::AUTHORIZATION, *authorization);
        }
        *request.body_mut() = api_request.body;
        Ok(request)
    }

    async fn send_raw(&self, mut request: Request<Body>) -> Result<Response<Body>, ClientError> {
        match &self.link {
            Link::Local(router, _) => {
                request
                    .headers_mut()
                    .insert(header::HOST, HeaderValue::from_static("localhost"));
                match router.clone().oneshot(request).await {
                    Ok(response) => Ok(response),
                    Err(never) => match never {},
                }
            }
            Link::Remote(pool) => pool.send(request).await,
        }
    }
}

/// The body of a successful response, or the error in any other.
async fn read_head(
    response: Response<Body>,
    limit: Option<Duration>,
) -> Result<Reply, ClientError> {
    let (head, body) = response.into_parts();
    let length = head
        .headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse().ok());
    let mut reply = Reply {
        body,
        limit,
        length,
    };
    if head.status.is_success() {
        return Ok(reply);
    }

    let body = reply.collect(ERROR_LIMIT_BYTES).await?;
    Err(parse_error(head.status, &head.headers, &body))
}

/// Whether a refusal may be that of a route, a method or a key which the daemon does not know yet.
fn may_be_too_new(status: StatusCode, headers: &HeaderMap) -> bool {
    let revision = headers.get(REVISION_HEADER);
    let revision = revision.and_then(|value| value.to_str().ok()?.parse().ok());
    matches!(status.as_u16(), 400 | 404 | 405) && revision.unwrap_or(0) < REVISION
}

/// Converts an error response of the node.
fn parse_error(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> ClientError {
    let Ok(ErrorBody {
        kind, mut message, ..
    }) = serde_json::from_slice(body)
    else {
        return unexpected_response(status, body);
    };

    // Kubo's errors have no kind.
    if kind.is_some() && may_be_too_new(status, headers) {
        message += "; the daemon is of an earlier release than this client: upgrade it";
    }
    ClientError::Refused {
        kind: kind.unwrap_or(Kind::Bug),
        message,
    }
}

/// The error for a response that is not in the API's format, with the start of its body.
pub(super) fn unexpected_response(status: StatusCode, body: &[u8]) -> ClientError {
    let quoted: String = String::from_utf8_lossy(body)
        .chars()
        .take(QUOTED_CHARS)
        .collect();
    ClientError::Malformed {
        reason: format!("{status}: {}", quoted.trim()),
    }
}

/// The error for a broken connection, with its chain of causes.
pub(super) fn broken(error: impl std::error::Error) -> ClientError {
    let mut reason = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        reason = format!("{reason}: {cause}");
        source = cause.source();
    }
    ClientError::Broken { reason }
}

async fn with_limit<T>(
    limit: Option<Duration>,
    what: &'static str,
    work: impl Future<Output = T>,
) -> Result<T, ClientError> {
    match limit {
        None => Ok(work.await),
        Some(limit) => tokio::time::timeout(limit.saturating_add(GRACE_PERIOD), work)
            .await
            .map_err(|_| ClientError::Timeout {
                seconds: limit.as_secs_f64(),
                what,
            }),
    }
}

/// The body of a reply, read piece by piece or at once.
pub struct Reply {
    body: Body,
    limit: Option<Duration>,
    length: Option<u64>,
}

impl Reply {
    /// Length of the content in bytes, if the node sends it.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// The next piece; `None` at the end. Each piece must arrive within the time limit of the
    /// request.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let Some(frame) =
                with_limit(self.limit, "the rest of the response", self.body.frame()).await?
            else {
                return Ok(None);
            };
            let frame = frame.map_err(broken)?;

            if let Some(trailers) = frame.trailers_ref()
                && let Some(error) = trailers.get(STREAM_ERROR)
            {
                let message = String::from_utf8_lossy(error.as_bytes()).into_owned();
                let kind = trailers
                    .get(STREAM_ERROR_KIND)
                    .and_then(|kind| serde_json::from_slice(kind.as_bytes()).ok());
                return Err(ClientError::Refused {
                    kind: kind.unwrap_or(Kind::Bug),
                    message,
                });
            }

            match frame.into_data() {
                Ok(data) if data.is_empty() => {}
                Ok(data) => return Ok(Some(data)),
                Err(_) => {}
            }
        }
    }

    /// The whole reply, of at most `limit` bytes.
    async fn collect(&mut self, limit: usize) -> Result<Vec<u8>, ClientError> {
        let mut out = Vec::new();
        while let Some(piece) = self.next().await? {
            if out.len() + piece.len() > limit {
                return Err(ClientError::Malformed {
                    reason: format!("the response exceeds {limit} bytes"),
                });
            }
            out.extend_from_slice(&piece);
        }
        Ok(out)
    }

    /// The whole reply as bytes.
    pub async fn bytes(mut self) -> Result<Vec<u8>, ClientError> {
        self.collect(REPLY_LIMIT_BYTES).await
    }

    /// The whole reply as one JSON value.
    pub async fn json<T: serde::de::DeserializeOwned>(self) -> Result<T, ClientError> {
        let bytes = self.bytes().await?;
        serde_json::from_slice(&bytes).map_err(|e| ClientError::Malformed {
            reason: e.to_string(),
        })
    }

    /// Reads the reply as one JSON value a line.
    pub fn lines(self) -> Lines {
        Lines {
            reply: self,
            buffer: Vec::new(),
            parsed: 0,
            searched: 0,
        }
    }
}

/// A reply of one JSON value a line.
pub struct Lines {
    reply: Reply,
    buffer: Vec<u8>,
    /// Bytes of the buffer that were parsed; they are removed when more data is needed, not line by
    /// line.
    parsed: usize,
    /// End of the part of the buffer that was searched for a newline.
    searched: usize,
}

impl Lines {
    /// The next value; `None` at the end.
    pub async fn next<T: serde::de::DeserializeOwned>(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            if let Some(more) = self.buffer[self.searched..]
                .iter()
                .position(|&b| b == b'\n')
            {
                let end = self.searched + more;
                let line = &self.buffer[self.parsed..end];
                self.parsed = end + 1;
                self.searched = end + 1;
                if line.trim_ascii().is_empty() {
                    continue;
                }
                return Self::parse(line).map(Some);
            }

            if self.buffer.len() - self.parsed > REPLY_LIMIT_BYTES {
                return Err(ClientError::Malformed {
                    reason: "a line exceeds 64 MiB".into(),
                });
            }

            self.buffer.drain(..std::mem::take(&mut self.parsed));
            self.searched = self.buffer.len();
            match self.reply.next().await? {
                Some(piece) => self.buffer.extend_from_slice(&piece),
                None if self.buffer.trim_ascii().is_empty() => return Ok(None),
                None => {
                    self.searched = 0;
                    let rest = std::mem::take(&mut self.buffer);
                    return Self::parse(&rest).map(Some);
                }
            }
        }
    }

    fn parse<T: serde::de::DeserializeOwned>(line: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice(line).map_err(|e| ClientError::Malformed {
            reason: e.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    fn connect(address: &str) -> Transport {
        Transport::new(Link::Remote(Box::new(Pool::new(address).unwrap())))
    }

    #[test]
    fn queries_are_escaped() {
        let request = ApiRequest::post("/api/v0/cat")
            .arg("/ipfs/Q/ä b")
            .with("offset", 3);
        assert_eq!(
            request.uri().unwrap().to_string(),
            "/api/v0/cat?arg=%2Fipfs%2FQ%2F%C3%A4%20b&offset=3"
        );
    }

    async fn lines(pieces: Vec<Vec<u8>>) -> Result<Vec<u64>, ClientError> {
        let pieces = futures::stream::iter(pieces.into_iter().map(Ok::<_, std::io::Error>));
        let mut lines = Reply {
            body: Body::from_stream(pieces),
            limit: None,
            length: None,
        }
        .lines();
        let mut out = Vec::new();
        while let Some(number) = lines.next().await? {
            out.push(number);
        }
        Ok(out)
    }

    #[tokio::test]
    async fn lines_are_found_wherever_pieces_end() {
        let text = b"1\n22\n\n  \n333\n4444\n55";
        for size in 1..=text.len() {
            let pieces = text.chunks(size).map(<[u8]>::to_vec).collect();
            assert_eq!(
                lines(pieces).await.unwrap(),
                [1, 22, 333, 4444, 55],
                "in pieces of {size}"
            );
        }

        assert!(lines(vec![b"1\nx\n".to_vec()]).await.is_err());
        let endless = vec![vec![b' '; 1 << 20]; 66];
        assert!(
            lines(endless)
                .await
                .unwrap_err()
                .to_string()
                .contains("64 MiB")
        );
    }

    /// Answers every request with the number of its connection.
    async fn answer(mut stream: TcpStream, number: usize) {
        let mut request = Vec::new();
        while stream
            .read_buf(&mut request)
            .await
            .is_ok_and(|read| read > 0)
        {
            if request.ends_with(b"\r\n\r\n") {
                let reply = format!("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n{number}");
                stream.write_all(reply.as_bytes()).await.unwrap();
                request.clear();
            }
        }
    }

    #[tokio::test]
    async fn connections_are_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let transport = connect(&listener.local_addr().unwrap().to_string());
        let tasks = Tasks::new();
        let connections = tasks.clone();
        tasks.spawn("server", async move {
            for number in 1..=usize::MAX {
                connections.spawn(
                    "connection",
                    answer(listener.accept().await.unwrap().0, number),
                );
            }
        });

        let mut numbers = BTreeSet::new();
        for _ in 0..100 {
            numbers.insert(
                transport
                    .send(ApiRequest::get("/"))
                    .await
                    .unwrap()
                    .json::<usize>()
                    .await
                    .unwrap(),
            );
        }

        assert!(numbers.len() < 10, "{numbers:?}");
        tasks.stop();
    }

    #[tokio::test]
    async fn errors_name_a_port_without_a_listener() {
        let address = TcpListener::bind("127.0.0.1:0")
            .await
            .unwrap()
            .local_addr()
            .unwrap()
            .to_string();
        let transport = connect(&address);
        let Err(ClientError::Unreachable {
            address: named,
            reason,
        }) = transport.send(ApiRequest::get("/")).await.map(drop)
        else {
            panic!("nothing listens there")
        };
        assert_eq!(
            (named, reason.contains("refused")),
            (address, true),
            "{reason}"
        );
    }
}
