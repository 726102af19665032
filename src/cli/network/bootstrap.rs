//! `bootstrap`: the peers through which the node joins the DHT.

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::routes;

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Shows and changes the list of bootstrap peers.
///
/// The node connects to these peers while it knows few DHT servers. With the `public` profile, the
/// initial list has peers of the public IPFS network.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit bootstrap ls
  ipfs-kit bootstrap add /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo...")]
pub(crate) struct BootstrapArgs {
    #[command(subcommand)]
    pub command: Option<BootstrapCommand>,
}

/// The subcommands of `bootstrap`.
#[derive(Subcommand, Debug)]
pub(crate) enum BootstrapCommand {
    /// List the bootstrap peers
    #[command(after_help = json_help::<BootstrapOutput>("Examples:
  ipfs-kit bootstrap ls"))]
    #[command(name = "ls")]
    List,
    /// Add peers; `default` stands for those of the public IPFS network
    #[command(after_help = json_help::<BootstrapOutput>("Prints the peers that were added.

Examples:
  ipfs-kit bootstrap add /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo..."))]
    Add {
        /// Addresses that end in /p2p/PEER
        #[arg(value_name = "ADDR", required = true)]
        peers: Vec<String>,
    },
    /// Remove peers
    #[command(after_help = json_help::<BootstrapOutput>("Prints the peers that were removed.
After one of the public network's peers is removed, the list no longer follows changes of those.

Examples:
  ipfs-kit bootstrap rm /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo...
  ipfs-kit bootstrap rm --all"))]
    Rm {
        /// Addresses as `bootstrap ls` prints them, or peer IDs for all addresses of a peer
        #[arg(value_name = "PEER", required_unless_present = "all")]
        peers: Vec<String>,
        /// Remove all bootstrap peers
        #[arg(long, conflicts_with = "peers")]
        all: bool,
    },
}

#[derive(Serialize, JsonSchema)]
struct BootstrapOutput {
    /// Address of a bootstrap peer
    peers: Vec<String>,
}

pub(crate) async fn run(args: BootstrapArgs, context: &Context) -> Result<(), Failure> {
    let need = match args.command {
        None | Some(BootstrapCommand::List) => Need::Read,
        Some(_) => Need::Write,
    };
    let node = reach::node(context, need).await?;

    let (route, peers) = match args.command {
        None | Some(BootstrapCommand::List) => (routes::BOOTSTRAP_LIST, Vec::new()),
        Some(BootstrapCommand::Add { peers }) => (routes::BOOTSTRAP_ADD, peers),
        Some(BootstrapCommand::Rm { all, peers }) if all || peers == ["all"] => {
            (routes::BOOTSTRAP_RM_ALL, Vec::new())
        }
        Some(BootstrapCommand::Rm { peers, .. }) => (routes::BOOTSTRAP_RM, peers),
    };
    let query: Vec<_> = peers.iter().map(|peer| ("arg", peer.as_str())).collect();
    let reply = async { node.client().call(route, &query).await }.await;
    node.close().await;

    let output = BootstrapOutput {
        peers: reply?.peers,
    };
    context.show(&output, || output.peers.join("\n"))
}
