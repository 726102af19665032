//! `cat`: writes files to standard output.

use std::io::IsTerminal;

use clap::Args;

use super::pin::paths_or_stdin;
use crate::cli::{
    Context, Failure, Need,
    output::{
        self,
        progress::{Progress, ProgressArg},
    },
    reach,
};

/// Writes the bytes of files to standard output, regardless of --format; fetches missing blocks.
#[derive(Args, Debug)]
#[command(
    after_help = "Several files are concatenated; --offset and --length apply to the whole \
output. If one of them is not a file, nothing is written.
--timeout limits the wait for each piece of data; its default is 60 s.

Examples:
  ipfs-kit cat CID > notes.txt
  ipfs-kit cat CID2/notes.txt                     a file in a folder
  ipfs-kit cat CID CID2/notes.txt                 two files, concatenated
  ipfs-kit cat CID --offset 1000 --length 100     a part of it
  ipfs-kit cat CID --timeout 5s                   fail after five seconds without data"
)]
pub(crate) struct CatArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Number of bytes to skip
    #[arg(short, long, default_value_t = 0)]
    pub offset: u64,
    /// Maximum number of bytes to write
    #[arg(short, long)]
    pub length: Option<u64>,
    #[command(flatten)]
    pub progress: ProgressArg,
}

/// Maximum number of files in one command: the node holds all of them open.
const MAX_FILES: usize = 256;

pub(crate) async fn run(args: CatArgs, context: &Context) -> Result<(), Failure> {
    let paths = paths_or_stdin(args.paths)?;
    if paths.len() > MAX_FILES {
        let count = paths.len();
        return Err(Failure::new(format!(
            "`cat` takes at most {MAX_FILES} files, not {count}; use `xargs -n {MAX_FILES}`"
        )));
    }

    let node = reach::node(context, Need::Read).await?;
    let mut reply = node
        .client()
        .cat_all(&paths, args.offset, args.length)
        .await?;

    // On a terminal the content itself shows the progress.
    let flag = args
        .progress
        .off_by_default_if(std::io::stdout().is_terminal());
    let progress = Progress::new(context, flag, "written", 1);
    if let Some(total) = reply.length() {
        progress.expect(total);
    }

    output::copy(&mut reply, |done| progress.bytes(done)).await?;
    progress.item_done(true);
    drop(progress);
    node.close().await;
    Ok(())
}
