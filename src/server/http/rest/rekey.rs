//! `POST /api/v2/cluster/rekey`: gives the cluster a new key.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::PeerId;
use ipfs_kit_node::Node;

use crate::http::HttpError;

const OLD_BACKUPS: &str = "join tokens have ended, and earlier backups would bring the old key \
    back; make a new backup";
const SECRET_RETIRED: &str = "the masters' cluster secrets admit no node any more; create another \
    with `ipfs-kit cluster secret`, and give it to all members";

/// The cluster after its key was replaced.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RekeyReply {
    /// New ID of the cluster
    pub cluster: String,
    /// Peer IDs of the members that have taken the new key
    pub switched: Vec<String>,
    /// Peer IDs of the masters and workers that still trust the old key
    pub missing: Vec<String>,
    /// Peer IDs of the leechers that are off, or are clients that have to join again
    pub missing_leechers: Vec<String>,
    /// What is left to do
    pub warnings: Vec<String>,
}

pub async fn rekey(State(node): State<Node>) -> Result<axum::Json<RekeyReply>, HttpError> {
    let rekeyed = node.online()?.cluster.rekey().await?;

    let mut warnings = vec![OLD_BACKUPS.to_owned()];
    if rekeyed.has_retired_secrets {
        warnings.push(SECRET_RETIRED.to_owned());
    }

    let texts = |peers: &[PeerId]| peers.iter().map(PeerId::to_string).collect();
    Ok(axum::Json(RekeyReply {
        cluster: rekeyed.cluster.to_string(),
        switched: texts(&rekeyed.switched),
        missing: texts(&rekeyed.missing),
        missing_leechers: texts(&rekeyed.missing_leechers),
        warnings,
    }))
}
