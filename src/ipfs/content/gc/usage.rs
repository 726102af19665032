//! Measures the [classes](BlockClass) of the stored blocks, by the marks of a collection that
//! removes nothing.

use ipfs_kit_store::{blocks::Collection, pins::BlockClass};

use super::{MarkWalk, check_caller, reclaim::Sweep, spare::SpareBlocks, wait_for};
use crate::content::{Content, ContentError};

/// The bytes of a store's segments. The three classes and the overhead add up to all of them.
#[derive(Clone, Copy, Debug)]
pub struct ClassBytes {
    pub held: u64,
    /// The part of `held` that only forgotten copies keep.
    pub forgotten: u64,
    pub user: u64,
    pub spare: u64,
    /// The heads of records, and removed blocks that compaction has yet to free.
    pub overhead: u64,
}

impl Content {
    /// Measures the store. Blocks in an archive count only with their stubs, as overhead.
    #[doc(hidden)]
    pub async fn class_bytes(&self) -> Result<ClassBytes, ContentError> {
        self.with_sweep(|sweep| sweep.measure()).await
    }
}

impl Sweep {
    fn measure(&self) -> Result<ClassBytes, ContentError> {
        let blocks = self.content.repo.blocks();
        let mut collection = blocks.collect()?;

        let walk = MarkWalk::lenient(&self.content, collection.marker(), self.runtime.clone());
        walk.mark_roots(&self.content, check_caller, |_, _| ())?;
        let with_owners = collection.marked_bytes();
        self.mark_class(&mut collection, BlockClass::Held)?;
        let held = collection.marked_bytes();

        self.mark_class(&mut collection, BlockClass::User)?;
        let below_spare_roots = self.below_spare_roots(&mut collection)?;
        self.mark_unlisted(&mut collection, &below_spare_roots)?;
        let not_spare = collection.marked_bytes();
        self.mark_class(&mut collection, BlockClass::Spare)?;
        let spare = collection.marked_bytes().saturating_sub(not_spare);

        // What no root reaches is the user's too.
        let all = collection.local_bytes();
        Ok(ClassBytes {
            held,
            forgotten: held.saturating_sub(with_owners),
            user: all.saturating_sub(held + spare),
            spare,
            overhead: blocks.stat().disk_bytes.saturating_sub(all),
        })
    }

    fn below_spare_roots(&self, collection: &mut Collection) -> Result<SpareBlocks, ContentError> {
        let walking = SpareBlocks::all(&self.content, collection.marker(), check_caller);
        wait_for(&self.runtime, walking)?
    }
}
