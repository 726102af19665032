//! The bootstrap peers of a repo: the file `bootstrap`, one address a line. Without the file they
//! are the profile's defaults.

use std::{collections::HashSet, fs, io, path::Path};

use super::{Node, NodeError};
use crate::{
    base::{Multiaddr, id_text, spawn_blocking, text_file},
    config::ConfigError,
    net::{Connectivity, PUBLIC_BOOTSTRAP, SwarmKey},
    store::write_atomic,
};

const FILE: &str = "bootstrap";
/// The key of a private network, as Kubo names the file.
const KEY_FILE: &str = "swarm.key";
/// The maximum size of either file.
const MAX_BYTES: usize = 1 << 20;

/// The default bootstrap peers of the public IPFS network.
pub fn public() -> Vec<Multiaddr> {
    PUBLIC_BOOTSTRAP
        .iter()
        .map(|text| {
            text.parse()
                .expect("the default bootstrap peers are multiaddresses")
        })
        .collect()
}

/// Reads the files of a repo that say which network a node belongs to.
pub fn read(folder: &Path, mut connectivity: Connectivity) -> Result<Connectivity, NodeError> {
    let file = folder.join(KEY_FILE);
    if let Some(text) = read_optional(&file)? {
        let key: SwarmKey = text
            .parse()
            .map_err(|reason| ConfigError::File { file, reason })?;
        info!(%key, "only nodes with the same swarm key can connect");
        connectivity.swarm_key = Some(key);
    }

    let file = folder.join(FILE);
    if let Some(text) = read_optional(&file)? {
        let lines = text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty());
        let parsed = lines.map(|(number, line)| {
            let invalid = |e| ConfigError::File {
                file: file.clone(),
                reason: format!("line {}: {e}", number + 1),
            };
            id_text::decode(line.trim()).map_err(invalid)
        });
        connectivity.bootstrap = parsed.collect::<Result<_, _>>()?;
    } else if connectivity.bootstrap.is_empty()
        && connectivity.profile.is_public()
        && connectivity.swarm_key.is_none()
    {
        connectivity.bootstrap = public();
    }

    Ok(connectivity)
}

/// Reads a text file; `None` if it does not exist.
fn read_optional(file: &Path) -> Result<Option<String>, NodeError> {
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
    /// The bootstrap peers: where the node begins to look for others.
    pub fn bootstrap_peers(&self) -> Result<Vec<Multiaddr>, NodeError> {
        Ok(read(self.repo().dir(), self.inner.connectivity.clone())?.bootstrap)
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

            let lines: String = peers.iter().map(|peer| format!("{peer}\n")).collect();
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
    use super::*;
    use crate::net::Profile;

    #[test]
    fn the_files_of_the_repo_override_the_defaults_of_the_profile() {
        let folder = tempfile::tempdir().unwrap();
        let with = |profile| {
            let mut connectivity = Connectivity::default();
            connectivity.profile = profile;
            read(folder.path(), connectivity)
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
