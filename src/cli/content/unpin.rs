//! `unpin` and `pin rm`: remove pins.

use clap::{ArgAction, Args};
use schemars::JsonSchema;
use serde::Serialize;

use super::pin::paths_or_stdin;
use crate::cli::{Context, Failure, Need, json_help, output::lines, reach};

/// Removes pins: all of them, or none when one does not exist. The content stays until garbage is
/// collected.
#[derive(Args, Debug)]
#[command(after_help = json_help::<UnpinOutput>("Examples:
  ipfs-kit unpin CID
  ipfs-kit unpin CID CID2"))]
pub(crate) struct UnpinArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct UnpinOutput {
    /// CID of the last pin that was removed
    cid: String,
    /// CID of each pin that was removed
    pins: Vec<String>,
}

/// Arguments of `pin rm`.
#[derive(Args, Debug)]
pub(crate) struct RmArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Remove recursive pins too; with =false, remove only direct pins
    #[arg(short, long, default_value_t = true)]
    #[arg(default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    #[arg(action = ArgAction::Set, value_name = "BOOL")]
    pub recursive: bool,
}

pub(crate) async fn run(args: UnpinArgs, context: &Context) -> Result<(), Failure> {
    remove(
        RmArgs {
            paths: args.paths,
            recursive: true,
        },
        context,
    )
    .await
}

pub(crate) async fn remove(args: RmArgs, context: &Context) -> Result<(), Failure> {
    let paths = paths_or_stdin(args.paths)?;
    let node = reach::node(context, Need::Repo).await?;
    let removed = node.client().unpin(&paths, args.recursive).await?;
    node.close().await;

    let output = UnpinOutput {
        cid: removed.last().cloned().unwrap_or_default(),
        pins: removed,
    };
    context.show(&output, || {
        lines(&output.pins, |cid| format!("unpinned {cid}"))
    })
}
