//! The cluster's [`DataPlane`]: runs task attempts on this node's content, and retains their
//! outputs.
//!
//! A hold is a garbage-collection root with an owner. An attempt's output is held by
//! [`OwnerKind::Attempt`]. When the Raft log has accepted the completion, the hold moves to
//! [`OwnerKind::TaskResult`] until the cluster deletes the task; when it was refused, only the
//! holds of that attempt are released.

mod catalog;
mod copies;
mod data_plane;
mod stopping;

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{
    FutureExt,
    future::{OptionFuture, join_all},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Cid, alongside, time};
use ipfs_kit_cluster::{
    Assignment, BoxFuture, ClusterId, DataPlane, Fence, Outcome, TaskId, TaskOutcome, TaskOutput,
    TaskSpec,
    model::{
        handlers::{BYTES, Invocation},
        needs::{Feature, Needs},
        spec::{ARGS, BULK, IN_JOB, NEAR, SUBMITTER},
    },
};
use ipfs_kit_ipfs::content::{
    CONCURRENT_PINS, Content, ContentError, Copier, PrefetchBudget, Throttle,
};
use ipfs_kit_store::pins::{Owner, OwnerKind};

use super::{
    Registry, TaskContext, TaskResult, WorkError,
    handler::OutputOwner,
    process::{self, Occupancy, RunningPrograms},
    suspension::Suspensions,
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
    running: Arc<RunningPrograms>,
    /// Cancels the tasks that run without a cluster.
    stopping: CancellationToken,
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
            running: RunningPrograms::new(),
            stopping: CancellationToken::new(),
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
    pub async fn run_here(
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
            cancel: self.stopping.clone(),
        };

        let attempt = async {
            let handler_slot =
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
                handler_slot.flatten().into_iter().chain([slot]).collect(),
            )
            .await
        };
        alongside(attempt, prefetch).await
    }

    /// Reads the log of an ended [`TaskRunner::run_here`] task from `offset`. Returns `None` if
    /// there is no log for this attempt.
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
    pub async fn release_here(&self, task: &TaskId) {
        self.release(&Owner::new(OwnerKind::LocalResult, task))
            .await;
    }

    /// Releases the results of [`TaskRunner::run_here`] that earlier processes left held.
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
            let result = runner
                .attempt(assignment, &owner, Vec::from_iter(slot))
                .await;
            runner.record_outcome(&kind, &result, is_retry);

            match result {
                Ok(TaskResult { cid, bytes, value }) => Outcome::Success {
                    result: cid,
                    bytes,
                    value,
                },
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

    /// Runs the handler in `slots`, and then makes its result durable and holds it for `owner`. A
    /// cancelled attempt returns when its program has ended.
    async fn attempt(
        &self,
        assignment: Assignment,
        owner: &Owner,
        slots: Vec<OwnedSemaphorePermit>,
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
        let args = spec
            .params
            .remove(ARGS)
            .map(|json| json.parse())
            .transpose();
        let args = args.map_err(|why| WorkError::failed(format!("invalid args: {why}")))?;
        // The result must not depend on the scheduling.
        spec.params
            .retain(|name, _| ![NEAR, BULK, BYTES, SUBMITTER].contains(&name.as_str()));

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
        let (occupancy, freed) = Occupancy::new(slots);
        let output = Arc::new(OutputOwner {
            owner: owner.clone(),
            is_used: false.into(),
        });
        let context = TaskContext {
            content: content.clone(),
            task,
            fence,
            kind: spec.kind.clone(),
            input: spec.input,
            params: spec.params,
            cancel: cancel.clone(),
            args,
            in_job,
            invocation: invocation.clone(),
            owner: Some(output.clone()),
            printed: process::Printer::default(),
            cache: self
                .registry
                .programs()
                .map(|programs| programs.cache.clone())
                .unwrap_or_default(),
            adding: Arc::downgrade(&adding),
            occupancy: Arc::downgrade(&occupancy),
            running: self.running.clone(),
        };

        let run = async move { handler.run(context).await };
        let done = tokio::select! {
            biased;
            () = cancel.cancelled() => None,
            done = AssertUnwindSafe(run).catch_unwind() => Some(done),
            () = self.running.killed.cancelled() => None,
        };

        // Free the slots before the sync, so that the next attempts can run and share it.
        drop(occupancy);
        let Some(done) = done else {
            let _ = freed.await;
            return Err(WorkError::Stopped);
        };
        if done.is_ok() {
            cancel_on_drop.disarm();
        }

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
        } else if output.is_used.load(Ordering::Acquire) {
            self.release(owner).await;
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

    /// Suspends a kind whose handler keeps failing to start. How a handler ends may depend on the
    /// task, so it never stops the other tasks of the kind.
    fn record_outcome(&self, kind: &str, ended: &Result<TaskResult, WorkError>, is_retry: bool) {
        let failed = match ended {
            Ok(_) | Err(WorkError::Failed { .. } | WorkError::Crashed { .. }) => false,
            // The task may fail everywhere.
            Err(WorkError::NotStarted { .. })
                if is_retry && !self.suspensions().was_suspended(kind) =>
            {
                return;
            }
            Err(WorkError::NotStarted { .. }) => true,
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
                pause_ms,
                error,
                "suspended this task kind on this worker: its handler does not start"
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
