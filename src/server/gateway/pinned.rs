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

use ipfs_kit_base::{Cid, HasKind, Kind, dag, time};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_member::Cluster;

use super::error::{GatewayError, Result};

/// How long the pin status of a root is used without asking the cluster again.
const FRESH_TTL: Duration = Duration::from_secs(2);
/// How long a request waits for the cluster when there is an older answer.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a pin is served without confirmation from a leader. A member that is cut off may have
/// been removed.
const STALE_TTL: Duration = Duration::from_secs(3600);
/// How long a response waits for the report of its links.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How soon a block is reported again, as a new leader knows none; also the pause after a failed
/// report.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Lookups that requests may cause on the leader at once.
const CONCURRENT_LOOKUPS: usize = 16;
const MAX_ROOTS: NonZeroUsize = NonZeroUsize::new(16 * 1024).expect("it is not 0");
const MAX_LINKS: NonZeroUsize = NonZeroUsize::new(128 * 1024).expect("it is not 0");

/// Finds the cluster pin that covers a CID, and caches the results.
pub(super) struct Pinned {
    caches: Mutex<Caches>,
    lookups: Semaphore,
}

/// The caches, keyed by CIDv1. They grow on demand, as most gateways never use them.
struct Caches {
    roots: LruCache<Cid, PinStatus>,
    /// The pin below which a link was shown.
    links: LruCache<Cid, Arc<Cid>>,
    /// When the links of a block were last reported to the leader.
    reported: LruCache<Cid, Instant>,
    failed_report: Option<Instant>,
}

/// Whether the cluster pins a root, according to its last answer. Times are since boot.
struct PinStatus {
    is_pinned: bool,
    answered_at: Duration,
    /// When the cluster was last asked, whether or not it answered.
    asked_at: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum Cached {
    Fresh {
        is_pinned: bool,
    },
    /// The root was pinned, and still counts as pinned unless the cluster answers in time.
    Stale,
    Unknown,
}

impl PinStatus {
    /// Classifies the status by its age. Only one caller gets [`Cached::Stale`]; the others use the
    /// old status while that caller refreshes it.
    fn consult(&mut self, now: Duration) -> Cached {
        if now >= self.answered_at + STALE_TTL {
            return Cached::Unknown;
        }
        if now < self.asked_at + FRESH_TTL {
            return Cached::Fresh {
                is_pinned: self.is_pinned,
            };
        }

        self.asked_at = now;
        if self.is_pinned {
            Cached::Stale
        } else {
            Cached::Unknown
        }
    }
}

impl Pinned {
    pub(super) fn new() -> Self {
        let caches = Caches {
            roots: LruCache::sparse(MAX_ROOTS),
            links: LruCache::sparse(MAX_LINKS),
            reported: LruCache::sparse(MAX_ROOTS),
            failed_report: None,
        };
        Pinned {
            caches: Mutex::new(caches),
            lookups: Semaphore::new(CONCURRENT_LOOKUPS),
        }
    }

    /// The pin that covers `cid`. Only blocks below a pin are read from `content`.
    pub(crate) async fn pin_of(
        &self,
        cluster: &Cluster,
        content: &Content,
        cid: Cid,
    ) -> Result<Arc<Cid>> {
        cluster.check_member()?;
        if let Some(pin) = self.known_pin_of(cluster, v1(cid)).await? {
            return Ok(pin);
        }

        let reported = Box::pin(self.reported_pin_of(cluster, content, v1(cid))).await?;
        reported.ok_or_else(|| GatewayError::NotPinned(Box::new(cid)))
    }

    /// The pin below which this gateway has shown `cid`, or `cid` itself if it is pinned.
    async fn known_pin_of(&self, cluster: &Cluster, cid: Cid) -> Result<Option<Arc<Cid>>> {
        let above = self.caches().links.get(&cid).cloned();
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
    pub(super) async fn report(&self, cluster: &Cluster, cid: Cid, block: &[u8]) {
        let cid = v1(cid);
        let last = {
            let caches = self.caches();
            caches
                .failed_report
                .max(caches.reported.peek(&cid).copied())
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
            self.caches().reported.put(cid, time::now());
        } else {
            self.caches().failed_report = Some(time::now());
        }
    }

    /// Remembers links of a block below `pin`.
    pub(crate) fn cover(&self, pin: &Arc<Cid>, links: impl IntoIterator<Item = Cid>) {
        let mut caches = self.caches();
        for link in links {
            caches.links.put(v1(link), pin.clone());
        }
    }

    async fn is_pinned(&self, cluster: &Cluster, root: Cid) -> Result<bool> {
        let cached = self
            .caches()
            .roots
            .get_mut(&root)
            .map(|status| status.consult(time::since_boot()));

        let lookup = || Box::pin(self.look_up(cluster, root));
        let is_pinned = match cached.unwrap_or(Cached::Unknown) {
            Cached::Fresh { is_pinned } => return Ok(is_pinned),
            Cached::Unknown => lookup().await?,
            Cached::Stale => match timeout(REFRESH_TIMEOUT, lookup()).await {
                Ok(Ok(is_pinned)) => is_pinned,
                // This member was removed, or its certificate has expired.
                Ok(Err(error)) if error.kind() == Kind::Denied => {
                    self.caches().roots.clear();
                    return Err(error.into());
                }
                // Sites stay up while the cluster has no leader.
                _ => return Ok(true),
            },
        };

        let now = time::since_boot();
        self.caches().roots.put(
            root,
            PinStatus {
                is_pinned,
                answered_at: now,
                asked_at: now,
            },
        );
        Ok(is_pinned)
    }

    /// Asks the cluster for `root` in both CID versions: a subdomain has the CIDv1 of a root that
    /// may be pinned as CIDv0.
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

    fn caches(&self) -> MutexGuard<'_, Caches> {
        self.caches.lock()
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
        let mut status = PinStatus {
            is_pinned: true,
            answered_at: Duration::ZERO,
            asked_at: Duration::ZERO,
        };
        let shortly_before = STALE_TTL - FRESH_TTL / 2;

        assert_eq!(status.consult(shortly_before), Cached::Stale);
        assert_eq!(
            status.consult(shortly_before),
            Cached::Fresh { is_pinned: true }
        );
        assert_eq!(status.consult(STALE_TTL), Cached::Unknown);
    }
}
