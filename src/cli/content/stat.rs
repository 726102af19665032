//! `stat`: the type and size of a block.

use clap::Args;
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_server::http::model::NodeStatReply;

use super::pin::paths_or_stdin;
use crate::cli::{
    Context, Failure, Need, json_help, reach,
    several::{Errors, MAX_CONCURRENT},
};

/// Shows the type, sizes and number of links of CIDs. Only one block of each is read.
#[derive(Args, Debug)]
#[command(after_help = json_help::<StatOutput>("Examples:
  ipfs-kit stat CID
  ipfs-kit stat CID CID2/notes.txt
  ipfs-kit pin ls -q -t roots | ipfs-kit stat      CIDs from standard input"))]
pub(crate) struct StatArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct StatOutput {
    #[serde(flatten)]
    #[schemars(required)]
    last: Option<NodeStatReply>,
    /// One object per path, with the keys above; the top-level keys describe the last path
    stats: Vec<NodeStatReply>,
}

pub(crate) async fn run(args: StatArgs, context: &Context) -> Result<(), Failure> {
    let paths = paths_or_stdin(args.paths)?;
    let node = reach::node(context, Need::Read).await?;
    let client = node.client();

    let mut stats = Vec::new();
    let mut errors = Errors::new(paths.len());
    let mut replies = stream::iter(&paths)
        .map(|path| async move { (path, client.stat(path).await) })
        .buffered(MAX_CONCURRENT);
    while let Some((path, stat)) = replies.next().await {
        match stat {
            Ok(stat) => stats.push(stat),
            Err(error) => errors.add(path, error),
        }
    }
    drop(replies);
    node.close().await;

    if !errors.all_failed() {
        let output = StatOutput {
            last: stats.last().cloned(),
            stats,
        };
        context.show(&output, || output.text())?;
    }
    errors.end()
}

impl StatOutput {
    fn text(&self) -> String {
        self.stats.iter().map(text).collect::<Vec<_>>().join("\n\n")
    }
}

fn text(stat: &NodeStatReply) -> String {
    let mut out = format!("{}\nType: {} ({})\n", stat.cid, stat.kind, stat.codec);
    if let Some(size) = stat.size {
        out.push_str(&format!("Size: {size}\n"));
    }

    let cumulative = stat
        .cumulative_size
        .map_or_else(|| "unknown".into(), |size| size.to_string());
    out.push_str(&format!(
        "BlockSize: {}\nCumulativeSize: {cumulative}\nLinks: {}",
        stat.block_size, stat.links
    ));
    out
}
