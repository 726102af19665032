//! `swarm`: connections and addresses.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State};
use libp2p::multiaddr::Protocol;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use ipfs_kit_base::{Kind, Multiaddr, PeerId, dag::cids, heavy};
use ipfs_kit_config::address;
use ipfs_kit_net::{AddressFilter, Direction, NetError, Resource};
use ipfs_kit_node::{Node, Online};

use super::form::Args;
use tokio::sync::broadcast::error::RecvError;

use crate::http::{
    HttpError,
    model::{PeerIdentify, Strings, SwarmPeer, SwarmPeers},
    params::Params,
};

/// Lists connected peers.
pub async fn peers(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<SwarmPeers>, HttpError> {
    if params.flag("streams")?.unwrap_or(false) {
        return Err(HttpError::invalid(
            "listing a peer's streams is not supported; `ipfs-kit swarm resources` counts all",
        ));
    }

    let verbose = params.flag("verbose")?.unwrap_or(false);
    let latency = verbose || params.flag("latency")?.unwrap_or(false);
    let direction = verbose || params.flag("direction")?.unwrap_or(false);
    let identify = verbose || params.flag("identify")?.unwrap_or(false);

    let connected = node.online()?.net.peers().connected();
    let list: Vec<_> = connected
        .into_iter()
        .map(|p| SwarmPeer {
            addr: without_peer(&p.address.to_string()),
            peer: p.peer.to_string(),
            latency: p
                .latency
                .filter(|_| latency)
                .map(|l| format!("{:?}", l))
                .unwrap_or_default(),
            muxer: String::new(),
            direction: match p.direction {
                _ if !direction => 0,
                Direction::Inbound => 1,
                Direction::Outbound => 2,
            },
            streams: None,
            identify: if identify {
                PeerIdentify {
                    id: p.peer.to_string(),
                    agent_version: p.agent_version.unwrap_or_default(),
                    protocols: p.protocols,
                }
            } else {
                PeerIdentify::default()
            },
        })
        .collect();
    Ok(Json(SwarmPeers {
        peers: (!list.is_empty()).then_some(list),
    }))
}

/// Removes the final `/p2p/PEER` from an address, unless it is relayed.
fn without_peer(address: &str) -> String {
    match address.rsplit_once("/p2p/") {
        Some((bare, _)) if !address.contains("/p2p-circuit") => bare.to_owned(),
        _ => address.to_owned(),
    }
}

/// Connects to an address; a peer that is given as `/p2p/PEER` alone is searched in the DHT and at
/// the routers.
pub(super) async fn connect_to(online: &Online, address: Multiaddr) -> Result<PeerId, NetError> {
    match address.iter().collect::<Vec<_>>()[..] {
        [Protocol::P2p(peer)] => online.exchange.http().connect(peer).await.map(|()| peer),
        _ => online.net.peers().connect(address.clone()).await,
    }
}

/// The peer that a text names: its ID, or a multiaddress that ends in it.
pub(super) fn peer_in(text: &str) -> Result<PeerId, HttpError> {
    let last = text
        .rsplit_once("/p2p/")
        .or(text.rsplit_once("/ipfs/"))
        .map_or(text, |(_, peer)| peer);
    cids::peer_named(last).ok_or_else(|| {
        HttpError::invalid(format!(
            "invalid peer `{text}`: expected a peer ID, or an address that ends in /p2p/PEER"
        ))
    })
}

/// Connects to the given addresses.
pub async fn connect(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<Strings>, HttpError> {
    let online = node.online()?;
    params.arg("address")?;

    let mut strings = Vec::new();
    for text in params.args() {
        let address = address::peer(text)?;
        let connecting = connect_to(online, address);
        let peer = match params.timeout()? {
            None => connecting.await?,
            Some(limit) => tokio::time::timeout(limit, connecting)
                .await
                .map_err(|_| {
                    let seconds = limit.as_secs_f64();
                    HttpError::new(
                        Kind::Timeout,
                        format!("{text} did not answer within {seconds} s"),
                    )
                })??,
        };
        strings.push(format!("connect {peer} success"));
    }
    Ok(Json(Strings { strings }))
}

/// How long closing the connections to a peer may take.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Closes all connections to the given peers: peer IDs, or multiaddresses with one.
pub async fn disconnect(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<Strings>, HttpError> {
    let peers = node.online()?.net.peers();
    params.arg("address")?;

    let mut strings = Vec::new();
    let mut named = Vec::new();
    for text in params.args() {
        heavy::step(text.len()).await;
        named.push(peer_in(
            &crate::http::rest::member_names::id_of(&node, text).await?,
        )?);
    }

    for peer in named {
        heavy::step(0).await;
        if !peers.is_connected(&peer) {
            // Kubo's exact message.
            strings.push(format!("disconnect {peer} failure: conn not found"));
            continue;
        }

        let mut events = peers.subscribe();
        peers.disconnect(peer);
        let closed = async {
            while peers.is_connected(&peer)
                && !matches!(events.recv().await, Err(RecvError::Closed))
            {}
        };
        let timed_out = |_| {
            HttpError::new(
                Kind::Timeout,
                format!("the connections to {peer} are still closing"),
            )
        };
        tokio::time::timeout(DISCONNECT_TIMEOUT, closed)
            .await
            .map_err(timed_out)?;
        strings.push(format!("disconnect {peer} success"));
    }
    Ok(Json(Strings { strings }))
}

/// The reply of `swarm/addrs`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct AddrsReply {
    /// The known addresses by peer ID.
    pub addrs: BTreeMap<String, Vec<String>>,
}

/// Lists the known addresses of the connected peers.
pub async fn addrs(State(node): State<Node>) -> Result<Json<AddrsReply>, HttpError> {
    let peers = node.online()?.net.peers();
    let known = |peer: &PeerId| {
        peers
            .addresses_of(peer)
            .iter()
            .map(|address| without_peer(&address.to_string()))
            .collect()
    };
    let addrs = peers
        .connected()
        .iter()
        .map(|info| (info.peer.to_string(), known(&info.peer)))
        .collect();
    Ok(Json(AddrsReply { addrs }))
}

/// The reply of `swarm/addrs/autonat`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AutonatReply {
    /// `Public`, `Private` or `Unknown`.
    pub reachability: String,
    /// Addresses that others have reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reachable: Vec<String>,
    /// Addresses that another peer could not reach.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
}

/// Shows which of the node's addresses others can reach, as AutoNAT has found.
pub(crate) async fn autonat(State(node): State<Node>) -> Result<Json<AutonatReply>, HttpError> {
    let found = node.online()?.net.peers().reachability();
    let texts = |addrs: &[Multiaddr]| addrs.iter().map(ToString::to_string).collect();
    let reachability = match (found.reachable.is_empty(), found.unreachable.is_empty()) {
        (false, _) => "Public",
        (true, false) => "Private",
        (true, true) => "Unknown",
    };
    Ok(Json(AutonatReply {
        reachability: reachability.into(),
        reachable: texts(&found.reachable),
        unreachable: texts(&found.unreachable),
    }))
}

/// Connections and streams under the keys of Kubo's system scope.
pub async fn resources(State(node): State<Node>) -> Result<Json<Value>, HttpError> {
    let mut system = Map::new();
    for Resource { name, used, limit } in node.online()?.net.resources() {
        let key = match name {
            "connections" => "Conns",
            "inbound-streams" => "StreamsInbound",
            "outbound-streams" => "StreamsOutbound",
            _ => continue,
        };
        system.insert(key.into(), limit.map_or("unlimited".into(), Value::from));
        system.insert(format!("{key}Usage"), used.into());
    }
    Ok(Json(json!({"System": system, "Transient": {}})))
}

/// Lists the address filters.
pub async fn filters(State(node): State<Node>) -> Result<Json<Strings>, HttpError> {
    let filters = node.online()?.net.peers().filters();
    Ok(Json(Strings {
        strings: filters.iter().map(ToString::to_string).collect(),
    }))
}

async fn filters_named(params: &Params) -> Result<Vec<AddressFilter>, HttpError> {
    params.arg("address")?;
    params
        .parse_args(str::parse::<AddressFilter>)
        .await
        .map_err(HttpError::invalid)
}

/// Adds address filters, also for later starts.
pub(crate) async fn add_filters(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<Strings>, HttpError> {
    let peers = node.online()?.net.peers();
    let filters = filters_named(&params).await?;

    for filter in &filters {
        if !peers.add_filter(filter.clone()) {
            return Err(HttpError::new(
                Kind::Busy,
                "there are too many address filters; remove some",
            ));
        }
    }
    let added = filters.clone();
    node.change_saved_filters(|saved| saved.extend(added))
        .await?;

    Ok(Json(Strings {
        strings: filters.iter().map(ToString::to_string).collect(),
    }))
}

/// Removes address filters; `all` removes all.
pub(crate) async fn remove_filters(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<Strings>, HttpError> {
    let peers = node.online()?.net.peers();
    let all = ["all", "*"].contains(&params.arg("address")?);
    let mut filters = if all {
        peers.filters()
    } else {
        filters_named(&params).await?
    };
    filters.retain(|filter| peers.remove_filter(filter));
    let removed = filters.clone();
    node.change_saved_filters(move |saved| saved.retain(|filter| !removed.contains(filter)))
        .await?;

    Ok(Json(Strings {
        strings: filters.iter().map(ToString::to_string).collect(),
    }))
}

/// Lists the addresses on which the node listens.
pub async fn listen_addrs(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<Strings>, HttpError> {
    addresses_reply(&node, &params, node.online()?.net.peers().listen_addrs())
}

/// Lists the addresses that the node announces.
pub(crate) async fn local_addrs(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<Strings>, HttpError> {
    addresses_reply(&node, &params, node.online()?.net.peers().announce_addrs())
}

fn addresses_reply(
    node: &Node,
    params: &Params,
    addresses: Vec<Multiaddr>,
) -> Result<Json<Strings>, HttpError> {
    let id = if params.flag("id")?.unwrap_or(false) {
        format!("/p2p/{}", node.peer_id())
    } else {
        String::new()
    };
    Ok(Json(Strings {
        strings: addresses
            .iter()
            .map(|address| format!("{address}{id}"))
            .collect(),
    }))
}
