//! Options of the cluster part of a node, and [`DataPlane`], through which it runs tasks.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{
    Cid, PeerId,
    dag::{outline::Children, parts::Part},
};
use ipfs_kit_net::{Net, Privacy};
use ipfs_kit_store::{Repo, pins::TemporaryPin};

use crate::model::{
    ClusterError, Fence, Outcome, TaskId, TaskSpec,
    handlers::HandlerInfo,
    reports::{Dependents, DependentsQuery, TaskOutput},
    setting::ClusterKey,
    store_usage::StoreUsage,
    timing::Timing,
};

/// Options of `Cluster::start`.
#[derive(Clone)]
pub struct ClusterOptions {
    /// The repo, which stores the membership.
    pub repo: Repo,
    /// The network.
    pub net: Net,
    /// Runs tasks and finds content.
    pub data: Arc<dyn DataPlane>,
    /// The Raft timers of a cluster founded by this node.
    pub timing: Timing,
    /// The privacy of a cluster founded by this node, unless its founder chooses one.
    pub founding_privacy: Privacy,
}

/// A boxed future, as [`DataPlane`]'s methods return it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// One attempt at a task, handed to the worker's [`DataPlane`].
#[derive(Clone, Debug)]
pub struct Assignment {
    /// The task.
    pub task: TaskId,
    /// The attempt's fencing token; pass it to external systems that the task changes.
    pub fence: Fence,
    /// The task's spec.
    pub spec: TaskSpec,
    /// Cancelled when the attempt must stop: the task was cancelled, or its lease may have expired.
    pub cancel: CancellationToken,
}

/// How an attempt ended. The output of a success is already synced and pinned by the owner
/// `task:<id>:<fence>`.
pub type TaskOutcome = Outcome;

/// The first character of a kind that a worker has suspended. No kind of a task begins with it.
pub const SUSPENDED: char = '!';

/// Why [`DataPlane::keep`] has made no copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyError {
    /// The reason, with its remedy at the end.
    pub reason: String,
    /// Whether this node lacks the space, so that another member should make the copy.
    pub full: bool,
}

/// The cluster's interface to content and task handlers; implemented by the layer above.
pub trait DataPlane: Send + Sync + 'static {
    /// Whether the whole DAG under `cid` is stored locally.
    fn holds(&self, cid: Cid) -> BoxFuture<'static, bool>;
    /// The kinds of tasks this node can run; a kind that it has suspended begins with
    /// [`SUSPENDED`].
    fn kinds(&self) -> Vec<String>;
    /// How many tasks this node runs at once.
    fn capacity(&self) -> u32;
    /// Called when a worker starts. Only the attempts in `waiting` still have an outcome to report;
    /// the outputs of all others are unpinned.
    fn resume(&self, waiting: Vec<(TaskId, Fence)>) -> BoxFuture<'static, ()>;
    /// Runs one attempt. After `assignment.cancel` it returns a retryable failure, once the
    /// attempt has stopped or its [grace](DataPlane::grace) is over.
    fn start(&self, assignment: Assignment) -> BoxFuture<'static, TaskOutcome>;
    /// The attempt's outcome is in the log: its output becomes a cluster pin. May be called again
    /// after a restart.
    fn confirmed(&self, task: TaskId, fence: Fence, result: Option<Cid>) -> BoxFuture<'static, ()>;
    /// The attempt's outcome was refused, or the task's record is gone: its output is unpinned. May
    /// be called again after a restart.
    fn refused(&self, task: TaskId, fence: Fence) -> BoxFuture<'static, ()>;

    /// As [`DataPlane::start`]; the next attempt may start when `slot` is dropped, for example
    /// before a sync. `is_retry` says that the task has had an attempt before.
    fn start_in(
        &self,
        assignment: Assignment,
        slot: OwnedSemaphorePermit,
        is_retry: bool,
    ) -> BoxFuture<'static, TaskOutcome> {
        let _ = is_retry;
        let attempt = self.start(assignment);
        Box::pin(async move {
            let _slot = slot;
            attempt.await
        })
    }

    /// How long an attempt of this kind may continue when the node stops, and again after it has
    /// been cancelled.
    fn grace(&self, _kind: &str) -> Duration {
        Duration::ZERO
    }

    /// The work and the data that depend on this node.
    fn dependents(
        &self,
        _query: DependentsQuery,
    ) -> BoxFuture<'static, Result<Dependents, ClusterError>> {
        Box::pin(async { Ok(Dependents::default()) })
    }

    /// The entries that this node announces to the leader: its kinds, and the features that
    /// describe their handlers.
    fn offers(&self) -> Vec<String> {
        self.kinds()
    }

    /// This node's handler of a kind, as it is now.
    fn handler(&self, kind: String) -> BoxFuture<'static, Option<HandlerInfo>> {
        let handler = self.kinds().contains(&kind).then(|| HandlerInfo {
            slots: self.capacity(),
            ..Default::default()
        });
        Box::pin(async { handler })
    }

    /// The approximate size of the stored DAG under `cid`, if it is cheap to compute.
    fn size(&self, cid: Cid) -> BoxFuture<'static, Option<u64>> {
        let _ = cid;
        Box::pin(async { None })
    }

    /// Fetches the input of an attempt that waits for a slot. The future is dropped when the
    /// attempt ends.
    fn prefetch(&self, spec: &TaskSpec) -> BoxFuture<'static, ()> {
        let _ = spec;
        Box::pin(async {})
    }

    /// The log of an attempt of this node from `offset` on; waits up to `wait` for the first byte.
    fn output(
        &self,
        task: TaskId,
        fence: Fence,
        offset: u64,
        wait: Duration,
    ) -> BoxFuture<'static, TaskOutput> {
        let _ = (task, fence, offset, wait);
        Box::pin(async { TaskOutput::default() })
    }

    /// Fetches the whole DAG under `cid` and protects it on behalf of `owner`; returns once it is
    /// durable, or the reason why it could not be fetched. Dropping the future ends the fetch.
    fn keep(&self, owner: String, cid: Cid) -> BoxFuture<'static, Result<(), CopyError>> {
        let _ = (owner, cid);
        Box::pin(async {
            Err(CopyError {
                reason: "this node stores no content".into(),
                full: false,
            })
        })
    }

    /// As [`DataPlane::keep`], but refuses a DAG of more bytes than `quota` returns.
    fn keep_within(
        &self,
        owner: String,
        cid: Cid,
        _quota: BoxFuture<'static, u64>,
    ) -> BoxFuture<'static, Result<(), CopyError>> {
        self.keep(owner, cid)
    }

    /// A lower bound of the size of a DAG that was refused for exceeding its quota.
    fn size_over_quota(&self, _cid: Cid) -> Option<u64> {
        None
    }

    /// The size that the root of a DAG declares. Fetches the root.
    fn declared_size(&self, _cid: Cid) -> BoxFuture<'static, Option<u64>> {
        Box::pin(async { None })
    }

    /// A lower bound of a DAG's size that exceeds `limit`; `None` if the DAG may be within the
    /// limit.
    fn size_above(&self, _cid: Cid, _limit: u64) -> BoxFuture<'static, Option<u64>> {
        Box::pin(async { None })
    }

    /// The parts of a node that is too large to be copied whole, or why it cannot be read.
    fn cut(&self, _node: Cid, _part_bytes: u64) -> BoxFuture<'static, Result<Vec<Part>, String>> {
        Box::pin(async { Err("this node stores no content".into()) })
    }

    /// Stores the manifest of a part from [`DataPlane::cut`], if the node can be fetched.
    fn build_manifest(&self, _node: Cid, _part: Part) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Whether this member has only a part of a DAG, from a copy that is unfinished or did not fit.
    fn is_leftover(&self, _cid: Cid) -> BoxFuture<'static, Result<bool, ClusterError>> {
        Box::pin(async { Ok(false) })
    }

    /// Protects the stored blocks of these DAGs, even from a garbage collection in progress.
    fn guard(
        &self,
        _roots: Vec<Cid>,
    ) -> BoxFuture<'static, Result<Vec<TemporaryPin>, ClusterError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// The children of a block, if it is stored.
    fn stored_children(&self, _cid: Cid) -> BoxFuture<'static, Result<Children, ClusterError>> {
        Box::pin(async { Ok(None) })
    }

    /// The children of each block that peers send within `timeout`. The blocks are not stored.
    fn fetch_children(
        &self,
        cids: Vec<Cid>,
        _timeout: Duration,
    ) -> BoxFuture<'static, Vec<Children>> {
        Box::pin(async move { vec![None; cids.len()] })
    }

    /// Measures the classes of the stored blocks.
    fn store_usage(&self) -> BoxFuture<'static, Result<StoreUsage, ClusterError>> {
        Box::pin(async { Ok(StoreUsage::default()) })
    }

    /// Collects garbage, and returns the number of removed blocks.
    fn collect_garbage(&self) -> BoxFuture<'static, Result<u64, ClusterError>> {
        Box::pin(async { Ok(0) })
    }

    /// Names a member that probably has `cid`, before [`DataPlane::keep`] is called for it.
    fn hint(&self, cid: Cid, holder: PeerId) {
        let _ = (cid, holder);
    }

    /// Sets how many bytes a second [`DataPlane::keep`] may fetch in all; 0 is no limit.
    fn set_copy_rate(&self, rate: u64) {
        let _ = rate;
    }

    /// The bytes that [`DataPlane::keep`] has fetched since this node started.
    fn copied_bytes(&self) -> u64 {
        0
    }

    /// The settings of this node that the cluster can set for all members.
    fn member_keys(&self) -> &'static [ClusterKey] {
        &[]
    }

    /// Ends the protection by [`DataPlane::keep`]; unknown owners are no error.
    fn drop_copy(&self, owner: String) -> BoxFuture<'static, ()> {
        let _ = owner;
        Box::pin(async {})
    }

    /// Called when this node stops holding content for the cluster. Its copies and results may be
    /// the only ones, so they stay until the operator removes them.
    fn membership_ended(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// The owners of [`DataPlane::keep`] that start with `prefix`.
    fn kept(&self, prefix: String) -> BoxFuture<'static, Vec<String>> {
        let _ = prefix;
        Box::pin(async { Vec::new() })
    }

    /// The owners from [`DataPlane::kept`] whose DAGs lack blocks, with their CIDs. Blocks without
    /// links need not be read.
    fn incomplete(&self, prefix: String) -> BoxFuture<'static, Vec<(String, Cid)>> {
        let _ = prefix;
        Box::pin(async { Vec::new() })
    }

    /// The bytes of those blocks of a DAG that are stored; `None` if they cannot be read.
    fn stored_bytes(&self, cid: Cid) -> BoxFuture<'static, Option<u64>> {
        let _ = cid;
        Box::pin(async { Some(0) })
    }

    /// The roots of this member's copies and results that contain `cid` below them; `None` if they
    /// cannot be read.
    fn roots_above(&self, cid: Cid) -> BoxFuture<'static, Option<Vec<Cid>>> {
        let _ = cid;
        Box::pin(async { Some(Vec::new()) })
    }

    /// The buckets to which this member has archived blocks of a DAG; `None` if they cannot be
    /// read.
    fn buckets_of(&self, _cid: Cid) -> BoxFuture<'static, Option<Vec<String>>> {
        Box::pin(async { Some(Vec::new()) })
    }

    /// Completes once a damaged block has been found since the previous call completed.
    fn damaged(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// A [`DataPlane`] that stores and runs nothing, for masters and leechers without a data side, and
/// for tests.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoData;

impl DataPlane for NoData {
    fn holds(&self, _: Cid) -> BoxFuture<'static, bool> {
        Box::pin(async { false })
    }

    fn kinds(&self) -> Vec<String> {
        Vec::new()
    }

    fn capacity(&self) -> u32 {
        0
    }

    fn resume(&self, _: Vec<(TaskId, Fence)>) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn start(&self, _: Assignment) -> BoxFuture<'static, TaskOutcome> {
        Box::pin(async {
            Outcome::Failure {
                message: "this node runs no tasks".into(),
                retryable: true,
            }
        })
    }

    fn confirmed(&self, _: TaskId, _: Fence, _: Option<Cid>) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn refused(&self, _: TaskId, _: Fence) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}
