//! [`SpareBlocks`]: the blocks below some spare roots, while a sweep decides which of them go.

use ipfs_kit_base::Cid;
use ipfs_kit_store::{
    StoreError,
    blocks::Marker,
    pins::{BlockClass, SpareReason},
};

use crate::content::{
    Content, ContentError,
    links::{LinkWalk, Repeats, StoredBlocks, is_invalid_block},
};

/// What a sweep does with a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Goes,
    /// Something keeps it that will also decide its class afterwards.
    Stays,
    /// Something keeps it for now. The blocks above it stay too, so that a later sweep finds it.
    Waits,
}

pub(super) struct SpareBlock {
    pub cid: Cid,
    /// Its size on this disk.
    bytes: u32,
    /// The position of the root from which it was reached.
    root: usize,
    /// The position of the block whose link was followed to it.
    parent: Option<usize>,
    /// Whether it links to a DAG that was marked before the walk.
    pub links_to_marked: bool,
    pub is_leaf: bool,
    pub fate: Fate,
}

/// Each block comes after its parent, and the blocks of a root are adjacent.
#[derive(Default)]
pub(super) struct SpareBlocks {
    pub blocks: Vec<SpareBlock>,
    /// The borrowed pins that the walk has ended at.
    pub borrowed: Vec<Cid>,
    /// The links to blocks that were not stored, each with the position of its parent.
    absent: Vec<(Cid, usize)>,
}

impl SpareBlocks {
    /// As [`SpareBlocks::below`], for all spare roots.
    pub(super) async fn all(
        content: &Content,
        marker: &Marker,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
    ) -> Result<SpareBlocks, ContentError> {
        let mut roots = Vec::new();
        let mut pages = content.repo.pins().roots(BlockClass::Spare);
        while let Some(page) = pages.next().await? {
            roots.extend(page.iter().map(|row| row.root));
        }
        SpareBlocks::below(content, marker, roots, check_cancelled).await
    }

    /// Walks the stored blocks below `roots`, down to the DAGs that are marked. A shared block
    /// counts for the first root that reaches it.
    pub(super) async fn below(
        content: &Content,
        marker: &Marker,
        roots: impl IntoIterator<Item = Cid>,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
    ) -> Result<SpareBlocks, ContentError> {
        let reader = StoredBlocks::new(content)
            .through_broken()
            .ignoring(is_invalid_block);
        let mut walk: LinkWalk<Option<usize>> = LinkWalk::new(Repeats::SkipQueued);
        let mut found = SpareBlocks::default();

        for (root, cid) in roots.into_iter().enumerate() {
            walk.add_root(cid, None);
            while let Some((cid, parent)) = walk.pop() {
                check_cancelled()?;
                if marker.keeps_all_below(&cid) {
                    found.end_at_marked(content, cid, parent)?;
                    continue;
                }

                let block = reader.read(cid).await?;
                let Some(size) = block.size else {
                    found.absent.extend(parent.map(|parent| (cid, parent)));
                    continue;
                };

                let is_archived = content.repo.blocks().is_archived(&cid);
                let position = Some(found.blocks.len());
                walk.follow_noted(block.links.iter().map(|link| (*link, position)))?;

                // An inline block takes no space.
                let can_go = cid.hash().code() != 0 && !marker.keeps(&cid);
                found.blocks.push(SpareBlock {
                    cid,
                    bytes: if is_archived { 0 } else { size },
                    root,
                    parent,
                    links_to_marked: false,
                    is_leaf: block.links.is_empty(),
                    fate: if can_go { Fate::Goes } else { Fate::Stays },
                });
            }
        }
        Ok(found)
    }

    fn end_at_marked(
        &mut self,
        content: &Content,
        cid: Cid,
        parent: Option<usize>,
    ) -> Result<(), ContentError> {
        let Some(parent) = parent else { return Ok(()) };
        self.blocks[parent].links_to_marked = true;

        // Such a pin lists nothing when it ends.
        if content.repo.pins().is_borrowed(&cid)? {
            self.blocks[parent].fate = Fate::Waits;
            self.borrowed.push(cid);
        }
        Ok(())
    }

    /// The blocks that are to be removed.
    pub(crate) fn going(&self) -> impl DoubleEndedIterator<Item = &SpareBlock> {
        self.blocks.iter().filter(|block| block.fate == Fate::Goes)
    }

    /// Gives another fate to those going blocks that are `chosen`. Returns whether there were any.
    pub(crate) fn change_fate(
        &mut self,
        fate: Fate,
        mut chosen: impl FnMut(&SpareBlock) -> bool,
    ) -> bool {
        let mut has_changed = false;
        for block in &mut self.blocks {
            if block.fate == Fate::Goes && chosen(block) {
                block.fate = fate;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Lets the blocks above the waiting ones wait too.
    pub(crate) fn keep_paths_to_waiting(&mut self) {
        for position in (0..self.blocks.len()).rev() {
            let block = &self.blocks[position];
            if let (Fate::Waits, Some(parent)) = (block.fate, block.parent) {
                self.blocks[parent].fate = Fate::Waits;
            }
        }
    }

    /// Keeps all but the last roots whose blocks have `goal_bytes` together. Returns whether that
    /// saves any block.
    pub(crate) fn keep_beyond(&mut self, goal_bytes: u64) -> bool {
        let mut freed = 0;
        let last_needed = self.going().rev().find(|block| {
            freed += u64::from(block.bytes);
            freed >= goal_bytes
        });

        let first_going = last_needed.map_or(0, |block| block.root);
        self.change_fate(Fate::Stays, |block| block.root < first_going)
    }

    /// Marks the blocks that do not go, as another CID of the same block may have another fate.
    pub(crate) fn mark_kept(&mut self, marker: &mut Marker) {
        for block in self.blocks.iter().filter(|block| block.fate != Fate::Goes) {
            marker.keep_alone(&block.cid);
        }
        self.change_fate(Fate::Stays, |block| marker.keeps(&block.cid));
    }

    /// After a sweep, lists the blocks as spare that were to go, and have outlived their parents.
    /// So too those that arrive below a removed block. Unlisted, they would be the user's.
    pub(crate) async fn list_orphans(&self, content: &Content) -> Result<(), StoreError> {
        let blocks = content.repo.blocks();
        let pins = content.repo.pins();
        let is_stored = async |cid: &Cid| -> Result<bool, StoreError> {
            Ok(blocks.is_archived(cid) || blocks.has(cid).await?)
        };

        let mut candidates = Vec::new();
        for (cid, parent) in &self.absent {
            if !is_stored(&self.blocks[*parent].cid).await? {
                // Before the store is asked, so that either this or the exchange lists it.
                if let Some(strays) = &content.strays {
                    strays.expect(cid);
                }
                candidates.push(cid);
            }
        }
        for block in self.going() {
            if let Some(parent) = block.parent
                && !is_stored(&self.blocks[parent].cid).await?
            {
                candidates.push(&block.cid);
            }
        }

        let mut has_listed = false;
        for cid in candidates {
            if is_stored(cid).await? && pins.spare_reason(cid)?.is_none() {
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
