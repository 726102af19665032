//! `bootstrap`: the peers that the node dials first to discover others.

use std::collections::HashSet;

use axum::{Json, extract::State};
use libp2p::multiaddr::Protocol;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Multiaddr, heavy, id_text};
use ipfs_kit_node::Node;

use super::{form::Args, swarm::peer_in};
use crate::http::HttpError;

/// Kubo's keywords for its default peers.
const DEFAULT_KEYWORDS: [&str; 2] = ["default", "auto"];

/// Addresses of bootstrap peers.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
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

/// Lists the bootstrap peers.
pub async fn list(State(node): State<Node>) -> Result<Json<BootstrapReply>, HttpError> {
    Ok(reply(&node.bootstrap_peers()?))
}

/// Adds peers; `default` stands for those of the public network.
pub async fn add(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<BootstrapReply>, HttpError> {
    params.arg("peer")?;

    let mut added = Vec::new();
    for text in params.args() {
        heavy::step(text.len()).await;
        added.extend(parse(&node, std::iter::once(text))?);
    }
    append(&node, added).await
}

pub(super) fn parse<'a>(
    node: &Node,
    texts: impl Iterator<Item = &'a str>,
) -> Result<Vec<Multiaddr>, HttpError> {
    let mut added = Vec::new();
    for text in texts {
        if DEFAULT_KEYWORDS.contains(&text) {
            added.extend(node.auto_bootstrap_peers());
            continue;
        }

        let address: Multiaddr = id_text::decode(text)
            .map_err(|e| HttpError::invalid(format!("invalid address `{text}`: {e}")))?;
        if !matches!(address.iter().skip(1).last(), Some(Protocol::P2p(_))) {
            return Err(HttpError::invalid(format!(
                "invalid address `{text}`: expected one that ends in /p2p/PEER, such as \
                 /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo..."
            )));
        }
        added.push(address);
    }
    Ok(added)
}

async fn append(node: &Node, added: Vec<Multiaddr>) -> Result<Json<BootstrapReply>, HttpError> {
    heavy::step(added.iter().map(Multiaddr::len).sum()).await;
    let reply = reply(&added);
    node.change_bootstrap_peers(|peers| peers.extend(added))
        .await?;
    Ok(reply)
}

/// Adds the public network's bootstrap peers.
pub(crate) async fn add_default(
    State(node): State<Node>,
) -> Result<Json<BootstrapReply>, HttpError> {
    append(&node, node.auto_bootstrap_peers()).await
}

/// Removes peers: addresses, or `/p2p/PEER` for all addresses of one.
pub async fn remove(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<BootstrapReply>, HttpError> {
    if params.flag("all")?.unwrap_or(false) {
        return remove_all(State(node)).await;
    }
    params.arg("peer")?;

    let current = node.bootstrap_peers()?;
    let mut given = HashSet::new();
    for text in params.args() {
        heavy::step(text.len()).await;
        given.insert(match id_text::decode::<Multiaddr>(text) {
            // The settings may list an address without a peer.
            Ok(address)
                if current.contains(&address)
                    || matches!(address.iter().last(), Some(Protocol::P2p(_))) =>
            {
                address
            }
            _ => Protocol::P2p(peer_in(text)?).into(),
        });
    }

    let listed = move |peer: &Multiaddr| {
        given.contains(peer)
            || peer
                .iter()
                .last()
                .is_some_and(|id| given.contains(&Multiaddr::from(id)))
    };
    // Write no file unless something changes: it would replace the profile's defaults.
    if !current.iter().any(&listed) {
        return Ok(reply(&[]));
    }

    let remove = move |peers: &mut Vec<Multiaddr>| {
        peers
            .extract_if(.., |peer| listed(peer))
            .collect::<Vec<_>>()
    };
    Ok(reply(&node.change_bootstrap_peers(remove).await?))
}

/// Removes all bootstrap peers.
pub async fn remove_all(State(node): State<Node>) -> Result<Json<BootstrapReply>, HttpError> {
    Ok(reply(&node.change_bootstrap_peers(std::mem::take).await?))
}
