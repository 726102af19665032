//! `block`: reads, stores and removes single blocks.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::BlockOptions;
use ipfs_kit_server::http::model::BlockReply;

use super::pin::{check_paths, path_or_stdin};
use crate::cli::{Context, Failure, Need, json_help, output, reach, several::BigBlocks};

/// Reads, stores and removes single blocks.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit block stat CID
  echo hello | ipfs-kit block put")]
pub(crate) struct BlockArgs {
    #[command(subcommand)]
    pub command: BlockCommand,
}

/// The subcommands of `block`.
#[derive(Subcommand, Debug)]
pub(crate) enum BlockCommand {
    /// Write a block's bytes to standard output
    Get(GetArgs),
    /// Store bytes as blocks and print their CIDs
    Put(PutArgs),
    /// Show a block's size
    Stat(StatArgs),
    /// Remove blocks that are not pinned
    Rm(RmArgs),
}

/// Writes a block's bytes to standard output, regardless of --format; fetches the block if it is
/// missing.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit block get CID > block")]
pub(crate) struct GetArgs {
    /// A CID, or a path below one [default: read from standard input]
    #[arg(value_name = "CID[/PATH]")]
    pub path: Option<String>,
}

/// Stores bytes as blocks and prints their CIDs. Durable when it returns.
#[derive(Args, Debug)]
#[command(after_help = json_help::<PutOutput>("Examples:
  echo hello | ipfs-kit block put
  ipfs-kit block put --cid-codec dag-cbor --mhtype blake3 value.cbor"))]
pub(crate) struct PutArgs {
    /// Files, one for each block; - is standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub files: Vec<PathBuf>,
    /// Codec in the CID; the bytes are stored unchanged [default: raw]
    #[arg(long, value_name = "CODEC", conflicts_with = "cid_version")]
    pub cid_codec: Option<String>,
    /// Hash function [default: sha2-256]
    #[arg(long, value_name = "FUNCTION")]
    pub mhtype: Option<String>,
    /// CID version; 0 implies dag-pb [default: 1]
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=1), value_name = "0|1")]
    pub cid_version: Option<u8>,
    /// Pin the blocks recursively
    #[arg(long)]
    pub pin: bool,
    #[command(flatten)]
    pub big: BigBlocks,
}

/// Shows a block's size; fetches the block if it is missing.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Block>("Examples:
  ipfs-kit block stat CID"))]
pub(crate) struct StatArgs {
    /// A CID, or a path below one [default: read from standard input]
    #[arg(value_name = "CID[/PATH]")]
    pub path: Option<String>,
}

/// Removes blocks, except those that are pinned or below a pin.
#[derive(Args, Debug)]
#[command(after_help = json_help::<RmOutput>("Examples:
  ipfs-kit block rm CID OTHER
  ipfs-kit block rm --force CID     succeed even if it is not in the repo"))]
pub(crate) struct RmArgs {
    /// CIDs, or paths below them
    #[arg(value_name = "CID[/PATH]", required = true)]
    pub paths: Vec<String>,
    /// Ignore blocks that are not in the repo
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Serialize, JsonSchema)]
struct PutOutput {
    blocks: Vec<Block>,
}

#[derive(Serialize, JsonSchema)]
struct Block {
    /// CID of the block
    cid: String,
    /// Size of the block in bytes
    size: u64,
}

#[derive(Serialize, JsonSchema)]
struct RmOutput {
    /// CID of a block that was removed
    removed: Vec<String>,
    kept: Vec<KeptBlock>,
}

#[derive(Serialize, JsonSchema)]
struct KeptBlock {
    /// CID of a block that was not removed
    cid: String,
    /// Why the block was not removed
    error: String,
}

impl From<BlockReply> for Block {
    fn from(reply: BlockReply) -> Self {
        Block {
            cid: reply.key,
            size: reply.size,
        }
    }
}

pub(crate) async fn run(args: BlockArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        BlockCommand::Get(args) => get(args, context).await,
        BlockCommand::Put(args) => put(args, context).await,
        BlockCommand::Stat(args) => stat(args, context).await,
        BlockCommand::Rm(args) => remove(args, context).await,
    }
}

async fn get(args: GetArgs, context: &Context) -> Result<(), Failure> {
    let path = path_or_stdin(args.path)?;
    let node = reach::node(context, Need::Read).await?;
    output::write(&node.client().block_get(&path).await?)?;
    output::flush()?;
    node.close().await;
    Ok(())
}

async fn put(args: PutArgs, context: &Context) -> Result<(), Failure> {
    context.note_stdin(&args.files);
    let node = reach::node(context, Need::Write).await?;

    let PutArgs {
        files,
        cid_codec,
        mhtype,
        cid_version,
        pin,
        big,
    } = args;
    let options = BlockOptions {
        codec: cid_codec,
        hash: mhtype,
        version: cid_version,
        pin,
    };
    let client = big.apply(node.client().clone().with_timeout(context.timeout_or(None)));
    let blocks = client.block_put_files(&files, &options).await?;
    node.close().await;

    let output = PutOutput {
        blocks: blocks.into_iter().map(Block::from).collect(),
    };
    context.show(&output, || {
        output::lines(&output.blocks, |block| block.cid.clone())
    })
}

async fn stat(args: StatArgs, context: &Context) -> Result<(), Failure> {
    let path = path_or_stdin(args.path)?;
    let node = reach::node(context, Need::Read).await?;
    let block = Block::from(node.client().block_stat(&path).await?);
    node.close().await;

    context.show(&block, || {
        format!("Key: {}\nSize: {}", block.cid, block.size)
    })
}

async fn remove(args: RmArgs, context: &Context) -> Result<(), Failure> {
    check_paths(&args.paths)?;

    let node = reach::node(context, Need::Repo).await?;
    let results = node.client().block_rm(&args.paths, args.force).await?;
    node.close().await;

    let (removed, kept): (Vec<_>, Vec<_>) = results
        .into_iter()
        .partition(|result| result.error.is_empty());
    let output = RmOutput {
        removed: removed.into_iter().map(|result| result.hash).collect(),
        kept: kept
            .into_iter()
            .map(|result| KeptBlock {
                cid: result.hash,
                error: result.error,
            })
            .collect(),
    };
    context.show(&output, || {
        if context.common.quiet {
            return String::new();
        }
        output::lines(&output.removed, |cid| format!("removed {cid}"))
    })?;

    for KeptBlock { cid, error } in &output.kept {
        context.note(&format!("cannot remove {cid}: {error}"));
    }
    if output.kept.is_empty() {
        Ok(())
    } else {
        Err(Failure::new("some blocks not removed"))
    }
}
