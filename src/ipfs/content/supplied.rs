//! The node's side of an incremental upload: completes a DAG whose blocks a client supplies. The
//! caller holds the root throughout.

use std::{io, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};

use ipfs_kit_base::{Cid, LinkedBlock, spawn_blocking};

use super::{
    AddOptions, Content, ContentError, PinProgress,
    block_source::BlockSource,
    car::{CONCURRENT_BATCHES, batches, verify_sections},
    pins::fetch_all,
};

/// DAGs that are fetched at once. Most are small files.
const CONCURRENT_DAGS: usize = 64;
/// The timeout for fetching a block. It is short, as the client can supply the block too.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

#[doc(hidden)]
impl Content {
    /// Whether all blocks of a DAG are stored. It trusts no pin, and protects them from a running
    /// collection.
    pub async fn is_complete(&self, root: Cid) -> Result<bool, ContentError> {
        Ok(Box::pin(self.are_complete(&[root])).await?[0])
    }

    /// As [`Content::is_complete`], for many DAGs.
    pub async fn are_complete(&self, roots: &[Cid]) -> Result<Vec<bool>, ContentError> {
        let blocks = self.repo.blocks();
        let source = self.unlisted_source(Cid::default()).offline();

        let mut answers = Vec::with_capacity(roots.len());
        for (root, leaf) in roots.iter().zip(blocks.claim_leaves(roots)) {
            tokio::task::consume_budget().await;
            let is_complete = if leaf.is_some() && !blocks.has_archive() {
                true
            } else if !blocks.has(root).await? {
                false
            } else {
                match fetch_all(&source, *root, None, &PinProgress::default()).await {
                    Ok(()) => true,
                    Err(ContentError::NotFoundOffline { .. } | ContentError::NotStored { .. }) => {
                        false
                    }
                    Err(error) => return Err(error),
                }
            };
            answers.push(is_complete);
        }
        Ok(answers)
    }

    /// Fetches DAGs from the providers of `origin`, within [`FETCH_TIMEOUT`] for each block.
    pub async fn fetch_below(&self, origin: Cid, roots: Vec<Cid>) -> Result<(), ContentError> {
        let source = &self.unlisted_source(origin);
        let fetch =
            |root: Cid| async move { fetch_all(source, root, None, &PinProgress::default()).await };
        stream::iter(roots)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_DAGS, fetch)
            .await
    }

    /// As [`Content::fetch_below`], for one block, which is reclaimed later.
    pub async fn block_below(&self, origin: Cid, cid: Cid) -> Result<Bytes, ContentError> {
        let was_stored = self.repo.blocks().has(&cid).await?;
        let bytes = self.unlisted_source(origin).get(&cid).await?;
        if !was_stored {
            self.for_cluster().list_added(&[cid]).await?;
        }
        Ok(bytes)
    }

    /// The verified blocks of a CAR, in order and in batches.
    pub fn supplied_blocks(
        &self,
        car: BoxStream<'static, io::Result<Bytes>>,
    ) -> BoxStream<'_, Result<Vec<LinkedBlock>, ContentError>> {
        let verified = batches(car).map_ok(move |batch| async move {
            for section in &batch.sections {
                self.check_supplied_size(section.data.len())?;
            }
            spawn_blocking(move || verify_sections(batch.sections, batch.after))
                .await
                .map_err(ContentError::joined)?
        });
        verified.try_buffered(CONCURRENT_BATCHES).boxed()
    }

    /// Ends as an add does: makes a complete DAG durable, pins or lists its root, and announces it.
    pub async fn commit_supplied(
        &self,
        root: Cid,
        options: &AddOptions,
    ) -> Result<(), ContentError> {
        self.repo.blocks().sync().await?;
        self.pin_or_hold(&root, options).await
    }

    /// A source that does not record `origin` in any root list.
    fn unlisted_source(&self, origin: Cid) -> BlockSource {
        self.with_timeout(FETCH_TIMEOUT)
            .source(origin)
            .without_listing()
    }
}
