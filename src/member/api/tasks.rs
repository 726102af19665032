//! Lists tasks, cancels and repeats them, follows their changes and output, and explains
//! where they run.

use std::time::Duration;

use ipfs_kit_base::{Kind, PeerId, time};
use ipfs_kit_cluster::{
    ClusterError, Submitted,
    link::{REQUEST_TIMEOUT, ask, server::MAX_WAIT_MS},
    model::{
        Fence, Receipt, TaskId, TaskRecord, TaskSpec, TaskState,
        handlers::HandlerInfo,
        refused,
        reports::{TaskExplanation, TaskOutput},
        spec::IN_JOB,
        view::Via,
    },
};
use ipfs_kit_tasks::{
    inputs,
    order::OrderOptions,
    submit::{self, NewTask},
};

use crate::Cluster;

/// A wait in milliseconds, capped at the longest that a master allows.
fn wait_ms(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis())
        .unwrap_or(u32::MAX)
        .min(MAX_WAIT_MS)
}

/// How long one of many followed tasks is asked about before the next has its turn.
const FOLLOW_TURN: Duration = Duration::from_secs(5);
/// A retry that has failed this soon after its acceptance still answers a repeated request, which
/// may be the second half of a double click. In milliseconds.
const REPEATED_RETRY_MS: u64 = 10_000;

impl Cluster {
    /// Releases the inputs of this node's ended tasks now, and not within the next seconds.
    pub async fn release_inputs(&self) {
        if let Ok(link) = self.link()
            && let Err(error) = inputs::release_ended(&link).await
        {
            debug!(%error, "failed to release the inputs of ended tasks");
        }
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
        let began = time::now();
        let mut remaining = timeout;
        loop {
            let author = self.settled_services().await?.submitter.clone();
            tokio::select! {
                biased;
                () = author.link.superseded.cancelled() => {}
                outcome = submit::outcome(&author, task, remaining) => {
                    return Ok(outcome?.to_receipt());
                }
            }
            remaining = timeout.saturating_sub(began.elapsed());
        }
    }

    /// As [`Cluster::wait_outcome`] without a time limit, for one of any number of tasks. They take
    /// turns at the masters, which hold few waits of one member.
    pub async fn follow_outcome(&self, task: TaskId) -> Result<Receipt, ClusterError> {
        loop {
            // Boxed, since thousands of these may wait for their turn.
            let author = Box::pin(self.settled_services()).await?.submitter.clone();
            let _turn = tokio::select! {
                biased;
                // The receipt of a published task arrives by itself.
                _ = submit::posted_outcome(&author, task) => None,
                turn = author.follow_turns.acquire() => turn.ok(),
            };

            match Box::pin(self.wait_outcome(task, FOLLOW_TURN)).await {
                Err(ClusterError::Timeout { .. }) => {}
                outcome => return outcome,
            }
        }
    }

    /// The record of a task whose outcome receipt has arrived, for one of any number of tasks.
    pub async fn ended_task(&self, task: TaskId) -> Result<TaskRecord, ClusterError> {
        let author = self.services()?.submitter.clone();
        let _permit = author.inquiries.acquire().await;

        // The master that answers may not have applied the end yet.
        let mut record = Box::pin(self.task(task)).await?;
        while !record.state.is_final() {
            let change = self.task_change(task, record.changed_index, FOLLOW_TURN);
            record = Box::pin(change).await?;
        }
        Ok(record)
    }

    /// A task's record, as a master has it.
    ///
    /// # Errors
    /// [`ClusterError::NoTask`], [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn task(&self, task: TaskId) -> Result<TaskRecord, ClusterError> {
        submit::record(&self.link()?, task, REQUEST_TIMEOUT).await
    }

    /// Why a task is pending and which command helps, as a sentence; `None` when nothing blocks it
    /// or no leader answers.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`].
    pub async fn task_waits(&self, task: TaskId) -> Result<Option<String>, ClusterError> {
        Ok(submit::waits(&self.link()?, task).await)
    }

    /// The handlers that would run an author's tasks of a kind now: one for each version, the one
    /// with the most slots first.
    pub async fn handlers(
        &self,
        kind: &str,
        author: PeerId,
    ) -> Result<Vec<HandlerInfo>, ClusterError> {
        self.ask(ask::Handlers(kind.into(), author)).await
    }

    /// A page of the tasks in one state, in the order of their acceptance; `after` has the
    /// `accepted_index` and the id of the last one of the page before. The last page is empty.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn tasks(
        &self,
        state: TaskState,
        after: Option<(u64, TaskId)>,
    ) -> Result<Vec<TaskRecord>, ClusterError> {
        let call = ask::Tasks(state, after);
        self.link()?.ask_master(call, REQUEST_TIMEOUT).await
    }

    /// Cancels a task that has not ended. Only the node that submitted it and masters may.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for other members, and for a task that has ended;
    /// [`ClusterError::NoTask`].
    pub async fn cancel_task(&self, task: TaskId) -> Result<TaskRecord, ClusterError> {
        self.link()?
            .ask_master(ask::Cancel(task), REQUEST_TIMEOUT)
            .await
    }

    /// Submits the work of an ended task again, as a new task of this node. Its lifetime is that of
    /// the old task, or `timeout` if that is longer. Repeating the call returns the same new task,
    /// unless that has ended without completing.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for a task that has not ended; those of [`Cluster::task`] and
    /// [`Cluster::submit`].
    pub async fn retry_task(
        &self,
        task: TaskId,
        timeout: Duration,
    ) -> Result<Submitted, ClusterError> {
        let TaskRecord {
            mut spec,
            state,
            accepted_ms,
            ..
        } = self.task(task).await?;
        if !state.is_final() {
            return Err(refused(
                Kind::Conflict,
                format!("task {task} has not ended: it is {state}; cancel it first"),
            ));
        }

        // No job waits for the new task.
        spec.params.remove(IN_JOB);
        let life = timeout.max(Duration::from_millis(
            spec.not_after_ms.saturating_sub(accepted_ms),
        ));
        let work = NewTask {
            kind: spec.kind,
            input: spec.input,
            params: spec.params,
            priority: spec.priority,
        };
        let new = self.spec(work, life).await?;

        let author = self.services()?.submitter.clone();
        let key = (task, life);
        let earlier = author.retries.lock().get(&key).cloned();
        let spent = match earlier {
            Some(earlier) if self.is_spent(&earlier).await? => Some(earlier),
            _ => None,
        };

        // A concurrent call may have chosen the task meanwhile.
        let spec = {
            let mut retries = author.retries.lock();
            if retries.peek(&key) == spent.as_ref() {
                retries.pop(&key);
            }
            retries.get_or_insert(key, || new).clone()
        };
        self.submit_spec(spec, OrderOptions::new(Via::Direct, timeout))
            .await
    }

    /// Whether a repeated retry needs another task than that of `earlier`.
    async fn is_spent(&self, earlier: &TaskSpec) -> Result<bool, ClusterError> {
        let now_ms = self.link()?.log_ms();
        if earlier.not_after_ms <= now_ms {
            return Ok(true);
        }

        match self.task(earlier.id()).await {
            Ok(record) => Ok(match record.state {
                TaskState::Failed => record.accepted_ms + REPEATED_RETRY_MS < now_ms,
                state => state == TaskState::Cancelled,
            }),
            Err(ClusterError::NoTask { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A task's record, as soon as it has changed after the log index `after`, or as it is after
    /// `wait`, 20 s at most.
    ///
    /// # Errors
    /// As [`Cluster::task`].
    pub async fn task_change(
        &self,
        task: TaskId,
        after: u64,
        wait: Duration,
    ) -> Result<TaskRecord, ClusterError> {
        let call = ask::TaskChange(task, after, wait_ms(wait));
        self.link()?.ask_master(call, REQUEST_TIMEOUT + wait).await
    }

    /// Explains why a task was assigned to its worker, or why it has none.
    ///
    /// # Errors
    /// As [`Cluster::task`].
    pub async fn explain_task(&self, task: TaskId) -> Result<TaskExplanation, ClusterError> {
        self.ask(ask::Explain(task)).await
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
        let call = ask::Output(task, attempt, offset, wait_ms(wait));
        self.link()?.ask_master(call, REQUEST_TIMEOUT + wait).await
    }
}
