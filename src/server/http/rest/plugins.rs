//! `/api/v2/plugins`: lists, starts, stops and calls the daemon's plugins. Their commands can only
//! be set in the settings file.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use ipfs_kit_base::Kind;
use ipfs_kit_node::{
    Node,
    plugins::{PluginCall, PluginStatus, Plugins},
};

use super::Json;
use crate::http::{Caller, HttpError, Route, Scope};

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get("/api/v2/plugins", Scope::Read, "List the plugins", list),
        Route::post(
            "/api/v2/plugins/enable",
            Scope::Admin,
            "Start a plugin",
            enable,
        ),
        Route::post(
            "/api/v2/plugins/disable",
            Scope::Admin,
            "Stop a plugin",
            disable,
        ),
        Route::post(
            "/api/v2/plugins/call",
            Scope::Write,
            "Call a method of a plugin",
            call,
        )
        .note("The caller needs all scopes of the plugin too."),
    ]
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PluginList {
    /// The plugins, in the order of the settings
    pub plugins: Vec<PluginStatus>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PluginName {
    /// The plugin's name
    pub name: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PluginResult {
    /// The method's return value
    pub result: Value,
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

fn plugins(node: &Node) -> &Plugins {
    node.plugins().get().unwrap_or(Plugins::NONE)
}

async fn list(State(node): State<Node>) -> axum::Json<PluginList> {
    axum::Json(PluginList {
        plugins: plugins(&node).list(),
    })
}

async fn enable(State(node): State<Node>, Json(request): Json<PluginName>) -> Reply<PluginStatus> {
    Ok(axum::Json(
        plugins(&node).set_enabled(&request.name, true).await?,
    ))
}

async fn disable(State(node): State<Node>, Json(request): Json<PluginName>) -> Reply<PluginStatus> {
    Ok(axum::Json(
        plugins(&node).set_enabled(&request.name, false).await?,
    ))
}

async fn call(
    State(node): State<Node>,
    caller: Caller,
    Json(request): Json<PluginCall>,
) -> Reply<PluginResult> {
    // A plugin must not lend its rights to a caller that lacks them.
    let plugin = plugins(&node)
        .list()
        .into_iter()
        .find(|plugin| plugin.name == request.name);
    let scopes = plugin.map(|plugin| plugin.scopes).unwrap_or_default();
    if let Some(scope) = scopes
        .iter()
        .find(|scope| scope.parse().is_ok_and(|scope| !caller.has(scope)))
    {
        let message = format!(
            "the plugin {} has the scope {scope}, so its callers need it too",
            request.name
        );
        return Err(HttpError::new(Kind::Denied, message));
    }

    Ok(axum::Json(PluginResult {
        result: plugins(&node).call(request).await?,
    }))
}
