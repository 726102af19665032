//! `/api/v2/cluster/leechers`: the members that are neither masters nor workers.

use std::cmp::Reverse;

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::OrderBy;
use ipfs_kit_node::Node;

use crate::http::HttpError;

/// The leechers that hold a certificate and have not been removed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LeechersReply {
    /// The connected leechers, and then the most recently seen.
    pub leechers: Vec<ListedLeecher>,
    /// Whether the cluster has more leechers than it records
    pub truncated: bool,
}

/// A leecher and its last contact.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListedLeecher {
    /// Peer ID of a leecher
    pub id: String,
    /// The leecher's `node.name`; null if it has reported none in the last days
    pub name: Option<String>,
    /// Whether the leecher is connected to the node that was asked, or is that node
    pub connected: bool,
    /// A time on the last day on which a master saw it, in milliseconds since 1970; null if unknown
    pub seen_ms: Option<u64>,
    /// When its certificate expires, in milliseconds since 1970; null if unknown
    pub expires_ms: Option<u64>,
}

pub async fn list(State(node): State<Node>) -> Result<Json<LeechersReply>, HttpError> {
    let online = node.online()?;
    let (all, truncated) = online.cluster.leechers().await?;

    let mut leechers: Vec<_> = all
        .into_iter()
        .map(|(peer, leecher)| ListedLeecher {
            id: peer.to_string(),
            name: leecher.name,
            connected: peer == node.peer_id() || online.net.peers().is_connected(&peer),
            seen_ms: leecher.contact.map(|contact| contact.seen_ms),
            expires_ms: leecher.contact.map(|contact| contact.expires_ms),
        })
        .collect();
    leechers.order_by_key(|leecher| Reverse((leecher.connected, leecher.seen_ms)));
    Ok(Json(LeechersReply {
        leechers,
        truncated,
    }))
}
