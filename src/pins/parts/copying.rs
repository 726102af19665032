//! A holder's work on one pin: it makes a whole copy, or cuts the pin into parts. Start with
//! [`copy`].

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::ready};

use ipfs_kit_base::{Cid, PeerId, dag::parts};
use ipfs_kit_cluster::{
    link::{
        Link, REQUEST_TIMEOUT, ask,
        part_messages::{CopyPlan, CutPlan},
    },
    local::options::{CopyError, DataPlane},
    state::{PinId, catalog::Change},
};

use crate::server::NO_ID;

/// How often a holder polls while it waits for the leader to withdraw a spread pin. After that it
/// frees its slot for other copies.
const MAX_RELEASE_POLLS: u32 = 15;
const RELEASE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A pin that this member has to hold.
pub struct CopyTask {
    pub link: Arc<Link>,
    pub data: Arc<dyn DataPlane>,
    pub pin: PinId,
    /// The owner of the hold on its copy.
    pub owner: String,
    pub root: Cid,
    /// The member to ask first.
    pub source: Option<PeerId>,
}

/// Copies a pin, and succeeds only with a whole copy. For a spread pin it waits to be aborted.
pub async fn copy(task: CopyTask) -> Result<(), CopyError> {
    // The plan is requested lazily, so a pin of one block costs no call to the leader.
    let plan = ask_for_plan(task.link.clone(), task.pin).boxed().shared();
    task.hint(task.root);

    let mut _manifest = None;
    if parts::is_manifest(&task.root) {
        _manifest = task.data.guard(vec![task.root]).await.ok();
        Box::pin(task.build_manifest(plan.clone().await)).await;
    }

    let limit = plan.clone().map(|plan| size_limit(&plan)).boxed();
    let Err(error) = task
        .data
        .keep_within(task.owner.clone(), task.root, limit)
        .await
    else {
        return Ok(());
    };

    let measured = task.data.size_over_quota(task.root);
    if !error.full && measured.is_none() {
        return Err(error);
    }
    Box::pin(task.handle_too_large(plan.await, measured, error)).await
}

/// Asks the leader how to copy a pin. Falls back to a plan without limits, which is safe: the
/// leader also measures pin requests, and a copy that does not fit is retried.
async fn ask_for_plan(link: Arc<Link>, pin: PinId) -> CopyPlan {
    let plan = link.ask_next_leader(ask::PlanOfCopy(pin), REQUEST_TIMEOUT);
    plan.await.unwrap_or_default()
}

/// The size at which a whole copy is given up.
fn size_limit(plan: &CopyPlan) -> u64 {
    let bound = plan
        .cut
        .filter(|cut| plan.is_spread || !cut.prefers_whole)
        .map(|cut| cut.above);
    bound
        .into_iter()
        .chain(plan.quota)
        .min()
        .unwrap_or(u64::MAX)
}

impl CopyTask {
    /// Suggests the pin's source as a provider of `cid`.
    fn hint(&self, cid: Cid) {
        if let Some(source) = self.source {
            self.data.hint(cid, source);
        }
    }

    /// Builds a part's manifest from the DAG node that it was cut from. If that fails, the copy
    /// fetches the manifest like any other block.
    async fn build_manifest(&self, plan: CopyPlan) {
        let Some((whole, part)) = plan.part_of else {
            return;
        };
        if self
            .link
            .repo
            .blocks()
            .has(&self.root)
            .await
            .unwrap_or(false)
        {
            return;
        }

        // Another holder of the part may have the manifest when no one has the node.
        self.hint(parts::block_alone(&whole));
        tokio::select! {
            () = self.data.build_manifest(whole, part) => {}
            _ = self.data.declared_size(self.root) => {}
        }
    }

    /// Cuts a pin into parts, if possible, after it has run out of space or was `measured` to be
    /// over its limit.
    async fn handle_too_large(
        &self,
        plan: CopyPlan,
        measured: Option<u64>,
        error: CopyError,
    ) -> Result<(), CopyError> {
        let quota = plan.quota.unwrap_or(u64::MAX);
        let Some(cut) = plan.cut.filter(|_| measured <= Some(quota)) else {
            return Err(error);
        };

        // What remains of a damaged copy may be all that there is.
        let is_repair = !self.data.kept(self.owner.clone()).await.is_empty();
        if plan.is_spread && !is_repair {
            return self.wait_for_release().await;
        }

        let is_large = measured > Some(cut.above) || self.is_larger_than(cut.above).await;
        if !is_large {
            return Err(error);
        }

        // Parts of a pin that cannot fit would fill every disk. A whole copy fails at once, and
        // with the reason.
        if is_repair || self.is_larger_than(quota.min(cut.limits.room)).await {
            return self
                .data
                .keep_within(self.owner.clone(), self.root, ready(quota).boxed())
                .await;
        }

        self.spread(cut).await?;
        self.wait_for_release().await
    }

    /// Whether both the declared and the actual size of the DAG exceed `bytes`.
    async fn is_larger_than(&self, bytes: u64) -> bool {
        self.data.declared_size(self.root).await > Some(bytes)
            && self.data.size_above(self.root, bytes).await.is_some()
    }

    /// Cuts the pin into parts, and asks the leader to place them.
    async fn spread(&self, cut: CutPlan) -> Result<(), CopyError> {
        let failed = |why: String| CopyError {
            reason: format!("failed to cut the pin into parts: {why}"),
            full: false,
        };

        self.hint(parts::block_alone(&self.root));
        let parts = self
            .data
            .cut(self.root, cut.limits.part_bytes)
            .await
            .map_err(failed)?;

        let change = Change::Spread {
            root: self.root,
            parts,
            source: self.source,
            hold: None,
        };
        self.link
            .ask_next_leader(ask::ChangeCatalog(change, NO_ID), REQUEST_TIMEOUT)
            .await
            .map_err(|error| failed(error.to_string()))?;
        Ok(())
    }

    /// Waits for the replicator to abort this copy of a spread pin, and fails if that does not
    /// happen.
    async fn wait_for_release(&self) -> Result<(), CopyError> {
        for _ in 0..MAX_RELEASE_POLLS {
            tokio::time::sleep(RELEASE_POLL_INTERVAL).await;

            // The pin may have been removed and added again.
            if !ask_for_plan(self.link.clone(), self.pin).await.is_spread {
                break;
            }
        }
        Err(CopyError {
            reason: "the pin is being copied in parts".into(),
            full: false,
        })
    }
}
