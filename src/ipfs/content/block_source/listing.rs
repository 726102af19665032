//! Gives fetched content its [class](BlockClass): what the cluster sends is spare, and what a user
//! fetches from outside is the user's. Start with [`BlockSource::list_fetched`].

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use ipfs_kit_base::Cid;
use ipfs_kit_store::{
    StoreError,
    pins::{BlockClass, HoldGuard, Pins, SpareReason},
};

use super::BlockSource;
use crate::exchange::strays::Arrival;

/// Where a fetched block has come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Cluster,
    /// Another peer, or an unknown one.
    Outside,
}

/// What the clones of a source have listed.
pub(in crate::content) struct Listing {
    pins: Pins,
    is_for_cluster: bool,
    /// Whether the root is listed for all blocks that the source may fetch.
    is_done: AtomicBool,
    /// Keeps the root of a user's read from being reclaimed while the read adds blocks below it.
    read_root: OnceLock<HoldGuard>,
}

impl Listing {
    pub(in crate::content) fn new(pins: &Pins, is_for_cluster: bool) -> Self {
        Listing {
            pins: pins.clone(),
            is_for_cluster,
            is_done: AtomicBool::new(false),
            read_root: OnceLock::new(),
        }
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        if self.read_root.take().is_some() {
            self.pins.note_release();
        }
    }
}

impl BlockSource {
    /// Where a block has come from that was just received.
    pub(super) fn origin_of(&self, cid: &Cid) -> Origin {
        match (&self.member, &self.exchange) {
            (Some(_), Some(exchange)) if !exchange.is_from_outside(cid) => Origin::Cluster,
            _ => Origin::Outside,
        }
    }

    /// Lists the root of the cluster's work before its block `cid` is stored.
    pub(super) async fn list_ahead(&self, cid: &Cid) {
        if let Some(listing) = &self.listing
            && listing.is_for_cluster
            && *cid == self.root
            && let Err(error) = Box::pin(listing.pins.list_spare_ahead(self.root)).await
        {
            warn!(%error, "failed to record the root of fetched content");
        }
    }

    /// Lists a root above a block that was fetched into the store.
    pub(super) async fn list_fetched(&self, cid: &Cid, origin: Origin) {
        let Some(listing) = &self.listing else { return };
        if self.reader.is_some() || self.root == Cid::default() {
            return;
        }

        // Nothing need hold the root of the cluster's work, so a sweep may have taken it.
        let lacks_root =
            listing.is_for_cluster && self.blocks.has(&self.root).await.ok() == Some(false);
        if listing.is_done.load(Relaxed) && !lacks_root {
            return;
        }

        let writing = async {
            if lacks_root {
                return self.list_alone(&listing.pins, cid).await;
            }
            if !listing.is_for_cluster && origin == Origin::Cluster {
                return self.list_read(listing, cid).await;
            }

            if listing.is_done.swap(true, Relaxed) {
                Ok(())
            } else if listing.is_for_cluster {
                self.list_cached(&listing.pins, self.root).await
            } else {
                listing.pins.list_root(BlockClass::User, self.root).await
            }
        };
        if let Err(error) = Box::pin(writing).await {
            warn!(%error, "failed to record the root of fetched content");
        }
    }

    /// Does for a block that this source has put what the exchange does for those that it puts.
    pub(super) async fn list_strays(&self, arrival: Arrival, has_succeeded: bool, origin: Origin) {
        let (Some(_), Some(exchange)) = (&self.member, &self.exchange) else {
            return;
        };

        let strays = exchange.strays();
        let arrivals = [arrival];
        strays
            .note_put(&self.blocks, &arrivals, has_succeeded)
            .await;

        let listing = strays.list(&self.blocks, &arrivals, origin == Origin::Cluster);
        if let Err(error) = Box::pin(listing).await {
            warn!(%error, "failed to record the root of fetched content");
        }
    }

    async fn list_cached(&self, pins: &Pins, root: Cid) -> Result<(), StoreError> {
        pins.list_spare(root, SpareReason::Cached).await?;
        if pins.is_saved(BlockClass::Spare, &root)? {
            return Ok(());
        }

        // Otherwise a crash would leave the blocks below the root on the disk for good.
        let links = self.blocks.links(&root).await?;
        if links.is_some_and(|links| !links.is_empty()) {
            pins.save_lists().await?;
        }
        Ok(())
    }

    /// Lists a block that a user has read from the cluster. The source's root stands for it only if
    /// that is the cluster's too: it may be a folder of the user, such as the files tree.
    async fn list_read(&self, listing: &Listing, cid: &Cid) -> Result<(), StoreError> {
        let pins = &listing.pins;
        let has_root = self.blocks.has(&self.root).await?;
        if has_root && listing.read_root.get().is_some() {
            return Ok(());
        }

        if has_root && (*cid == self.root || pins.spare_reason(&self.root)?.is_some()) {
            listing.read_root.get_or_init(|| pins.under_way(&self.root));
            self.list_cached(pins, self.root).await
        } else {
            self.list_alone(pins, cid).await
        }
    }

    /// Lists a block as a root of its own, if it is stored.
    async fn list_alone(&self, pins: &Pins, cid: &Cid) -> Result<(), StoreError> {
        if self.blocks.has(cid).await? {
            pins.list_spare(*cid, SpareReason::Cached).await?;
        }
        Ok(())
    }
}
