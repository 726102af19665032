//! The leader's cache of the links that the cluster's gateways have shown to clients. It lets one
//! gateway serve a block that another has linked to. The links are only hints: any member may
//! report them, and a gateway verifies each against the blocks.

use std::{num::NonZeroUsize, sync::Arc};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::Cid;

pub const LINKS_PER_REPORT: usize = 1000;
const MAX_LINKS: NonZeroUsize = NonZeroUsize::new(128 * 1024).expect("it is not 0");
/// The maximum length of a chain of ancestors. It also ends a cycle made by false reports.
const MAX_ANCESTORS: usize = 64;

/// For each link, the block in which it was last shown.
#[derive(Debug)]
pub(crate) struct ShownLinks(Mutex<LruCache<Cid, Arc<Cid>>>);

impl Default for ShownLinks {
    fn default() -> Self {
        ShownLinks(Mutex::new(LruCache::sparse(MAX_LINKS)))
    }
}

impl ShownLinks {
    pub(crate) fn record(&self, parent: Cid, links: Vec<Cid>) {
        let parent = Arc::new(parent);
        let mut parents = self.parents();
        for link in links.into_iter().take(LINKS_PER_REPORT) {
            parents.put(link, parent.clone());
        }
    }

    /// The blocks above `cid`, from its parent on.
    pub(crate) fn ancestors(&self, cid: Cid) -> Vec<Cid> {
        let mut parents = self.parents();
        let chain =
            std::iter::successors(Some(cid), |child| parents.get(child).map(|parent| **parent));
        chain.skip(1).take(MAX_ANCESTORS).collect()
    }

    fn parents(&self) -> MutexGuard<'_, LruCache<Cid, Arc<Cid>>> {
        self.0.lock()
    }
}
