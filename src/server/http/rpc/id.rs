//! `id` and `version`.

use std::time::Duration;

use axum::{Json, extract::State};
use tokio::sync::broadcast::error::RecvError;

use ipfs_kit_base::{PeerId, dag::cids};
use ipfs_kit_node::Node;
use ipfs_kit_store::repo::LAYOUT;

use crate::http::{
    HttpError,
    model::{IdReply, VersionReply},
    params::Params,
};

/// How long to wait for the identify message of a new connection.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the identity of this node or of another peer, to which it connects if needed.
pub(super) async fn id(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<IdReply>, HttpError> {
    let own = node.peer_id();
    // `b58mh` is Kubo's name for the default form.
    let base = params
        .text("peerid-base")
        .filter(|base| !["", "b58mh"].contains(base));
    let base = base.map(cids::base_named).transpose()?;
    let peer = match params.args().next().filter(|t| !t.is_empty()) {
        Some(text) => cids::peer_named(&crate::http::rest::member_names::id_of(&node, text).await?)
            .ok_or_else(|| HttpError::no_peer_id(text))?,
        None => own,
    };

    let mut reply = if peer == own {
        own_identity(&node)
    } else {
        peer_identity(&node, peer, &params).await?
    };
    reply.protocols.sort_unstable();
    reply.protocols.dedup();
    reply.id = base
        .and_then(|base| cids::of_peer(&peer, base))
        .unwrap_or_else(|| peer.to_string());
    Ok(Json(reply))
}

fn own_identity(node: &Node) -> IdReply {
    let own = node.peer_id();
    let (addresses, protocols) = match node.online() {
        Ok(online) => (
            online.net.peers().announce_addrs(),
            online.net.peers().protocols(),
        ),
        Err(_) => Default::default(),
    };

    IdReply {
        public_key: data_encoding::BASE64.encode(&node.repo().keypair().public().encode_protobuf()),
        addresses: addresses.iter().map(|a| format!("{a}/p2p/{own}")).collect(),
        agent_version: ipfs_kit_config::agent_version(),
        protocols,
        ..IdReply::default()
    }
}

async fn peer_identity(node: &Node, peer: PeerId, params: &Params) -> Result<IdReply, HttpError> {
    let net = &node.online()?.net;
    let peers = net.peers();
    let known = || {
        peers
            .connected()
            .into_iter()
            .find(|info| info.peer == peer && info.agent_version.is_some())
    };

    if known().is_none() && !params.flag("offline")?.unwrap_or(false) {
        let mut events = peers.subscribe();
        if !peers.is_connected(&peer) {
            node.online()?.exchange.http().connect(peer).await?;
        }
        let identified = async {
            while known().is_none() && !matches!(events.recv().await, Err(RecvError::Closed)) {}
        };
        // Without an identify message, the agent version and the protocols stay empty.
        let _ = tokio::time::timeout(IDENTIFY_TIMEOUT, identified).await;
    }

    let info = known();
    Ok(IdReply {
        public_key: embedded_key(&peer)
            .map(|key| data_encoding::BASE64.encode(key))
            .unwrap_or_default(),
        addresses: peers
            .addresses_of(&peer)
            .iter()
            .map(|a| format!("{a}/p2p/{peer}"))
            .collect(),
        agent_version: info
            .as_ref()
            .and_then(|info| info.agent_version.clone())
            .unwrap_or_default(),
        protocols: info.map(|info| info.protocols).unwrap_or_default(),
        ..IdReply::default()
    })
}

/// The public key embedded in a peer id (an identity multihash), as for Ed25519.
fn embedded_key(peer: &PeerId) -> Option<&[u8]> {
    let hash = peer.as_ref();
    (hash.code() == 0).then(|| hash.digest())
}

/// Returns the version of this program.
pub(super) async fn version() -> Json<VersionReply> {
    Json(VersionReply {
        version: env!("CARGO_PKG_VERSION").into(),
        commit: String::new(),
        repo: LAYOUT.into(),
        system: format!("{}/{}", std::env::consts::ARCH, std::env::consts::OS),
        golang: String::new(),
    })
}
