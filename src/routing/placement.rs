//! Where a cluster keeps content. The layer above supplies a [`Locator`], whose answers are used
//! for some seconds.

use std::{
    num::NonZeroUsize,
    ops::Range,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::base::{Cid, PeerId, Tasks, time};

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

/// What the cluster knows about a CID; empty unless that is the root of a pin, a part or a task's
/// result.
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

#[derive(Default)]
struct Answer {
    placement: Option<Arc<Placement>>,
    fresh_until: Option<Instant>,
    is_asked: bool,
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Placements {
    /// Weak, as the cluster uses routing.
    locator: Weak<dyn Locator>,
    answers: Arc<Mutex<LruCache<Cid, watch::Sender<Answer>>>>,
    last_failure: Arc<Mutex<Option<Instant>>>,
    tasks: Tasks,
}

impl Placements {
    pub(super) fn new(locator: Weak<dyn Locator>, tasks: Tasks) -> Self {
        let answers = Arc::new(Mutex::new(LruCache::sparse(MAX_ANSWERS)));
        Placements {
            locator,
            answers,
            last_failure: Arc::default(),
            tasks,
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.locator
            .upgrade()
            .is_some_and(|locator| locator.is_member())
    }

    /// For a reader, which waits for it. While the cluster does not answer, this is an older answer
    /// or `None`.
    pub(crate) async fn get(&self, cid: Cid) -> Option<Arc<Placement>> {
        let answer = self
            .answers
            .lock()
            .get_or_insert(cid, || watch::Sender::new(Answer::default()))
            .clone();
        let is_paused = self
            .last_failure
            .lock()
            .is_some_and(|at| at.elapsed() < FAILURE_PAUSE);
        let is_due = answer.send_if_modified(|answer| {
            !is_paused
                && answer.fresh_until < Some(time::now())
                && !std::mem::replace(&mut answer.is_asked, true)
        });

        // Readers share the call. It has a task of its own, because a reader that is ahead is not
        // polled.
        if is_due {
            self.tasks
                .spawn("locate", self.clone().refresh(cid, answer.clone()));
        }
        let mut changes = answer.subscribe();
        while changes.borrow_and_update().is_asked {
            tokio::select! {
                _ = changes.changed() => {}
                () = self.tasks.stopped() => break,
            }
        }
        answer.borrow().placement.clone()
    }

    async fn refresh(self, cid: Cid, answer: watch::Sender<Answer>) {
        let placement = self.ask(cid).await;
        answer.send_modify(|answer| {
            answer.is_asked = false;
            if let Some(placement) = placement {
                let lifetime = if placement.parts.is_empty() {
                    LIFETIME
                } else {
                    PARTS_LIFETIME
                };
                answer.fresh_until = Some(time::now() + lifetime);
                answer.placement = Some(Arc::new(placement));
            }
        });
    }

    /// Asks the cluster now.
    pub(crate) async fn ask(&self, cid: Cid) -> Option<Placement> {
        let locator = self.locator.upgrade()?;
        let placement = tokio::time::timeout(CALL_TIMEOUT, locator.locate(cid))
            .await
            .ok()
            .flatten();
        *self.last_failure.lock() = placement.is_none().then(time::now);
        placement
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
    }

    #[tokio::test]
    async fn a_reader_that_is_not_polled_holds_up_no_other() {
        let locator: Arc<dyn Locator> = Arc::new(Slow);
        let placements = Placements::new(Arc::downgrade(&locator), Tasks::new());
        let mut parked = placements.get(Cid::default()).boxed();
        assert!((&mut parked).now_or_never().is_none());

        let other = tokio::time::timeout(FAILURE_PAUSE, placements.get(Cid::default())).await;
        assert!(Arc::ptr_eq(
            &other.unwrap().unwrap(),
            &parked.await.unwrap()
        ));
    }
}
