//! Archived blocks. Each has a stub in the log: its record, with a position in a pack in place of
//! the data.
//!
//! A stub is indexed, marked, claimed, listed, compacted and removed like any record, so only a
//! read of the data needs the [`Archive`]. The later of two records of a block wins, so after a
//! crash the block has either its old record or its new one.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use futures::future::BoxFuture;

use ipfs_kit_base::{Block, Cid, HasKind, Kind, spawn_blocking};

use super::{
    Blocks, NewBlock,
    core::{CACHED_BYTES, Core, MAX_LOOKUP_ATTEMPTS},
    locations::{BlockKey, Location},
    record::{self, CheckedRecord},
    scan::read_at,
    writer::{Job, MovedRecord},
};
use crate::{Fault, StoreError};

/// Stubs that one job writes: a concurrent put waits for no more than that.
const STUBS_PER_JOB: usize = 4096;
/// Limit on the stubs that [`Blocks::stub_batch`] holds in memory.
const MAX_LISTED_STUBS: u64 = 1 << 19;

/// Where the data of an archived block begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PackOffset {
    pub pack: u64,
    pub offset: u32,
}

/// The content of a stub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedBlock {
    pub cid: Cid,
    pub links: Vec<Cid>,
    pub size: u32,
    pub at: PackOffset,
}

/// An [`ArchivedBlock`] without its links.
pub struct Stub {
    pub cid: Cid,
    pub size: u32,
    pub at: PackOffset,
}

/// A number of blocks and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub blocks: u64,
    pub bytes: u64,
}

impl Amount {
    /// Adds one block of `size` bytes.
    pub fn count(&mut self, size: u32) {
        self.blocks += 1;
        self.bytes += u64::from(size);
    }
}

/// Holds the data of archived blocks.
pub trait Archive: Send + Sync {
    /// Reads a block. [`Kind::Corrupt`] means that the pack is missing or damaged; its stubs are
    /// then marked as broken.
    fn read(&self, cid: Cid, at: PackOffset, size: u32)
    -> BoxFuture<'_, Result<Block, StoreError>>;

    /// Whether this repo owns the pack and can read it now, according to a cheap request or a
    /// recent response. If the pack is lost, its stubs are marked as broken.
    fn has_pack(&self, pack: u64) -> BoxFuture<'_, bool>;

    /// Compares the archive with what it should hold, without reading intact packs.
    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// The damaged packs that have stubs.
    fn faults(&self) -> Vec<Fault>;

    /// Frees the space of blocks that have no stub any more.
    fn reclaim(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// The message of an open alert.
    fn problem(&self) -> Option<String>;

    /// The buckets of all tiers, each by its [`bucket_name`](super::bucket_name).
    fn buckets(&self) -> Vec<String>;

    /// The bucket that holds this pack.
    fn bucket_of(&self, pack: u64) -> Option<String>;
}

impl Blocks {
    fn key_of(&self, cid: &Cid) -> BlockKey {
        self.inner.core.index().key(&cid.hash().to_bytes())
    }

    /// Whether reading the block's data costs a request to the archive.
    pub fn is_archived(&self, cid: &Cid) -> bool {
        let key = self.key_of(cid);
        self.inner
            .core
            .index()
            .get(&key)
            .is_some_and(|location| location.is_stub())
    }

    /// The number and total size of the archived blocks.
    pub fn archived(&self) -> Amount {
        self.inner.core.index().archived
    }

    /// The pack of an archived block.
    pub async fn pack_of(&self, cid: &Cid) -> Result<Option<u64>, StoreError> {
        if !self.is_archived(cid) {
            return Ok(None);
        }

        let found = self
            .inner
            .core
            .read_for(&cid.hash().to_bytes(), true, false)
            .await?;
        Ok(found.and_then(|(record, _)| Some(record.archived?.pack)))
    }

    /// Reads an archived block from memory, the disk cache or the archive.
    pub(super) fn get_archived<'a>(
        &'a self,
        cid: &'a Cid,
    ) -> BoxFuture<'a, Result<Option<Bytes>, StoreError>> {
        Box::pin(async move {
            let core = &self.inner.core;
            let key = self.key_of(cid);

            let is_small = self
                .size(cid)
                .await?
                .is_some_and(|size| size <= CACHED_BYTES);
            if is_small
                && let Some(found) = core
                    .cache
                    .get(&key)
                    .filter(|found| found.cid.hash() == cid.hash())
            {
                return Ok(Some(found.data.clone()));
            }

            if let Some(cache) = self.disk_cache()
                && let Some(data) = cache.get(cid, None).await
            {
                return Ok(Some(data));
            }

            let Some(NewBlock { block, links }) = self.load(cid).await? else {
                return Ok(None);
            };
            core.tiering.archive_hits.fetch_add(1, Ordering::Relaxed);
            if let Some(cache) = self.disk_cache() {
                cache.put(block.clone()).await;
            }
            if !is_small {
                return Ok(Some(block.into_data()));
            }

            // A slice would keep the whole download in memory.
            let data = Bytes::copy_from_slice(block.data());
            let meta = Bytes::from(meta(block.cid(), &links));
            let bytes = data.len() + meta.len();
            let record = CheckedRecord {
                cid: *block.cid(),
                meta,
                data: data.clone(),
                archived: None,
            };
            core.cache.put(key, Arc::new(record), bytes);
            Ok(Some(data))
        })
    }

    /// Reads a block from the disk or the archive, and verifies it against the CID with which it
    /// was put. Bypasses the caches, and does not count as a use of the block.
    pub fn load<'a>(&'a self, cid: &'a Cid) -> BoxFuture<'a, Result<Option<NewBlock>, StoreError>> {
        Box::pin(async move {
            let core = &self.inner.core;
            let hash = cid.hash().to_bytes();
            let key = self.key_of(cid);

            let mut last_failure = None;
            while let Some((record, location)) = core.read_for(&hash, true, false).await? {
                let block = match (record.archived, last_failure.take()) {
                    (None, _) => Block::verify(record.cid, record.data.clone()).ok(),
                    (Some(at), Some((failed_at, damage))) if at == failed_at => return Err(damage),
                    (Some(at), _) => match self.read_archive(record.cid, at, location.size()).await
                    {
                        // The block may have moved, and its old pack may be deleted.
                        Err(damage) if damage.kind() == Kind::Corrupt => {
                            last_failure = Some((at, damage));
                            continue;
                        }
                        read => Some(read?),
                    },
                };

                let Some((block, links)) = block.zip(record::meta_links(&record.meta)) else {
                    core.drop_damaged(&key, location, &hash, "the block does not match its CID");
                    break;
                };
                return Ok(Some(NewBlock { block, links }));
            }
            Ok(None)
        })
    }

    /// As [`Blocks::load`], but takes a block of a damaged pack from the caches; `None` if they
    /// lack it.
    pub async fn load_or_cached(&self, cid: &Cid) -> Result<Option<NewBlock>, StoreError> {
        match self.load(cid).await {
            Err(error) if error.kind() == Kind::Corrupt => {}
            loaded => return loaded,
        }

        let Some((record, _)) = self.inner.core.read(&cid.hash().to_bytes(), false).await? else {
            return Ok(None);
        };
        let cached = self.get_archived(cid).await.ok().flatten();
        let block = cached.and_then(|data| Block::verify(record.cid, data).ok());
        Ok(block
            .zip(record::meta_links(&record.meta))
            .map(|(block, links)| NewBlock { block, links }))
    }

    /// Checks the archive, if there is one. A failure is only logged.
    pub async fn check_archive(&self) {
        if let Some(archive) = self.archive()
            && let Err(error) = archive.check().await
        {
            warn!(%error, "failed to check a tier");
        }
    }

    async fn read_archive(&self, cid: Cid, at: PackOffset, size: u32) -> Result<Block, StoreError> {
        let Some(archive) = self.archive() else {
            let message = format!("{cid} is archived, but the repo was opened without its tiers");
            return Err(StoreError::tier(Kind::Offline, message));
        };
        archive.read(cid, at, size).await
    }

    /// Replaces the records of stored blocks by stubs, durably. Their pack must be durable already.
    pub async fn replace_by_stubs(&self, stubs: &[ArchivedBlock]) -> Result<(), StoreError> {
        self.write_stubs(stubs, false).await
    }

    /// As [`Blocks::replace_by_stubs`], for blocks that are not stored. They count as put.
    pub async fn put_stubs(&self, stubs: &[ArchivedBlock]) -> Result<(), StoreError> {
        self.inner.core.admit(0)?;
        self.write_stubs(stubs, true).await
    }

    async fn write_stubs(&self, stubs: &[ArchivedBlock], is_new: bool) -> Result<(), StoreError> {
        for chunk in stubs.chunks(STUBS_PER_JOB) {
            let records = Vec::from_iter(chunk.iter().map(|stub| {
                let (data_len, data) = record::stub(stub.size, stub.at);
                MovedRecord::Tiered {
                    cid: stub.cid.into(),
                    meta: meta(&stub.cid, &stub.links),
                    data,
                    data_len,
                    is_new,
                }
            }));
            self.job(|reply| Job::Move(records, reply)).await?;
        }

        self.sync().await
    }

    /// Replaces stubs by their blocks, which count as read. Durable after [`Blocks::sync`].
    pub async fn restore(&self, blocks: Vec<NewBlock>) -> Result<(), StoreError> {
        self.inner
            .core
            .admit(blocks.iter().map(super::disk_size).sum())?;

        let records = Vec::from_iter(blocks.into_iter().map(|NewBlock { block, links }| {
            let cid = *block.cid();
            let data = block.into_data();
            self.inner.core.tiering.touch(&self.key_of(&cid));
            MovedRecord::Tiered {
                cid: cid.into(),
                meta: meta(&cid, &links),
                data_len: data.len() as u32,
                data,
                is_new: false,
            }
        }));
        self.job(|reply| Job::Move(records, reply)).await
    }

    /// Counts the stubs of every pack, and lists those of the packs in `listed`. A pack without
    /// stubs can be deleted, even if a crash follows, provided that the caller writes no stub
    /// meanwhile. Fails if a stub may have been lost.
    pub async fn census(&self, listed: HashSet<u64>) -> Result<Census, StoreError> {
        // A cancelled caller may have left stubs in the queue.
        self.flush().await?;

        let core = Arc::clone(&self.inner.core);
        let census = spawn_blocking(move || core.census(&listed))
            .await
            .map_err(|_| StoreError::Closed)??;

        // Unlike a sync, this waits for the tombstones of blocks that have just left the index.
        self.flush().await?;
        let lacks_tombstones = &self.inner.core.tiering.lacks_tombstones;
        let mut is_exact = !self.has_unread() && !lacks_tombstones.load(Ordering::Acquire);
        for damage in self.lost().await? {
            is_exact &= match damage.cid {
                Some(cid) => self.has(&cid).await?,
                None => false,
            };
        }
        if is_exact {
            Ok(census)
        } else {
            Err(inexact_census())
        }
    }

    /// The readable stubs of some of `packs`, sorted by offset. The batch covers as many packs as
    /// fit within [`MAX_LISTED_STUBS`], and at least one.
    pub async fn stub_batch(
        &self,
        packs: HashSet<u64>,
    ) -> Result<BTreeMap<u64, Vec<Stub>>, StoreError> {
        let core = Arc::clone(&self.inner.core);
        let list = move || {
            let mut listed: BTreeMap<u64, Vec<Stub>> =
                packs.into_iter().map(|pack| (pack, Vec::new())).collect();
            let mut count = 0;
            for stub in core.readable_stubs() {
                let Some(stubs) = listed.get_mut(&stub.at.pack) else {
                    continue;
                };
                stubs.push(stub);
                count += 1;
                while count > MAX_LISTED_STUBS && listed.len() > 1 {
                    count -= listed.pop_last().map_or(0, |(_, stubs)| stubs.len() as u64);
                }
            }

            for stubs in listed.values_mut() {
                stubs.sort_unstable_by_key(|stub| stub.at);
            }
            listed
        };

        spawn_blocking(list).await.map_err(|_| StoreError::Closed)
    }

    /// The packs that readable stubs point into.
    pub async fn packs_in_use(&self) -> Result<HashSet<u64>, StoreError> {
        let core = Arc::clone(&self.inner.core);
        let reading =
            spawn_blocking(move || core.readable_stubs().map(|stub| stub.at.pack).collect());
        reading.await.map_err(|_| StoreError::Closed)
    }
}

/// The result of [`Blocks::census`].
#[derive(Default)]
pub struct Census {
    /// The blocks that have stubs, by pack.
    pub live: HashMap<u64, Amount>,
    /// The stubs of the requested packs.
    pub listed: BTreeMap<PackOffset, Cid>,
}

impl Core {
    /// The keys of all stubs, in file order.
    pub(super) fn stub_keys(&self) -> impl Iterator<Item = BlockKey> + use<> {
        let mut stubs = Vec::new();
        for shard in 0..=u8::MAX {
            stubs.extend(
                self.index()
                    .shard(shard)
                    .filter(|(_, at, _)| at.is_stub())
                    .map(|(key, at, _)| (at.segment, at.offset, key)),
            );
        }

        stubs.sort_unstable_by_key(|(segment, offset, _)| (*segment, *offset));
        stubs.into_iter().map(|(.., key)| key)
    }

    fn readable_stubs(&self) -> impl Iterator<Item = Stub> {
        self.stub_keys()
            .filter_map(|key| Some(self.stub(&key).ok()??.0))
    }

    fn census(&self, listed: &HashSet<u64>) -> Result<Census, StoreError> {
        let mut census = Census::default();
        for key in self.stub_keys() {
            let Some((Stub { cid, size, at }, _)) = self.stub(&key)? else {
                continue;
            };
            census.live.entry(at.pack).or_default().count(size);
            if listed.contains(&at.pack) {
                census.listed.insert(at, cid);
            }
        }
        Ok(census)
    }

    /// Reads a block's stub, if it still has one. Blocking.
    pub(super) fn stub(&self, key: &BlockKey) -> Result<Option<(Stub, Location)>, StoreError> {
        let io = StoreError::io("reading which packs are in use");

        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let Some(location) = self.index().get(key).filter(|location| location.is_stub()) else {
                return Ok(None);
            };
            let salt = self
                .index()
                .segments
                .get(&location.segment)
                .map(|info| info.salt);
            let Some((salt, file)) = salt.zip(self.file(location.segment).map_err(&io)?) else {
                continue;
            };

            let mut bytes = vec![0; location.total() as usize];
            read_at(&file, &mut bytes, location.offset.into()).map_err(&io)?;
            if let Ok(CheckedRecord {
                cid,
                archived: Some(at),
                ..
            }) = record::check(&bytes.into(), salt, true)
            {
                let size = location.size();
                return Ok(Some((Stub { cid, size, at }, location)));
            }
        }
        Err(inexact_census())
    }
}

fn inexact_census() -> StoreError {
    let message = "no pack is deleted while the repo is damaged, because it may hold the lost blocks; \
     see `ipfs-kit repo verify` and `ipfs-kit tier recover --help`, or restart the \
     daemon if the disk was full";
    StoreError::tier(Kind::Corrupt, message)
}

/// Encodes the meta part of a block's record.
fn meta(cid: &Cid, links: &[Cid]) -> Vec<u8> {
    let mut meta = Vec::new();
    record::push_meta(&mut meta, cid, links);
    meta
}
