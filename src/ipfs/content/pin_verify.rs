//! `pin verify`: checks that all blocks of kept DAGs, or of other roots, are stored and match their
//! CIDs.

use futures::{Stream, TryStreamExt};

use ipfs_kit_base::{Block, Cid, HasKind, Kind, dag};
use ipfs_kit_store::PinKind;

use super::{
    Content, ContentError, MAX_BAD_BLOCKS, PinCheck,
    block_source::{BlockSource, channel_stream, stream_closed},
    links::{DagSearch, Inspected},
};

/// A block, and why it is missing or damaged.
type BadBlock = (Cid, String);

impl Content {
    /// Checks the recursive pins and the roots of other lasting holds, one by one. Shared blocks
    /// are read once.
    pub fn check_pins(
        &self,
    ) -> impl Stream<Item = Result<PinCheck, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        channel_stream(16, move |sender| async move {
            content.repo.blocks().check_archive().await;

            let mut checked = DagSearch::new(MAX_BAD_BLOCKS);
            let mut pages = content.kept_roots();
            while let Some(page) = pages.try_next().await? {
                for pin in page
                    .into_iter()
                    .filter(|pin| pin.kind == PinKind::Recursive)
                {
                    let check = content.check_dag(pin.cid, &mut checked).await?;
                    sender.send(Ok(check)).await.map_err(stream_closed)?;
                }
            }
            Ok(())
        })
    }

    /// Checks these roots in order; they need not be pinned.
    pub fn check_dags(
        &self,
        roots: Vec<Cid>,
    ) -> impl Stream<Item = Result<PinCheck, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        channel_stream(16, move |sender| async move {
            let mut checked = DagSearch::new(MAX_BAD_BLOCKS);
            for root in roots {
                let check = content.check_dag(root, &mut checked).await?;
                sender.send(Ok(check)).await.map_err(stream_closed)?;
            }
            Ok(())
        })
    }

    async fn check_dag(
        &self,
        root: Cid,
        checked: &mut DagSearch<BadBlock>,
    ) -> Result<PinCheck, ContentError> {
        let source = self.source(root).offline();
        let bad = checked.below(root, |cid| check_block(&source, cid)).await?;
        Ok(PinCheck {
            cid: root,
            ok: bad.is_empty(),
            bad,
        })
    }
}

/// Reads a block from the disk, verifies its hash and decodes its links.
async fn check_block(source: &BlockSource, cid: Cid) -> Result<Inspected<BadBlock>, ContentError> {
    let bad = |reason: String| Inspected::Found((cid, reason));

    // Otherwise the buffer of a recent download could answer for a pack that is gone.
    source.blocks.is_in_doubt(&cid).await?;
    let bytes = match source.get_uncached(&cid).await {
        Ok(bytes) => bytes,
        Err(ContentError::NotFoundOffline { .. }) => {
            return Ok(bad("the block is missing or damaged".into()));
        }
        Err(error) if matches!(error.kind(), Kind::Corrupt | Kind::Invalid) => {
            return Ok(bad(error.to_string()));
        }
        Err(error) if source.blocks.is_broken(&cid) => return Ok(bad(error.to_string())),
        Err(error) => return Err(error),
    };

    Ok(match Block::verify(cid, bytes) {
        Ok(block) => dag::links(&cid, block.data())
            .map_or_else(|error| bad(error.to_string()), Inspected::Links),
        Err(error) => bad(error.to_string()),
    })
}
