//! For `gateway.serve: cluster`: which CIDs the cluster's pins cover. The holds of jobs do not count, because
//! submitters who may not pin can cause them.
//!
//! The cluster knows only roots. A client that verifies asks for a DAG block by block, so the gateway remembers the
//! links that it has shown below a pin, and serves them for as long as that root is pinned.

use std::{
    num::NonZeroUsize,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lru::LruCache;
use tokio::sync::Semaphore;

use super::error::{GatewayError, Result};
use crate::{
    base::{Cid, time},
    cluster::{Cluster, ClusterError},
};

/// How long an answer of the cluster is used.
const FRESH: Duration = Duration::from_secs(2);
/// How long a request waits for the cluster when there is an older answer.
const REFRESH_LIMIT: Duration = Duration::from_millis(500);
/// Lookups that requests may cause on the leader at once.
const CONCURRENT_LOOKUPS: usize = 16;
const MAX_ROOTS: NonZeroUsize = NonZeroUsize::new(16 * 1024).expect("it is not 0");
const MAX_LINKS: NonZeroUsize = NonZeroUsize::new(128 * 1024).expect("it is not 0");

pub struct Pinned {
    known: Mutex<Known>,
    lookups: Semaphore,
}

/// By CIDv1. Both grow on demand, as most gateways never use them.
struct Known {
    /// Whether a root is pinned, and when the cluster was last asked.
    roots: LruCache<Cid, (bool, Instant)>,
    /// The pin below which a link was shown.
    links: LruCache<Cid, Arc<Cid>>,
}

impl Pinned {
    pub fn new() -> Self {
        let known = Known { roots: LruCache::sparse(MAX_ROOTS), links: LruCache::sparse(MAX_LINKS) };
        Pinned { known: Mutex::new(known), lookups: Semaphore::new(CONCURRENT_LOOKUPS) }
    }

    /// The pin that covers `cid`.
    pub async fn pin_of(&self, cluster: &Cluster, cid: Cid) -> Result<Arc<Cid>> {
        let above = self.known().links.get(&v1(cid)).cloned();
        for root in above.into_iter().chain([Arc::new(v1(cid))]) {
            if self.is_pinned(cluster, *root).await? {
                return Ok(root);
            }
        }
        Err(GatewayError::NotPinned(Box::new(cid)))
    }

    /// Remembers links of a block below `pin`.
    pub fn cover(&self, pin: &Arc<Cid>, links: impl IntoIterator<Item = Cid>) {
        let mut known = self.known();
        for link in links {
            known.links.put(v1(link), pin.clone());
        }
    }

    async fn is_pinned(&self, cluster: &Cluster, root: Cid) -> Result<bool> {
        let older = match self.known().roots.get_mut(&root) {
            Some((is_pinned, asked)) if asked.elapsed() < FRESH => return Ok(*is_pinned),
            Some((is_pinned, asked)) => {
                // Other requests use the older answer meanwhile.
                *asked = time::now();
                Some(*is_pinned)
            }
            None => None,
        };
        let lookup = Box::pin(self.look_up(cluster, root));
        let is_pinned = match older {
            // Sites stay up while the cluster has no leader.
            Some(true) => !matches!(tokio::time::timeout(REFRESH_LIMIT, lookup).await, Ok(Ok(false))),
            _ => lookup.await.map_err(|error| GatewayError::Cluster(Some(Box::new(error))))?,
        };
        self.known().roots.put(root, (is_pinned, time::now()));
        Ok(is_pinned)
    }

    /// A subdomain has the CIDv1 of a root that may be pinned as CIDv0.
    async fn look_up(&self, cluster: &Cluster, root: Cid) -> Result<bool, ClusterError> {
        let _permit = self.lookups.acquire().await;
        let v0 = Cid::new_v0(*root.hash()).ok().filter(|v0| v0.codec() == root.codec());
        for spelling in v0.into_iter().chain([root]) {
            if cluster.pin_status_without_jobs(spelling).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn v1(cid: Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}
