//! Reads the network's options from the settings.

use std::fs::File;

use ipfs_kit_base::text_file;
use ipfs_kit_net::{Connectivity, RateLimits, WebSocketCertificate};

use super::{
    Config, ConfigError, Settings, address,
    retrieval::{AUTO, NONE},
    value::Value,
};

/// Maximum number of bytes read from a certificate or key file.
const MAX_PEM_BYTES: u64 = 1 << 20;

fn read_pem(path: &str) -> Result<Vec<u8>, String> {
    File::open(path)
        .and_then(|file| text_file::read_bytes(file, MAX_PEM_BYTES))
        .map_err(|e| format!("failed to read {path}: {e}"))
}

impl Settings {
    /// How the node finds peers and is reached by them.
    pub fn connectivity(&self, _config: &Config) -> Result<Connectivity, ConfigError> {
        let mut connectivity = Connectivity::default();
        if let Value::Text(profile) = self.get("network.profile") {
            connectivity.profile = profile
                .parse()
                .map_err(|reason| ConfigError::Setting { reason })?;
        }

        let bootstrap = self.list("discovery.bootstrap");
        if bootstrap != [AUTO] {
            connectivity.auto_bootstrap = Some(bootstrap.iter().any(|text| text == AUTO));
            connectivity.bootstrap = bootstrap
                .iter()
                .filter(|text| ![AUTO, NONE].contains(&text.as_str()))
                .map(|text| address::peer(text))
                .collect::<Result<_, _>>()?;
        }

        if let Value::List(peers) = self.get("discovery.peering") {
            connectivity.peering = peers
                .iter()
                .map(|text| address::peer(text))
                .collect::<Result<_, _>>()?;
        }
        if let Value::Text(name) = self.get("discovery.rendezvous") {
            connectivity.rendezvous = Some(name);
        }

        if let Value::List(filters) = self.get("network.filters") {
            let filters = filters.iter().map(|text| {
                text.parse()
                    .map_err(|reason| ConfigError::Setting { reason })
            });
            connectivity.filters = filters.collect::<Result<_, _>>()?;
        }
        if let Value::Text(strategy) = self.get("network.provide") {
            connectivity.provide_all = Some(strategy == "all");
        }

        if let Value::Text(chain) = self.get("swarm.certificate") {
            let key = self
                .text("swarm.certificate_key")
                .unwrap_or_else(|| chain.clone());
            let certificate = read_pem(&chain)
                .and_then(|chain| WebSocketCertificate::from_pem(&chain, &read_pem(&key)?));
            let unusable = |reason| ConfigError::Setting {
                reason: format!("swarm.certificate: {reason}"),
            };
            connectivity.certificate = Some(certificate.map_err(unusable)?);
        }

        let count = |name| {
            self.get(name)
                .number()
                .and_then(|number| u32::try_from(number).ok())
                .filter(|count| *count > 0)
        };
        connectivity.connections_per_address = count("swarm.connections_per_address");
        connectivity.low_water = count("swarm.low_water");

        let rate = |name| match self.get(name) {
            Value::Bytes(bytes) => bytes,
            _ => 0,
        };
        connectivity.rates = RateLimits {
            upload: rate("network.upload"),
            download: rate("network.download"),
            peer_upload: rate("network.peer_upload"),
            peer_download: rate("network.peer_download"),
        };
        Ok(connectivity)
    }
}
