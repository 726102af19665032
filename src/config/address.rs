//! Addresses in settings and flags: HOST:PORT or a multiaddress.

use std::{
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    path::PathBuf,
};

use libp2p::multiaddr::Protocol;

use ipfs_kit_base::{Multiaddr, id_text};

use super::{ConfigError, DEFAULT_SWARM_PORT};

fn invalid_address(text: &str, reason: impl ToString) -> ConfigError {
    ConfigError::Address {
        text: text.chars().take(200).collect(),
        reason: reason.to_string(),
    }
}

/// Splits HOST:PORT (`[::1]:80` for IPv6).
fn host_port(text: &str) -> Result<(String, u16), ConfigError> {
    let (host, port) = text
        .rsplit_once(':')
        .ok_or_else(|| invalid_address(text, "the port is missing"))?;
    let port = port
        .parse()
        .map_err(|_| invalid_address(text, format!("`{port}` is not a port (0 to 65535)")))?;

    let host = host
        .strip_prefix('[')
        .and_then(|h| h.strip_suffix(']'))
        .unwrap_or(host);
    if host.is_empty() || host.contains(['/', ' ']) {
        return Err(invalid_address(text, "the host is missing"));
    }
    Ok((host.to_owned(), port))
}

/// A peer's address: a multiaddress, or HOST:PORT for TCP.
pub fn peer(text: &str) -> Result<Multiaddr, ConfigError> {
    if text.starts_with('/') {
        return id_text::decode(text).map_err(|e| invalid_address(text, e));
    }

    let (host, port) = host_port(text)?;
    let first = match host.parse() {
        Ok(IpAddr::V4(ip)) => Protocol::Ip4(ip),
        Ok(IpAddr::V6(ip)) => Protocol::Ip6(ip),
        Err(_) => Protocol::Dns(host.into()),
    };
    Ok(Multiaddr::empty().with(first).with(Protocol::Tcp(port)))
}

/// The address of a member to join: as [`peer`], or a host alone for the default port.
pub fn member(text: &str) -> Result<Multiaddr, ConfigError> {
    let is_ip = text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_name = text.contains(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));

    match peer(text) {
        // `::1:4001` is an IP address too, but has always meant a host and a port.
        Ok(address) if !is_ip || is_ipv6(&address) => Ok(address),
        _ if is_ip || is_name => peer(&format!("{text}:{DEFAULT_SWARM_PORT}")),
        other => other,
    }
}

/// A multiaddress that ends in `/p2p/PEER`.
pub fn with_peer(text: &str) -> Result<Multiaddr, ConfigError> {
    let address = peer(text)?;
    if !matches!(address.iter().last(), Some(Protocol::P2p(_))) {
        return Err(ConfigError::Setting {
            reason: format!(
                "{address} names no peer; append `/p2p/PEER` with the ID that `ipfs-kit id` \
                 shows on that node"
            ),
        });
    }
    Ok(address)
}

/// A swarm listen address: an IP address with a supported transport.
pub fn swarm(text: &str) -> Result<Multiaddr, ConfigError> {
    let address = peer(text)?;
    let parts: Vec<Protocol<'_>> = address.iter().collect();

    let is_supported = matches!(parts.first(), Some(Protocol::Ip4(_) | Protocol::Ip6(_)))
        && matches!(
            parts[1..],
            [Protocol::Tcp(_)]
                | [Protocol::Tcp(_), Protocol::Ws(_) | Protocol::Wss(_)]
                | [Protocol::Tcp(_), Protocol::Tls, Protocol::Ws(_)]
                | [Protocol::Udp(_), Protocol::QuicV1]
        );
    if !is_supported {
        return Err(invalid_address(
            text,
            "the swarm can only listen on /ip4|ip6/ADDRESS/tcp/PORT, …/tcp/PORT/ws, \
             …/tcp/PORT/tls/ws and …/udp/PORT/quic-v1",
        ));
    }
    Ok(address)
}

/// An address to announce: one that [`swarm`] accepts, the same with a DNS name (which a TLS
/// certificate needs), or the HTTPS address of a gateway.
pub(super) fn announced(text: &str) -> Result<Multiaddr, ConfigError> {
    let address = peer(text)?;
    if ipfs_kit_ipfs::routing::http::Endpoint::provider(&address).is_some() {
        return Ok(address);
    }

    // Swap a DNS name for a placeholder IP, so that `swarm` can check the transport.
    let with_ip = address.replace(0, |host| {
        matches!(
            host,
            Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)
        )
        .then(|| Protocol::Ip4([0; 4].into()))
    });
    if with_ip.is_some_and(|with_ip| swarm(&with_ip.to_string()).is_ok()) {
        Ok(address)
    } else {
        swarm(text)
    }
}

/// Host and port of an API: HOST:PORT, `http://HOST:PORT`, or a multiaddress with `/tcp/`.
pub fn api(text: &str) -> Result<(String, u16), ConfigError> {
    let text = text.trim();
    if !text.starts_with('/') {
        let bare = text.strip_prefix("http://").unwrap_or(text);
        if bare.starts_with("https://") {
            return Err(invalid_address(
                text,
                "TLS is enabled by a certificate in the settings, not by the address",
            ));
        }
        return host_port(bare.split('/').next().unwrap_or(bare));
    }

    let address: Multiaddr = id_text::decode(text).map_err(|e| invalid_address(text, e))?;
    let mut host = None;
    let mut port = None;
    for part in address.iter() {
        match part {
            Protocol::Ip4(ip) => host = Some(ip.to_string()),
            Protocol::Ip6(ip) => host = Some(ip.to_string()),
            Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => {
                host = Some(name.into_owned())
            }
            Protocol::Tcp(number) => port = Some(number),
            Protocol::Http => {}
            _ => return Err(invalid_address(text, "the API only supports HTTP over TCP")),
        }
    }

    match (host, port) {
        (Some(host), Some(port)) => Ok((host, port)),
        _ => Err(invalid_address(text, "the host or /tcp/PORT is missing")),
    }
}

/// Where a client finds an API.
#[derive(Debug, PartialEq, Eq)]
pub enum ApiTarget {
    Tcp { host: String, port: u16, tls: bool },
    Unix(PathBuf),
}

/// As [`api`], and `https://HOST[:PORT]`, a multiaddress that ends in `/tls/http`, `unix:PATH` or
/// `/unix/PATH`.
pub fn api_target(text: &str) -> Result<ApiTarget, ConfigError> {
    let text = text.trim();
    let as_multiaddr = text
        .strip_prefix("/unix")
        .filter(|path| path.starts_with('/'));
    if let Some(path) = text
        .strip_prefix("unix://")
        .or(text.strip_prefix("unix:"))
        .or(as_multiaddr)
    {
        return Ok(ApiTarget::Unix(path.into()));
    }

    if let Some((_, rest)) = text.rsplit_once('@') {
        return Err(invalid_address(
            &format!("…@{rest}"),
            "a token belongs in IPFS_KIT_API_TOKEN, not in the address",
        ));
    }

    let url_host_port = |rest: &str, default_port: u16| {
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        // Kubo's clients are given `/api/v0`. Behind a proxy, another path may be another node.
        if !matches!(path.trim_end_matches('/'), "" | "/api/v0") {
            let reason = "the API cannot be below a path; give the node its own host or port";
            return Err(invalid_address(text, reason));
        }

        let has_port = authority.contains(':') && !authority.ends_with(']');
        if has_port {
            host_port(authority)
        } else {
            host_port(&format!("{authority}:{default_port}"))
        }
    };

    let without_tls = ["/tls/http", "/https"]
        .iter()
        .find_map(|suffix| text.strip_suffix(suffix));
    let ((host, port), tls) = match text.split_once("://") {
        Some(("https", rest)) => (url_host_port(rest, 443)?, true),
        Some(("http", rest)) => (url_host_port(rest, 80)?, false),
        _ => (api(without_tls.unwrap_or(text))?, without_tls.is_some()),
    };
    Ok(ApiTarget::Tcp { host, port, tls })
}

/// The API's listen address.
pub fn api_listen(text: &str) -> Result<SocketAddr, ConfigError> {
    let (host, port) = api(text)?;
    let mut resolved = (host.as_str(), port)
        .to_socket_addrs()
        .map_err(|e| invalid_address(text, e))?;
    resolved
        .next()
        .ok_or_else(|| invalid_address(text, "the host name does not resolve"))
}

/// Whether `address` uses IPv6.
pub fn is_ipv6(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::Ip6(_)))
}

/// Whether `address` uses QUIC.
pub fn is_quic(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::QuicV1)
}

/// Converts a socket address to a TCP multiaddress.
pub fn multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::empty()
        .with(address.ip().into())
        .with(Protocol::Tcp(address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_without_a_port_has_the_default() {
        for (text, expected) in [
            ("10.0.0.1", "/ip4/10.0.0.1/tcp/4001"),
            ("[::1]", "/ip6/::1/tcp/4001"),
            ("::1", "/ip6/::1/tcp/4001"),
            ("::1:7", "/ip6/::1/tcp/7"),
            ("master.lan", "/dns/master.lan/tcp/4001"),
            ("master.lan:7", "/dns/master.lan/tcp/7"),
        ] {
            assert_eq!(member(text).unwrap().to_string(), expected);
        }

        for text in ["", "4001", "10.0.1", "host:", "a b", "ipk1_token"] {
            assert!(member(text).is_err(), "{text}");
        }
    }

    #[test]
    fn peers_are_host_port_or_multiaddress() {
        for (text, expected) in [
            ("10.0.0.1:4001", "/ip4/10.0.0.1/tcp/4001"),
            ("[::1]:4001", "/ip6/::1/tcp/4001"),
            ("master.lan:4001", "/dns/master.lan/tcp/4001"),
            (
                "/ip4/10.0.0.1/udp/4001/quic-v1",
                "/ip4/10.0.0.1/udp/4001/quic-v1",
            ),
        ] {
            assert_eq!(peer(text).unwrap().to_string(), expected);
        }

        for text in [
            "",
            "master",
            "host:",
            ":80",
            "host:99999",
            "/ip4/1.2.3/tcp/1",
            "/nonsense",
            "a b:3",
        ] {
            assert!(peer(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_api_is_found_in_urls_and_multiaddresses_and_binds_to_loopback() {
        for text in [
            "127.0.0.1:5001",
            "http://127.0.0.1:5001/",
            "/ip4/127.0.0.1/tcp/5001",
            "/ip4/127.0.0.1/tcp/5001/http",
        ] {
            assert_eq!(api(text).unwrap(), ("127.0.0.1".into(), 5001), "{text}");
        }

        for text in [
            "/ip4/127.0.0.1/udp/5001",
            "/ip4/127.0.0.1",
            "https://localhost:1",
            "localhost",
        ] {
            assert!(api(text).is_err(), "{text}");
        }

        assert_eq!(
            multiaddr("[::1]:7".parse().unwrap()).to_string(),
            "/ip6/::1/tcp/7"
        );
    }

    #[test]
    fn clients_reach_an_api_by_tls_and_by_socket() {
        let tcp = |host: &str, port, tls| ApiTarget::Tcp {
            host: host.into(),
            port,
            tls,
        };

        for (text, expected) in [
            ("node:5001", tcp("node", 5001, false)),
            ("http://node/", tcp("node", 80, false)),
            ("https://node:5001/api/v0", tcp("node", 5001, true)),
            ("https://[::1]", tcp("::1", 443, true)),
            ("/dns/node/tcp/5001/tls/http", tcp("node", 5001, true)),
            (
                "unix:///run/a@b.sock",
                ApiTarget::Unix("/run/a@b.sock".into()),
            ),
            (
                "/unix/run/api.sock",
                ApiTarget::Unix("/run/api.sock".into()),
            ),
        ] {
            assert_eq!(api_target(text).unwrap(), expected, "{text}");
        }

        assert!(
            !api_target("https://me:hunter2@node")
                .unwrap_err()
                .to_string()
                .contains("hunter2")
        );
    }

    #[test]
    fn the_swarm_needs_a_transport() {
        assert!(swarm("/ip4/127.0.0.1/tcp/0").is_ok());
        assert!(swarm("/ip4/127.0.0.1").is_err());
    }
}
