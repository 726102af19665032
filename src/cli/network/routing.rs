//! `routing`: queries to the DHT.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use data_encoding::BASE64;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::OrderBy;
use ipfs_kit_client::routes;
use ipfs_kit_ipfs::routing::reputation::NEUTRAL;
use ipfs_kit_server::http::{model::RoutingEvent, rest::peers::PeerScore};

use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// Queries the DHT.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit routing findprovs CID
  ipfs-kit routing provide CID")]
pub(crate) struct RoutingArgs {
    #[command(subcommand)]
    pub command: RoutingCommand,
}

/// The subcommands of `routing`.
#[derive(Subcommand, Debug)]
pub(crate) enum RoutingCommand {
    /// Find the providers of a CID
    #[command(after_help = json_help::<ProvidersOutput>("Examples:
  ipfs-kit routing findprovs CID
  ipfs-kit routing findprovs CID -n 1"))]
    Findprovs {
        /// The CID to look up
        #[arg(value_name = "CID")]
        cid: String,
        /// Stop after this number of providers
        #[arg(short, long, default_value_t = 20, value_name = "N")]
        num_providers: usize,
    },
    /// Find the addresses of a peer
    #[command(after_help = json_help::<PeerOutput>("Examples:
  ipfs-kit routing findpeer 12D3Koo..."))]
    Findpeer {
        /// Peer ID
        #[arg(value_name = "PEER")]
        peer: String,
    },
    /// Announce now that this node has blocks
    #[command(after_help = json_help::<ProvideOutput>("Pins are announced automatically; see \
`ipfs-kit provide stat`.

Examples:
  ipfs-kit routing provide CID"))]
    Provide {
        /// CIDs of blocks in the repo
        #[arg(value_name = "CID", required = true)]
        cids: Vec<String>,
        /// Announce all blocks below them too
        #[arg(short, long)]
        recursive: bool,
    },
    /// Store a signed IPNS record or a public key under its key
    #[command(after_help = "Prints nothing, regardless of --format.

Examples:
  ipfs-kit routing put /ipns/12D3Koo... record.bin")]
    Put {
        /// /ipns/NAME or /pk/PEER
        #[arg(value_name = "KEY")]
        key: String,
        /// The file with the value; - is standard input
        #[arg(value_name = "FILE", default_value = "-")]
        file: PathBuf,
    },
    /// Write the value of a key, /ipns/NAME or /pk/PEER, to standard output
    #[command(after_help = "Prints bytes, regardless of --format.

Examples:
  ipfs-kit routing get /pk/12D3Koo...")]
    Get {
        /// The key
        #[arg(value_name = "KEY")]
        key: String,
    },
}

#[derive(Serialize, JsonSchema)]
struct ProvidersOutput {
    /// CID that was looked up
    cid: String,
    providers: Vec<Provider>,
}

#[derive(Serialize, JsonSchema)]
struct Provider {
    /// Peer ID of a provider
    id: String,
    /// Multiaddresses of the provider
    addresses: Vec<String>,
    /// ID of the peer that returned the provider record
    from: String,
    /// Reputation from 0 to 1; the best come first
    score: f64,
}

#[derive(Serialize, JsonSchema)]
struct PeerOutput {
    /// Peer ID
    id: String,
    /// Multiaddresses of the peer
    addresses: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct ProvideOutput {
    announced: Vec<Announced>,
}

#[derive(Serialize, JsonSchema)]
struct Announced {
    /// CID that was announced
    cid: String,
    /// DHT servers that have stored the record
    servers: u64,
}

pub(crate) async fn run(args: RoutingArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        RoutingCommand::Findprovs { cid, num_providers } => {
            find_providers(cid, num_providers, context).await
        }
        RoutingCommand::Findpeer { peer } => find_peer(&peer, context).await,
        RoutingCommand::Provide { cids, recursive } => provide(&cids, recursive, context).await,
        RoutingCommand::Put { key, file } => {
            context.note_stdin(std::slice::from_ref(&file));
            reach::node(context, Need::Daemon)
                .await?
                .client()
                .put_value(&key, file)
                .await?;
            Ok(())
        }
        RoutingCommand::Get { key } => get(&key, context).await,
    }
}

async fn find_peer(peer: &str, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let event: RoutingEvent = node
        .client()
        .call(routes::ROUTING_FINDPEER, &[("arg", peer)])
        .await?;

    let found = event
        .responses
        .into_iter()
        .next()
        .ok_or_else(|| Failure::new("the peer was not found"))?;
    let output = PeerOutput {
        id: found.id,
        addresses: found.addrs,
    };
    context.show(&output, || output.addresses.join("\n"))
}

async fn provide(cids: &[String], recursive: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let mut query: Vec<_> = cids.iter().map(|cid| ("arg", cid.as_str())).collect();
    if recursive {
        query.push(("recursive", "true"));
    }
    let mut lines = node.client().call(routes::ROUTING_PROVIDE, &query).await?;

    let mut announced = Vec::new();
    for cid in context.cids(cids)? {
        let Some(RoutingEvent { extra, .. }) = lines.next().await? else {
            break;
        };
        announced.push(Announced {
            cid,
            servers: extra.parse().unwrap_or_default(),
        });
    }

    let output = ProvideOutput { announced };
    context.show(&output, || {
        output::lines(&output.announced, |Announced { cid, servers }| {
            format!("{cid} is announced by {servers} DHT servers")
        })
    })
}

async fn get(key: &str, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let event: RoutingEvent = node
        .client()
        .call(routes::ROUTING_GET, &[("arg", key)])
        .await?;

    let value = BASE64
        .decode(event.extra.as_bytes())
        .map_err(|e| Failure::new(format!("failed to decode the value: {e}")))?;
    output::write(&value)?;
    output::flush()
}

async fn find_providers(
    cid: String,
    num_providers: usize,
    context: &Context,
) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let scores: Vec<PeerScore> = node.client().call(routes::PEERS_SCORES, &[]).await?;
    let score = |id: &str| {
        scores
            .iter()
            .find(|score| score.id == id)
            .map_or(NEUTRAL, |score| score.score)
    };

    let events = node.client().find_providers(&cid, num_providers).await?;
    let mut providers = Vec::new();
    for event in events {
        for peer in event.responses {
            providers.push(Provider {
                score: score(&peer.id),
                id: peer.id,
                addresses: peer.addrs,
                from: event.id.clone(),
            });
        }
    }
    providers.order_by(|a, b| b.score.total_cmp(&a.score));

    let output = ProvidersOutput { cid, providers };
    if output.providers.is_empty() {
        let cid = output.cid;
        return Err(Failure::new(format!(
            "no peer in the DHT knows a provider of {cid}"
        )));
    }
    context.show(&output, || output.text())
}

impl ProvidersOutput {
    fn text(&self) -> String {
        let line = |provider: &Provider| {
            format!(
                "{} at {} (says {}; score {:.2})",
                provider.id,
                provider.addresses.join(" "),
                provider.from,
                provider.score
            )
        };
        output::lines(&self.providers, line)
    }
}
