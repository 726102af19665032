//! In-memory pins for content that is being fetched or added.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

use ipfs_kit_base::Cid;

/// Temporarily pinned CIDs, each with its number of guards.
#[derive(Default)]
pub(super) struct TemporaryPins {
    counts: Mutex<HashMap<Cid, usize>>,
}

impl TemporaryPins {
    pub(super) fn enter(self: &Arc<Self>, cid: Cid) -> TemporaryPin {
        *self.counts.lock().entry(cid).or_default() += 1;
        TemporaryPin {
            roots: Arc::clone(self),
            cid,
        }
    }

    pub(super) fn all(&self) -> Vec<Cid> {
        self.counts.lock().keys().copied().collect()
    }
}

/// A temporary pin: protects a DAG from garbage collection until it is dropped. See
/// [`super::Pins::under_way`].
#[must_use]
pub struct TemporaryPin {
    roots: Arc<TemporaryPins>,
    cid: Cid,
}

impl Drop for TemporaryPin {
    fn drop(&mut self) {
        let mut counts = self.roots.counts.lock();
        if let Some(count) = counts.get_mut(&self.cid) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.cid);
            }
        }
    }
}
