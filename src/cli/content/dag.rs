//! `dag`: reads, stores and measures DAGs, and exports and imports them as archives.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{
    cid,
    dag::{DagPath, cids::CidText},
};
use ipfs_kit_client::{ImportOptions, PutOptions};
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::names::ContentPath;
use ipfs_kit_server::http::model::dag::{
    DagStatReply, ImportEvent, ImportRoot, ImportStats, StatSummary,
};

use super::pin::{path_or_stdin, paths_or_stdin};
use crate::cli::{
    Context, Failure, Need, json_help,
    output::{
        self,
        progress::{Progress, ProgressArg, expected},
    },
    reach,
    several::{BigBlocks, FastProvide},
};

/// Reads, stores and measures DAGs; exports and imports them as archives.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit dag export CID > photos.car
  ipfs-kit dag import photos.car
  ipfs-kit dag stat CID")]
pub(crate) struct DagArgs {
    #[command(subcommand)]
    pub command: DagCommand,
}

/// The subcommands of `dag`.
#[derive(Subcommand, Debug)]
pub(crate) enum DagCommand {
    /// Write a DAG to standard output as an archive (CARv1)
    Export(ExportArgs),
    /// Import archives (CARv1 or CARv2) and pin their roots
    Import(ImportArgs),
    /// Store values and print their CIDs
    Put(PutArgs),
    /// Write the value at a path to standard output
    Get(GetArgs),
    /// Resolve a path to its last block and the rest of the path in it
    Resolve(ResolveArgs),
    /// Measure DAGs
    Stat(StatArgs),
}

/// Stores values and prints their CIDs. Durable when it returns.
#[derive(Args, Debug)]
#[command(after_help = json_help::<PutOutput>("Examples:
  echo '{\"title\": \"photos\", \"album\": {\"/\": \"CID\"}}' | ipfs-kit dag put
  ipfs-kit dag put --store-codec dag-json --pin value.json"))]
pub(crate) struct PutArgs {
    /// Files with one value each; - is standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub files: Vec<PathBuf>,
    /// Codec to store the values in: dag-cbor, dag-json, dag-pb, cbor, json or raw [default:
    /// dag-cbor]
    #[arg(long, value_name = "CODEC")]
    pub store_codec: Option<String>,
    /// Codec of the input [default: dag-json]
    #[arg(long, value_name = "CODEC")]
    pub input_codec: Option<String>,
    /// Pin the values with all blocks below them
    #[arg(long)]
    pub pin: bool,
    /// Hash function [default: sha2-256]
    #[arg(long, value_name = "FUNCTION")]
    pub hash: Option<String>,
    #[command(flatten)]
    pub big: BigBlocks,
}

/// Writes the value at a path to standard output, regardless of --format.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit dag get CID
  ipfs-kit dag get CID/album/0/title
  ipfs-kit dag get CID --output-codec dag-cbor > value.cbor")]
pub(crate) struct GetArgs {
    /// A CID, or a path below one [default: read from standard input]
    #[arg(value_name = "CID[/PATH]")]
    pub path: Option<String>,
    /// Codec of the output [default: dag-json]
    #[arg(long, value_name = "CODEC")]
    pub output_codec: Option<String>,
}

/// Resolves a path to its last block and the rest of the path in it.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ResolveOutput>("Examples:
  ipfs-kit dag resolve CID/album/0/title"))]
pub(crate) struct ResolveArgs {
    /// A CID, or a path below one [default: read from standard input]
    #[arg(value_name = "CID[/PATH]")]
    pub path: Option<String>,
}

/// Counts the blocks and bytes of each DAG, and of all together without repeated blocks. Fetches
/// missing blocks.
#[derive(Args, Debug)]
#[command(after_help = json_help::<StatOutput>("Examples:
  ipfs-kit dag stat CID
  ipfs-kit dag stat CID OTHER     shared blocks are counted once"))]
pub(crate) struct StatArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    #[command(flatten)]
    pub progress: ProgressArg,
}

/// Writes a DAG to standard output as an archive (CARv1), regardless of --format; fetches missing
/// blocks.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit dag export CID > photos.car
  ipfs-kit dag export CID/2024 > part.car          the DAG at a path
  ipfs-kit dag export --local-only CID > part.car  only the blocks in the repo")]
pub(crate) struct ExportArgs {
    /// A CID, or a path below one [default: read from standard input]
    #[arg(value_name = "CID[/PATH]")]
    pub path: Option<String>,
    /// Skip missing blocks and all blocks below them
    #[arg(long)]
    pub local_only: bool,
    #[command(flatten)]
    pub progress: ProgressArg,
}

/// Imports archives and pins their roots. Every block is hashed, and all are durable when the
/// command returns.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ImportOutput>("Examples:
  ipfs-kit dag import photos.car more.car
  ipfs-kit dag export CID | ipfs-kit --api-url OTHER dag import
  ipfs-kit dag import --pin-roots=false part.car"))]
pub(crate) struct ImportArgs {
    /// Archives; - is standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub files: Vec<PathBuf>,
    /// Pin the roots of the archives
    #[arg(long, default_value_t = true)]
    #[arg(default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL")]
    pub pin_roots: bool,
    /// Do not pin the roots; for incomplete archives from `dag export --local-only`
    #[arg(long)]
    pub local_only: bool,
    /// Print nothing
    #[arg(long)]
    pub silent: bool,
    #[command(flatten)]
    pub big: BigBlocks,
    /// Print the number of blocks and bytes that were read
    #[arg(long)]
    pub stats: bool,
    #[command(flatten)]
    pub progress: ProgressArg,
    #[command(flatten)]
    pub provide: FastProvide,
}

#[derive(Serialize, JsonSchema)]
struct PutOutput {
    /// CID of each value
    cids: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct ResolveOutput {
    /// CID of the last block on the path
    cid: String,
    /// Rest of the path within that block
    rest: String,
}

#[derive(Serialize, JsonSchema)]
struct StatOutput {
    dags: Vec<DagSize>,
    /// Number of unique blocks in all DAGs
    unique_blocks: u64,
    /// Size of the unique blocks in bytes
    unique_bytes: u64,
    /// Bytes that are saved because DAGs share blocks
    shared_bytes: u64,
    /// Total size of all DAGs divided by the size of the unique blocks
    ratio: f64,
}

#[derive(Serialize, JsonSchema)]
struct DagSize {
    /// CID of the root
    cid: String,
    /// Size of the DAG's blocks in bytes
    bytes: u64,
    /// Number of blocks in the DAG
    blocks: u64,
}

#[derive(Serialize, JsonSchema)]
struct ImportOutput {
    roots: Vec<ImportedRoot>,
    /// Number of blocks read, repeated ones counted each time
    blocks: u64,
    /// Size of the blocks read, in bytes
    bytes: u64,
}

#[derive(Serialize, JsonSchema)]
struct ImportedRoot {
    /// CID of a root that an archive names
    cid: String,
    /// Whether the root is pinned
    pinned: bool,
    /// Why the root could not be pinned
    error: Option<String>,
}

pub(crate) async fn run(args: DagArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        DagCommand::Export(args) => export(args, context).await,
        DagCommand::Import(args) => import(args, context).await,
        DagCommand::Put(args) => put(args, context).await,
        DagCommand::Get(args) => get(args, context).await,
        DagCommand::Resolve(args) => resolve(args, context).await,
        DagCommand::Stat(args) => stat(args, context).await,
    }
}

async fn put(args: PutArgs, context: &Context) -> Result<(), Failure> {
    context.note_stdin(&args.files);
    let node = reach::node(context, Need::Write).await?;

    let PutArgs {
        files,
        store_codec,
        input_codec,
        pin,
        hash,
        big,
    } = args;
    let client = big.apply(node.client().clone().with_timeout(context.timeout_or(None)));
    let options = PutOptions {
        input_codec,
        store_codec,
        hash,
        pin,
    };
    let cids = client.dag_put(&files, &options).await?;
    node.close().await;

    let output = PutOutput {
        cids: context.cids(&cids)?,
    };
    context.show(&output, || output.cids.join("\n"))
}

async fn get(args: GetArgs, context: &Context) -> Result<(), Failure> {
    let path = path_or_stdin(args.path)?;
    let node = reach::node(context, Need::Read).await?;
    let mut reply = node
        .client()
        .dag_get(&path, args.output_codec.as_deref())
        .await?;
    output::copy(&mut reply, |_| ()).await?;
    node.close().await;
    Ok(())
}

async fn resolve(args: ResolveArgs, context: &Context) -> Result<(), Failure> {
    let path = path_or_stdin(args.path)?;
    let node = reach::node(context, Need::Read).await?;
    let resolved = node.client().dag_resolve(&path).await?;
    node.close().await;

    // Without `--cid-base`, the CID is printed in the multibase of the argument.
    let cid = match &context.common.cid_base {
        Some(_) => context.cids(&[resolved.cid.cid])?.remove(0),
        None if ContentPath::is_named(&path) || is_reference(&path) => resolved.cid.cid.clone(),
        None => CidText::like(DagPath::root_text(&path)).of(&cid::parse(&resolved.cid.cid)?),
    };
    let output = ResolveOutput {
        cid,
        rest: resolved.rem_path,
    };
    context.show(&output, || format!("{}{}", output.cid, output.rest))
}

async fn stat(args: StatArgs, context: &Context) -> Result<(), Failure> {
    let paths = paths_or_stdin(args.paths)?;
    let node = reach::node(context, Need::Read).await?;
    let mut lines = node.client().dag_stat(&paths).await?;

    let progress = Progress::new(context, args.progress, "measured", 1);
    let mut summary = StatSummary::default();
    let measuring = async {
        while let Some(line) = lines.next().await? {
            summary = line;
            progress.bytes(summary.dag_stats.iter().map(|dag| dag.size).sum());
        }
        Ok::<(), Failure>(())
    };
    progress
        .while_counting(measuring, expected(node.client(), &paths))
        .await?;
    drop(progress);
    node.close().await;

    let dag = |dag: DagStatReply| DagSize {
        cid: dag.cid,
        bytes: dag.size,
        blocks: dag.num_blocks,
    };
    let output = StatOutput {
        dags: summary.dag_stats.into_iter().map(dag).collect(),
        unique_blocks: summary.unique_blocks,
        unique_bytes: summary.total_size,
        shared_bytes: summary.shared_size,
        ratio: summary.ratio.into(),
    };
    context.show(&output, || output.text())
}

impl StatOutput {
    fn text(&self) -> String {
        let StatOutput {
            dags,
            unique_blocks,
            unique_bytes,
            shared_bytes,
            ratio,
        } = self;
        let dags: String = dags
            .iter()
            .map(|dag| format!("{}\t{}\t{}\n", dag.cid, dag.blocks, dag.bytes))
            .collect();
        let total = output::bytes(*unique_bytes);
        let shared = output::bytes(*shared_bytes);

        format!(
            "CID\tBlocks\tSize\n{dags}\nSummary\n\
             Total Size: {unique_bytes} ({total})\n\
             Unique Blocks: {unique_blocks}\n\
             Shared Size: {shared_bytes} ({shared})\n\
             Ratio: {ratio:.6}"
        )
    }
}

async fn export(args: ExportArgs, context: &Context) -> Result<(), Failure> {
    let path = path_or_stdin(args.path)?;
    let node = reach::node(context, Need::Read).await?;
    let mut reply = node.client().dag_export(&path, args.local_only).await?;

    let progress = Progress::new(context, args.progress, "exported", 1);
    let paths = [path];
    let exporting = output::copy(&mut reply, |done| progress.bytes(done));
    progress
        .while_counting(exporting, expected(node.client(), &paths))
        .await?;
    drop(progress);
    node.close().await;
    Ok(())
}

async fn import(args: ImportArgs, context: &Context) -> Result<(), Failure> {
    args.provide.warn_if_set();
    context.note_stdin(&args.files);
    let node = reach::node(context, Need::Write).await?;
    let client = args
        .big
        .apply(node.client().clone().with_timeout(context.timeout_or(None)));
    let options = ImportOptions {
        pin_roots: args.pin_roots && !args.local_only,
        stats: true,
    };

    let flag = args.progress.off_by_default_if(args.silent);
    let progress = Progress::new(context, flag, "read", 1);
    let counting = async {
        args.files
            .iter()
            .try_fold(0, |sum, file| Some(sum + file.metadata().ok()?.len()))
    };
    let importing = client.dag_import(&args.files, options, |done| progress.bytes(done));
    let mut lines = progress.while_counting(importing, counting).await?;
    drop(progress);

    let mut roots = Vec::new();
    let mut totals = ImportStats {
        block_count: 0,
        block_bytes_count: 0,
    };
    while let Some(ImportEvent { root, stats }) = lines.next().await? {
        roots.extend(root);
        totals = stats.unwrap_or(totals);
    }
    node.close().await;

    let root = |ImportRoot { cid, pin_error_msg }| {
        let error = Some(pin_error_msg).filter(|text| !text.is_empty());
        ImportedRoot {
            cid: cid.cid,
            pinned: error.is_none(),
            error,
        }
    };
    let roots = roots.into_iter().map(root).collect();
    let output = ImportOutput {
        roots,
        blocks: totals.block_count,
        bytes: totals.block_bytes_count,
    };
    if !args.silent {
        context.show(&output, || output.text(args.stats))?;
    }

    match output
        .roots
        .iter()
        .find_map(|root| Some((&root.cid, root.error.as_ref()?)))
    {
        None => Ok(()),
        Some((cid, error)) => Err(Failure::new(format!("pinning root {cid} failed: {error}"))),
    }
}

impl ImportOutput {
    fn text(&self, stats: bool) -> String {
        let pinned = self.roots.iter().filter(|root| root.pinned);
        let mut lines: Vec<String> = pinned
            .map(|root| format!("Pinned root\t{}\tsuccess", root.cid))
            .collect();
        if stats {
            lines.push(format!(
                "Imported {} blocks ({} bytes)",
                self.blocks, self.bytes
            ));
        }
        lines.join("\n")
    }
}
