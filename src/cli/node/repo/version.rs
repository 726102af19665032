//! `repo version`: the version of the repo's layout.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Shows the version of the repo's layout; with --quiet, only the version.
#[derive(Args, Debug)]
#[command(after_help = json_help::<VersionOutput>("Examples:
  ipfs-kit repo version
  ipfs-kit repo version --quiet"))]
pub(super) struct VersionArgs {}

#[derive(Serialize, JsonSchema)]
struct VersionOutput {
    /// Version number of the repo's layout
    version: String,
}

pub(super) async fn run(VersionArgs {}: VersionArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let output = VersionOutput {
        version: node.client().repo_version().await?,
    };
    node.close().await;

    let prefix = if context.common.quiet {
        ""
    } else {
        "ipfs repo version "
    };
    context.show(&output, || format!("{prefix}fs-repo@{}", output.version))
}
