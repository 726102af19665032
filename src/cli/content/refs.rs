//! `refs`: lists the links of blocks.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::RefsOptions;
use ipfs_kit_server::http::model::dag::RefLine;

use super::pin::paths_or_stdin;
use crate::cli::{Context, Failure, Need, args::Format, json_help, output, reach};

/// Lists the links of blocks, in depth-first order; fetches missing blocks. `refs local` lists all
/// blocks in the repo.
#[derive(Args, Debug)]
#[command(after_help = json_help::<RefsOutput>(
    "Placeholders in a template: <src>, <dst> and <linkname> (in Kubo, the option is --format).

Examples:
  ipfs-kit refs CID                      the block's direct links
  ipfs-kit refs -r -u CID                every block below it, once
  ipfs-kit refs -r --edges CID
  ipfs-kit refs --template '<linkname> <dst>' CID
  ipfs-kit refs local | wc -l"))]
pub(crate) struct RefsArgs {
    /// CIDs, or paths below them; or the word local [default: read from standard input, one per
    /// line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Print each link as this text with its placeholders replaced
    #[arg(long, value_name = "TEXT", conflicts_with = "edges")]
    pub template: Option<String>,
    /// Print each link as 'from -> to'
    #[arg(short, long)]
    pub edges: bool,
    /// Print each CID only once
    #[arg(short, long)]
    pub unique: bool,
    /// Follow the links recursively
    #[arg(short, long)]
    pub recursive: bool,
    /// Maximum depth with -r [default: -1, no limit]
    #[arg(long, value_name = "LEVELS", allow_negative_numbers = true)]
    pub max_depth: Option<i64>,
}

#[derive(Serialize, JsonSchema)]
struct RefsOutput {
    /// A link, formatted according to the options
    refs: Vec<String>,
    /// Why the links of a root are not complete
    errors: Vec<String>,
}

pub(crate) async fn run(args: RefsArgs, context: &Context) -> Result<(), Failure> {
    let local = args.paths == ["local"];
    let paths = if local {
        Vec::new()
    } else {
        paths_or_stdin(args.paths)?
    };

    let node = reach::node(context, Need::Read).await?;
    let mut lines = if local {
        node.client().refs_local().await?
    } else {
        let options = RefsOptions {
            recursive: args.recursive,
            unique: args.unique,
            edges: args.edges,
            format: args.template,
            max_depth: args.max_depth.and_then(|depth| u32::try_from(depth).ok()),
        };
        node.client().refs(&paths, &options).await?
    };

    let mut output = RefsOutput {
        refs: Vec::new(),
        errors: Vec::new(),
    };
    while let Some(RefLine { reference, err }) = lines.next().await? {
        if !err.is_empty() {
            output.errors.push(err);
        } else if context.common.format == Format::Text {
            // Text is printed as it arrives.
            output::write(format!("{reference}\n").as_bytes())?;
        } else {
            output.refs.push(reference);
        }
    }
    output::flush()?;
    node.close().await;

    if context.common.format != Format::Text {
        context.show(&output, String::new)?;
    }
    if output.errors.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(output.errors.join("; ")))
    }
}
