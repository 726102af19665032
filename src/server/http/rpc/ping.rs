//! `ping`: measures round trips to a peer with libp2p's ping protocol.

use std::time::Duration;

use axum::{body::Body, extract::State, response::Response};
use futures::{AsyncReadExt, AsyncWriteExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, PeerId, dag::cids, random, time};
use ipfs_kit_config::address;
use ipfs_kit_net::Net;
use ipfs_kit_node::Node;

use super::{form::Args, swarm};
use crate::http::{HttpError, reply};

const PROTOCOL: &str = "/ipfs/ping/1.0.0";
/// The time between two pings, as in Kubo.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// How long one ping may take, as in Kubo.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// A line of `ping`: a round trip, a failed one, or a remark.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PingLine {
    /// Whether the peer answered; true for a remark.
    pub success: bool,
    /// The round trip in nanoseconds.
    pub time: u64,
    /// A remark or an error.
    pub text: String,
}

/// Connects to a peer (an ID or a multiaddress) if need be, and pings it `count` times.
pub async fn ping(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let text = &crate::http::rest::member_names::id_of(&node, params.arg("peer ID")?).await?;
    let count: u32 = params
        .number("count")?
        .or(params.number("n")?)
        .unwrap_or(10);
    if count == 0 {
        return Err(HttpError::invalid(
            "ping count must be greater than 0, was 0",
        ));
    }

    let online = node.online()?;
    let net = online.net.clone();
    let peer = match cids::peer_named(text) {
        Some(peer) => {
            online.exchange.http().connect(peer).await?;
            peer
        }
        None => swarm::connect_to(online, address::peer(text)?).await?,
    };

    let remark = |text| PingLine {
        success: true,
        time: 0,
        text,
    };
    // Line 0 is a heading, lines 1 to `count` are pings, and the last is the average.
    let lines = stream::unfold((0, Vec::new()), move |(number, mut times)| {
        let net = net.clone();
        async move {
            let line = match number {
                0 => Ok(remark(format!("PING {peer}."))),
                _ if number <= count => {
                    if number > 1 {
                        tokio::time::sleep(PING_INTERVAL).await;
                    }
                    Ok(match round_trip(&net, peer).await {
                        Ok(time) => {
                            times.push(time);
                            PingLine {
                                success: true,
                                time: time.as_nanos() as u64,
                                text: String::new(),
                            }
                        }
                        Err(reason) => PingLine {
                            success: false,
                            time: 0,
                            text: format!("Ping error: {reason}"),
                        },
                    })
                }
                _ if number > count + 1 => return None,
                _ if times.is_empty() => Err(HttpError::new(Kind::Timeout, "ping failed")),
                _ => {
                    let average = times.iter().sum::<Duration>() / times.len() as u32;
                    Ok(remark(format!(
                        "Average latency: {:.2}ms",
                        average.as_secs_f64() * 1000.0
                    )))
                }
            };
            Some((line, (number + 1, times)))
        }
    });
    reply::lines(params.trailers, lines).await
}

async fn round_trip(net: &Net, peer: PeerId) -> Result<Duration, String> {
    let ping = async {
        match echo(net, peer).await {
            // A peer serves one ping stream of a connection, and the swarm's own ping may have
            // replaced this one.
            Err(_) => echo(net, peer).await,
            done => done,
        }
    };
    let timed_out = |_| format!("no answer within {} s", PING_TIMEOUT.as_secs());
    tokio::time::timeout(PING_TIMEOUT, ping)
        .await
        .map_err(timed_out)?
}

async fn echo(net: &Net, peer: PeerId) -> Result<Duration, String> {
    // No stream class, so that bandwidth limits do not delay the ping.
    let (_, mut stream) = net
        .streams()
        .open_on(peer, &[PROTOCOL], None)
        .await
        .map_err(|e| e.to_string())?;

    let sent = random::bytes::<32>();
    let mut received = [0; 32];
    let started = time::now();
    let exchange = async {
        stream.write_all(&sent).await?;
        stream.flush().await?;
        stream.read_exact(&mut received).await
    };
    exchange.await.map_err(|e| e.to_string())?;
    let time = started.elapsed();

    let _ = stream.close().await;
    if received == sent {
        Ok(time)
    } else {
        Err("the peer echoed different bytes".into())
    }
}
