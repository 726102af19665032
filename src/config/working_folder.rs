//! The settings file in the working folder. It may have come with a download, so it only tunes a
//! node: it adds the settings of [`ALLOWED`] to those of the node's own file.

use std::{
    fs::File,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::{
    Config, ConfigError, Settings,
    settings::{Assignment, Search, read_text},
    value::Value,
};

const NAMES: [&str; 3] = ["ipfs_config.yaml", "ipfs_config.yml", "ipfs_config.json"];

/// The settings that the file may set. None names a program, a path or an address, changes a CID,
/// deletes content, or decides who may read or write.
const ALLOWED: &[&str] = &[
    "api.drain_timeout",
    "api.heartbeat_interval",
    "api.workers",
    "cache.disk_size",
    "cache.memory_size",
    "cache.peers_size",
    "cache.state_size",
    "gateway.timeout",
    "logging.format",
    "logging.level",
    "network.download",
    "network.peer_download",
    "network.peer_upload",
    "network.upload",
    "swarm.connections",
    "swarm.idle_timeout",
    "swarm.known_peers",
    "swarm.low_water",
    "tasks.parallel",
    "timeouts.api",
    "timeouts.peer_connect",
];

/// Whether the file in the working folder may set the setting `name`.
pub fn allows(name: &str) -> bool {
    ALLOWED.contains(&name)
}

/// Whether a daemon that ignored the value could be more open than its author has meant, or found
/// a cluster in place of joining one.
fn protects(assignment: &Assignment) -> bool {
    let key = assignment.key();
    match key.name {
        "cluster.private" => assignment.value == Value::Flag(true),
        "gateway.address" => assignment.value == Value::Text("off".into()),
        "network.profile" => assignment.value == Value::Text("local".into()),
        "api.allowed_types"
        | "api.auth"
        | "api.certificate"
        | "api.scanner"
        | "cluster.expect"
        | "cluster.join"
        | "dht.namespace"
        | "discovery.mdns"
        | "gateway.certificate"
        | "gateway.serve"
        | "network.filters"
        | "network.provide"
        | "swarm.listen" => assignment.value != key.value(&Config::new("")),
        _ => false,
    }
}

impl Search {
    /// The file in the working folder, unless a file is named.
    pub fn working_file(&self) -> Option<PathBuf> {
        let mut files = NAMES.iter().map(|name| self.here.join(name));
        files.find(|file| self.named.is_none() && file.is_file())
    }
}

impl Settings {
    /// Adds the allowed settings of the working folder's file, and reports its others. A variable
    /// overrides them, so `self` has none yet; `has_variable` tells which are set.
    pub(super) fn add_working_file(
        &mut self,
        path: &Path,
        has_variable: impl Fn(&str) -> bool,
    ) -> Result<(), ConfigError> {
        let about_file = |reason| ConfigError::File {
            file: path.into(),
            reason,
        };
        if belongs_to_another_user(path) {
            let reason = "ignored because it belongs to another user; change its owner, or pass \
                 it with `--config` if you trust it";
            self.without_effect.push(about_file(reason.into()));
            return Ok(());
        }

        let file = File::open(path).map_err(|error| about_file(error.to_string()))?;
        let found = Settings::read(path, &read_text(file).map_err(about_file)?)?;
        self.unknown.extend(found.unknown);
        self.mistakes.extend(found.mistakes);

        let mut ignored = Vec::new();
        let mut is_unprotected = false;
        for assignment in found.assignments {
            let key = assignment.key();
            if allows(key.name) {
                self.assign(assignment.index, assignment.value, assignment.origin);
            } else if self.get(key.name) != assignment.value && !has_variable(key.variable) {
                ignored.push(format!("`{}`", key.name));
                is_unprotected |= protects(&assignment);
            }
        }
        if !found.plugins.is_empty() {
            ignored.push("`plugins`".into());
        }
        if ignored.is_empty() {
            return Ok(());
        }

        let report = about_file(format!(
            "a file in the working folder cannot set {}; if you wrote this file, pass \
             `--config {}`",
            ignored.join(", "),
            path.display()
        ));
        if is_unprotected {
            self.mistakes.push(report.clone());
        }
        self.without_effect.push(report);
        Ok(())
    }
}

fn belongs_to_another_user(path: &Path) -> bool {
    let own = rustix::process::geteuid().as_raw();
    path.metadata()
        .is_ok_and(|file| file.uid() != own && file.uid() != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys;

    #[test]
    fn the_allowed_names_are_settings() {
        for name in ALLOWED {
            assert_eq!(keys::find(name).map(|key| key.name), Some(*name));
        }
    }
}
