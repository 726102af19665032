//! The size of a DAG that may still be arriving: its distinct blocks, whatever sizes their parents declare.

use super::{Content, ContentError, PinProgress, pins::fetch_all};
use crate::base::Cid;

impl Content {
    /// The bytes of those blocks of a DAG that are stored.
    pub(crate) async fn stored_bytes(&self, root: Cid) -> Result<u64, ContentError> {
        let mut walk = self.stored_blocks(root);
        let mut bytes = 0;
        while let Some(block) = walk.next().await? {
            bytes += block.size.map_or(0, u64::from);
        }
        Ok(bytes)
    }

    /// As [`Content::fetch`], counting in `progress`. The caller keeps the blocks from garbage collection.
    pub(crate) async fn fetch_counted(&self, root: &Cid, progress: &PinProgress) -> Result<(), ContentError> {
        fetch_all(&self.source(*root), *root, None, progress).await?;
        if self.syncs {
            self.repo.blocks().sync().await?;
        }
        Ok(())
    }
}
