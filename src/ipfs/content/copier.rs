//! Fetches DAGs for the cluster and for pin requests, within the storage limit and a quota. Start
//! with [`Copier::fetch`].

use std::{
    num::NonZeroUsize,
    time::{Duration, Instant},
};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use ipfs_kit_base::{Cid, dag::DagError, time, units::format_size};
use ipfs_kit_store::pins::{HoldGuard, SpareReason};

use super::{Content, ContentError, Counted, PinProgress, pins::fetch_all};

/// DAGs of more than one block that are fetched at once; each wants many blocks.
const CONCURRENT_DAGS: usize = 8;
/// Roots whose refusal is remembered.
const MAX_REFUSALS: NonZeroUsize = NonZeroUsize::new(4_096).expect("4096 is not 0");
const MAX_UNFINISHED: NonZeroUsize = MAX_REFUSALS;
/// A refused size is an estimate, so it is measured again after this time.
const REFUSAL_TTL: Duration = Duration::from_secs(6 * 3_600);
/// Blocks arrive in batches of up to this size, so that much may be free when one is refused.
const MAX_BATCH_BYTES: u64 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum CopyFailure {
    #[error(
        "not enough space: at least {} needed, {} free. Remove pins, or raise `storage.max`",
        format_size(*.needed),
        format_size(*.free)
    )]
    NoSpace { needed: u64, free: u64 },
    #[error("its size of at least {} is over the pinning token's quota", format_size(*.bytes))]
    OverQuota { bytes: u64 },
    #[error(transparent)]
    Content(#[from] ContentError),
}

impl CopyFailure {
    pub fn is_full(&self) -> bool {
        match self {
            CopyFailure::NoSpace { .. } => true,
            CopyFailure::OverQuota { .. } => false,
            CopyFailure::Content(error) => error.is_full(),
        }
    }
}

/// A DAG that did not fit the free space or a quota.
#[derive(Clone, Copy)]
struct Refusal {
    /// A lower bound of the DAG's size.
    bytes: u64,
    is_for_quota: bool,
    at: Instant,
}

pub struct Copier {
    content: Content,
    dags: Semaphore,
    /// DAGs that take much of the free space go one by one: together they could all fail halfway.
    large: Semaphore,
    /// Keeps retries from fetching what cannot fit.
    refusals: Mutex<LruCache<Cid, Refusal>>,
    /// The roots whose fetch has begun and not succeeded yet.
    unfinished: Mutex<LruCache<Cid, ()>>,
}

impl Copier {
    pub fn new(content: &Content) -> Self {
        Copier {
            content: content.for_cluster(),
            dags: Semaphore::new(CONCURRENT_DAGS),
            large: Semaphore::new(1),
            refusals: Mutex::new(LruCache::new(MAX_REFUSALS)),
            unfinished: Mutex::new(LruCache::new(MAX_UNFINISHED)),
        }
    }

    /// Fetches a DAG and syncs it. `quota` is awaited only for a DAG of several blocks.
    ///
    /// Returns a hold on `root`. As blocks arrive from the root down, it protects them without an
    /// `AddGuard`, which would keep all newer garbage too.
    pub async fn fetch(
        &self,
        root: Cid,
        quota: impl Future<Output = u64>,
        progress: &PinProgress,
    ) -> Result<HoldGuard, CopyFailure> {
        self.unfinished().put(root, ());
        let result = self.try_fetch(root, quota, progress).await;

        match &result {
            Ok(_) => {
                self.refusals().pop(&root);
                self.unfinished().pop(&root);
            }
            Err(CopyFailure::Content(error)) if !error.is_full() => {}
            Err(failure) => self.abandon(root, failure).await?,
        }
        result
    }

    /// Whether a fetch of this root is running, or has ended halfway.
    pub fn is_unfinished(&self, root: &Cid) -> bool {
        self.unfinished().contains(root)
    }

    /// A lower bound of the size of a DAG that was refused for a quota.
    pub fn size_over_quota(&self, root: &Cid) -> Option<u64> {
        self.refusal(root)
            .filter(|refusal| refusal.is_for_quota)
            .map(|refusal| refusal.bytes)
    }

    async fn try_fetch(
        &self,
        root: Cid,
        quota: impl Future<Output = u64>,
        progress: &PinProgress,
    ) -> Result<HoldGuard, CopyFailure> {
        let content = &self.content;
        let mut refusal = self.refusal(&root);
        if refusal.is_some() && content.has_all_blocks(&root).await? {
            refusal = None;
        }

        // Checked before the hold is taken. Otherwise each retry would protect its partial copy
        // from the writes that need the space.
        if let Some(Refusal {
            bytes,
            is_for_quota: false,
            ..
        }) = refusal
        {
            self.ask_for_space(bytes.saturating_sub(content.stored_bytes(root).await?))
                .await;
            // The request may have reclaimed the partial copy, so measure again.
            self.check_space(bytes.saturating_sub(content.stored_bytes(root).await?))?;
        }

        let hold = content.hold(root).await?;
        if !content.has_links(&root).await? {
            self.fetch_within(root, u64::MAX, progress).await?;
            return Ok(hold);
        }

        let quota = quota.await;
        if let Some(Refusal {
            bytes,
            is_for_quota: true,
            ..
        }) = refusal
            && bytes > quota
        {
            return Err(CopyFailure::OverQuota { bytes });
        }
        self.refusals().pop(&root);

        let declared = content.declared_size(root).await?;
        if declared > quota
            && let Some(bytes) = content.size_above(root, quota, Counted::All).await?
        {
            return Err(CopyFailure::OverQuota { bytes });
        }

        let is_large = declared > self.free_bytes() / CONCURRENT_DAGS as u64;
        let _large = if is_large {
            self.large.acquire().await.ok()
        } else {
            None
        };
        let _dag = self.dags.acquire().await.ok();

        // An estimate stops once it exceeds the free space, so repeat it after reclaiming.
        while declared > self.free_bytes()
            && let Some(needed) = self.missing_above_free(root).await?
        {
            self.ask_for_space(needed).await;
            self.check_space(needed)?;
        }
        self.fetch_within(root, quota, progress).await?;
        Ok(hold)
    }

    /// The bytes that a DAG still needs at least, if that is more than is free.
    async fn missing_above_free(&self, root: Cid) -> Result<Option<u64>, ContentError> {
        let before = self.content.stored_bytes(root).await?;
        let Some(missing) = self
            .content
            .size_above(root, self.free_bytes(), Counted::Missing)
            .await?
        else {
            return Ok(None);
        };

        let sampled = self
            .content
            .stored_bytes(root)
            .await?
            .saturating_sub(before);
        Ok(Some(missing.saturating_sub(sampled)))
    }

    async fn fetch_within(
        &self,
        root: Cid,
        quota: u64,
        progress: &PinProgress,
    ) -> Result<(), CopyFailure> {
        let source = self.content.source(root).with_fetch_limit(quota);

        match fetch_all(&source, root, None, progress).await {
            Ok(()) => {
                let synced = self.content.repo.blocks().sync().await;
                Ok(synced.map_err(ContentError::from)?)
            }
            Err(ContentError::Dag(DagError::TooLarge { count, limit, .. })) if limit == quota => {
                Err(CopyFailure::OverQuota { bytes: count })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Asks the store to reclaim spare blocks if `needed` bytes are not free but fit its
    /// capacity.
    async fn ask_for_space(&self, needed: u64) {
        let blocks = self.content.repo.blocks();
        if needed > self.free_bytes() && Some(needed) <= blocks.capacity() {
            blocks.request_space(needed).await;
        }
    }

    fn check_space(&self, needed: u64) -> Result<(), CopyFailure> {
        let free = self.free_bytes();
        if needed > free {
            Err(CopyFailure::NoSpace { needed, free })
        } else {
            Ok(())
        }
    }

    /// Remembers the size of a DAG that does not fit, and gives up its blocks, although its pin
    /// lacks copies.
    async fn abandon(&self, root: Cid, failure: &CopyFailure) -> Result<(), ContentError> {
        let stored = self.content.stored_bytes(root).await?;
        let (bytes, is_for_quota) = match failure {
            CopyFailure::OverQuota { bytes } => (*bytes, true),
            CopyFailure::NoSpace { needed, .. } => (stored.saturating_add(*needed), false),
            // The size is unknown: another attempt needs clearly more space than this one had.
            CopyFailure::Content(_) => (
                stored + stored / 8 + self.free_bytes().min(MAX_BATCH_BYTES) + 1,
                false,
            ),
        };

        let earlier = self.refusal(&root);
        let at = earlier.map_or_else(time::now, |earlier| earlier.at);
        self.refusals().put(
            root,
            Refusal {
                bytes,
                is_for_quota,
                at,
            },
        );

        // A retry that has fetched nothing does not restart the grace period.
        if earlier.is_none() && !self.content.has_all_blocks(&root).await? {
            let pins = self.content.repo.pins();
            pins.list_spare(root, SpareReason::Abandoned).await?;
            pins.note_release();
        }
        Ok(())
    }

    fn free_bytes(&self) -> u64 {
        let blocks = self.content.repo.blocks();
        blocks.capacity().map_or(u64::MAX, |_| blocks.free_bytes())
    }

    fn refusal(&self, root: &Cid) -> Option<Refusal> {
        self.refusals()
            .get(root)
            .copied()
            .filter(|refusal| refusal.at.elapsed() < REFUSAL_TTL)
    }

    fn unfinished(&self) -> MutexGuard<'_, LruCache<Cid, ()>> {
        self.unfinished.lock()
    }

    fn refusals(&self) -> MutexGuard<'_, LruCache<Cid, Refusal>> {
        self.refusals.lock()
    }
}
