//! S3 tiers: the [`Archive`] of the block store. Blocks are packed into CAR objects; the store keeps a stub of each.
//!
//! `node` decides which blocks move. Invariants: a stub is written only after its pack is confirmed; a pack is deleted
//! only when no stub points into it, durably; a node deletes only objects that it has recorded, in a folder of its own;
//! every block that is read is hashed. Start reading at `packs.rs`.

mod alerts;
mod bucket;
mod catalog;
mod credentials;
mod download;
mod format;
mod options;
mod ownership;
mod packs;
mod recovery;
mod transport;

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError, Weak,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use futures::{TryFutureExt, future::BoxFuture};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) use self::{
    alerts::{ALERTS, TierAlert},
    options::{TierOptions, TierSpec, check_endpoint},
    recovery::Adopted,
};
use self::{
    bucket::Bucket,
    catalog::Catalog,
    download::{Downloads, Object},
};
use crate::{
    base::{Block, Cid, HasKind, Kind, Tasks, random, spawn_blocking},
    store::{
        Blocks, Repo, StoreError,
        blocks::{Archive, PackOffset, bucket_name},
    },
};

const MAX_TIERS: usize = 16;
/// Larger blocks are hashed on another thread.
const INLINE_HASH_BYTES: usize = 64 << 10;

type Result<T, E = StoreError> = std::result::Result<T, E>;

/// The tiers of a node.
pub(crate) struct Tiers {
    repo: Repo,
    folder_id: Vec<u8>,
    options: TierOptions,
    catalog: Catalog,
    downloads: Downloads,
    /// Held while packs, stubs or tiers change.
    work: tokio::sync::Mutex<()>,
    requests: Arc<AtomicU64>,
    exist: watch::Sender<bool>,
}

/// A tier, and what this node has in it.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Tier {
    #[serde(flatten)]
    pub spec: TierSpec,
    /// This node's folder below the URL
    pub folder: String,
    /// Its CAR objects
    pub packs: u64,
    /// Their bytes
    pub bytes: u64,
}

impl Tiers {
    /// Connects the repo's block store to its tiers. Sends no request.
    pub fn open(repo: &Repo, options: TierOptions, tasks: &Tasks) -> Result<Arc<Tiers>> {
        let (requests, work, exist): (Arc<AtomicU64>, _, _) = Default::default();
        let catalog =
            Catalog::load(repo.state().clone(), &|spec, folder| Bucket::new(spec, folder, &options, requests.clone()))?;
        let downloads = Downloads::new(options.buffer_bytes(), tasks.clone());
        let (repo, folder_id) = (repo.clone(), ownership::identify(repo.dir()));
        let tiers = Arc::new(Tiers { repo, folder_id, options, catalog, downloads, work, requests, exist });
        tiers.attach();
        Ok(tiers)
    }

    fn attach(self: &Arc<Self>) {
        let exist = !self.catalog.buckets().is_empty();
        self.blocks().set_archive(exist.then(|| Arc::downgrade(self) as Weak<dyn Archive>));
        self.exist.send_replace(exist);
    }

    /// Waits until the node has a tier.
    pub async fn in_use(&self) {
        let _ = self.exist.subscribe().wait_for(|exist| *exist).await;
    }

    fn blocks(&self) -> &Blocks {
        self.repo.blocks()
    }

    /// Adds a tier that has passed a probe, or changes how an existing one is reached.
    pub async fn add(self: &Arc<Self>, spec: TierSpec) -> Result<Tier> {
        let _work = self.work.lock().await;
        let mut buckets = self.catalog.buckets();
        let known = buckets.iter().position(|bucket| bucket.spec.name == spec.name);
        let folder = match known {
            Some(at) => buckets[at].folder.clone(),
            // Two repos may have one key.
            None if buckets.len() < MAX_TIERS => format!("{}-{:08x}", self.repo.peer_id(), random::u64() as u32),
            None => return Err(StoreError::tier(Kind::Invalid, format!("a node has at most {MAX_TIERS} tiers"))),
        };
        let bucket = Arc::new(Bucket::new(spec, folder, &self.options, self.requests.clone())?);
        bucket.probe().await?;
        self.check_has_packs(&bucket).await?;
        let repo = self.repo.clone();
        spawn_blocking(move || repo.allow_stubs()).await.map_err(|_| StoreError::Closed)??;
        self.catalog.set_owner(&bucket, self.folder_id.clone()).await?;
        match known {
            Some(at) => buckets[at] = bucket.clone(),
            None => buckets.push(bucket.clone()),
        }
        self.catalog.set_buckets(buckets).await?;
        self.attach();
        Ok(self.describe(&bucket))
    }

    /// Refuses a new address for a tier at which none of its packs is.
    async fn check_has_packs(&self, bucket: &Bucket) -> Result<()> {
        let packs = self.catalog.packs(&|pack| pack.tier == bucket.spec.name && pack.is_complete);
        let listed = bucket.list(Some(&bucket.folder)).await?;
        if packs.is_empty() || packs.iter().any(|(id, _)| listed.contains(&format::car_name(*id))) {
            return Ok(());
        }
        let message = format!(
            "the tier {} exists, and its packs are not in {}; choose another name",
            bucket.spec.name,
            bucket.url()
        );
        Err(StoreError::tier(Kind::Conflict, message))
    }

    /// Removes a tier without packs.
    pub async fn remove(self: &Arc<Self>, name: &str) -> Result<Tier> {
        let _work = self.work.lock().await;
        let bucket = self.catalog.bucket(Some(name))?;
        let tier = self.describe(&bucket);
        if tier.packs > 0 {
            let remedy = "restore or unpin their content, and run 'ipfs-kit repo gc'";
            return Err(StoreError::tier(
                Kind::Conflict,
                format!("the tier {name} has {} pack(s); {remedy}", tier.packs),
            ));
        }
        // A server that is gone must not keep its tier alive.
        if let Err(error) = self.purge(&bucket).and_then(|()| bucket.delete(format::PINS)).await {
            tracing::warn!(%error, folder = bucket.url(), "unused objects may be left");
        }
        let mut buckets = self.catalog.buckets();
        buckets.retain(|other| other.spec.name != name);
        self.catalog.set_buckets(buckets).await?;
        self.attach();
        Ok(tier)
    }

    pub fn list(&self) -> Vec<Tier> {
        self.catalog.buckets().iter().map(|bucket| self.describe(bucket)).collect()
    }

    /// Fails without this tier, or without any.
    pub fn require(&self, tier: Option<&str>) -> Result<()> {
        self.catalog.bucket(tier).map(drop)
    }

    fn describe(&self, bucket: &Bucket) -> Tier {
        let packs = self.catalog.packs(&|pack| pack.tier == bucket.spec.name && pack.is_complete);
        let bytes = packs.iter().map(|(_, pack)| pack.bytes).sum();
        Tier { spec: bucket.spec.clone(), folder: bucket.folder.clone(), packs: packs.len() as u64, bytes }
    }

    /// The URL of the folder with this pack.
    pub fn url_of(&self, pack: u64) -> Result<String> {
        Ok(self.object(pack)?.bucket.url())
    }

    /// Requests since the start, repeated ones too.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Frees the memory of downloads that are no longer read.
    pub fn expire_downloads(&self) {
        self.downloads.expire();
    }

    fn object(&self, pack: u64) -> Result<Object> {
        let unknown = || StoreError::tier(Kind::Corrupt, format!("no tier has the pack {}", format::car_name(pack)));
        let row = self.catalog.pack(pack).ok_or_else(unknown)?;
        Ok(Object { bucket: self.catalog.bucket(Some(&row.tier))?, pack, bytes: row.bytes })
    }

    async fn read_block(&self, cid: Cid, at: PackOffset, size: u32) -> Result<Block> {
        let (object, range) = (self.object(at.pack)?, u64::from(at.offset)..u64::from(at.offset) + u64::from(size));
        if let Some(block) = verify(cid, self.downloads.read(&object, range.clone()).await?).await {
            return Ok(block);
        }
        // The bytes may have been damaged on their way, or be older than a repair.
        verify(cid, self.downloads.read_anew(&object, range).await?).await.ok_or_else(|| {
            let (url, name) = (object.bucket.url(), format::car_name(at.pack));
            StoreError::tier(Kind::Corrupt, format!("{url}/{name} has other bytes at offset {}", at.offset))
        })
    }
}

impl Archive for Tiers {
    fn read(&self, cid: Cid, at: PackOffset, size: u32) -> BoxFuture<'_, Result<Block>> {
        let explain = move |error: StoreError| match error.kind() {
            Kind::Corrupt => StoreError::tier(
                Kind::Corrupt,
                format!("the archived block {cid} is damaged: {error}; {}", alerts::REPAIR),
            ),
            _ => error,
        };
        Box::pin(async move { self.read_block(cid, at, size).await.map_err(explain) })
    }

    fn reclaim(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.reclaim_packs(None))
    }

    fn problem(&self) -> Option<String> {
        self.alerts().pop().map(|alert| alert.message)
    }

    fn buckets(&self) -> Vec<String> {
        let buckets = self.catalog.buckets();
        buckets.iter().map(|bucket| bucket_name(&bucket.spec.url, bucket.spec.endpoint.as_deref())).collect()
    }

    fn bucket_of(&self, pack: u64) -> Option<String> {
        let bucket = self.object(pack).ok()?.bucket;
        Some(bucket_name(&bucket.spec.url, bucket.spec.endpoint.as_deref()))
    }
}

async fn verify(cid: Cid, data: Bytes) -> Option<Block> {
    if data.len() <= INLINE_HASH_BYTES {
        return Block::verify(cid, data).ok();
    }
    spawn_blocking(move || Block::verify(cid, data).ok()).await.ok()?
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
