//! `/api/v2/config`: the settings with which the daemon was started, each with its origin.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_config::{
    cluster_keys,
    keys::{KEYS, Key},
    value::Value,
};
use ipfs_kit_node::Node;

use crate::http::{HttpError, Route, Scope, serving::Daemon};

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/config",
            Scope::Admin,
            "List the settings with which the daemon was started",
            list,
        )
        .unaudited(),
    ]
}

/// The settings of a daemon.
#[derive(Serialize, JsonSchema)]
struct DaemonSettings {
    /// File that was read; null when there is none
    file: Option<String>,
    settings: Vec<DaemonSetting>,
}

/// A setting of a daemon.
#[derive(Serialize, JsonSchema)]
struct DaemonSetting {
    /// The setting's name
    key: &'static str,
    /// The setting's value, as `config get` prints it
    value: String,
    /// `default`, a file and line, an environment variable, an option or a revision of the
    /// cluster's settings
    origin: String,
    /// The setting's description
    about: &'static str,
    /// Unit of its value in `cluster/config`: `bytes`, `ms`, `flag` or `number`; null if a cluster
    /// cannot set it
    unit: Option<&'static str>,
}

/// The unit of a member's setting in `cluster/config`.
pub(super) fn unit_of(name: &str) -> Option<&'static str> {
    unit(KEYS.iter().find(|key| key.name == name)?)
}

fn unit(key: &Key) -> Option<&'static str> {
    if !cluster_keys().iter().any(|shared| shared.name == key.name) {
        return None;
    }

    Some(match key.shape.value(0)? {
        Value::Bytes(_) => "bytes",
        Value::Time(_) => "ms",
        Value::Flag(_) => "flag",
        _ => "number",
    })
}

async fn list(State(node): State<Node>, daemon: Daemon) -> Result<Json<DaemonSettings>, HttpError> {
    let settings = &daemon.serving.settings;
    // Options such as `--api` change the configuration after it was made from the settings.
    let before_options = settings.config(node.repo().dir())?;

    let setting = |key: &Key| {
        let value = settings.value(key, node.config());
        let is_overridden = value != settings.value(key, &before_options);
        let origin = if is_overridden {
            "command line".to_owned()
        } else {
            settings.origin(key).to_string()
        };
        DaemonSetting {
            key: key.name,
            value: key.format(value),
            origin,
            about: key.about,
            unit: unit(key),
        }
    };

    let file = settings
        .file
        .as_ref()
        .map(|path| path.display().to_string());
    Ok(Json(DaemonSettings {
        file,
        settings: KEYS.iter().map(setting).collect(),
    }))
}
