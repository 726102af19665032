//! The cluster of an embedded node.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::{Cid, Role};
use ipfs_kit_cluster::{
    ClusterError, ClusterId, ClusterStatus, Fence, Membership, Receipt, Submitted, TaskId,
    TaskOutput, TaskRecord, Token, Via,
};

/// The services of a node with a network.
#[derive(Clone)]
#[non_exhaustive]
pub struct Online {
    /// The cluster.
    pub cluster: Cluster,
}

/// A node's membership in a cluster, or the means to found one. Cheap to clone. For members, pins
/// and settings, call the routes with [`Client::in_process`](crate::Client::in_process).
#[derive(Clone)]
pub struct Cluster(pub(super) ipfs_kit_member::Cluster);

impl Cluster {
    /// Creates a cluster with this node as its first master. It is private, unless the node was
    /// built with `private(false)`.
    ///
    /// # Errors
    /// [`ClusterError::AlreadyMember`]; errors of the disk and of Raft.
    pub async fn init(&self) -> Result<ClusterStatus, ClusterError> {
        self.0.init().await
    }

    /// This node's membership, if it is in a cluster.
    pub fn membership(&self) -> Option<Membership> {
        self.0.membership()
    }

    /// The cluster's current status; workers and leechers ask a master.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`], [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn status(&self) -> Result<ClusterStatus, ClusterError> {
        self.0.status().await
    }

    /// Creates a join token for roles up to `role`, valid for `ttl`; on masters only.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`] on other members; it names the masters.
    pub async fn token_create(&self, role: Role, ttl: Duration) -> Result<Token, ClusterError> {
        self.0.token_create(role, ttl).await
    }

    /// Ends this node's own membership; its copies become its own pins. With `force`, a worker
    /// needs no leader.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] without `force` for the only master, with which the cluster ends,
    /// and for a member with the only copy of a pin; [`ClusterError::NoLeader`].
    pub async fn leave(&self, force: bool) -> Result<ClusterId, ClusterError> {
        self.0.leave(force).await
    }

    /// Submits a task; returns once the receipt of its acceptance is verified. The task's deadline
    /// is `timeout` from now, but at least an hour and at most 24 hours.
    ///
    /// # Errors
    /// [`ClusterError::Spec`] for a malformed spec, [`ClusterError::Timeout`] without a receipt,
    /// [`ClusterError::Refused`] when a master refuses the task.
    pub async fn submit(
        &self,
        kind: &str,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
        via: Via,
        timeout: Duration,
    ) -> Result<Submitted, ClusterError> {
        self.0.submit(kind, input, params, via, timeout).await
    }

    /// Submits a task to a master and returns its record as soon as it has ended, or as it is after
    /// `wait` (20 s at most). The fastest way to run a short task: one call, and no receipts to
    /// sign. `timeout` is that of [`Cluster::submit`].
    ///
    /// # Errors
    /// As [`Cluster::submit`].
    pub async fn submit_and_wait(
        &self,
        priority: u8,
        kind: &str,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
        timeout: Duration,
        wait: Duration,
    ) -> Result<TaskRecord, ClusterError> {
        self.0
            .submit_and_wait(priority, kind, input, params, timeout, wait)
            .await
    }

    /// Waits for a task's outcome; returns the verified outcome receipt.
    ///
    /// # Errors
    /// [`ClusterError::Timeout`], and [`ClusterError::Refused`] of kind not found when no master
    /// knows the task.
    pub async fn wait_outcome(
        &self,
        task: TaskId,
        timeout: Duration,
    ) -> Result<Receipt, ClusterError> {
        self.0.wait_outcome(task, timeout).await
    }

    /// A task's record, as a master has it.
    ///
    /// # Errors
    /// [`ClusterError::NoTask`], [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn task(&self, task: TaskId) -> Result<TaskRecord, ClusterError> {
        self.0.task(task).await
    }

    /// Cancels a task that has not ended. Only the node that submitted it and masters may.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for other members, and for a task that has ended;
    /// [`ClusterError::NoTask`].
    pub async fn cancel_task(&self, task: TaskId) -> Result<TaskRecord, ClusterError> {
        self.0.cancel_task(task).await
    }

    /// The log of a task's last attempt from `offset` on. Waits up to `wait` for more, 20 s at
    /// most. When `attempt` is no longer the last one, returns the last attempt's log from its
    /// start.
    ///
    /// # Errors
    /// As [`Cluster::task`], and those of the connection to the member that ran it.
    pub async fn task_output(
        &self,
        task: TaskId,
        attempt: Option<Fence>,
        offset: u64,
        wait: Duration,
    ) -> Result<TaskOutput, ClusterError> {
        self.0.task_output(task, attempt, offset, wait).await
    }
}
