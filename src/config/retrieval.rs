//! The settings of delegated routers, fallback gateways and deny lists.

use std::{env, path::PathBuf};

use ipfs_kit_ipfs::routing::http::{Endpoint, HttpOptions, hide_path};
use ipfs_kit_net::Connectivity;

use super::{
    ConfigError, Settings,
    autoconf::{self, PublicHosts},
    value::Value,
};

/// The list item that stands for the public network's hosts.
pub(super) const AUTO: &str = "auto";
/// The list item that stands for an empty list, since a setting cannot be empty.
pub(super) const NONE: &str = "none";

/// Delegated routers, fallback gateways and deny lists, for
/// `NodeBuilder::retrieval`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retrieval {
    /// URLs of servers of `/routing/v1`. The default, `auto`, stands for the public ones on a node
    /// of the public network.
    pub routers: Vec<String>,
    /// URLs of trustless gateways, asked for blocks that no peer offers.
    pub gateways: Vec<String>,
    /// A PEM file with certificates to trust beside the system's; a relative path begins at the
    /// repo.
    pub ca_file: Option<PathBuf>,
    /// Folders with `*.deny` files, beside the repo's `denylists`.
    pub deny_folders: Vec<PathBuf>,
    /// The URL of the AutoConf document that lists the public network's bootstrap peers and routers.
    /// With `None` the node uses the built-in ones.
    pub autoconf: Option<String>,
}

impl Default for Retrieval {
    fn default() -> Self {
        Retrieval {
            routers: vec![AUTO.into()],
            gateways: Vec::new(),
            ca_file: None,
            deny_folders: Vec::new(),
            autoconf: Some(autoconf::PUBLIC_URL.into()),
        }
    }
}

/// Parses `urls`, skipping `none` and duplicates.
fn endpoints<'a>(
    urls: impl Iterator<Item = &'a str>,
    parse: fn(&str) -> Result<Endpoint, String>,
) -> Result<Vec<Endpoint>, String> {
    let mut all = Vec::new();
    for url in urls.filter(|url| *url != NONE) {
        let endpoint = parse(url).map_err(|reason| format!("has {reason}"))?;
        if !all.contains(&endpoint) {
            all.push(endpoint);
        }
    }
    Ok(all)
}

/// Parses router URLs. `auto` expands to `public`.
pub(super) fn routers(urls: &[String], public: &[String]) -> Result<Vec<Endpoint>, String> {
    let public = public
        .iter()
        .map(String::as_str)
        .filter(|_| urls.iter().any(|url| url == AUTO));
    endpoints(
        urls.iter()
            .map(String::as_str)
            .filter(|url| *url != AUTO)
            .chain(public),
        Endpoint::router,
    )
}

/// The value of the setting `name` without the paths of URLs, which may hold access keys.
pub(super) fn redact(name: &str, value: Value) -> Value {
    match value {
        Value::List(urls) if matches!(name, "retrieval.routers" | "retrieval.gateways") => {
            Value::List(urls.iter().map(|url| hide_path(url)).collect())
        }
        other => other,
    }
}

pub(super) fn gateways(urls: &[String]) -> Result<Vec<Endpoint>, String> {
    endpoints(urls.iter().map(String::as_str), Endpoint::gateway)
}

impl Retrieval {
    /// Whether `routers` has the value `auto`.
    pub fn has_auto_routers(&self) -> bool {
        self.routers.iter().any(|url| url == AUTO)
    }

    /// The routers and gateways that these settings lead to.
    pub fn http_options(
        &self,
        connectivity: &Connectivity,
        hosts: &PublicHosts,
    ) -> Result<HttpOptions, ConfigError> {
        let is_public = connectivity.is_public_network();
        let public = if is_public { &hosts.routers[..] } else { &[] };
        let invalid = |key: &str, reason| ConfigError::Setting {
            reason: format!("retrieval.{key} {reason}"),
        };

        Ok(HttpOptions {
            routers: routers(&self.routers, public).map_err(|reason| invalid("routers", reason))?,
            gateways: gateways(&self.gateways).map_err(|reason| invalid("gateways", reason))?,
            ca_file: self.ca_file.clone(),
            from_dht: is_public,
        })
    }
}

impl Settings {
    /// The settings `retrieval.*`, with the folders that IPIP-383 names for deny lists.
    pub fn retrieval(&self) -> Retrieval {
        let folder = |variable| {
            env::var_os(variable)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        let user_config =
            folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")));
        let roots = [PathBuf::from("/etc")].into_iter().chain(user_config);

        Retrieval {
            routers: self.list("retrieval.routers"),
            gateways: self.list("retrieval.gateways"),
            ca_file: self.text("retrieval.ca_file").map(PathBuf::from),
            deny_folders: roots.map(|root| root.join("ipfs/denylists")).collect(),
            autoconf: Some(self.get("network.autoconf").to_string()).filter(|url| url != NONE),
        }
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_net::Profile;

    use super::*;

    #[test]
    fn only_a_node_of_the_public_network_has_default_routers() {
        let key = format!("/key/swarm/psk/1.0.0/\n/base16/\n{}", "7".repeat(64));
        for (routers, profile, is_private, count) in [
            (&["auto"][..], Profile::Local, false, 0),
            (&["auto"], Profile::Public, true, 0),
            (&["auto"], Profile::Server, false, 1),
            (&["none"], Profile::Public, false, 0),
            (&["http://127.0.0.1:1"], Profile::Public, false, 1),
            (&["auto", "http://127.0.0.1:1"], Profile::Local, false, 1),
        ] {
            let swarm_key = is_private.then(|| key.parse().unwrap());
            let retrieval = Retrieval {
                routers: routers.iter().map(|url| url.to_string()).collect(),
                ..Default::default()
            };

            let mut connectivity = Connectivity::default();
            connectivity.profile = profile;
            connectivity.swarm_key = swarm_key;

            let options = retrieval
                .http_options(&connectivity, &PublicHosts::built_in())
                .unwrap();

            assert_eq!(
                (options.routers.len(), options.gateways.len()),
                (count, 0),
                "{routers:?} {profile:?}"
            );
        }
    }
}
