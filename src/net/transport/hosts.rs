//! Resolves the host of an address to all its IP addresses. A dial stops at the first that answers.

use std::time::Duration;

use futures::future::BoxFuture;
use hickory_resolver::{TokioResolver, config::LookupIpStrategy};
use libp2p::multiaddr::Protocol;

use ipfs_kit_base::Multiaddr;

use super::names::system_settings;

const MAX_ADDRESSES: usize = 64;
/// The time limit of one query, after which the next name server is asked.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit of the whole lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);

/// The addresses that `address` stands for, sorted; itself if it has no name. Nothing is cached.
/// IPv6 counts only for a name without IPv4, so that a host with both appears once.
pub fn resolve_host(address: &Multiaddr) -> BoxFuture<'_, Result<Vec<Multiaddr>, String>> {
    Box::pin(async move {
        let (name, strategy) = match address.iter().next() {
            Some(Protocol::Dns(name)) => (name, LookupIpStrategy::Ipv4thenIpv6),
            Some(Protocol::Dns4(name)) => (name, LookupIpStrategy::Ipv4Only),
            Some(Protocol::Dns6(name)) => (name, LookupIpStrategy::Ipv6Only),
            _ => return Ok(vec![address.clone()]),
        };
        // TLS needs the name.
        if crate::address::is_websocket(address) {
            return Ok(vec![address.clone()]);
        }

        // Without a name server, names in /etc/hosts still resolve.
        let (config, mut options) = system_settings().unwrap_or_default();
        options.ip_strategy = strategy;
        options.timeout = QUERY_TIMEOUT;
        let builder =
            TokioResolver::builder_with_config(config, Default::default()).with_options(options);
        let resolver = builder
            .build()
            .map_err(|error| format!("{name}: {error}"))?;

        let lookup = Box::pin(resolver.lookup_ip(name.to_string()));
        let found = match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(found)) => found,
            Ok(Err(error)) if error.is_no_records_found() => {
                return Err(format!("{name} has no address"));
            }
            Ok(Err(error)) => return Err(format!("{name}: {error}")),
            Err(_) => return Err(format!("{name}: no name server answers")),
        };

        let mut all: Vec<_> = found
            .iter()
            .filter_map(|ip| address.replace(0, |_| Some(ip.into())))
            .collect();
        all.sort();
        all.dedup();
        all.truncate(MAX_ADDRESSES);
        Ok(all)
    })
}
