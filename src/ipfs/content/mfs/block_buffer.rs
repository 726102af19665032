//! [`BlockBuffer`]: a write buffer over the block store that stores blocks in batches and reads its
//! own writes.

use std::collections::HashMap;

use bytes::Bytes;

use ipfs_kit_base::{Cid, LinkedBlock, dag, heavy};

use crate::content::{ContentError, block_source::BlockSource};

/// Bytes in the buffer at which it is flushed.
const BATCH_BYTES: usize = 8 * 1024 * 1024;

/// Buffered blocks over the block store.
pub(super) struct BlockBuffer {
    source: BlockSource,
    buffered: HashMap<Cid, LinkedBlock>,
    bytes: usize,
}

impl BlockBuffer {
    pub(super) fn new(source: BlockSource) -> Self {
        BlockBuffer {
            source,
            buffered: HashMap::new(),
            bytes: 0,
        }
    }

    /// Adds a block.
    pub(super) async fn put(&mut self, block: LinkedBlock) -> Result<(), ContentError> {
        heavy::step(0).await;
        let bytes = block.block.data().len();
        if self.buffered.insert(*block.block.cid(), block).is_none() {
            self.bytes += bytes;
        }
        if self.bytes >= BATCH_BYTES {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// A block's bytes from the buffer, the store or the network.
    pub(super) async fn get(&self, cid: &Cid) -> Result<Bytes, ContentError> {
        match self.buffered.get(cid) {
            Some(LinkedBlock { block, .. }) => {
                heavy::step(dag::decoding_cost(cid, block.data())).await;
                Ok(block.data().clone())
            }
            None => self.source.get(cid).await,
        }
    }

    /// Stores the buffered blocks.
    pub(super) async fn flush(&mut self) -> Result<(), ContentError> {
        self.bytes = 0;
        let buffered = std::mem::take(&mut self.buffered);
        Ok(self
            .source
            .blocks
            .put(buffered.into_values().collect())
            .await?)
    }
}
