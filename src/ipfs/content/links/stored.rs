//! [`StoredBlocks`]: walks the blocks that this node has of some DAGs.

use ipfs_kit_base::{Cid, HasKind, Kind};

use super::{LinkWalk, Repeats};
use crate::content::{
    Content, ContentError,
    block_source::{BlockSource, empty_dir},
};

/// A block that a walk has reached.
pub(crate) struct StoredBlock {
    pub cid: Cid,
    /// The block's size in bytes; `None` if it is missing.
    pub size: Option<u32>,
    pub links: Vec<Cid>,
}

/// Visits each block once. Links come from the store's records, so neither the network nor a tier
/// is read.
pub(crate) struct StoredBlocks {
    source: BlockSource,
    walk: LinkWalk,
    stores_cached: bool,
    passes_broken: bool,
    is_ignored: fn(&ContentError) -> bool,
}

impl Content {
    /// A walk of the DAG below `root`.
    pub(crate) fn stored_blocks(&self, root: Cid) -> StoredBlocks {
        let mut walk = StoredBlocks::new(self);
        walk.add_root(root);
        walk
    }
}

impl StoredBlocks {
    /// A walk that has no root yet.
    pub(crate) fn new(content: &Content) -> Self {
        StoredBlocks {
            source: content.source(Cid::default()).offline(),
            walk: LinkWalk::new(Repeats::SkipQueued),
            stores_cached: false,
            passes_broken: false,
            is_ignored: |_| false,
        }
    }

    /// The same walk, which copies blocks from the disk cache to the repo instead of reporting them
    /// as missing.
    pub(crate) fn storing_cached(self) -> Self {
        StoredBlocks {
            stores_cached: true,
            ..self
        }
    }

    /// The same walk, in which the stub of a lost block counts as a stored block of size 0, with
    /// its links.
    pub(crate) fn through_broken(self) -> Self {
        StoredBlocks {
            passes_broken: true,
            ..self
        }
    }

    /// The same walk, in which a block has no links if reading them fails with such an error.
    pub(crate) fn ignoring(self, is_ignored: fn(&ContentError) -> bool) -> Self {
        StoredBlocks { is_ignored, ..self }
    }

    /// Continues with another DAG, without the blocks that were visited already.
    pub(crate) fn add_root(&mut self, root: Cid) {
        self.walk.add_root(root, ());
    }

    pub(crate) async fn next(&mut self) -> Result<Option<StoredBlock>, ContentError> {
        // The index answers most reads without a wait.
        tokio::task::consume_budget().await;
        let Some((cid, ())) = self.walk.pop() else {
            return Ok(None);
        };

        let block = self.read(cid).await?;
        self.walk.follow(&block.links)?;
        Ok(Some(block))
    }

    /// Reads one block, without following its links.
    pub(crate) async fn read(&self, cid: Cid) -> Result<StoredBlock, ContentError> {
        let blocks = &self.source.blocks;
        if self.passes_broken && blocks.is_broken(&cid) {
            return Ok(StoredBlock {
                cid,
                size: Some(0),
                links: blocks.recorded_links(&cid).await?,
            });
        }

        let size = if self.stores_cached {
            blocks.served_size(&cid).await
        } else {
            blocks.size(&cid).await?
        };
        let without_links = |size| StoredBlock {
            cid,
            size,
            links: Vec::new(),
        };
        if size.is_none() {
            return Ok(without_links((cid == *empty_dir().cid()).then_some(0)));
        }

        match self.source.links(&cid).await {
            Ok(links) => Ok(StoredBlock { cid, size, links }),
            Err(ContentError::NotFoundOffline { .. }) => Ok(without_links(None)),
            Err(error) if (self.is_ignored)(&error) => Ok(without_links(size)),
            Err(error) => Err(error),
        }
    }
}

/// Whether the cause of an error is the block's own bytes or its codec, and not this node.
pub(in crate::content) fn is_invalid_block(error: &ContentError) -> bool {
    matches!(error, ContentError::Dag(_)) || matches!(error.kind(), Kind::Corrupt | Kind::Invalid)
}
