//! Sans-IO: the base URL of a router, a gateway or a provider, and the id of its reputation.

use std::{fmt, sync::Arc};

use hyper::{
    Method, Uri,
    header::{ACCEPT, HOST},
};
use libp2p::multiaddr::Protocol;
use sha2::{Digest, Sha256};
use url::Url;

use ipfs_kit_base::{Multiaddr, PeerId};
use ipfs_kit_web::{Body, Request};

/// An endpoint's id is an identity multihash with this prefix, which no public key has.
const ID_PREFIX: &[u8] = b"http";
const ID_DIGEST_BYTES: usize = 20;
const MAX_URL_BYTES: usize = 1024;
const ROUTING_PATH: &str = "/routing/v1";
/// Displayed in place of a URL's path, which may hold an access key.
const HIDDEN: &str = "(hidden)";

/// A URL to which paths are appended. It is formatted as its origin, so no log has its path.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    base: Arc<str>,
    id: PeerId,
    /// Whether this is a router that is asked only for providers, not for peers or names.
    pub(super) providers_only: bool,
}

/// Whether an id is that of an [`Endpoint`].
pub(crate) fn is_endpoint(id: &PeerId) -> bool {
    id.as_ref().code() == 0 && id.as_ref().digest().starts_with(ID_PREFIX)
}

/// A URL for display: without its path, unless that is one of the protocols' own.
pub fn hide_path(url: &str) -> String {
    let host = url.find("://").map_or(0, |scheme| scheme + "://".len());
    let Some(slash) = url[host..].find('/') else {
        return url.to_owned();
    };

    let (origin, path) = url.split_at(host + slash);
    match path.trim_end_matches('/') {
        "" | "/ipfs" | ROUTING_PATH | "/routing/v1/providers" => url.to_owned(),
        _ => format!("{origin}/{HIDDEN}"),
    }
}

/// A URL in its normal form, without a trailing slash.
fn normalize(text: &str) -> Result<String, String> {
    // The error does not quote the URL, which may contain a password.
    if text.contains(['@', '?', '#']) {
        return Err("a URL with a user, a query or a fragment".into());
    }
    if text.ends_with(HIDDEN) {
        return Err(format!("`{HIDDEN}` in place of a URL's path"));
    }

    let url = Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .filter(|url| url.as_str().len() <= MAX_URL_BYTES && url.as_str().parse::<Uri>().is_ok());
    let url = url.ok_or_else(|| {
        format!(
            "`{:.80}`, which is not a valid `https://` or `http://` URL",
            hide_path(text)
        )
    })?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// Removes `suffix` from the path of `url`, but not from its host.
fn strip_path_suffix<'a>(url: &'a str, suffix: &str) -> Option<&'a str> {
    url.strip_suffix(suffix).filter(|rest| rest.contains("://"))
}

impl Endpoint {
    fn new(base: &str, providers_only: bool) -> Endpoint {
        let digest = [ID_PREFIX, &Sha256::digest(base)[..ID_DIGEST_BYTES]].concat();
        let id = PeerId::from_bytes(&[&[0, digest.len() as u8], &digest[..]].concat());
        Endpoint {
            base: base.into(),
            id: id.expect("a short inline multihash is a peer id"),
            providers_only,
        }
    }

    /// Parses a gateway's URL, with or without `/ipfs`. The error is a noun phrase that describes
    /// the invalid text.
    pub fn gateway(text: &str) -> Result<Endpoint, String> {
        let url = normalize(text)?;
        Ok(Endpoint::new(
            strip_path_suffix(&url, "/ipfs").unwrap_or(&url),
            false,
        ))
    }

    /// A router's URL, with or without `/routing/v1`. With `/routing/v1/providers` it is asked for
    /// providers only.
    pub fn router(text: &str) -> Result<Endpoint, String> {
        let url = normalize(text)?;
        let providers_only = strip_path_suffix(&url, &format!("{ROUTING_PATH}/providers"));
        let root = providers_only
            .or(strip_path_suffix(&url, ROUTING_PATH))
            .unwrap_or(&url);
        Ok(Endpoint::new(
            &format!("{root}{ROUTING_PATH}"),
            providers_only.is_some(),
        ))
    }

    /// The URL of `/HOST/tcp/PORT/tls/http` or `…/https`. Plain HTTP would let anyone aim requests
    /// at any server nearby.
    pub fn provider(address: &Multiaddr) -> Option<Endpoint> {
        let parts: Vec<_> = address
            .iter()
            .filter(|part| !matches!(part, Protocol::P2p(_)))
            .collect();
        let (host, port, security) = match &parts[..] {
            [host, Protocol::Tcp(port), security @ ..] => (host, *port, security),
            [host, security @ ..] => (host, 443, security),
            [] => return None,
        };

        let host = match security {
            [Protocol::Https] | [Protocol::Tls, Protocol::Http] => host,
            [Protocol::Tls, name @ Protocol::Sni(_), Protocol::Http] => name,
            _ => return None,
        };

        let host = match host {
            Protocol::Ip4(ip) => url::Host::Ipv4(*ip),
            Protocol::Ip6(ip) => url::Host::Ipv6(*ip),
            Protocol::Dns(name)
            | Protocol::Dns4(name)
            | Protocol::Dns6(name)
            | Protocol::Sni(name) => url::Host::parse(name).ok()?,
            _ => return None,
        };

        Endpoint::gateway(&format!("https://{host}:{port}")).ok()
    }

    /// The id under which the endpoint's reputation is kept. It is not the peer id of a provider
    /// record, because a forged record could then get that peer banned.
    pub fn id(&self) -> PeerId {
        self.id
    }

    /// The URL without its path, which may hold an access key.
    pub fn origin(&self) -> &str {
        self.base
            .match_indices('/')
            .nth(2)
            .map_or(&self.base, |(path, _)| &self.base[..path])
    }

    /// A request without a body; `path` needs no escaping.
    pub(super) fn request(&self, method: Method, path: &str, accept: &'static str) -> Request {
        let uri: Uri = format!("{}{path}", self.base)
            .parse()
            .expect("the base is a URI");
        let mut request = Request::builder().method(method).header(ACCEPT, accept);

        // Gateways redirect requests for `localhost` to a subdomain.
        if uri.scheme_str() == Some("http") && uri.host() == Some("localhost") {
            request = request.header(HOST, format!("127.0.0.1:{}", uri.port_u16().unwrap_or(80)));
        }

        request
            .uri(uri)
            .body(Body::empty())
            .expect("the headers are valid")
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.origin())
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_url_share_one_id() {
        let plain = Endpoint::gateway("https://a.example").unwrap();
        assert_eq!(
            Endpoint::gateway("HTTPS://A.example:443/ipfs/").unwrap(),
            plain
        );
        assert_eq!(
            Endpoint::gateway("http://ipfs/").unwrap().to_string(),
            "http://ipfs"
        );

        for text in [
            "https://a.example",
            "https://a.example/routing/v1/",
            "https://a.example/routing/v1/providers",
        ] {
            let router = Endpoint::router(text).unwrap();
            assert_eq!(&*router.base, "https://a.example/routing/v1");
            assert!(
                router.providers_only == text.ends_with("providers") && router.id() != plain.id()
            );
        }
        assert!(is_endpoint(&plain.id()) && !is_endpoint(&PeerId::random()));

        for wrong in [
            "a.example",
            "localhost:8080",
            "ftp://a.example",
            "https://me:secret@a.example",
        ] {
            assert!(!Endpoint::gateway(wrong).unwrap_err().contains("secret"));
        }
    }

    #[test]
    fn providers_need_tls_and_choose_no_path() {
        for (address, url) in [
            ("/dns4/a.example/tcp/443/https", Some("https://a.example")),
            ("/dns/a.example/https", Some("https://a.example")),
            ("/ip6/::1/tcp/8/tls/http", Some("https://[::1]:8")),
            (
                "/ip4/127.0.0.1/tcp/8/tls/sni/a.example/http",
                Some("https://a.example:8"),
            ),
            ("/ip4/127.0.0.1/tcp/80/http", None),
            ("/dns/a.example/tcp/443/tls/ws", None),
            ("/dns/a.example\\admin/tcp/443/https", None),
        ] {
            assert_eq!(
                Endpoint::provider(&address.parse().unwrap())
                    .map(|found| found.to_string())
                    .as_deref(),
                url
            );
        }
    }
}
