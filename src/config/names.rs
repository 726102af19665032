//! The settings of IPNS and DNSLink resolution.

use std::{net::SocketAddr, time::Duration};

use ipfs_kit_ipfs::names::NameOptions;

use super::{ConfigError, Settings, value::Value};

/// Kubo's variable for names with fixed paths.
const MAP_VARIABLE: &str = "IPFS_NS_MAP";
const DNS_PORT: u16 = 53;

/// Parses the value of `names.dns_servers`.
pub(super) fn dns_servers(value: &Value) -> Result<Vec<SocketAddr>, String> {
    let Value::List(servers) = value else {
        return Ok(Vec::new());
    };

    let parse = |text: &String| {
        let address = text
            .parse()
            .or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, DNS_PORT)));
        address.map_err(|_| format!("has '{text}', which is neither IP nor IP:PORT"))
    };
    servers.iter().map(parse).collect()
}

impl Settings {
    /// How the node resolves names.
    pub fn names(&self) -> Result<NameOptions, ConfigError> {
        let fixed = NameOptions::parse_map(&std::env::var(MAP_VARIABLE).unwrap_or_default());
        Ok(NameOptions {
            dns_servers: dns_servers(&self.get("names.dns_servers"))
                .map_err(|reason| ConfigError::Setting { reason })?,
            max_ttl: Duration::from_millis(self.get("names.max_ttl").number().unwrap_or(0)),
            fixed: fixed.map_err(|error| ConfigError::Setting {
                reason: format!("{MAP_VARIABLE}: {error}"),
            })?,
        })
    }
}
