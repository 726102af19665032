//! Moves content between the disk and S3 tiers: on request here, and by the watermark in `policy`.

mod policy;
mod recovery;
mod upkeep;

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use data_encoding::HEXLOWER;
use futures::TryStreamExt;
use tokio::sync::{Mutex, watch};

use ipfs_kit_base::{
    Cid, Kind, Tasks, time,
    units::{format_size, plural},
};
use ipfs_kit_config::Storage;
use ipfs_kit_ipfs::content::{Content, ContentError, Incomplete, Lack, PinnedBlocks};
use ipfs_kit_store::{
    Blocks, DiskCache, Pin, PinKind, Repo, StoreError,
    blocks::Amount,
    pins::{Hold, Owner, OwnerKind},
};
use ipfs_kit_tier::{Checked, Depth, Tier, TierOptions, TierSpec, Tiers};

use self::recovery::{RootChanges, SettledRoots};
use super::Node;
use crate::events::Events;

/// The share of garbage at which a segment is compacted after archiving, in percent.
const COMPACT_PERCENT: u8 = 25;
/// How long archiving delays saving the list of pins. Saving it would copy blocks with links that
/// are about to be archived anyway.
const MAX_LIST_DELAY: Duration = Duration::from_secs(60);
/// The maximum number of incomplete roots that an error names.
const MAX_NAMED_ROOTS: usize = 100;

/// Archives and restores a node's content. Cheap to clone.
#[derive(Clone)]
pub struct Tiering {
    pub tiers: Arc<Tiers>,
    /// An offline handle, so that no block is fetched only to be moved.
    content: Content,
    /// Held from reading the pins until they are saved, so that no older list replaces a newer one.
    settled: Arc<Mutex<SettledRoots>>,
    /// `None` if the node has started without a tier.
    changes: Option<Arc<RootChanges>>,
}

/// Where the blocks of some content are.
#[derive(Default)]
pub struct Placement {
    pub local: Amount,
    pub archived: Amount,
    /// The blocks in damaged packs.
    pub lost_blocks: u64,
    packs: HashSet<u64>,
}

impl Node {
    pub fn tiering(&self) -> &Tiering {
        &self.inner.tiering
    }
}

/// Gives the block store its disk cache and its tiers, before any service reads it.
pub(super) async fn open(
    repo: &Repo,
    options: TierOptions,
    tasks: &Tasks,
) -> Result<Arc<Tiers>, StoreError> {
    if let Some((folder, bytes)) = &options.disk_cache {
        // Other nodes and other programs may use the folder too.
        let cache = DiskCache::open(folder.join(HEXLOWER.encode(&repo.storage_id())), *bytes);
        let what = format!("the folder {} of `cache.disk_path`", folder.display());
        repo.blocks()
            .set_disk_cache(cache.map_err(|error| StoreError::Invalid {
                what,
                reason: error.to_string(),
            })?);
    }
    Tiers::open(repo, options, tasks).await
}

impl Tiering {
    pub(super) fn new(tiers: Arc<Tiers>, content: &Content) -> Self {
        let has_tiers = !tiers.list().is_empty();
        Tiering {
            tiers,
            changes: has_tiers.then(|| Arc::new(RootChanges::watch(content.repo()))),
            content: content.offline(),
            settled: Arc::default(),
        }
    }

    /// Starts the background tasks. Only a daemon has `events`; a command without a daemon archives
    /// only when there is no space for its own blocks.
    pub(super) fn start(
        &self,
        storage: watch::Receiver<Storage>,
        events: Option<Events>,
        tasks: &Tasks,
    ) {
        tasks.spawn(
            "tier policy",
            self.clone().run_policy(storage, events.is_some()),
        );
        if let Some(events) = events {
            tasks.spawn("tier upkeep", self.clone().run_upkeep(events));
        }
    }

    fn blocks(&self) -> &Blocks {
        self.content.repo().blocks()
    }

    /// The pins of `cids`. If that is empty: all roots that the node keeps, incomplete ones
    /// included.
    async fn roots(&self, cids: &[Cid]) -> Result<Vec<Pin>, ContentError> {
        let recursive_pin = |cid: Cid| Pin {
            cid,
            kind: PinKind::Recursive,
            name: None,
        };
        if !cids.is_empty() {
            return cids
                .iter()
                .map(|cid| {
                    Ok(self
                        .content
                        .repo()
                        .pins()
                        .get(cid)?
                        .unwrap_or(recursive_pin(*cid)))
                })
                .collect();
        }

        let mut pins = self.content.kept_roots().try_concat().await?;
        if let Some(root) = self.content.repo().files_root()?
            && (self.blocks().is_archived(&root) || self.blocks().has(&root).await?)
        {
            pins.push(Hold::new(Owner::new(OwnerKind::Files, ""), root).to_pin());
        }
        pins.extend(
            self.content
                .repo()
                .pins()
                .holds_of(OwnerKind::Recovery)?
                .iter()
                .map(Hold::to_pin),
        );
        Ok(pins)
    }

    /// Adds or changes a tier, and checks it. Problems are reported as alerts.
    pub async fn add(&self, spec: TierSpec) -> Result<Tier, ContentError> {
        let name = spec.name.clone();
        Box::pin(self.tiers.add(spec)).await?;

        self.tiers.check(Depth::Requested(0.0)).await;
        if self.tiers.needs_list() {
            self.publish().await?;
        }
        Ok(self.tiers.get(&name)?)
    }

    /// Checks all tiers, and reads `percent` of their packs. Also returns the content that has
    /// blocks in damaged ones.
    pub async fn check(&self, percent: f64) -> Result<(Checked, Vec<Incomplete>), ContentError> {
        self.tiers.require(None)?;
        let mut checked = self.tiers.check(Depth::Requested(percent)).await;

        if checked.failures.is_empty() {
            match self.publish().await {
                Err(ContentError::Store(error)) => checked.obstacles.push(error),
                published => _ = published?,
            }
        }

        let roots = if self.blocks().has_broken() {
            self.roots(&[]).await?
        } else {
            Vec::new()
        };
        Ok((
            checked,
            Box::pin(self.content.incomplete(&roots, Lack::InDamagedPack)).await?,
        ))
    }

    /// Returns `moved` if the DAGs are complete. Otherwise the error lists the incomplete ones, and
    /// starts with `verb`, such as "archived".
    async fn require_complete(
        &self,
        roots: &[Pin],
        verb: &str,
        moved: Amount,
    ) -> Result<Amount, ContentError> {
        let incomplete = Box::pin(self.content.incomplete(roots, Lack::Any)).await?;
        if incomplete.is_empty() {
            return Ok(moved);
        }

        let mut message = format!(
            "{verb} {}, but this node lacks blocks of {}; `ipfs-kit pin add` fetches them from \
             peers, and `ipfs-kit tier check` shows whether the bucket has lost them",
            plural(moved.blocks, "block"),
            plural(incomplete.len(), "root")
        );
        for root in incomplete.iter().take(MAX_NAMED_ROOTS) {
            message = format!("{message}\n{}", root.describe("incomplete"));
        }
        Err(StoreError::tier(Kind::NotFound, message).into())
    }

    /// Moves DAGs to a tier; without any, all that is pinned.
    pub async fn archive(&self, cids: &[Cid], tier: Option<&str>) -> Result<Amount, ContentError> {
        self.tiers.require(tier)?;
        let roots = self.roots(cids).await?;

        let mut walk = self.content.blocks_of(&roots).skipping_missing();
        let mut moved = Amount::default();
        let mut delaying = Some(self.settled.lock().await);
        let began = time::now();
        while let Some(page) = walk.next_page().await? {
            let mut rest = &page[..];
            while !rest.is_empty() {
                Box::pin(self.tiers.archive_pack(tier, &mut rest, &mut moved)).await?;
                drop(delaying.take_if(|_| began.elapsed() > MAX_LIST_DELAY));
            }
        }
        drop(delaying);

        self.publish().await?;
        self.blocks().compact(COMPACT_PERCENT).await?;

        // The files tree may refer to content that was never fetched.
        let promised = if cids.is_empty() {
            self.content.kept_roots().try_concat().await?
        } else {
            roots
        };
        self.require_complete(&promised, "archived", moved).await
    }

    /// The reverse of [`Tiering::archive`].
    pub async fn restore(&self, cids: &[Cid]) -> Result<Amount, ContentError> {
        self.tiers.require(None)?;
        self.blocks().check_archive().await;

        let roots = self.roots(cids).await?;
        let needed = self
            .placement_of(self.content.blocks_of(&roots).skipping_missing())
            .await?
            .archived
            .bytes;
        let free = || {
            self.blocks()
                .watermark()
                .saturating_sub(self.blocks().stat().disk_bytes)
        };
        if needed > free() {
            self.blocks().compact(policy::TIGHT_PERCENT).await?;
        }
        if needed > free() {
            let message = format!(
                "not enough space to restore: {} needed, {} left below the watermark; archive \
                 other content, run `ipfs-kit repo gc`, or raise `storage.max`",
                format_size(needed),
                format_size(free())
            );
            return Err(StoreError::tier(Kind::Busy, message).into());
        }

        let mut walk = self.content.blocks_of(&roots).skipping_missing();
        let mut moved = Amount::default();
        let mut source_packs = HashSet::new();
        while let Some(page) = walk.next_page().await? {
            Box::pin(self.tiers.restore(page, &mut moved, &mut source_packs)).await?;
        }

        if let Err(error) = Box::pin(self.tiers.reclaim_packs(Some(&source_packs))).await {
            warn!(%error, "failed to delete restored packs; garbage collection will retry");
        }
        self.require_complete(&roots, "restored", moved).await
    }

    /// Where the blocks of a DAG are; without one, all blocks.
    pub async fn placement(&self, cid: Option<Cid>) -> Result<Placement, ContentError> {
        if let Some(cid) = cid {
            return self
                .placement_of(self.content.blocks_of(&self.roots(&[cid]).await?))
                .await;
        }

        let all = self.blocks().stat();
        let archived = self.blocks().archived();
        let local = Amount {
            blocks: all.blocks.saturating_sub(archived.blocks),
            bytes: all.bytes,
        };
        let lost_blocks = self.blocks().broken_packs().values().sum();
        Ok(Placement {
            local,
            archived,
            lost_blocks,
            ..Placement::default()
        })
    }

    async fn placement_of(&self, mut walk: PinnedBlocks) -> Result<Placement, ContentError> {
        let mut placement = Placement::default();
        while let Some(page) = walk.next_page().await? {
            for cid in page {
                placement.lost_blocks += u64::from(self.blocks().is_broken(&cid));

                // Identity CIDs (hash code 0) are not stored anywhere.
                let Some(size) = self
                    .blocks()
                    .size(&cid)
                    .await?
                    .filter(|_| cid.hash().code() != 0)
                else {
                    continue;
                };

                let pack = self.blocks().pack_of(&cid).await?;
                placement.packs.extend(pack);
                if pack.is_some() {
                    placement.archived.count(size);
                } else {
                    placement.local.count(size);
                }
                tokio::task::consume_budget().await;
            }
        }
        Ok(placement)
    }

    /// The URLs of the folders with blocks of a DAG, if this node has all of it.
    pub async fn locations(&self, cid: Cid) -> BTreeSet<String> {
        if !self.blocks().has_archive() {
            return BTreeSet::new();
        }

        let placement = Box::pin(self.placement(Some(cid)))
            .await
            .ok()
            .filter(|placement| placement.lost_blocks == 0)
            .unwrap_or_default();
        placement
            .packs
            .into_iter()
            .filter_map(|pack| self.tiers.url_of(pack).ok())
            .collect()
    }
}
