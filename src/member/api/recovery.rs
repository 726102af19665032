//! Backups, recovery from the loss of the majority, and finding a restored master.

use std::{path::Path, time::Duration};

use ipfs_kit_base::{Multiaddr, Role, backoff::Backoff, random, retry};
use ipfs_kit_cluster::{
    link::{Link, connections},
    local::member_file,
    membership::{
        meeting::{self, look_for_leader},
        recovery::{Recovery, backup, recover_timed, restore},
    },
    model::{ClusterError, ClusterKey, Token},
    raft::Timing,
};
use ipfs_kit_store::Repo;

use crate::Cluster;

/// The intervals at which a member without a leader tries its join addresses. The first are short,
/// because all masters may have new addresses after a restart.
const SEARCH_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(375),
    max: Duration::from_secs(3),
};

impl Cluster {
    /// Makes the master whose repo this is the only one of its cluster, after the majority of the
    /// masters was lost for good. Changes that only the lost masters had are gone. No node may have
    /// the repo open.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`]; [`ClusterError::Refused`] for the repo of another role; errors
    /// of the disk.
    pub async fn recover(repo: &Repo) -> Result<Recovery, ClusterError> {
        recover_timed(repo, None).await
    }

    /// As [`Cluster::recover`], with other timers for this master and all that join it.
    ///
    /// # Errors
    /// As [`Cluster::recover`].
    pub async fn recover_with(repo: &Repo, timing: Timing) -> Result<Recovery, ClusterError> {
        recover_timed(repo, Some(timing)).await
    }

    /// Writes the cluster's state and key into a new file, from which [`Cluster::restore`] makes a
    /// master. On masters only. The file has every change that was acknowledged before, and admits
    /// its holder as a master.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::NoLeader`]; errors of the disk.
    pub async fn backup(&self, to: &Path) -> Result<u64, ClusterError> {
        backup(&*self.link()?, to).await
    }

    /// Makes the node whose repo this is the only master of the cluster in a backup. No node may
    /// have the repo open. It never starts if the saved masters turn out to have a leader.
    ///
    /// # Errors
    /// [`ClusterError::AlreadyMember`]; [`ClusterError::Refused`] for a damaged backup; errors of
    /// the disk.
    pub async fn restore(repo: &Repo, backup: &Path) -> Result<Recovery, ClusterError> {
        restore(repo, backup, None).await
    }

    /// As [`Cluster::restore`], but with a new key and ID, so that the saved cluster is not
    /// affected if it still runs.
    ///
    /// # Errors
    /// As [`Cluster::restore`].
    pub async fn rehearse(repo: &Repo, backup: &Path) -> Result<Recovery, ClusterError> {
        let key = ClusterKey::from_seed(random::bytes());
        restore(repo, backup, Some(key)).await
    }

    /// Learns the current masters from a member at one of these addresses: after a recovery, all
    /// earlier masters may be gone. Does nothing on masters.
    ///
    /// # Errors
    /// The last error when no address leads to a member of this cluster.
    pub async fn meet(&self, addrs: Vec<Multiaddr>) -> Result<(), ClusterError> {
        let link = self.link()?;
        meeting::meet(&link, addrs).await
    }

    /// Asks the masters whether this node was removed, and if so waits for its membership to end.
    pub async fn was_removed(&self) -> bool {
        let Ok(link) = self.link() else { return true };
        connections::call_all_masters(&link).await;
        // A switch of roles begins with a removal too.
        if !link.removed.is_cancelled() || link.next_role().is_some() {
            return false;
        }

        link.tasks.stopped().await;
        if link.next_role().is_some() {
            // The node was readmitted, and rejoins by itself.
            return false;
        }

        drop(link);
        self.watch_role().wait_for(Option::is_none).await.is_ok()
    }

    /// As [`Cluster::join`], but a refusal is no error for a node that joins that cluster again by
    /// itself, or just has.
    pub async fn join_unless_returning(
        &self,
        addrs: Vec<Multiaddr>,
        token: &Token,
        role: Role,
    ) -> Result<(), ClusterError> {
        let refusal = match self.join(addrs, token, role).await {
            Err(error) if !retry::is_transient(&error) => error,
            joined => return joined,
        };

        // A running join saves the file before its membership begins.
        let _guard = self.inner.beginning.lock().await;
        let file = member_file::load(self.inner.parts.repo.dir())?
            .filter(|file| file.cluster == token.cluster || file.former.contains(&token.cluster));
        let is_returning =
            file.is_some_and(|file| file.next.is_some() || self.membership().is_some());
        if is_returning { Ok(()) } else { Err(refusal) }
    }

    /// Tries the join addresses whenever this member has no leader; they are the only way to find a
    /// restored master.
    pub async fn retry_addresses(self, addrs: Vec<Multiaddr>) {
        if addrs.is_empty() {
            return;
        }

        let mut rounds = 0u32;
        let mut dialled = meeting::Dialled::new();
        loop {
            rounds = rounds.saturating_add(1);
            tokio::time::sleep(SEARCH_BACKOFF.wait(rounds, 0.0)).await;

            let Ok(link) = self.link() else { continue };
            if link
                .leader()
                .is_some_and(|leader| leader == link.peer || link.net.peers().is_connected(&leader))
            {
                *link.foreign_master.lock() = None;
                continue;
            }

            tokio::select! {
                () = search(&link, &addrs, &mut dialled) => {}
                () = link.tasks.stopped() => {}
            }
        }
    }
}

/// Looks for the leader at these addresses, and notes another cluster that answers there.
async fn search(link: &Link, addrs: &[Multiaddr], dialled: &mut meeting::Dialled) {
    look_for_leader(link, addrs, dialled).await;

    let found = meeting::foreign_master(link, dialled).await;
    let is_new = std::mem::replace(&mut *link.foreign_master.lock(), found).is_none();
    if is_new && let Some(problem) = link.stranding() {
        error!("{problem}");
    }
}
