//! Ends the runner's programs before the node stops, and tells what depends on this node.

use futures::TryStreamExt;

use ipfs_kit_base::spawn_blocking;
use ipfs_kit_cluster::{
    ClusterError,
    model::{
        reports::{Dependents, DependentsQuery, MAX_DEPENDENT_ROOTS, RootUse},
        storage,
    },
};
use ipfs_kit_ipfs::names::Names;
use ipfs_kit_store::{
    Keys,
    pins::{Owner, OwnerKind},
};
use ipfs_kit_tasks::inputs;

use super::TaskRunner;

impl TaskRunner {
    /// Cancels the attempts that run without a cluster, and waits until no program runs.
    pub async fn stop_programs(&self) {
        self.stopping.cancel();
        self.running.ended().await;
    }

    /// Ends all attempts, and kills their programs without their grace.
    pub fn kill_programs(&self) {
        self.running.killed.cancel();
    }

    /// How many programs run.
    pub fn running_programs(&self) -> usize {
        self.running.tasks().len()
    }

    pub(super) async fn find_dependents(
        self,
        query: DependentsQuery,
    ) -> Result<Dependents, ClusterError> {
        let mut found = Dependents {
            programs: self.running.tasks(),
            ..Dependents::default()
        };

        let mut to_skip = query.skip;
        let mut pages = self.content.hold_pages();
        while found.roots.len() < MAX_DEPENDENT_ROOTS
            && let Some(page) = pages.try_next().await.map_err(storage)?
        {
            for hold in page {
                match use_of(&hold.owner).filter(|usage| usage.is_wanted_by(query)) {
                    Some(_) if to_skip > 0 => to_skip -= 1,
                    Some(usage) => found.roots.push((hold.root, usage)),
                    None => {}
                }
            }
        }
        found.roots.truncate(MAX_DEPENDENT_ROOTS);

        if query.with_disk {
            let repo = self.content.repo().clone();
            let reading = spawn_blocking(move || {
                let keys = Keys::of(repo.dir()).names().map_err(storage)?;
                let has_name = Names::is_own_published(&repo).map_err(storage)?;
                Ok::<_, ClusterError>((keys, has_name))
            });
            (found.keys, found.has_name) = reading.await.map_err(|_| ClusterError::Stopped)??;
        }
        Ok(found)
    }
}

/// `None` for the holds that the leader knows of, and for those that end with their work.
fn use_of(owner: &Owner) -> Option<RootUse> {
    match owner.kind {
        OwnerKind::Pin => Some(RootUse::Pin),
        OwnerKind::Files => Some(RootUse::Files),
        OwnerKind::TaskInput => inputs::parse_owner(owner).map(|(task, _)| RootUse::Input(task)),
        OwnerKind::Request | OwnerKind::Version | OwnerKind::Library | OwnerKind::Recovery => {
            Some(RootUse::Other)
        }
        OwnerKind::Attempt
        | OwnerKind::TaskResult
        | OwnerKind::LocalResult
        | OwnerKind::ClusterCopy
        | OwnerKind::Upload
        | OwnerKind::Operation => None,
    }
}
