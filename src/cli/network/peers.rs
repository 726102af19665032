//! `peers`: the connected peers.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::routes;
use ipfs_kit_server::http::{model::SwarmPeer, rest::peers::PeerScore};

use crate::cli::{Context, Failure, Need, json_help, reach};

/// The code of an inbound connection in Kubo's reply to `swarm/peers`.
const DIRECTION_INBOUND: u8 = 1;

/// Lists the peers this node is connected to.
#[derive(Args, Debug)]
#[command(after_help = json_help::<PeersOutput>("Examples:
  ipfs-kit peers
  ipfs-kit peers --scores        their reputation as providers, with reasons
  ipfs-kit peers --format json | jq -r '.peers[].id'"))]
pub(crate) struct PeersArgs {
    /// Show the reputation of all peers that were observed, the best first
    #[arg(long)]
    pub scores: bool,
    /// Show the round-trip time of the last ping
    #[arg(long)]
    pub latency: bool,
    /// Show whether each connection is inbound or outbound
    #[arg(long)]
    pub direction: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct PeersOutput {
    peers: Vec<Peer>,
}

#[derive(Serialize, JsonSchema)]
struct Peer {
    /// Peer ID
    id: String,
    /// Remote multiaddress of the connection; with `--scores`, empty for a peer that is not
    /// connected
    address: String,
    /// `inbound` or `outbound`; empty without a connection
    direction: &'static str,
    /// Round-trip time of the last ping, such as `1.2ms`
    latency: Option<String>,
    /// Agent version that the peer reports
    agent_version: Option<String>,
    /// With `--scores`: reputation from 0 (banned) to 1; 0.5 is neutral
    #[serde(skip_serializing_if = "Option::is_none")]
    score: Option<f64>,
    /// The reasons for the score
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reasons: Vec<String>,
}

pub(crate) async fn run(args: PeersArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let mut peers: Vec<_> = node
        .client()
        .peers()
        .await?
        .into_iter()
        .map(Peer::from)
        .collect();

    if args.scores {
        let scores: Vec<PeerScore> = node.client().call(routes::PEERS_SCORES, &[]).await?;
        peers = scores
            .into_iter()
            .map(|score| scored(score, &mut peers))
            .collect();
    }

    let output = PeersOutput { peers };
    context.show(&output, || {
        if args.scores {
            output.scores()
        } else {
            output.text(&args)
        }
    })
}

/// A peer with its score, and its connection if it has one.
fn scored(PeerScore { id, score, reasons }: PeerScore, connected: &mut Vec<Peer>) -> Peer {
    let known = connected
        .iter()
        .position(|peer| peer.id == id)
        .map(|at| connected.swap_remove(at));
    let unconnected = || Peer {
        id,
        address: String::new(),
        direction: "",
        latency: None,
        agent_version: None,
        score: None,
        reasons: Vec::new(),
    };
    Peer {
        score: Some(score),
        reasons,
        ..known.unwrap_or_else(unconnected)
    }
}

impl From<SwarmPeer> for Peer {
    fn from(peer: SwarmPeer) -> Self {
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        Peer {
            id: peer.peer,
            address: peer.addr,
            direction: if peer.direction == DIRECTION_INBOUND {
                "inbound"
            } else {
                "outbound"
            },
            latency: non_empty(peer.latency),
            agent_version: non_empty(peer.identify.agent_version),
            score: None,
            reasons: Vec::new(),
        }
    }
}

impl PeersOutput {
    fn scores(&self) -> String {
        let line = |peer: &Peer| {
            format!(
                "{:.3} {} {}",
                peer.score.unwrap_or_default(),
                peer.id,
                peer.reasons.join("; ")
            )
        };
        self.peers.iter().map(line).collect::<Vec<_>>().join("\n")
    }

    fn text(&self, args: &PeersArgs) -> String {
        let line = |peer: &Peer| {
            let mut line = format!("{}/p2p/{}", peer.address, peer.id);
            if args.latency {
                line += &format!(" {}", peer.latency.as_deref().unwrap_or("n/a"));
            }
            if args.direction {
                line += &format!(" {}", peer.direction);
            }
            line
        };
        self.peers.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}
