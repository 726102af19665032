//! Moves content between the disk and S3 tiers: on request here, and by the watermark in `policy`.

mod policy;
mod upkeep;

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use data_encoding::HEXLOWER;
use futures::{TryStreamExt, future::try_join_all};
use tokio::sync::{Mutex, watch};

use super::Node;
use crate::{
    base::{Cid, HasKind, Kind, Tasks},
    config::Storage,
    content::{CONCURRENT_PINS, Content, ContentError},
    events::Events,
    store::{
        Blocks, DiskCache, Pin, PinKind, Repo, StoreError,
        blocks::Amount,
        pins::{Hold, Owner, OwnerKind},
    },
    tier::{Adopted, TierOptions, Tiers},
};

/// The share of garbage at which a segment is compacted after archiving, in percent.
const COMPACT_PERCENT: u8 = 25;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Tiering {
    pub tiers: Arc<Tiers>,
    /// Offline: nothing is fetched to be moved.
    content: Content,
    /// Held from reading the pins until they are saved, so that no older list replaces a newer one.
    saving: Arc<Mutex<()>>,
}

/// Where the blocks of some content are.
#[derive(Default)]
pub(crate) struct Placement {
    pub local: Amount,
    pub archived: Amount,
    packs: HashSet<u64>,
}

impl Node {
    pub(crate) fn tiering(&self) -> &Tiering {
        &self.inner.tiering
    }
}

/// Gives the block store its disk cache and its tiers, before any service reads it.
pub(super) fn open(repo: &Repo, options: TierOptions, tasks: &Tasks) -> Result<Arc<Tiers>, StoreError> {
    if let Some((folder, bytes)) = &options.disk_cache {
        // Other nodes and other programs may use the folder too.
        let cache = DiskCache::open(folder.join(HEXLOWER.encode(&repo.storage_id())), *bytes);
        let what = format!("the folder {} of cache.disk_path", folder.display());
        repo.blocks().set_disk_cache(cache.map_err(|error| StoreError::Invalid { what, reason: error.to_string() })?);
    }
    Tiers::open(repo, options, tasks)
}

impl Tiering {
    pub(super) fn new(tiers: Arc<Tiers>, content: &Content) -> Self {
        Tiering { tiers, content: content.offline(), saving: Arc::default() }
    }

    /// Only a daemon has `events`. A command without one archives only when its own blocks find no space.
    pub(super) fn start(&self, storage: watch::Receiver<Storage>, events: Option<Events>, tasks: &Tasks) {
        tasks.spawn("tier policy", self.clone().run_policy(storage, events.is_some()));
        if let Some(events) = events {
            tasks.spawn("tier upkeep", self.clone().run_upkeep(events));
        }
    }

    fn blocks(&self) -> &Blocks {
        self.content.repo().blocks()
    }

    /// These DAGs; without any, all that the node keeps, with the files tree if it is complete.
    async fn roots(&self, cids: &[Cid]) -> Result<Vec<Pin>, ContentError> {
        let whole = |cid: Cid| Pin { cid, kind: PinKind::Recursive, name: None };
        if !cids.is_empty() {
            return cids.iter().map(|cid| Ok(self.content.repo().pins().get(cid)?.unwrap_or(whole(*cid)))).collect();
        }
        let mut pins = self.content.kept_roots().try_concat().await?;
        if let Some(root) = self.content.repo().files_root()?
            && self.blocks().has(&root).await?
            && self.content.has_all_blocks(&root).await?
        {
            pins.push(Hold::new(Owner::new(OwnerKind::Files, ""), root).to_pin());
        }
        Ok(pins)
    }

    /// Moves DAGs to a tier; without any, all that is pinned.
    pub async fn archive(&self, cids: &[Cid], tier: Option<&str>) -> Result<Amount, ContentError> {
        self.tiers.require(tier)?;
        let (mut walk, mut moved) = (self.content.blocks_of(&self.roots(cids).await?), Amount::default());
        while let Some(page) = walk.next_page().await? {
            let mut rest = &page[..];
            while !rest.is_empty() {
                Box::pin(self.tiers.archive_pack(tier, &mut rest, &mut moved)).await?;
            }
        }
        self.save_pins().await?;
        self.blocks().compact(COMPACT_PERCENT).await?;
        Ok(moved)
    }

    /// The reverse of [`Tiering::archive`].
    pub async fn restore(&self, cids: &[Cid]) -> Result<Amount, ContentError> {
        self.tiers.require(None)?;
        let roots = self.roots(cids).await?;
        let needed = self.placement_of(&roots).await?.archived.bytes;
        let free = || self.blocks().watermark().saturating_sub(self.blocks().stat().disk_bytes);
        if needed > free() {
            self.blocks().compact(policy::TIGHT_PERCENT).await?;
        }
        if needed > free() {
            let remedy = "archive other content, run 'ipfs-kit repo gc', or raise storage.max";
            let message = format!("this takes {needed} bytes, and {} are left below the watermark; {remedy}", free());
            return Err(StoreError::tier(Kind::Busy, message).into());
        }
        let (mut walk, mut moved, mut left) = (self.content.blocks_of(&roots), Amount::default(), HashSet::new());
        while let Some(page) = walk.next_page().await? {
            Box::pin(self.tiers.restore(page, &mut moved, &mut left)).await?;
        }
        if let Err(error) = Box::pin(self.tiers.reclaim_packs(Some(&left))).await {
            tracing::warn!(%error, "the packs of restored content stay until garbage is collected");
        }
        Ok(moved)
    }

    /// Takes over the content and the pins in a node's folder. Also returns the pins that lack blocks.
    pub async fn recover(&self, tier: &str, from: Option<&str>) -> Result<(Adopted, Vec<Cid>), ContentError> {
        let _adding = self.blocks().adding();
        let (adopted, mut incomplete) = (Box::pin(self.tiers.adopt(tier, from)).await?, Vec::new());
        for some in adopted.pins.chunks(CONCURRENT_PINS) {
            let pinning = Vec::from_iter(some.iter().map(|pin| self.pin_if_complete(pin)));
            incomplete.extend(try_join_all(pinning).await?.into_iter().flatten());
        }
        self.save_pins().await?;
        Ok((adopted, incomplete))
    }

    /// Returns the CID if blocks are missing or damaged. A pin of this node keeps its name.
    async fn pin_if_complete(&self, pin: &Pin) -> Result<Option<Cid>, ContentError> {
        let name = self.content.pinned(&pin.cid)?.and_then(|own| own.name).or_else(|| pin.name.clone());
        match Box::pin(self.content.pin(&pin.cid, pin.kind, name)).await {
            Ok(_) | Err(ContentError::Store(StoreError::PinnedRecursively { .. })) => Ok(None),
            Err(ContentError::NotFoundOffline { .. }) => Ok(Some(pin.cid)),
            Err(error) if error.kind() == Kind::Corrupt => Ok(Some(pin.cid)),
            Err(error) => Err(error),
        }
    }

    async fn save_pins(&self) -> Result<(), ContentError> {
        let _saving = self.saving.lock().await;
        Ok(Box::pin(self.tiers.save_pins(self.roots(&[]).await?)).await?)
    }

    /// Where the blocks of a DAG are; without one, all blocks.
    pub async fn placement(&self, cid: Option<Cid>) -> Result<Placement, ContentError> {
        if let Some(cid) = cid {
            return self.placement_of(&self.roots(&[cid]).await?).await;
        }
        let (all, archived) = (self.blocks().stat(), self.blocks().archived());
        let local = Amount { blocks: all.blocks.saturating_sub(archived.blocks), bytes: all.bytes };
        Ok(Placement { local, archived, ..Placement::default() })
    }

    async fn placement_of(&self, roots: &[Pin]) -> Result<Placement, ContentError> {
        let (mut walk, mut found) = (self.content.blocks_of(roots), Placement::default());
        while let Some(page) = walk.next_page().await? {
            for cid in page {
                let Some(size) = self.blocks().size(&cid).await?.filter(|_| cid.hash().code() != 0) else { continue };
                let pack = self.blocks().pack_of(&cid).await?;
                found.packs.extend(pack);
                if pack.is_some() { &mut found.archived } else { &mut found.local }.count(size);
                tokio::task::consume_budget().await;
            }
        }
        Ok(found)
    }

    /// The URLs of the folders with blocks of a DAG, if this node has all of it.
    pub async fn locations(&self, cid: Cid) -> BTreeSet<String> {
        if !self.blocks().has_archive() {
            return BTreeSet::new();
        }
        let found = Box::pin(self.placement(Some(cid))).await.unwrap_or_default();
        found.packs.into_iter().filter_map(|pack| self.tiers.url_of(pack).ok()).collect()
    }
}
