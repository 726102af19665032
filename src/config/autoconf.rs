//! Sans-IO: the bootstrap peers and routers of the public network, as an AutoConf document lists
//! them. Kubo reads the same document.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::Multiaddr;
use ipfs_kit_ipfs::routing::http::Endpoint;
use ipfs_kit_net::PUBLIC_BOOTSTRAP;

use super::address;

/// The document of the public network, which Kubo uses by default.
pub const PUBLIC_URL: &str = "https://conf.ipfs-mainnet.org/autoconf.json";
/// The routers of the public network until a document has been read.
const PUBLIC_ROUTERS: [&str; 1] = ["https://cid.contact/routing/v1/providers"];

const SCHEMA: u32 = 1;
/// The public DHT. The node speaks it itself, so, like Kubo, it asks no router that offers it.
const DHT_SYSTEM: &str = "AminoDHT";
const PROVIDERS: &str = "/routing/v1/providers";
/// A router must answer these too to be asked for peers and names.
const FURTHER_READS: [&str; 2] = ["/routing/v1/peers", "/routing/v1/ipns"];

/// How many of a document's peers and routers are used.
const MAX_PEERS: usize = 64;
const MAX_ROUTERS: usize = 8;
/// The limits of the time for which a document is current, in seconds.
const MIN_TTL: u64 = 60;
const MAX_TTL: u64 = 24 * 3600;

/// What `auto` stands for in `discovery.bootstrap` and `retrieval.routers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicHosts {
    pub bootstrap: Vec<Multiaddr>,
    /// URLs, as `retrieval.routers` has them.
    pub routers: Vec<String>,
    /// Seconds until the document is read again.
    pub ttl: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    auto_conf_schema: u32,
    #[serde(rename = "AutoConfTTL")]
    ttl: Option<i64>,
    system_registry: Option<BTreeMap<String, System>>,
    delegated_endpoints: Option<BTreeMap<String, Delegated>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct System {
    native_config: Option<Native>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Native {
    bootstrap: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Delegated {
    systems: Option<Vec<String>>,
    read: Option<Vec<String>>,
}

impl Delegated {
    /// The URL under which the endpoint at `base` is asked, if it is of use.
    fn router(self, base: &str) -> Option<String> {
        let reads = self.read?;
        let answers = |path: &&str| reads.iter().any(|read| read == path);
        let offers_dht = self.systems?.iter().any(|system| system == DHT_SYSTEM);
        if offers_dht || !answers(&PROVIDERS) {
            return None;
        }

        let base = base.trim_end_matches('/');
        let is_general = FURTHER_READS.iter().all(answers);
        Some(format!("{base}{}", if is_general { "" } else { PROVIDERS }))
    }
}

impl PublicHosts {
    /// The hosts that are compiled in.
    pub fn built_in() -> Self {
        let address = |text: &str| text.parse().expect("the built-in peers are multiaddresses");
        PublicHosts {
            bootstrap: PUBLIC_BOOTSTRAP.map(address).into(),
            routers: PUBLIC_ROUTERS.map(String::from).into(),
            ttl: MAX_TTL,
        }
    }

    /// Reads the document that was fetched from `url`. Addresses and services of unknown kinds are
    /// left out, so that the document can grow.
    pub fn parse(json: &[u8], url: &str) -> Result<Self, String> {
        let document: Document = serde_json::from_slice(json)
            .map_err(|error| format!("it is not an AutoConf document: {error}"))?;
        let schema = document.auto_conf_schema;
        if schema != SCHEMA {
            return Err(format!(
                "it has schema {schema}, and this release reads only {SCHEMA}"
            ));
        }

        let dht = document
            .system_registry
            .and_then(|mut all| all.remove(DHT_SYSTEM));
        let listed = dht
            .and_then(|dht| dht.native_config?.bootstrap)
            .unwrap_or_default();
        let usable = listed
            .iter()
            .filter_map(|text| address::with_peer(text).ok());
        let bootstrap = Vec::from_iter(usable.take(MAX_PEERS));
        if bootstrap.is_empty() {
            return Err(format!("it lists no usable bootstrap peer of {DHT_SYSTEM}"));
        }

        // A router needs TLS, unless the operator has chosen a document without it.
        let is_usable = |router: &String| {
            Endpoint::router(router).is_ok()
                && (router.starts_with("https://") || url.starts_with("http://"))
        };
        let endpoints = document.delegated_endpoints.unwrap_or_default().into_iter();
        let routers = endpoints.filter_map(|(base, endpoint)| endpoint.router(&base));

        let ttl = document.ttl.filter(|ttl| *ttl > 0);
        let ttl = ttl.map_or(MAX_TTL, i64::cast_unsigned);
        Ok(PublicHosts {
            bootstrap,
            routers: routers.filter(is_usable).take(MAX_ROUTERS).collect(),
            ttl: ttl.clamp(MIN_TTL, MAX_TTL),
        })
    }
}

/// Checks the setting `network.autoconf`.
pub(super) fn check_url(text: &str) -> Result<(), String> {
    let is_valid = text
        .parse::<hyper::Uri>()
        .is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && !text.contains('@'));
    if is_valid || text == "none" {
        Ok(())
    } else {
        Err("is not an `https://` or `http://` URL without a user".into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(document: serde_json::Value) -> Result<PublicHosts, String> {
        PublicHosts::parse(document.to_string().as_bytes(), "https://conf.test")
    }

    #[test]
    fn a_document_gives_the_routers_that_add_to_the_dht() {
        let all = [PROVIDERS, FURTHER_READS[0], FURTHER_READS[1]];
        let peers = [
            "/future/7",
            PUBLIC_BOOTSTRAP[0],
            "",
            "/ip4/192.0.2.1/tcp/4001",
        ];
        let hosts = parse(json!({
            "AutoConfSchema": 1,
            "AutoConfTTL": 1,
            "Later": true,
            "SystemRegistry": {
                "AminoDHT": {"NativeConfig": {"Bootstrap": peers}},
                "Other": {"NativeConfig": {"Bootstrap": ["/ip4/192.0.2.2/tcp/4001"]}},
                "IPNI": {"DelegatedConfig": {"Write": null}},
            },
            "DelegatedEndpoints": {
                "https://both.test/": {"Systems": ["AminoDHT", "IPNI"], "Read": all},
                "https://dht.test": {"Systems": ["AminoDHT"], "Read": all},
                "https://general.test/": {"Systems": ["Other", "IPNI"], "Read": all},
                "https://index.test": {"Systems": ["IPNI"], "Read": [PROVIDERS], "Write": null},
                "https://other.test": {"Systems": ["Other"], "Read": ["/other/v0"]},
                "http://plain.test": {"Systems": ["IPNI"], "Read": all},
            },
        }));

        let expected = PublicHosts {
            bootstrap: vec![peers[1].parse().unwrap()],
            routers: vec![
                "https://general.test".into(),
                format!("https://index.test{PROVIDERS}"),
            ],
            ttl: MIN_TTL,
        };
        assert_eq!(hosts, Ok(expected));
    }

    #[test]
    fn a_document_that_would_leave_the_node_without_peers_is_refused() {
        for (document, reason) in [
            (json!("<html>"), "not an AutoConf document"),
            (json!({"AutoConfSchema": 2}), "schema 2"),
            (
                json!({"AutoConfSchema": 1, "AutoConfTTL": -1}),
                "no usable bootstrap peer",
            ),
        ] {
            assert!(parse(document).unwrap_err().contains(reason));
        }
    }
}
