//! `ping`: measures round trips to a peer.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::routes;
use ipfs_kit_server::http::rpc::ping::PingLine;

use crate::cli::{Context, Failure, Item, Listing, Need, json_help, reach};

/// Pings a peer once a second; the daemon connects to it if need be.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Listing<Ping>>("Examples:
  ipfs-kit ping -n 3 /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo...
  ipfs-kit ping -n 1 192.168.1.7:4001"))]
pub(crate) struct PingArgs {
    /// A peer ID, a multiaddress or HOST:PORT
    #[arg(value_name = "PEER")]
    pub peer: String,
    /// Number of pings
    #[arg(short = 'n', long, default_value_t = 10, value_name = "N")]
    pub count: u32,
}

#[derive(Serialize, JsonSchema)]
struct Ping {
    /// Round-trip time in milliseconds; null if the ping failed
    time_ms: Option<f64>,
    /// Why the ping failed
    error: Option<String>,
}

impl Item for Ping {
    const LIST: &'static str = "pings";
}

pub(crate) async fn run(args: PingArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let peer = args.peer;
    let count = args.count.to_string();
    let mut lines = node
        .client()
        .call(routes::PING, &[("arg", &peer), ("count", &count)])
        .await?;

    let mut listing = Listing::live(context);
    let outcome = loop {
        let line: PingLine = match lines.next().await {
            Ok(Some(line)) => line,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };

        // A successful line with text is a status message, not the result of a ping.
        if line.success && !line.text.is_empty() {
            listing.remark(&format!("{}\n", line.text));
            continue;
        }

        let ping = Ping {
            time_ms: line.success.then_some(line.time as f64 / 1e6),
            error: (!line.success).then_some(line.text),
        };
        listing.item(&ping, || ping.text())?;
    };
    listing.end()?;
    Ok(outcome?)
}

impl Ping {
    fn text(&self) -> String {
        match (self.time_ms, &self.error) {
            (Some(time), _) => format!("Pong received: time={time:.2} ms"),
            (None, error) => error.clone().unwrap_or_else(|| "Pong failed".into()),
        }
    }
}
