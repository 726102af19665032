//! Where a cluster keeps content. The layer above supplies a [`Locator`], whose answers are used for some seconds.

use std::{
    num::NonZeroUsize,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use lru::LruCache;

use crate::base::{Cid, PeerId, time};

const MAX_ANSWERS: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not 0");
/// How long an answer is used: the root may be pinned or spread at any time.
const LIFETIME: Duration = Duration::from_secs(1);
/// The same for a list of parts, which costs the leader more. A search asks about the single part.
const PARTS_LIFETIME: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long readers do without answers after a call has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

pub(crate) trait Locator: Send + Sync {
    fn is_member(&self) -> bool;

    /// `None` if the cluster does not answer.
    fn locate(&self, cid: Cid) -> BoxFuture<'_, Option<Placement>>;
}

/// What the cluster knows about a CID; empty unless that is the root of a pin, a part or a task's result.
#[derive(Default)]
pub(crate) struct Placement {
    /// The members that have its block.
    pub peers: Vec<PeerId>,
    /// For a part: the pinned root above it.
    pub pin: Option<Cid>,
    pub parts: Vec<PlacedPart>,
}

#[derive(Clone)]
pub(crate) struct PlacedPart {
    pub root: Cid,
    /// Its positions among the links of the spread node.
    pub links: Range<u32>,
    pub peers: Vec<PeerId>,
    pub is_spread: bool,
}

/// Locked during a call, which concurrent readers so share.
type Answer = Arc<tokio::sync::Mutex<Option<(Instant, Arc<Placement>)>>>;

pub(crate) struct Placements {
    /// Weak, as the cluster uses routing.
    locator: Weak<dyn Locator>,
    answers: Mutex<LruCache<Cid, Answer>>,
    last_failure: Mutex<Option<Instant>>,
}

impl Placements {
    pub(super) fn new(locator: Weak<dyn Locator>) -> Self {
        Placements { locator, answers: Mutex::new(LruCache::sparse(MAX_ANSWERS)), last_failure: Mutex::default() }
    }

    pub(super) fn is_member(&self) -> bool {
        self.locator.upgrade().is_some_and(|locator| locator.is_member())
    }

    /// For a reader, which waits for it. While the cluster does not answer, this is an older answer or `None`.
    pub(crate) async fn get(&self, cid: Cid) -> Option<Arc<Placement>> {
        let answer = lock(&self.answers).get_or_insert(cid, Answer::default).clone();
        let mut answer = answer.lock().await;

        let is_paused = lock(&self.last_failure).is_some_and(|at| at.elapsed() < FAILURE_PAUSE);
        let is_fresh = answer.as_ref().is_some_and(|(until, _)| time::now() < *until);
        if !is_paused
            && !is_fresh
            && let Some(placement) = self.ask(cid).await
        {
            let lifetime = if placement.parts.is_empty() { LIFETIME } else { PARTS_LIFETIME };
            *answer = Some((time::now() + lifetime, Arc::new(placement)));
        }
        answer.as_ref().map(|(_, placement)| placement.clone())
    }

    /// Asks the cluster now.
    pub(crate) async fn ask(&self, cid: Cid) -> Option<Placement> {
        let locator = self.locator.upgrade()?;
        let placement = tokio::time::timeout(CALL_TIMEOUT, locator.locate(cid)).await.ok().flatten();
        *lock(&self.last_failure) = placement.is_none().then(time::now);
        placement
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
