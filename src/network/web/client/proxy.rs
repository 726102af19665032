//! The proxy that the environment names for HTTPS: `HTTPS_PROXY`, except for the hosts in
//! `NO_PROXY` and for loopback.

use std::net::IpAddr;

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use crate::web::WebError;

pub(super) struct EnvironmentProxy(Matcher);

/// The value of a variable, which may also be written in lower case.
fn variable(name: &str) -> Option<String> {
    let values = [name, &name.to_lowercase()].map(std::env::var);
    values.into_iter().flatten().find(|text| !text.is_empty())
}

impl EnvironmentProxy {
    /// `None` if the environment names no proxy.
    pub fn read() -> Option<Self> {
        let exceptions = variable("NO_PROXY").unwrap_or_default();
        Some(Self::new(&variable("HTTPS_PROXY")?, &exceptions))
    }

    fn new(proxy: &str, exceptions: &str) -> Self {
        let builder = |proxy: &str| Matcher::builder().https(proxy).no(exceptions);

        // A proxy that cannot be used must fail its requests, and not let them go out directly.
        let refusing = |_| builder("https://invalid").build_lossy();
        EnvironmentProxy(builder(proxy).build_strict().unwrap_or_else(refusing))
    }

    /// The proxy for a URL; `None` if it is reached directly.
    pub fn route(&self, uri: &Uri) -> Result<Option<Intercept>, WebError> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if is_loopback || host == "localhost" {
            return Ok(None);
        }

        match self.0.intercept(uri) {
            Some(proxy) if proxy.uri().scheme_str() != Some("http") => Err(WebError::Broken {
                reason: "invalid HTTPS_PROXY: expected http://[USER:PASSWORD@]HOST:PORT".into(),
            }),
            proxy => Ok(proxy),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_to_other_hosts_takes_the_proxy() {
        let proxy = EnvironmentProxy::new("me:secret@proxy.test:3128", ".lan.test, 10.0.0.0/8");
        let route = |url: &str| proxy.route(&url.parse().unwrap()).unwrap();

        let found = route("https://router.test/routing/v1").unwrap();
        assert_eq!(found.uri().to_string(), "http://proxy.test:3128/");
        assert!(found.basic_auth().is_some());
        for direct in [
            "http://router.test",
            "https://router.lan.test",
            "https://10.1.2.3",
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
