//! The leader task, which schedules tasks. Runs on every master, acts on the leader only.
//!
//! Sessions, leases and input holders live in memory only: a new leader gathers them anew and first
//! renews every lease. A task passes [`submission`], [`queue`] and [`round`] if it has to
//! wait, [`assignment`] and [`progress`]; [`published`] and [`receipts`] answer its author.
//! [`leader_core`] has the state. [`member_view`], [`slots`], [`holders`] and [`lanes`] are
//! in-memory views that replace scans. [`periodic`] and [`retention`] are timed work.

mod assignment;
mod candidates;
mod explanation;
mod handlers;
mod heartbeats;
mod holders;
mod lanes;
mod leader_core;
mod member_view;
mod overheard;
mod pending_reason;
mod periodic;
mod progress;
mod published;
mod queue;
mod receipts;
mod reservations;
mod retention;
mod round;
mod slots;
mod submission;
mod transfers;
mod turns;

use std::{future::poll_fn, pin::pin, sync::Arc};

use futures::FutureExt;
use tokio::sync::{
    broadcast::error::{RecvError, TryRecvError},
    mpsc, oneshot, watch,
};

use ipfs_kit_base::{NodeId, PeerId, Role};
use ipfs_kit_cluster::{
    link::session::ToWorker,
    local::boot_ms,
    model::{
        ClusterError, Fence, TaskId, alerts::Alert, refusal::RefusalBody, reports::TaskExplanation,
    },
    state::tables::take_rows_read,
};

use super::{Submitter, TaskServer};
use overheard::Overheard;

pub use heartbeats::Heartbeats;
pub use submission::{Acceptance, Source, Submission, Verdicts};

/// Capacity of the leader task's queue of [`LeaderMsg`].
pub const INBOX_SIZE: usize = 4_096;

/// A session that a worker or a master opened.
#[derive(Debug)]
pub struct NewSession {
    /// The session's id, unique on this master.
    pub id: u64,
    pub node: NodeId,
    pub peer: PeerId,
    /// Worker or master.
    pub role: Role,
    /// The member's [`Offer`](super::offer::Offer)s, in their wire form.
    pub kinds: Vec<String>,
    /// How many tasks the member runs at once.
    pub capacity: u32,
    /// Attempts that the member runs or whose outcome it still has to report.
    pub running: Vec<(TaskId, Fence)>,
    /// Messages to the member; dropping the sender ends the session.
    pub down: mpsc::Sender<ToWorker>,
}

/// A message to the leader task.
#[derive(Debug)]
pub enum LeaderMsg {
    /// A worker opened a session.
    Session(Box<NewSession>),
    /// A session ended.
    SessionEnded {
        /// The member.
        node: NodeId,
        /// The session.
        id: u64,
    },
    /// A member is shutting down, and has closed its session.
    Stopping {
        /// The member.
        node: NodeId,
        /// Notified once the end of the member's attempts is in the log.
        answer: oneshot::Sender<()>,
    },
    /// Asks for the leases, with which a session answers heartbeats.
    Heartbeats(oneshot::Sender<Arc<Heartbeats>>),
    /// A worker's heartbeat lacks attempts that were assigned to it.
    Resend {
        /// The worker.
        node: NodeId,
        /// The session.
        id: u64,
        /// The attempts.
        attempts: Vec<(TaskId, Fence)>,
    },
    /// A worker's answer whether it holds an input.
    Holds {
        /// The worker.
        node: NodeId,
        /// The number of the query.
        query: u64,
        /// Whether it holds the input.
        held: bool,
    },
    /// Asks for the alerts about tasks.
    Problem(oneshot::Sender<Vec<Alert>>),
    /// Asks for the members that would run an author's tasks of a kind, with their capacities.
    Runners {
        kind: String,
        author: PeerId,
        answer: oneshot::Sender<Result<Vec<(PeerId, u32)>, ClusterError>>,
    },
    /// An author has published a spec that is invalid or exceeds its rate limit.
    Refuse(PeerId, RefusalBody),
    /// Asks which of these members have neither a session nor an attempt.
    Idle(Vec<NodeId>, oneshot::Sender<Vec<NodeId>>),
    /// Tasks to accept.
    Submit(Submission),
    /// Asks why a task is pending.
    PendingReason {
        /// The task.
        task: TaskId,
        /// Receives the reason as a sentence; `None` when nothing blocks the task.
        answer: oneshot::Sender<Option<String>>,
    },
    /// Asks why a task was assigned to its worker, or why it has none.
    Explain {
        /// The task.
        task: TaskId,
        /// Receives the explanation; `None` when there is no such task.
        answer:
            oneshot::Sender<Result<Option<TaskExplanation>, ipfs_kit_cluster::state::StateError>>,
    },
}

/// Runs the leader task until the node stops.
pub async fn run(
    server: Arc<TaskServer>,
    submitter: Arc<Submitter>,
    mut inbox: mpsc::Receiver<LeaderMsg>,
) {
    let mut leads = server.raft.watch_leads();
    let mut overheard = Overheard::default();
    let notices = receipts::start(&submitter);

    loop {
        while !*leads.borrow_and_update() {
            tokio::select! {
                changed = leads.changed() => if changed.is_err() { return },
                msg = inbox.recv() => match msg {
                    // A follower sends no receipt; it keeps the spec in case it becomes the leader.
                    Some(LeaderMsg::Submit(submission)) => overheard.remember(submission, boot_ms()),
                    // Dropping a session or an answer makes the worker or submitter look for the
                    // leader.
                    Some(_) => {}
                    None => return,
                },
            }
        }

        let mut leader = leader_core::Leader::new(&server, notices.clone());
        let group = server.link.tasks.child();
        group.spawn(
            "confirmation of the leader",
            leader
                .heartbeats
                .clone()
                .keep_confirmed(server.raft.clone()),
        );

        let leading = run_as_leader(&server, &mut leader, &mut inbox, &mut leads, &mut overheard);
        let has_stopped = count_reads(&server, leading).await;
        group.stop();
        if has_stopped {
            return;
        }
    }
}

/// Adds the rows that `work` reads to the scheduler's metric.
async fn count_reads<T>(server: &TaskServer, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        // The counter is per thread: discard the rows that other tasks have read.
        take_rows_read();
        let polled = work.as_mut().poll(context);
        server
            .link
            .metrics
            .scheduler_read("event", take_rows_read());
        polled
    })
    .await
}

/// Acts as the leader until leadership is lost (false) or the node stops (true).
async fn run_as_leader(
    server: &TaskServer,
    leader: &mut leader_core::Leader,
    inbox: &mut mpsc::Receiver<LeaderMsg>,
    leads: &mut watch::Receiver<bool>,
    overheard: &mut Overheard,
) -> bool {
    // This master may have just started with a wrong clock.
    server.link.clock.settled().await;

    let mut events = server.raft.events();
    // Entries that earlier leaders committed must be applied here before this one decides anything.
    leader.confirm();

    let mut overheard = Some(overheard);
    let mut tick = tokio::time::interval(periodic::TICK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        // Proposals fail until a majority has answered the new leader.
        if leader.ready
            && let Some(overheard) = overheard.take()
        {
            for submission in overheard.take(boot_ms()) {
                leader.submit(submission);
            }
        }

        let mut first = None;
        tokio::select! {
            changed = leads.changed() => {
                if changed.is_err() {
                    return true;
                }
                if !*leads.borrow_and_update() {
                    return false;
                }
            }
            msg = inbox.recv() => match msg {
                Some(msg) => first = Some(msg),
                None => return true,
            },
            event = events.recv() => match event {
                Ok((_, event)) => leader.handle_event(event),
                Err(RecvError::Lagged(_)) => leader.reload(),
                Err(RecvError::Closed) => return true,
            },
            done = leader.next_completion() => leader.handle_completion(done),
            _ = tick.tick() => {
                server.link.metrics.scheduler_read("event", take_rows_read());
                leader.tick();
                server.link.metrics.scheduler_read("timer", take_rows_read());
            }
        }

        // Events come first, so that the views have every change that the sender of a message has
        // seen.
        let messages = inbox.len();
        for _ in 0..events.len() {
            match events.try_recv() {
                Ok((_, event)) => leader.handle_event(event),
                Err(TryRecvError::Lagged(_)) => leader.reload(),
                Err(_) => break,
            }
        }

        if let Some(msg) = first {
            leader.handle_message(msg);
        }
        for _ in 0..messages {
            let Ok(msg) = inbox.try_recv() else { break };
            leader.handle_message(msg);
        }

        for _ in 0..leader.work() {
            let Some(done) = leader.next_completion().now_or_never() else {
                break;
            };
            leader.handle_completion(done);
        }

        leader.assign_pending();
        server
            .raft
            .set_linger(leader.prefetch.linger(leader.deadlines.len()));
    }
}

#[cfg(test)]
impl crate::test_member::Node {
    /// Founds a cluster, and returns a second leader on its state. No other member knows it.
    async fn second_leader(&self) -> leader_core::Leader {
        self.cluster.init().await.unwrap();
        let state = self.cluster.raft().unwrap().state().clone();
        let is_open = async || (!state.are_tasks_paused().unwrap()).then_some(());
        test_support::poll("the feature level", is_open).await;

        let mut leader = leader_core::Leader::new(&self.task_server(), mpsc::channel(1).0);
        leader.check_pause();
        leader
    }
}
