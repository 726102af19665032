//! `swarm/peering`: peers that the node stays connected to.

use axum::{Json, body::Body, extract::State, response::Response};
use futures::stream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::heavy;
use ipfs_kit_config::address;
use ipfs_kit_node::Node;

use super::form::Args;
use crate::http::{
    HttpError,
    model::RoutingPeer,
    reply::{self, StreamType},
};

/// A line of `swarm/peering/add` and `swarm/peering/rm`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PeeringLine {
    /// The peer's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// `success`.
    #[serde(rename = "Status")]
    pub status: String,
}

/// The reply of `swarm/peering/ls`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PeeringReply {
    /// The peers and their addresses.
    #[serde(rename = "Peers")]
    pub peers: Vec<RoutingPeer>,
}

async fn lines(
    peers: Vec<ipfs_kit_base::PeerId>,
    trailers: bool,
) -> Result<Response<Body>, HttpError> {
    let line = |peer: ipfs_kit_base::PeerId| PeeringLine {
        id: peer.to_string(),
        status: "success".into(),
    };
    let lines = peers
        .into_iter()
        .map(move |peer| Ok(reply::line(&line(peer))));
    reply::stream(StreamType::Lines, trailers, stream::iter(lines)).await
}

/// Stays connected to the peers at these addresses, until the daemon stops.
pub async fn add(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let discovery = node.online()?.net.discovery();
    params.arg("address")?;
    let addresses = params.parse_args(address::with_peer).await?;
    heavy::step(addresses.iter().map(|address| address.len()).sum()).await;

    let mut peers = Vec::new();
    for address in &addresses {
        peers.push(discovery.add_peering(address)?);
    }
    lines(peers, params.trailers).await
}

/// Lists the peers that the node stays connected to.
pub async fn list(State(node): State<Node>) -> Result<Json<PeeringReply>, HttpError> {
    let all = node.online()?.net.discovery().peering().into_iter();
    let peers = all.map(|(peer, addrs)| RoutingPeer {
        id: peer.to_string(),
        addrs: addrs.iter().map(ToString::to_string).collect(),
    });
    Ok(Json(PeeringReply {
        peers: peers.collect(),
    }))
}

/// Stops reconnecting to these peers.
pub async fn remove(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let discovery = node.online()?.net.discovery();
    params.arg("ID")?;
    let peers = params.parse_args(super::swarm::peer_in).await?;

    for peer in &peers {
        heavy::step(0).await;
        // As in Kubo, removing an unlisted peer is not an error.
        let _ = discovery.remove_peering(peer);
    }
    lines(peers, params.trailers).await
}
