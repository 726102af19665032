//! The runner's copies of the cluster's pins.

use futures::future::ready;

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::{
    BoxFuture, ClusterError,
    model::{storage, store_usage::StoreUsage},
};
use ipfs_kit_ipfs::content::{Content, ContentError, CopyFailure, PinProgress};
use ipfs_kit_store::pins::Owner;

use super::TaskRunner;

impl TaskRunner {
    /// Makes this member's copy of a cluster pin.
    pub(super) async fn copy(
        &self,
        owner: Owner,
        root: Cid,
        quota: BoxFuture<'static, u64>,
    ) -> Result<(), CopyFailure> {
        let pins = self.content.repo().pins();
        let mut damage = self.content.repo().blocks().watch_damage();
        let _until_stored = self
            .copier
            .fetch(root, quota, &PinProgress::default())
            .await?;

        pins.hold_for(&owner, &root)
            .await
            .map_err(ContentError::from)?;
        pins.unlist_copy(root).map_err(ContentError::from)?;
        self.content.announce_copy(root).await;

        // The audit after a block is lost skips copies in progress, so fetch again if damage was
        // found meanwhile.
        while damage.borrow_and_update().has_changed() {
            let _hold = Box::pin(
                self.copier
                    .fetch(root, ready(u64::MAX), &PinProgress::default()),
            )
            .await?;
        }
        Ok(())
    }
}

pub(super) async fn store_usage(content: Content) -> Result<StoreUsage, ClusterError> {
    let bytes = content.class_bytes().await.map_err(storage)?;
    Ok(StoreUsage {
        held: bytes.held,
        forgotten: bytes.forgotten,
        user: bytes.user,
        spare: bytes.spare,
        overhead: bytes.overhead,
    })
}

/// The owners that start with `prefix`, each with the CID that it holds.
pub(super) async fn copies(content: &Content, prefix: String) -> Vec<(String, Cid)> {
    let pins = content.repo().pins().clone();
    match ipfs_kit_base::spawn_blocking(move || pins.holds(&prefix)).await {
        Ok(Ok(holds)) => holds,
        Ok(Err(error)) => {
            warn!(%error, "failed to list this node's copies of cluster pins");
            Vec::new()
        }
        // The node is stopping.
        Err(_) => Vec::new(),
    }
}
