//! Fetches small DAGs whose readers start later. They share a budget, so that they leave bandwidth
//! to those that read now.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use tokio::sync::Semaphore;

use ipfs_kit_base::Cid;

use super::{Follow, open};
use crate::content::{Content, ContentError, PinProgress, pins::fetch_all};

/// Maximum declared bytes of the DAGs that are fetched at once. The bytes are wasted if their
/// readers start on another node, as happens on a slow link.
pub(super) const BUDGET_BYTES: u32 = 512 * 1024;

/// Roots that [`Content::prefetch_roots`] fetches at once.
const CONCURRENT_ROOTS: usize = 32;

/// The budget of concurrent calls of [`Content::prefetch`], granted in the order of the calls.
/// Clones share it.
#[derive(Clone)]
pub struct PrefetchBudget(pub(super) Arc<Semaphore>);

impl Default for PrefetchBudget {
    fn default() -> Self {
        PrefetchBudget(Arc::new(Semaphore::new(BUDGET_BYTES as usize)))
    }
}

impl Content {
    /// For a reader of several roots: fetches the missing ones after the first, with the small DAGs
    /// below them if it reads those `whole`. Errors are left for the reader to find.
    pub(in crate::content) fn prefetch_roots(
        &self,
        roots: &[Cid],
        whole: bool,
    ) -> Option<BoxFuture<'static, ()>> {
        if roots.len() < 2 || self.exchange.is_none() {
            return None;
        }
        let later = roots[1..].to_vec();

        let content = self.clone();
        let budget = PrefetchBudget::default();
        let fetch = move |root: Cid| {
            let content = content.clone();
            let budget = budget.clone();
            async move {
                match content.repo.blocks().has(&root).await {
                    Ok(false) if whole => drop(content.prefetch(root, &budget).await),
                    Ok(false) => drop(content.source(root).reading().get(&root).await),
                    _ => {}
                }
            }
        };

        Some(
            stream::iter(later)
                .for_each_concurrent(CONCURRENT_ROOTS, fetch)
                .boxed(),
        )
    }

    /// Fetches the block `root`, and the DAG below it if its missing part is known to fit the
    /// budget; a link to a stored block counts as complete. Errors when more arrives than the links
    /// declare. Nothing is synced or protected.
    #[doc(hidden)]
    pub async fn prefetch(&self, root: Cid, budget: &PrefetchBudget) -> Result<(), ContentError> {
        let source = self.source(root);
        let (_, links) = open(&source.clone().reading(), root, Follow::Links).await?;

        // A link without a declared size may lead to a DAG of any size.
        let mut missing = 0u64;
        for (cid, bytes) in links {
            if !source.blocks.has(&cid).await? {
                missing = missing.saturating_add(if bytes == 0 { u64::MAX } else { bytes });
            }
        }

        if missing == 0 || missing > BUDGET_BYTES.into() {
            return Ok(());
        }
        if !self.is_for_cluster && Box::pin(self.is_in_spread_pin(root)).await {
            return Ok(());
        }

        let _share = budget.0.acquire_many(missing as u32).await;
        fetch_all(
            &source.with_fetch_limit(missing),
            root,
            None,
            &PinProgress::default(),
        )
        .await
    }
}
