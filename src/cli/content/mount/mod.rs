//! `mount`: shows content as a read-only folder, by FUSE (ADR 56).
//!
//! `session` mounts and unmounts, `filesystem` answers the kernel from `inodes`, `listing`, `reader`
//! and `small_files`, and `remote` calls the API. Invariant: a read returns all of its bytes or an
//! error, since the kernel takes a short one for the end of the file.

#[cfg(target_os = "linux")]
mod filesystem;
#[cfg(target_os = "linux")]
mod inodes;
#[cfg(target_os = "linux")]
mod listing;
#[cfg(target_os = "linux")]
mod names_reply;
#[cfg(target_os = "linux")]
mod reader;
#[cfg(target_os = "linux")]
mod remote;
#[cfg(target_os = "linux")]
mod session;
#[cfg(target_os = "linux")]
mod small_files;

use std::path::PathBuf;

use clap::Args;
#[cfg(target_os = "linux")]
pub(crate) use session::run;

/// The warnings that commands show. fuser warns of every optional call that a file system lacks,
/// and of its reply to a listing, which `filesystem` has sent before it.
pub(crate) const LOG_FILTER: &str = "warn,fuser=error,fuser::reply=off";

/// Runs until Ctrl-C, or until the folder is unmounted.
#[derive(Args, Debug)]
#[command(
    after_help = "The reference is resolved once. Data is fetched as it is read; data that does \
not arrive within --timeout (60 s) is an I/O error. It needs Linux and a daemon, here or at \
--api-url.

Examples:
  ipfs-kit mount dataset:pets@1 pets
  ipfs-kit mount CID2 data --timeout 10s"
)]
pub(crate) struct MountArgs {
    /// A CID, /ipns/NAME, dataset:NAME@VERSION or model:NAME@VERSION, or a path below one
    #[arg(value_name = "CID[/PATH]")]
    reference: String,
    /// A new or empty folder
    dir: PathBuf,
    /// Let all users of this machine read the files, such as those of containers and services
    #[arg(long)]
    #[cfg_attr(not(target_os = "linux"), allow(dead_code))]
    allow_other: bool,
}

#[cfg(not(target_os = "linux"))]
pub async fn run(
    args: MountArgs,
    _context: &crate::cli::Context,
) -> Result<(), crate::cli::Failure> {
    Err(crate::cli::Failure::new(format!(
        "`mount` needs Linux; write {} to {} with `get`, `dataset pull` or `model pull`",
        args.reference,
        args.dir.display()
    )))
}
