//! `connect`: connects to a peer.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_config::address;

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Connects the daemon to a peer.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ConnectOutput>("With /p2p/PEER in the address the peer must \
prove that it is PEER; if PEER is connected already, the address is not tried.

Examples:
  ipfs-kit connect /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo...
  ipfs-kit connect 192.168.1.7:4001"))]
pub(crate) struct ConnectArgs {
    /// A multiaddress, with or without /p2p/PEER, or HOST:PORT
    #[arg(value_name = "ADDR")]
    pub address: String,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ConnectOutput {
    /// ID of the peer that answered
    id: String,
    /// Multiaddress that was given
    address: String,
    /// Always true
    connected: bool,
}

pub(crate) async fn run(args: ConnectArgs, context: &Context) -> Result<(), Failure> {
    let address = address::peer(&args.address)?.to_string();
    let node = reach::node(context, Need::Daemon).await?;
    let lines = node.client().connect_to(&address).await?;

    // The reply has Kubo's form: "connect PEER success".
    let id = lines
        .first()
        .and_then(|s| s.split(' ').nth(1))
        .unwrap_or_default()
        .to_owned();
    let output = ConnectOutput {
        id,
        address,
        connected: true,
    };
    context.show(&output, || format!("connected to {}", output.id))
}
