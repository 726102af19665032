//! The cluster's [`DataPlane`]: runs task attempts on this node's content, and retains their
//! outputs.
//!
//! A hold is a garbage-collection root with an owner. An attempt's output is held by
//! [`OwnerKind::Attempt`]. When the Raft log has accepted the completion, the hold moves to
//! [`OwnerKind::TaskResult`] until the cluster deletes the task; when it was refused, only the
//! holds of that attempt are released.

mod catalog;
mod copies;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt, TryStreamExt,
    future::{OptionFuture, join_all, ready},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use self::copies::copies;
use super::{Registry, TaskContext, TaskResult, WorkError, process, suspension::Suspensions};
use crate::{
    base::{Cid, Codec, PeerId, alongside, time},
    cluster::{
        Assignment, BoxFuture, ClusterError, ClusterId, CopyError, DataPlane, Fence, Outcome,
        SUSPENDED, TaskId, TaskOutcome, TaskOutput, TaskSpec,
        model::{
            handlers::{BYTES, HandlerInfo, Invocation},
            needs::{FEATURE, Feature, Needs},
            spec::{BULK, IN_JOB, NEAR},
            storage,
            store_usage::StoreUsage,
        },
        settings::ClusterKey,
    },
    config::cluster_keys,
    content::{CONCURRENT_PINS, Content, ContentError, Copier, Counted, PrefetchBudget, Throttle},
    dag::{
        pb::PbNode,
        {outline::Children, parts::Part},
    },
    store::pins::{HoldGuard, Owner, OwnerKind, SpareReason},
};

/// Runs task attempts on this node's content. Cheap to clone.
#[derive(Clone)]
pub struct TaskRunner {
    content: Content,
    registry: Arc<Registry>,
    capacity: u32,
    suspensions: Arc<Mutex<Suspensions>>,
    /// This machine's labels, for tasks that need them.
    labels: Arc<[Feature]>,
    /// The bandwidth limit for copies of the cluster's pins.
    copies: Arc<Throttle>,
    copier: Arc<Copier>,
    /// Slots of tasks that run without a cluster.
    local_slots: Arc<Semaphore>,
    /// The budget for prefetching the inputs of attempts that wait for a slot.
    prefetches: PrefetchBudget,
}

/// The cluster in the spec of a task that runs without one.
const NO_CLUSTER: ClusterId = ClusterId([0; 32]);
/// The fence of a task that runs without a cluster. No assignment has this index.
const NO_FENCE: Fence = Fence { epoch: 0, index: 0 };

fn boot_ms() -> u64 {
    time::since_boot().as_millis() as u64
}

/// The owner of the hold on an attempt's output.
fn attempt_owner(task: &TaskId, fence: &Fence) -> Owner {
    Owner::new(OwnerKind::Attempt, format_args!("{task}:{fence}"))
}

/// The owner of the hold on an accepted output.
fn cluster_owner(task: &TaskId, fence: &Fence) -> Owner {
    Owner::new(OwnerKind::TaskResult, format_args!("{task}:{fence}"))
}

impl TaskRunner {
    /// A runner for the kinds of `registry`, with at most `capacity` concurrent attempts (enforced
    /// by the leader).
    pub fn new(content: Content, registry: Registry, capacity: u32) -> Self {
        let registry = Arc::new(registry);
        let copies = Arc::new(Throttle::unlimited());
        let capacity = capacity.max(1);
        let local_slots = Arc::new(Semaphore::new(capacity as usize));
        let copier = Arc::new(Copier::new(&content.with_throttle(copies.clone())));

        TaskRunner {
            content,
            registry,
            capacity,
            suspensions: Arc::default(),
            labels: Arc::default(),
            copies,
            copier,
            local_slots,
            prefetches: PrefetchBudget::default(),
        }
    }

    /// Offers this machine to tasks that need one of these features.
    pub fn with_labels(mut self, labels: Vec<Feature>) -> Self {
        self.labels = labels.into();
        self
    }

    /// A runner for the built-in kinds, with one concurrent attempt per CPU core.
    pub fn builtin(content: Content) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |n| n.get() as u32);
        Self::new(content, Registry::builtin(), cores)
    }

    /// Runs a task without a cluster; its result is held until [`TaskRunner::release_here`].
    pub(crate) async fn run_here(
        &self,
        task: TaskId,
        kind: String,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
    ) -> Result<TaskResult, WorkError> {
        let needs = Needs::of(&params).unwrap_or_default();
        let program = self.registry.program(&kind);
        let cores = needs
            .amounts()
            .find(|(name, _)| *name == "cores")
            .map_or(1, |(_, cores)| cores);
        let slots = cores.clamp(1, self.capacity.into()) as u32;

        let spec = TaskSpec {
            cluster: NO_CLUSTER,
            author: self.peer(),
            nonce: [0; 16],
            kind,
            input,
            params,
            not_after_ms: u64::MAX,
            priority: 0,
        };
        let prefetch = (self.local_slots.available_permits() == 0).then(|| self.prefetch(&spec));
        let assignment = Assignment {
            task,
            fence: NO_FENCE,
            spec,
            cancel: CancellationToken::new(),
        };

        let attempt = async {
            let _handler_slot =
                OptionFuture::from(program.as_ref().map(|program| program.slot())).await;
            let slot = self
                .local_slots
                .clone()
                .acquire_many_owned(slots)
                .await
                .map_err(|_| WorkError::Stopped)?;
            self.attempt(
                assignment,
                &Owner::new(OwnerKind::LocalResult, task),
                Some(slot),
            )
            .await
        };
        alongside(attempt, prefetch).await
    }

    /// Reads the log of an ended [`TaskRunner::run_here`] task from `offset`. Returns `None` if
    /// there is no log for this attempt.
    #[doc(hidden)]
    pub async fn output_here(
        &self,
        task: TaskId,
        attempt: Option<Fence>,
        offset: u64,
    ) -> Option<TaskOutput> {
        if attempt.is_some_and(|fence| fence != NO_FENCE) {
            return None;
        }

        let output = DataPlane::output(self, task, NO_FENCE, offset, Duration::ZERO).await;
        if output.printed == 0 {
            return None;
        }
        Some(TaskOutput {
            fence: Some(NO_FENCE),
            worker: Some(self.peer()),
            ..output
        })
    }

    /// Releases the hold on a result of [`TaskRunner::run_here`].
    pub(crate) async fn release_here(&self, task: &TaskId) {
        self.release(&Owner::new(OwnerKind::LocalResult, task))
            .await;
    }

    /// Releases the results of [`TaskRunner::run_here`] that earlier processes left held.
    #[doc(hidden)]
    pub async fn release_old(&self) {
        let keys = self.kept(OwnerKind::LocalResult.prefix().into()).await;
        let owners = keys.iter().map(|key| Owner::from_key(key)).collect();
        self.release_all(owners).await;
    }

    /// Runs an attempt for the cluster.
    fn outcome(
        &self,
        assignment: Assignment,
        slot: Option<OwnedSemaphorePermit>,
        is_retry: bool,
    ) -> BoxFuture<'static, TaskOutcome> {
        let runner = self.clone();
        Box::pin(async move {
            let owner = attempt_owner(&assignment.task, &assignment.fence);
            let kind = assignment.spec.kind.clone();
            let result = runner.attempt(assignment, &owner, slot).await;
            runner.record_outcome(&kind, &result, is_retry);

            match result {
                Ok(TaskResult { cid, bytes }) => Outcome::Success { result: cid, bytes },
                Err(error) => {
                    runner.release(&owner).await;
                    // Retry these errors once, in case this worker is the cause.
                    let retry_once = !is_retry
                        && matches!(
                            error,
                            WorkError::Crashed { .. } | WorkError::NotAllowed { .. }
                        );
                    Outcome::Failure {
                        message: runner.for_submitter(&error),
                        retryable: retry_once || error.retryable(),
                    }
                }
            }
        })
    }

    /// The text of an error. One about storage names this worker, because the submitter would
    /// apply its advice to the own node.
    fn for_submitter(&self, error: &WorkError) -> String {
        match error {
            WorkError::Content(
                ContentError::Store(_) | ContentError::NotStored { .. } | ContentError::Io { .. },
            ) => format!("on the worker {}: {error}", self.content.repo().peer_id()),
            _ => error.to_string(),
        }
    }

    /// Runs the handler in `slot`, and then makes its result durable and holds it for `owner`.
    async fn attempt(
        &self,
        assignment: Assignment,
        owner: &Owner,
        slot: Option<OwnedSemaphorePermit>,
    ) -> Result<TaskResult, WorkError> {
        let Assignment {
            task,
            fence,
            mut spec,
            cancel,
        } = assignment;
        let invocation = Invocation::take(&mut spec.params);
        self.admit(&spec.kind, spec.author, &invocation).await?;
        let handler = self.registry.get(&spec.kind)?;

        for cid in spec.input.iter().chain(&invocation.program) {
            self.hint_author(cid, &spec);
        }
        let in_job = spec.params.remove(IN_JOB).is_some();
        // The result must not depend on the scheduling.
        spec.params
            .retain(|name, _| ![NEAR, BULK, BYTES].contains(&name.as_str()));

        // Protect the attempt's input, and the blocks that it adds or fetches, from garbage
        // collection.
        let adding = Arc::new(Mutex::new(Some(self.content.repo().blocks().adding())));
        let content = self.content_for(&spec);
        let inputs: Vec<Cid> = spec.input.into_iter().chain(invocation.program).collect();
        let _input_holds = content.hold_all(&inputs).await?;

        // The handler's threads must also stop when this future is dropped, as at the end of a
        // membership.
        let cancel = cancel.child_token();
        let cancel_on_drop = cancel.clone().drop_guard();
        let context = TaskContext {
            content: content.clone(),
            task,
            fence,
            kind: spec.kind.clone(),
            input: spec.input,
            params: spec.params,
            cancel: cancel.clone(),
            in_job,
            invocation: invocation.clone(),
            owner: Some(owner.key()),
            printed: process::Printer::default(),
            cache: self
                .registry
                .programs()
                .map(|programs| programs.cache.clone())
                .unwrap_or_default(),
            adding: Arc::downgrade(&adding),
        };

        let run = async move { handler.run(context).await };
        let done = tokio::select! {
            biased;
            () = cancel.cancelled() => return Err(WorkError::Stopped),
            done = AssertUnwindSafe(run).catch_unwind() => done,
        };
        if done.is_ok() {
            cancel_on_drop.disarm();
        }

        // Free the slot before the sync, so that the next attempts can run and share it.
        drop(slot);
        let result =
            done.map_err(|_| WorkError::failed("the handler panicked; see the worker's log"))??;
        // The program may have been edited while it ran.
        self.check_version(&spec.kind, &invocation).await?;

        if let Some(cid) = &result.cid {
            let _until_stored = content.hold(*cid).await?;
            self.persist_result(&content, owner, cid).await?;

            // Announce now, so that the provider record exists when the author gets the outcome.
            if !in_job {
                self.content.announce(cid).await;
            }
        }
        Ok(result)
    }

    /// Makes a result durable and holds it for `owner`, unless [`TaskContext::output`] has done
    /// so.
    async fn persist_result(
        &self,
        content: &Content,
        owner: &Owner,
        cid: &Cid,
    ) -> Result<(), ContentError> {
        let repo = self.content.repo();
        if repo.pins().is_held(owner, cid)? {
            return Ok(());
        }

        if repo.blocks().disk_cache().is_some() || repo.blocks().transit().was_used() {
            // The result may link to blocks that the handler has only read.
            Box::pin(content.fetch(cid)).await?;
        }

        repo.blocks().sync().await?;
        repo.pins().hold_for(owner, cid).await?;
        Ok(())
    }

    /// The content handle for a task. The blocks that it adds and fetches are spare, unless the
    /// task runs for this node's own user.
    fn content_for(&self, spec: &TaskSpec) -> Content {
        if spec.cluster == NO_CLUSTER {
            self.content.clone()
        } else {
            self.content.for_cluster()
        }
    }

    /// Suggests the task's author as a source of `cid`, which it may have as an unannounced part of
    /// a folder. Skipped for a detached job, whose author may be offline.
    fn hint_author(&self, cid: &Cid, spec: &TaskSpec) {
        if spec.params.get(IN_JOB).is_none_or(String::is_empty) {
            self.content.hint(cid, spec.author);
        }
    }

    fn suspensions(&self) -> MutexGuard<'_, Suspensions> {
        self.suspensions.lock()
    }

    /// Suspends a kind whose attempts keep failing for reasons of this worker.
    fn record_outcome(&self, kind: &str, ended: &Result<TaskResult, WorkError>, is_retry: bool) {
        let failed = match ended {
            Ok(_)
            | Err(WorkError::Failed {
                retryable: false, ..
            }) => false,
            // The task may fail everywhere.
            Err(WorkError::Failed { .. })
                if is_retry && !self.suspensions().was_suspended(kind) =>
            {
                return;
            }
            Err(WorkError::Failed { .. }) => true,
            // The cause is the task or its input, or the attempt was stopped.
            Err(_) => return,
        };

        if let Some(pause_ms) = self.suspensions().ended(kind, failed, boot_ms()) {
            let error = ended
                .as_ref()
                .err()
                .map(ToString::to_string)
                .unwrap_or_default();
            warn!(
                kind,
                pause_ms, error, "suspended this task kind on this worker after repeated failures"
            );
        }
    }

    /// Releases several owners at once, so that they share syncs.
    async fn release_all(&self, owners: Vec<Owner>) {
        for part in owners.chunks(CONCURRENT_PINS) {
            join_all(part.iter().map(|owner| self.release(owner))).await;
        }
    }

    async fn release(&self, owner: &Owner) {
        let repo = self.content.repo();
        let released = match owner.kind {
            OwnerKind::LocalResult => repo.pins().release_for(owner).await,
            _ => repo.pins().release_and_reclaim(owner).await,
        };
        repo.blocks().end_generation();

        if let Err(error) = released {
            warn!(%owner, %error, "failed to release a hold");
        }
    }
}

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
        let runner = self.clone();
        Box::pin(async move {
            let attempt = attempt_owner(&task, &fence);
            let cluster = cluster_owner(&task, &fence);
            let Some(cid) = result else {
                return runner.release(&attempt).await;
            };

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
        Box::pin(copies::store_usage(self.content.clone()))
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
