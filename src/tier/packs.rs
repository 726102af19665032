//! The life of a pack. A crash between any two steps leaves at most objects that a later reclaiming
//! deletes.
//!
//! Upload: an incomplete row, the CAR object, its confirmation, its index, the complete row, the
//! stubs, a new generation. That comes last, as a snapshot of the repo from before it would take
//! the pack for unused. Deletion: a census without stubs, the incomplete row, a new generation, the
//! index, the CAR object, no row.

use std::collections::HashSet;

use futures::{StreamExt, TryStreamExt, stream};

use super::{
    Result, Tiers,
    bucket::Bucket,
    catalog::Pack,
    format::{self, IndexPlace, NewPack, car_name},
};
use crate::{
    base::{Cid, HasKind, Kind, MAX_BLOCK_BYTES, random},
    store::blocks::{Amount, ArchivedBlock},
};

/// Blocks that a restore reads at a time.
const READ_AHEAD: usize = 16;
/// The most blocks that one reclaiming moves out of sparse packs.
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

    /// Packs the first blocks of `cids`: the `archived` ones, or the others. Damaged ones stay
    /// where they are.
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

    async fn store(&self, bucket: &Bucket, pack: NewPack) -> Result<Vec<ArchivedBlock>> {
        if !pack.stubs.is_empty() {
            self.upload(bucket, Car::Built(pack.car), &pack.stubs)
                .await?;
            self.blocks().replace_by_stubs(&pack.stubs).await?;
            self.advance(bucket).await?;
        }
        Ok(pack.stubs)
    }

    /// Creates the pack that `stubs` list in their order. Only when it has returned may they be
    /// written.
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
        // A bucket that refuses deletions has its alert, and still takes uploads.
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
        self.catalog
            .set_packs(vec![(
                id,
                Pack {
                    is_complete: true,
                    etag,
                    ..row
                },
            )])
            .await
    }

    /// Moves the archived ones of these blocks to the disk, and adds their packs to `left`. Lost
    /// ones are skipped.
    pub async fn restore(
        &self,
        cids: Vec<Cid>,
        moved: &mut Amount,
        left: &mut HashSet<u64>,
    ) -> Result<()> {
        let load = |cid: Cid| async move {
            let Some(pack) = self.blocks().pack_of(&cid).await? else {
                return Ok(None);
            };
            Result::<_>::Ok(
                self.blocks()
                    .load_or_cached(&cid)
                    .await?
                    .map(|block| (pack, block)),
            )
        };
        let mut loaded = stream::iter(cids)
            .map(load)
            .buffered(READ_AHEAD)
            .boxed()
            .try_chunks(READ_AHEAD);
        while let Some(some) = loaded.next().await {
            let (packs, blocks): (Vec<_>, Vec<_>) =
                some.map_err(|error| error.1)?.into_iter().flatten().unzip();
            left.extend(packs);
            blocks
                .iter()
                .for_each(|new| moved.count(new.block.data().len() as u32));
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
        let live = Vec::from_iter(
            self.blocks()
                .census(sparse.clone())
                .await?
                .listed
                .into_values(),
        );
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
                    self.catalog
                        .set_packs(vec![(
                            id,
                            Pack {
                                is_complete: false,
                                ..pack
                            },
                        )])
                        .await?
                }
                // A check moves what is intact of these.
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

        // An object that the server keeps locked does not always come before the others.
        incomplete.sort_by_cached_key(|_| random::u64());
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
