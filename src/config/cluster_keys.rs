//! The settings that a cluster can set for all its members: those whose values are numbers, sizes,
//! times or switches.
//!
//! Not those of imports: they depend on each other, so that a value of the cluster could contradict
//! a member's own ones, and its daemon would not start.

use std::{collections::BTreeSet, sync::LazyLock};

use super::{
    Config, Settings,
    keys::{self, KEYS, Key},
    settings::{Origin, validate, with_allowed},
    value::Value,
};
use crate::cluster::settings::{Allowed, ClusterKey, members::MemberValues};

/// Settings that a node which runs adopts at once; it reads the others when it starts.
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

/// See the module.
pub fn cluster_keys() -> &'static [ClusterKey] {
    static OF_MEMBERS: LazyLock<Vec<ClusterKey>> = LazyLock::new(|| {
        let config = Config::new("");
        let of = |key: &Key| {
            key.shape.value(0).filter(|_| {
                !key.name.starts_with("import.") && !key.name.starts_with("cluster.")
            })?;
            let default = key.value(&config).number().unwrap_or_default();
            // A wrong value of these stops all members from storing, from copying, or from reaching
            // each other.
            let guarded = key.name == "storage.max"
                || key.name.starts_with("swarm.")
                || RATES.contains(&key.name);
            Some(ClusterKey {
                name: key.name,
                default,
                allowed: Allowed::Read(read),
                guarded,
                about: key.about,
            })
        };
        KEYS.iter().filter_map(of).collect()
    });
    &OF_MEMBERS
}

fn read(name: &str, text: &str) -> Result<u64, String> {
    let key = keys::find(name).ok_or_else(|| format!("there is no setting '{name}'"))?;
    let value = key
        .shape
        .read(text)
        .and_then(|value| validate(key, &value).map(|()| value));
    value
        .map_err(|reason| with_allowed(key, reason))?
        .number()
        .ok_or_else(|| format!("{name} is no number"))
}

impl Settings {
    /// Takes the cluster's values for settings that nothing else sets.
    pub fn add_cluster_values(
        &mut self,
        MemberValues { values, .. }: &MemberValues,
        repo: &std::path::Path,
    ) {
        for (name, (number, revision)) in values {
            // A cluster of newer builds may set what this one does not know, or values that it does
            // not take.
            let known = cluster_keys().iter().any(|key| key.name == name);
            let Some(index) = keys::position(name).filter(|_| known) else {
                continue;
            };
            let key = &KEYS[index];
            let value = KEYS[index].shape.value(*number);
            let usable = |value: &Value| {
                key.shape.read(&value.to_string()).is_ok() && validate(key, value).is_ok()
            };
            if let Some(value) = value.filter(usable)
                && !self.chosen.iter().any(|(other, ..)| *other == index)
            {
                self.chosen.push((
                    index,
                    value,
                    Origin::File(MemberValues::path(repo), *revision as usize),
                ));
            }
        }
    }

    /// The names of the settings that a file, the environment or a flag sets.
    pub fn own(&self) -> BTreeSet<&'static str> {
        let own = self
            .chosen
            .iter()
            .filter(|(.., origin)| !origin.is_cluster());
        own.map(|(index, ..)| KEYS[*index].name).collect()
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
