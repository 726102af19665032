//! For `gateway.serve: cluster`: which CIDs the cluster's pins cover. The holds of jobs do not
//! count, because submitters who may not pin can cause them.
//!
//! The cluster knows only roots. A client that verifies asks for a DAG block by block, so the
//! gateway remembers the links that it has shown below a pin, and serves them for as long as that
//! root is pinned. It reports them to the leader too: behind a load balancer, the client's next
//! request reaches another gateway.

use std::{
    num::NonZeroUsize,
    sync::Arc,
    time::{Duration, Instant},
};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::Semaphore, time::timeout};

use super::error::{GatewayError, Result};
use crate::{
    base::{Cid, HasKind, Kind, time},
    cluster::{Cluster, ClusterError},
    content::Content,
    dag,
};

/// How long an answer of the cluster is used.
const FRESH: Duration = Duration::from_secs(2);
/// How long a request waits for the cluster when there is an older answer.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a pin is served without a leader's word. A member that is cut off may have been
/// removed.
const MAX_STALE: Duration = Duration::from_secs(3600);
/// How long a response waits for the report of its links.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How soon a block is reported again, as a new leader knows none; also the pause after a failed
/// report.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Lookups that requests may cause on the leader at once.
const CONCURRENT_LOOKUPS: usize = 16;
const MAX_ROOTS: NonZeroUsize = NonZeroUsize::new(16 * 1024).expect("it is not 0");
const MAX_LINKS: NonZeroUsize = NonZeroUsize::new(128 * 1024).expect("it is not 0");

pub struct Pinned {
    known: Mutex<Known>,
    lookups: Semaphore,
}

/// By CIDv1. The caches grow on demand, as most gateways never use them.
struct Known {
    roots: LruCache<Cid, Answer>,
    /// The pin below which a link was shown.
    links: LruCache<Cid, Arc<Cid>>,
    /// When the leader was told the links of a block.
    reported: LruCache<Cid, Instant>,
    failed_report: Option<Instant>,
}

/// What the cluster has said about a root. Times are since boot.
struct Answer {
    is_pinned: bool,
    given: Duration,
    /// When the cluster was last asked, perhaps in vain.
    asked: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum Cached {
    Fresh {
        is_pinned: bool,
    },
    /// It was pinned, which holds unless the cluster answers soon.
    Stale,
    Unknown,
}

impl Answer {
    /// Only one caller gets [`Cached::Stale`]; the others use the older answer while it asks.
    fn consult(&mut self, now: Duration) -> Cached {
        if now >= self.given + MAX_STALE {
            return Cached::Unknown;
        }
        if now < self.asked + FRESH {
            return Cached::Fresh {
                is_pinned: self.is_pinned,
            };
        }

        self.asked = now;
        if self.is_pinned {
            Cached::Stale
        } else {
            Cached::Unknown
        }
    }
}

impl Pinned {
    pub fn new() -> Self {
        let known = Known {
            roots: LruCache::sparse(MAX_ROOTS),
            links: LruCache::sparse(MAX_LINKS),
            reported: LruCache::sparse(MAX_ROOTS),
            failed_report: None,
        };
        Pinned {
            known: Mutex::new(known),
            lookups: Semaphore::new(CONCURRENT_LOOKUPS),
        }
    }

    /// The pin that covers `cid`. Only blocks below a pin are read from `content`.
    pub async fn pin_of(&self, cluster: &Cluster, content: &Content, cid: Cid) -> Result<Arc<Cid>> {
        cluster.check_member()?;
        if let Some(pin) = self.known_pin_of(cluster, v1(cid)).await? {
            return Ok(pin);
        }

        let reported = Box::pin(self.reported_pin_of(cluster, content, v1(cid))).await?;
        reported.ok_or_else(|| GatewayError::NotPinned(Box::new(cid)))
    }

    async fn known_pin_of(&self, cluster: &Cluster, cid: Cid) -> Result<Option<Arc<Cid>>> {
        let above = self.known().links.get(&cid).cloned();
        for root in above.into_iter().chain([Arc::new(cid)]) {
            if self.is_pinned(cluster, *root).await? {
                return Ok(Some(root));
            }
        }
        Ok(None)
    }

    /// Follows the reports of other gateways up to a pin, and checks them on the way down.
    async fn reported_pin_of(
        &self,
        cluster: &Cluster,
        content: &Content,
        cid: Cid,
    ) -> Result<Option<Arc<Cid>>> {
        let permit = self.lookups.acquire().await;
        let ancestors = cluster.shown_above(cid).await?;
        drop(permit);

        let mut below = vec![cid];
        for mut parent in ancestors {
            let Some(pin) = self.known_pin_of(cluster, parent).await? else {
                below.push(parent);
                continue;
            };

            let blocks = content.block_reader(*pin);
            while let Some(child) = below.pop() {
                let links = links_of(&parent, &blocks.get(&parent).await?);
                if !links.contains(&child) {
                    return Ok(None);
                }
                self.cover(&pin, links);
                parent = child;
            }
            return Ok(Some(pin));
        }
        Ok(None)
    }

    /// Tells the leader the links of a block, before the client has them. If that fails, only this
    /// gateway serves them.
    pub async fn report(&self, cluster: &Cluster, cid: Cid, block: &[u8]) {
        let cid = v1(cid);
        let last = {
            let known = self.known();
            known.failed_report.max(known.reported.peek(&cid).copied())
        };
        if last.is_some_and(|last| last.elapsed() < REPORT_INTERVAL) {
            return;
        }
        let links = links_of(&cid, block);
        if links.is_empty() {
            return;
        }

        let report = async {
            let _permit = self.lookups.acquire().await;
            cluster.report_shown(cid, &links).await
        };
        if matches!(timeout(REPORT_TIMEOUT, report).await, Ok(Ok(()))) {
            self.known().reported.put(cid, time::now());
        } else {
            self.known().failed_report = Some(time::now());
        }
    }

    /// Remembers links of a block below `pin`.
    pub fn cover(&self, pin: &Arc<Cid>, links: impl IntoIterator<Item = Cid>) {
        let mut known = self.known();
        for link in links {
            known.links.put(v1(link), pin.clone());
        }
    }

    async fn is_pinned(&self, cluster: &Cluster, root: Cid) -> Result<bool> {
        let cached = self
            .known()
            .roots
            .get_mut(&root)
            .map(|answer| answer.consult(time::since_boot()));
        let lookup = || Box::pin(self.look_up(cluster, root));
        let is_pinned = match cached.unwrap_or(Cached::Unknown) {
            Cached::Fresh { is_pinned } => return Ok(is_pinned),
            Cached::Unknown => lookup().await?,
            Cached::Stale => match timeout(REFRESH_TIMEOUT, lookup()).await {
                Ok(Ok(is_pinned)) => is_pinned,
                // This member was removed, or its certificate has expired.
                Ok(Err(error)) if error.kind() == Kind::Denied => {
                    self.known().roots.clear();
                    return Err(error.into());
                }
                // Sites stay up while the cluster has no leader.
                _ => return Ok(true),
            },
        };

        let now = time::since_boot();
        self.known().roots.put(
            root,
            Answer {
                is_pinned,
                given: now,
                asked: now,
            },
        );
        Ok(is_pinned)
    }

    /// A subdomain has the CIDv1 of a root that may be pinned as CIDv0.
    async fn look_up(&self, cluster: &Cluster, root: Cid) -> Result<bool, ClusterError> {
        let _permit = self.lookups.acquire().await;
        let v0 = Cid::new_v0(*root.hash())
            .ok()
            .filter(|v0| v0.codec() == root.codec());
        for spelling in v0.into_iter().chain([root]) {
            if cluster.pin_status_without_jobs(spelling).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }
}

fn v1(cid: Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}

fn links_of(cid: &Cid, block: &[u8]) -> Vec<Cid> {
    dag::links(cid, block)
        .unwrap_or_default()
        .into_iter()
        .map(v1)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asking_in_vain_does_not_extend_an_answer() {
        let mut answer = Answer {
            is_pinned: true,
            given: Duration::ZERO,
            asked: Duration::ZERO,
        };
        let shortly_before = MAX_STALE - FRESH / 2;

        assert_eq!(answer.consult(shortly_before), Cached::Stale);
        assert_eq!(
            answer.consult(shortly_before),
            Cached::Fresh { is_pinned: true }
        );
        assert_eq!(answer.consult(MAX_STALE), Cached::Unknown);
    }
}
