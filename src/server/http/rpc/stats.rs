//! `stats/*`: bandwidth, the routing tables, and Kubo's aliases for other statistics.

use std::{collections::HashMap, time::Duration};

use axum::{extract::State, response::Response};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{dag::cids, time};
use ipfs_kit_net::{Net, Traffic};
use ipfs_kit_node::Node;

use super::{bitswap, provide};
use crate::http::{HttpError, Route, Scope, params::Params, reply};

/// The time over which the first rates are measured, and the shortest interval.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/stats/bw",
            Scope::Read,
            "Show the bytes exchanged with peers, and their rates",
            bandwidth,
        )
        .text("peer", "Only the traffic with this peer")
        .text("proto", "Only the traffic of this protocol")
        .flag("poll", "Send a line at every interval, without end")
        .duration("interval", "By default 1s; at least 200ms")
        .lines::<BandwidthLine>(),
        Route::post(
            "/api/v0/stats/dht",
            Scope::Read,
            "Show the routing tables of the DHTs",
            dht,
        )
        .args("wan or lan; by default all")
        .optional()
        .lines::<DhtLine>(),
        Route::post(
            "/api/v0/stats/bitswap",
            Scope::Read,
            "The same as `bitswap/stat`",
            bitswap::stat,
        ),
        Route::post(
            "/api/v0/stats/provide",
            Scope::Read,
            "The same as `provide/stat`",
            provide::stat,
        ),
        Route::post(
            "/api/v0/stats/reprovide",
            Scope::Read,
            "The same as `provide/stat`",
            provide::stat,
        ),
    ]
}

/// Total bytes since the start, and bytes per second.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BandwidthLine {
    total_in: u64,
    total_out: u64,
    rate_in: f64,
    rate_out: f64,
}

async fn measure(net: Net, traffic: Traffic, span: Duration) -> BandwidthLine {
    let started = time::timer_now();
    let before = net.bandwidth().bytes(&traffic);
    tokio::time::sleep(span).await;
    let after = net.bandwidth().bytes(&traffic);

    let [rate_in, rate_out] = [0, 1]
        .map(|way| after[way].saturating_sub(before[way]) as f64 / started.elapsed().as_secs_f64());
    BandwidthLine {
        total_in: after[0],
        total_out: after[1],
        rate_in,
        rate_out,
    }
}

async fn bandwidth(State(node): State<Node>, params: Params) -> Result<Response, HttpError> {
    let option = |long, short| {
        params
            .text(long)
            .or(params.text(short))
            .filter(|text| !text.is_empty())
    };
    let traffic = match (option("peer", "p"), option("proto", "t")) {
        (None, None) => Traffic::All,
        (None, Some(protocol)) => Traffic::Protocol(protocol.into()),
        (Some(peer), None) => {
            let peer = &crate::http::rest::member_names::id_of(&node, peer).await?;
            Traffic::Peer(cids::peer_named(peer).ok_or_else(|| HttpError::no_peer_id(peer))?)
        }
        (Some(_), Some(_)) => return Err(HttpError::usage("please only specify peer OR protocol")),
    };

    let interval = params
        .time("interval")?
        .or(params.time("i")?)
        .filter(|interval| *interval != Duration::MAX);
    let poll_interval = params
        .flag("poll")?
        .unwrap_or(false)
        .then(|| interval.unwrap_or(DEFAULT_INTERVAL).max(MIN_INTERVAL));

    let net = node.online()?.net.clone();
    let tasks = node.tasks().clone();
    let spans = stream::iter(std::iter::successors(Some(MIN_INTERVAL), move |_| {
        poll_interval
    }));
    let lines = spans
        .then(move |span| measure(net.clone(), traffic.clone(), span))
        .map(Ok);
    reply::lines(
        params.trailers,
        lines
            .take_until(async move { tasks.stopped().await })
            .boxed(),
    )
    .await
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct DhtLine {
    name: String,
    buckets: Vec<DhtBucket>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct DhtBucket {
    peers: Vec<DhtServer>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct DhtServer {
    #[serde(rename = "ID")]
    id: String,
    connected: bool,
    agent_version: String,
    /// When the server last responded.
    last_queried_at: String,
}

async fn dht(State(node): State<Node>, params: Params) -> Result<Response, HttpError> {
    let net = &node.online()?.net;
    let agents: HashMap<_, _> = net
        .peers()
        .connected()
        .into_iter()
        .map(|info| (info.peer, info.agent_version))
        .collect();
    let server = |(peer, answered): (_, std::time::Instant)| DhtServer {
        connected: agents.contains_key(&peer),
        agent_version: agents.get(&peer).cloned().flatten().unwrap_or_default(),
        id: format!("{peer}"),
        last_queried_at: Timestamp::from_millisecond(
            time::unix_ms() as i64 - answered.elapsed().as_millis() as i64,
        )
        .unwrap_or_default()
        .to_string(),
    };

    let names = if params.args().next().is_some() {
        params.args().collect()
    } else {
        vec!["wan", "lan"]
    };
    let mut lines = Vec::new();
    for name in names {
        let public = match name.trim_end_matches("server") {
            "wan" => true,
            "lan" => false,
            _ => {
                return Err(HttpError::usage(format!(
                    "unknown dht type: {name}; give wan or lan"
                )));
            }
        };

        let buckets = net.dht().buckets(public).into_iter();
        let buckets = buckets
            .map(|bucket| DhtBucket {
                peers: bucket.into_iter().map(server).collect(),
            })
            .collect();
        lines.push(Ok(DhtLine {
            name: name.into(),
            buckets,
        }));
    }
    reply::lines(params.trailers, stream::iter(lines)).await
}
