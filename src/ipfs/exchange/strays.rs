//! Lists the fetched blocks of a member that no listed root leads to. They would count as the
//! user's, and never be reclaimed. Start with [`Strays`].

use std::{num::NonZeroUsize, sync::OnceLock};

use lru::LruCache;
use parking_lot::Mutex;

use ipfs_kit_base::{Cid, LinkedBlock, dag::outline::Fingerprint};
use ipfs_kit_store::{
    Blocks, StoreError,
    pins::{Pins, SpareReason},
};

const MAX_EXPECTED: NonZeroUsize = NonZeroUsize::new(65_536).expect("it is not 0");

/// A reader lists the root of what it fetches. That does not cover a block whose reader has left
/// while it was being stored, nor one whose parent did not fit or was removed.
pub(crate) struct Strays {
    /// The blocks that are strays once they are stored.
    expected: Mutex<LruCache<Fingerprint, ()>>,
    pins: OnceLock<Pins>,
}

/// A received block, without its bytes.
pub(crate) struct Arrival {
    cid: Cid,
    children: Vec<Fingerprint>,
}

impl Arrival {
    pub(crate) fn of(new: &LinkedBlock) -> Self {
        Arrival {
            cid: *new.block.cid(),
            children: new.links.iter().map(Fingerprint::of).collect(),
        }
    }
}

impl Strays {
    pub(super) fn new() -> Self {
        Strays {
            expected: Mutex::new(LruCache::sparse(MAX_EXPECTED)),
            pins: OnceLock::new(),
        }
    }

    pub(crate) fn list_in(&self, pins: &Pins) {
        self.pins.get_or_init(|| pins.clone());
    }

    /// Notes that nothing will lead to this block if it arrives.
    pub(crate) fn expect(&self, cid: &Cid) {
        self.expected.lock().put(Fingerprint::of(cid), ());
    }

    /// Notes how the put of these blocks has ended. Call it before readers get them, and follow
    /// their links.
    pub(crate) async fn note_put(
        &self,
        blocks: &Blocks,
        arrivals: &[Arrival],
        has_succeeded: bool,
    ) {
        for Arrival { cid, children } in arrivals {
            if children.is_empty() {
                continue;
            }

            // A put also succeeds for a block that only passes through.
            let is_stored = blocks.has(cid).await.unwrap_or(false);
            let mut expected = self.expected.lock();
            for child in children {
                if is_stored {
                    expected.pop(child);
                } else if !has_succeeded {
                    expected.put(*child, ());
                }
            }
        }
    }

    /// Lists the strays among delivered blocks as spare.
    pub(crate) async fn list(
        &self,
        blocks: &Blocks,
        arrivals: &[Arrival],
        is_from_member: bool,
    ) -> Result<(), StoreError> {
        let Some(pins) = self.pins.get() else {
            return Ok(());
        };

        let mut has_listed = false;
        for Arrival { cid, children } in arrivals {
            let key = Fingerprint::of(cid);
            let is_expected = self.expected.lock().contains(&key);

            // A branch from outside may link to the user's unlisted content.
            let may_be_spare = is_from_member || children.is_empty();
            if is_expected && may_be_spare && blocks.has(cid).await? {
                self.expected.lock().pop(&key);
                pins.list_spare(*cid, SpareReason::Cached).await?;
                has_listed = true;
            }
        }

        if has_listed {
            pins.save_lists().await?;
        }
        Ok(())
    }
}
