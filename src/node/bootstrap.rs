//! The bootstrap peers of a repo: the file `bootstrap`, with an address or `auto` on each line.
//! Without the file they come from the settings.

use std::{collections::HashSet, fs, io, path::Path};

use ipfs_kit_base::{Multiaddr, id_text, spawn_blocking, text_file};
use ipfs_kit_config::{ConfigError, autoconf::PublicHosts};
use ipfs_kit_net::{Connectivity, SwarmKey};
use ipfs_kit_store::write_atomic;

use super::{Node, NodeError};

const FILE: &str = "bootstrap";
/// The line that stands for the public network's current peers.
const AUTO: &str = "auto";
/// The key of a private network, as Kubo names the file.
const KEY_FILE: &str = "swarm.key";
/// The maximum size of a file that this module reads.
const MAX_BYTES: usize = 1 << 20;

/// The built-in bootstrap peers of the public IPFS network.
pub(crate) fn public() -> Vec<Multiaddr> {
    PublicHosts::built_in().bootstrap
}

/// The network that a node belongs to.
pub(super) struct Network {
    pub connectivity: Connectivity,
    /// Whether the bootstrap peers include the public network's.
    pub has_auto: bool,
    /// Whether the repo's file hides a list in the settings.
    pub hides_setting: bool,
}

/// Reads the files of a repo that say which network a node belongs to. `auto` stands for the peers
/// of `hosts`.
pub(super) fn read(
    folder: &Path,
    mut connectivity: Connectivity,
    hosts: &PublicHosts,
) -> Result<Network, NodeError> {
    let file = folder.join(KEY_FILE);
    if let Some(text) = read_optional(&file)? {
        let key: SwarmKey = text
            .parse()
            .map_err(|reason| ConfigError::File { file, reason })?;
        connectivity.swarm_key = Some(key);
    }
    connectivity.filters.extend(super::filters::read(folder)?);

    let file = folder.join(FILE);
    let text = read_optional(&file)?;
    let has_auto = match &text {
        Some(text) => {
            let (peers, has_auto) =
                parse(text).map_err(|reason| ConfigError::File { file, reason })?;
            connectivity.bootstrap = peers;
            has_auto
        }
        None => {
            let by_default = connectivity.bootstrap.is_empty();
            connectivity.auto_bootstrap.unwrap_or(by_default) && connectivity.is_public_network()
        }
    };
    if has_auto {
        connectivity
            .bootstrap
            .retain(|peer| !hosts.bootstrap.contains(peer));
        connectivity.bootstrap.extend_from_slice(&hosts.bootstrap);
    }

    Ok(Network {
        hides_setting: text.is_some() && connectivity.auto_bootstrap.is_some(),
        connectivity,
        has_auto,
    })
}

/// The addresses in the file, and whether it includes the public network's peers.
fn parse(text: &str) -> Result<(Vec<Multiaddr>, bool), String> {
    let mut peers = Vec::new();
    let mut has_auto = false;
    for (number, line) in (1..).zip(text.lines()) {
        match line.trim() {
            "" => {}
            AUTO => has_auto = true,
            line => peers.push(id_text::decode(line).map_err(|e| format!("line {number}: {e}"))?),
        }
    }

    // Earlier releases wrote the built-in peers in place of `auto`.
    has_auto |= take_all(&mut peers, &public());
    Ok((peers, has_auto))
}

/// Removes `group` from `peers` if they include all of it, and returns whether they did.
fn take_all(peers: &mut Vec<Multiaddr>, group: &[Multiaddr]) -> bool {
    let has_all = group.iter().all(|peer| peers.contains(peer));
    if has_all {
        peers.retain(|peer| !group.contains(peer));
    }
    has_all
}

/// Reads a text file; `None` if it does not exist.
pub(super) fn read_optional(file: &Path) -> Result<Option<String>, NodeError> {
    let failed = |reason: String| {
        NodeError::from(ConfigError::File {
            file: file.into(),
            reason,
        })
    };
    match fs::File::open(file).and_then(|file| text_file::read(file, MAX_BYTES as u64)) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(error.to_string())),
    }
}

impl Node {
    pub(super) fn network(&self) -> Result<Network, NodeError> {
        let hosts = self.inner.autoconf.hosts();
        read(self.repo().dir(), self.inner.connectivity.clone(), &hosts)
    }

    /// Whether the node is in a private network, or will be at its next start.
    pub(super) fn has_swarm_key(&self) -> bool {
        self.inner.connectivity.swarm_key.is_some() || self.repo().dir().join(KEY_FILE).exists()
    }

    /// The public network's current bootstrap peers.
    pub fn auto_bootstrap_peers(&self) -> Vec<Multiaddr> {
        self.inner.autoconf.hosts().bootstrap
    }

    /// The bootstrap peers: where the node begins to look for others.
    pub fn bootstrap_peers(&self) -> Result<Vec<Multiaddr>, NodeError> {
        Ok(self.network()?.connectivity.bootstrap)
    }

    /// Changes the bootstrap peers, also for later starts; returns what `change` returns. Changes
    /// are durable, and run one at a time.
    pub async fn change_bootstrap_peers<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Vec<Multiaddr>) -> T + Send + 'static,
    ) -> Result<T, NodeError> {
        let node = self.clone();
        let file = self.repo().dir().join(FILE);
        let failed = move |reason| {
            NodeError::from(ConfigError::File {
                file: file.clone(),
                reason,
            })
        };
        let stopped = failed("the node is stopping".into());

        let changing = spawn_blocking(move || {
            let _guard = node.inner.bootstrap_lock.lock();
            let mut peers = node.bootstrap_peers()?;
            let changed = change(&mut peers);
            let mut seen = HashSet::new();
            peers.retain(|peer| seen.insert(peer.clone()));

            let mut own = peers.clone();
            let has_auto = take_all(&mut own, &node.auto_bootstrap_peers());
            let mut lines: String = own.iter().map(|peer| format!("{peer}\n")).collect();
            if has_auto {
                lines += &format!("{AUTO}\n");
            } else if !own.is_empty() && node.network()?.has_auto {
                warn!(
                    "the bootstrap peers no longer follow the public network's; \
                     `ipfs-kit bootstrap add default` undoes that"
                );
            }

            // The next start would refuse a larger file.
            if lines.len() > MAX_BYTES {
                return Err(failed(format!(
                    "the file would have more than {MAX_BYTES} bytes; remove some peers"
                )));
            }

            write_atomic(&node.repo().dir().join(FILE), lines.as_bytes())
                .map_err(|e| failed(e.to_string()))?;
            if let Ok(online) = node.online() {
                online.net.discovery().set_bootstrap_peers(peers);
            }
            Ok(changed)
        });
        changing.await.map_err(|_| stopped)?
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_net::{PUBLIC_BOOTSTRAP, Profile};

    use super::*;

    #[test]
    fn the_built_in_peers_in_a_file_stand_for_the_current_ones() {
        let own = "/ip4/10.0.0.1/tcp/4001";
        let released = format!("{}\n{own}\n", PUBLIC_BOOTSTRAP.join("\n"));
        assert_eq!(parse(&released), Ok((vec![own.parse().unwrap()], true)));

        let (chosen, has_auto) = parse(&PUBLIC_BOOTSTRAP[1..].join("\n")).unwrap();
        assert!(chosen == public()[1..] && !has_auto);
    }

    #[test]
    fn the_files_of_the_repo_override_the_defaults_of_the_profile() {
        let folder = tempfile::tempdir().unwrap();
        let with = |profile| {
            let mut connectivity = Connectivity::default();
            connectivity.profile = profile;
            read(folder.path(), connectivity, &PublicHosts::built_in()).map(|it| it.connectivity)
        };
        assert!(with(Profile::Local).unwrap().bootstrap.is_empty());
        assert_eq!(
            with(Profile::Public).unwrap().bootstrap.len(),
            PUBLIC_BOOTSTRAP.len()
        );

        fs::write(
            folder.path().join(KEY_FILE),
            format!(
                "\u{feff}/key/swarm/psk/1.0.0/\n/base16/\n{}\n",
                "0f".repeat(32)
            ),
        )
        .unwrap();
        let private = with(Profile::Public).unwrap();
        assert!(private.swarm_key.is_some() && private.bootstrap.is_empty());

        fs::write(
            folder.path().join(FILE),
            "\u{feff}\n/ip4/10.0.0.1/tcp/4001\n",
        )
        .unwrap();
        assert_eq!(with(Profile::Public).unwrap().bootstrap.len(), 1);

        fs::write(
            folder.path().join(FILE),
            "/ip4/10.0.0.1/tcp/4001\nnonsense\n",
        )
        .unwrap();
        assert!(
            with(Profile::Local)
                .unwrap_err()
                .to_string()
                .contains("line 2")
        );
    }
}
