//! `provide`: how the node announces its content in the DHT.

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::time;
use ipfs_kit_client::routes;

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Shows how the daemon announces its content, so that others find it.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit provide stat")]
pub(crate) struct ProvideArgs {
    #[command(subcommand)]
    pub command: ProvideCommand,
}

/// The subcommands of `provide`.
#[derive(Subcommand, Debug)]
pub(crate) enum ProvideCommand {
    /// Show the progress of announcements
    #[command(after_help = json_help::<ProvideOutput>("New roots are announced at once, and all \
again every twelve hours.

Examples:
  ipfs-kit provide stat"))]
    Stat {
        /// Accepted without effect: all statistics are always shown
        #[arg(short, long, hide = true)]
        all: bool,
    },
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct ProvideOutput {
    /// CIDs waiting to be announced or retried
    queued: u64,
    /// Announcements that DHT servers have stored since the daemon started
    announced: u64,
    /// Announcements that no DHT server stored
    failed: u64,
    /// Whether all roots are being announced again
    sweeping: bool,
    /// Roots announced in the current or last round
    swept: u64,
    /// When the last round ended, in milliseconds since 1970
    last_sweep_ms: Option<u64>,
}

pub(crate) async fn run(args: ProvideArgs, context: &Context) -> Result<(), Failure> {
    let ProvideCommand::Stat { .. } = args.command;
    let node = reach::node(context, Need::Daemon).await?;
    let output: ProvideOutput = node
        .client()
        .call(routes::PROVIDE_STAT.read_as(), &[])
        .await?;
    context.show(&output, || output.text())
}

impl ProvideOutput {
    fn text(&self) -> String {
        let round = match (self.sweeping, self.last_sweep_ms) {
            (true, _) => format!("{} roots so far", self.swept),
            (false, Some(at)) => format!("{} roots, ended {}", self.swept, time::utc(at)),
            (false, None) => "none yet".into(),
        };
        format!(
            "announced: {}\nfailed:    {}\nqueued:    {}\nall roots: {round}",
            self.announced, self.failed, self.queued
        )
    }
}
