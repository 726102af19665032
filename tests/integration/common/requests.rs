//! Raw HTTP requests to a daemon's API, independent of the product's client.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use serde_json::Value;

use super::{Daemon, WAIT_TIMEOUT};

/// The header of a JSON body.
pub const JSON: (&str, &str) = ("Content-Type", "application/json");
/// The header of a body made by [`form`].
pub const FORM: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=xyz");

/// The `HOST:PORT` of a multiaddress such as `/ip4/127.0.0.1/tcp/5001`.
pub fn host_and_port(address: &str) -> String {
    let parts: Vec<&str> = address.split('/').collect();
    format!("{}:{}", parts[2], parts[4])
}

impl Daemon {
    pub fn api_port(&self) -> u16 {
        self.api.split('/').nth(4).unwrap().parse().unwrap()
    }

    /// Opens a connection to the API, whose reads fail after [`WAIT_TIMEOUT`].
    pub fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(host_and_port(&self.api)).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream
    }

    /// The integer value of a series of `/metrics`, named with its labels; `None` if it is absent.
    pub fn metric(&self, series: &str) -> Option<u64> {
        let (status, _, metrics) = http(self, "GET /metrics", &[], "");
        assert_eq!(status, 200, "{metrics}");

        metrics
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }
}

/// Sends a request with a JSON or empty body, which must get status 200; returns the JSON reply.
#[track_caller]
pub fn http_json(daemon: &Daemon, request: &str, body: &str) -> Value {
    let (status, _, reply) = http(daemon, request, &[JSON], body);
    assert_eq!(status, 200, "{request}: {reply}");
    serde_json::from_str(&reply).unwrap()
}

/// Sends a raw HTTP request; returns status, headers and body as text.
pub fn http(
    daemon: &Daemon,
    request: &str,
    headers: &[(&str, &str)],
    body: impl AsRef<[u8]>,
) -> (u16, String, String) {
    let (status, head, body) = http_bytes(daemon, request, headers, body);
    (status, head, String::from_utf8_lossy(&body).into_owned())
}

/// Sends a raw HTTP request; returns status, lower-case headers and the decoded body without
/// trailers.
///
/// `{host}` in the value of a header stands for the address of the API.
pub fn http_bytes(
    daemon: &Daemon,
    request: &str,
    headers: &[(&str, &str)],
    body: impl AsRef<[u8]>,
) -> (u16, String, Vec<u8>) {
    let body = body.as_ref();
    let host = host_and_port(&daemon.api);
    let mut stream = TcpStream::connect(&host).unwrap();

    let mut text = format!(
        "{request} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n",
        body.len()
    );
    if !headers.iter().any(|(name, _)| *name == "Host") {
        text.push_str(&format!("Host: {host}\r\n"));
    }
    for (name, value) in headers {
        text.push_str(&format!("{name}: {}\r\n", value.replace("{host}", &host)));
    }

    // The server may reject the request and close the connection before the whole body is sent.
    let _ = stream
        .write_all(format!("{text}\r\n").as_bytes())
        .and_then(|()| stream.write_all(body));
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);

    parse_response(&response)
}

/// Splits a response into its status, its lower-case head and its decoded body.
fn parse_response(response: &[u8]) -> (u16, String, Vec<u8>) {
    let end = response
        .windows(4)
        .position(|four| four == b"\r\n\r\n")
        .expect("a response has a head");
    let head = String::from_utf8_lossy(&response[..end]).to_lowercase();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();

    let rest = &response[end + 4..];
    let body = if head.contains("transfer-encoding: chunked") {
        decode_chunks(rest)
    } else {
        rest.to_vec()
    };
    (status, head, body)
}

/// Joins the chunks of a body, which may be cut off.
fn decode_chunks(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(end) = rest.windows(2).position(|two| two == b"\r\n") {
        let size = std::str::from_utf8(&rest[..end])
            .ok()
            .and_then(|text| usize::from_str_radix(text, 16).ok());
        let Some(size @ 1..) = size else { break };

        body.extend_from_slice(&rest[end + 2..(end + 2 + size).min(rest.len())]);
        rest = rest.get(end + 4 + size..).unwrap_or_default();
    }
    body
}

/// A multipart body with one part, for the header `FORM`.
pub fn form(name: &str, bytes: &[u8]) -> Vec<u8> {
    let head = format!(
        "--xyz\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n"
    );
    [head.as_bytes(), bytes, b"\r\n--xyz--\r\n"].concat()
}
