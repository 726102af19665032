//! `repo export`: writes the whole repo into a folder, as the backup of one node.

use std::path::PathBuf;

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_backup::SecretKey;
use ipfs_kit_base::{PeerId, id_text};
use ipfs_kit_client::ClientError;
use ipfs_kit_ipfs::content::repo_transfer::ExportWriter;
use ipfs_kit_node::state_transfer::{Omission, StateCounts};

use super::totals::totals;
use crate::cli::{
    Context, Failure, Need, json_help,
    output::progress::{Progress, ProgressArg},
    reach,
};

/// Writes the whole repo into a new folder: blocks, pins, files tree, metadata, datasets, models,
/// pin requests, names.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ExportOutput>(
    "The folder appears when it is complete and durable. The repo can be used and changed during \
the export.
Keys are exported only with --with-keys: anyone who reads them can impersonate this node.
The output lists the data that is not exported, such as settings and tokens, and how to back it \
up.
Bans and scores of peers, and the cache of job results, are never exported.
The exit code is 1 when damaged or lost data was left out. `cluster backups verify DIR` checks an \
export later.

Examples:
  ipfs-kit repo export backup
  ipfs-kit repo export --with-keys whole"))]
pub(super) struct ExportArgs {
    /// The new folder; it must not exist
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Export this node's private key and the named keys too
    #[arg(long)]
    pub with_keys: bool,
    /// Encrypt the export with this age key, as `age-keygen -o FILE` writes it
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    #[command(flatten)]
    pub progress: ProgressArg,
}

#[derive(Serialize, JsonSchema)]
struct ExportOutput {
    /// Folder that was written
    path: String,
    /// Peer ID of the exported node
    peer_id: String,
    /// Number of blocks in the export
    blocks: u64,
    /// Size of the blocks in bytes
    bytes: u64,
    /// Number of pins, with one for each version, pin request and copy of the cluster
    pins: u64,
    /// CID of the root of the files tree; null when the tree is empty
    files_root: Option<String>,
    /// Name of a key that was written; none without `--with-keys`
    keys: Vec<String>,
    /// Number of damaged or lost blocks that were left out
    damaged: u64,
    /// CID of a damaged or lost block; only the first 1000 are listed
    left_out: Vec<String>,
    #[serde(flatten)]
    state: StateCounts,
    not_exported: Vec<Omission>,
}

pub(super) async fn run(args: ExportArgs, context: &Context) -> Result<(), Failure> {
    if args.dir.to_string_lossy().contains("://") {
        return Err(Failure::new("invalid destination: expected a folder"));
    }

    let key = args.key_file.as_deref().map(SecretKey::read).transpose()?;
    let node = reach::node(context, Need::Repo).await?;
    let repo = context.repo()?;
    if args.with_keys && !node.client().serves(&repo).await {
        return Err(Failure::new(super::REMOTE_KEYS_ERROR));
    }

    let id = node.client().id().await?.id;
    let peer: PeerId = id_text::decode(&id).map_err(|_| ClientError::Malformed {
        reason: format!("invalid peer ID {id:?}"),
    })?;

    let progress = Progress::new(context, args.progress, "exported", 1);
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let mut writer = ExportWriter::begin_with(&args.dir, key).map_err(ClientError::from)?;
    let state = client.export_state(&mut writer).await?;
    let written = client.export_content(writer, |bytes| progress.bytes(bytes));
    let (mut writer, summary) = written.await?;
    drop(progress);

    let keys = if args.with_keys {
        writer.keys(&repo).map_err(ClientError::from)?
    } else {
        Vec::new()
    };
    writer.finish(&peer, &summary).map_err(ClientError::from)?;
    node.close().await;

    let mut not_exported = state.omitted;
    if !args.with_keys {
        not_exported.insert(0, Omission::new("private keys", "pass --with-keys"));
    }
    let output = ExportOutput {
        path: args.dir.display().to_string(),
        peer_id: peer.to_string(),
        blocks: summary.blocks,
        bytes: summary.bytes,
        pins: summary.pins,
        files_root: summary.files_root,
        keys,
        damaged: summary.damaged,
        left_out: summary.left_out,
        state: state.counts,
        not_exported,
    };
    context.show(&output, || output.text(args.with_keys))?;

    let mut losses = state.failed;
    if output.damaged > 0 {
        losses.push(format!(
            "{} damaged or lost blocks were left out ({}); run `ipfs-kit pin verify` to find the \
             affected pins",
            output.damaged,
            output.left_out.join(", ")
        ));
    }
    if let Some(root) = output.files_root.filter(|_| summary.unfetched > 0) {
        losses.push(format!(
            "the files tree links to {} blocks that this node has not fetched; fetch them with \
             `ipfs-kit pin add {root}`, and export again",
            summary.unfetched
        ));
    }
    if losses.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{}; everything else was exported",
        losses.join("; ")
    )))
}

impl ExportOutput {
    fn text(&self, with_keys: bool) -> String {
        let mut text = format!(
            "exported {} to {}",
            totals(self.blocks, self.bytes, self.pins, &self.state),
            self.path
        );
        if with_keys {
            text.push_str("\nkeys: self");
            text.extend(self.keys.iter().map(|name| format!(", {name}")));
        }
        for Omission { what, remedy } in &self.not_exported {
            text.push_str(&format!("\nnot exported: {what}; {remedy}"));
        }
        text
    }
}
