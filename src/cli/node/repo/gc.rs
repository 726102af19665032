//! `repo gc`: collects garbage.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_server::http::model::repo::GcLine;

use crate::cli::{
    Context, Failure, Item, Listing, Need, json_help, node::tier::warn_of_versioned_tiers, reach,
};

/// Collects garbage: removes all unreferenced blocks and frees their disk space. Blocks of pins,
/// tasks and the files tree stay, as do blocks that are being added or pinned. The daemon keeps
/// serving.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Listing<RemovedBlock>>(
    "The CIDs have the codec raw (bafk…), as blocks are stored by their hash. --quiet prints only \
CIDs.

Examples:
  ipfs-kit repo gc
  ipfs-kit repo gc --silent && ipfs-kit repo stat"))]
pub(super) struct GcArgs {
    /// Print errors to standard error as they occur
    #[arg(long)]
    pub stream_errors: bool,
    /// Print nothing
    #[arg(long)]
    pub silent: bool,
}

#[derive(Serialize, JsonSchema)]
struct RemovedBlock {
    /// CID of a block that was removed, with the codec `raw`
    cid: String,
}

impl Item for RemovedBlock {
    const LIST: &'static str = "removed";
}

pub(super) async fn run(args: GcArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    // No timeout by default: the node sends nothing until it has walked all pins.
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let mut lines = client.repo_gc(args.stream_errors, args.silent).await?;

    let mut listing = Listing::new(context);
    let outcome = loop {
        let GcLine { key, error } = match lines.next().await {
            Ok(Some(line)) => line,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };
        if !error.is_empty() {
            context.note(&format!("error: {error}"));
        }

        let Some(key) = key else { continue };
        let block = RemovedBlock { cid: key.cid };
        listing.item(&block, || {
            if context.common.quiet {
                block.cid.clone()
            } else {
                format!("removed {}", block.cid)
            }
        })?;
    };

    if !args.silent {
        listing.end()?;
        warn_of_versioned_tiers(node.client(), context).await;
    }
    node.close().await;
    Ok(outcome?)
}
