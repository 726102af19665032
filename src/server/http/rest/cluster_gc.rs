//! `/api/v2/cluster/gc`: garbage collection on all members.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_node::Node;

use crate::http::{HttpError, Route, Scope, params::Params};

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct ClusterGcReply {
    /// The masters and workers that have collected garbage
    pub members: Vec<CollectedMember>,
    /// The members on which garbage collection failed
    pub failed: Vec<UncollectedMember>,
    /// Peer IDs of the members that have kept copies that the masters forgot
    #[serde(default)]
    pub keep_forgotten: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CollectedMember {
    /// Peer ID of the member
    pub peer: String,
    /// Number of blocks that were removed
    pub removed_blocks: u64,
    /// Bytes by which the member's block files have shrunk
    pub freed_bytes: u64,
    /// Current size of the member's block files in bytes
    pub used_bytes: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UncollectedMember {
    /// Peer ID of the member
    pub peer: String,
    /// Why garbage collection failed
    pub error: String,
}

pub(super) fn row() -> Route {
    Route::post(
        "/api/v2/cluster/gc",
        Scope::Admin,
        "Collect garbage on all masters and workers",
        collect,
    )
    .flag(
        "forgotten",
        "Also delete the copies of pins that the masters forgot",
    )
    .note("On masters only. The status is 200 even if `failed` lists members.")
}

async fn collect(
    State(node): State<Node>,
    params: Params,
) -> Result<axum::Json<ClusterGcReply>, HttpError> {
    let cluster = &node.online()?.cluster;
    let deletes_forgotten = params.flag("forgotten")? == Some(true);
    let mut reply = ClusterGcReply::default();

    for (peer, roots) in Box::pin(cluster.forgotten_copies()).await? {
        let keeps_some = match roots {
            Ok(roots) if deletes_forgotten => {
                cluster.release_forgotten(peer, &roots).await.is_err()
            }
            Ok(roots) => !roots.is_empty(),
            Err(_) => deletes_forgotten,
        };
        if keeps_some {
            reply.keep_forgotten.push(peer.to_string());
        }
    }

    for (peer, result) in cluster.collect_garbage().await? {
        let peer = peer.to_string();
        match result {
            Ok(collected) => reply.members.push(CollectedMember {
                peer,
                removed_blocks: collected.removed_blocks,
                freed_bytes: collected.freed_bytes,
                used_bytes: collected.used_bytes,
            }),
            Err(error) => reply.failed.push(UncollectedMember {
                peer,
                error: error.to_string(),
            }),
        }
    }
    Ok(axum::Json(reply))
}
