//! Runs and lists tasks, cancels and repeats them, follows their changes and output, and explains where they run.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    base::{Cid, Kind},
    cluster::{
        Cluster, ClusterError, MIN_TASK_LIFETIME, Submitted,
        model::{Fence, SignedSpec, TaskId, TaskRecord, TaskState, spec::IN_JOB},
        rpc::{RpcRequest, RpcResponse, unexpected},
        rpc_server::MAX_WAIT_MS,
    },
};

use super::{
    reports::{TaskExplanation, TaskOutput},
    submit,
};

/// Time limit of a request, beyond the time that it may wait for an event.
const LIMIT: Duration = Duration::from_secs(10);

fn wait_ms(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).min(MAX_WAIT_MS)
}

impl Cluster {
    /// Submits a task to a master and returns its record as soon as it has ended, or as it is after `wait` (20 s at most).
    /// The fastest way to run a short task: one call, and no receipts to sign. `timeout` is that of [`Cluster::submit`].
    /// The task is [transient](crate::cluster::TaskSpec::transient_since).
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
        let ctx = self.ctx()?;
        ctx.clock.settled().await;
        let spec = submit::spec(&ctx, priority, kind, input, params, timeout.max(MIN_TASK_LIFETIME));
        submit::run(&ctx, spec.transient(ctx.log_ms()), timeout, wait_ms(wait)).await
    }

    /// Signs a task of this node whose deadline is `life` from now, but at least an hour.
    pub(crate) async fn sign_task(
        &self,
        priority: u8,
        kind: &str,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
        life: Duration,
    ) -> Result<SignedSpec, ClusterError> {
        let ctx = self.ctx()?;
        ctx.clock.settled().await;
        submit::sign_with_priority(&ctx, priority, kind, input, params, life.max(MIN_TASK_LIFETIME))
    }

    /// Submits a task of [`Cluster::sign_task`] to a master, without waiting for capacity.
    pub(crate) async fn offer_task(&self, signed: &SignedSpec) -> Result<Submitted, ClusterError> {
        let ctx = self.ctx()?;
        signed.spec.check(&ctx.cluster, ctx.log_ms())?;
        submit::offer(&ctx, signed, LIMIT).await
    }

    /// A page of the tasks in one state, in the order of their acceptance; `after` has the `accepted_index` and the id of
    /// the last one of the page before. The last page is empty.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn tasks(&self, state: TaskState, after: Option<(u64, TaskId)>) -> Result<Vec<TaskRecord>, ClusterError> {
        let ctx = self.ctx()?;
        match ctx.call_any_master(RpcRequest::Tasks { state, after }, LIMIT).await? {
            RpcResponse::Tasks(tasks) => Ok(tasks),
            _ => Err(unexpected(ctx.peer)),
        }
    }

    /// Ends a task that has not ended. Only the node that submitted it and masters may.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for other members, and for a task that has ended; [`ClusterError::NoTask`].
    pub async fn cancel_task(&self, task: TaskId) -> Result<TaskRecord, ClusterError> {
        let ctx = self.ctx()?;
        match ctx.call_any_master(RpcRequest::Cancel(task), LIMIT).await? {
            RpcResponse::Task(Some(record)) => Ok(*record),
            _ => Err(unexpected(ctx.peer)),
        }
    }

    /// Submits the work of an ended task again, as a new task of this node. It has as long as the old one had, or
    /// `timeout` if that is longer.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for a task that has not ended; those of [`Cluster::task`] and [`Cluster::submit`].
    pub async fn retry_task(&self, task: TaskId, timeout: Duration) -> Result<Submitted, ClusterError> {
        let TaskRecord { mut spec, state, accepted_ms, .. } = self.task(task).await?;
        if !state.is_final() {
            let message = format!("task {task} has not ended: it is {state}; cancel it first");
            return Err(ClusterError::Refused { kind: Kind::Conflict, message });
        }
        // No job waits for the new task.
        spec.params.remove(IN_JOB);
        let life = timeout.max(Duration::from_millis(spec.not_after_ms.saturating_sub(accepted_ms)));
        let signed = self.sign_task(spec.priority, &spec.kind, spec.input, spec.params, life).await?;
        submit::send(&self.ctx()?, signed, timeout).await
    }

    /// A task's record, as soon as it has changed after the log index `after`, or as it is after `wait`, 20 s at most.
    ///
    /// # Errors
    /// As [`Cluster::task`].
    pub async fn task_change(&self, task: TaskId, after: u64, wait: Duration) -> Result<TaskRecord, ClusterError> {
        let (ctx, wait_ms) = (self.ctx()?, wait_ms(wait));
        match ctx.call_any_master(RpcRequest::TaskChange { task, after, wait_ms }, LIMIT + wait).await? {
            RpcResponse::Task(Some(record)) => Ok(*record),
            _ => Err(unexpected(ctx.peer)),
        }
    }

    /// Why a task runs where it does, or why nowhere.
    ///
    /// # Errors
    /// As [`Cluster::task`].
    pub async fn explain_task(&self, task: TaskId) -> Result<TaskExplanation, ClusterError> {
        let ctx = self.ctx()?;
        match ctx.wait_for_leader(RpcRequest::Explain(task), LIMIT).await? {
            RpcResponse::Explanation(explanation) => Ok(*explanation),
            _ => Err(unexpected(ctx.peer)),
        }
    }

    /// The log of a task's last attempt from `offset` on. Waits up to `wait` for more, 20 s at most. When
    /// `attempt` is no longer the last one, the output of the last one begins.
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
        let (ctx, wait_ms) = (self.ctx()?, wait_ms(wait));
        let request = RpcRequest::Output { task, fence: attempt, offset, wait_ms };
        match ctx.call_any_master(request, LIMIT + wait).await? {
            RpcResponse::Output(output) => Ok(*output),
            _ => Err(unexpected(ctx.peer)),
        }
    }
}
