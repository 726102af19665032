//! `mount`: shows content as a read-only folder, by FUSE (ADR 56).
//!
//! `session` mounts and unmounts, `filesystem` answers the kernel from `inodes` and `reader`, and
//! `remote` calls the API. Invariant: a read returns all of its bytes or an error, since the kernel
//! takes a short one for the end of the file.

#[cfg(target_os = "linux")]
mod filesystem;
#[cfg(target_os = "linux")]
mod inodes;
#[cfg(target_os = "linux")]
mod reader;
#[cfg(target_os = "linux")]
mod remote;
#[cfg(target_os = "linux")]
mod session;

use std::path::PathBuf;

use clap::Args;
#[cfg(target_os = "linux")]
pub use session::run;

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
pub struct MountArgs {
    /// A CID, a path, /ipns/NAME, dataset:NAME@VERSION or model:NAME@VERSION
    reference: String,
    /// A new or empty folder
    dir: PathBuf,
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
