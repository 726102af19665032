//! The runner as the cluster's [`DataPlane`].

use std::{collections::BTreeSet, time::Duration};

use futures::{TryStreamExt, future::ready};
use tokio::sync::OwnedSemaphorePermit;

use ipfs_kit_base::{
    Cid, Codec, PeerId,
    dag::{outline::Children, parts::Part, pb::PbNode},
};
use ipfs_kit_cluster::{
    Assignment, BoxFuture, ClusterError, CopyError, DataPlane, Fence, SUSPENDED, TaskId,
    TaskOutcome, TaskOutput, TaskSpec,
    model::{
        handlers::HandlerInfo,
        needs::FEATURE,
        reports::{Dependents, DependentsQuery},
        storage,
        store_usage::StoreUsage,
    },
    settings::ClusterKey,
};
use ipfs_kit_config::cluster_keys;
use ipfs_kit_ipfs::content::Counted;
use ipfs_kit_store::pins::{HoldGuard, Owner, OwnerKind, SpareReason};

use super::{
    TaskRunner, attempt_owner, boot_ms, cluster_owner,
    copies::{copies, store_usage},
};
use crate::process;

impl DataPlane for TaskRunner {
    fn holds(&self, cid: Cid) -> BoxFuture<'static, bool> {
        let content = self.content.clone();
        Box::pin(async move {
            content.held_lately(&cid).await.unwrap_or_else(|error| {
                warn!(%cid, %error, "failed to check whether a task's input is stored");
                false
            })
        })
    }

    fn kinds(&self) -> Vec<String> {
        let suspensions = self.suspensions();
        let now = boot_ms();
        let mut kinds = self.registry.kinds();
        for kind in kinds
            .iter_mut()
            .filter(|kind| suspensions.is_suspended(kind, now))
        {
            kind.insert(0, SUSPENDED);
        }
        kinds.extend(self.labels.iter().map(|label| format!("{FEATURE}{label}")));
        kinds
    }

    fn offers(&self) -> Vec<String> {
        [self.kinds(), self.handler_features()].concat()
    }

    fn handler(&self, kind: String) -> BoxFuture<'static, Option<HandlerInfo>> {
        let runner = self.clone();
        Box::pin(async move { runner.describe(&kind).await.ok() })
    }

    fn size(&self, cid: Cid) -> BoxFuture<'static, Option<u64>> {
        let content = self.content.offline();
        Box::pin(async move {
            let root = content.block_get(&cid).await.ok()?;
            let links = match Codec::from(cid.codec()) {
                Codec::Raw => Vec::new(),
                Codec::DagPb => PbNode::decode_shared(&root).ok()?.links,
                // The links of other codecs have no sizes.
                _ => return None,
            };

            Some(
                links
                    .iter()
                    .map(|link| link.tsize)
                    .fold(root.len() as u64, u64::saturating_add),
            )
        })
    }

    fn capacity(&self) -> u32 {
        self.capacity
    }

    fn grace(&self, kind: &str) -> Duration {
        let handler = self.registry.get(kind);
        handler.map_or(Duration::ZERO, |handler| handler.grace())
    }

    fn dependents(
        &self,
        query: DependentsQuery,
    ) -> BoxFuture<'static, Result<Dependents, ClusterError>> {
        Box::pin(self.clone().find_dependents(query))
    }

    fn resume(&self, waiting: Vec<(TaskId, Fence)>) -> BoxFuture<'static, ()> {
        let runner = self.clone();
        Box::pin(async move {
            let waiting: BTreeSet<Owner> = waiting
                .iter()
                .map(|(task, fence)| attempt_owner(task, fence))
                .collect();
            match runner.content.repo().pins().holds_of(OwnerKind::Attempt) {
                Ok(holds) => {
                    let owners = holds.into_iter().map(|hold| hold.owner);
                    runner
                        .release_all(owners.filter(|owner| !waiting.contains(owner)).collect())
                        .await;
                }
                Err(error) => {
                    warn!(%error, "failed to read the holds of earlier attempts")
                }
            }
        })
    }

    fn start(&self, assignment: Assignment) -> BoxFuture<'static, TaskOutcome> {
        self.outcome(assignment, None, false)
    }

    fn start_in(
        &self,
        assignment: Assignment,
        slot: OwnedSemaphorePermit,
        is_retry: bool,
    ) -> BoxFuture<'static, TaskOutcome> {
        self.outcome(assignment, Some(slot), is_retry)
    }

    fn prefetch(&self, spec: &TaskSpec) -> BoxFuture<'static, ()> {
        let reads_whole_input = || {
            self.registry
                .get(&spec.kind)
                .is_ok_and(|handler| handler.reads_whole_input())
        };
        let input = match spec.input {
            Some(input) if reads_whole_input() => input,
            _ => return Box::pin(async {}),
        };

        self.hint_author(&input, spec);
        let content = self.content_for(spec);
        let budget = self.prefetches.clone();
        Box::pin(async move {
            if let Err(error) = content.prefetch(input, &budget).await {
                debug!(%input, %error, "failed to prefetch a task's input");
            }
        })
    }

    fn confirmed(&self, task: TaskId, fence: Fence, result: Option<Cid>) -> BoxFuture<'static, ()> {
        // An attempt without a result has released its holds itself.
        let Some(cid) = result else {
            return Box::pin(ready(()));
        };

        let runner = self.clone();
        Box::pin(async move {
            let attempt = attempt_owner(&task, &fence);
            let cluster = cluster_owner(&task, &fence);

            if let Err(error) = runner
                .content
                .repo()
                .pins()
                .hold_instead(&cluster, &cid, Some(attempt))
                .await
            {
                warn!(%task, %error, "failed to transfer an output's hold to the cluster");
            }
        })
    }

    fn refused(&self, task: TaskId, fence: Fence) -> BoxFuture<'static, ()> {
        let runner = self.clone();
        Box::pin(async move {
            runner.release(&attempt_owner(&task, &fence)).await;
            runner.release(&cluster_owner(&task, &fence)).await;
        })
    }

    fn output(
        &self,
        task: TaskId,
        fence: Fence,
        offset: u64,
        wait: Duration,
    ) -> BoxFuture<'static, TaskOutput> {
        Box::pin(process::printed(
            self.content.repo().dir().to_owned(),
            task,
            fence,
            offset,
            wait,
        ))
    }

    fn hint(&self, cid: Cid, holder: PeerId) {
        self.content.hint(&cid, holder);
    }

    fn set_copy_rate(&self, rate: u64) {
        self.copies.pace.set_rate(rate);
    }

    fn copied_bytes(&self) -> u64 {
        self.copies.fetched_bytes()
    }

    fn keep(&self, owner: String, cid: Cid) -> BoxFuture<'static, Result<(), CopyError>> {
        self.keep_within(owner, cid, Box::pin(ready(u64::MAX)))
    }

    fn keep_within(
        &self,
        owner: String,
        cid: Cid,
        quota: BoxFuture<'static, u64>,
    ) -> BoxFuture<'static, Result<(), CopyError>> {
        let runner = self.clone();
        Box::pin(async move {
            let copied = runner.copy(Owner::from_key(&owner), cid, quota).await;
            copied.map_err(|failure| CopyError {
                full: failure.is_full(),
                reason: failure.to_string(),
            })
        })
    }

    fn size_over_quota(&self, cid: Cid) -> Option<u64> {
        self.copier.size_over_quota(&cid)
    }

    fn declared_size(&self, cid: Cid) -> BoxFuture<'static, Option<u64>> {
        let content = self.content.for_cluster();
        Box::pin(async move { content.declared_size(cid).await.ok() })
    }

    fn size_above(&self, cid: Cid, limit: u64) -> BoxFuture<'static, Option<u64>> {
        let content = self.content.for_cluster();
        Box::pin(async move {
            let _held = content.hold(cid).await.ok()?;
            content.size_above(cid, limit, Counted::All).await.ok()?
        })
    }

    fn cut(&self, node: Cid, part_bytes: u64) -> BoxFuture<'static, Result<Vec<Part>, String>> {
        let content = self.content.clone();
        Box::pin(async move {
            content
                .cut(node, part_bytes)
                .await
                .map_err(|error| error.to_string())
        })
    }

    fn build_manifest(&self, node: Cid, part: Part) -> BoxFuture<'static, ()> {
        let content = self.content.clone();
        Box::pin(async move {
            if let Err(error) = content.build_manifest(node, part).await {
                debug!(%node, %error, "failed to build the manifest of a part");
            }
        })
    }

    fn is_leftover(&self, cid: Cid) -> BoxFuture<'static, Result<bool, ClusterError>> {
        let content = self.content.clone();
        let is_unfinished = self.copier.is_unfinished(&cid);
        Box::pin(async move {
            let reason = content.repo().pins().spare_reason(&cid).map_err(storage)?;
            let is_from_copy = is_unfinished || reason == Some(SpareReason::Abandoned);
            Ok(is_from_copy && !content.has_all_blocks(&cid).await.map_err(storage)?)
        })
    }

    fn guard(&self, roots: Vec<Cid>) -> BoxFuture<'static, Result<Vec<HoldGuard>, ClusterError>> {
        let content = self.content.clone();
        Box::pin(async move { content.hold_all(&roots).await.map_err(storage) })
    }

    fn stored_children(&self, cid: Cid) -> BoxFuture<'static, Result<Children, ClusterError>> {
        let content = self.content.clone();
        Box::pin(async move { content.stored_children(cid).await.map_err(storage) })
    }

    fn fetch_children(&self, cids: Vec<Cid>, limit: Duration) -> BoxFuture<'static, Vec<Children>> {
        let content = self.content.clone();
        Box::pin(async move { content.fetch_children(&cids, limit).await })
    }

    fn store_usage(&self) -> BoxFuture<'static, Result<StoreUsage, ClusterError>> {
        Box::pin(store_usage(self.content.clone()))
    }

    fn collect_garbage(&self) -> BoxFuture<'static, Result<u64, ClusterError>> {
        let counting = self
            .content
            .collect()
            .try_fold(0, |count, _| ready(Ok(count + 1)));
        let content = self.content.clone();
        Box::pin(async move {
            let removed = counting.await.map_err(storage)?;
            content.compact_closely().await.map_err(storage)?;
            Ok(removed)
        })
    }

    fn member_keys(&self) -> &'static [ClusterKey] {
        cluster_keys()
    }

    fn drop_copy(&self, owner: String) -> BoxFuture<'static, ()> {
        let runner = self.clone();
        Box::pin(async move { runner.release(&Owner::from_key(&owner)).await })
    }

    fn membership_ended(&self) -> BoxFuture<'static, ()> {
        let pins = self.content.repo().pins().clone();
        Box::pin(async move {
            for kind in [OwnerKind::ClusterCopy, OwnerKind::TaskResult] {
                if let Err(error) = pins.pin_holds(kind).await {
                    warn!(%error, "failed to convert cluster holds into local pins");
                }
            }
        })
    }

    fn kept(&self, prefix: String) -> BoxFuture<'static, Vec<String>> {
        let content = self.content.clone();
        Box::pin(async move {
            copies(&content, prefix)
                .await
                .into_iter()
                .map(|(owner, _)| owner)
                .collect()
        })
    }

    fn incomplete(&self, prefix: String) -> BoxFuture<'static, Vec<(String, Cid)>> {
        let content = self.content.clone();
        Box::pin(async move {
            let mut found = Vec::new();
            for (owner, cid) in copies(&content, prefix).await {
                // An error counts as incomplete; the new copy then reports the cause.
                if !content.has_all_blocks(&cid).await.unwrap_or(false) {
                    found.push((owner, cid));
                }
                // The index answers most checks without a wait.
                tokio::task::coop::consume_budget().await;
            }
            found
        })
    }

    fn stored_bytes(&self, cid: Cid) -> BoxFuture<'static, Option<u64>> {
        let content = self.content.clone();
        Box::pin(async move { content.stored_bytes(cid).await.ok() })
    }

    fn roots_above(&self, cid: Cid) -> BoxFuture<'static, Option<Vec<Cid>>> {
        let content = self.content.clone();
        Box::pin(async move {
            // Most members can answer without a walk.
            if !content.repo().blocks().has(&cid).await.ok()? {
                return Some(Vec::new());
            }

            let mut holds = content.holds_above(cid).await.ok()?;
            holds.retain(|hold| {
                matches!(
                    hold.owner.kind,
                    OwnerKind::ClusterCopy | OwnerKind::TaskResult
                )
            });
            Some(holds.into_iter().map(|hold| hold.root).collect())
        })
    }

    fn buckets_of(&self, cid: Cid) -> BoxFuture<'static, Option<Vec<String>>> {
        let content = self.content.clone();
        Box::pin(async move { content.buckets_of(cid).await.ok().map(Vec::from_iter) })
    }

    fn damaged(&self) -> BoxFuture<'static, ()> {
        let blocks = self.content.repo().blocks().clone();
        Box::pin(async move { blocks.found_damage().await })
    }
}
