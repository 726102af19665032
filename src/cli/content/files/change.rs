//! The commands that change the files tree, except `files write`.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::FilesAttributes;
use ipfs_kit_ipfs::content::mfs::CpOptions;

use super::{Style, octal};
use crate::cli::{Context, Failure, Need, json_help, reach};

#[derive(Serialize, JsonSchema)]
struct CopyOutput {
    /// Source path as it was given
    source: String,
    /// Destination path as it was given
    dest: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PathOutput {
    /// Path as it was given
    pub path: String,
}

#[derive(Serialize, JsonSchema)]
struct ChmodOutput {
    /// Path as it was given
    path: String,
    /// Permission bits in octal digits
    mode: String,
}

#[derive(Serialize, JsonSchema)]
struct RmOutput {
    /// Path as it was given
    removed: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct FlushOutput {
    /// CID of the file or directory at the path
    cid: String,
}

#[derive(Serialize, JsonSchema)]
struct ChrootOutput {
    /// CID of the old root
    old: String,
    /// CID of the new root
    new: String,
}

/// Copies content (`/ipfs/CID…`), or a file or directory of the tree.
#[derive(Args, Debug)]
#[command(after_help = json_help::<CopyOutput>("Missing blocks of content are fetched. Blocks that the node \
has take no more space.

Examples:
  ipfs-kit files cp /ipfs/CID /photos/        into a directory
  ipfs-kit files cp -p /a/b /backup/today/b   create missing parent directories"))]
pub(super) struct CpArgs {
    /// The source path
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Destination; if it ends with a slash, the directory to copy into
    #[arg(value_name = "DEST")]
    dest: String,
    /// Create missing parent directories of the destination
    #[arg(short, long)]
    parents: bool,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    /// Fetch blocks only when they are read, as Kubo does; the copy then depends on other nodes
    #[arg(long)]
    lazy: bool,
}

pub(super) async fn cp(args: CpArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Write).await?;
    let options = CpOptions {
        parents: args.parents,
        force: args.force,
        lazy: args.lazy,
        ..CpOptions::default()
    };
    // The reply arrives only when everything is fetched.
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    client
        .files_cp(&args.source, &args.dest, &options, flush)
        .await?;
    node.close().await;

    context.show(
        &CopyOutput {
            source: args.source,
            dest: args.dest,
        },
        String::new,
    )
}

/// Moves a file or directory: into DEST if that is an existing directory, else to DEST, replacing a
/// file.
#[derive(Args, Debug)]
#[command(after_help = json_help::<CopyOutput>("Examples:
  ipfs-kit files mv /drafts/letter /sent/letter
  ipfs-kit files mv /drafts/letter /sent/"))]
pub(super) struct MvArgs {
    /// The source path
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Destination
    #[arg(value_name = "DEST")]
    dest: String,
}

pub(super) async fn mv(args: MvArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    node.client()
        .files_mv(&args.source, &args.dest, flush)
        .await?;
    node.close().await;

    context.show(
        &CopyOutput {
            source: args.source,
            dest: args.dest,
        },
        String::new,
    )
}

/// Creates a directory.
#[derive(Args, Debug)]
#[command(after_help = json_help::<PathOutput>("Examples:
  ipfs-kit files mkdir /photos
  ipfs-kit files mkdir -p /photos/2026/june --cid-version 1"))]
pub(super) struct MkdirArgs {
    /// The directory
    #[arg(value_name = "PATH")]
    path: String,
    /// Create missing parent directories, and succeed if the directory exists
    #[arg(short, long)]
    parents: bool,
    #[command(flatten)]
    style: Style,
    /// Permission bits to record, in octal digits
    #[arg(long, value_parser = octal, value_name = "MODE")]
    mode: Option<u32>,
    /// Modification time to record, in seconds since 1970
    #[arg(long, allow_negative_numbers = true, value_name = "SECONDS")]
    mtime: Option<i64>,
    /// Nanoseconds of --mtime
    #[arg(long, default_value_t = 0, requires = "mtime")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..1_000_000_000))]
    mtime_nsecs: u32,
}

pub(super) async fn mkdir(args: MkdirArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    let mtime = args.mtime.map(|seconds| (seconds, args.mtime_nsecs));
    let attributes = FilesAttributes {
        mode: args.mode,
        mtime,
    };

    let node = reach::node(context, Need::Write).await?;
    node.client()
        .files_mkdir(
            &args.path,
            args.parents,
            &args.style.into(),
            &attributes,
            flush,
        )
        .await?;
    node.close().await;

    context.show(&PathOutput { path: args.path }, String::new)
}

/// Removes files and directories; durable when it returns.
#[derive(Args, Debug)]
#[command(after_help = json_help::<RmOutput>("When one path cannot be removed, the others still are.

Examples:
  ipfs-kit files rm /notes.txt
  ipfs-kit files rm -r /photos/2025 /photos/2024"))]
pub(super) struct RmArgs {
    /// Files and directories
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Remove directories with everything in them
    #[arg(short, long)]
    recursive: bool,
    /// Remove directories and unreadable entries too; ignore missing paths
    #[arg(long)]
    force: bool,
}

pub(super) async fn rm(args: RmArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    if !flush {
        return Err(Failure::new(
            "`--flush=false` cannot be used with `files rm`, which is always durable",
        ));
    }

    let node = reach::node(context, Need::Repo).await?;
    node.client()
        .files_rm(&args.paths, args.recursive, args.force)
        .await?;
    node.close().await;

    context.show(
        &RmOutput {
            removed: args.paths,
        },
        String::new,
    )
}

/// Makes all changes durable.
#[derive(Args, Debug)]
#[command(after_help = json_help::<FlushOutput>("Examples:
  ipfs-kit files flush"))]
pub(super) struct FlushArgs {
    /// The path whose CID is printed
    #[arg(default_value = "/", value_name = "PATH")]
    path: String,
}

pub(super) async fn flush(args: FlushArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let output = FlushOutput {
        cid: node.client().files_flush(&args.path).await?,
    };
    node.close().await;
    context.show(&output, || output.cid.clone())
}

/// Changes the CID version or hash function of a directory's own node, not of its entries.
#[derive(Args, Debug)]
#[command(after_help = json_help::<PathOutput>("Examples:
  ipfs-kit files chcid --cid-version 1 /photos"))]
pub(super) struct ChcidArgs {
    /// The directory
    #[arg(value_name = "PATH")]
    path: String,
    #[command(flatten)]
    style: Style,
}

pub(super) async fn chcid(args: ChcidArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    node.client()
        .files_chcid(&args.path, &args.style.into(), flush)
        .await?;
    node.close().await;

    context.show(&PathOutput { path: args.path }, String::new)
}

/// Records permission bits.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ChmodOutput>("Examples:
  ipfs-kit files chmod 0644 /notes.txt"))]
pub(super) struct ChmodArgs {
    /// Permission bits in octal digits; 0 removes them
    #[arg(value_parser = octal, value_name = "MODE")]
    mode: u32,
    /// The file or directory
    #[arg(value_name = "PATH")]
    path: String,
}

pub(super) async fn chmod(args: ChmodArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    node.client()
        .files_chmod(args.mode, &args.path, flush)
        .await?;
    node.close().await;

    context.show(
        &ChmodOutput {
            path: args.path,
            mode: format!("{:04o}", args.mode),
        },
        String::new,
    )
}

/// Records a modification time, the current one by default.
#[derive(Args, Debug)]
#[command(after_help = json_help::<PathOutput>("Examples:
  ipfs-kit files touch /notes.txt
  ipfs-kit files touch --mtime 1630937926 /notes.txt"))]
pub(super) struct TouchArgs {
    /// The file or directory
    #[arg(value_name = "PATH")]
    path: String,
    /// Seconds since 1970
    #[arg(long, allow_negative_numbers = true, value_name = "SECONDS")]
    mtime: Option<i64>,
    /// Nanoseconds of --mtime
    #[arg(long, default_value_t = 0, requires = "mtime")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..1_000_000_000))]
    mtime_nsecs: u32,
}

pub(super) async fn touch(args: TouchArgs, flush: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let mtime = args.mtime.map(|seconds| (seconds, args.mtime_nsecs));
    node.client().files_touch(&args.path, mtime, flush).await?;
    node.close().await;

    context.show(&PathOutput { path: args.path }, String::new)
}

/// Replaces the root of the tree by an empty directory or one in the repo. Garbage collection may
/// then remove content of the old root; pin that root first to keep it.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ChrootOutput>("Examples:
  ipfs-kit files chroot --confirm           start over with an empty tree
  ipfs-kit files chroot --confirm CID       restore an earlier root"))]
pub(super) struct ChrootArgs {
    /// The new root [default: an empty directory]
    #[arg(value_name = "CID")]
    cid: Option<String>,
    /// Confirm that the whole tree is replaced
    #[arg(long)]
    confirm: bool,
}

pub(super) async fn chroot(args: ChrootArgs, context: &Context) -> Result<(), Failure> {
    if !args.confirm {
        return Err(Failure::new(
            "this command replaces the whole files tree; pass `--confirm` to proceed",
        ));
    }

    let node = reach::node(context, Need::Write).await?;
    let old = node.client().files_chroot(args.cid.as_deref()).await?;
    let new = node.client().files_stat("/", false).await?.hash;
    node.close().await;

    let output = ChrootOutput { old, new };
    context.show(&output, || {
        format!("changed the root from {} to {}", output.old, output.new)
    })
}
