//! S3 tiers: the [`Archive`] of the block store. Blocks are packed into CAR objects; the store
//! keeps a stub of each.
//!
//! `node` decides which blocks move. Invariants: a stub is written only after its pack is
//! confirmed; a pack is deleted only when no stub points into it, durably; a node deletes only
//! objects that it has recorded, in a folder of its own; every block that is read is hashed; the
//! blocks of a damaged pack count as absent. Start reading at `packs.rs`, then `check.rs` and
//! `ownership.rs`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod alerts;
mod branches;
mod bucket;
mod catalog;
mod check;
mod credentials;
mod damage;
mod download;
mod failure;
mod folder;
mod format;
mod key_file;
mod key_service;
mod listing;
mod objects;
mod options;
mod ownership;
mod packs;
mod provider;
mod recovery;
mod transport;

use std::collections::HashMap;
use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use ipfs_kit_base::{Block, Cid, HasKind, Kind, Tasks, spawn_blocking, units::plural};
use ipfs_kit_store::{
    Blocks, Fault, Repo, StoreError,
    blocks::{Archive, PackOffset, bucket_name},
};

pub use self::alerts::{ALERTS, TierAlert};
pub use self::check::{Checked, DamagedPack, Depth};
pub use self::folder::{BucketAddress, BucketFolder, ListedObject, Listing};
pub use self::options::{TierOptions, TierSpec, check_endpoint};
pub use self::recovery::Adopted;
use self::{
    bucket::Bucket,
    catalog::Catalog,
    damage::PresenceCache,
    download::{Downloads, Object},
    objects::ObjectInfo,
};

const MAX_TIERS: usize = 16;
/// Larger blocks are hashed on another thread.
const INLINE_HASH_BYTES: usize = 64 << 10;

type Result<T, E = StoreError> = std::result::Result<T, E>;

/// The tiers of a node.
pub struct Tiers {
    repo: Repo,
    /// The identity of the repo's folder, which differs in a copy of the repo.
    folder_id: Vec<u8>,
    options: TierOptions,
    catalog: Catalog,
    downloads: Downloads,
    /// Held while packs, stubs or tiers change.
    work: tokio::sync::Mutex<()>,
    /// Held while packs are marked as damaged or intact. A holder of `work` or `presence` may take
    /// it.
    marking: tokio::sync::Mutex<()>,
    presence: tokio::sync::Mutex<PresenceCache>,
    /// The damaged packs that a check has read, with their objects at the time. Routine checks skip
    /// them until the object changes.
    confirmed_damaged: Mutex<HashMap<u64, ObjectInfo>>,
    moves: AtomicU64,
    has_written: AtomicBool,
    requests: Arc<AtomicU64>,
    has_tiers: watch::Sender<bool>,
}

/// A tier, and what this node has in it.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Tier {
    #[serde(flatten)]
    pub spec: TierSpec,
    /// This node's folder below the URL
    pub folder: String,
    /// The number of packs (CAR objects) in the folder
    pub packs: u64,
    /// The total size of the packs, in bytes
    pub bytes: u64,
    /// Whether the server honours conditional writes; null before the test
    #[serde(default)]
    pub conditional_writes: Option<bool>,
}

impl Tiers {
    /// Connects the repo's block store to its tiers. Sends no request.
    pub async fn open(repo: &Repo, options: TierOptions, tasks: &Tasks) -> Result<Arc<Tiers>> {
        let requests = Arc::<AtomicU64>::default();
        let catalog = Catalog::load(repo.state().clone(), &|spec, folder| {
            Bucket::new(spec, folder, &options, requests.clone())
        })?;
        repo.blocks().mark_broken(catalog.damaged_packs()).await?;

        let tiers = Arc::new(Tiers {
            repo: repo.clone(),
            folder_id: ownership::identify(repo.dir()),
            downloads: Downloads::new(options.buffer_bytes(), tasks.clone()),
            options,
            catalog,
            requests,
            work: Default::default(),
            marking: Default::default(),
            presence: Default::default(),
            confirmed_damaged: Default::default(),
            moves: Default::default(),
            has_written: Default::default(),
            has_tiers: Default::default(),
        });
        tiers.attach();
        Ok(tiers)
    }

    fn connect(&self, spec: TierSpec, folder: String) -> Result<Arc<Bucket>> {
        Bucket::new(spec, folder, &self.options, self.requests.clone()).map(Arc::new)
    }

    /// Makes this the block store's archive if there are tiers, and detaches it otherwise.
    fn attach(self: &Arc<Self>) {
        let has_tiers = !self.catalog.buckets().is_empty();
        self.blocks()
            .set_archive(has_tiers.then(|| Arc::downgrade(self) as Weak<dyn Archive>));
        self.has_tiers.send_replace(has_tiers);
    }

    /// Waits until the node has a tier.
    pub async fn in_use(&self) {
        let _ = self
            .has_tiers
            .subscribe()
            .wait_for(|has_tiers| *has_tiers)
            .await;
    }

    fn blocks(&self) -> &Blocks {
        self.repo.blocks()
    }

    /// Adds a tier that has passed a probe, or changes how an existing one is reached. A copy of a
    /// repo gets a folder of its own, unless the bucket is newer.
    pub async fn add(self: &Arc<Self>, spec: TierSpec) -> Result<()> {
        let _work = self.work.lock().await;
        let known = self.catalog.bucket(Some(&spec.name)).ok();
        let folder = match &known {
            Some(known) => known.folder.clone(),
            None if self.catalog.buckets().len() < MAX_TIERS => self.new_folder_name(),
            None => {
                return Err(StoreError::tier(
                    Kind::Invalid,
                    format!("a node can have at most {MAX_TIERS} tiers"),
                ));
            }
        };

        let stored = known.as_ref().map(|known| known.spec.clone());
        let spec =
            provider::negotiate(spec, stored, &folder, &self.options, &self.requests).await?;
        let bucket = self.connect(spec, folder)?;
        bucket.probe().await?;

        match &known {
            None => {
                self.catalog
                    .set_owner(&bucket, self.folder_id.clone())
                    .await?
            }
            Some(known)
                if known.url() == bucket.url() && known.spec.endpoint == bucket.spec.endpoint => {}
            Some(_) => {
                self.require_packs(&bucket).await?;
                self.catalog.forget_etags(&bucket).await?;
            }
        }
        self.test_conditions(&bucket).await?;

        let repo = self.repo.clone();
        spawn_blocking(move || repo.allow_stubs())
            .await
            .map_err(|_| StoreError::Closed)??;
        self.catalog.put_bucket(bucket.clone()).await?;
        self.attach();

        if self.is_copy(&bucket)? {
            self.read_owner(&bucket).await?;
            if !self.catalog.ownership(&bucket)?.is_superseded {
                self.move_to_new_folder(&bucket).await?;
            }
        }
        Ok(())
    }

    /// Refuses a new address for a tier unless it has every pack that is in use and not known to be
    /// lost.
    async fn require_packs(&self, bucket: &Bucket) -> Result<()> {
        let in_use = self.blocks().packs_in_use().await?;
        let mut needed = self.catalog.complete_packs(bucket);
        needed.retain(|(id, _)| in_use.contains(id) && self.catalog.damage(*id).is_none());

        let listing = bucket.objects(&bucket.folder).await?;
        let names = needed
            .iter()
            .map(|(id, pack)| (format::car_name(*id), pack));
        let lacking: Vec<_> = names
            .filter(|(name, pack)| pack.damage_in(listing.get(name)).is_some())
            .collect();
        let Some((example, _)) = lacking.first() else {
            return Ok(());
        };

        let message = format!(
            "the tier {} exists, but its packs are not in {}: it lacks {} of {}, such as \
             {example}. Copy them there and try again, or choose another name for a new tier",
            bucket.spec.name,
            bucket.url(),
            lacking.len(),
            needed.len()
        );
        Err(StoreError::tier(Kind::Conflict, message))
    }

    /// Removes a tier without packs.
    pub async fn remove(self: &Arc<Self>, name: &str) -> Result<Tier> {
        let _work = self.work.lock().await;
        let bucket = self.catalog.bucket(Some(name))?;
        let tier = self.describe(&bucket);
        if tier.packs > 0 {
            let message = format!(
                "the tier {name} still has {}; restore or unpin the archived content, and run \
                 `ipfs-kit repo gc`",
                plural(tier.packs, "pack")
            );
            return Err(StoreError::tier(Kind::Conflict, message));
        }

        // A tier can be removed even if its server no longer exists.
        if let Err(error) = self.empty_folder(&bucket).await {
            warn!(
                %error,
                folder = bucket.url(),
                "failed to empty the tier's folder; unused objects may be left"
            );
        }

        let mut buckets = self.catalog.buckets();
        buckets.retain(|other| other.spec.name != name);
        self.catalog.set_buckets(buckets).await?;
        self.attach();
        Ok(tier)
    }

    async fn empty_folder(&self, bucket: &Bucket) -> Result<()> {
        self.advance(bucket).await?;
        self.purge(bucket).await?;

        let branches = self.catalog.branch_objects(bucket)?.into_keys().collect();
        self.delete_branches(bucket, branches).await?;
        bucket.delete(format::PINS).await?;
        bucket.delete(format::OWNER).await
    }

    pub fn list(&self) -> Vec<Tier> {
        self.catalog
            .buckets()
            .iter()
            .map(|bucket| self.describe(bucket))
            .collect()
    }

    /// Fails if the named tier does not exist or, without a name, if there is no tier.
    pub fn require(&self, tier: Option<&str>) -> Result<()> {
        self.catalog.bucket(tier).map(drop)
    }

    pub fn get(&self, name: &str) -> Result<Tier> {
        Ok(self.describe(&*self.catalog.bucket(Some(name))?))
    }

    pub fn is_pack_in(&self, pack: u64, tier: &str) -> bool {
        self.catalog
            .pack(pack)
            .is_some_and(|pack| pack.tier == tier)
    }

    fn describe(&self, bucket: &Bucket) -> Tier {
        let packs = self.catalog.complete_packs(bucket);
        Tier {
            spec: bucket.current_spec(),
            folder: bucket.folder.clone(),
            packs: packs.len() as u64,
            bytes: packs.iter().map(|(_, pack)| pack.bytes).sum(),
            conditional_writes: self
                .catalog
                .ownership(bucket)
                .ok()
                .and_then(|own| own.conditional_writes),
        }
    }

    /// The URL of the folder with this pack.
    pub fn url_of(&self, pack: u64) -> Result<String> {
        Ok(self.object(pack)?.bucket.url())
    }

    /// The number of requests since the start, including retries.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// A number that rises from 0 when blocks have moved to or from a tier, or packs were lost or
    /// have come back.
    pub fn moves(&self) -> u64 {
        self.moves.load(Ordering::Acquire)
    }

    /// Whether this process has changed a bucket.
    pub fn has_written(&self) -> bool {
        self.has_written.load(Ordering::Relaxed)
    }

    fn note_move(&self) {
        self.moves.fetch_add(1, Ordering::AcqRel);
    }

    pub fn options(&self) -> &TierOptions {
        &self.options
    }

    /// Frees the memory of downloads that are no longer read.
    pub fn expire_downloads(&self) {
        self.downloads.expire();
    }

    fn object(&self, pack: u64) -> Result<Object> {
        let unknown = || {
            StoreError::tier(
                Kind::Corrupt,
                format!("no tier has the pack {}", format::car_name(pack)),
            )
        };
        let row = self.catalog.pack(pack).ok_or_else(unknown)?;

        Ok(Object {
            bucket: self.catalog.bucket(Some(&row.tier))?,
            pack,
            bytes: row.bytes,
        })
    }

    async fn read_block(&self, cid: Cid, at: PackOffset, size: u32) -> Result<Block> {
        let object = self.object(at.pack)?;
        let range = u64::from(at.offset)..u64::from(at.offset) + u64::from(size);
        if let Some(block) = verify(cid, self.downloads.read(&object, range.clone()).await?).await {
            return Ok(block);
        }

        // The bytes may have been damaged in transit, or have been cached before a repair.
        let data = self.downloads.read_uncached(&object, range).await?;
        verify(cid, data).await.ok_or_else(|| {
            let url = object.bucket.url();
            let name = format::car_name(at.pack);
            let message = format!("{url}/{name} is corrupt at offset {}", at.offset);
            StoreError::tier(Kind::Corrupt, message)
        })
    }
}

impl Archive for Tiers {
    fn read(&self, cid: Cid, at: PackOffset, size: u32) -> BoxFuture<'_, Result<Block>> {
        Box::pin(async move {
            match self.read_block(cid, at, size).await {
                Err(error) if error.kind() == Kind::Corrupt => {
                    self.record_failed_read(cid, at.pack, &error).await?;
                    let message = format!(
                        "the archived block {cid} is damaged: {error}; {}",
                        alerts::REPAIR
                    );
                    Err(StoreError::tier(Kind::Corrupt, message))
                }
                read => read,
            }
        })
    }

    fn has_pack(&self, pack: u64) -> BoxFuture<'_, bool> {
        Box::pin(self.is_present(pack))
    }

    fn check(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let mut report = Tiers::check(self, Depth::Requested(0.0)).await;
            report.failures.pop().map_or(Ok(()), Err)
        })
    }

    fn faults(&self) -> Vec<Fault> {
        let fault = |pack: DamagedPack| {
            let reason = format!(
                "{}; {} lost, `ipfs-kit tier check` lists the affected pins",
                pack.reason,
                plural(pack.blocks, "block")
            );
            Fault::of(pack.object, reason)
        };
        self.damaged().into_iter().map(fault).collect()
    }

    fn reclaim(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.reclaim_packs(None))
    }

    fn problem(&self) -> Option<String> {
        self.alerts().pop().map(|alert| alert.message)
    }

    fn buckets(&self) -> Vec<String> {
        let buckets = self.catalog.buckets();
        buckets
            .iter()
            .map(|bucket| bucket_name(&bucket.spec.url, bucket.spec.endpoint.as_deref()))
            .collect()
    }

    fn bucket_of(&self, pack: u64) -> Option<String> {
        let bucket = self.object(pack).ok()?.bucket;
        Some(bucket_name(
            &bucket.spec.url,
            bucket.spec.endpoint.as_deref(),
        ))
    }
}

async fn verify(cid: Cid, data: Bytes) -> Option<Block> {
    if data.len() <= INLINE_HASH_BYTES {
        return Block::verify(cid, data).ok();
    }
    spawn_blocking(move || Block::verify(cid, data).ok())
        .await
        .ok()?
}
