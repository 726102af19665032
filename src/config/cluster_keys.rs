//! The settings that a cluster can set for all its members: those whose values are numbers, sizes,
//! times or switches.
//!
//! The `import.*` settings are excluded. They depend on each other, so a cluster-wide value could
//! contradict a member's own values, and its daemon would not start.

use std::{collections::BTreeSet, sync::LazyLock};

use ipfs_kit_cluster::settings::{Allowed, ClusterKey, members::MemberValues};

use super::{
    Config, Settings,
    keys::{self, KEYS, Key},
    settings::{Assignment, Origin, validate, with_allowed},
    value::Value,
};

/// Settings that a running node applies at once. It reads the others only at startup.
pub const LIVE: &[&str] = &[
    "network.upload",
    "network.download",
    "network.peer_upload",
    "network.peer_download",
    "storage.max",
    "storage.gc",
    "storage.gc_watermark",
    "storage.gc_interval",
];

/// The limits of bandwidth.
const RATES: [&str; 4] = [
    "network.upload",
    "network.download",
    "network.peer_upload",
    "network.peer_download",
];

/// The settings that a cluster can set for all its members.
pub fn cluster_keys() -> &'static [ClusterKey] {
    static CLUSTER_KEYS: LazyLock<Vec<ClusterKey>> = LazyLock::new(|| {
        let defaults = Config::new("");
        KEYS.iter()
            .filter_map(|key| cluster_key(key, &defaults))
            .collect()
    });
    &CLUSTER_KEYS
}

/// Describes `key` for the cluster; `None` if a cluster cannot set it.
fn cluster_key(key: &Key, defaults: &Config) -> Option<ClusterKey> {
    let is_numeric = key.shape.value(0).is_some();
    if !is_numeric || key.name.starts_with("import.") || key.name.starts_with("cluster.") {
        return None;
    }

    // A wrong value of these stops all members from storing, replicating or connecting.
    let guarded =
        key.name == "storage.max" || key.name.starts_with("swarm.") || RATES.contains(&key.name);
    Some(ClusterKey {
        name: key.name,
        default: key.value(defaults).number().unwrap_or_default(),
        allowed: Allowed::Read(read),
        guarded,
        about: key.about,
    })
}

/// Parses and validates a value of the setting `name`, and returns it as the cluster stores it.
fn read(name: &str, text: &str) -> Result<u64, String> {
    let key = keys::find(name).ok_or_else(|| format!("there is no setting '{name}'"))?;
    let invalid = |reason| with_allowed(key, reason);

    let value = key.shape.read(text).map_err(invalid)?;
    validate(key, &value).map_err(invalid)?;
    value
        .number()
        .ok_or_else(|| format!("`{name}` is not a numeric setting"))
}

impl Settings {
    /// Takes the cluster's values for settings that nothing else sets.
    pub fn add_cluster_values(
        &mut self,
        MemberValues { values, .. }: &MemberValues,
        repo: &std::path::Path,
    ) {
        for (name, (number, revision)) in values {
            // Newer members may set keys that this build does not know, or values that it rejects.
            let known = cluster_keys().iter().any(|key| key.name == name);
            let Some(index) = keys::position(name).filter(|_| known) else {
                continue;
            };

            let key = &KEYS[index];
            let value = key.shape.value(*number);
            let usable = |value: &Value| {
                key.shape.read(&value.to_string()).is_ok() && validate(key, value).is_ok()
            };
            if let Some(value) = value.filter(usable)
                && self.assignment(index).is_none()
            {
                let origin = Origin::File(MemberValues::path(repo), *revision as usize);
                self.assignments.push(Assignment {
                    index,
                    value,
                    origin,
                });
            }
        }
    }

    /// The names of the settings that a file, the environment or a flag sets.
    pub fn own(&self) -> BTreeSet<&'static str> {
        self.assignments
            .iter()
            .filter(|assignment| !assignment.origin.is_cluster())
            .map(|assignment| assignment.key().name)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_becomes_a_number_and_back() {
        let keys = cluster_keys();
        assert!(
            LIVE.iter()
                .all(|name| keys.iter().any(|key| key.name == *name))
        );

        let guarded = |name: &str| keys.iter().any(|key| key.name == name && key.guarded);
        assert!(
            ["network.upload", "network.peer_download", "storage.max"].map(guarded) == [true; 3]
        );
        assert!(!guarded("storage.gc"));
        assert!(
            !keys
                .iter()
                .any(|key| ["role", "api.address", "swarm.listen"].contains(&key.name))
        );

        for (name, text, number) in [
            ("network.upload", "2MiB", 2 << 20),
            ("storage.gc", "true", 1),
            ("storage.gc_interval", "5m", 300_000),
            ("swarm.connections", "77", 77),
        ] {
            assert_eq!(read(name, text), Ok(number));
            let key = keys::find(name).unwrap();
            assert_eq!(key.shape.value(number).unwrap().to_string(), text);
        }
        assert!(
            read("storage.gc_watermark", "7")
                .unwrap_err()
                .contains("allowed: 10 to 100")
        );
    }

    #[test]
    fn a_node_decides_its_own_settings_first() {
        let text = "network: {upload: 1MiB}\nimport: {profile: unixfs-v1-2025, hash: blake3}\n";
        let mut settings = Settings::read(std::path::Path::new("f.yaml"), text).unwrap();
        let values = [
            ("network.upload", 7),
            ("network.download", 9),
            ("storage.gc_watermark", 7),
            ("import.cid_version", 0),
            ("new.one", 1),
        ];
        let values = values
            .map(|(name, value)| (name.to_owned(), (value, 3)))
            .into();

        settings.add_cluster_values(
            &MemberValues {
                revision: 4,
                values,
            },
            std::path::Path::new("/repo"),
        );

        let of = |name: &str| {
            let key = keys::find(name).unwrap();
            let value = settings.value(key, &settings.config("/repo").unwrap());
            (value.to_string(), settings.origin(key).to_string())
        };
        assert_eq!(of("network.upload"), ("1MiB".into(), "f.yaml:1".into()));
        assert_eq!(
            of("network.download"),
            ("9".into(), "cluster revision 3".into())
        );
        assert_eq!(
            of("storage.gc_watermark"),
            ("90".into(), "default".into()),
            "7 is not allowed"
        );
        assert_eq!(
            of("import.cid_version").0,
            "1",
            "blake3 needs it, and the node would not start"
        );

        let own = ["network.upload", "import.profile", "import.hash"];
        assert_eq!(settings.own(), own.into());
        assert_eq!(
            settings.written(std::path::Path::new("g.yaml")).unwrap().1,
            own
        );
    }
}
