//! [`BlockReader`]: the blocks of one DAG, for a caller that walks it by itself.

use bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::Cid;

use super::{Content, ContentError, block_source::BlockSource, prefetch::Follow};

/// Reads blocks from the store, then from the network. Clones share one exchange session.
#[derive(Clone)]
pub struct BlockReader(BlockSource);

impl Content {
    /// A reader of the blocks below `root`.
    #[doc(hidden)]
    pub fn block_reader(&self, root: Cid) -> BlockReader {
        BlockReader(self.source(root).caching())
    }
}

impl BlockReader {
    /// The block's bytes.
    pub async fn get(&self, cid: &Cid) -> Result<Bytes, ContentError> {
        self.0.get(cid).await
    }

    /// The same reader for a depth-first walk of all links below `root`, which are fetched into the
    /// store ahead of it.
    pub fn with_prefetch(&self, root: Cid) -> Self {
        BlockReader(self.0.with_prefetch(root, Follow::Links))
    }

    /// Fetches a block into the store until the handle is dropped. `None` as long as no block was
    /// missing.
    pub fn fetch_ahead(&self, cid: Cid) -> Option<AbortOnDropHandle<()>> {
        let session = self.0.unpaced_session()?;
        let source = self.0.without_prefetch();
        // Errors are ignored: the reader gets them again when it reaches the block.
        Some(session.spawn("fetch ahead", async move {
            drop(source.fetch_ahead(&cid).await)
        }))
    }
}
