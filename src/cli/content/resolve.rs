//! `resolve`: resolves a path to a CID.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, ClientError};
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::names::ContentPath;

use super::pin::path_or_stdin;
use crate::cli::{Context, Failure, Need, json_help, reach, tasks::task::with_waiting_line};

/// Resolves a path to a CID.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ResolveOutput>("Examples:
  ipfs-kit resolve CID/photos/a.jpg
  ipfs-kit resolve --cid-base base36 /ipfs/CID/photos"))]
pub(crate) struct ResolveArgs {
    /// A CID or /ipns/NAME, or a path below one [default: read from standard input]
    #[arg(value_name = "CID[/PATH]")]
    pub path: Option<String>,
    /// Accepted without effect: paths are always resolved to their end
    #[arg(short, long, hide = true)]
    pub recursive: bool,
}

#[derive(Serialize, JsonSchema)]
struct ResolveOutput {
    /// `/ipfs/CID`, and the rest of the path within that block
    path: String,
}

/// Checks the form of a content path. Only the node can check one that begins with a version.
pub(crate) fn check_path(text: &str) -> Result<(), Failure> {
    if !is_reference(text) {
        ContentPath::parse(text)?;
    }
    Ok(())
}

/// The CID of an argument `CID[/PATH]`, for routes that take no paths.
pub(crate) async fn cid_of(
    client: &Client,
    context: &Context,
    argument: String,
) -> Result<String, ClientError> {
    if !argument.contains('/') && !is_reference(&argument) {
        return Ok(argument);
    }

    // Keep the CID as the folder links to it: another version of the CID would be a different pin.
    let client = client.clone().without_cid_base();
    let resolved = with_waiting_line(
        context,
        "the folders of the path",
        client.resolve(&argument),
    )
    .await?;
    Ok(resolved.trim_start_matches("/ipfs/").to_owned())
}

pub(crate) async fn run(args: ResolveArgs, context: &Context) -> Result<(), Failure> {
    let path = path_or_stdin(args.path)?;
    let node = reach::node(context, Need::Read).await?;
    let output = ResolveOutput {
        path: node.client().resolve(&path).await?,
    };
    node.close().await;
    context.show(&output, || output.path.clone())
}
