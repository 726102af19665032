//! Checks and plans a job, and matches its globs, without blocking a runtime thread.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt};

use ipfs_kit_base::{dag::read::DirEntry, heavy};

use super::{Error, Job, spec::Plan, to_json};

/// The cost of planning a byte of a job, relative to decoding it. Compiling globs is slow.
const PLANNING_COST_FACTOR: usize = 64;

impl Job {
    /// Validates the job as far as is possible without a node.
    pub async fn check(&self) -> Result<(), Error> {
        self.draft()?;
        self.plan().await.map(drop)
    }

    /// The checked stages of the job.
    pub(super) async fn plan(&self) -> Result<Vec<Plan>, Error> {
        heavy::step(to_json(self).len() * PLANNING_COST_FACTOR).await;
        self.plan_blocking()
    }
}

impl Plan {
    /// The files that match the stage's globs, or all if it has none.
    pub(super) async fn select(&self, files: Vec<DirEntry>) -> Vec<DirEntry> {
        let Some(glob) = &self.glob else {
            return files;
        };

        let pattern_bytes = self.patterns.iter().map(String::len).sum();
        let mut selected = Vec::new();
        for file in files {
            // At worst, each byte of the path is compared with each byte of the patterns.
            heavy::step(file.name.len().saturating_mul(pattern_bytes)).await;
            if glob.is_match(OsStr::from_bytes(&file.name)) {
                selected.push(file);
            }
        }
        selected
    }
}
