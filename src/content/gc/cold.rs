//! Chooses blocks for the archive: the cold ones by the mark phase of a collection, or those of given DAGs.

use std::sync::Arc;

use tokio::{runtime::Handle, sync::oneshot};

use super::MarkWalk;
use crate::{
    base::{Cid, Kind, spawn_blocking},
    content::{
        CidSet, Content, ContentError,
        block_source::{BlockSource, check_pending_links, stream_closed},
    },
    store::{Pin, PinKind, StoreError},
};

/// The most blocks that are listed at a time.
const PAGE: usize = 1 << 17;

impl Content {
    /// About `bytes` of the coldest blocks that a collection would keep, and their bytes. Nothing is removed.
    pub(crate) async fn cold_blocks(&self, bytes: u64) -> Result<(Vec<Cid>, u64), ContentError> {
        let lock = Arc::clone(&self.collection_lock).lock_owned().await;
        let (content, runtime) = (self.offline(), Handle::current());
        let (caller, _waiting) = oneshot::channel::<()>();
        let choose = move || {
            let _lock = lock;
            let mut collection = content.repo.blocks().collect()?;
            let walk = MarkWalk { strict: false, ..MarkWalk::strict(&content, collection.marker(), runtime) };
            walk.roots(&content, || if caller.is_closed() { Err(stream_closed(())) } else { Ok(()) }, |_, _| ())?;
            Ok(collection.coldest(bytes, PAGE)?)
        };
        spawn_blocking(choose).await.map_err(ContentError::joined)?
    }

    /// The stored blocks of these pins.
    pub(crate) fn blocks_of(&self, pins: &[Pin]) -> PinnedBlocks {
        let open = pins.iter().rev().map(|pin| (pin.cid, pin.kind)).collect();
        PinnedBlocks { source: self.source(Cid::default()).offline(), open, seen: CidSet::default() }
    }
}

/// A depth-first walk, the order in which files are read. It takes links from the store, and so reads no archive.
pub(crate) struct PinnedBlocks {
    source: BlockSource,
    open: Vec<(Cid, PinKind)>,
    seen: CidSet,
}

impl PinnedBlocks {
    /// The next blocks. A missing one is an error.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<Cid>>, ContentError> {
        let (mut page, before) = (Vec::new(), self.open.len());
        while page.len() < PAGE
            && let Some((cid, kind)) = self.open.pop()
        {
            if kind == PinKind::Recursive {
                if !self.seen.insert(&cid) {
                    continue;
                }
                if self.source.blocks.is_broken(&cid) {
                    // The object may be back; if not, the error names it.
                    self.source.get_uncached(&cid).await?;
                }
                let links = self.source.links(&cid).await.map_err(|error| match error {
                    ContentError::NotFoundOffline { cid } => StoreError::tier(
                        Kind::NotFound,
                        format!("this node lacks {cid}; 'ipfs-kit pin add' fetches it"),
                    )
                    .into(),
                    error => error,
                })?;
                self.open.extend(links.into_iter().rev().map(|link| (link, kind)));
                check_pending_links(self.open.len().saturating_sub(before))?;
            }
            page.push(cid);
            tokio::task::consume_budget().await;
        }
        Ok((!page.is_empty()).then_some(page))
    }
}
