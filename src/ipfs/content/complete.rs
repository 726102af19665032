//! Remembers for some seconds that a large DAG is stored whole: the scheduler asks about a part for
//! each of its tasks.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use ipfs_kit_base::{Cid, time};

use super::{Content, ContentError};

/// How long a DAG is assumed to stay complete. A stale answer only makes a task fetch its input.
const CACHE_TTL: Duration = Duration::from_secs(10);
/// Smaller DAGs are walked each time.
const MIN_BLOCKS: usize = 1_024;

/// When each large DAG was last found to be complete.
pub(super) type CompleteRoots = Mutex<HashMap<Cid, Instant>>;

impl Content {
    /// As [`Content::holds`], but a "yes" may be some seconds old.
    #[doc(hidden)]
    pub async fn held_lately(&self, root: &Cid) -> Result<bool, ContentError> {
        if self
            .complete
            .lock()
            .get(root)
            .is_some_and(|at| at.elapsed() < CACHE_TTL)
        {
            return Ok(true);
        }
        if self.repo.pins().get(root)?.is_some() {
            return self.holds(root).await;
        }

        let blocks = self.count_if_complete(root).await?;
        if blocks >= Some(MIN_BLOCKS) {
            let mut roots = self.complete.lock();
            roots.retain(|_, at| at.elapsed() < CACHE_TTL);
            roots.insert(*root, time::now());
        }
        Ok(blocks.is_some())
    }

    /// Counts the blocks of a DAG; `None` if one is not stored.
    pub(super) async fn count_if_complete(
        &self,
        root: &Cid,
    ) -> Result<Option<usize>, ContentError> {
        let mut walk = self.stored_blocks(*root).storing_cached();
        let mut count = 0;
        while let Some(block) = walk.next().await? {
            if block.size.is_none() {
                return Ok(None);
            }
            count += 1;
        }
        Ok(Some(count))
    }
}
