//! Uploads, restores and deletes packs. A crash between any two steps leaves at most unused
//! objects, which are reclaimed later.
//!
//! An upload stores an incomplete catalog row, uploads and confirms the CAR object, uploads its
//! index, completes the row, writes the stubs, and raises the generation. The generation comes
//! last, because an earlier snapshot of the repo would take the pack for unused.
//!
//! A deletion needs a census that finds no stubs. It marks the row as incomplete, raises the
//! generation, deletes the index and the CAR object, and removes the row.

use std::collections::HashSet;

use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{Cid, HasKind, Kind, MAX_BLOCK_BYTES, OrderBy, random};
use ipfs_kit_store::blocks::{Amount, ArchivedBlock};

use super::{
    Result, Tiers,
    bucket::Bucket,
    catalog::Pack,
    format::{self, IndexPlace, NewPack, car_name},
};

/// Blocks that a restore reads at a time.
const READ_AHEAD: usize = 16;
/// Limit on the blocks that one run of [`Tiers::reclaim_packs`] moves out of a tier's sparse packs.
const MAX_REPACKED: u64 = 1 << 19;

/// The source of a new pack's CAR object.
pub(super) enum Car<'a> {
    Built(Vec<u8>),
    Copied { folder: &'a str, pack: u64 },
}

impl Tiers {
    /// Moves one pack of blocks from the disk to a tier, and takes them off the front of `cids`.
    /// The disk regains their space by compaction.
    pub async fn archive_pack(
        &self,
        tier: Option<&str>,
        cids: &mut &[Cid],
        moved: &mut Amount,
    ) -> Result<()> {
        let _work = self.work.lock().await;
        let bucket = self.catalog.bucket(tier)?;
        let pack = self.build(cids, false).await?;
        if pack.stubs.is_empty() {
            return Ok(());
        }

        if !self.catalog.ownership(&bucket)?.generation.is_list_outdated {
            self.advance_with(&bucket, &|next| next.is_list_outdated = true)
                .await?;
        }
        let stored = self.store(&bucket, pack).await;
        self.note_move();

        stored?.iter().for_each(|stub| moved.count(stub.size));
        Ok(())
    }

    /// Builds and stores one pack from the front of `cids`: of the blocks that are `archived`, or
    /// else of those on the disk. Damaged blocks stay where they are.
    pub(super) async fn pack(
        &self,
        bucket: &Bucket,
        cids: &mut &[Cid],
        archived: bool,
    ) -> Result<Vec<ArchivedBlock>> {
        self.check_owner(bucket)?;
        let pack = self.build(cids, archived).await?;
        self.store(bucket, pack).await
    }

    async fn build(&self, cids: &mut &[Cid], archived: bool) -> Result<NewPack> {
        let mut pack = NewPack::new(random::u64());
        let limit = self.options.buffer_bytes();
        pack.car.reserve(limit as usize + MAX_BLOCK_BYTES);

        while pack.weight() < limit
            && let Some(cid) = cids.split_off_first()
        {
            if self.blocks().is_archived(cid) == archived {
                match self.blocks().load(cid).await {
                    Ok(Some(block)) => pack.push(block),
                    Err(error) if error.kind() != Kind::Corrupt => return Err(error),
                    _ => {}
                }
            }
            tokio::task::consume_budget().await;
        }
        Ok(pack)
    }

    /// Uploads a pack, replaces its blocks by stubs, and raises the generation.
    async fn store(&self, bucket: &Bucket, pack: NewPack) -> Result<Vec<ArchivedBlock>> {
        if !pack.stubs.is_empty() {
            self.upload(bucket, Car::Built(pack.car), &pack.stubs)
                .await?;
            self.blocks().replace_by_stubs(&pack.stubs).await?;
            self.advance(bucket).await?;
        }
        Ok(pack.stubs)
    }

    /// Creates the pack with the blocks of `stubs`, in their order. The stubs may be written only
    /// after this has returned.
    pub(super) async fn upload(
        &self,
        bucket: &Bucket,
        car: Car<'_>,
        stubs: &[ArchivedBlock],
    ) -> Result<()> {
        let Some(id) = stubs.first().map(|stub| stub.at.pack) else {
            return Ok(());
        };

        self.read_owner(bucket).await?;
        // A bucket that refuses deletions may still accept uploads; its alert reports the error.
        let _ = self.purge(bucket).await;
        self.check_owner(bucket)?;

        let row = Pack {
            tier: bucket.spec.name.clone(),
            bytes: format::car_bytes(stubs),
            data_bytes: stubs.iter().map(|stub| u64::from(stub.size)).sum(),
            is_complete: false,
            etag: None,
            index: IndexPlace::Folder,
        };
        self.catalog.set_packs(vec![(id, row.clone())]).await?;

        match car {
            Car::Built(car) => bucket.put(&car_name(id), car.into()).await?,
            Car::Copied { folder, pack } => {
                bucket.copy(folder, &car_name(pack), &car_name(id)).await?
            }
        }
        let etag = bucket.confirm(&car_name(id), row.bytes).await?.etag;
        bucket
            .put(&row.index.name(id), format::encode_index(stubs))
            .await?;

        let row = Pack {
            is_complete: true,
            etag,
            ..row
        };
        self.catalog.set_packs(vec![(id, row)]).await
    }

    /// Moves those of these blocks that are archived to the disk, and adds their packs to
    /// `source_packs`. Lost blocks are skipped.
    pub async fn restore(
        &self,
        cids: Vec<Cid>,
        moved: &mut Amount,
        source_packs: &mut HashSet<u64>,
    ) -> Result<()> {
        let load = |cid: Cid| async move {
            let Some(pack) = self.blocks().pack_of(&cid).await? else {
                return Ok(None);
            };
            let block = self.blocks().load_or_cached(&cid).await?;
            Result::<_>::Ok(block.map(|block| (pack, block)))
        };
        let mut loaded = stream::iter(cids)
            .map(load)
            .buffered(READ_AHEAD)
            .boxed()
            .try_chunks(READ_AHEAD);

        while let Some(chunk) = loaded.next().await {
            let (packs, blocks): (Vec<_>, Vec<_>) = chunk
                .map_err(|error| error.1)?
                .into_iter()
                .flatten()
                .unzip();
            source_packs.extend(packs);
            for new in &blocks {
                moved.count(new.block.data().len() as u32);
            }
            self.blocks().restore(blocks).await?;
            self.note_move();
        }

        self.blocks().sync().await
    }

    /// Deletes the packs without stubs, and rewrites those that are more than half garbage; `only`
    /// limits both.
    pub async fn reclaim_packs(&self, only: Option<&HashSet<u64>>) -> Result<()> {
        let _work = self.work.lock().await;
        let mut result = Ok(());
        for bucket in self.catalog.buckets() {
            result = result.and(self.reclaim_in(&bucket, only).await);
        }
        result
    }

    async fn reclaim_in(&self, bucket: &Bucket, only: Option<&HashSet<u64>>) -> Result<()> {
        let sparse = self.delete_unused(bucket, only).await?;
        if sparse.is_empty() {
            return Ok(());
        }

        let listed = self.blocks().census(sparse.clone()).await?.listed;
        let live = Vec::from_iter(listed.into_values());
        let mut rest = &live[..];
        while !rest.is_empty() {
            self.pack(bucket, &mut rest, true).await?;
        }

        self.delete_unused(bucket, Some(&sparse)).await.map(drop)
    }

    /// Deletes the packs without stubs, and returns sparse ones.
    pub(super) async fn delete_unused(
        &self,
        bucket: &Bucket,
        only: Option<&HashSet<u64>>,
    ) -> Result<HashSet<u64>> {
        let mut packs = self.catalog.complete_packs(bucket);
        packs.retain(|(id, _)| only.is_none_or(|only| only.contains(id)));
        let census = if packs.is_empty() {
            Default::default()
        } else {
            self.blocks().census(HashSet::new()).await?
        };

        let mut sparse = HashSet::new();
        let mut repacked = 0;
        for (id, pack) in packs {
            match census.live.get(&id) {
                None => {
                    let pack = Pack {
                        is_complete: false,
                        ..pack
                    };
                    self.catalog.set_packs(vec![(id, pack)]).await?;
                }
                // A damaged pack is left to the check, which salvages its intact blocks.
                Some(_) if self.catalog.damage(id).is_some() => {}
                Some(live) if live.bytes * 2 < pack.data_bytes && repacked < MAX_REPACKED => {
                    repacked += live.blocks;
                    sparse.insert(id);
                }
                Some(_) => {}
            }
        }

        self.purge(bucket).await?;
        Ok(sparse)
    }

    /// Deletes the objects of incomplete packs. Every deletion of a pack passes through here.
    pub(super) async fn purge(&self, bucket: &Bucket) -> Result<()> {
        self.check_owner(bucket)?;
        let mut incomplete = self
            .catalog
            .packs(&|pack| pack.tier == bucket.spec.name && !pack.is_complete);
        if incomplete.is_empty() {
            return Ok(());
        }

        // In random order, so that an object that the server keeps locked does not always block the
        // others.
        incomplete.order_by_key(|_| random::u64());
        self.advance(bucket).await?;
        for (id, pack) in incomplete {
            bucket.delete(&pack.index.name(id)).await?;
            bucket.delete(&car_name(id)).await?;
            bucket.log_if_versioned();
            self.catalog.remove_pack(id).await?;
        }
        Ok(())
    }
}
