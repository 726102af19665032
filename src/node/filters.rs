//! The address filters that `swarm filters add` has saved in a repo: the file `filters`, with an IP
//! range on each line. They apply in addition to those of the settings.

use std::path::Path;

use ipfs_kit_base::spawn_blocking;
use ipfs_kit_config::ConfigError;
use ipfs_kit_net::AddressFilter;
use ipfs_kit_store::write_atomic;

use super::{Node, NodeError, bootstrap::read_optional};

const FILE: &str = "filters";

fn failure(repo: &Path, reason: String) -> NodeError {
    let file = repo.join(FILE);
    ConfigError::File { file, reason }.into()
}

pub(super) fn read(repo: &Path) -> Result<Vec<AddressFilter>, NodeError> {
    let text = read_optional(&repo.join(FILE))?.unwrap_or_default();
    text.split_whitespace()
        .map(|range| range.parse().map_err(|reason| failure(repo, reason)))
        .collect()
}

impl Node {
    /// Changes the filters with which the daemon starts. Changes are durable, and run one at a time.
    pub async fn change_saved_filters(
        &self,
        change: impl FnOnce(&mut Vec<AddressFilter>) + Send + 'static,
    ) -> Result<(), NodeError> {
        let node = self.clone();
        let changing = spawn_blocking(move || {
            let repo = node.repo().dir();
            let _guard = node.inner.bootstrap_lock.lock();
            let mut filters = read(repo)?;
            change(&mut filters);

            let mut lines = Vec::from_iter(filters.iter().map(|filter| format!("{filter}\n")));
            lines.sort_unstable();
            lines.dedup();
            write_atomic(&repo.join(FILE), lines.concat().as_bytes())
                .map_err(|error| failure(repo, error.to_string()))
        });

        let stopped = |_| failure(self.repo().dir(), "the node is stopping".into());
        changing.await.map_err(stopped)?
    }
}
