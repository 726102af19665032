//! `files write`: writes into a file of the files tree.

use std::path::PathBuf;

use clap::Args;

use ipfs_kit_client::{FilesAttributes, FilesWrite};

use super::{Style, change::PathOutput};
use crate::cli::{Context, Failure, Need, json_help, reach};

/// Writes a local file or standard input into a file of the tree, which changes only when all data
/// has arrived.
#[derive(Args, Debug)]
#[command(after_help = json_help::<PathOutput>("Examples:
  ipfs-kit files write --create --parents /notes/today.txt today.txt
  date | ipfs-kit files write --truncate /notes/now.txt
  ipfs-kit files write --offset 100 /data.bin patch.bin      overwrite part of a file"))]
pub(super) struct WriteArgs {
    /// The file of the tree
    #[arg(value_name = "PATH")]
    path: String,
    /// The local file; - is standard input
    #[arg(default_value = "-", value_name = "FILE")]
    data: PathBuf,
    /// Offset to write at; zeros fill a gap before it
    #[arg(short, long, default_value_t = 0)]
    offset: u64,
    /// Maximum number of bytes to write
    #[arg(short = 'n', long)]
    count: Option<u64>,
    /// Create the file if it is missing
    #[arg(short = 'e', long)]
    create: bool,
    /// Create missing parent directories
    #[arg(short, long)]
    parents: bool,
    /// Empty the file first
    #[arg(short, long)]
    truncate: bool,
    /// Store leaves as raw blocks, without UnixFS [default: if the file's CID has version 1]
    #[arg(long, value_name = "true|false")]
    #[arg(num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    raw_leaves: Option<bool>,
    #[command(flatten)]
    style: Style,
}

pub(super) async fn write(args: WriteArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&args.data));
    let node = reach::node(context, Need::Write).await?;

    let options = FilesWrite {
        offset: args.offset,
        count: args.count,
        create: args.create,
        parents: args.parents,
        truncate: args.truncate,
        raw_leaves: args.raw_leaves,
        style: args.style.into(),
        attributes: FilesAttributes::default(),
    };
    node.client()
        .files_write(&args.path, &args.data, &options, flush)
        .await?;
    node.close().await;

    context.show(&PathOutput { path: args.path }, String::new)
}
