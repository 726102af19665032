//! `routing`: finds and announces providers, finds peers, and reads and writes values in the DHT.

use axum::{body::Body, extract::State, response::Response};
use data_encoding::BASE64;
use futures::{StreamExt, stream};

use ipfs_kit_base::{Kind, dag::cids, heavy};
use ipfs_kit_ipfs::{content::RefsOptions, routing::provide::MAX_QUEUED};
use ipfs_kit_net::ProviderRecord;
use ipfs_kit_node::Node;

use super::form::{Args, Form};
use crate::http::{
    HttpError,
    model::{RoutingEvent, RoutingPeer},
    params::Params,
    paths,
    reply::{self, StreamType},
};

/// Kubo's numbers of the routing event types.
const FINAL_PEER: u8 = 2;
const PROVIDER: u8 = 4;
const VALUE: u8 = 5;
/// The maximum number of providers in one search.
const MAX_PROVIDERS: usize = 1000;
const DEFAULT_PROVIDERS: usize = 20;

/// Streams provider records of the DHT and the routers as they are found; `ID` is the one that
/// returned the record.
pub async fn find_providers(
    State(node): State<Node>,
    params: Params,
) -> Result<Response<Body>, HttpError> {
    let cid = params.resolved_cid(&node).await?;
    let limit = params
        .number("num-providers")?
        .unwrap_or(DEFAULT_PROVIDERS)
        .clamp(1, MAX_PROVIDERS);

    let found = node
        .online()?
        .exchange
        .http()
        .find_providers(&cid, limit)
        .await;
    let timeout = params.timeout()?;
    let lines = found
        .take_until(timeout_elapsed(timeout))
        .map(|record| Ok(reply::line(&event(record))));
    reply::stream(StreamType::Lines, params.trailers, Box::pin(lines)).await
}

/// Finds the addresses of a peer.
pub async fn find_peer(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let text = &crate::http::rest::member_names::id_of(&node, params.arg("peerID")?).await?;
    let peer = cids::peer_named(text).ok_or_else(|| HttpError::no_peer_id(text))?;
    if peer == node.peer_id() {
        return Err(HttpError::invalid(
            "this is the node's own ID; `ipfs-kit id` shows its addresses",
        ));
    }

    let addrs = node.online()?.exchange.http().find_peer(peer).await?;
    let found = RoutingPeer {
        id: peer.to_string(),
        addrs: addrs.iter().map(ToString::to_string).collect(),
    };
    single_event(
        &params,
        RoutingEvent {
            responses: vec![found],
            kind: FINAL_PEER,
            ..empty_event()
        },
    )
    .await
}

/// Announces this node as a provider of blocks that it stores, with `recursive` of all below them
/// too. `Extra` is the number of servers that have stored the record of each argument.
pub async fn provide(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    params.arg("key")?;
    let online = node.online()?;

    let mut cids = Vec::new();
    for text in params.args() {
        heavy::step(text.len()).await;
        let cid = paths::resolve_cid(&node, text).await?;
        if !node.repo().blocks().has(&cid).await? {
            let message =
                format!("the block {cid} is not in the repo, so this node cannot provide it");
            return Err(HttpError::new(Kind::NotFound, message));
        }
        cids.push(cid);
    }
    if online.net.dht().is_alone() {
        return Err(HttpError::new(
            Kind::Offline,
            "no DHT server is known; connect to a peer first",
        ));
    }

    if params.flag("recursive")?.unwrap_or(false) {
        let options = RefsOptions {
            unique: true,
            max_depth: None,
            names: false,
        };
        let mut below = node
            .content()
            .offline()
            .refs(cids.clone(), options)
            .chunks(MAX_QUEUED);
        while let Some(found) = below.next().await {
            let cids = found
                .into_iter()
                .map(|found| found.map(|link| link.to))
                .collect::<Result<Vec<_>, _>>()?;
            let keys = cids
                .into_iter()
                .filter(ipfs_kit_net::is_announced)
                .map(|cid| cid.hash().to_bytes());
            let keys: Vec<_> = keys.collect();
            online.net.dht().announce(&keys, &|_| ()).await?;
        }
    }

    let keys: Vec<_> = cids.iter().map(|cid| cid.hash().to_bytes()).collect();
    let stored = online.net.dht().provide_all(&keys).await?;

    let event = |servers: usize| RoutingEvent {
        extra: servers.to_string(),
        kind: FINAL_PEER,
        ..empty_event()
    };
    let lines: Vec<_> = stored
        .into_iter()
        .map(|servers| Ok(reply::line(&event(servers))))
        .collect();
    reply::stream(StreamType::Lines, params.trailers, stream::iter(lines)).await
}

/// The key of a value record in the DHT: `/ipns/NAME` or `/pk/PEER` with the peer's ID as bytes.
fn value_key(text: &str) -> Result<Vec<u8>, HttpError> {
    let parts: Vec<&str> = text.split('/').collect();
    let key = match parts[..] {
        ["", kind @ ("ipns" | "pk"), name] => cids::peer_named(name).map(|peer| (kind, peer)),
        _ => None,
    };
    let invalid = || {
        HttpError::invalid(format!(
            "invalid key `{text}`: expected /ipns/NAME or /pk/PEER"
        ))
    };
    key.map(|(kind, peer)| [format!("/{kind}/").as_bytes(), &peer.to_bytes()].concat())
        .ok_or_else(invalid)
}

/// The newest value of a key, in base64 in `Extra`.
pub async fn get(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let key = value_key(params.arg("key")?)?;
    let value = node.online()?.net.dht().get_value(&key).await?;
    single_event(
        &params,
        RoutingEvent {
            extra: BASE64.encode(&value),
            kind: VALUE,
            ..empty_event()
        },
    )
    .await
}

/// Stores a value, the file of the form, at the closest servers of its key.
pub async fn put(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Response<Body>, HttpError> {
    let text = params.arg("key")?;
    let key = value_key(text)?;
    let value = form.file("value-file").await?;

    match text.strip_prefix("/ipns/").and_then(cids::peer_named) {
        Some(name) if params.flag("allow-offline")?.unwrap_or(false) => {
            params.names(&node)?.keep(name, &value).await?;
        }
        _ => {
            node.online()?
                .net
                .dht()
                .put_value(&key, value.to_vec())
                .await?;
        }
    }

    let id = text.rsplit('/').next().unwrap_or_default().to_owned();
    single_event(
        &params,
        RoutingEvent {
            id,
            kind: VALUE,
            ..empty_event()
        },
    )
    .await
}

async fn single_event(params: &Params, event: RoutingEvent) -> Result<Response<Body>, HttpError> {
    reply::stream(
        StreamType::Lines,
        params.trailers,
        reply::once(reply::line(&event)),
    )
    .await
}

fn empty_event() -> RoutingEvent {
    RoutingEvent {
        extra: String::new(),
        id: String::new(),
        responses: Vec::new(),
        kind: 0,
    }
}

async fn timeout_elapsed(limit: Option<std::time::Duration>) {
    match limit {
        Some(limit) => tokio::time::sleep(limit).await,
        None => std::future::pending().await,
    }
}

fn event(record: ProviderRecord) -> RoutingEvent {
    let addrs = record.addrs.iter().map(ToString::to_string).collect();
    RoutingEvent {
        extra: String::new(),
        id: record.from.to_string(),
        responses: vec![RoutingPeer {
            id: record.peer.to_string(),
            addrs,
        }],
        kind: PROVIDER,
    }
}
