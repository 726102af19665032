//! The size of a DAG that may still be arriving: its distinct blocks, whatever sizes their parents declare.

use super::{Content, ContentError, PinProgress, block_source::check_pending_links, cid_set::CidSet, pins::fetch_all};
use crate::base::Cid;

impl Content {
    /// The bytes of those blocks of a DAG that are stored.
    pub(crate) async fn stored_bytes(&self, root: Cid) -> Result<u64, ContentError> {
        let (source, mut seen, mut open, mut bytes) = (self.source(root).offline(), CidSet::default(), vec![root], 0);
        while let Some(cid) = open.pop() {
            let Some(size) = self.repo.blocks().size(&cid).await? else { continue };
            bytes += u64::from(size);
            open.extend(source.links(&cid).await?.into_iter().rev().filter(|link| seen.insert(link)));
            check_pending_links(open.len())?;
            tokio::task::coop::consume_budget().await;
        }
        Ok(bytes)
    }

    /// As [`Content::fetch`], counting in `progress`. The caller keeps the blocks from garbage collection.
    pub(crate) async fn fetch_counted(&self, root: &Cid, progress: &PinProgress) -> Result<(), ContentError> {
        fetch_all(&self.source(*root), *root, None, progress).await?;
        Ok(self.repo.blocks().sync().await?)
    }
}
