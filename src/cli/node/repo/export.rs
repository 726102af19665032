//! `repo export`: writes the whole repo as a folder of documented files.

use std::path::PathBuf;

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use crate::{
    base::PeerId,
    cli::{
        Context, Failure, Need, json_help,
        output::{
            self,
            progress::{Progress, ProgressArg},
        },
        reach,
    },
    http::ClientError,
};

/// Writes the whole repo into a new folder: one archive (CARv1) of every block, the pins, the files tree's root.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ExportOutput>(
    "The folder appears when it is complete and durable. The repo can be used and changed during the export.
Keys are exported only with --with-keys: anyone who reads them can impersonate this node.
The exit code is 1 when damaged or lost blocks were left out.

Examples:
  ipfs-kit repo export backup
  ipfs-kit repo export --with-keys whole"))]
pub struct ExportArgs {
    /// The new folder; it must not exist
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Export this node's private key and the named keys too
    #[arg(long)]
    pub with_keys: bool,
    #[command(flatten)]
    pub progress: ProgressArg,
}

#[derive(Serialize, JsonSchema)]
struct ExportOutput {
    /// Folder that was written
    path: String,
    /// Peer ID of the exported node
    peer_id: String,
    /// Number of blocks in the archive
    blocks: u64,
    /// Their size in bytes
    bytes: u64,
    /// Number of pins
    pins: u64,
    /// CID of the root of the files tree; null when the tree is empty
    files_root: Option<String>,
    /// Name of a key that was written; none without `--with-keys`
    keys: Vec<String>,
    /// Number of damaged or lost blocks that were left out
    damaged: u64,
    /// CID of such a block; the first thousand
    left_out: Vec<String>,
}

pub async fn run(args: ExportArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let repo = context.repo()?;
    if args.with_keys && !node.client().serves(&repo).await {
        return Err(Failure::new(super::KEYS_STAY));
    }
    let id = node.client().id().await?.id;
    let peer: PeerId = id.parse().map_err(|_| ClientError::Malformed { reason: format!("its id is {id:?}") })?;
    let progress = Progress::new(context, args.progress, "exported", 1);
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let written = client.repo_export(&args.dir, |bytes| progress.bytes(bytes));
    let (mut writer, done) = written.await?;
    drop(progress);
    let keys = if args.with_keys { writer.keys(&repo).map_err(ClientError::from)? } else { Vec::new() };
    writer.finish(&peer, &done).map_err(ClientError::from)?;
    node.close().await;
    let output = ExportOutput {
        path: args.dir.display().to_string(),
        peer_id: peer.to_string(),
        blocks: done.blocks,
        bytes: done.bytes,
        pins: done.pins,
        files_root: done.files_root,
        keys,
        damaged: done.damaged,
        left_out: done.left_out,
    };
    context.show(&output, || output.text(args.with_keys))?;
    match output.damaged {
        0 => Ok(()),
        n => Err(Failure::new(format!(
            "{n} damaged or lost blocks were left out ({}); all else is in the export; 'ipfs-kit pin verify' says what they belong to",
            output.left_out.join(", ")
        ))),
    }
}

impl ExportOutput {
    fn text(&self, with_keys: bool) -> String {
        let ExportOutput { path, blocks, bytes, pins, keys, .. } = self;
        let keys = match (with_keys, keys.len()) {
            (false, _) => "without keys".to_owned(),
            (true, 0) => "and this node's key".to_owned(),
            (true, n) => format!("this node's key and {n} more"),
        };
        format!("exported {blocks} blocks ({}) and {pins} pins, {keys}, to {path}", output::bytes(*bytes))
    }
}
