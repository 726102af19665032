//! Sends requests to a node, over a connection or to the router of a node in this process, and
//! reads the replies.

use std::time::Duration;

use axum::{
    Router,
    body::Body,
    http::{HeaderValue, Method, Request, StatusCode, Uri, header},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use tower::ServiceExt;

pub(super) use super::pool::Pool;
use super::{ClientError, upload};
use crate::{
    base::Kind,
    http::{
        error::ErrorBody,
        reply::{CONTENT_LENGTH, STREAM_ERROR},
    },
};

/// Most bytes of a reply that is not streamed.
const REPLY_LIMIT_BYTES: usize = 64 * 1024 * 1024;
/// Most bytes of an error message.
const ERROR_LIMIT_BYTES: usize = 64 * 1024;
/// Most bytes of arguments in a URI, which may have 64 KiB; percent-encoding can triple them.
const ARGS_BYTES: usize = 16 * 1024;
/// Added to the node's own time limit, so that its error arrives, which names the cause.
const GRACE: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct Transport {
    pub link: Link,
    /// Boxed, so that `Client` has no interior mutability and keeps its auto traits.
    pub authorization: Option<Box<HeaderValue>>,
}

#[derive(Clone)]
pub(super) enum Link {
    Remote(Box<Pool>),
    Local(Router),
}

/// A request under construction.
pub(super) struct ApiRequest {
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

    /// Adds several arguments: to the URI, whose length is limited, or as the lines of a file when
    /// they are long.
    pub fn args(self, values: &[String]) -> ApiRequest {
        // Arguments that do not fit on a line stay in the URI, even if the node then refuses it as
        // too long.
        let lines = values
            .iter()
            .all(|v| !v.is_empty() && v.trim() == v && !v.contains('\n'));
        if !lines || values.iter().map(String::len).sum::<usize>() <= ARGS_BYTES {
            return values.iter().fold(self, |ask, value| ask.arg(value));
        }
        let (boundary, body) = upload::single("", values.join("\n").as_bytes());
        ApiRequest {
            body: Body::from(body),
            content_type: Some(format!("multipart/form-data; boundary={boundary}")),
            ..self
        }
    }

    pub fn with(mut self, name: &'static str, value: impl ToString) -> ApiRequest {
        self.query.push((name, value.to_string()));
        self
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
            reason: format!("no valid URI for {}: {e}", self.path),
        })
    }
}

/// Percent-encodes everything but letters, digits and `-._~`.
pub(super) fn escape(text: &str) -> String {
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
    /// Sends the request; an error status becomes [`ClientError::Refused`].
    ///
    /// Boxed, so that the HTTP client is compiled with this crate and not again with each program
    /// that polls it.
    pub fn send(&self, ask: ApiRequest) -> BoxFuture<'_, Result<Reply, ClientError>> {
        Box::pin(self.exchange(ask))
    }

    async fn exchange(&self, ask: ApiRequest) -> Result<Reply, ClientError> {
        let limit = ask.limit;
        let mut request = Request::new(Body::empty());
        *request.method_mut() = ask.method.clone();
        *request.uri_mut() = ask.uri()?;
        let headers = request.headers_mut();
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(
            header::USER_AGENT,
            HeaderValue::from_static(concat!("ipfs-kit/", env!("CARGO_PKG_VERSION"))),
        );
        if let Some(kind) = ask
            .content_type
            .as_deref()
            .and_then(|k| HeaderValue::from_str(k).ok())
        {
            headers.insert(header::CONTENT_TYPE, kind);
        }
        if let Some(authorization) = self.authorization.clone() {
            headers.insert(header::AUTHORIZATION, *authorization);
        }
        *request.body_mut() = ask.body;
        let response = with_limit(limit, "an answer", self.send_raw(request)).await??;
        tracing::debug!(route = ask.path, status = response.0.as_u16(), "answered");
        let mut reply = Reply {
            body: response.1,
            limit,
            length: response.2,
        };
        if response.0.is_success() {
            return Ok(reply);
        }
        let text = reply.collect(ERROR_LIMIT_BYTES).await?;
        Err(match serde_json::from_slice::<ErrorBody>(&text) {
            Ok(ErrorBody {
                kind, mut message, ..
            }) => {
                // The daemon does not know this client's route or method.
                if message.starts_with("404 - ") || message.starts_with("405 - ") {
                    message += "; the daemon may be of an earlier build than this command: start it again with this one";
                }
                ClientError::Refused {
                    kind: kind.unwrap_or(Kind::Bug),
                    message,
                }
            }
            Err(_) => {
                let shown: String = String::from_utf8_lossy(&text).chars().take(300).collect();
                ClientError::Malformed {
                    reason: format!("{}: {}", response.0, shown.trim()),
                }
            }
        })
    }

    async fn send_raw(
        &self,
        mut request: Request<Body>,
    ) -> Result<(StatusCode, Body, Option<u64>), ClientError> {
        let response = match &self.link {
            Link::Local(router) => {
                request
                    .headers_mut()
                    .insert(header::HOST, HeaderValue::from_static("localhost"));
                match router.clone().oneshot(request).await {
                    Ok(response) => response,
                    Err(never) => match never {},
                }
            }
            Link::Remote(pool) => pool.send(request).await?,
        };
        let (head, body) = response.into_parts();
        let length = head
            .headers
            .get(CONTENT_LENGTH)
            .and_then(|length| length.to_str().ok()?.parse().ok());
        Ok((head.status, body, length))
    }
}

fn broken(error: impl std::error::Error) -> ClientError {
    let mut reason = error.to_string();
    let mut source = error.source();
    while let Some(deeper) = source {
        reason = format!("{reason}: {deeper}");
        source = deeper.source();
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
        Some(limit) => tokio::time::timeout(limit.saturating_add(GRACE), work)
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
                with_limit(self.limit, "the rest of the answer", self.body.frame()).await?
            else {
                return Ok(None);
            };
            let frame = frame.map_err(broken)?;
            if let Some(trailers) = frame.trailers_ref()
                && let Some(error) = trailers.get(STREAM_ERROR)
            {
                let message = String::from_utf8_lossy(error.as_bytes()).into_owned();
                return Err(ClientError::Refused {
                    kind: Kind::Bug,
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
                    reason: format!("an answer of over {limit} bytes"),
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
                (self.parsed, self.searched) = (end + 1, end + 1);
                if line.trim_ascii().is_empty() {
                    continue;
                }
                return Self::parse(line).map(Some);
            }
            if self.buffer.len() - self.parsed > REPLY_LIMIT_BYTES {
                return Err(ClientError::Malformed {
                    reason: "a line of over 64 MiB".into(),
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
    use crate::{Client, base::Tasks};

    #[test]
    fn queries_are_escaped() {
        let ask = ApiRequest::post("/api/v0/cat")
            .arg("/ipfs/Q/ä b")
            .with("offset", 3);
        assert_eq!(
            ask.uri().unwrap().to_string(),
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
        let transport = Client::connect(&listener.local_addr().unwrap().to_string())
            .unwrap()
            .transport;
        let tasks = Tasks::new();
        let connections = tasks.clone();
        tasks.spawn("server", async move {
            for number in 1.. {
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
        let transport = Client::connect(&address).unwrap().transport;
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
