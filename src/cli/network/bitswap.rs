//! `bitswap`: statistics about the exchange of blocks with peers.

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::routes;
use ipfs_kit_server::http::rpc::bitswap::{KeysReply, LedgerReply, Link, StatReply};

use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// Shows Bitswap statistics, wantlists and ledgers.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit bitswap stat")]
pub(crate) struct BitswapArgs {
    #[command(subcommand)]
    pub command: BitswapCommand,
}

/// The subcommands of `bitswap`.
#[derive(Subcommand, Debug)]
pub(crate) enum BitswapCommand {
    /// Show the blocks sent and received since the daemon started
    #[command(after_help = json_help::<StatOutput>("Examples:
  ipfs-kit bitswap stat"))]
    Stat {
        /// Show sizes with units
        #[arg(long)]
        human: bool,
    },
    /// List the blocks that the node, or a peer, wants now
    #[command(after_help = json_help::<WantlistOutput>("Examples:
  ipfs-kit bitswap wantlist"))]
    Wantlist {
        /// The wantlist of this peer
        #[arg(short, long, value_name = "PEER")]
        peer: Option<String>,
    },
    /// Show the bytes exchanged with a peer
    #[command(after_help = json_help::<LedgerOutput>("Examples:
  ipfs-kit bitswap ledger 12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8"))]
    Ledger {
        /// Peer ID
        #[arg(value_name = "PEER")]
        peer: String,
    },
}

#[derive(Serialize, JsonSchema)]
struct StatOutput {
    /// Wanted blocks received
    blocks_received: u64,
    /// Size of the received blocks in bytes
    bytes_received: u64,
    /// Blocks received that were stored already
    duplicate_blocks: u64,
    /// Blocks sent
    blocks_sent: u64,
    /// Size of the sent blocks in bytes
    bytes_sent: u64,
    /// Blocks that the node wants now
    wants: usize,
    /// Peers that have sent a wantlist
    partners: usize,
}

#[derive(Serialize, JsonSchema)]
struct WantlistOutput {
    /// CID of a wanted block
    cids: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct LedgerOutput {
    /// Peer ID
    id: String,
    /// Bytes of blocks sent to the peer
    bytes_sent: u64,
    /// Bytes of blocks received from the peer
    bytes_received: u64,
    /// Number of messages with blocks, in both directions
    exchanges: u64,
}

pub(crate) async fn run(args: BitswapArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client();

    match args.command {
        BitswapCommand::Stat { human } => {
            let stat: StatReply = client.call(routes::BITSWAP_STAT, &[]).await?;

            let output = StatOutput {
                blocks_received: stat.blocks_received,
                bytes_received: stat.data_received,
                duplicate_blocks: stat.dup_blks_received,
                blocks_sent: stat.blocks_sent,
                bytes_sent: stat.data_sent,
                wants: stat.wantlist.len(),
                partners: stat.peers.len(),
            };
            context.show(&output, || output.text(human))
        }
        BitswapCommand::Wantlist { peer } => {
            let query: Vec<_> = peer.iter().map(|peer| ("peer", peer.as_str())).collect();
            let reply: KeysReply = client.call(routes::BITSWAP_WANTLIST, &query).await?;

            let output = WantlistOutput {
                cids: reply.keys.into_iter().map(|Link { cid }| cid).collect(),
            };
            context.show(&output, || output.cids.join("\n"))
        }
        BitswapCommand::Ledger { peer } => {
            let reply = client
                .call(routes::BITSWAP_LEDGER, &[("arg", &peer)])
                .await?;
            let LedgerReply {
                peer,
                sent,
                recv,
                exchanged,
                ..
            } = reply;

            let output = LedgerOutput {
                id: peer,
                bytes_sent: sent,
                bytes_received: recv,
                exchanges: exchanged,
            };
            let text =
                || format!("sent {sent} bytes, received {recv} bytes in {exchanged} messages");
            context.show(&output, text)
        }
    }
}

impl StatOutput {
    fn text(&self, human: bool) -> String {
        let size = |bytes: u64| {
            if human {
                output::bytes(bytes)
            } else {
                format!("{bytes} bytes")
            }
        };
        format!(
            "received: {} blocks, {}, {} blocks twice\n\
             sent:     {} blocks, {}\n\
             wants:    {} blocks\n\
             partners: {}",
            self.blocks_received,
            size(self.bytes_received),
            self.duplicate_blocks,
            self.blocks_sent,
            size(self.bytes_sent),
            self.wants,
            self.partners
        )
    }
}
