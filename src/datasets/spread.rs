//! Versions whose content the cluster keeps or will spread. The pushing member does not fetch it.

use ipfs_kit_base::{Cid, dag::parts};
use ipfs_kit_cluster::Pool;
use ipfs_kit_member::{Cluster, catalog::Entry};

use super::{
    Registry, Result,
    rows::{Item, Row},
};

/// Smaller content is fetched without asking the leader.
const SMALL_BYTES: u64 = 2 << 20;

impl Registry {
    /// Whether a version should have `root` as a part, so that this node need not fetch it. Content
    /// that is new to the cluster qualifies only with `wait`, since only a waiting push learns
    /// whether it can be found.
    pub(super) async fn is_for_parts(
        &self,
        cluster: &Cluster,
        root: Cid,
        bytes: u64,
        pool: Option<Pool>,
        wait: bool,
    ) -> Result<bool> {
        if bytes <= SMALL_BYTES {
            return Ok(false);
        }
        let Some(limits) = Box::pin(cluster.part_limits(pool.unwrap_or_default())).await? else {
            return Ok(false);
        };

        let status = Box::pin(cluster.pin_status(root)).await?;
        let is_kept =
            status.is_some_and(|status| status.complete() > 0 || status.is_being_copied());
        let will_be_spread = limits.can_share && limits.whole_pin() < bytes && bytes <= limits.room;
        Ok(is_kept || (wait && will_be_spread))
    }

    /// Marks a spread version as held if this node, which has left its cluster, holds its top
    /// block. No member has all of such a version, so these nodes bring it to the next cluster,
    /// where it is complete again once the other members have followed.
    pub(super) async fn keep_if_spread(&self, row: &mut Row) -> Result<bool> {
        let Item::Version(version) = &mut row.item else {
            return Ok(false);
        };
        for root in parts::block_roots(&version.id) {
            if self.content.repo().blocks().has(&root).await?
                && !self.content.holds_on(root).await?.is_empty()
            {
                version.is_held = true;
            }
        }
        Ok(version.is_held)
    }

    /// Adds the lease of a new version with its content as a part, so that the content is held from
    /// now on.
    pub(super) async fn hold_in_parts(
        &self,
        cluster: &Cluster,
        lease: Entry,
        pool: Option<Pool>,
    ) -> Result<()> {
        let parts = Box::pin(self.content.cut(lease.cid, SMALL_BYTES)).await?;
        Ok(Box::pin(cluster.hold_spread(lease, pool, parts)).await?)
    }
}
