//! Reclaiming: a collection that removes only [spare](BlockClass::Spare) blocks. Start with
//! [`Sweep::reclaim`], which has all reasons for which a block stays.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use tokio::runtime::Handle;

use ipfs_kit_base::{Cid, Codec, dag::outline::Fingerprint, heavy, time};
use ipfs_kit_store::{
    blocks::{Collection, Marker, TIDY_PERCENT},
    pins::{BlockClass, ListedRoot, OwnerKind},
};

use super::{
    Clearance, MarkWalk, NEAR_LIMIT_PERCENT, check_caller,
    spare::{Fate, SpareBlock, SpareBlocks},
    wait_for,
};
use crate::content::{CidSet, Content, ContentError, by_hash};

/// How long to wait for the sweep lock. Its holder may itself be waiting for space.
const SWEEP_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// The share of garbage at which a segment is compacted when a put would fail otherwise, in
/// percent.
const FULL_PERCENT: u8 = 1;

/// The spare roots that one sweep may take.
pub struct DueRoots {
    /// In the order in which they go.
    pub rows: Vec<ListedRoot>,
    /// Those whose copy did not fit here, and that no member is copying.
    pub abandoned: HashSet<Cid>,
    /// The sweep ends with the root that brings it to this many bytes.
    pub goal_bytes: u64,
}

#[derive(Default)]
pub struct Reclaimed {
    /// The number of removed blocks.
    pub blocks: usize,
    /// Whether the sweep has ended at its goal, and left blocks that it could have removed.
    pub has_more: bool,
    /// Whether another sweep of these roots is useless while the [`HoldsVersion`] stays the same.
    pub is_final: bool,
    /// Whether [`Content::reclaim_packs`] should follow. Not while held blocks are missing, which a
    /// pack may have.
    pub frees_packs: bool,
    /// The time spent waiting for the leader.
    pub waited: Duration,
}

/// Changes when a pin, a stored hold or a root of the user ends, and with the files tree.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct HoldsVersion {
    ended: u64,
    files: Cid,
    durable_files: Option<Cid>,
}

#[doc(hidden)]
impl Content {
    /// Removes the blocks that only the `due` roots reach, and that no pin needs.
    pub async fn reclaim(&self, due: DueRoots) -> Result<Reclaimed, ContentError> {
        self.with_sweep(move |sweep| sweep.reclaim(&due)).await
    }

    pub fn holds_version(&self) -> Result<HoldsVersion, ContentError> {
        Ok(HoldsVersion {
            ended: self.repo.pins().ended_holds(),
            files: self.files().root()?,
            durable_files: self.repo.files_root()?,
        })
    }

    /// Calls `run` on a blocking thread, once no other collection is running.
    pub(super) async fn with_sweep<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Sweep) -> Result<T, ContentError> + Send + 'static,
    ) -> Result<T, ContentError> {
        let lock = Arc::clone(&self.collection_lock).lock_owned().await;
        let sweep = Sweep {
            content: self.offline(),
            runtime: Handle::current(),
        };

        let running = heavy::blocking(move || {
            let _lock = lock;
            run(&sweep)
        });
        running.await.map_err(ContentError::joined)?
    }

    /// Frees the disk space of removed blocks, compacting more aggressively while fewer than
    /// `wanted` bytes are free.
    pub async fn compact_for(&self, wanted: u64) -> Result<(), ContentError> {
        let blocks = self.repo.blocks();
        blocks.compact(TIDY_PERCENT).await?;

        let reserve = blocks.capacity().map_or(0, |capacity| capacity / 5);
        if blocks.free_bytes() < wanted.max(reserve) {
            blocks.compact(NEAR_LIMIT_PERCENT).await?;
        }
        if blocks.free_bytes() < wanted {
            blocks.compact(FULL_PERCENT).await?;
        }
        Ok(())
    }

    /// Frees the disk space of removed blocks as if the storage limit were near.
    pub async fn compact_closely(&self) -> Result<(), ContentError> {
        self.repo.blocks().compact(NEAR_LIMIT_PERCENT).await?;
        Ok(())
    }

    /// Frees the space of removed blocks in the archive.
    pub async fn reclaim_packs(&self) -> Result<(), ContentError> {
        let Some(archive) = self.repo.blocks().archive() else {
            return Ok(());
        };
        let _lock = self.collection_lock.lock().await;
        Ok(archive.reclaim().await?)
    }

    /// Unlists all roots whose blocks are gone.
    pub(super) async fn prune_lists(&self) -> Result<(), ContentError> {
        for class in [BlockClass::User, BlockClass::Spare, BlockClass::Held] {
            let mut pages = self.repo.pins().roots(class);
            while let Some(page) = pages.next().await? {
                self.prune(class, &page).await?;
            }
        }
        Ok(())
    }

    /// Unlists those of the roots whose blocks are gone.
    async fn prune(&self, class: BlockClass, rows: &[ListedRoot]) -> Result<(), ContentError> {
        let blocks = self.repo.blocks();

        // A fetch lists its root before it stores it.
        let under_way: HashSet<Cid> = match class {
            BlockClass::Spare => self.repo.pins().roots_under_way().into_iter().collect(),
            _ => HashSet::new(),
        };

        let mut stale = Vec::new();
        for row in rows.iter().filter(|row| !under_way.contains(&row.root)) {
            let is_inline_leaf =
                row.root.hash().code() == 0 && row.root.codec() == Codec::Raw.code();
            let has_record = blocks.is_archived(&row.root) || blocks.has(&row.root).await?;
            if is_inline_leaf || !has_record {
                stale.push(*row);
            }
        }
        Ok(self.repo.pins().unlist(class, &stale).await?)
    }
}

/// One pass over the classes of the stored blocks, on a blocking thread.
pub(super) struct Sweep {
    pub content: Content,
    pub runtime: Handle,
}

impl Sweep {
    fn reclaim(&self, due: &DueRoots) -> Result<Reclaimed, ContentError> {
        let blocks = self.content.repo.blocks();
        let archived = blocks.archived().blocks;
        let mut collection = blocks.collect()?;
        let mut reclaimed = Reclaimed::default();

        // Blocks below pins and complete holds stay. The last root to go is walked first, so that
        // it gets the blocks that it shares.
        let mut walk = MarkWalk::strict(&self.content, collection.marker(), self.runtime.clone());
        let partial_holds =
            walk.mark_complete_holds(&self.content, check_caller, &mut |_, _| ())?;
        drop(walk);
        let holds_lack_blocks = collection.marker().lacks_leaves;
        let mut spare = self.walk(&mut collection, due.rows.iter().rev().map(|row| row.root))?;

        // The other holds, such as the files tree, list nothing when they end.
        let (operations, lasting): (Vec<_>, Vec<_>) = partial_holds
            .into_iter()
            .partition(|(kind, _)| *kind == OwnerKind::Operation);
        self.wait_for_holds(&mut collection, lasting, &mut spare)?;
        let is_in_use = self.wait_for_holds(&mut collection, operations, &mut spare)?;

        // The user's blocks stay, as do forgotten copies and the spare roots that are not due.
        if spare.going().next().is_some() {
            self.mark_lists(&mut collection, &due.rows)?;
            self.mark_unlisted(&mut collection, &spare)?;
        }
        if collection.has_concurrent_marks() {
            // Any mark may be that of an operation that has begun meanwhile.
            spare.change_fate(Fate::Waits, |block| {
                block.links_to_marked || collection.marker().keeps(&block.cid)
            });
        }
        spare.change_fate(Fate::Stays, |block| collection.marker().keeps(&block.cid));

        // A running addition may rely on young blocks, and a pin without a copy on any.
        let is_young = spare.change_fate(Fate::Waits, |block| collection.is_only_young(&block.cid));
        let began = time::now();
        let is_needed = self.wait_for_pins(&mut collection, due, &mut spare)?;
        reclaimed.waited = time::now().saturating_duration_since(began);

        spare.keep_paths_to_waiting();
        let is_cut_short = spare.keep_beyond(due.goal_bytes);
        spare.mark_kept(collection.marker());
        let going = spare.going().count();
        reclaimed.blocks = self.remove(&collection, &spare)?;
        drop(collection);

        self.runtime.block_on(async {
            if reclaimed.blocks > 0
                && let Err(error) = spare.list_orphans(&self.content).await
            {
                warn!(%error, "failed to record the blocks below removed ones");
            }

            // Otherwise a crash could bring back blocks that no row leads to.
            blocks.sync().await?;
            self.content.prune(BlockClass::Spare, &due.rows).await
        })?;

        let is_unfinished = is_in_use || is_young || is_needed || reclaimed.blocks < going;
        reclaimed.is_final = !is_unfinished && !is_cut_short;
        reclaimed.has_more = is_cut_short && reclaimed.blocks > 0;
        reclaimed.frees_packs = !holds_lack_blocks && blocks.archived().blocks < archived;
        Ok(reclaimed)
    }

    /// The blocks below `roots` that are not marked yet.
    pub(super) fn walk(
        &self,
        collection: &mut Collection,
        roots: impl IntoIterator<Item = Cid>,
    ) -> Result<SpareBlocks, ContentError> {
        let walking = SpareBlocks::below(&self.content, collection.marker(), roots, check_caller);
        wait_for(&self.runtime, walking)?
    }

    /// Marks partial holds, and lets their blocks wait. Returns whether there are any.
    fn wait_for_holds(
        &self,
        collection: &mut Collection,
        holds: Vec<(OwnerKind, Cid)>,
        spare: &mut SpareBlocks,
    ) -> Result<bool, ContentError> {
        self.lenient_walk(collection)
            .mark_partial_holds(holds, check_caller)?;
        Ok(spare.change_fate(Fate::Waits, |block| collection.marker().keeps(&block.cid)))
    }

    /// Marks all listed roots, except the `due` rows that have not changed. Call it after the holds
    /// are read, so that a root that is released in between is in one of the two.
    fn mark_lists(
        &self,
        collection: &mut Collection,
        due: &[ListedRoot],
    ) -> Result<(), ContentError> {
        // The user's roots come first: a hand-over moves its root from there to the spare ones.
        self.mark_class(collection, BlockClass::User)?;

        let mut changed: HashMap<Cid, &ListedRoot> =
            due.iter().map(|row| (row.root, row)).collect();
        let mut pages = self.content.repo.pins().roots(BlockClass::Spare);
        while let Some(page) = self.runtime.block_on(pages.next())? {
            let not_due = page
                .iter()
                .filter(|row| changed.remove(&row.root) != Some(*row));
            self.mark(collection, not_due.map(|row| row.root))?;
        }

        // These have lost their rows to a new hold.
        self.mark(collection, changed.into_keys())?;
        self.mark_class(collection, BlockClass::Held)
    }

    /// Marks the listed roots of a class.
    pub(crate) fn mark_class(
        &self,
        collection: &mut Collection,
        class: BlockClass,
    ) -> Result<(), ContentError> {
        self.lenient_walk(collection)
            .mark_class(&self.content, class, check_caller)
    }

    /// Marks all that unmarked blocks outside `spare` link to. Those blocks are the user's, such as
    /// the content of releases that listed no roots.
    pub(crate) fn mark_unlisted(
        &self,
        collection: &mut Collection,
        spare: &SpareBlocks,
    ) -> Result<(), ContentError> {
        let mut listed = CidSet::default();
        for block in &spare.blocks {
            listed.insert(&by_hash(&block.cid));
        }

        let unlisted = collection.unmarked_branches(|cid| !listed.contains(&by_hash(cid)))?;
        self.mark(collection, unlisted)
    }

    /// Marks the stored blocks of these DAGs.
    fn mark(
        &self,
        collection: &mut Collection,
        roots: impl IntoIterator<Item = Cid>,
    ) -> Result<(), ContentError> {
        self.lenient_walk(collection).mark_dags(roots, check_caller)
    }

    fn lenient_walk<'a>(&self, collection: &'a mut Collection) -> MarkWalk<&'a mut Marker> {
        MarkWalk::lenient(&self.content, collection.marker(), self.runtime.clone())
    }

    /// Lets the blocks wait that a pin without a complete copy needs (ADR 57); all of them if the
    /// leader does not answer. Returns whether there are any.
    fn wait_for_pins(
        &self,
        collection: &mut Collection,
        due: &DueRoots,
        spare: &mut SpareBlocks,
    ) -> Result<bool, ContentError> {
        let clearance = Clearance::new(&self.content, &self.runtime);
        let Some(clearance) = clearance.filter(|_| spare.going().next().is_some()) else {
            return Ok(false);
        };

        let exempt = self.leaves_of_abandoned(collection, due, spare)?;
        let asked = spare
            .going()
            .filter(|block| !exempt.contains(&block.cid))
            .map(|block| Fingerprint::of(&block.cid))
            .collect();
        let cleared = clearance.ask(collection, asked)?;

        let is_needed = |block: &SpareBlock| {
            let may_go = cleared.allows(&block.cid) || exempt.contains(&block.cid);
            cleared.unanswered.is_some() || !may_go || collection.marker().keeps(&block.cid)
        };
        Ok(spare.change_fate(Fate::Waits, is_needed))
    }

    /// The leaves that only abandoned copies have brought. They are removed although their pin has
    /// no copy: a member that has sent them keeps its own, and otherwise a pin that fits nowhere
    /// would fill every disk.
    fn leaves_of_abandoned(
        &self,
        collection: &mut Collection,
        due: &DueRoots,
        spare: &SpareBlocks,
    ) -> Result<CidSet, ContentError> {
        let mut leaves = CidSet::default();
        if due.abandoned.is_empty() {
            return Ok(leaves);
        }

        let roots = due.rows.iter().map(|row| row.root);
        let others = self.walk(
            collection,
            roots.filter(|root| !due.abandoned.contains(root)),
        )?;
        let of_others: HashSet<Fingerprint> = others
            .blocks
            .iter()
            .map(|block| Fingerprint::of(&block.cid))
            .collect();

        for block in spare.going() {
            if block.is_leaf && !of_others.contains(&Fingerprint::of(&block.cid)) {
                leaves.insert(&block.cid);
            }
        }
        Ok(leaves)
    }

    /// Removes the going blocks, and returns their number.
    fn remove(&self, collection: &Collection, spare: &SpareBlocks) -> Result<usize, ContentError> {
        // From the leaves up, so that after a crash the listed roots lead to the rest.
        let going: Vec<Cid> = spare.going().rev().map(|block| block.cid).collect();
        if going.is_empty() {
            return Ok(0);
        }

        let locking = async {
            tokio::time::timeout(SWEEP_LOCK_TIMEOUT, self.content.sweep_lock.write()).await
        };
        let Ok(_exclusive) = wait_for(&self.runtime, locking)? else {
            return Ok(0);
        };
        check_caller()?;

        Ok(collection.remove_these(&going)?.len())
    }
}
