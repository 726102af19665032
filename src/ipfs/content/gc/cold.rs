//! Chooses blocks for the archive: the cold ones by the mark phase of a collection, or those of
//! given DAGs.

use std::sync::Arc;

use tokio::runtime::Handle;

use ipfs_kit_base::{Cid, Kind, heavy};
use ipfs_kit_store::{Pin, PinKind, StoreError};

use super::{MarkWalk, check_caller};
use crate::content::{
    Content, ContentError,
    block_source::BlockSource,
    links::{LinkWalk, Repeats},
};

/// Maximum blocks listed at a time.
const PAGE_SIZE: usize = 1 << 17;

#[doc(hidden)]
impl Content {
    /// Selects about `bytes` of the coldest blocks that a collection would keep, and returns them
    /// with their total size. Nothing is removed.
    pub async fn cold_blocks(&self, bytes: u64) -> Result<(Vec<Cid>, u64), ContentError> {
        let lock = Arc::clone(&self.collection_lock).lock_owned().await;
        let content = self.offline();
        let runtime = Handle::current();

        let choose = move || {
            let _lock = lock;
            let mut collection = content.repo.blocks().collect()?;
            let walk = MarkWalk::lenient(&content, collection.marker(), runtime);
            walk.mark_roots(&content, check_caller, |_, _| ())?;
            Ok(collection.coldest(bytes, PAGE_SIZE)?)
        };
        heavy::blocking(choose)
            .await
            .map_err(ContentError::joined)?
    }

    /// The stored blocks of these pins.
    pub fn blocks_of(&self, pins: &[Pin]) -> PinnedBlocks {
        PinnedBlocks {
            source: self.source(Cid::default()).offline(),
            roots: pins.iter().rev().map(|pin| (pin.cid, pin.kind)).collect(),
            walk: LinkWalk::new(Repeats::SkipVisited),
            skips_missing: false,
        }
    }
}

/// Lists blocks in the order in which files are read. It takes links from the store, and so reads
/// no archive.
pub struct PinnedBlocks {
    source: BlockSource,
    /// The roots to visit, in reverse order.
    roots: Vec<(Cid, PinKind)>,
    walk: LinkWalk,
    skips_missing: bool,
}

impl PinnedBlocks {
    /// The same walk, in which a missing block is listed as one without links.
    pub fn skipping_missing(self) -> Self {
        PinnedBlocks {
            skips_missing: true,
            ..self
        }
    }

    /// The next blocks. A missing one is an error.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Cid>>, ContentError> {
        let mut page = Vec::new();
        while page.len() < PAGE_SIZE {
            tokio::task::consume_budget().await;
            if let Some((cid, ())) = self.walk.pop() {
                let links = self.links(&cid).await?;
                self.walk.follow(&links)?;
                page.push(cid);
                continue;
            }

            match self.roots.pop() {
                Some((root, PinKind::Recursive)) => self.walk.add_root(root, ()),
                Some((root, PinKind::Direct)) => page.push(root),
                None => break,
            }
        }
        Ok((!page.is_empty()).then_some(page))
    }

    async fn links(&self, cid: &Cid) -> Result<Vec<Cid>, ContentError> {
        if self.source.blocks.is_broken(cid) {
            return Ok(self.source.blocks.recorded_links(cid).await?);
        }

        match self.source.links(cid).await {
            Err(ContentError::NotFoundOffline { .. }) if self.skips_missing => Ok(Vec::new()),
            Err(ContentError::NotFoundOffline { cid }) => Err(StoreError::tier(
                Kind::NotFound,
                format!("block {cid} is not stored on this node; fetch it with `ipfs-kit pin add`"),
            )
            .into()),
            links => links,
        }
    }
}
