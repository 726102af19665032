//! The settings by which a daemon becomes a member: its role, its name, and those of founding.

use std::{fmt, path::Path, str::FromStr, time::Duration};

use super::{Config, ConfigError, Settings, value::Value};
use crate::{
    base::Role,
    cluster::{
        AutoRole, FoundingOptions, Timing,
        state::facts::{Facts, MAX_NAME},
    },
};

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
    /// The highest role that it takes.
    pub fn role(self) -> Role {
        match self {
            RoleChoice::Plain(role) => role,
            RoleChoice::Gateway | RoleChoice::Observer => Role::Leecher,
            RoleChoice::Auto => Role::Worker,
        }
    }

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
                "'{text}' is not a role; use auto, gateway, observer, master, worker or leecher"
            )
        };
        all.find(|choice| choice.to_string() == text)
            .ok_or_else(unknown)
    }
}

/// The host's name, made fit to be a member's.
fn host_name() -> String {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .replace(
            |c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '_',
            "-",
        );
    let cut = |name: &str| name.chars().take(MAX_NAME).collect::<String>();
    Some(cut(&host))
        .filter(|name| Facts::is_name(name))
        .unwrap_or_else(|| cut(&format!("host-{host}")))
}

impl Settings {
    /// The role, unless it is a plain one.
    pub(super) fn preset(&self) -> Option<RoleChoice> {
        self.get("role")
            .to_string()
            .parse()
            .ok()
            .filter(|choice| !matches!(choice, RoleChoice::Plain(_)))
    }

    /// Gives the defaults of the role to the settings that this node does not set itself.
    pub(crate) fn apply_preset(&mut self) -> Result<(), ConfigError> {
        let own = self.own();
        let mut unset = self
            .preset()
            .into_iter()
            .flat_map(RoleChoice::defaults)
            .filter(|(name, _)| !own.contains(name));
        unset.try_for_each(|(name, text)| self.read_flag(name, "--role", text))
    }

    /// Identifies a node across the loss of its disk. Several nodes of one host share the default
    /// name, but no repo.
    fn place(&self, config: &Config) -> u64 {
        let text = match self.get("node.name") {
            Value::Text(name) => name,
            _ => format!(
                "{}:{}",
                host_name(),
                std::path::absolute(&config.repo)
                    .unwrap_or_else(|_| config.repo.clone())
                    .display()
            ),
        };
        Facts::place_of(&text)
    }

    /// What this node tells its cluster about itself.
    pub(crate) fn facts(&self, config: &Config) -> Facts {
        Facts {
            name: if let Value::Text(name) = self.get("node.name") {
                name
            } else {
                host_name()
            },
            labels: if let Value::List(labels) = self.get("tasks.labels") {
                labels
            } else {
                Vec::new()
            },
            preset: self.preset().map(|preset| preset.to_string()),
            place: (self.get("cluster.secret_file") != Value::Unset).then(|| self.place(config)),
            rejoins: true,
            ..Facts::default()
        }
    }

    /// This node's own `cluster.private`, if it is set.
    pub(crate) fn is_private(&self) -> Option<bool> {
        if let Value::Flag(is_private) = self.get("cluster.private") {
            Some(is_private)
        } else {
            None
        }
    }

    /// `None` for other roles than `auto`.
    pub(crate) fn auto_role(&self) -> Option<AutoRole> {
        let number = |name| self.get(name).number().unwrap_or(0);
        (self.preset() == Some(RoleChoice::Auto)).then(|| AutoRole {
            memory: number("node.auto_memory"),
            disk: number("node.auto_disk"),
            window: Duration::from_millis(number("node.auto_window")),
        })
    }

    /// `None` for a node that neither has a secret nor founds alone.
    pub(crate) fn founding(&self, config: &Config) -> Result<Option<FoundingOptions>, ConfigError> {
        let secret_file = match self.get("cluster.secret_file") {
            Value::Text(path) => Some(config.path(Path::new(&path), std::env::var_os("HOME"))),
            _ => None,
        };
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
                Some("cluster.secret_file; 'ipfs-kit cluster secret' makes a secret")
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
