//! Sans-IO: maps the host and path of a request to a content path, for path, subdomain and DNSLink
//! gateways.

use std::net::IpAddr;

use axum::http::StatusCode;
use multibase::Base;

use ipfs_kit_base::{Cid, PeerId, cid};
use ipfs_kit_config::gateway::{HostKind, Hosts};
use ipfs_kit_ipfs::names::Name;

use super::{ContentPath, Root, path::without_dots};
use crate::gateway::error::{GatewayError, Result};

/// Longest label of a DNS name.
const MAX_LABEL_BYTES: usize = 63;
/// Longest `Host` header that is accepted.
const MAX_HOST_BYTES: usize = 512;

/// The URL of a request, as its client sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Url<'a> {
    pub https: bool,
    /// The host in lower case, with the port.
    pub host: &'a str,
    pub path: &'a str,
    /// The query, without the `?`.
    pub query: &'a str,
}

/// Where the root of the content is in the URLs of an origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mount {
    /// At `/ipfs/CID`, on an origin that all content shares.
    Path,
    /// At `/`, on a subdomain of this host and port.
    Subdomain(String),
    /// At `/`, on the domain that names the content.
    DnsLink,
    /// At this path of a signed link, on the shared origin.
    Link(String),
}

impl Mount {
    pub(crate) fn shares_origin(&self) -> bool {
        matches!(self, Mount::Path | Mount::Link(_))
    }
}

/// What a URL leads to.
#[derive(Debug)]
pub(crate) enum Route {
    Content(Box<ContentPath>, Mount),
    Redirect(StatusCode, String),
    /// An unlisted host: a site if it has a DNSLink, otherwise a path gateway. [`Url::route_as`]
    /// continues.
    Unlisted(Name),
    /// A path on the gateway's own host outside `/ipfs` and `/ipns`.
    Other,
}

/// Routes a request by its host.
pub(crate) fn route(hosts: &Hosts, url: Url<'_>) -> Result<Route> {
    let (name, port) = url.name_and_port()?;
    if let Some(path) = without_dots(url.path) {
        return Ok(Route::Redirect(
            StatusCode::TEMPORARY_REDIRECT,
            url.with_query(path),
        ));
    }

    let listed = hosts
        .known
        .iter()
        .map(|(known, kind)| (known.as_str(), *kind));
    let known = listed.chain([("localhost", HostKind::Subdomain)]);
    if let Some((_, kind)) = known.clone().find(|(known, _)| *known == name) {
        return url.route_as(kind);
    }

    for (domain, _) in known.filter(|(_, kind)| *kind == HostKind::Subdomain) {
        let labels = name
            .strip_suffix(domain)
            .and_then(|labels| labels.strip_suffix('.')?.rsplit_once('.'));
        if let Some((label, namespace @ ("ipfs" | "ipns"))) = labels {
            return url.route_subdomain(namespace, label, format!("{domain}{port}"));
        }
    }

    match name.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if hosts.any || ip.is_loopback() => url.route_as(HostKind::Path),
        _ if !hosts.any => Err(GatewayError::UnknownHost(name.to_owned())),
        _ => match Name::parse(name) {
            Ok(domain @ Name::Domain(_)) if name.contains('.') => Ok(Route::Unlisted(domain)),
            _ => url.route_as(HostKind::Path),
        },
    }
}

impl Url<'_> {
    /// Routes a request to a host of a known kind.
    pub(crate) fn route_as(self, kind: HostKind) -> Result<Route> {
        if kind == HostKind::DnsLink {
            let (name, _) = self.name_and_port()?;
            let path = ContentPath::new(Root::parse("ipns", name)?, name, self.path)?;
            return Ok(Route::Content(Box::new(path), Mount::DnsLink));
        }

        let Some((namespace @ ("ipfs" | "ipns"), below)) =
            self.path.trim_start_matches('/').split_once('/')
        else {
            return Ok(Route::Other);
        };
        if below.is_empty() {
            return self.route_uri();
        }

        // Programs append a whole content path to a gateway's `/ipfs/`.
        if let ("ipfs", Some((meant @ ("ipfs" | "ipns"), below))) =
            (namespace, below.trim_start_matches('/').split_once('/'))
        {
            let path = content_path(meant, below)?;
            return Ok(Route::Redirect(
                StatusCode::MOVED_PERMANENTLY,
                self.with_query(path.prefix() + &path.rest()),
            ));
        }

        let path = content_path(namespace, below)?;
        Ok(match &path.root {
            _ if kind == HostKind::Subdomain => self.redirect_to_subdomain(&path, self.host)?,
            // A key in base58 is redirected to its canonical base36 form.
            Root::Name(key @ Name::Key(_)) if path.root_text.starts_with(['1', 'Q']) => {
                Route::Redirect(
                    StatusCode::FOUND,
                    self.with_query(format!("/ipns/{key}{}", path.rest())),
                )
            }
            _ => Route::Content(Box::new(path), Mount::Path),
        })
    }

    /// Appends the request's query.
    pub(crate) fn with_query(self, location: String) -> String {
        if self.query.is_empty() {
            location
        } else {
            format!("{location}?{}", self.query)
        }
    }

    /// Splits the host into its name and its port, which includes the colon. Both become parts of
    /// links, so unexpected characters are rejected.
    pub(crate) fn name_and_port(&self) -> Result<(&str, &str)> {
        let colon = self.host.rfind(':').filter(|at| {
            self.host[at + 1..]
                .bytes()
                .all(|byte| byte.is_ascii_digit())
        });
        let (name, port) = self.host.split_at(colon.unwrap_or(self.host.len()));

        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._[]:".contains(&byte);
        if self.host.len() > MAX_HOST_BYTES || !name.bytes().all(is_allowed) {
            return Err(GatewayError::BadRequest(
                "the Host header is malformed".into(),
            ));
        }
        Ok((name.strip_suffix('.').unwrap_or(name), port))
    }

    /// Routes a request to the host `LABEL.NAMESPACE.GATEWAY`.
    fn route_subdomain(self, namespace: &str, label: &str, gateway: String) -> Result<Route> {
        let root = match namespace {
            "ipns" if !label.contains('.') && label.contains('-') => {
                Root::parse(namespace, &domain_of(label))?
            }
            _ => parse_root(namespace, label)?,
        };

        let is_domain = matches!(root, Root::Name(Name::Domain(_)));
        let text = if is_domain {
            root.canonical()
        } else {
            label_of(&root)?
        };
        let path = ContentPath::new(root, &text, self.path)?;

        // Other spellings are redirected, so that each root has one origin.
        if !is_domain && text != label {
            return self.redirect_to_subdomain(&path, &gateway);
        }
        Ok(Route::Content(Box::new(path), Mount::Subdomain(gateway)))
    }

    fn redirect_to_subdomain(self, path: &ContentPath, gateway: &str) -> Result<Route> {
        let scheme = if self.https { "https" } else { "http" };
        let rest = path.rest();
        let label = label_of(&path.root)?;
        let namespace = path.root.namespace();
        let location = format!(
            "{scheme}://{label}.{namespace}.{gateway}/{}",
            rest.trim_start_matches('/')
        );
        Ok(Route::Redirect(
            StatusCode::MOVED_PERMANENTLY,
            self.with_query(location),
        ))
    }

    /// Routes `/ipfs/?uri=ipfs://…`, which browsers request for a registered protocol handler.
    fn route_uri(self) -> Result<Route> {
        let mut query = url::form_urlencoded::parse(self.query.as_bytes());
        let Some((_, uri)) = query.find(|(name, _)| name == "uri") else {
            return Ok(Route::Other);
        };
        let Some((namespace @ ("ipfs" | "ipns"), rest)) = uri.split_once("://") else {
            return Err(GatewayError::BadRequest(
                "uri must begin with ipfs:// or ipns://".into(),
            ));
        };

        let (below, query_and_fragment) =
            rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        let path = content_path(namespace, below)?;
        Ok(Route::Redirect(
            StatusCode::MOVED_PERMANENTLY,
            path.prefix() + &path.rest() + query_and_fragment,
        ))
    }
}

fn content_path(namespace: &str, below: &str) -> Result<ContentPath> {
    let (root, rest) = below.split_at(below.find('/').unwrap_or(below.len()));
    ContentPath::new(parse_root(namespace, root)?, root, rest)
}

/// As [`Root::parse`], but a key may have the wrong codec, which it gets when a peer ID is
/// converted like a CIDv0.
fn parse_root(namespace: &str, text: &str) -> Result<Root> {
    if namespace == "ipns"
        && text.len() <= 2 * MAX_LABEL_BYTES
        && let Ok(cid) = cid::decode_text(text)
        && let Ok(key) = PeerId::from_bytes(&cid.hash().to_bytes())
    {
        return Ok(Root::Name(Name::Key(key)));
    }
    Root::parse(namespace, text)
}

/// A root as a single DNS label, which a wildcard certificate covers.
fn label_of(root: &Root) -> Result<String> {
    let text = root.canonical();
    let (what, label) = match root {
        Root::Cid(cid) if text.len() > MAX_LABEL_BYTES => (
            "CID",
            multibase::encode(
                Base::Base36Lower,
                Cid::new_v1(cid.codec(), *cid.hash()).to_bytes(),
            ),
        ),
        Root::Name(Name::Domain(_)) => ("domain", text.replace('-', "--").replace('.', "-")),
        _ => ("CID", text),
    };

    if label.len() > MAX_LABEL_BYTES {
        let limit = format!("{what} incompatible with DNS label length limit of {MAX_LABEL_BYTES}");
        return Err(GatewayError::BadRequest(format!(
            "{limit}; open {} on a path gateway",
            root.canonical()
        )));
    }
    Ok(label)
}

/// The domain in a label of [`label_of`].
fn domain_of(label: &str) -> String {
    label
        .split("--")
        .map(|part| part.replace('-', "."))
        .collect::<Vec<_>>()
        .join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V0: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
    const V1: &str = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";

    fn routed(hosts: &[&str], url: &str) -> String {
        let url = url.replace("V0", V0).replace("V1", V1);
        let (url, query) = url.split_once('?').unwrap_or((&url, ""));
        let (host, path) = url.split_at(url.find('/').unwrap());

        let text = match route(
            &Hosts::parse(hosts).unwrap(),
            Url {
                https: false,
                host,
                path,
                query,
            },
        ) {
            Ok(Route::Content(path, mount)) => {
                format!("{mount:?} {}{}", path.prefix(), path.rest())
            }
            Ok(Route::Redirect(status, location)) => format!("{} {location}", status.as_u16()),
            Ok(Route::Unlisted(name)) => format!("look up {name}"),
            Ok(Route::Other) => "other".into(),
            Err(error) => error.status().as_u16().to_string(),
        };
        text.replace(V0, "V0").replace(V1, "V1")
    }

    #[test]
    fn hosts_and_paths_lead_to_content() {
        let hosts = [
            "GW.example",
            "sub.example=subdomain",
            "site.example=dnslink",
        ];

        for (url, expected) in [
            ("[::1]:80/ipfs/V0//a%20b/", "Path /ipfs/V0/a%20b/"),
            ("gw.example.:81/ipfs/V1/%ff", "Path /ipfs/V1/%FF"),
            ("gw.example/ipfs/V1/%2e%2e/x", "400"),
            ("gw.example/api/v0/id", "other"),
            ("gw.example/ipfs/?uri=ipfs://V0/a%23b", "301 /ipfs/V0/a#b"),
            ("gw.example/ipfs/?uri=https://other.example", "400"),
            (
                "localhost:81/ipfs/V0/a?b=c",
                "301 http://V1.ipfs.localhost:81/a?b=c",
            ),
            (
                "sub.example/ipns/a-b.example",
                "301 http://a--b-example.ipns.sub.example/",
            ),
            (
                "a--b-example.ipns.sub.example/x",
                "Subdomain(\"sub.example\") /ipns/a-b.example/x",
            ),
            (
                "V1.ipfs.localhost:81/ipfs/V0",
                "Subdomain(\"localhost:81\") /ipfs/V1/ipfs/V0",
            ),
            ("site.example/ipfs/V0", "DnsLink /ipns/site.example/ipfs/V0"),
            ("V1.ipfs.gw.example/", "421"),
            ("V1.ipfs.notsub.example/", "421"),
            ("192.0.2.1/ipfs/V0", "421"),
            ("localhost:1@other.example/ipfs/V0", "400"),
        ] {
            assert_eq!(routed(&hosts, url), expected, "{url}");
        }

        assert_eq!(routed(&["any"], "other.example/"), "look up other.example");
        assert_eq!(routed(&["any"], "nas:8080/ipfs/V0"), "Path /ipfs/V0");
    }
}
