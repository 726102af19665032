//! Tells members whether outsiders may learn of a root (ADR 68).

use ipfs_kit_base::{Cid, Kind, spawn_blocking};
use ipfs_kit_cluster::{
    model::{ClusterError, refused, storage},
    raft::State,
    state::{
        StateError,
        catalog::{Entry, Owner},
    },
};
use ipfs_kit_net::Publicity;
use ipfs_kit_store::pins::JOB_RESULT_PREFIX;

use super::PinTracker;

/// The most roots in one request.
const MAX_ROOTS: usize = 1_024;
/// The most holds of one root that are read.
const MAX_HOLDS: usize = 64;

impl PinTracker {
    /// The publicity of each root.
    pub async fn publicity(&self, roots: Vec<Cid>) -> Result<Vec<Publicity>, ClusterError> {
        if roots.len() > MAX_ROOTS {
            let why = format!("a request can name at most {MAX_ROOTS} roots");
            return Err(refused(Kind::Invalid, why));
        }

        let state = self.raft.state().clone();
        let read = move || roots.iter().map(|root| of_root(&state, root)).collect();
        let publicities: Result<_, _> = spawn_blocking(read)
            .await
            .map_err(|_| ClusterError::Stopped)?;
        publicities.map_err(storage)
    }
}

/// A part is as public as the pins that it belongs to.
fn of_root(state: &State, root: &Cid) -> Result<Publicity, StateError> {
    let root = super::parts::held_version(state, *root)?;
    let mut publicity = Publicity::Unknown;

    for pinned in state.catalog().pins_with(&root)?.into_iter().chain([root]) {
        let entries = state.catalog().keeping_jobs_last(&pinned, MAX_HOLDS)?;
        publicity = entries.iter().map(of_entry).fold(publicity, Ord::max);

        // A record without entries is a user's plain pin, or else the result of a task.
        if entries.is_empty() && !state.records_of(&pinned)?.is_empty() {
            return Ok(Publicity::Published);
        }
        let records = state.pins_of(&pinned, MAX_HOLDS)?;
        if records.iter().any(|(_, record)| record.task.is_some()) {
            publicity = publicity.max(Publicity::Withheld);
        }
    }
    Ok(publicity)
}

fn of_entry(entry: &Entry) -> Publicity {
    let name = entry.name.as_deref().unwrap_or_default();
    match Owner::parse(&entry.id.owner) {
        Owner::Versions(_) | Owner::Checkpoint { .. } => Publicity::Withheld,
        // The input of a job may be public content that the cluster has yet to fetch.
        Owner::Job(_) | Owner::PartOf(_) => Publicity::Unknown,
        _ if entry.is_of_backup() => Publicity::Unknown,
        _ if entry.is_upload() => Publicity::Uploading,
        _ if name.starts_with(JOB_RESULT_PREFIX) => Publicity::Withheld,
        Owner::User | Owner::Named(_) | Owner::Followed | Owner::Requests(_) => {
            Publicity::Published
        }
    }
}
