//! Sans-IO: errors of plugins.

use std::time::Duration;

use super::PluginStatus;
use crate::base::{HasKind, Kind};

/// Why a request about a plugin failed.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("there is no plugin {0:?}; 'ipfs-kit plugin list' shows those of the settings file")]
    Unknown(String),
    #[error("the plugin {name} has no method {method:?}; it has {offered:?}")]
    NoMethod {
        name: String,
        method: String,
        offered: Vec<String>,
    },
    #[error("the plugin {0} is disabled; start it with 'ipfs-kit plugin enable {0}'")]
    Disabled(String),
    #[error("the plugin {name} has failed, and will be started again: {reason}")]
    Down { name: String, reason: String },
    #[error("too many calls wait for the plugin {0}; try again later")]
    Busy(String),
    #[error("the plugin {0} did not answer in time; see its 'timeout' in the settings")]
    Late(String),
    #[error("{name}.{method} failed: {reason}")]
    Method {
        name: String,
        method: String,
        reason: String,
    },
}

impl PluginError {
    pub(super) fn down(status: &PluginStatus) -> PluginError {
        match status.enabled {
            true => PluginError::Down {
                name: status.name.clone(),
                reason: status.error.clone().unwrap_or_default(),
            },
            false => PluginError::Disabled(status.name.clone()),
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
            PluginError::Late(_) => Kind::Timeout,
            PluginError::Method { .. } => Kind::Invalid,
        }
    }
}

/// Why a process is given up.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("it cannot start: {0}")]
    Start(String),
    #[error("it did not answer within {0:?}")]
    Late(Duration),
    #[error("it broke the protocol: {0}")]
    Protocol(String),
    #[error("it ended ({0})")]
    Ended(String),
}
