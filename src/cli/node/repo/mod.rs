//! `repo`: commands for the whole repo.

mod export;
mod gc;
mod import;
mod imported_keys;
mod migrate;
mod stat;
mod totals;
mod verify;
mod version;

use clap::{Args, Subcommand};

use crate::cli::{Context, Failure};

/// Measures, checks, cleans, exports and imports the repo.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit repo stat --human
  ipfs-kit repo gc
  ipfs-kit repo verify
  ipfs-kit repo version
  ipfs-kit repo export backup
  ipfs-kit repo import --from-kubo ~/.ipfs --without-files")]
pub(crate) struct RepoArgs {
    #[command(subcommand)]
    command: RepoCommand,
}

#[derive(Subcommand, Debug)]
enum RepoCommand {
    /// Show the size of the repo and its limit
    Stat(stat::StatArgs),
    /// Collect garbage: remove all unreferenced blocks
    Gc(gc::GcArgs),
    /// Migrate the repo to the newest layout
    Migrate(migrate::MigrateArgs),
    /// Check the repo for damage
    Verify(verify::VerifyArgs),
    /// Show the version of the repo's layout
    Version(version::VersionArgs),
    /// Write the whole repo into a new folder
    Export(export::ExportArgs),
    /// Import the blocks, pins and files tree of another repo
    Import(import::ImportArgs),
}

/// The error for `--with-keys` when the daemon does not serve the local repo.
const REMOTE_KEYS_ERROR: &str = "private keys cannot be transferred through the API; run this \
 command on the repo's machine, and pass its folder with `--repo`";

pub(crate) async fn run(args: RepoArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        RepoCommand::Stat(args) => stat::run(args, context).await,
        RepoCommand::Gc(args) => gc::run(args, context).await,
        RepoCommand::Migrate(args) => migrate::run(args, context).await,
        RepoCommand::Verify(args) => verify::run(args, context).await,
        RepoCommand::Version(args) => version::run(args, context).await,
        RepoCommand::Export(args) => export::run(args, context).await,
        RepoCommand::Import(args) => import::run(args, context).await,
    }
}
