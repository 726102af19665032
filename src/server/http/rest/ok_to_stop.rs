//! `/api/v2/cluster/ok-to-stop`: whether the cluster can do without some members.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_node::Node;

use super::Json;
use crate::http::{HttpError, Route, Scope};

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OkToStopRequest {
    /// Names, peer IDs or node IDs of 1 to 256 masters and workers
    pub members: Vec<String>,
    /// Whether the members' disks will be lost too
    #[serde(default)]
    pub destroy: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct OkToStopReply {
    /// Whether the cluster can do without all of the members at once
    pub ok: bool,
    /// Why the members cannot be stopped
    pub reasons: Vec<String>,
}

pub(super) fn row() -> Route {
    Route::post(
        "/api/v2/cluster/ok-to-stop",
        Scope::Read,
        "Check that members can be stopped",
        check,
    )
    .note("Changes nothing. The status is 200 even if `ok` is false.")
}

async fn check(
    State(node): State<Node>,
    Json(request): Json<OkToStopRequest>,
) -> Result<axum::Json<OkToStopReply>, HttpError> {
    let reasons = node
        .online()?
        .cluster
        .objections_to_stop(&request.members, request.destroy)
        .await?;
    Ok(axum::Json(OkToStopReply {
        ok: reasons.is_empty(),
        reasons,
    }))
}
