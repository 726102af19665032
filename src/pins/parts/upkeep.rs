//! The leader's maintenance of spread pins: drops whole copies that are no longer needed, and
//! updates parts whose roots have changed.

use std::time::Duration;

use ipfs_kit_base::{Cid, DutyCycle, time};
use ipfs_kit_cluster::{
    link::LOG_TIMEOUT,
    model::{ClusterError, storage},
    state::{Command, catalog::Change},
};

use super::survey::PartWalk;
use crate::{PinTracker, status::RootCopies};

const INTERVAL: Duration = Duration::from_millis(500);
/// The interval is at least this multiple of a round's duration.
const PAUSE_FACTOR: u32 = 4;
const ROOTS_PER_CHANGE: usize = 200;

impl PinTracker {
    /// Maintains the spread pins for as long as this master leads.
    pub async fn maintain_parts(&self) {
        let mut cycle = DutyCycle::new(PAUSE_FACTOR);
        loop {
            let started = time::now();
            if let Err(error) = Box::pin(self.maintain_parts_once()).await {
                debug!(%error, "failed to update spread pins; will retry");
            }
            self.raft
                .next_turn(INTERVAL.max(cycle.pause_after(started.elapsed())))
                .await;
        }
    }

    async fn maintain_parts_once(&self) -> Result<(), ClusterError> {
        let state = self.raft.state();
        let kept_whole = state.catalog().kept_whole().map_err(storage)?;

        let mut droppable = Vec::new();
        for root in kept_whole {
            let Some((_, newest)) = state.records_of(&root).map_err(storage)?.pop() else {
                continue;
            };
            if RootCopies::new(self)?.all_lack(root)? || self.are_parts_copied(root).await? {
                droppable.push((root, newest.index));
            }
            if droppable.len() == ROOTS_PER_CHANGE {
                break;
            }
        }

        // Every change of the catalog updates some outdated parts.
        let has_outdated_parts = state.catalog().has_outdated_parts().map_err(storage)?;
        if has_outdated_parts || !droppable.is_empty() {
            self.link
                .propose_one(
                    Command::Catalog(Box::new(Change::DropWhole(droppable))),
                    LOG_TIMEOUT,
                )
                .await?;
        }
        Ok(())
    }

    async fn are_parts_copied(&self, root: Cid) -> Result<bool, ClusterError> {
        let Some(spread) = self.raft.state().catalog().spread(&root).map_err(storage)? else {
            return Ok(false);
        };

        let mut walk = PartWalk::new(self, spread)?;
        while let Some(part) = walk.next().await? {
            if !part.has_all_copies() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
