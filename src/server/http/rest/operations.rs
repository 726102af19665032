//! `/health` and `/metrics`: the state of a node for operators.

use std::fmt::Write;

use axum::{
    Json,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use prometheus_client::encoding::text::encode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Kind;
use ipfs_kit_node::{Node, Online};

use crate::http::HttpError;

/// The reply of `/health`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HealthReply {
    /// `ok`.
    pub status: String,
    /// The peer id.
    pub id: String,
    /// The agent version.
    pub agent_version: String,
    /// The repo's folder, without symlinks.
    pub repo: String,
}

/// Replies with the node's identity while it serves.
pub async fn health(State(node): State<Node>) -> Json<HealthReply> {
    let folder = node.repo().dir();
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    Json(HealthReply {
        status: "ok".into(),
        id: node.peer_id().to_string(),
        agent_version: ipfs_kit_config::agent_version(),
        repo: folder.display().to_string(),
    })
}

/// The metrics in the text format of OpenMetrics.
pub async fn metrics(State(node): State<Node>) -> Result<Response, HttpError> {
    metrics_after(String::new(), node).await
}

/// Responds with `text` followed by the metrics of the node's services.
pub(in crate::http) async fn metrics_after(
    mut text: String,
    node: Node,
) -> Result<Response, HttpError> {
    text += &super::tier::metrics(&node).await;
    write_store_metrics(&mut text, &node);

    let Ok(online) = node.online() else {
        return Ok(openmetrics(text + "# EOF\n"));
    };
    online.cluster.measure_leader().await;
    write_network_metrics(&mut text, online);

    // `encode` also writes the final `# EOF`.
    let registry = online.net.lock_metrics();
    encode(&mut text, &registry)
        .map_err(|e| HttpError::new(Kind::Bug, format!("failed to encode the metrics: {e}")))?;
    Ok(openmetrics(text))
}

fn write_store_metrics(out: &mut String, node: &Node) {
    let blocks = node.repo().blocks().stat();
    gauge(out, "blocks", "Blocks stored.", blocks.blocks);
    gauge(
        out,
        "block_bytes",
        "Bytes of the blocks stored.",
        blocks.bytes,
    );

    let cache = node.repo().blocks().cache_stat();
    counter(
        out,
        "cache_hits",
        "Small blocks found in memory.",
        cache.hits,
    );
    counter(
        out,
        "cache_misses",
        "Small blocks read from the disk or the page cache.",
        cache.misses,
    );
    gauge(out, "cache_blocks", "Blocks kept in memory.", cache.entries);
    gauge(
        out,
        "cache_bytes",
        "Memory of the blocks kept in memory.",
        cache.bytes,
    );
    gauge(
        out,
        "cache_capacity_bytes",
        "Limit for the memory of blocks.",
        cache.capacity,
    );
    gauge(
        out,
        "cache_recent_bytes",
        "Part of the limit for blocks that were read once.",
        cache.recent_bytes,
    );
}

fn write_network_metrics(out: &mut String, online: &Online) {
    let peers = online.net.peers().connected().len() as u64;
    let dht_peers = online.net.dht().routing_table_size() as u64;
    gauge(out, "peers", "Peers connected.", peers);
    gauge(
        out,
        "dht_peers",
        "Peers in the DHT's routing table.",
        dht_peers,
    );

    let stat = online.exchange.stat();
    counter(
        out,
        "bitswap_blocks_received",
        "Wanted blocks received.",
        stat.blocks_received,
    );
    counter(
        out,
        "bitswap_bytes_received",
        "Bytes of wanted blocks received.",
        stat.bytes_received,
    );
    counter(
        out,
        "bitswap_duplicate_blocks",
        "Blocks received again.",
        stat.duplicate_blocks,
    );
    counter(
        out,
        "bitswap_unasked_blocks",
        "Blocks never asked for, dropped.",
        stat.unasked_blocks,
    );
    counter(out, "bitswap_blocks_sent", "Blocks sent.", stat.blocks_sent);
    counter(
        out,
        "bitswap_bytes_sent",
        "Bytes of blocks sent.",
        stat.bytes_sent,
    );
    gauge(out, "bitswap_wants", "Blocks wanted now.", stat.wants);
}

fn gauge(out: &mut String, name: &str, help: &str, value: u64) {
    let _ = writeln!(out, "# HELP ipfs_kit_{name} {help}");
    let _ = writeln!(out, "# TYPE ipfs_kit_{name} gauge");
    let _ = writeln!(out, "ipfs_kit_{name} {value}");
}

fn counter(out: &mut String, name: &str, help: &str, value: u64) {
    let _ = writeln!(out, "# HELP ipfs_kit_{name} {help}");
    let _ = writeln!(out, "# TYPE ipfs_kit_{name} counter");
    let _ = writeln!(out, "ipfs_kit_{name}_total {value}");
}

fn openmetrics(text: String) -> Response {
    let media_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, media_type)], text).into_response()
}
