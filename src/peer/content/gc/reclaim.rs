//! Reclaiming: a collection that removes only blocks below released roots. Start with
//! [`Content::reclaim`].
//!
//! Beside the holds it marks users' own roots, inherited roots, the released roots that are not
//! due, and everything that any other stored block links to. A member then asks which of the rest
//! are [`needed`](super::needed).

use std::{
    cell::Cell,
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use tokio::{runtime::Handle, sync::oneshot};

use super::{Clearance, MarkWalk, Marked, NEAR_LIMIT_PERCENT, RootClass, check_caller};
use crate::{
    base::{Cid, Codec, spawn_blocking, time},
    content::{
        CidSet, Content, ContentError, by_hash,
        links::{StoredBlocks, is_invalid_block},
    },
    dag::{outline::Fingerprint, parts::is_manifest},
    store::{
        blocks::{Collection, Marker, TIDY_PERCENT},
        pins::{ListedRoot, RootList, RootState},
    },
};

/// How long to wait for the sweep lock. Its holder may itself be waiting for space.
const SWEEP_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// The share of garbage at which a segment is compacted when a put would fail otherwise, in
/// percent.
const FULL_PERCENT: u8 = 1;

#[derive(Default)]
pub struct Reclaimed {
    /// The number of removed blocks.
    pub blocks: usize,
    /// Whether [`Content::reclaim_packs`] should follow. Not while held blocks are missing, which a
    /// pack may have.
    pub frees_packs: bool,
    /// The time spent waiting for the leader.
    pub waited: Duration,
}

impl Content {
    /// Removes the blocks that only the `due` released roots reach, and that no pin needs.
    /// `abandoned` has those of them whose copy did not fit here, and that no member is copying.
    #[doc(hidden)]
    pub async fn reclaim(
        &self,
        due: Vec<ListedRoot>,
        abandoned: HashSet<Cid>,
    ) -> Result<Reclaimed, ContentError> {
        let lock = Arc::clone(&self.collection_lock).lock_owned().await;
        let (caller, _waiting) = oneshot::channel();
        let run = ReclaimRun {
            content: self.offline(),
            runtime: Handle::current(),
            caller,
            abandoned,
            waited: Cell::default(),
        };

        let reclaiming = spawn_blocking(move || {
            let _lock = lock;
            run.execute(due)
        });
        reclaiming.await.map_err(ContentError::joined)?
    }

    /// Frees the disk space of removed blocks, compacting more aggressively while fewer than
    /// `wanted` bytes are free.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub async fn compact_closely(&self) -> Result<(), ContentError> {
        self.repo.blocks().compact(NEAR_LIMIT_PERCENT).await?;
        Ok(())
    }

    /// Frees the space of removed blocks in the archive.
    #[doc(hidden)]
    pub async fn reclaim_packs(&self) -> Result<(), ContentError> {
        let Some(archive) = self.repo.blocks().archive() else {
            return Ok(());
        };
        let _lock = self.collection_lock.lock().await;
        Ok(archive.reclaim().await?)
    }

    /// Unlists the roots whose blocks are gone.
    pub(super) async fn prune_lists(&self) -> Result<(), ContentError> {
        for list in [RootList::Own, RootList::Released, RootList::Inherited] {
            let mut stale = Vec::new();
            for row in self.repo.pins().listed(list).await? {
                let is_inline_leaf =
                    row.root.hash().code() == 0 && row.root.codec() == Codec::Raw.code();
                let has_record = self.repo.blocks().is_archived(&row.root)
                    || self.repo.blocks().has(&row.root).await?;
                if is_inline_leaf || !has_record {
                    stale.push(row);
                }
            }
            self.repo.pins().unlist(list, &stale).await?;
        }
        Ok(())
    }
}

struct ReclaimRun {
    content: Content,
    runtime: Handle,
    /// Closed when the caller drops its future.
    caller: oneshot::Sender<()>,
    abandoned: HashSet<Cid>,
    waited: Cell<Duration>,
}

impl ReclaimRun {
    fn execute(&self, due: Vec<ListedRoot>) -> Result<Reclaimed, ContentError> {
        let repo = &self.content.repo;
        let archived = repo.blocks().archived().blocks;
        let mut collection = repo.blocks().collect()?;

        let had_operations = !repo.pins().roots_under_way().is_empty();
        let walk = MarkWalk::strict(&self.content, collection.marker(), self.runtime.clone());
        let mut holds_lack_blocks = false;
        let on_marked = |marker: &Marker, marked| {
            holds_lack_blocks |=
                matches!(marked, Marked::All(RootClass::CompleteHolds)) && marker.lacks_leaves
        };
        walk.mark_roots(&self.content, || self.check_cancelled(), on_marked)?;

        // After the holds, so that a root that is released in between is in one of the two.
        let due = self.mark_listed(&mut collection, due)?;
        let has_unlisted_roots = had_operations || !repo.pins().roots_under_way().is_empty();

        let (kept, unkept): (Vec<_>, Vec<_>) = due
            .into_iter()
            .partition(|row| collection.marker().keeps_all_below(&row.root));
        let candidates = self
            .runtime
            .block_on(self.unmarked_below(&mut collection, &unkept))?;
        let spared = if has_unlisted_roots {
            self.runtime
                .block_on(self.manifests_above_marks(&mut collection, &unkept))?
        } else {
            CidSet::default()
        };
        let removed = if candidates.is_empty() {
            0
        } else {
            self.sweep(&mut collection, &unkept, candidates, &spared)?
        };
        drop(collection);

        // A root that is still reachable stays listed, as the hold on it may be short-lived. A
        // reachable orphan has become a part of other content.
        let adopted: Vec<_> = kept
            .into_iter()
            .filter(|row| row.state == RootState::Orphan)
            .collect();

        self.runtime.block_on(async {
            // Otherwise a crash could bring back blocks that no row leads to.
            repo.blocks().sync().await?;
            repo.pins().unlist(RootList::Released, &adopted).await?;
            self.content.prune_lists().await
        })?;
        Ok(Reclaimed {
            blocks: removed,
            frees_packs: !holds_lack_blocks && repo.blocks().archived().blocks < archived,
            waited: self.waited.get(),
        })
    }

    /// Marks all listed roots, except the `due` rows that have not changed, which it returns.
    fn mark_listed(
        &self,
        collection: &mut Collection,
        due: Vec<ListedRoot>,
    ) -> Result<Vec<ListedRoot>, ContentError> {
        let listed = |list| self.runtime.block_on(self.content.repo.pins().listed(list));
        let due: HashMap<Cid, ListedRoot> = due.into_iter().map(|row| (row.root, row)).collect();

        // Own roots come first: a hand-over moves its root from there to the released ones.
        let mut kept = listed(RootList::Own)?;
        let (unchanged, others): (Vec<_>, Vec<_>) = listed(RootList::Released)?
            .into_iter()
            .partition(|row| due.get(&row.root) == Some(row));
        kept.extend(others);
        kept.extend(listed(RootList::Inherited)?);

        self.mark(collection, kept.into_iter().map(|row| row.root))?;
        Ok(unchanged)
    }

    /// Marks the stored blocks of these DAGs.
    fn mark(
        &self,
        collection: &mut Collection,
        roots: impl IntoIterator<Item = Cid>,
    ) -> Result<(), ContentError> {
        let mut walk = MarkWalk::strict(&self.content, collection.marker(), self.runtime.clone());
        walk.strict = false;

        for root in roots {
            walk.marker.keep(&root);
            walk.mark_reachable(|| self.check_cancelled())?;
        }
        Ok(())
    }

    /// The stored blocks of these DAGs that are not marked, each after a block that links to it.
    async fn unmarked_below(
        &self,
        collection: &mut Collection,
        rows: &[ListedRoot],
    ) -> Result<Vec<Cid>, ContentError> {
        let mut found = Vec::new();
        let mut walk = StoredBlocks::new(&self.content)
            .through_broken()
            .ignoring(is_invalid_block);
        for row in rows {
            walk.add_root(row.root);
        }

        while let Some(block) = walk.next().await? {
            self.check_cancelled()?;
            let is_stored = block.size.is_some() && block.cid.hash().code() != 0;
            if is_stored && !collection.marker().keeps(&block.cid) {
                found.push(block.cid);
            }
        }
        Ok(found)
    }

    /// The manifests of released parts whose content is still kept. The node above a part does not
    /// link to its manifest, and may keep that content only for now. Then the manifest's row is all
    /// that leads to it.
    async fn manifests_above_marks(
        &self,
        collection: &mut Collection,
        rows: &[ListedRoot],
    ) -> Result<CidSet, ContentError> {
        let mut manifests = CidSet::default();
        for row in rows.iter().filter(|row| is_manifest(&row.root)) {
            let links = self
                .content
                .repo
                .blocks()
                .links(&row.root)
                .await?
                .unwrap_or_default();
            if links.iter().any(|link| collection.marker().keeps(link)) {
                manifests.insert(&row.root);
            }
        }
        Ok(manifests)
    }

    /// Removes the candidates that are neither spared nor linked from other content, and returns
    /// their number.
    fn sweep(
        &self,
        collection: &mut Collection,
        rows: &[ListedRoot],
        mut candidates: Vec<Cid>,
        spared: &CidSet,
    ) -> Result<usize, ContentError> {
        // Unlisted content, such as that of earlier releases, keeps the blocks that it shares.
        let mut released = CidSet::default();
        for cid in &candidates {
            released.insert(&by_hash(cid));
        }
        let others = collection.unmarked_branches(|cid| !released.contains(&by_hash(cid)))?;
        self.mark(collection, others)?;

        candidates.retain(|cid| !spared.contains(cid) && !collection.marker().keeps(cid));
        self.retain_unneeded(collection, rows, &mut candidates)?;

        // A running addition protects young blocks, but not the blocks that lead to them.
        let pins = self.content.repo.pins();
        self.runtime.block_on(async {
            for cid in candidates
                .iter()
                .filter(|cid| collection.is_only_young(cid))
            {
                if !pins.is_listed(RootList::Released, cid)? {
                    pins.list_root(RootList::Released, *cid, RootState::Orphan)
                        .await?;
                }
            }
            pins.save_lists().await
        })?;

        let locking = async {
            tokio::time::timeout(SWEEP_LOCK_TIMEOUT, self.content.sweep_lock.write()).await
        };
        let Ok(_exclusive) = self.runtime.block_on(locking) else {
            return Ok(0);
        };
        self.check_cancelled()?;

        // From the leaves up, so that after a crash the listed roots lead to the rest.
        candidates.reverse();
        Ok(collection.remove_these(&candidates)?.len())
    }

    /// Takes the blocks that the cluster needs out of the `candidates` below `rows`.
    fn retain_unneeded(
        &self,
        collection: &mut Collection,
        rows: &[ListedRoot],
        candidates: &mut Vec<Cid>,
    ) -> Result<(), ContentError> {
        let Some(clearance) = Clearance::new(&self.content, &self.runtime) else {
            return Ok(());
        };

        let exempt = self.leaves_of_abandoned(&clearance, collection, rows, candidates)?;
        let asked = candidates
            .iter()
            .filter(|cid| !exempt.contains(cid))
            .map(Fingerprint::of)
            .collect();

        let began = time::now();
        let cleared = clearance.ask(collection, asked)?;
        self.waited
            .set(time::now().saturating_duration_since(began));

        if cleared.unanswered.is_some() {
            candidates.clear();
        }
        candidates.retain(|cid| cleared.allows(cid) || exempt.contains(cid));
        Ok(())
    }

    /// The leaves that only abandoned copies have brought. They are removed although their pin has
    /// no copy: a member that has sent them keeps its own, and otherwise a pin that fits nowhere
    /// would fill every disk.
    fn leaves_of_abandoned(
        &self,
        clearance: &Clearance<'_>,
        collection: &mut Collection,
        rows: &[ListedRoot],
        candidates: &[Cid],
    ) -> Result<CidSet, ContentError> {
        let mut leaves = CidSet::default();
        let mut others = rows.to_vec();
        others.retain(|row| !self.abandoned.contains(&row.root));
        if others.len() == rows.len() {
            return Ok(leaves);
        }

        let of_others = self
            .runtime
            .block_on(self.unmarked_below(collection, &others))?;
        let of_others: HashSet<Fingerprint> = of_others.iter().map(Fingerprint::of).collect();
        for cid in candidates {
            if !of_others.contains(&Fingerprint::of(cid)) && clearance.links(cid)?.is_empty() {
                leaves.insert(cid);
            }
        }
        Ok(leaves)
    }

    fn check_cancelled(&self) -> Result<(), ContentError> {
        check_caller(&self.caller)
    }
}
