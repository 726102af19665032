//! The size of a DAG that may still be arriving: its distinct blocks, whatever sizes their parents
//! declare.

use futures::stream::FuturesUnordered;

use ipfs_kit_base::{Cid, dag};

use super::{
    Content, ContentError, PinProgress,
    links::{LinkWalk, Repeats},
    pins::{fetch_all, fetch_window},
};

#[doc(hidden)]
impl Content {
    /// The bytes of those blocks of a DAG that are stored.
    pub async fn stored_bytes(&self, root: Cid) -> Result<u64, ContentError> {
        let mut walk = self.stored_blocks(root);
        let mut bytes = 0;
        while let Some(block) = walk.next().await? {
            bytes += block.size.map_or(0, u64::from);
        }
        Ok(bytes)
    }

    /// As [`Content::fetch_counted`], but a member of a cluster stores nothing.
    pub async fn read_counted(
        &self,
        root: Cid,
        progress: &PinProgress,
    ) -> Result<(), ContentError> {
        let source = &self.passing_through().source(root).reading();
        let visit = |cid: Cid, ()| async move {
            if let Some(size) = source.blocks.size(&cid).await? {
                progress.count(size.into());
                return source.links(&cid).await;
            }
            let bytes = source.get(&cid).await?;
            progress.count(bytes.len() as u64);
            Ok(dag::links(&cid, &bytes)?)
        };

        let mut walk = LinkWalk::new(Repeats::SkipQueued);
        walk.add_root(root, ());
        let mut running = FuturesUnordered::new();
        loop {
            let window = fetch_window(progress.blocks(), progress.bytes(), None);
            let Some(links) = walk.next_finished(&mut running, window, visit).await else {
                return Ok(());
            };
            walk.follow(&links?)?;
            tokio::task::consume_budget().await;
        }
    }

    /// As [`Content::fetch`], counting in `progress`. The caller keeps the blocks from garbage
    /// collection.
    pub async fn fetch_counted(
        &self,
        root: &Cid,
        progress: &PinProgress,
    ) -> Result<(), ContentError> {
        fetch_all(&self.source(*root), *root, None, progress).await?;
        if self.syncs {
            self.repo.blocks().sync().await?;
        }
        Ok(())
    }
}
