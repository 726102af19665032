//! `/api/v2/stat`: the type and size of a block.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_node::Node;

use crate::http::{HttpError, params::Params, rpc};

/// One block, by `/api/v2/stat`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatReply {
    /// CID of the block
    pub cid: String,
    /// `file`, `directory` or `symlink`; `unknown` when it is not UnixFS
    #[serde(rename = "type")]
    pub kind: String,
    /// Name of the block's codec in the multicodec table
    pub codec: String,
    /// Bytes of the block
    pub block_size: u64,
    /// Bytes of the whole DAG, repeated blocks counted each time, as the DAG itself says
    /// (`dag stat` reads and counts them); null when its codec does not say
    pub cumulative_size: Option<u64>,
    /// Number of links in the block
    pub links: u64,
    /// Bytes of a file's content; null for other types
    pub size: Option<u64>,
}

/// The type and size of the block that a path (`arg`) leads to.
pub async fn stat(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<NodeStatReply>, HttpError> {
    let text = params.cid_text()?;
    let content = rpc::content(&node, &params)?;
    let stat = content.node_stat(&params.files_path(&node).await?).await?;

    Ok(Json(NodeStatReply {
        cid: text.of(&stat.cid),
        kind: stat.kind.as_str().into(),
        codec: stat.codec,
        block_size: stat.block_size,
        cumulative_size: stat.cumulative_size,
        links: stat.links,
        size: stat.size,
    }))
}
