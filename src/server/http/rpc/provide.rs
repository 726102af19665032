//! `provide`: the announcements of this node in the DHT.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use ipfs_kit_ipfs::routing::{ProvideStat, provide::REANNOUNCE};
use ipfs_kit_node::Node;

use crate::http::HttpError;

/// The reply of `provide/stat`.
#[derive(Serialize, JsonSchema)]
pub struct StatReply {
    #[serde(flatten)]
    own: ProvideStat,
    /// The figures that have a key in Kubo's reply.
    #[serde(rename = "Sweep")]
    sweep: Value,
}

/// Returns statistics of the announcements.
pub async fn stat(State(node): State<Node>) -> Result<Json<StatReply>, HttpError> {
    let online = node.online()?;
    let own = online.routing.provide_stat();
    let status = if online.net.dht().is_alone() {
        "disconnected"
    } else {
        "online"
    };

    let sweep = json!({
        "connectivity": {"status": status},
        "queues": {"pending_key_provides": own.queued},
        "schedule": {"keys": own.swept},
        "timing": {"reprovides_interval": REANNOUNCE.as_nanos() as u64},
        "operations": {"past": {"keys_provided": own.announced, "keys_failed": own.failed}},
    });
    Ok(Json(StatReply { own, sweep }))
}

/// Begins to announce all roots again.
pub(crate) async fn reprovide(State(node): State<Node>) -> Result<(), HttpError> {
    node.online()?.routing.reprovide();
    Ok(())
}
