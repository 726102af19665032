//! Configuration of a node from defaults, files, environment and flags. Start with [`Config`].
//!
//! A [`Config`] holds parsed values only: paths, socket addresses, multiaddresses. [`address`] and
//! [`duration`] parse text, [`repo`] finds the repo folder, and [`settings`] reads files and the
//! environment by the table in [`keys`], which `docs/reference/configuration.md` repeats.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod access;
pub mod address;
pub mod autoconf;
mod cluster_keys;
mod connectivity;
pub mod duration;
mod edit;
pub mod error;
mod file;
#[cfg(any(fuzzing, test))]
pub mod fuzz;
pub mod gateway;
mod handler_tables;
pub mod keys;
pub mod kubo;
pub mod launch;
mod membership;
mod names;
mod origin;
mod pins;
mod plugins;
pub mod repo;
mod retrieval;
pub mod service;
mod serving;
pub mod settings;
mod sharing;
mod task_programs;
mod tiers;
mod tree;
pub mod value;
pub mod variables;
pub mod working_folder;

use std::{
    ffi::OsString,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use ipfs_kit_base::{Multiaddr, Role, dag::ImportParams};
use ipfs_kit_net::NetLimits;
use ipfs_kit_store::StoreOptions;

pub use cluster_keys::{LIVE, cluster_keys};
pub use error::ConfigError;
pub use handler_tables::HandlerTable;
pub use retrieval::Retrieval;
pub use settings::Settings;
pub use task_programs::TaskPrograms;
pub use {
    access::AccessOptions,
    file::share_with_daemon,
    membership::RoleChoice,
    pins::PinOptions,
    plugins::PluginSpec,
    serving::{DEFAULT_HEARTBEAT, Rotation, ServingOptions},
};

/// The default swarm port of IPFS, used if it is free.
pub const DEFAULT_SWARM_PORT: u16 = 4001;
/// The API's default listen address.
pub const DEFAULT_API: &str = "127.0.0.1:5001";
/// The Kademlia protocol of a LAN DHT.
pub(crate) const LAN_KAD_PROTOCOL: &str = "/ipfs/lan/kad/1.0.0";
/// Default timeout for a response, or for its next part.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest DHT namespace, in bytes.
pub(crate) const MAX_NAMESPACE_BYTES: usize = 64;

/// The agent version for the identify protocol and `version`.
pub fn agent_version() -> String {
    format!("ipfs-kit/{}", env!("CARGO_PKG_VERSION"))
}

/// How a node joins a cluster.
#[derive(Clone, Debug)]
pub struct Join {
    /// Members to contact, in order.
    pub addresses: Vec<Multiaddr>,
    /// The join token.
    pub token: String,
    /// The requested role, which the token must allow; `None` = the token's role.
    pub role: Option<Role>,
}

/// Log settings of the daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// error, warn, info, debug or trace.
    pub level: String,
    /// Format of a line.
    pub format: LogFormat,
    /// The log file, which is appended to; `None` = standard error.
    pub file: Option<PathBuf>,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Storage limit and automatic garbage collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    /// Limit for the bytes of block files; `None` = depends on the role and the disk.
    pub max: Option<u64>,
    /// Whether garbage is collected automatically.
    pub collect: bool,
    /// The percentage of the limit above which garbage is collected.
    pub watermark_percent: u8,
    /// Interval of checks against the watermark; `None` = only when blocks are added.
    pub interval: Option<Duration>,
}

impl Default for Storage {
    fn default() -> Self {
        Storage {
            max: None,
            collect: false,
            watermark_percent: 90,
            interval: Some(Duration::from_secs(3600)),
        }
    }
}

/// Configuration of one node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The repo folder.
    pub repo: PathBuf,
    /// Swarm listen addresses; `None` = port 4001 of IPv4 and IPv6 over TCP and QUIC, or free ports
    /// if it is taken.
    pub swarm: Option<Vec<Multiaddr>>,
    /// The API's listen address; port 0 = any free port.
    pub api: SocketAddr,
    /// Namespace of a private DHT; `None` = the LAN DHT.
    pub dht_namespace: Option<String>,
    /// The cluster to join, unless this node is a member already.
    pub join: Option<Join>,
    /// Default parameters for importing files: chunker, hash function, DAG layout.
    pub import: ImportParams,
    /// Addresses to announce in addition to the listen addresses.
    pub announce: Vec<Multiaddr>,
    /// Limits for connections and network data.
    pub limits: NetLimits,
    /// Options for opening the repo.
    pub store: StoreOptions,
    /// Storage limit and garbage collection.
    pub storage: Storage,
    /// Default timeout for a response, or for its next part; `None` = unlimited.
    pub timeout: Option<Duration>,
    /// Limit for concurrent tasks; `None` = the number of CPU cores.
    pub parallel_tasks: Option<u32>,
    /// Default role to request when joining a cluster.
    pub role: Option<Role>,
    /// Cluster members to join, with the token in [`Config::token_file`].
    pub join_addresses: Vec<Multiaddr>,
    /// The file with the join token.
    pub token_file: Option<PathBuf>,
    /// Log settings.
    pub log: Log,
}

impl Config {
    /// The defaults, with the repo in `folder`.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Config {
            repo: folder.into(),
            swarm: None,
            api: DEFAULT_API
                .parse()
                .expect("the default API address is an address"),
            dht_namespace: None,
            join: None,
            import: ImportParams::default(),
            announce: Vec::new(),
            limits: NetLimits::default(),
            store: StoreOptions::default(),
            storage: Storage::default(),
            timeout: Some(DEFAULT_TIMEOUT),
            parallel_tasks: None,
            role: None,
            join_addresses: Vec::new(),
            token_file: None,
            log: Log {
                level: "info".into(),
                format: LogFormat::Text,
                file: None,
            },
        }
    }

    /// Resolves a path from a setting: `~/…` is relative to the home folder, other relative paths
    /// to the repo.
    pub fn path(&self, path: &Path, home: Option<OsString>) -> PathBuf {
        match (path.strip_prefix("~"), home.filter(|home| !home.is_empty())) {
            (Ok(rest), Some(home)) => PathBuf::from(home).join(rest),
            _ => self.repo.join(path),
        }
    }

    /// The Kademlia protocol of this node's DHT.
    pub fn kad_protocol(&self) -> Result<String, ConfigError> {
        let Some(name) = &self.dht_namespace else {
            return Ok(LAN_KAD_PROTOCOL.to_owned());
        };

        let is_valid = (1..=MAX_NAMESPACE_BYTES).contains(&name.len())
            && name
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
        if is_valid {
            Ok(format!("/ipfs-kit/{name}/kad/1.0.0"))
        } else {
            Err(ConfigError::Namespace {
                name: name.chars().take(80).collect(),
            })
        }
    }

    /// Swarm addresses to listen on, and the fallback if port 4001 is taken. Callers drop IPv6
    /// defaults on machines without IPv6.
    pub fn listen(&self) -> (Vec<Multiaddr>, Option<Vec<Multiaddr>>) {
        match &self.swarm {
            Some(addresses) => (addresses.clone(), None),
            None => (default_listen(DEFAULT_SWARM_PORT), Some(default_listen(0))),
        }
    }
}

/// The swarm addresses of a node without `swarm.listen`, at `port`.
pub fn default_listen(port: u16) -> Vec<Multiaddr> {
    let transports = |host: &str| {
        [
            format!("{host}/tcp/{port}"),
            format!("{host}/udp/{port}/quic-v1"),
        ]
    };
    [transports("/ip4/0.0.0.0"), transports("/ip6/::")]
        .iter()
        .flatten()
        .map(|text| {
            text.parse()
                .expect("the default swarm addresses are multiaddresses")
        })
        .collect()
}

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[("settings", fuzz::settings)];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_make_private_protocols_and_odd_names_are_refused() {
        let mut config = Config::new("/tmp/x");
        assert_eq!(config.kad_protocol().unwrap(), "/ipfs/lan/kad/1.0.0");

        config.dht_namespace = Some("demo-1".into());
        assert_eq!(config.kad_protocol().unwrap(), "/ipfs-kit/demo-1/kad/1.0.0");

        for bad in ["", "a/b", "a b", &"x".repeat(65)] {
            config.dht_namespace = Some(bad.into());
            assert!(config.kad_protocol().is_err(), "{bad}");
        }
    }

    #[test]
    fn only_the_default_port_has_a_fallback() {
        let mut config = Config::new("/tmp/x");
        let (first, fallback) = config.listen();
        assert_eq!(first[0].to_string(), "/ip4/0.0.0.0/tcp/4001");
        assert_eq!(
            first[2..],
            ["/ip6/::/tcp/4001", "/ip6/::/udp/4001/quic-v1"].map(|text| text.parse().unwrap())
        );
        assert_eq!(
            fallback.unwrap()[1].to_string(),
            "/ip4/0.0.0.0/udp/0/quic-v1"
        );

        config.swarm = Some(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
        assert!(config.listen().1.is_none());
    }
}
