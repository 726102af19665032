//! The attempts that run on a worker, the lease guard that stops them, and their outcomes until the
//! leader has them.
//!
//! The session's loop must never wait for the disk: a slow sync would delay its heartbeats, and
//! cost every attempt its lease.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt, future::OptionFuture};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinError,
};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Blocking, Tasks, alongside, spawn_blocking, time};
use ipfs_kit_cluster::{
    link::{
        rollout_messages::MAX_RESULTS,
        session::{MAX_RUNNING, ToLeader, Verdict},
    },
    local::{
        boot_ms,
        metrics::ClusterMetrics,
        options::{Assignment, BoxFuture, DataPlane},
    },
    model::{ClusterError, Fence, Outcome, TaskId, TaskSpec, spec::RETRY},
};

use super::outbox::{Outbox, OutboxWrite, PendingOutcome, shorten};
use crate::plan::{
    lease::LeaseGuard,
    prefetch::{RETURNED, SLOT_TIMEOUT},
};

/// When a write of the outbox takes longer than this, the worker ends its session, so that its
/// attempts lose their leases.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// While attempts run, the outbox is written at least this many times within [`STALL_TIMEOUT`], to
/// detect a hung disk on which the attempts may hang too.
const PROBES_PER_TIMEOUT: u32 = 6;
/// How long a stopping node lets an attempt without a grace continue.
const MIN_GRACE: Duration = Duration::from_millis(100);
/// Bounds of the time that a cancelled attempt gets beyond its grace, to kill its processes.
const MIN_KILL_TIME: Duration = Duration::from_millis(300);
const MAX_KILL_TIME: Duration = Duration::from_secs(5);
/// How long a stopping node waits for the verdicts on its last outcomes, in milliseconds.
const DELIVERY_TIMEOUT_MS: u64 = 10_000;
/// It does not wait for a leader that has acknowledged no heartbeat for this many milliseconds.
const SILENT_LEADER_MS: u64 = 3_000;

/// An attempt that runs or waits for a slot.
struct Running {
    fence: Fence,
    cancel: CancellationToken,
    /// See [`DataPlane::grace`].
    grace: Duration,
}

impl Running {
    /// Cancels the attempt, and moves `lingering_until` to the end of its grace.
    fn stop(&self, lingering_until: &mut Duration) {
        if !self.cancel.is_cancelled() {
            self.cancel.cancel();
            *lingering_until = (time::since_boot() + self.grace).max(*lingering_until);
        }
    }
}

/// The progress of the node's orderly stop. Times are milliseconds since boot.
struct Stop {
    began_ms: u64,
    /// When an attempt was last seen running.
    busy_ms: u64,
    was_busy: bool,
}

/// The attempts of this worker.
pub struct Runner {
    data: Arc<dyn DataPlane>,
    tasks: Tasks,
    metrics: ClusterMetrics,
    running: HashMap<TaskId, Running>,
    /// One permit for each slot; prefetched attempts wait here.
    slots: Arc<Semaphore>,
    /// The number of slots; further attempts wait.
    capacity: usize,
    outbox: Outbox,
    /// The write of the outbox that is in progress.
    writing: Option<Blocking<OutboxWrite>>,
    /// When the last write began.
    write_started: Instant,
    stall_timeout: Duration,
    /// Outcomes whose verdicts the data plane is applying.
    settling: BTreeSet<u64>,
    /// The two ends of the channel that reports each verdict once the data plane has applied it.
    applied: mpsc::Sender<(u64, Verdict)>,
    settled: mpsc::Receiver<(u64, Verdict)>,
    ended: mpsc::Sender<PendingOutcome>,
    guard: LeaseGuard,
    /// Whether the last write of the outbox failed.
    failing: bool,
    /// The log's time, by which the cluster deletes tasks.
    log_ms: Box<dyn Fn() -> u64 + Send + Sync>,
    /// Until this time since boot, a cancelled attempt may still have its slot.
    lingering_until: Duration,
    /// The node's request to stop, and the answer once the attempts have ended.
    stopping: CancellationToken,
    stopped: CancellationToken,
    stop: Option<Stop>,
    /// The latest tasks that have produced a result, each with the time since boot.
    results: VecDeque<(TaskId, Duration)>,
}

impl Runner {
    /// Creates a runner and the receiver of outcomes, which the caller passes to [`Runner::ended`].
    pub fn new(
        data: Arc<dyn DataPlane>,
        outbox: Outbox,
        tasks: Tasks,
        metrics: ClusterMetrics,
    ) -> (Self, mpsc::Receiver<PendingOutcome>) {
        let (ended, outcomes) = mpsc::channel(MAX_RUNNING);
        let (applied, settled) = mpsc::channel(MAX_RUNNING);

        let runner = Runner {
            data,
            tasks,
            metrics,
            running: HashMap::new(),
            slots: Arc::new(Semaphore::new(MAX_RUNNING)),
            capacity: MAX_RUNNING,
            outbox,
            writing: None,
            write_started: time::now(),
            stall_timeout: STALL_TIMEOUT,
            settling: BTreeSet::new(),
            applied,
            settled,
            ended,
            guard: LeaseGuard::new(boot_ms()),
            failing: false,
            log_ms: Box::new(time::unix_ms),
            lingering_until: Duration::ZERO,
            stopping: CancellationToken::new(),
            stopped: CancellationToken::new(),
            stop: None,
            results: VecDeque::new(),
        };
        (runner, outcomes)
    }

    /// Sets how many attempts run at once, and how long a write may take; call it before the first
    /// attempt.
    pub(super) fn set_limits(&mut self, capacity: u32, stall_timeout: Duration) {
        self.stall_timeout = stall_timeout;
        self.capacity = capacity as usize;
        self.slots = Arc::new(Semaphore::new(self.capacity));
    }

    /// How many attempts run at once.
    pub(super) fn capacity(&self) -> u32 {
        self.capacity as u32
    }

    /// Changes the capacity. Running attempts keep their slots until they end.
    pub(super) fn resize(&mut self, capacity: u32) {
        let before = self.capacity();
        self.capacity = capacity as usize;
        if capacity >= before {
            return self.slots.add_permits((capacity - before) as usize);
        }

        let surplus = self.slots.clone().acquire_many_owned(before - capacity);
        self.tasks.spawn("surplus slots", async move {
            if let Ok(slots) = surplus.await {
                slots.forget();
            }
        });
    }

    /// Sets the source of the log's time; without one it is this machine's.
    pub(super) fn set_clock(&mut self, log_ms: impl Fn() -> u64 + Send + Sync + 'static) {
        self.log_ms = Box::new(log_ms);
    }

    /// The worker's view of its leases.
    pub fn guard(&mut self) -> &mut LeaseGuard {
        &mut self.guard
    }

    /// The running attempts and those in the outbox: the leader renews their leases and does not
    /// assign them again.
    pub fn list(&self) -> Vec<(TaskId, Fence)> {
        let running = self.running.iter().map(|(task, r)| (*task, r.fence));
        let waiting = self
            .outbox
            .iter()
            .map(|pending| (pending.task, pending.fence));
        running.chain(waiting).take(MAX_RUNNING).collect()
    }

    /// Starts an attempt, unless it is running or has ended. Cancels an older attempt at the same
    /// task.
    pub fn assign(&mut self, task: TaskId, fence: Fence, mut spec: TaskSpec) {
        let is_retry = spec.params.remove(RETRY).is_some();
        if self.outbox.has_outcome(task, fence) {
            return;
        }
        if let Some(old) = self.running.get(&task) {
            if old.fence >= fence {
                return;
            }
            old.stop(&mut self.lingering_until);
        }
        if self.running.len() >= MAX_RUNNING || self.outbox.is_full() {
            warn!(%task, "ignoring an assignment: too many unfinished attempts");
            return;
        }

        if self.running.is_empty() {
            self.guard.assigned(boot_ms());
        }
        let cancel = CancellationToken::new();
        let not_after_ms = spec.not_after_ms;
        let grace = self.data.grace(&spec.kind);
        let prefetch = if self.running.len() >= self.capacity {
            Some(self.data.prefetch(&spec))
        } else {
            None
        };
        let assignment = Assignment {
            task,
            fence,
            spec,
            cancel: cancel.clone(),
        };
        self.running.insert(
            task,
            Running {
                fence,
                cancel,
                grace,
            },
        );
        self.metrics.running(self.running.len().min(self.capacity));

        let data = self.data.clone();
        let slots = self.slots.clone();
        let ended = self.ended.clone();
        // Returning the task would use up an attempt, although a slot is about to be free.
        let slot_timeout = SLOT_TIMEOUT + self.lingering_until.saturating_sub(time::since_boot());
        let attempt = async move {
            let slot = tokio::time::timeout(
                slot_timeout,
                assignment.cancel.run_until_cancelled(slots.acquire_owned()),
            )
            .await;
            match slot {
                Ok(Some(Ok(slot))) => {
                    debug!(%task, %fence, "attempt starts");
                    data.start_in(assignment, slot, is_retry).await
                }
                _ => Outcome::Failure {
                    message: RETURNED.into(),
                    retryable: true,
                },
            }
        };

        self.tasks.spawn("attempt", async move {
            let outcome = alongside(attempt, prefetch).await;
            // The receiver is gone only when the node stops.
            let _ = ended
                .send(PendingOutcome::new(task, fence, outcome, not_after_ms))
                .await;
        });
    }

    /// Cancels an attempt whose outcome is not needed any more.
    pub fn cancel(&mut self, task: TaskId, fence: Fence) {
        if let Some(running) = self.running.get(&task).filter(|r| r.fence == fence) {
            debug!(%task, %fence, "attempt is cancelled");
            running.stop(&mut self.lingering_until);
        }
    }

    /// Begins an orderly stop when `stopping` is cancelled. The returned token is cancelled when
    /// the attempts have ended, and the leader has their outcomes or does not answer.
    pub(super) fn stop_on(&mut self, stopping: CancellationToken) -> CancellationToken {
        self.stopping = stopping;
        self.stopped.clone()
    }

    /// Whether attempts or outcomes were left when the stop began.
    pub(super) fn was_busy_at_stop(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| stop.was_busy)
    }

    /// The tasks that have produced a result within `age`.
    pub(super) fn recent_results(&self, age: Duration) -> Vec<TaskId> {
        let since = time::since_boot().saturating_sub(age);
        let recent = self.results.iter().filter(|(_, ended)| *ended >= since);
        recent.map(|(task, _)| *task).collect()
    }

    /// Cancels the attempts whose grace is over. A program is not signalled before, because one
    /// that exits with 0 after SIGTERM may have written only a part of its result.
    fn continue_stop(&mut self) {
        if !self.stopping.is_cancelled() {
            return;
        }

        let now_ms = boot_ms();
        let stop = self.stop.get_or_insert(Stop {
            began_ms: now_ms,
            busy_ms: now_ms,
            was_busy: !self.running.is_empty() || !self.outbox.is_empty(),
        });
        // The attempts that wait for a slot end.
        self.slots.close();

        let elapsed = Duration::from_millis(now_ms - stop.began_ms);
        let mut is_busy = false;
        for Running { cancel, grace, .. } in self.running.values() {
            let cancelled_at = MIN_GRACE.max(*grace);
            if elapsed >= cancelled_at {
                cancel.cancel();
            }
            let kill_time = (*grace).clamp(MIN_KILL_TIME, MAX_KILL_TIME);
            is_busy |= elapsed < cancelled_at + *grace + kill_time;
        }

        if is_busy {
            stop.busy_ms = now_ms;
        } else if self.outbox.is_empty()
            || now_ms - stop.busy_ms > DELIVERY_TIMEOUT_MS
            || self.guard.unrenewed_ms(now_ms) > SILENT_LEADER_MS
        {
            self.stopped.cancel();
        }
    }

    /// Cancels all attempts when their leases may have expired, and saves outcomes that wait;
    /// blocks meanwhile.
    pub fn look(&mut self) -> Result<(), ClusterError> {
        self.cancel_if_leases_expired();
        self.outbox.keep_overdue()
    }

    /// To be called a few times a second: cancels all attempts when their leases may have expired,
    /// and begins to save outcomes that wait.
    pub(super) fn tick(&mut self) {
        self.continue_stop();
        self.cancel_if_leases_expired();
        self.outbox.stage_overdue();
        let awaits_disk = !self.running.is_empty() || !self.settling.is_empty();
        if awaits_disk && self.since_write() > self.stall_timeout / PROBES_PER_TIMEOUT {
            self.outbox.stage_probe();
        }
        self.begin_write();
    }

    /// Whether a write has exceeded the stall timeout, and is still in progress.
    pub(super) fn disk_hangs(&self) -> bool {
        self.writing
            .as_ref()
            .is_some_and(|writing| !writing.is_finished())
            && self.since_write() > self.stall_timeout
    }

    fn since_write(&self) -> Duration {
        time::now().saturating_duration_since(self.write_started)
    }

    /// Logs an error of the disk once.
    fn log_write(&mut self, written: Result<(), ClusterError>) {
        match &written {
            Err(e) if !self.failing => {
                error!("failed to save task outcomes, retrying: {e}")
            }
            Ok(()) if self.failing => info!("outcomes can be saved again"),
            _ => {}
        }
        self.failing = written.is_err();
    }

    fn cancel_if_leases_expired(&mut self) {
        if self.running.is_empty() || !self.guard.must_stop(boot_ms()) {
            return;
        }

        let mut stopped = 0;
        for running in self.running.values().filter(|r| !r.cancel.is_cancelled()) {
            running.stop(&mut self.lingering_until);
            stopped += 1;
        }
        if stopped > 0 {
            warn!(
                stopped,
                "no master has acknowledged this worker's heartbeats in time; stopping its attempts"
            );
        }
    }

    /// Waits until an attempt ends, a write of the outbox ends, or a verdict is applied, and
    /// returns the resulting messages for the leader. Cancel-safe: writes run on another thread.
    pub async fn advance(
        &mut self,
        outcomes: &mut mpsc::Receiver<PendingOutcome>,
    ) -> Vec<ToLeader> {
        let resending = self.outbox.resend_awaits_write();
        let sendable = tokio::select! {
            biased;
            Some(first) = self.settled.recv() => {
                let now_ms = (self.log_ms)();
                for (seq, verdict) in with_queued(first, &mut self.settled) {
                    self.settling.remove(&seq);
                    self.outbox.stage_decision(seq, verdict == Verdict::Accepted, now_ms);
                }
                BTreeSet::new()
            }
            Some(written) = OptionFuture::from(self.writing.as_mut()) => self.end_write(written),
            Some(first) = outcomes.recv() => {
                let ended = with_queued(first, outcomes);
                ended.filter_map(|ended| self.receive(ended)).collect()
            }
            () = self.stopping.cancelled(), if self.stop.is_none() => BTreeSet::new(),
        };
        self.continue_stop();

        // Outputs have to be released as fast as they were produced, so the next batch is resent
        // without waiting for a timer. After an error, the next heartbeat reads it again.
        let resent = if resending {
            self.due_for_resend().unwrap_or_default()
        } else {
            Vec::new()
        };
        if self.outbox.withholds() || (self.outbox.resend_awaits_write() && !self.failing) {
            self.begin_write();
        }

        sendable
            .into_iter()
            .filter_map(|seq| self.message(seq))
            .chain(resent)
            .collect()
    }

    /// Handles the end of an attempt, and returns the number of its outcome if that may be sent now.
    fn receive(&mut self, ended: PendingOutcome) -> Option<u64> {
        // The stop may be the cause. The leader takes back the attempts that a stopping member does
        // not list, and does not count them.
        let is_retryable = matches!(
            ended.outcome,
            Outcome::Failure {
                retryable: true,
                ..
            }
        );
        if is_retryable && self.stopping.is_cancelled() {
            self.forget(&ended);
            return None;
        }

        if !ended.has_output() {
            return Some(self.stage(ended));
        }

        self.results.push_front((ended.task, time::since_boot()));
        self.results.truncate(MAX_RESULTS);
        self.stage(ended);
        None
    }

    fn forget(&mut self, ended: &PendingOutcome) {
        if self
            .running
            .get(&ended.task)
            .is_some_and(|r| r.fence == ended.fence)
        {
            self.running.remove(&ended.task);
            self.metrics.running(self.running.len().min(self.capacity));
        }
    }

    /// Moves an ended attempt to the outbox, and returns the sequence number of its outcome.
    fn stage(&mut self, mut ended: PendingOutcome) -> u64 {
        self.forget(&ended);
        ended.outcome = shorten(ended.outcome);
        self.outbox.stage(ended)
    }

    fn message(&self, seq: u64) -> Option<ToLeader> {
        self.outbox
            .get(seq)
            .map(|ended| complete(seq, ended.clone()))
    }

    /// Hands the outbox's changes to another thread, unless it is still writing.
    fn begin_write(&mut self) {
        if self.writing.is_none()
            && let Some(write) = self.outbox.begin_write()
        {
            self.write_started = time::now();
            self.writing = Some(spawn_blocking(move || write.commit()));
        }
    }

    /// Returns the outcomes that may be sent now.
    fn end_write(&mut self, written: Result<OutboxWrite, JoinError>) -> BTreeSet<u64> {
        self.writing = None;
        match written {
            Ok(write) => {
                let (sendable, written) = self.outbox.end_write(write);
                self.log_write(written);
                sendable
            }
            Err(e) if e.is_panic() => std::panic::resume_unwind(e.into_panic()),
            // The runtime is stopping.
            Err(_) => BTreeSet::new(),
        }
    }

    /// Saves all changes of the outbox, before the node stops.
    pub(super) async fn flush(&mut self) {
        // The write in progress, and one for the changes made since it began.
        for _ in 0..2 {
            self.begin_write();
            let Some(writing) = &mut self.writing else {
                return;
            };
            let written = writing.await;
            self.end_write(written);
        }
    }

    /// Puts the outcome of an attempt into the outbox and returns the message for the leader;
    /// blocks while an output is saved. If that fails, the outcome becomes a failure that another
    /// worker may retry.
    pub fn ended(&mut self, ended: PendingOutcome) -> Result<ToLeader, ClusterError> {
        let seq = self.stage(ended.clone());
        if self.outbox.withholds() {
            let written = self.outbox.write_now();
            self.log_write(written);
        }
        Ok(self.message(seq).unwrap_or_else(|| complete(seq, ended)))
    }

    /// All undelivered outcomes, which each new session sends again.
    pub(crate) fn undelivered(&self) -> Vec<ToLeader> {
        self.outbox
            .undelivered()
            .map(|(seq, pending)| complete(seq, pending.clone()))
            .collect()
    }

    /// Accepted outcomes to send again, because their tasks should have been deleted.
    pub fn due_for_resend(&mut self) -> Result<Vec<ToLeader>, ClusterError> {
        let resent = self.outbox.due_for_resend((self.log_ms)())?;
        Ok(resent
            .into_iter()
            .map(|(seq, pending)| complete(seq, pending))
            .collect())
    }

    /// Begins to apply the leader's decision on an outcome: first in the data plane, then in the
    /// outbox, so that a crash in between repeats it.
    pub fn settle(&mut self, seq: u64, verdict: Verdict) {
        // A new session sends the outcome again meanwhile.
        if self.settling.contains(&seq) {
            return;
        }
        let Some(mut applying) = self.apply(seq, verdict) else {
            return;
        };
        // Without a result there is nothing to wait for, and no row that a resend depends on.
        let has_output = self.outbox.get(seq).is_some_and(PendingOutcome::has_output);
        if !has_output && (&mut applying).now_or_never().is_some() {
            return self.outbox.stage_decision(seq, false, 0);
        }

        self.settling.insert(seq);
        let applied = self.applied.clone();
        self.tasks.spawn("verdict", async move {
            applying.await;
            let _ = applied.send((seq, verdict)).await;
        });
    }

    /// Applies the leader's decision on an outcome, and waits for the disk.
    pub async fn decided(&mut self, seq: u64, verdict: Verdict) -> Result<(), ClusterError> {
        let Some(applying) = self.apply(seq, verdict) else {
            return Ok(());
        };
        applying.await;
        self.outbox
            .decided(seq, verdict == Verdict::Accepted, (self.log_ms)())
    }

    /// The data plane's part of a decision; `None` for an unknown outcome.
    fn apply(&self, seq: u64, verdict: Verdict) -> Option<BoxFuture<'static, ()>> {
        let &PendingOutcome {
            task,
            fence,
            ref outcome,
            ..
        } = self.outbox.get(seq)?;

        Some(match (verdict, outcome) {
            (Verdict::Accepted, Outcome::Success { result, .. }) => {
                self.data.confirmed(task, fence, *result)
            }
            (Verdict::Accepted, Outcome::Failure { .. }) => self.data.refused(task, fence),
            (Verdict::Stale, _) => {
                debug!(%task, %fence, "the outcome came too late, or its task was deleted");
                self.data.refused(task, fence)
            }
        })
    }
}

/// A received message, and those that are queued behind it.
fn with_queued<T>(first: T, queue: &mut mpsc::Receiver<T>) -> impl Iterator<Item = T> {
    std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()))
}

/// The message that reports an outcome to the leader.
fn complete(seq: u64, pending: PendingOutcome) -> ToLeader {
    let PendingOutcome {
        task,
        fence,
        outcome,
        ..
    } = pending;
    ToLeader::Complete {
        seq,
        task,
        fence,
        outcome,
    }
}
