//! Broken stubs: those that point into a missing or damaged pack. Their blocks count as absent, so
//! that a put stores them again. The stubs stay, as the pack may come back. The archive remembers
//! the packs across restarts.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use ipfs_kit_base::{Block, Cid, spawn_blocking};

use super::{Blocks, NewBlock, Stub, core::Core, locations::BlockKey, record};
use crate::StoreError;

#[derive(Default)]
pub(super) struct BrokenStubs {
    /// The pack of each broken stub.
    packs: HashMap<BlockKey, u64>,
    /// The number of stubs by pack.
    counts: BTreeMap<u64, u64>,
}

impl BrokenStubs {
    pub(super) fn is_empty(&self) -> bool {
        self.packs.is_empty()
    }

    pub(super) fn contains(&self, key: &BlockKey) -> bool {
        self.packs.contains_key(key)
    }

    /// Returns whether the stub was intact.
    fn insert(&mut self, key: BlockKey, pack: u64) -> bool {
        let is_new = !self.contains(&key);
        if is_new {
            self.packs.insert(key, pack);
            *self.counts.entry(pack).or_default() += 1;
        }
        is_new
    }

    pub(super) fn remove(&mut self, key: &BlockKey) {
        let Some(pack) = self.packs.remove(key) else {
            return;
        };
        if let Some(count @ 2..) = self.counts.remove(&pack) {
            self.counts.insert(pack, count - 1);
        }
    }
}

impl Blocks {
    /// Whether the block has a stub and counts as absent.
    pub fn is_broken(&self, cid: &Cid) -> bool {
        let index = self.inner.core.index();
        !index.broken.is_empty() && index.broken.contains(&index.key(&cid.hash().to_bytes()))
    }

    pub fn has_broken(&self) -> bool {
        !self.inner.core.index().broken.is_empty()
    }

    /// The number of broken stubs by pack.
    pub fn broken_packs(&self) -> BTreeMap<u64, u64> {
        self.inner.core.index().broken.counts.clone()
    }

    /// The links in a block's record, even if that is a broken stub.
    pub async fn recorded_links(&self, cid: &Cid) -> Result<Vec<Cid>, StoreError> {
        let found = self.inner.core.read(&cid.hash().to_bytes(), false).await?;
        let found = found.filter(|(record, _)| record.cid.codec() == cid.codec());
        Ok(found
            .and_then(|(record, _)| record::meta_links(&record.meta))
            .unwrap_or_default())
    }

    /// Makes all blocks of these packs count as absent. Reads every stub.
    pub async fn mark_broken(&self, packs: HashSet<u64>) -> Result<(), StoreError> {
        if packs.is_empty() {
            return Ok(());
        }

        let core = Arc::clone(&self.inner.core);
        spawn_blocking(move || core.mark_broken(&packs))
            .await
            .map_err(|_| StoreError::Closed)
    }

    /// The reverse of [`Blocks::mark_broken`].
    pub fn mark_intact(&self, packs: &HashSet<u64>) {
        let broken = &mut self.inner.core.index_mut().broken;
        broken.packs.retain(|_, pack| !packs.contains(pack));
        broken.counts.retain(|pack, _| !packs.contains(pack));
    }

    /// Whether the block is archived in a pack that is lost, unreachable or owned by another repo.
    /// If the pack turns out to be lost, its stubs are marked as broken.
    pub async fn is_in_doubt(&self, cid: &Cid) -> Result<bool, StoreError> {
        let Some(archive) = self.archive() else {
            return Ok(false);
        };
        let Some(pack) = Box::pin(self.pack_of(cid)).await? else {
            return Ok(false);
        };
        Ok(self.is_broken(cid) || !archive.has_pack(pack).await)
    }

    /// Stores the lost blocks that the disk cache has, and returns their number.
    pub async fn repair_from_cache(&self) -> Result<u64, StoreError> {
        let Some(cache) = self.disk_cache() else {
            return Ok(0);
        };
        let mut packs: HashSet<u64> = self.broken_packs().into_keys().collect();
        let mut repaired = 0;

        while !packs.is_empty() {
            for (pack, stubs) in self.stub_batch(packs.clone()).await? {
                packs.remove(&pack);
                for Stub { cid, .. } in stubs {
                    let cached = cache
                        .get(&cid, None)
                        .await
                        .and_then(|data| Block::verify(cid, data).ok());
                    let Some(block) = cached else { continue };

                    // Checked after reading the links, which are only valid if the stub still
                    // exists.
                    let links = self.recorded_links(&cid).await?;
                    if self.is_broken(&cid) {
                        self.restore_when_it_fits(vec![NewBlock { block, links }])
                            .await?;
                        repaired += 1;
                    }
                }
            }
        }

        self.sync().await?;
        Ok(repaired)
    }

    /// Stores the data of those blocks whose stubs are in doubt, so that a put does not rely on the
    /// stubs.
    pub(super) async fn replace_doubtful(&self, blocks: &[NewBlock]) -> Result<(), StoreError> {
        let mut unreachable = Vec::new();
        for new in blocks {
            // The put itself replaces broken stubs.
            if self.is_in_doubt(new.block.cid()).await? && !self.is_broken(new.block.cid()) {
                unreachable.push(new.clone());
            }
        }
        if unreachable.is_empty() {
            return Ok(());
        }

        self.restore_when_it_fits(unreachable).await
    }

    async fn restore_when_it_fits(&self, blocks: Vec<NewBlock>) -> Result<(), StoreError> {
        self.wait_for_space(blocks.iter().map(super::disk_size).sum())
            .await?;
        self.restore(blocks).await
    }
}

impl Core {
    fn mark_broken(&self, packs: &HashSet<u64>) {
        let mut has_new = false;
        for key in self.stub_keys() {
            // Repeats if compaction moves the stub meanwhile. An unreadable stub is damage of the
            // disk, which a read reports.
            while let Ok(Some((stub, location))) = self.stub(&key)
                && packs.contains(&stub.at.pack)
            {
                let mut index = self.index_mut();
                if index.get(&key) == Some(location) {
                    has_new |= index.broken.insert(key, stub.at.pack);
                    break;
                }
            }
        }

        if has_new {
            self.dropped.notify_one();
        }
    }
}
