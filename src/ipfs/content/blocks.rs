//! Single blocks: get, put and remove.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{Block, Cid, Codec, Hash, dag, heavy};
use ipfs_kit_store::PinKind;

use super::{Content, ContentError, add::CONCURRENT_PINS};

/// The CID format of a new block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockFormat {
    /// The codec; [`Codec::DagPb`] with `version` 0 gives a CIDv0.
    pub codec: Codec,
    /// The hash function.
    pub hash: Hash,
    /// The CID's version, 0 or 1.
    pub version: u8,
}

impl Default for BlockFormat {
    fn default() -> Self {
        BlockFormat {
            codec: Codec::Raw,
            hash: Hash::Sha2_256,
            version: 1,
        }
    }
}

impl Content {
    /// A block's bytes, from the local store or the network.
    pub async fn block_get(&self, cid: &Cid) -> Result<Bytes, ContentError> {
        self.source(*cid).get(cid).await
    }

    /// A block's size in bytes; a missing block is fetched.
    pub async fn block_stat(&self, cid: &Cid) -> Result<u64, ContentError> {
        match self.repo.blocks().size(cid).await? {
            Some(size) => Ok(u64::from(size)),
            None => Ok(self.source(*cid).reading().get(cid).await?.len() as u64),
        }
    }

    /// Stores a block durably. As in Kubo, the bytes may be invalid for the codec; such a block can
    /// only be pinned directly, not recursively. Blocks of over 2 MiB need
    /// [`Content::with_big_blocks`].
    pub async fn block_put(
        &self,
        data: impl Into<Bytes>,
        format: BlockFormat,
        pin: bool,
    ) -> Result<Cid, ContentError> {
        let _adding = self.repo.blocks().adding();
        let cid = self.store_block(data.into(), format).await?;
        self.commit_blocks(&[cid], pin).await?;
        Ok(cid)
    }

    /// The first half of [`Content::block_put`], for several blocks that share a sync. The caller
    /// holds [`Blocks::adding`](ipfs_kit_store::Blocks::adding) until [`Content::commit_blocks`] has
    /// returned.
    #[doc(hidden)]
    pub async fn store_block(&self, data: Bytes, format: BlockFormat) -> Result<Cid, ContentError> {
        self.check_supplied_size(data.len())?;

        let is_v0 =
            format.version == 0 && format.codec == Codec::DagPb && format.hash == Hash::Sha2_256;
        let block = if is_v0 {
            Block::new_v0(data)?
        } else {
            Block::new(format.codec, format.hash, data)?
        };

        let cid = *block.cid();
        let links = dag::links(block.cid(), block.data()).ok();
        self.repo
            .blocks()
            .put(vec![dag::with_links(block, links)?])
            .await?;
        Ok(cid)
    }

    /// Makes stored blocks durable, pins them if requested, and announces them.
    #[doc(hidden)]
    pub async fn commit_blocks(&self, cids: &[Cid], pin: bool) -> Result<(), ContentError> {
        self.repo.blocks().sync().await?;
        // The pin of a member does not say whose content it has.
        if !pin || self.is_member() {
            self.list_added(cids).await?;
        }

        let commit = |cid: Cid| async move {
            if pin {
                self.pin(&cid, PinKind::Recursive, None).await?;
            } else {
                self.announce(&cid).await;
            }
            Ok(())
        };
        stream::iter(cids.to_vec())
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_PINS, commit)
            .await
    }

    /// Removes blocks that no pin, hold or running operation needs; durable when it returns. The
    /// result has, for each CID in order, the reason when it was kept.
    ///
    /// Errors as a whole when the pinned set cannot be determined.
    pub async fn block_remove(
        &self,
        cids: &[Cid],
        force: bool,
    ) -> Result<Vec<Result<(), ContentError>>, ContentError> {
        let mut present = Vec::with_capacity(cids.len());
        for cid in cids {
            heavy::step(0).await;
            present.push(self.repo.blocks().served_size(cid).await.is_some());
            if let Some(cache) = self.repo.blocks().disk_cache() {
                cache.remove(cid).await;
            }
        }

        let kept = self.remove_unless_kept(cids.to_vec()).await?;
        let outcome = |(cid, present): (&Cid, bool)| match kept.get(cid.hash()) {
            Some(why) => Err(ContentError::StillKept {
                cid: Box::new(*cid),
                why: why.clone(),
            }),
            None if present || force => Ok(()),
            None => Err(ContentError::NotFoundOffline {
                cid: Box::new(*cid),
            }),
        };
        Ok(cids.iter().zip(present).map(outcome).collect())
    }
}
