//! `backend`: checks and restarts the services that content is stored in or comes from.

use clap::{Args, Subcommand};

use ipfs_kit_client::routes;
use ipfs_kit_server::http::rest::diagnostics::{BackendsReply, RestartReply};

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Checks and restarts the daemon's backends.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit backend health")]
pub(crate) struct BackendArgs {
    #[command(subcommand)]
    command: BackendCommand,
}

#[derive(Subcommand, Debug)]
enum BackendCommand {
    /// Check all backends at once; the exit code is 1 if one has failed
    #[command(after_help = json_help::<BackendsReply>("Examples:
  ipfs-kit backend health"))]
    Health {
        /// Accepted without effect, for `ipfs_kit_py`: the checks always run in parallel
        #[arg(long = "parallel", hide = true)]
        _parallel: bool,
    },
    /// Restart a backend now, instead of waiting for its next retry
    #[command(after_help = json_help::<RestartReply>("Backends:
  ipfs     ends the backoff of all sources, and dials bootstrap and peering peers
  dht      refreshes the routing table, and announces all roots again
  cluster  makes all members retry their failed copies
  api      replaces the API's workers; requests in flight finish
  PEER     reconnects to this peer, and ends its backoff
  URL      ends the backoff of this gateway

Examples:
  ipfs-kit backend restart ipfs"))]
    Restart {
        /// The backend
        name: String,
    },
}

pub(crate) async fn run(args: BackendArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    match args.command {
        BackendCommand::Health { .. } => {
            let output: BackendsReply = node.client().call(routes::BACKENDS_HEALTH, &[]).await?;
            context.show(&output, || text(&output))?;
            if output.healthy {
                Ok(())
            } else {
                Err(Failure::Silent)
            }
        }
        BackendCommand::Restart { name } => {
            let output: RestartReply = node
                .client()
                .call(routes::BACKENDS_RESTART, &[("name", &name)])
                .await?;
            context.show(&output, || format!("{}: {}", output.name, output.done))
        }
    }
}

fn text(BackendsReply { backends, .. }: &BackendsReply) -> String {
    let width = backends
        .iter()
        .map(|backend| backend.name.len())
        .max()
        .unwrap_or(0);
    let lines = backends.iter().map(|backend| {
        format!(
            "{:width$}  {:6} {:>5} ms  {}",
            backend.name, backend.status, backend.time_ms, backend.detail
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}
