//! `/api/v2/peers`: the reputation of peers, and bans.

use std::time::Duration;

use axum::{Json as Reply, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, Kind, PeerId, dag::cids, time};
use ipfs_kit_net::Resource;
use ipfs_kit_node::Node;
use ipfs_kit_store::StoreError;

use super::Json;
use crate::http::HttpError;

/// How long a ban lasts unless the request says otherwise: a day.
pub(crate) const BAN_SECONDS: u64 = 24 * 3600;
/// The longest ban: a hundred years.
const MAX_BAN_SECONDS: u64 = 100 * 365 * 24 * 3600;

/// The reputation of a peer.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PeerScore {
    /// The peer's ID.
    pub id: String,
    /// The score in [0, 1]; 0.5 for an unknown peer, 0 while banned.
    pub score: f64,
    /// The reasons for the score.
    pub reasons: Vec<String>,
}

/// Lists all peers with a record, best first.
pub async fn scores(State(node): State<Node>) -> Result<Reply<Vec<PeerScore>>, HttpError> {
    let now = time::unix_ms();
    let http = node.online()?.exchange.http();
    let scores = node.online()?.routing.scores().into_iter();

    let to_reply = |(peer, score): (PeerId, ipfs_kit_ipfs::routing::Score)| PeerScore {
        id: peer.to_string(),
        score: (score.value * 1000.0).round() / 1000.0,
        reasons: http
            .describe(&peer)
            .into_iter()
            .chain(score.reasons(now))
            .collect(),
    };
    Ok(Reply(scores.map(to_reply).collect()))
}

/// The swarm's resource usage and limits.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResourcesReply {
    /// Connections, streams and known peers
    pub resources: Vec<ResourceReply>,
}

/// A limited resource.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResourceReply {
    /// `connections`, `inbound-streams`, `outbound-streams` or `known-peers`
    pub name: String,
    /// Number in use
    pub used: u64,
    /// The limit; null when only each connection has one
    pub limit: Option<u64>,
}

/// Lists the swarm's resource usage and limits.
pub async fn resources(State(node): State<Node>) -> Result<Reply<ResourcesReply>, HttpError> {
    let resources = node.online()?.net.resources().into_iter();
    let to_reply = |Resource { name, used, limit }| ResourceReply {
        name: name.into(),
        used,
        limit,
    };
    Ok(Reply(ResourcesReply {
        resources: resources.map(to_reply).collect(),
    }))
}

/// A peer to ban or unban.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BanRequest {
    /// The peer's ID.
    pub peer: String,
    /// Duration of the ban; a day by default.
    #[serde(default)]
    pub seconds: Option<u64>,
}

/// The result of a ban or unban.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BanReply {
    /// The peer's ID.
    pub id: String,
    /// Whether the peer is now banned.
    pub banned: bool,
}

fn peer(text: &str) -> Result<PeerId, HttpError> {
    cids::peer_named(text).ok_or_else(|| HttpError::no_peer_id(text))
}

fn not_saved(error: StoreError) -> HttpError {
    HttpError::new(
        error.kind(),
        format!("failed to save the change, so it lasts only until the daemon stops: {error}"),
    )
}

/// Bans a peer: it may not connect, and gets no requests.
pub async fn ban(
    State(node): State<Node>,
    Json(request): Json<BanRequest>,
) -> Result<Reply<BanReply>, HttpError> {
    let peer = peer(&super::member_names::id_of(&node, &request.peer).await?)?;
    if peer == node.peer_id() {
        return Err(HttpError::invalid("cannot ban the node's own ID"));
    }

    if node.online()?.cluster.has_member(peer).await {
        let message = format!(
            "{peer} is a member of this cluster, which a ban would cut off; to end its \
             membership, run `ipfs-kit cluster rm {peer}` on a master"
        );
        return Err(HttpError::new(Kind::Conflict, message));
    }

    let seconds = request.seconds.unwrap_or(BAN_SECONDS).min(MAX_BAN_SECONDS);
    let routing = &node.online()?.routing;
    routing.ban(peer, Duration::from_secs(seconds));
    routing.sync().await.map_err(not_saved)?;
    Ok(Reply(BanReply {
        id: peer.to_string(),
        banned: true,
    }))
}

/// Ends a ban, whatever its reason.
pub(crate) async fn unban(
    State(node): State<Node>,
    Json(request): Json<BanRequest>,
) -> Result<Reply<BanReply>, HttpError> {
    let peer = peer(&super::member_names::id_of(&node, &request.peer).await?)?;
    let routing = &node.online()?.routing;
    routing.unban(&peer);
    routing.sync().await.map_err(not_saved)?;
    Ok(Reply(BanReply {
        id: peer.to_string(),
        banned: false,
    }))
}
