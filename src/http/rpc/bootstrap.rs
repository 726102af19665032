//! `bootstrap`: the peers at which the node begins to look for others.

use axum::{Json, extract::State};
use serde::{Deserialize, Serialize};

use super::form::Args;
use crate::{
    base::Multiaddr,
    dag::cids,
    http::HttpError,
    node::{Node, public_bootstrap_peers},
};

/// Kubo's words for its default peers.
const DEFAULT: [&str; 2] = ["default", "auto"];

/// Addresses of bootstrap peers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BootstrapReply {
    /// The addresses, sorted.
    pub peers: Vec<String>,
}

fn reply(peers: &[Multiaddr]) -> Json<BootstrapReply> {
    let mut peers: Vec<_> = peers.iter().map(ToString::to_string).collect();
    peers.sort_unstable();
    peers.dedup();
    Json(BootstrapReply { peers })
}

/// Lists them.
pub async fn list(State(node): State<Node>) -> Result<Json<BootstrapReply>, HttpError> {
    Ok(reply(&node.bootstrap_peers()?))
}

/// Adds peers; `default` stands for those of the public network.
pub async fn add(State(node): State<Node>, Args(params): Args) -> Result<Json<BootstrapReply>, HttpError> {
    params.arg("peer")?;
    let mut added = Vec::new();
    for text in params.args() {
        if DEFAULT.contains(&text) {
            added.extend(public_bootstrap_peers());
            continue;
        }
        let address: Multiaddr = text.parse().map_err(|e| HttpError::invalid(format!("'{text}': {e}")))?;
        let named = text.rsplit_once("/p2p/").is_some_and(|(before, _)| !before.is_empty());
        if !named {
            let how = "give an address that ends in /p2p/PEER, such as /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo...";
            return Err(HttpError::invalid(format!("'{text}' names no peer; {how}")));
        }
        added.push(address);
    }
    append(&node, added).await
}

async fn append(node: &Node, added: Vec<Multiaddr>) -> Result<Json<BootstrapReply>, HttpError> {
    let reply = reply(&added);
    node.change_bootstrap_peers(|peers| peers.extend(added)).await?;
    Ok(reply)
}

/// Adds those of the public network.
pub async fn add_default(State(node): State<Node>) -> Result<Json<BootstrapReply>, HttpError> {
    append(&node, public_bootstrap_peers()).await
}

/// Removes peers: addresses, or `/p2p/PEER` for all addresses of one.
pub async fn remove(State(node): State<Node>, Args(params): Args) -> Result<Json<BootstrapReply>, HttpError> {
    if params.flag("all")?.unwrap_or(false) {
        return remove_all(State(node)).await;
    }
    params.arg("peer")?;
    let given: Vec<String> = params.args().map(str::to_owned).collect();
    for text in &given {
        let id = text.strip_prefix("/p2p/").unwrap_or(text);
        if text.parse::<Multiaddr>().is_err() && cids::peer_named(id).is_none() {
            return Err(HttpError::invalid(format!("'{text}' is neither an address nor a peer ID")));
        }
    }
    let listed = move |peer: &Multiaddr| {
        let (text, id) = (peer.to_string(), peer.iter().last().map(|part| part.to_string()).unwrap_or_default());
        given.iter().any(|given| *given == text || *given == id || id.strip_prefix("/p2p/") == Some(given.as_str()))
    };
    // Without a change no file is written, which would replace the profile's defaults.
    if !node.bootstrap_peers()?.iter().any(&listed) {
        return Ok(reply(&[]));
    }
    let remove = move |peers: &mut Vec<Multiaddr>| peers.extract_if(.., |peer| listed(peer)).collect::<Vec<_>>();
    Ok(reply(&node.change_bootstrap_peers(remove).await?))
}

/// Removes all.
pub async fn remove_all(State(node): State<Node>) -> Result<Json<BootstrapReply>, HttpError> {
    Ok(reply(&node.change_bootstrap_peers(std::mem::take).await?))
}
