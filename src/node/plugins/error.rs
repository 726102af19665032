//! Sans-IO: errors of plugins.

use std::time::Duration;

use ipfs_kit_base::{HasKind, Kind};

use super::PluginStatus;

/// Why a request about a plugin failed.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("there is no plugin {0:?}; run `ipfs-kit plugin ls` to see the configured plugins")]
    Unknown(String),
    #[error("the plugin {name} has no method {method:?}; available methods: {offered:?}")]
    NoMethod {
        name: String,
        method: String,
        offered: Vec<String>,
    },
    #[error("the plugin {0} is disabled; start it with `ipfs-kit plugin enable {0}`")]
    Disabled(String),
    #[error("the plugin {name} has failed and will be restarted: {reason}")]
    Down { name: String, reason: String },
    #[error("too many calls are queued for the plugin {0}; try again later")]
    Busy(String),
    #[error("the plugin {0} did not answer in time; check its `timeout` setting")]
    Timeout(String),
    #[error("{name}.{method} failed: {reason}")]
    Method {
        name: String,
        method: String,
        reason: String,
    },
}

impl PluginError {
    /// The error for a plugin that is not running.
    pub(super) fn down(status: &PluginStatus) -> PluginError {
        if !status.enabled {
            return PluginError::Disabled(status.name.clone());
        }

        PluginError::Down {
            name: status.name.clone(),
            reason: status.error.clone().unwrap_or_default(),
        }
    }
}

impl HasKind for PluginError {
    fn kind(&self) -> Kind {
        match self {
            PluginError::Unknown(_) | PluginError::NoMethod { .. } => Kind::NotFound,
            PluginError::Disabled(_) => Kind::Conflict,
            PluginError::Down { .. } => Kind::Offline,
            PluginError::Busy(_) => Kind::Busy,
            PluginError::Timeout(_) => Kind::Timeout,
            PluginError::Method { .. } => Kind::Invalid,
        }
    }
}

/// A failure after which a plugin's process is killed and restarted.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("failed to start: {0}")]
    Start(String),
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("protocol error: {0}")]
    Protocol(String),
    #[error("process exited ({0})")]
    Exited(String),
}
