//! `daemon --throw-away`: a demo's daemon, which ends with its parent process and removes its repo.

use std::path::{Path, PathBuf};

use rustix::process::{Pid, getppid};

use ipfs_kit_base::platform;

use crate::cli::Failure;

/// Prefix of a demo's folder; no other folder is ever removed.
const DEMO_PREFIX: &str = "ipfs-kit-demo-";

/// A daemon that ends with its parent process.
pub(super) struct ThrowAway {
    parent: Pid,
}

impl ThrowAway {
    /// Asks for SIGTERM when the parent process dies. `parent` must be its ID, and `repo` the
    /// daemon's repo.
    pub(super) fn follow(parent: u32, repo: &Path) -> Result<Self, Failure> {
        platform::terminate_with_parent()
            .map_err(|e| Failure::new(format!("failed to watch the parent process: {e}")))?;

        let parent = i32::try_from(parent).ok().and_then(Pid::from_raw);
        // No signal arrives if the parent died before the request above.
        match parent {
            Some(parent) if getppid() == Some(parent) => Ok(ThrowAway { parent }),
            _ => {
                // The folder is empty if this daemon was the first; otherwise another daemon
                // removes it.
                if let Some(folder) = demo_folder(repo) {
                    let _ = std::fs::remove_dir(folder);
                }
                Err(Failure::new("the parent process has ended"))
            }
        }
    }

    /// After the daemon has stopped: when the parent is dead, removes the repo and the demo's
    /// folder around it.
    pub(super) fn clean_up(&self, repo: &Path) {
        if getppid() == Some(self.parent) {
            return;
        }
        let Some(folder) = demo_folder(repo) else {
            return;
        };

        // Other daemons may still write into the folder; the last one to end removes it.
        let _ = std::fs::remove_dir_all(repo);
        let _ = std::fs::remove_dir_all(folder);
    }
}

fn demo_folder(repo: &Path) -> Option<PathBuf> {
    let folder = repo.parent()?;
    folder
        .file_name()?
        .to_str()?
        .starts_with(DEMO_PREFIX)
        .then(|| folder.to_owned())
}
