//! Looks up which cluster members hold a CID. The layer above supplies a [`Locator`], whose answers
//! are cached for a few seconds.

use std::{
    num::NonZeroUsize,
    ops::Range,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::watch;

use ipfs_kit_base::{Cid, PeerId, Tasks, time};
use ipfs_kit_net::Publicity;

const CACHE_CAPACITY: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not 0");
/// How long a placement is cached. It is short, because the root may be pinned or spread at any
/// time.
const PLACEMENT_TTL: Duration = Duration::from_secs(1);
/// How long a placement with parts is cached. It costs the leader more, and a provider search asks
/// about its own part anyway.
const PARTS_TTL: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// After a failed call, readers make no further call for this long.
const FAILURE_COOLDOWN: Duration = Duration::from_secs(30);

/// Routing's interface to the cluster.
pub trait Locator: Send + Sync {
    fn is_member(&self) -> bool;

    /// Asks the cluster where `cid` is placed; `None` if it does not answer.
    fn locate(&self, cid: Cid) -> BoxFuture<'_, Option<Placement>>;

    /// Asks the cluster for the publicity of each root; `None` if it does not answer.
    fn publicity(&self, roots: Vec<Cid>) -> BoxFuture<'_, Option<Vec<Publicity>>>;
}

/// The location of a CID in the cluster. Empty unless the CID is the root of a pin, of a part or of
/// a task's result.
#[derive(Default)]
pub struct Placement {
    /// The members that have the CID's block.
    pub peers: Vec<PeerId>,
    /// For a part: the pinned root above it.
    pub pin: Option<Cid>,
    pub parts: Vec<PlacedPart>,
}

/// One part of a pin that is spread over several members.
#[derive(Clone)]
pub struct PlacedPart {
    pub root: Cid,
    /// The range of the spread node's links that this part covers.
    pub links: Range<u32>,
    pub peers: Vec<PeerId>,
    pub is_spread: bool,
}

#[derive(Default)]
struct CacheEntry {
    placement: Option<Arc<Placement>>,
    fresh_until: Option<Instant>,
    is_refreshing: bool,
}

/// A cache of placements in front of a [`Locator`]. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Placements {
    /// Weak, as the cluster uses routing.
    locator: Weak<dyn Locator>,
    cache: Arc<Mutex<LruCache<Cid, watch::Sender<CacheEntry>>>>,
    last_failure: Arc<Mutex<Option<Instant>>>,
    tasks: Tasks,
}

impl Placements {
    pub(super) fn new(locator: Weak<dyn Locator>, tasks: Tasks) -> Self {
        let cache = Arc::new(Mutex::new(LruCache::sparse(CACHE_CAPACITY)));
        Placements {
            locator,
            cache,
            last_failure: Arc::default(),
            tasks,
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.locator
            .upgrade()
            .is_some_and(|locator| locator.is_member())
    }

    /// Returns the placement of `cid`, and first waits for a refresh if it has expired. While the
    /// cluster does not answer, the result is a stale placement or `None`.
    pub(crate) async fn get(&self, cid: Cid) -> Option<Arc<Placement>> {
        let entry = self
            .cache
            .lock()
            .get_or_insert(cid, || watch::Sender::new(CacheEntry::default()))
            .clone();

        let is_paused = self
            .last_failure
            .lock()
            .is_some_and(|at| at.elapsed() < FAILURE_COOLDOWN);
        let is_due = entry.send_if_modified(|entry| {
            let is_expired = entry.fresh_until < Some(time::now());
            if is_paused || !is_expired || entry.is_refreshing {
                return false;
            }
            entry.is_refreshing = true;
            true
        });

        // Readers share the call. It runs in its own task, because the future of a read-ahead may
        // not be polled.
        if is_due {
            self.tasks
                .spawn("locate", self.clone().refresh(cid, entry.clone()));
        }

        let mut changes = entry.subscribe();
        while changes.borrow_and_update().is_refreshing {
            tokio::select! {
                _ = changes.changed() => {}
                () = self.tasks.stopped() => break,
            }
        }
        entry.borrow().placement.clone()
    }

    async fn refresh(self, cid: Cid, entry: watch::Sender<CacheEntry>) {
        let placement = self.ask(cid).await;
        entry.send_modify(|entry| {
            entry.is_refreshing = false;
            if let Some(placement) = placement {
                let ttl = if placement.parts.is_empty() {
                    PLACEMENT_TTL
                } else {
                    PARTS_TTL
                };
                entry.fresh_until = Some(time::now() + ttl);
                entry.placement = Some(Arc::new(placement));
            }
        });
    }

    /// Asks the cluster, bypassing the cache.
    pub(crate) async fn ask(&self, cid: Cid) -> Option<Placement> {
        let locator = self.locator.upgrade()?;
        let placement = tokio::time::timeout(CALL_TIMEOUT, locator.locate(cid))
            .await
            .ok()
            .flatten();
        *self.last_failure.lock() = placement.is_none().then(time::now);
        placement
    }

    /// See [`Locator::publicity`].
    pub(super) async fn publicity(&self, roots: Vec<Cid>) -> Option<Vec<Publicity>> {
        self.locator.upgrade()?.publicity(roots).await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    struct Slow;

    impl Locator for Slow {
        fn is_member(&self) -> bool {
            true
        }

        fn locate(&self, _: Cid) -> BoxFuture<'_, Option<Placement>> {
            tokio::task::yield_now()
                .map(|()| Some(Placement::default()))
                .boxed()
        }

        fn publicity(&self, _: Vec<Cid>) -> BoxFuture<'_, Option<Vec<Publicity>>> {
            std::future::ready(None).boxed()
        }
    }

    #[tokio::test]
    async fn a_reader_that_is_not_polled_holds_up_no_other() {
        let locator: Arc<dyn Locator> = Arc::new(Slow);
        let placements = Placements::new(Arc::downgrade(&locator), Tasks::new());
        let mut parked = placements.get(Cid::default()).boxed();
        assert!((&mut parked).now_or_never().is_none());

        let other = tokio::time::timeout(FAILURE_COOLDOWN, placements.get(Cid::default())).await;
        assert!(Arc::ptr_eq(
            &other.unwrap().unwrap(),
            &parked.await.unwrap()
        ));
    }
}
