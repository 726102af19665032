//! `/api/v2/waits`: the blocks that the node waits for from the network.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_node::Node;

use crate::http::params::Params;

/// The option that names a request, so that its waits can be listed.
pub const REQUEST: &str = "request-id";
/// Longest name of a request, in bytes.
const MAX_REQUEST_BYTES: usize = 64;
/// The maximum number of waits in one reply.
const MAX_WAITS: usize = 100;

/// The name of a request; one that is too long is ignored.
pub fn request(params: &Params) -> Option<&str> {
    params
        .text(REQUEST)
        .filter(|name| (1..=MAX_REQUEST_BYTES).contains(&name.len()))
}

/// The blocks that a node waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WaitsReply {
    /// Number of connected peers.
    pub peers: usize,
    /// The waits, the longest first.
    pub waits: Vec<WaitReply>,
}

/// The blocks that one walk of a DAG waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WaitReply {
    /// The root of the DAG.
    pub root: String,
    /// The block with the longest wait.
    pub cid: String,
    /// Duration of that wait in milliseconds.
    pub waited_ms: u64,
    /// Number of blocks that the walk is waiting for.
    pub blocks: usize,
    /// Bytes of the block `cid` that have arrived so far.
    pub coming: u64,
    /// Peers that got requests for blocks of the DAG.
    pub asked: usize,
    /// How many of those peers replied that they do not have a block.
    pub refused: usize,
    /// Providers that were found.
    pub providers: usize,
}

/// The current waits, of the requests with this name or of all.
pub async fn waits(State(node): State<Node>, params: Params) -> Json<WaitsReply> {
    // Without a network there are no waits.
    let Ok(online) = node.online() else {
        return Json(WaitsReply::default());
    };

    let waits = online
        .exchange
        .waits(request(&params), MAX_WAITS)
        .into_iter()
        .map(|wait| WaitReply {
            root: wait.root.to_string(),
            cid: wait.cid.to_string(),
            waited_ms: wait.waited.as_millis() as u64,
            blocks: wait.blocks,
            coming: wait.coming,
            asked: wait.report.asked,
            refused: wait.report.refused,
            providers: wait.report.providers,
        });
    Json(WaitsReply {
        peers: online.net.peers().connected().len(),
        waits: waits.collect(),
    })
}
