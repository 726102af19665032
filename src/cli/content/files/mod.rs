//! `files`: reads and changes the files tree (MFS).

mod change;
mod read;
mod write;

use clap::{Args, Subcommand};

use ipfs_kit_client::FilesStyle;

pub(in crate::cli) use read::mode_letters;

use crate::cli::{Context, Failure};

/// Reads and changes the files tree (MFS), a mutable directory whose content garbage collection
/// keeps.
#[derive(Args, Debug)]
#[command(
    after_help = "Changes are atomic, and durable when the command returns. With --flush=false, a \
change becomes durable with `files flush` or the next change without that option; at most 256 \
changes can be pending.

Examples:
  ipfs-kit files mkdir -p /photos/2026
  ipfs-kit files cp /ipfs/CID /photos/2026/    content by its CID
  ipfs-kit files write --create /notes.txt < notes.txt
  ipfs-kit files ls -l /
  ipfs-kit files stat --hash /                 the CID of the whole tree"
)]
pub(crate) struct FilesArgs {
    #[command(subcommand)]
    command: FilesCommand,
    /// Whether the change is durable when the command returns
    #[arg(
        short, long, global = true, default_value_t = true, action = clap::ArgAction::Set,
        num_args = 0..=1, default_missing_value = "true", require_equals = true,
        value_name = "true|false", display_order = 800
    )]
    flush: bool,
}

#[derive(Subcommand, Debug)]
enum FilesCommand {
    /// Copy files and directories
    Cp(change::CpArgs),
    /// Move files and directories
    Mv(change::MvArgs),
    /// Create a directory
    Mkdir(change::MkdirArgs),
    /// Remove files and directories
    Rm(change::RmArgs),
    /// List a directory
    Ls(read::LsArgs),
    /// Show the CID, size and type of a file or directory
    Stat(read::StatArgs),
    /// Write a file's bytes to standard output
    Read(read::ReadArgs),
    /// Write into a file
    Write(write::WriteArgs),
    /// Make all changes durable
    Flush(change::FlushArgs),
    /// Change the CID version or hash function of a directory
    Chcid(change::ChcidArgs),
    /// Set permission bits
    Chmod(change::ChmodArgs),
    /// Set the modification time
    Touch(change::TouchArgs),
    /// Make another directory the root
    Chroot(change::ChrootArgs),
}

/// Options for the CIDs of new nodes.
#[derive(Args, Debug)]
struct Style {
    /// CID version
    #[arg(long, alias = "cid-ver")]
    #[arg(value_parser = clap::value_parser!(u8).range(0..=1), value_name = "0|1")]
    cid_version: Option<u8>,
    /// Hash function; any but sha2-256 implies CID version 1
    #[arg(long, value_name = "NAME")]
    hash: Option<String>,
}

impl From<Style> for FilesStyle {
    fn from(style: Style) -> Self {
        FilesStyle {
            cid_version: style.cid_version,
            hash: style.hash,
        }
    }
}

/// Reads permission bits in octal notation.
fn octal(text: &str) -> Result<u32, String> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode <= 0o7777)
        .ok_or_else(|| "expected an octal mode such as 0644".into())
}

pub(crate) async fn run(args: FilesArgs, context: &Context) -> Result<(), Failure> {
    let flush = args.flush;
    match args.command {
        FilesCommand::Cp(args) => change::cp(args, flush, context).await,
        FilesCommand::Mv(args) => change::mv(args, flush, context).await,
        FilesCommand::Mkdir(args) => change::mkdir(args, flush, context).await,
        FilesCommand::Rm(args) => change::rm(args, flush, context).await,
        FilesCommand::Ls(args) => read::ls(args, context).await,
        FilesCommand::Stat(args) => read::stat(args, context).await,
        FilesCommand::Read(args) => read::read(args, context).await,
        FilesCommand::Write(args) => write::write(args, flush, context).await,
        FilesCommand::Flush(args) => change::flush(args, context).await,
        FilesCommand::Chcid(args) => change::chcid(args, flush, context).await,
        FilesCommand::Chmod(args) => change::chmod(args, flush, context).await,
        FilesCommand::Touch(args) => change::touch(args, flush, context).await,
        FilesCommand::Chroot(args) => change::chroot(args, context).await,
    }
}
