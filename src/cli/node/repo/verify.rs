//! `repo verify`: checks the repo for damage.

use std::time::Duration;

use clap::Args;

use ipfs_kit_config::duration;
use ipfs_kit_server::http::model::repo::{FaultReply, VerifyLine};

use crate::cli::{Context, Failure, Item, Listing, Need, json_help, reach};

/// Checks the repo for damage: hashes every block, and checks the files of pins, keys, cluster and
/// log. Files that can be rebuilt are repaired.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Listing<FaultReply>>(
    "The exit code is 1 when damage remains. Damaged blocks then count as missing; --drop removes \
them, and --heal replaces those that it finds in the network.

Examples:
  ipfs-kit repo verify
  ipfs-kit repo verify --drop
  ipfs-kit repo verify --heal --heal-timeout 10s"))]
pub(super) struct VerifyArgs {
    /// Remove damaged blocks
    #[arg(long)]
    pub drop: bool,
    /// Replace damaged blocks by copies from the network; needs a daemon
    #[arg(long)]
    pub heal: bool,
    /// Time limit for fetching each block with --heal; 0 = none
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time)]
    pub heal_timeout: Duration,
}

fn time(text: &str) -> Result<Duration, String> {
    duration::parse(text).map_err(|e| e.to_string())
}

impl Item for FaultReply {
    const LIST: &'static str = "damaged";
}

pub(super) async fn run(args: VerifyArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, if args.heal { Need::Daemon } else { Need::Repo }).await?;
    let mut lines = node
        .client()
        .repo_verify(args.drop, args.heal.then_some(args.heal_timeout))
        .await?;

    let mut listing = Listing::new(context);
    let outcome = loop {
        let VerifyLine { msg, fault, .. } = match lines.next().await {
            Ok(Some(line)) => line,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };
        if let Some(fault) = fault {
            listing.item(&fault, || msg)?;
        } else if !msg.is_empty() {
            context.note(&msg);
        }
    };

    listing.end()?;
    node.close().await;
    Ok(outcome?)
}
