//! Sans-IO: the status and headers of a response, and conditional requests.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::Response,
};
use bytes::Bytes;
use maud::Markup;
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::gateway::request::UNRESERVED;

pub(crate) const IPFS_URI: HeaderName = HeaderName::from_static("ipfs-uri");
pub(crate) const X_IPFS_PATH: HeaderName = HeaderName::from_static("x-ipfs-path");
pub(crate) const X_IPFS_ROOTS: HeaderName = HeaderName::from_static("x-ipfs-roots");

/// The budget for a response's headers. nginx accepts 4 KiB by default; the rest is left for the
/// status line and the headers that the server adds.
const MAX_HEADER_BYTES: usize = 3900;

/// How long a response may be cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    Immutable,
    /// A page about immutable content, whose layout may change.
    Generated,
    For(Duration),
    Unknown,
}

/// A response without its body.
pub(crate) struct Head {
    pub status: StatusCode,
    pub headers: HeaderMap,
}

impl Head {
    pub(super) fn new(status: StatusCode) -> Self {
        Head {
            status,
            headers: HeaderMap::with_capacity(20),
        }
    }

    /// A successful response with this entity tag.
    pub(super) fn cached(tag: &str, freshness: Freshness) -> Self {
        let mut head = Head::new(StatusCode::OK);
        head.set(header::ETAG, ["\"", tag, "\""].concat());
        head.set_freshness(freshness);
        head
    }

    pub(crate) fn set_freshness(&mut self, freshness: Freshness) {
        let name = header::CACHE_CONTROL;
        match freshness {
            Freshness::Immutable => self.set_static(name, "public, max-age=29030400, immutable"),
            Freshness::Generated => self.set_static(
                name,
                "public, max-age=604800, stale-while-revalidate=2678400",
            ),
            Freshness::For(ttl) => self.set(name, format!("public, max-age={}", ttl.as_secs())),
            Freshness::Unknown => {
                self.headers.remove(name);
            }
        }
    }

    /// Sets a header, unless the value has control characters. Callers encode untrusted text first.
    pub(super) fn set(&mut self, name: HeaderName, value: String) {
        if let Ok(value) = HeaderValue::try_from(value) {
            self.headers.insert(name, value);
        }
    }

    pub(crate) fn set_static(&mut self, name: HeaderName, value: &'static str) {
        self.headers.insert(name, HeaderValue::from_static(value));
    }

    pub(crate) fn set_url(&mut self, name: HeaderName, url: &str) {
        self.set(
            name,
            utf8_percent_encode(url, const { &CONTROLS.add(b' ').add(b'\\') }).to_string(),
        );
    }

    /// Sets a type that browsers must not replace by a guess.
    pub(crate) fn set_exact_type(&mut self, media_type: &'static str) {
        self.set_static(header::CONTENT_TYPE, media_type);
        self.set_static(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    }

    /// Whether the client has this response already.
    pub(crate) fn is_cached_by(&self, request: &HeaderMap) -> bool {
        fn opaque(tag: &[u8]) -> &[u8] {
            tag.strip_prefix(b"W/").unwrap_or(tag)
        }

        if !self.status.is_success() {
            return false;
        }
        let Some(etag) = self.headers.get(header::ETAG) else {
            return false;
        };

        if !request.contains_key(header::IF_NONE_MATCH) {
            let since = request.get(header::IF_MODIFIED_SINCE);
            return since.is_some() && since == self.headers.get(header::LAST_MODIFIED);
        }

        let lists = request.get_all(header::IF_NONE_MATCH).into_iter();
        let mut tags = lists
            .flat_map(|list| list.as_bytes().split(|byte| *byte == b','))
            .map(<[u8]>::trim_ascii);
        tags.any(|tag| tag == b"*" || opaque(tag) == opaque(etag.as_bytes()))
    }

    /// Whether `Range` applies: `If-Range` is absent, or matches this response.
    pub(crate) fn allows_range(&self, request: &HeaderMap) -> bool {
        let is_own = |value| {
            [header::ETAG, header::LAST_MODIFIED]
                .iter()
                .any(|own| self.headers.get(own) == Some(value))
        };
        self.status.is_success() && request.get(header::IF_RANGE).is_none_or(is_own)
    }

    pub(crate) fn not_modified(self) -> Response {
        Head {
            status: StatusCode::NOT_MODIFIED,
            ..self
        }
        .with_body(Body::empty())
    }

    /// Completes the response with one of the gateway's own pages, in which no script may run.
    pub(crate) fn with_page(mut self, page: Markup) -> Response {
        self.set_exact_type("text/html; charset=utf-8");
        self.set_static(
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; img-src data:",
        );
        self.with_bytes(page.into_string().into())
    }

    pub(super) fn with_bytes(mut self, bytes: Bytes) -> Response {
        self.headers
            .insert(header::CONTENT_LENGTH, bytes.len().into());
        self.with_body(bytes.into())
    }

    pub(crate) fn with_body(self, body: Body) -> Response {
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        response
    }
}

/// Removes headers that only describe the path, until the rest fits a reverse proxy's buffer.
pub(crate) fn fit_for_proxies(headers: &mut HeaderMap) {
    for optional in [
        IPFS_URI,
        header::CONTENT_LOCATION,
        X_IPFS_ROOTS,
        X_IPFS_PATH,
    ] {
        let bytes: usize = headers
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len() + ": \r\n".len())
            .sum();
        if bytes <= MAX_HEADER_BYTES {
            return;
        }
        headers.remove(optional);
    }
}

/// A `Content-Disposition` (RFC 6266), with the name in ASCII and in UTF-8.
pub(crate) fn disposition(is_attachment: bool, name: &str) -> String {
    let name = name.replace(|c: char| c.is_control() || matches!(c, '/' | '\\'), "_");
    let ascii = name.replace(|c: char| !c.is_ascii() || matches!(c, '"' | '%' | ';'), "_");
    let kind = if is_attachment {
        "attachment"
    } else {
        "inline"
    };
    format!(
        "{kind}; filename=\"{ascii}\"; filename*=UTF-8''{}",
        utf8_percent_encode(&name, UNRESERVED)
    )
}
