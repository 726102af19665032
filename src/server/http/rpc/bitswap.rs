//! `bitswap`: statistics, wantlists and ledgers.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{
    Cid, OrderBy, PeerId,
    dag::cids::{self, CidText},
};
use ipfs_kit_node::Node;

use super::form::Args;
use crate::http::{HttpError, params::Params};

/// The maximum number of wantlist entries in one reply.
const MAX_WANTS: usize = 100_000;

/// A CID as a link.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// The CID.
    #[serde(rename = "/")]
    pub cid: String,
}

fn links(cids: Vec<Cid>, text: &CidText) -> Vec<Link> {
    let mut cids: Vec<_> = cids.iter().map(|cid| Link { cid: text.of(cid) }).collect();
    cids.order_by(|a, b| a.cid.cmp(&b.cid));
    cids
}

/// The reply of `bitswap/stat`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StatReply {
    /// The blocks this node wants.
    pub wantlist: Vec<Link>,
    /// The peers that have sent a wantlist.
    pub peers: Vec<String>,
    /// Wanted blocks received.
    pub blocks_received: u64,
    /// Bytes of wanted blocks received.
    pub data_received: u64,
    /// Blocks received that were stored already.
    pub dup_blks_received: u64,
    /// Bytes of duplicate blocks received.
    pub dup_data_received: u64,
    /// Messages received.
    pub messages_received: u64,
    /// Blocks sent.
    pub blocks_sent: u64,
    /// Bytes of blocks sent.
    pub data_sent: u64,
}

/// Counters since the start, the wantlist and the partners.
pub async fn stat(State(node): State<Node>, params: Params) -> Result<Json<StatReply>, HttpError> {
    let exchange = &node.online()?.exchange;
    let stat = exchange.stat();
    let mut peers: Vec<_> = exchange.partners().iter().map(PeerId::to_string).collect();
    peers.sort_unstable();

    Ok(Json(StatReply {
        wantlist: links(exchange.wantlist(MAX_WANTS), &params.cid_text()?),
        peers,
        blocks_received: stat.blocks_received,
        data_received: stat.bytes_received,
        dup_blks_received: stat.duplicate_blocks,
        dup_data_received: stat.duplicate_bytes,
        messages_received: stat.messages_received,
        blocks_sent: stat.blocks_sent,
        data_sent: stat.bytes_sent,
    }))
}

/// A list of CIDs.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KeysReply {
    /// The CIDs.
    pub keys: Vec<Link>,
}

async fn peer(node: &Node, text: &str) -> Result<PeerId, HttpError> {
    let text = &crate::http::rest::member_names::id_of(node, text).await?;
    cids::peer_named(text).ok_or_else(|| HttpError::no_peer_id(text))
}

/// The blocks that this node, or another peer, wants.
pub async fn wantlist(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<KeysReply>, HttpError> {
    let exchange = &node.online()?.exchange;
    let owner = params
        .text("peer")
        .or(params.text("p"))
        .filter(|text| !text.is_empty());
    let owner = if let Some(text) = owner {
        Some(peer(&node, text).await?)
    } else {
        None
    };

    let wanted = match owner.filter(|peer| *peer != node.peer_id()) {
        Some(peer) => exchange.wantlist_of(&peer),
        None => exchange.wantlist(MAX_WANTS),
    };
    Ok(Json(KeysReply {
        keys: links(wanted, &params.cid_text()?),
    }))
}

/// The reply of `bitswap/ledger`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LedgerReply {
    /// The peer's ID.
    pub peer: String,
    /// Bytes sent for each byte received.
    pub value: f64,
    /// Bytes sent.
    pub sent: u64,
    /// Bytes received.
    pub recv: u64,
    /// Messages with blocks.
    pub exchanged: u64,
}

/// The Bitswap traffic with a peer.
pub async fn ledger(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<LedgerReply>, HttpError> {
    let peer = peer(&node, params.arg("peer")?).await?;
    let ledger = node.online()?.exchange.ledger(&peer);
    Ok(Json(LedgerReply {
        peer: peer.to_string(),
        value: ledger.sent_bytes as f64 / (ledger.received_bytes + 1) as f64,
        sent: ledger.sent_bytes,
        recv: ledger.received_bytes,
        exchanged: ledger.exchanges,
    }))
}
