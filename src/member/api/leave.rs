//! Ends this node's own membership, if need be without a master.

use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use ipfs_kit_base::{HasKind, Kind, Role};
use ipfs_kit_cluster::{
    ClusterError,
    link::REQUEST_TIMEOUT,
    local::{member_file, privacy_marks},
    membership::manage::{check_copies_elsewhere, check_other_master, is_only_master, leave},
    model::{ClusterId, refused, storage},
};
use ipfs_kit_store::{Repo, pins::OwnerKind};

use crate::Cluster;

/// Why a master cannot leave on its own: if it came back without its log, under the node id that
/// the others still have, it could vote twice.
const MASTER_NEEDS_LEADER: &str = "a master can leave only with its daemon running and a leader \
    available, so start its daemon and try again; \
    if the other masters are permanently lost, stop it and run \
    `ipfs-kit cluster recover --confirm` first";

/// The end of this node's membership.
pub struct Departure {
    pub cluster: ClusterId,
    /// Whether the cluster's log may still list this node.
    pub is_unconfirmed: bool,
}

impl Cluster {
    /// Ends this node's own membership; its copies become its own pins. With `force`, a worker
    /// needs no leader.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] without `force` for the only master, with which the cluster ends,
    /// and for a member with the only copy of a pin; [`ClusterError::NoLeader`].
    pub async fn leave(&self, force: bool) -> Result<ClusterId, ClusterError> {
        Ok(self.depart(force).await?.cluster)
    }

    /// As [`Cluster::leave`], and tells whether a master has confirmed it.
    pub async fn depart(&self, force: bool) -> Result<Departure, ClusterError> {
        let cluster = self.clone();
        let (done, result) = oneshot::channel();
        // Once the membership has ended in the log it must end here too, even if the caller's
        // future is dropped.
        self.inner.parts.tasks.spawn("leave", async move {
            let _ = done.send(cluster.leave_now(force).await);
        });
        result.await.map_err(|_| ClusterError::Stopped)?
    }

    async fn leave_now(&self, force: bool) -> Result<Departure, ClusterError> {
        let services = self.services()?;
        let link = services.link.clone();
        if !force && let Some(node) = link.node {
            if let Some(side) = &link.master {
                check_other_master(side, node)?;
            }
            check_copies_elsewhere(&link, node).await?;
        }
        let ends_cluster = match &link.master {
            Some(side) => force && is_only_master(side, link.node)?,
            None => false,
        };

        services.leaving.store(true, Ordering::Relaxed);
        let mut is_unconfirmed = false;
        if force && link.role == Role::Worker {
            is_unconfirmed = !matches!(
                tokio::time::timeout(REQUEST_TIMEOUT, leave(&link)).await,
                Ok(Ok(()))
            );
        } else if !ends_cluster && let Err(error) = leave(&link).await {
            services.leaving.store(false, Ordering::Relaxed);
            return Err(match error.kind() {
                Kind::Offline if force => {
                    refused(Kind::Offline, format!("{error}; {MASTER_NEEDS_LEADER}"))
                }
                _ => error,
            });
        }

        self.inner.has_left.store(true, Ordering::Relaxed);
        self.end(&link).await;
        Ok(Departure {
            cluster: link.cluster,
            is_unconfirmed,
        })
    }

    /// Ends the membership in the repo of a node without a network.
    pub async fn leave_offline(repo: &Repo) -> Result<Departure, ClusterError> {
        let file = member_file::load(repo.dir())?.ok_or(ClusterError::NotMember)?;
        if file.role == Role::Master {
            return Err(refused(Kind::Conflict, MASTER_NEEDS_LEADER));
        }

        pin_copies(repo).await?;
        privacy_marks::save_cluster(repo.dir())?;
        member_file::remove(repo.dir())?;
        Ok(Departure {
            cluster: file.cluster,
            is_unconfirmed: file.node.is_some(),
        })
    }

    /// Turns the replicas of any cluster other than `next` into local pins, because the leader of
    /// `next` would have them dropped. Such replicas are left behind when a certificate has
    /// expired, or the files of a membership were deleted by hand.
    pub(crate) async fn pin_foreign_copies(
        &self,
        next: Option<ClusterId>,
    ) -> Result<(), ClusterError> {
        let repo = &self.inner.parts.repo;
        let is_same_cluster =
            member_file::load(repo.dir())?.is_some_and(|file| Some(file.cluster) == next);
        if is_same_cluster
            || repo
                .pins()
                .holds_after(Some(OwnerKind::ClusterCopy), None, 1)
                .map_err(storage)?
                .is_empty()
        {
            return Ok(());
        }

        warn!(
            "keeping the replicas of this node's earlier membership as local pins named `cluster`"
        );
        pin_copies(repo).await
    }
}

/// Turns the cluster's replicas and task results into local pins.
async fn pin_copies(repo: &Repo) -> Result<(), ClusterError> {
    for kind in [OwnerKind::ClusterCopy, OwnerKind::TaskResult] {
        repo.pins().pin_holds(kind).await.map_err(storage)?;
    }
    Ok(())
}
