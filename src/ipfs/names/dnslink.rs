//! DNSLink: the path in the TXT record `dnslink=PATH` of `_dnslink.DOMAIN`.

use std::{net::SocketAddr, time::Duration};

use hickory_resolver::{
    TokioResolver,
    config::{NameServerConfig, ResolverConfig},
    net::NetError,
    proto::rr::RData,
};

use ipfs_kit_base::Kind;

use super::{ContentPath, Name, NameError};

pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Looks up DNSLinks at the given servers, or at those of the system if there are none.
pub(super) struct Dns {
    servers: Vec<SocketAddr>,
}

impl Dns {
    pub(super) fn new(servers: Vec<SocketAddr>) -> Self {
        Dns { servers }
    }

    /// The path of a domain, and its TTL.
    pub(super) async fn link(&self, domain: &Name) -> Result<(ContentPath, Duration), NameError> {
        let failed = |kind, what: &str| {
            NameError::unresolved(domain, kind, format!("_dnslink.{domain} {what}"))
        };

        let lookup = async {
            // The last dot keeps the system's search domains out.
            self.resolver()?
                .txt_lookup(format!("_dnslink.{domain}.").as_str())
                .await
        };
        let answers = match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(lookup)) => lookup.answers().to_vec(),
            Ok(Err(error)) if error.is_no_records_found() => Vec::new(),
            Ok(Err(error)) => {
                return Err(failed(
                    Kind::Offline,
                    &format!("cannot be looked up in DNS: {error}"),
                ));
            }
            Err(_) => return Err(timeout_error(domain)),
        };

        let texts = answers.iter().filter_map(|record| match &record.data {
            // A record of more than 255 bytes comes in parts.
            RData::TXT(text) => Some(text.txt_data.concat()),
            _ => None,
        });
        let path = choose(texts)
            .ok_or_else(|| failed(Kind::NotFound, "has no valid TXT record dnslink=/ipfs/CID"))?;
        let ttl = answers.iter().map(|record| record.ttl).min().unwrap_or(0);
        Ok((path, Duration::from_secs(ttl.into())))
    }

    /// Builds the resolver for one lookup. A new resolver follows changes of the system's settings,
    /// and adds no second cache.
    fn resolver(&self) -> Result<TokioResolver, NetError> {
        let server = |address: &SocketAddr| {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            for connection in &mut server.connections {
                connection.port = address.port();
            }
            server
        };

        let mut builder = if self.servers.is_empty() {
            TokioResolver::builder_tokio()?
        } else {
            let servers = self.servers.iter().map(server).collect();
            let config = ResolverConfig::from_name_servers(servers);
            TokioResolver::builder_with_config(config, Default::default())
        };
        // An answer of over 512 bytes would need TCP, which firewalls often drop.
        builder.options_mut().edns0 = true;
        builder.build()
    }
}

pub(super) fn timeout_error(domain: &Name) -> NameError {
    let reason =
        format!("the DNS lookup of _dnslink.{domain} timed out; check `names.dns_servers`");
    NameError::unresolved(domain, Kind::Timeout, reason)
}

/// The link among TXT records. Of several, the first in sorted order counts: DNS servers shuffle
/// them.
pub(super) fn choose(texts: impl Iterator<Item = Vec<u8>>) -> Option<ContentPath> {
    let link = |text: Vec<u8>| {
        ContentPath::parse(str::from_utf8(&text).ok()?.strip_prefix("dnslink=")?.trim()).ok()
    };
    texts.filter_map(link).min_by_key(ToString::to_string)
}
