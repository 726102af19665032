//! Rejects requests of foreign web pages (CSRF) and DNS rebinding. A browser sends the origin of
//! the page (`Origin`, `Referer`, `Sec-Fetch-Site`) and the resolved name (`Host`); by default only
//! loopback names are allowed.

use axum::{
    extract::Request,
    http::{HeaderMap, Uri, header},
    middleware::Next,
    response::{IntoResponse, Response},
};

use ipfs_kit_base::Kind;

use super::HttpError;

/// Middleware that answers 403 to forbidden requests.
pub async fn check(request: Request, next: Next) -> Response {
    let Err(why) = verdict(request.headers(), request.uri(), &Trust::default()) else {
        return next.run(request).await;
    };
    warn!(why, path = request.uri().path(), "request refused");
    HttpError::new(Kind::Denied, format!("403 - Forbidden: {why}")).into_response()
}

/// The hosts and origins that are allowed besides loopback names and the API's own pages.
#[derive(Default)]
pub struct Trust<'a> {
    pub any_host: bool,
    pub origins: &'a [String],
}

/// Whether the request has exactly one `Origin`, and `origins` lists it.
pub(super) fn has_listed_origin(headers: &HeaderMap, origins: &[String]) -> bool {
    let mut values = headers.get_all(header::ORIGIN).iter();
    values
        .next()
        .is_some_and(|origin| origins.iter().any(|listed| origin == listed))
        && values.next().is_none()
}

/// Rejects every browser. Needed for GET under `/api/v0`, which an image or a link can send without
/// revealing its origin.
pub(super) fn refuse_browsers(headers: &HeaderMap) -> Result<(), &'static str> {
    let is_browser = ["origin", "referer", "sec-fetch-site"]
        .iter()
        .any(|name| headers.contains_key(*name))
        || headers
            .get(header::USER_AGENT)
            .is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla"));
    if is_browser {
        Err("browsers must use POST for /api/v0")
    } else {
        Ok(())
    }
}

/// Checks a request's host and origin. The error is the reason for refusing it.
pub fn verdict(headers: &HeaderMap, uri: &Uri, trust: &Trust<'_>) -> Result<(), &'static str> {
    let host_header = headers
        .get(header::HOST)
        .map(|h| h.to_str().unwrap_or_default());
    let host = host_header
        .or_else(|| uri.authority().map(|a| a.as_str()))
        .ok_or("the request has no Host header")?;
    let (name, port) = split_port(host);
    if !(trust.any_host || is_loopback(name)) || headers.get_all(header::HOST).iter().count() > 1 {
        return Err(
            "the Host header is not a loopback name; call the API as 127.0.0.1 or localhost",
        );
    }

    if has_listed_origin(headers, trust.origins) {
        return Ok(());
    }

    for header in [header::ORIGIN, header::REFERER] {
        for value in headers.get_all(&header) {
            let page = value.to_str().ok().and_then(page_host);
            let is_same_origin = page.is_some_and(|page| {
                let (page_name, page_port) = split_port(page);
                page_port == port
                    && (page_name.eq_ignore_ascii_case(name)
                        || is_loopback(page_name) && is_loopback(name))
            });
            if !is_same_origin {
                return Err(
                    "the request comes from a web page of another origin; see the setting \
                     `api.cors_origins`",
                );
            }
        }
    }

    match headers.get("sec-fetch-site").map(|v| v.as_bytes()) {
        None | Some(b"none" | b"same-origin") => Ok(()),
        Some(_) => Err("the request comes from a web page of another site"),
    }
}

/// The host and port of an origin or address such as `http://localhost:5001/webui`.
fn page_host(url: &str) -> Option<&str> {
    let rest = url
        .strip_prefix("http://")
        .or_else(|| url.strip_prefix("https://"))?;
    let host = rest.split(['/', '?', '#']).next()?;
    (!host.contains('@')).then_some(host)
}

fn split_port(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()) => {
            (name, Some(port))
        }
        _ => (host, None),
    }
}

fn is_loopback(name: &str) -> bool {
    let bare = name
        .strip_prefix('[')
        .and_then(|n| n.strip_suffix(']'))
        .unwrap_or(name);
    bare.eq_ignore_ascii_case("localhost")
        || bare
            .parse::<std::net::IpAddr>()
            .is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(pairs: &[(&'static str, &str)]) -> bool {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, value.parse().unwrap());
        }
        verdict(&headers, &Uri::from_static("/api/v0/id"), &Trust::default()).is_ok()
    }

    #[test]
    fn local_programs_are_allowed() {
        for host in [
            "127.0.0.1:5001",
            "localhost:5001",
            "[::1]:5001",
            "LOCALHOST",
            "127.8.8.8:1",
        ] {
            assert!(ask(&[("host", host)]), "{host}");
        }

        assert!(ask(&[
            ("host", "localhost:5001"),
            ("origin", "http://127.0.0.1:5001")
        ]));
        assert!(ask(&[
            ("host", "localhost:5001"),
            ("referer", "http://localhost:5001/x?y"),
            ("sec-fetch-site", "same-origin")
        ]));
    }

    #[test]
    fn foreign_origins_and_rebound_hosts_are_rejected() {
        for host in [
            "",
            "evil.example",
            "evil.example:5001",
            "127.0.0.1.evil.example:5001",
            "localhost.evil:5001",
            "10.0.0.1:5001",
            "localhost:x",
        ] {
            assert!(!ask(&[("host", host)]), "{host}");
        }
        assert!(!ask(&[]));
        assert!(!ask(&[
            ("host", "localhost:5001"),
            ("host", "evil.example")
        ]));

        let own = ("host", "localhost:5001");
        for origin in [
            "https://evil.example",
            "null",
            "http://localhost:3000",
            "http://localhost",
            "http://a@localhost:5001",
            "file://",
            "http://localhost:5001.evil.example",
        ] {
            assert!(!ask(&[own, ("origin", origin)]), "{origin}");
            assert!(!ask(&[own, ("referer", origin)]), "{origin}");
        }

        assert!(!ask(&[own, ("sec-fetch-site", "cross-site")]));
        assert!(!ask(&[
            own,
            ("origin", "http://localhost:5001"),
            ("origin", "http://evil.example")
        ]));
    }
}
