//! The proxy that the environment names for HTTPS: `HTTPS_PROXY` or `ALL_PROXY`, except for the
//! hosts in `NO_PROXY` and for loopback.

use std::net::IpAddr;

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use crate::WebError;

const HTTPS_PORT: u16 = 443;

pub(super) struct EnvironmentProxy {
    proxy: String,
    exceptions: String,
}

/// The value of a variable, which may also be written in lower case.
fn variable(name: &str) -> Option<String> {
    let values = [name, &name.to_lowercase()].map(std::env::var);
    values.into_iter().flatten().find(|text| !text.is_empty())
}

impl EnvironmentProxy {
    /// `None` if the environment names no proxy.
    pub(super) fn read() -> Option<Self> {
        let proxy = variable("HTTPS_PROXY").or_else(|| variable("ALL_PROXY"))?;
        Some(Self::new(&proxy, &variable("NO_PROXY").unwrap_or_default()))
    }

    fn new(proxy: &str, exceptions: &str) -> Self {
        EnvironmentProxy {
            proxy: proxy.into(),
            exceptions: exceptions.into(),
        }
    }

    fn matcher(&self, port: u16) -> Matcher {
        let entries = self.exceptions.split(',');
        let hosts = Vec::from_iter(entries.filter_map(|entry| excepted_host(entry.trim(), port)));
        let builder = |proxy: &str| Matcher::builder().https(proxy).no(hosts.join(","));

        // A proxy that cannot be used must fail its requests, and not let them go out directly.
        let refusing = |_| builder("https://invalid").build_lossy();
        builder(&self.proxy).build_strict().unwrap_or_else(refusing)
    }

    /// The proxy for a URL; `None` if it is reached directly.
    pub(super) fn route(&self, uri: &Uri) -> Result<Option<Intercept>, WebError> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if is_loopback || host == "localhost" {
            return Ok(None);
        }

        let port = uri.port_u16().unwrap_or(HTTPS_PORT);
        match self.matcher(port).intercept(uri) {
            Some(proxy) if proxy.uri().scheme_str() != Some("http") => Err(WebError::Broken {
                reason: "invalid HTTPS_PROXY or ALL_PROXY: expected \
                    http://[USER:PASSWORD@]HOST:PORT"
                    .into(),
            }),
            proxy => Ok(proxy),
        }
    }
}

/// An entry of `NO_PROXY` as [`Matcher`] reads it; `None` if it names another port. Go's programs
/// also accept `*.DOMAIN` and `HOST:PORT`.
fn excepted_host(entry: &str, port: u16) -> Option<&str> {
    let entry = entry.strip_prefix("*.").unwrap_or(entry);
    match entry.rsplit_once(':') {
        Some((host, named)) if host.ends_with(']') || !host.contains(':') => {
            (named.parse() == Ok(port)).then(|| host.trim_matches(['[', ']']))
        }
        _ => Some(entry),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_to_other_hosts_takes_the_proxy() {
        let exceptions = ".lan.test, 10.0.0.0/8, *.wild.test, router.test:8443, fd00::/8";
        let proxy = EnvironmentProxy::new("me:secret@proxy.test:3128", exceptions);
        let route = |url: &str| proxy.route(&url.parse().unwrap()).unwrap();

        let found = route("https://router.test/routing/v1").unwrap();
        assert_eq!(found.uri().to_string(), "http://proxy.test:3128/");
        assert!(found.basic_auth().is_some());
        for direct in [
            "http://router.test",
            "https://router.lan.test",
            "https://router.wild.test",
            "https://router.test:8443",
            "https://10.1.2.3",
            "https://[fd00::1]",
            "https://localhost:8080",
            "https://[::1]",
        ] {
            assert!(route(direct).is_none(), "{direct}");
        }

        for unusable in ["socks5://proxy.test", "ftp://proxy.test", "a b"] {
            let proxy = EnvironmentProxy::new(unusable, "");
            assert!(
                proxy
                    .route(&"https://router.test".parse().unwrap())
                    .is_err()
            );
        }
    }
}
