//! The leader's in-memory state, and how messages, log events and finished work change it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    num::NonZeroUsize,
    sync::Arc,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use lru::LruCache;
use parking_lot::MutexGuard;
use tokio::sync::mpsc;

use ipfs_kit_base::{Cid, NodeId, PeerId, Role};
use ipfs_kit_cluster::{
    link::{Link, session::ToWorker},
    local::{boot_ms, options::DataPlane},
    membership::Members,
    model::{Fence, Member, MemberState, TaskId, TaskState},
    raft::{ProposeError, Raft},
    state::{
        Command, Event, Reply, StateError, TaskCommand,
        tasks::{Audience, BatchId, Run},
    },
};

use super::{
    LeaderMsg, NewSession,
    heartbeats::{Heartbeats, RESEND_DELAY_MS},
    holders::{MAX_ASKED, RecentHolders},
    member_view::MemberView,
    queue::PendingTasks,
    receipts::Notice,
    reservations::Reservations,
    retention::Retention,
    round::Choice,
    slots::{Demand, Slots},
    submission::Proposed,
};
use crate::{
    TaskServer,
    bucket::Buckets,
    handles::PinPlacement,
    offer::{Offer, STOPPING},
    plan::{
        lease::{self, Leases},
        prefetch::{PREFETCHES, Prefetch},
        reliability::Reliability,
    },
};

/// The maximum number of concurrent proposals and other background work; specs beyond it are
/// refused.
pub(super) const MAX_WORK: usize = 2_048;
/// The maximum number of refused specs whose reasons are remembered.
const MAX_REFUSED_SPECS: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");
/// How many assigned tasks a reload reads at once.
const PAGE_SIZE: usize = 1_000;

/// The result of background work that [`Leader::start`] began.
pub(super) enum Completion {
    /// Whether a majority confirmed the leadership.
    Confirmed(bool),
    /// A batch was proposed.
    Submitted(Box<Proposed>, Result<Reply, ProposeError>),
    /// Assignments were proposed.
    Assigned(Vec<Choice>, Result<Vec<Reply>, ProposeError>),
    /// Leases and tasks were expired.
    Expired,
    /// The attempts of a member that stops were ended.
    Returned,
    /// Records were dropped or converted.
    LookedAfterRecords,
    /// Tasks that no member can run were failed, or are left to the next refill.
    Failed(Vec<TaskId>),
    /// The sizes of these tasks' inputs.
    Sized(Vec<TaskId>, Vec<Option<u64>>),
}

/// The session of a worker or a master.
pub(super) struct MemberSession {
    pub id: u64,
    pub peer: PeerId,
    pub role: Role,
    /// The member's [`Offer`]s, in their wire form.
    pub kinds: Vec<String>,
    pub capacity: u32,
    /// Whether the member only finishes its attempts, before it stops.
    pub is_stopping: bool,
    pub down: mpsc::Sender<ToWorker>,
    /// When the member was sent the first holder query since its last answer.
    pub unanswered_since_ms: Option<u64>,
}

impl MemberSession {
    pub(super) fn offers(&self) -> impl Iterator<Item = Offer<'_>> {
        Offer::parse_all(&self.kinds)
    }

    /// Whether the member runs tasks of this kind now.
    pub(super) fn runs(&self, kind: &str) -> bool {
        self.kinds.iter().any(|k| k == kind)
    }

    /// Whether the member has suspended this kind.
    pub(crate) fn suspends(&self, kind: &str) -> bool {
        self.offers().any(|offer| offer == Offer::Suspended(kind))
    }

    /// Whether the member queues the attempts beyond its capacity.
    pub(super) fn prefetches(&self) -> bool {
        self.offers()
            .any(|offer| offer == Offer::Feature(PREFETCHES))
    }
}

/// The leader's state.
pub(super) struct Leader {
    pub link: Arc<Link>,
    pub raft: Raft,
    pub data: Arc<dyn DataPlane>,
    pub members: Arc<Members>,
    pub placed_on: PinPlacement,
    /// The queue of receipts and refusals to publish.
    pub notices: mpsc::Sender<Notice>,
    pub sessions: BTreeMap<NodeId, MemberSession>,
    /// The sum of the capacities in `sessions`, of the workers and of the masters.
    pub slots_by_role: HashMap<Role, u64>,
    /// The members that have opened a session since the queued tasks' holders were asked.
    pub new_sessions: BTreeSet<NodeId>,
    pub view: MemberView,
    pub slots: Slots,
    pub input_holders: RecentHolders<Cid>,
    pub author_holders: RecentHolders<PeerId>,
    /// The next member to ask for an input whose holders the log does not name.
    pub next_guess: NodeId,
    pub heartbeats: Arc<Heartbeats>,
    pub reservations: Reservations,
    pub pending: PendingTasks,
    /// Deadlines of tasks that have not ended: (milliseconds since 1970, task).
    pub deadlines: BTreeSet<(u64, TaskId)>,
    /// The unfinished tasks that were published again for another audience than that of their batch.
    pub audiences: HashMap<TaskId, Audience>,
    /// The rate limit on refusals for each author. The bucket of this master's own id limits their
    /// total.
    pub refusals: Buckets,
    /// Why the latest specs from the tasks topic were refused.
    pub refused_specs: LruCache<TaskId, String>,
    pub draining: BTreeSet<NodeId>,
    /// Members that have announced their shutdown, until their next session.
    pub stopped: BTreeSet<NodeId>,
    /// The setting `tasks.per_author`, if it has been read since settings last changed.
    pub quota: Option<u64>,
    pub retention: Retention,
    pub reliability: Reliability,
    pub prefetch: Prefetch,
    pub ticks: u64,
    /// Whether a confirmation of the leadership is in progress.
    pub confirming: bool,
    /// Whether the leadership is confirmed and the replicated state has been read.
    pub ready: bool,
    /// Whether a proposal that expires leases and tasks is in progress.
    pub expiring: bool,
    /// Whether tasks wait for an upgrade. Attempts go on, but no lease or task expires.
    pub is_paused: bool,
    /// [`Members::own_delay_ms`] at the last tick.
    pub own_delay_ms: Option<u64>,
    pub last_refill_ms: u64,
    work: FuturesUnordered<BoxFuture<'static, Completion>>,
}

impl Leader {
    pub(super) fn new(server: &TaskServer, notices: mpsc::Sender<Notice>) -> Self {
        Leader {
            link: server.link.clone(),
            raft: server.raft.clone(),
            data: server.data.clone(),
            members: server.members.clone(),
            placed_on: server.placed_on.clone(),
            notices,
            sessions: BTreeMap::new(),
            slots_by_role: HashMap::new(),
            new_sessions: BTreeSet::new(),
            view: MemberView::default(),
            slots: Slots::default(),
            input_holders: RecentHolders::new(),
            author_holders: RecentHolders::new(),
            next_guess: NodeId(0),
            heartbeats: Arc::default(),
            pending: PendingTasks::default(),
            deadlines: BTreeSet::new(),
            audiences: HashMap::new(),
            refusals: Buckets::default(),
            reservations: Reservations::default(),
            refused_specs: LruCache::new(MAX_REFUSED_SPECS),
            draining: BTreeSet::new(),
            stopped: BTreeSet::new(),
            quota: None,
            retention: Retention::new(boot_ms()),
            reliability: Reliability::default(),
            prefetch: Prefetch::default(),
            ticks: 0,
            confirming: false,
            ready: false,
            expiring: false,
            is_paused: true,
            own_delay_ms: None,
            last_refill_ms: 0,
            work: FuturesUnordered::new(),
        }
    }

    /// The next finished work; never resolves while there is none.
    pub(crate) async fn next_completion(&mut self) -> Completion {
        if self.work.is_empty() {
            std::future::pending::<()>().await;
        }
        match self.work.next().await {
            Some(done) => done,
            None => std::future::pending().await,
        }
    }

    /// How much background work is running.
    pub(super) fn work(&self) -> usize {
        self.work.len()
    }

    /// Starts background work, whose result goes to [`Leader::handle_completion`].
    pub(super) fn start(&mut self, work: impl Future<Output = Completion> + Send + 'static) {
        self.work.push(work.boxed());
    }

    pub(super) fn propose(
        &self,
        commands: Vec<Command>,
    ) -> impl Future<Output = Result<Vec<Reply>, ProposeError>> + Send + use<> {
        let raft = self.raft.clone();
        async move { raft.propose_all(commands).await }
    }

    pub(super) fn propose_tasks(
        &self,
        command: TaskCommand,
    ) -> impl Future<Output = Result<Reply, ProposeError>> + Send + use<> {
        let proposal = self.propose(vec![command.into()]);
        async move { proposal.await?.pop().ok_or(ProposeError::Timeout) }
    }

    /// Resumes the tasks, if their upgrade has ended.
    pub(super) fn check_pause(&mut self) {
        if matches!(self.raft.state().are_tasks_paused(), Ok(false)) {
            self.is_paused = false;
            if self.ready {
                self.reload();
            }
        }
    }

    /// Confirms with a majority that this master still leads.
    pub(super) fn confirm(&mut self) {
        if self.confirming {
            return;
        }

        self.confirming = true;
        let raft = self.raft.clone();
        self.start(async move { Completion::Confirmed(raft.read_barrier().await.is_ok()) });
    }

    pub(super) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.heartbeats.leases()
    }

    /// Rebuilds everything from the replicated state, at the start and after missed events. Leases
    /// start anew. After an error it is read again when the leadership is next confirmed.
    pub(super) fn reload(&mut self) {
        if let Err(e) = self.read_state() {
            error!("failed to read the cluster's state, retrying later: {e}");
            self.ready = false;
            self.heartbeats.set_ready(false);
        }
    }

    fn read_state(&mut self) -> Result<(), StateError> {
        let state = self.raft.state().clone();
        self.is_paused = state.are_tasks_paused()?;
        self.quota = None;
        self.audiences.retain(
            |task, _| matches!(state.task(task), Ok(Some(record)) if !record.state.is_final()),
        );
        self.deadlines.clear();

        // Attempts whose end was missed must not count as load for ever.
        self.pending.settle(|task| {
            state
                .task(task)
                .is_ok_and(|r| r.is_none_or(|r| r.state == TaskState::Pending))
        });
        self.reservations
            .retain(|task| self.pending.in_flight.contains(task));
        self.pending.cursor = BatchId::default();

        let members = state.members()?;
        let current = BTreeSet::from_iter(members.iter().map(|member| member.node));
        let workers = self.view.workers.keys().copied();
        let removed: Vec<_> = workers.filter(|node| !current.contains(node)).collect();
        for node in removed {
            self.forget_member(node);
        }
        for member in &members {
            self.watch(member);
        }

        self.restore_attempts()?;
        self.heartbeats.set_ready(true);

        self.refill();
        Ok(())
    }

    /// Reserves slots and grants new leases for the attempts in the replicated state.
    fn restore_attempts(&mut self) -> Result<(), StateError> {
        let state = self.raft.state().clone();
        let mut attempts = Vec::new();
        let mut after = None;
        loop {
            let page = state.tasks_in(TaskState::Assigned, after, PAGE_SIZE)?;
            let Some(last) = page.last() else { break };
            after = Some((last.accepted_index, last.id));

            for run in state.runs_of(page.iter().map(|record| record.id))? {
                self.watch_deadlines(&run);
            }
            for record in page {
                if let (Some(fence), Some(node)) = (record.fence, record.node) {
                    attempts.push((record.id, fence, node));
                    let demand = Demand::of(&record.spec);
                    self.reservations.reserve(record.id, node, &demand);
                }
            }
        }

        // Sessions renew leases meanwhile, so the new ones begin under the lock.
        let mut leases = self.leases();
        *leases = Leases::extended(lease::extension_ms(self.raft.timing().election_max_ms));
        for (task, fence, node) in attempts {
            leases.grant(task, fence, node, boot_ms());
        }
        Ok(())
    }

    /// Updates the views with a member's record from the log.
    fn watch(&mut self, member: &Member) {
        // The next assignment may come before the failure detector has read the log itself.
        self.members.watch(member);
        self.view
            .update(member, self.sessions.contains_key(&member.node));
        self.reservations.changed.insert(member.node);

        if member.state == MemberState::Draining {
            self.draining.insert(member.node);
        } else {
            self.draining.remove(&member.node);
        }
    }

    pub(crate) fn handle_completion(&mut self, done: Completion) {
        match done {
            Completion::Confirmed(is_confirmed) => {
                self.confirming = false;
                if is_confirmed && !self.ready {
                    self.ready = true;
                    self.reload();
                }
            }
            Completion::Submitted(proposed, reply) => self.submitted(*proposed, reply),
            Completion::Assigned(chosen, replies) => self.assigned(chosen, replies),
            Completion::Expired => self.expiring = false,
            Completion::Returned => {}
            Completion::LookedAfterRecords => self.retention.is_busy = false,
            Completion::Failed(tasks) => tasks.iter().for_each(|task| self.pending.forget(task)),
            Completion::Sized(tasks, sizes) => self.sized(tasks, sizes),
        }
    }

    pub(crate) fn handle_message(&mut self, msg: LeaderMsg) {
        match msg {
            LeaderMsg::Submit(submission) => self.submit(submission),
            // An accepted task is never refused, even if its spec is republished too often or after
            // its certificate has expired.
            LeaderMsg::Refuse(_, body)
                if !matches!(self.raft.state().task(&body.task), Ok(None)) => {}
            LeaderMsg::Refuse(author, body) => {
                self.refuse_spec(author, body.task, body.kind, &body.message)
            }
            LeaderMsg::Runners {
                kind,
                author,
                answer,
            } => drop(answer.send(self.runners(&kind, author))),
            LeaderMsg::PendingReason { task, answer } => {
                drop(answer.send(self.pending_reason(&task)))
            }
            LeaderMsg::Explain { task, answer } => drop(answer.send(self.explain(&task))),
            LeaderMsg::Session(session) => self.open_session(*session),
            LeaderMsg::SessionEnded { node, id } => {
                if self.sessions.get(&node).is_some_and(|s| s.id == id) {
                    self.close_session(node);
                }
            }
            LeaderMsg::Stopping { node, answer } => self.member_stops(node, answer),
            LeaderMsg::Heartbeats(answer) => drop(answer.send(self.heartbeats.clone())),
            LeaderMsg::Resend { node, id, attempts } => {
                if self.sessions.get(&node).is_some_and(|s| s.id == id) {
                    self.resend(node, attempts);
                }
            }
            LeaderMsg::Holds { node, query, held } => self.answered(node, query, held),
            LeaderMsg::Problem(answer) => drop(answer.send(self.problems())),
            LeaderMsg::Idle(mut nodes, answer) => {
                nodes.retain(|node| {
                    self.ready
                        && !self.sessions.contains_key(node)
                        && self.leases().load(*node) == 0
                });
                let _ = answer.send(nodes);
            }
        }
    }

    fn open_session(&mut self, new: NewSession) {
        let NewSession {
            id,
            node,
            peer,
            role,
            kinds,
            capacity,
            running,
            down,
        } = new;

        self.prefetch.forget(node);
        let is_stopping = Offer::parse_all(&kinds).any(|offer| offer == Offer::Feature(STOPPING));
        if !self.stopped.remove(&node) && !is_stopping {
            self.leases().expire_lost(node, &running);
        }
        self.reservations.offer(node, &kinds);

        self.members
            .session_opened(node, self.sessions.contains_key(&node));
        if self.members.takeovers(node) <= Some(1) {
            info!(%node, %peer, %role, capacity, "a member opened a session");
        }

        self.close_session(node);
        self.view.connected(node, role, &kinds);
        self.slots.add(node, role, &kinds);
        self.reservations.changed.insert(node);
        *self.slots_by_role.entry(role).or_default() += u64::from(capacity);
        self.sessions.insert(
            node,
            MemberSession {
                id,
                peer,
                role,
                kinds,
                capacity,
                is_stopping,
                down,
                unanswered_since_ms: None,
            },
        );

        // In a large cluster the next tick asks all new sessions together.
        let is_small = self.view.workers.len() <= MAX_ASKED;
        self.new_sessions.insert(node);
        if is_small {
            self.ask_new_sessions();
        }

        // Tasks skipped because no member ran their kind are read again.
        if std::mem::take(&mut self.pending.has_skipped) || is_small {
            self.pending.cursor = BatchId::default();
            self.last_refill_ms = 0;
        }

        if self.ready {
            self.reconcile(node, &running);
        }
    }

    pub(crate) fn close_session(&mut self, node: NodeId) {
        if let Some(session) = self.sessions.remove(&node) {
            *self.slots_by_role.entry(session.role).or_default() -= u64::from(session.capacity);
            self.view.disconnected(node, session.role, &session.kinds);
            self.slots.remove(node);
            self.pending.lanes.wake(node);
        }
    }

    fn forget_member(&mut self, node: NodeId) {
        self.close_session(node);
        self.view.remove(node);
        self.prefetch.forget(node);
        self.reliability.succeeded(node);
        self.reservations.forget(node);
        self.draining.remove(&node);
        self.stopped.remove(&node);
    }

    /// Compares the attempts of a new session with the member's leases.
    fn reconcile(&mut self, node: NodeId, running: &[(TaskId, Fence)]) {
        let due = self
            .leases()
            .reconcile(node, running, RESEND_DELAY_MS, false, boot_ms());
        for (task, fence) in due.cancel {
            self.send(node, ToWorker::Cancel { task, fence });
        }
        self.resend(node, due.tell);
    }

    /// Handles the attempts that a member has been assigned and does not list.
    fn resend(&mut self, node: NodeId, attempts: Vec<(TaskId, Fence)>) {
        if self.is_stopping(node) {
            return self.take_back(node, attempts, None);
        }

        let tasks = Vec::from_iter(attempts.iter().map(|(task, _)| *task));
        match self.known_runs(&tasks) {
            Ok(runs) => {
                let is_current = |run: &&Run| {
                    let is_here = run.attempt().is_some_and(|(other, _)| other == node);
                    is_here && run.status.state == TaskState::Assigned
                };
                for run in runs.iter().filter(is_current) {
                    self.send_assignments(run);
                }
            }
            Err(e) => error!("failed to read tasks: {e}"),
        }
    }

    /// Whether a member is about to stop, or has stopped in order.
    pub(super) fn is_stopping(&self, node: NodeId) -> bool {
        let session = self.sessions.get(&node);
        self.stopped.contains(&node) || session.is_some_and(|session| session.is_stopping)
    }

    /// Sends to a member. A full queue ends the session; the member reconnects when it can.
    pub(super) fn send(&mut self, node: NodeId, down: ToWorker) {
        if let Some(session) = self.sessions.get(&node)
            && session.down.try_send(down).is_err()
        {
            self.close_session(node);
        }
    }

    pub(crate) fn handle_event(&mut self, event: Event) {
        if !self.ready {
            // Everything is read when leadership is confirmed.
            return;
        }

        match event {
            Event::Tasks(event) => self.on_tasks(&event),
            Event::MemberChanged { node } => match self.raft.state().member(node) {
                Ok(Some(member)) => self.watch(&member),
                Ok(None) => {}
                Err(e) => error!("failed to read a member: {e}"),
            },
            Event::MemberRemoved { node, .. } => self.forget_member(node),
            Event::Reloaded => self.reload(),
            Event::SettingChanged { .. } => self.quota = None,
            Event::PinChanged { .. } => {}
        }
    }
}
