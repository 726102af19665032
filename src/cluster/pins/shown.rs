//! The leader's memory of the links that the cluster's gateways have shown, by which one serves a
//! block that another has named. They are hints: any member may report them, and a gateway checks
//! each against the blocks.

use std::{num::NonZeroUsize, sync::Arc};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use crate::base::Cid;

pub const LINKS_PER_REPORT: usize = 1000;
const MAX_LINKS: NonZeroUsize = NonZeroUsize::new(128 * 1024).expect("it is not 0");
/// Also ends a circle of false reports.
const MAX_ANCESTORS: usize = 64;

/// For each link, the block in which it was last shown.
#[derive(Debug)]
pub struct ShownLinks(Mutex<LruCache<Cid, Arc<Cid>>>);

impl Default for ShownLinks {
    fn default() -> Self {
        ShownLinks(Mutex::new(LruCache::sparse(MAX_LINKS)))
    }
}

impl ShownLinks {
    pub fn record(&self, parent: Cid, links: Vec<Cid>) {
        let parent = Arc::new(parent);
        let mut parents = self.parents();
        for link in links.into_iter().take(LINKS_PER_REPORT) {
            parents.put(link, parent.clone());
        }
    }

    /// The blocks above `cid`, from its parent on.
    pub fn ancestors(&self, cid: Cid) -> Vec<Cid> {
        let mut parents = self.parents();
        let chain =
            std::iter::successors(Some(cid), |child| parents.get(child).map(|parent| **parent));
        chain.skip(1).take(MAX_ANCESTORS).collect()
    }

    fn parents(&self) -> MutexGuard<'_, LruCache<Cid, Arc<Cid>>> {
        self.0.lock()
    }
}
