//! The settings of the gateway.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
    time::Duration,
};

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};

use super::{Config, ConfigError, Settings, address, keys, origin::Origin, value::Value};

/// Where the gateway listens and what it serves.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The listen address; `None` disables the gateway.
    pub address: Option<SocketAddr>,
    /// Whether the address is the default, which another daemon may have taken.
    pub is_default_address: bool,
    pub serve: Serve,
    pub hosts: Hosts,
    /// Whether `/routing/v1` is served.
    pub routing: bool,
    /// The files of the certificate and its key.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// How long a request waits for a block or a name.
    pub timeout: Duration,
    /// How long a whole response may take.
    pub max_duration: Option<Duration>,
    pub max_requests: usize,
    /// Whether text is compressed for clients that accept gzip.
    pub gzip: bool,
    /// The operator's headers, which every response gets.
    pub headers: HeaderMap,
}

/// The content that a gateway serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serve {
    /// Any content, fetched from the network if necessary.
    All,
    /// Only blocks that this node stores.
    Local,
    /// Only the cluster's pins.
    Cluster,
}

/// The kind of gateway at a host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostKind {
    Path,
    Subdomain,
    DnsLink,
}

/// The host names that a gateway answers to, beside those of loopback.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    /// Lower-case names without a port.
    pub known: Vec<(String, HostKind)>,
    /// Whether other names are served too.
    pub any: bool,
}

impl Hosts {
    /// Reads the items of `gateway.hosts`.
    pub fn parse(items: &[impl AsRef<str>]) -> Result<Self, String> {
        let mut hosts = Hosts::default();
        for item in items {
            let item = item.as_ref().to_ascii_lowercase();
            if item == "any" {
                hosts.any = true;
                continue;
            }

            let (name, kind) = item.split_once('=').unwrap_or((&item, "path"));
            let kind = match kind.trim() {
                "path" => HostKind::Path,
                "subdomain" => HostKind::Subdomain,
                "dnslink" => HostKind::DnsLink,
                other => {
                    return Err(format!(
                        "has '{other}' after '=' instead of path, subdomain or dnslink"
                    ));
                }
            };

            let host = url::Host::parse(name.trim().trim_end_matches('.'))
                .ok()
                .filter(|_| !name.contains('*'));
            let host = host.ok_or_else(|| {
                format!("has '{name}' instead of a host without scheme, port or '*'")
            })?;
            hosts.known.push((host.to_string(), kind));
        }
        Ok(hosts)
    }
}

/// The headers that say what a response's bytes are.
const OWN_HEADERS: [HeaderName; 9] = [
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::CONTENT_TYPE,
    header::ETAG,
    header::LOCATION,
    header::TRANSFER_ENCODING,
    header::VARY,
];

/// Reads the items of `gateway.headers`. A variable or `config set` splits a value at its commas,
/// so an item that does not begin with a name, a colon and a space continues the one before.
pub(super) fn headers(items: &[String]) -> Result<HeaderMap, String> {
    // `NAME:VALUE` is a mistake, unlike a URL or the time in a date.
    let is_cramped = |item: &str| {
        item.split_once(':').is_some_and(|(name, value)| {
            name.parse::<HeaderName>().is_ok() && !value.starts_with("//")
        })
    };

    let mut lines = Vec::<(HeaderName, String)>::new();
    for item in items {
        let parts = item.split_once(": ");
        let named = parts.and_then(|(name, value)| Some((name.parse().ok()?, value.trim().into())));
        match (named, lines.last_mut()) {
            (Some(line), _) => lines.push(line),
            (None, Some((_, value))) if !is_cramped(item) => {
                *value = format!("{value}, {item}");
            }
            (None, _) => return Err(format!("has '{item}' instead of 'NAME: VALUE'")),
        }
    }

    let mut headers = HeaderMap::new();
    for (name, value) in lines {
        if OWN_HEADERS.contains(&name) {
            return Err(format!("has '{name}', which only the gateway may set"));
        }
        let value = HeaderValue::try_from(value)
            .map_err(|_| format!("has a control character in the value of '{name}'"))?;
        headers.append(name, value);
    }
    Ok(headers)
}

/// The address in `gateway.address` or `--gateway`; `None` for `off`.
fn listen_address(text: &str) -> Result<Option<SocketAddr>, ConfigError> {
    if text == "off" {
        return Ok(None);
    }

    let found = address::api(text)?
        .to_socket_addrs()
        .ok()
        .and_then(|mut found| found.next());
    found.map(Some).ok_or_else(|| ConfigError::Setting {
        reason: format!("failed to resolve the host in `{text}`"),
    })
}

impl Settings {
    /// The options of the gateway; `flag` replaces `gateway.address`.
    pub fn gateway(
        &self,
        config: &Config,
        flag: Option<&str>,
    ) -> Result<GatewayOptions, ConfigError> {
        let invalid = |reason| ConfigError::Setting { reason };
        let number = |name| self.get(name).number().unwrap_or(0);
        let file = |name| self.path(name, config);

        let is_default =
            keys::find("gateway.address").is_some_and(|key| self.origin(key) == Origin::Default);
        let serve = match self.get("gateway.serve").to_string().as_str() {
            "local" => Serve::Local,
            "cluster" => Serve::Cluster,
            _ => Serve::All,
        };

        Ok(GatewayOptions {
            address: listen_address(flag.unwrap_or(&self.get("gateway.address").to_string()))?,
            is_default_address: is_default && flag.is_none(),
            serve,
            routing: self
                .get("gateway.routing")
                .number()
                .map_or(serve == Serve::All, |flag| flag == 1),
            hosts: match self.get("gateway.hosts") {
                Value::List(items) => Hosts::parse(&items)
                    .map_err(|reason| invalid(format!("gateway.hosts {reason}")))?,
                _ => Hosts::default(),
            },
            tls: match (file("gateway.certificate"), file("gateway.certificate_key")) {
                (Some(certificate), key) => Some((certificate.clone(), key.unwrap_or(certificate))),
                (None, Some(_)) => {
                    return Err(invalid(
                        "`gateway.certificate_key` requires `gateway.certificate`".into(),
                    ));
                }
                (None, None) => None,
            },
            timeout: Duration::from_millis(number("gateway.timeout")),
            max_duration: Some(Duration::from_millis(number("gateway.max_duration")))
                .filter(|limit| !limit.is_zero()),
            max_requests: number("gateway.max_requests") as usize,
            gzip: number("gateway.gzip") == 1,
            headers: headers(&self.list("gateway.headers"))
                .map_err(|reason| invalid(format!("gateway.headers {reason}")))?,
        })
    }
}
