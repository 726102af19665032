//! Reads the links of blocks for the cluster's leader, which traces the pins that have no copy yet.

use std::time::Duration;

use futures::future::join_all;

use ipfs_kit_base::{
    Cid, cid,
    dag::{
        self,
        outline::{self, Child, Children},
    },
    heavy,
};

use super::{Content, ContentError, links::is_invalid_block};

#[doc(hidden)]
impl Content {
    /// The children of a stored block. A block that cannot be decoded has none.
    pub async fn stored_children(&self, cid: Cid) -> Result<Children, ContentError> {
        // The recorded links save reading a leaf, or downloading an archived block.
        let blocks = self.repo.blocks();
        if let Some(links) = blocks.links(&cid).await?
            && (links.is_empty() || blocks.is_archived(&cid))
        {
            return Ok(Some(links.into_iter().map(Child::from).collect()));
        }
        if blocks.is_broken(&cid) {
            return Ok(None);
        }

        match self.source(cid).offline().get_uncached(&cid).await {
            Ok(bytes) => Ok(Some(outline::children(&cid, &bytes).unwrap_or_default())),
            Err(ContentError::NotFoundOffline { .. }) => Ok(None),
            Err(error) if is_invalid_block(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The children of the blocks that peers send within `timeout`. The blocks are not stored, so
    /// this works on a full disk, and no limit on copying applies.
    pub async fn fetch_children(&self, cids: &[Cid], timeout: Duration) -> Vec<Children> {
        let (Some(exchange), Some(first)) = (&self.exchange, cids.first()) else {
            return vec![None; cids.len()];
        };
        let session = &exchange.session_of(first, None);
        let transit = self.repo.blocks().transit();

        let fetch = |cid: Cid| async move {
            cid::admit(&cid).ok()?;
            let _expected = transit.expect(&cid);
            let bytes = match transit.get(&cid) {
                Some(bytes) => bytes,
                None => tokio::time::timeout(timeout, session.get(&cid))
                    .await
                    .ok()?
                    .ok()?,
            };

            heavy::step(dag::decoding_cost(&cid, &bytes)).await;
            Some(outline::children(&cid, &bytes).unwrap_or_default())
        };
        join_all(cids.iter().copied().map(fetch)).await
    }
}
