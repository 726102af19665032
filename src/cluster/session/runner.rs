//! The attempts that run on a worker, the lease guard that stops them, and their outcomes until the leader has them.

use std::{collections::HashMap, sync::Arc};

use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::{
    base::{Tasks, alongside, time},
    cluster::{
        error::ClusterError,
        metrics::ClusterMetrics,
        model::{Fence, Outcome, TaskId, TaskSpec},
        options::{Assignment, DataPlane},
        plan::{
            lease::LeaseGuard,
            prefetch::{RETURN_AFTER, RETURNED},
        },
    },
};

use super::{
    outbox::{Outbox, PendingOutcome},
    wire::{MAX_RUNNING, ToLeader, Verdict},
};

/// Milliseconds since boot, suspend included.
pub fn boot_ms() -> u64 {
    time::since_boot().as_millis() as u64
}

struct Running {
    fence: Fence,
    cancel: CancellationToken,
}

/// The attempts of this worker.
pub struct Runner {
    data: Arc<dyn DataPlane>,
    tasks: Tasks,
    counts: ClusterMetrics,
    running: HashMap<TaskId, Running>,
    /// Prefetched attempts wait for one of these.
    slots: Arc<Semaphore>,
    /// The number of slots; further attempts wait.
    capacity: usize,
    outbox: Outbox,
    ended: mpsc::Sender<PendingOutcome>,
    guard: LeaseGuard,
    /// Whether the last write of the outbox failed.
    failing: bool,
}

impl Runner {
    /// Creates a runner and the receiver of outcomes, which the caller passes to [`Runner::ended`].
    pub fn new(
        data: Arc<dyn DataPlane>,
        outbox: Outbox,
        tasks: Tasks,
        counts: ClusterMetrics,
    ) -> (Self, mpsc::Receiver<PendingOutcome>) {
        let (ended, ends) = mpsc::channel(MAX_RUNNING);
        let guard = LeaseGuard::new(boot_ms());
        let (slots, capacity, running) = (Arc::new(Semaphore::new(MAX_RUNNING)), MAX_RUNNING, HashMap::new());
        (Runner { data, tasks, counts, running, slots, capacity, outbox, ended, guard, failing: false }, ends)
    }

    /// Sets how many attempts run at once; call it before the first.
    pub(super) fn set_capacity(&mut self, capacity: u32) {
        self.capacity = capacity as usize;
        self.slots = Arc::new(Semaphore::new(self.capacity));
    }

    /// The worker's view of its leases.
    pub fn guard(&mut self) -> &mut LeaseGuard {
        &mut self.guard
    }

    /// The running attempts and those in the outbox: the leader renews their leases and does not assign them again.
    pub fn list(&self) -> Vec<(TaskId, Fence)> {
        let running = self.running.iter().map(|(task, r)| (*task, r.fence));
        let waiting = self.outbox.iter().map(|w| (w.task, w.fence));
        running.chain(waiting).take(MAX_RUNNING).collect()
    }

    /// Starts an attempt, unless it is running or has ended. Cancels an older attempt at the same task.
    pub fn assign(&mut self, task: TaskId, fence: Fence, spec: TaskSpec) {
        if self.outbox.iter().any(|w| w.task == task && w.fence >= fence) {
            return;
        }
        if let Some(old) = self.running.get(&task) {
            if old.fence >= fence {
                return;
            }
            old.cancel.cancel();
        }
        if self.running.len() >= MAX_RUNNING || self.outbox.is_full() {
            return tracing::warn!(%task, "too many attempts are running or undelivered; the new one is left to its lease");
        }
        if self.running.is_empty() {
            self.guard.assigned(boot_ms());
        }
        let (cancel, not_after_ms) = (CancellationToken::new(), spec.not_after_ms);
        let prefetch = (self.running.len() >= self.capacity).then(|| self.data.prefetch(&spec));
        let assignment = Assignment { task, fence, spec, cancel: cancel.clone() };
        self.running.insert(task, Running { fence, cancel });
        self.counts.running(self.running.len().min(self.capacity));
        let (data, slots, ended) = (self.data.clone(), self.slots.clone(), self.ended.clone());
        let attempt = async move {
            let slot = tokio::time::timeout(RETURN_AFTER, assignment.cancel.run_until_cancelled(slots.acquire())).await;
            match slot {
                Ok(Some(_slot)) => {
                    tracing::debug!(%task, %fence, "attempt starts");
                    data.start(assignment).await
                }
                _ => Outcome::Failure { message: RETURNED.into(), retryable: true },
            }
        };
        self.tasks.spawn("attempt", async move {
            let outcome = alongside(attempt, prefetch).await;
            // The receiver is gone only when the node stops.
            let _ = ended.send(PendingOutcome::new(task, fence, outcome, not_after_ms)).await;
        });
    }

    /// Cancels an attempt whose outcome is not needed any more.
    pub fn cancel(&mut self, task: TaskId, fence: Fence) {
        if let Some(running) = self.running.get(&task).filter(|r| r.fence == fence) {
            tracing::debug!(%task, %fence, "attempt is cancelled");
            running.cancel.cancel();
        }
    }

    /// Whether no attempt runs and the leader has every outcome.
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.outbox.is_empty()
    }

    /// To be called a few times a second: cancels all attempts when their leases may have expired, and saves outcomes
    /// that wait.
    pub fn look(&mut self) -> Result<(), ClusterError> {
        self.stop_untrusted();
        self.outbox.keep_overdue()
    }

    /// Calls [`Runner::look`] and logs an error of the disk once; the next call retries.
    pub fn tick(&mut self) {
        let looked = self.look();
        match &looked {
            Err(e) if !self.failing => tracing::error!("outcomes cannot be saved, which is retried: {e}"),
            Ok(()) if self.failing => tracing::info!("outcomes can be saved again"),
            _ => {}
        }
        self.failing = looked.is_err();
    }

    fn stop_untrusted(&mut self) {
        if self.running.is_empty() || !self.guard.must_stop(boot_ms()) {
            return;
        }
        let mut stopped = 0;
        for running in self.running.values().filter(|r| !r.cancel.is_cancelled()) {
            running.cancel.cancel();
            stopped += 1;
        }
        if stopped > 0 {
            tracing::warn!(stopped, "no master has acknowledged this worker for too long; its attempts are stopped");
        }
    }

    /// Puts the outcome of an attempt into the outbox and returns the message for the leader. If an output cannot be
    /// saved, the outcome becomes a failure that another worker may retry.
    pub fn ended(&mut self, mut ended: PendingOutcome) -> Result<ToLeader, ClusterError> {
        if self.running.get(&ended.task).is_some_and(|r| r.fence == ended.fence) {
            self.running.remove(&ended.task);
            self.counts.running(self.running.len().min(self.capacity));
        }
        ended.outcome = shorten(ended.outcome);
        let seq = match self.outbox.put(ended.clone()) {
            Ok(seq) => seq,
            Err(e) => {
                tracing::error!(task = %ended.task, fence = %ended.fence, "the output of an attempt cannot be saved and is dropped: {e}");
                let message = format!("the result could not be saved: {e}");
                ended.outcome = shorten(Outcome::Failure { message, retryable: true });
                self.outbox.put(ended.clone())?
            }
        };
        Ok(complete(seq, ended))
    }

    /// All undelivered outcomes, which each new session sends again.
    pub fn untold(&self) -> Vec<ToLeader> {
        self.outbox.untold().map(|(seq, w)| complete(seq, w.clone())).collect()
    }

    /// Accepted outcomes to send again, because their tasks should have been deleted.
    pub fn tell_again(&mut self) -> Result<Vec<ToLeader>, ClusterError> {
        let again = self.outbox.tell_again(time::unix_ms())?;
        Ok(again.into_iter().map(|(seq, w)| complete(seq, w)).collect())
    }

    /// Handles the leader's decision on an outcome: first in the data plane, then in the outbox, so that a crash in
    /// between repeats it.
    pub async fn decided(&mut self, seq: u64, verdict: Verdict) -> Result<(), ClusterError> {
        let Some(PendingOutcome { task, fence, outcome, .. }) = self.outbox.get(seq).cloned() else { return Ok(()) };
        match (verdict, outcome) {
            (Verdict::Accepted, Outcome::Success { result, .. }) => self.data.confirmed(task, fence, result).await,
            (Verdict::Accepted, Outcome::Failure { .. }) | (Verdict::Stale, _) => {
                if verdict == Verdict::Stale {
                    tracing::debug!(%task, %fence, "the outcome came too late, or its task was deleted");
                }
                self.data.refused(task, fence).await;
            }
        }
        self.outbox.decided(seq, verdict == Verdict::Accepted, time::unix_ms())
    }
}

fn complete(seq: u64, PendingOutcome { task, fence, outcome, .. }: PendingOutcome) -> ToLeader {
    ToLeader::Complete { seq, task, fence, outcome }
}

fn shorten(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Failure { mut message, retryable } => {
            let mut end = message.len().min(crate::cluster::model::task::MAX_MESSAGE_BYTES);
            while !message.is_char_boundary(end) {
                end -= 1;
            }
            message.truncate(end);
            Outcome::Failure { message, retryable }
        }
        success => success,
    }
}
