//! The settings by which a daemon becomes a member: its role, its name, and those of founding.

use std::{fmt, str::FromStr, time::Duration};

use ipfs_kit_base::Role;
use ipfs_kit_cluster::{
    ClusterId, FoundingOptions, Timing,
    state::facts::{Facts, MAX_NAME},
};
use ipfs_kit_member::AutoRole;

use super::{Config, ConfigError, Settings, value::Value};

/// A value of the setting `role`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChoice {
    Plain(Role),
    /// A leecher that serves content over HTTP.
    Gateway,
    /// A leecher that only watches the cluster.
    Observer,
    /// A worker or a leecher, by its resources.
    Auto,
}

impl RoleChoice {
    /// The highest role that a node with this choice takes.
    pub fn role(self) -> Role {
        match self {
            RoleChoice::Plain(role) => role,
            RoleChoice::Gateway | RoleChoice::Observer => Role::Leecher,
            RoleChoice::Auto => Role::Worker,
        }
    }

    /// The settings whose defaults this choice changes, with their values.
    fn defaults(self) -> &'static [(&'static str, &'static str)] {
        match self {
            RoleChoice::Gateway => &[
                ("gateway.address", "0.0.0.0:8080"),
                ("storage.gc", "true"),
                ("cache.memory_size", "128MiB"),
            ],
            RoleChoice::Observer => &[
                ("gateway.address", "off"),
                ("storage.gc", "true"),
                ("storage.max", "1GiB"),
                ("swarm.connections", "64"),
            ],
            RoleChoice::Plain(_) | RoleChoice::Auto => &[],
        }
    }
}

impl fmt::Display for RoleChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RoleChoice::Plain(role) => role.as_str(),
            RoleChoice::Gateway => "gateway",
            RoleChoice::Observer => "observer",
            RoleChoice::Auto => "auto",
        })
    }
}

impl FromStr for RoleChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = Role::ALL.into_iter().map(Self::Plain).chain([
            Self::Gateway,
            Self::Observer,
            Self::Auto,
        ]);
        let unknown = || {
            format!(
                "invalid role `{text}`: expected auto, gateway, observer, master, worker or leecher"
            )
        };
        all.find(|choice| choice.to_string() == text)
            .ok_or_else(unknown)
    }
}

/// The host name, sanitised to be a valid member name.
fn host_name() -> String {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .replace(
            |c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '_',
            "-",
        );

    let truncate = |name: &str| name.chars().take(MAX_NAME).collect::<String>();
    let name = truncate(&host);
    if Facts::is_name(&name) {
        name
    } else {
        truncate(&format!("host-{host}"))
    }
}

impl Settings {
    /// The setting `role`, if it is `gateway`, `observer` or `auto`.
    pub(super) fn preset(&self) -> Option<RoleChoice> {
        self.get("role")
            .to_string()
            .parse()
            .ok()
            .filter(|choice| !matches!(choice, RoleChoice::Plain(_)))
    }

    /// Gives the defaults of the role to the settings that this node does not set itself.
    pub fn apply_preset(&mut self) -> Result<(), ConfigError> {
        let Some(preset) = self.preset() else {
            return Ok(());
        };

        let own = self.own();
        for (name, text) in preset.defaults() {
            if !own.contains(name) {
                self.read_flag(name, "--role", text)?;
            }
        }
        Ok(())
    }

    /// An identity that survives the loss of the node's disk. Without `node.name` it includes the
    /// repo's path, because nodes on one host share the default name.
    fn place(&self, config: &Config) -> u64 {
        let text = self.text("node.name").unwrap_or_else(|| {
            let repo = std::path::absolute(&config.repo).unwrap_or_else(|_| config.repo.clone());
            format!("{}:{}", host_name(), repo.display())
        });
        Facts::place_of(&text)
    }

    /// The description of itself that this node reports to its cluster.
    pub fn facts(&self, config: &Config) -> Facts {
        Facts {
            name: self.text("node.name").unwrap_or_else(host_name),
            labels: self.list("tasks.labels"),
            preset: self.preset().map(|preset| preset.to_string()),
            place: (self.get("cluster.secret_file") != Value::Unset).then(|| self.place(config)),
            rejoins: true,
            ..Facts::default()
        }
    }

    /// This node's own `cluster.private`, if it is set.
    pub fn is_private(&self) -> Option<bool> {
        if let Value::Flag(is_private) = self.get("cluster.private") {
            Some(is_private)
        } else {
            None
        }
    }

    /// The setting `cluster.bring_from`.
    pub fn brings_from(&self) -> Option<ClusterId> {
        self.text("cluster.bring_from")?.parse().ok()
    }

    /// The thresholds of the role `auto`; `None` for any other role.
    pub fn auto_role(&self) -> Option<AutoRole> {
        let number = |name| self.get(name).number().unwrap_or(0);
        (self.preset() == Some(RoleChoice::Auto)).then(|| AutoRole {
            memory: number("node.auto_memory"),
            disk: number("node.auto_disk"),
            window: Duration::from_millis(number("node.auto_window")),
        })
    }

    /// The options for founding or joining a cluster without a token; `None` for a node that
    /// neither has a secret nor founds alone.
    pub fn founding(&self, config: &Config) -> Result<Option<FoundingOptions>, ConfigError> {
        let secret_file = self.path("cluster.secret_file", config);
        let role = config.role;
        let join = config.join_addresses.clone();
        let expect = self
            .get("cluster.expect")
            .number()
            .filter(|_| role.is_none_or(|role| role == Role::Master));

        let missing = match expect {
            None if secret_file.is_none() => return Ok(None),
            Some(2..) if join.is_empty() => Some("cluster.join, the addresses of the masters"),
            _ if secret_file.is_none() && !join.is_empty() => {
                Some("cluster.secret_file; create a secret with `ipfs-kit cluster secret`")
            }
            _ => None,
        };
        if let Some(missing) = missing {
            return Err(ConfigError::Setting {
                reason: format!("cluster.expect needs {missing}"),
            });
        }

        Ok(Some(FoundingOptions {
            secret_file,
            join,
            expect: expect.map(|expect| expect as usize),
            timing: if self.get("cluster.timing").to_string() == "wan" {
                Timing::WAN
            } else {
                Timing::LAN
            },
            role,
            or_lesser: self.auto_role().is_some(),
            place: self.place(config),
        }))
    }
}
