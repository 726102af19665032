//! The leader's in-memory state, and how messages, log events and finished work change it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    num::NonZeroUsize,
    sync::Arc,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use lru::LruCache;
use parking_lot::MutexGuard;
use tokio::sync::{mpsc, oneshot};

use super::{
    LeaderMsg, NewSession,
    heartbeats::{Heartbeats, RESEND_MS},
    holders::{MAX_ASKED, RecentHolders},
    member_view::MemberView,
    queue::PendingTasks,
    quota::Quota,
    receipts::Notice,
    reservations::Reservations,
    retention::Retention,
    slots::Slots,
};
use crate::base::{Cid, HasKind, Kind, NodeId, PeerId, Role};
use crate::cluster::link::{Link, session::ToWorker};
use crate::cluster::local::{
    boot_ms,
    options::{DataPlane, SUSPENDED},
};
use crate::cluster::membership::Members;
use crate::cluster::model::{
    Fence, Member, MemberState, Needs, ReceiptBody, TaskId, TaskSpec, TaskState,
    needs::FEATURE,
    spec::{IN_JOB, RETRY},
    view::Via,
};
use crate::cluster::raft::{ProposeError, Raft};
use crate::cluster::state::{Command, Event, Reply, StateError};
use crate::cluster::tasks::{
    TaskServer,
    bucket::Buckets,
    handles::PinPlacement,
    plan::{
        lease::{self, Leases},
        prefetch::{PREFETCHES, Prefetch, RETURNED},
        reliability::Reliability,
    },
    topics::Audience,
};

/// Proposals and other background work at once; specs beyond it are dropped.
pub(super) const MAX_WORK: usize = 2_048;
/// Most refused specs whose reasons are remembered.
const MAX_REFUSED_SPECS: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");

/// The result of background work that [`Leader::start`] began.
pub(super) enum Completion {
    /// Whether a majority confirmed the leadership.
    Confirmed(bool),
    /// A spec was proposed.
    Submitted(Submission, Result<Vec<Reply>, ProposeError>),
    /// Assignments were proposed.
    Assigned(Vec<TaskId>, Result<Vec<Reply>, ProposeError>),
    /// Leases and tasks were expired.
    Expired,
    /// The attempts of a member that stops were ended.
    Returned,
    /// Old records were forgotten.
    Forgotten,
    /// Task records were pruned; if the state is still full, the authors to refuse.
    Pruned(Option<Vec<PeerId>>),
    /// The unfinished tasks of each author.
    Counted(HashMap<PeerId, u64>),
    /// A task of a kind that no member runs was failed, or is left to the next refill.
    Refused(TaskId),
    /// The sizes of these tasks' inputs.
    Sized(Vec<TaskId>, Vec<Option<u64>>),
}

/// A spec that is being proposed.
pub(super) struct Submission {
    pub task: TaskId,
    pub author: PeerId,
    pub audience: Audience,
    /// Whether the same entry assigns it to a worker.
    pub placed: bool,
    /// The submitter that waits for the reply; none for a spec from the tasks topic.
    pub answer: Option<SubmitReply>,
}

/// Carries the reply to a submitter.
pub(super) type SubmitReply = oneshot::Sender<Result<Reply, ProposeError>>;

/// The session of a worker or a master.
pub(super) struct MemberSession {
    pub id: u64,
    pub peer: PeerId,
    pub role: Role,
    pub kinds: Vec<String>,
    pub capacity: u32,
    pub down: mpsc::Sender<ToWorker>,
    /// When it got the first holder query after its last answer.
    pub unanswered_since_ms: Option<u64>,
}

impl MemberSession {
    /// Whether the member runs tasks of this kind now.
    pub fn runs(&self, kind: &str) -> bool {
        self.kinds.iter().any(|k| k == kind)
    }

    /// Whether the member has suspended this kind.
    pub fn suspends(&self, kind: &str) -> bool {
        self.kinds
            .iter()
            .any(|k| k.strip_prefix(SUSPENDED) == Some(kind))
    }
}

/// The leader's state.
pub(super) struct Leader {
    pub link: Arc<Link>,
    pub raft: Raft,
    pub data: Arc<dyn DataPlane>,
    pub members: Arc<Members>,
    pub placed_on: PinPlacement,
    pub bodies: mpsc::Sender<Notice>,
    pub sessions: BTreeMap<NodeId, MemberSession>,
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
    /// How the tasks that this leader proposed were submitted, until they end.
    pub submitted_via: HashMap<TaskId, Via>,
    /// The receivers of the receipts of those that were published.
    pub audiences: HashMap<TaskId, Audience>,
    /// Limits the refusals for each author, and under this master's own ID all together.
    pub refusals: Buckets,
    /// Why the latest specs from the tasks topic were refused.
    pub refused_specs: LruCache<TaskId, String>,
    pub draining: BTreeSet<NodeId>,
    /// Members that said that they stop, until their next session.
    pub stopped: BTreeSet<NodeId>,
    pub quota: Quota,
    pub retention: Retention,
    pub reliability: Reliability,
    pub prefetch: Prefetch,
    pub ticks: u64,
    pub confirming: bool,
    pub ready: bool,
    pub expiring: bool,
    pub forgetting: bool,
    pub last_forget_ms: u64,
    pub last_refill_ms: u64,
    work: FuturesUnordered<BoxFuture<'static, Completion>>,
}

impl Leader {
    pub fn new(server: &TaskServer, bodies: mpsc::Sender<Notice>) -> Self {
        Leader {
            link: server.link.clone(),
            raft: server.raft.clone(),
            data: server.data.clone(),
            members: server.members.clone(),
            placed_on: server.placed_on.clone(),
            bodies,
            sessions: BTreeMap::new(),
            new_sessions: BTreeSet::new(),
            view: MemberView::default(),
            slots: Slots::default(),
            input_holders: RecentHolders::new(),
            author_holders: RecentHolders::new(),
            next_guess: NodeId(0),
            heartbeats: Arc::default(),
            pending: PendingTasks::default(),
            deadlines: BTreeSet::new(),
            submitted_via: HashMap::new(),
            audiences: HashMap::new(),
            refusals: Buckets::default(),
            reservations: Reservations::default(),
            refused_specs: LruCache::new(MAX_REFUSED_SPECS),
            draining: BTreeSet::new(),
            stopped: BTreeSet::new(),
            quota: Quota::default(),
            retention: Retention::default(),
            reliability: Reliability::default(),
            prefetch: Prefetch::default(),
            ticks: 0,
            confirming: false,
            ready: false,
            expiring: false,
            forgetting: false,
            last_forget_ms: boot_ms(),
            last_refill_ms: 0,
            work: FuturesUnordered::new(),
        }
    }

    /// The next finished work; never resolves while there is none.
    pub async fn next_completion(&mut self) -> Completion {
        if self.work.is_empty() {
            std::future::pending::<()>().await;
        }
        match self.work.next().await {
            Some(done) => done,
            None => std::future::pending().await,
        }
    }

    /// How much background work is running.
    pub fn work(&self) -> usize {
        self.work.len()
    }

    pub fn start(&mut self, work: impl Future<Output = Completion> + Send + 'static) {
        self.work.push(work.boxed());
    }

    pub fn propose(
        &self,
        commands: Vec<Command>,
    ) -> impl Future<Output = Result<Vec<Reply>, ProposeError>> + Send + use<> {
        let raft = self.raft.clone();
        async move { raft.propose_all(commands).await }
    }

    /// Confirms with a majority that this master still leads.
    pub fn confirm(&mut self) {
        if self.confirming {
            return;
        }
        self.confirming = true;
        let raft = self.raft.clone();
        self.start(async move { Completion::Confirmed(raft.read_barrier().await.is_ok()) });
    }

    pub fn leases(&self) -> MutexGuard<'_, Leases> {
        self.heartbeats.leases()
    }

    /// Rebuilds everything from the replicated state, at the start and after missed events. Leases
    /// start anew. After an error it is read again when the leadership is next confirmed.
    pub fn reload(&mut self) {
        if let Err(e) = self.read_state() {
            tracing::error!("the cluster's state cannot be read and is read again later: {e}");
            self.ready = false;
            self.heartbeats.set_ready(false);
        }
    }

    fn read_state(&mut self) -> Result<(), StateError> {
        let state = self.raft.state().clone();
        self.submitted_via.retain(|task, _| {
            state
                .task(task)
                .is_ok_and(|r| r.is_none_or(|r| !r.state.is_final()))
        });
        self.audiences
            .retain(|task, _| self.submitted_via.contains_key(task));
        self.deadlines.clear();
        // Attempts whose end was missed must not count as load for ever.
        self.pending.settle(|task| {
            state
                .task(task)
                .is_ok_and(|r| r.is_none_or(|r| r.state == TaskState::Pending))
        });
        self.reservations
            .retain(|task| self.pending.in_flight.contains_key(task));
        self.pending.cursor = None;

        let members = state.members()?;
        let current = BTreeSet::from_iter(members.iter().map(|member| member.node));
        for removed in Vec::from_iter(
            self.view
                .workers
                .keys()
                .copied()
                .filter(|node| !current.contains(node)),
        ) {
            self.forget_member(removed);
        }
        members.iter().for_each(|member| self.watch(member));

        let mut attempts = Vec::new();
        let mut after = None;
        loop {
            let page = state.tasks(Some(TaskState::Assigned), after.as_ref(), 1_000)?;
            let Some(last) = page.last() else { break };
            after = Some(last.id);
            for record in page {
                if let (Some(fence), Some(node)) = (record.fence, record.node) {
                    attempts.push((record.id, fence, node));
                    self.reserve(record.id, node, &record.spec);
                    self.deadlines.insert((record.spec.not_after_ms, record.id));
                }
            }
        }

        // Sessions renew leases meanwhile, so the new ones begin under the lock.
        let mut leases = self.leases();
        *leases = Leases::extended(lease::extension_ms(self.raft.timing().election_max_ms));
        attempts
            .into_iter()
            .for_each(|(task, fence, node)| leases.grant(task, fence, node, boot_ms()));
        drop(leases);
        self.heartbeats.set_ready(true);

        self.refill();
        Ok(())
    }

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

    pub fn handle_completion(&mut self, done: Completion) {
        match done {
            Completion::Confirmed(sure) => {
                self.confirming = false;
                if sure && !self.ready {
                    self.ready = true;
                    self.reload();
                }
            }
            Completion::Submitted(submission, replies) => self.submitted(submission, replies),
            Completion::Assigned(tasks, replies) => self.assigned(tasks, replies),
            Completion::Expired => self.expiring = false,
            Completion::Returned => {}
            Completion::Counted(live) => self.counted(live),
            Completion::Forgotten => self.forgetting = false,
            Completion::Pruned(refused) => self.retention.checked(refused),
            Completion::Refused(task) => self.pending.forget(&task),
            Completion::Sized(tasks, sizes) => self.sized(tasks, sizes),
        }
    }

    pub fn reserve(&mut self, task: TaskId, node: NodeId, spec: &TaskSpec) {
        self.reservations.reserve(
            task,
            node,
            &spec.kind,
            Needs::of(&spec.params).unwrap_or_default(),
        );
    }

    /// A verified spec submitted by RPC: a known task is answered at once, a new one is proposed.
    fn submit_direct(&mut self, task: TaskId, spec: TaskSpec, answer: SubmitReply) {
        let known = self.raft.state().task(&task);
        let refusal = if matches!(known, Ok(None)) {
            self.refusal(&spec.kind)
        } else {
            None
        };
        let reply = match known {
            Ok(None) if refusal.is_some() => {
                Ok(Reply::refused(Kind::Invalid, refusal.unwrap_or_default()))
            }
            Ok(None) if self.work.len() < MAX_WORK => match self.over_quota(&spec.author) {
                Some(why) => Ok(Reply::refused(Kind::Busy, why)),
                None => {
                    self.submitted_via.entry(task).or_insert(Via::Direct);
                    return self.submit(task, spec, Some(answer));
                }
            },
            Ok(None) => Err(ProposeError::Busy),
            Ok(Some(record)) => Ok(Reply::Task {
                id: task,
                index: record.accepted_index,
                duplicate: true,
            }),
            Err(e) => Ok(Reply::refused(e.kind(), e.to_string())),
        };
        // A submitter that no longer waits submits again.
        let _ = answer.send(reply);
    }

    pub fn handle_message(&mut self, msg: LeaderMsg) {
        match msg {
            LeaderMsg::Spec {
                task,
                signed,
                masters_only,
            } => {
                let audience = if masters_only {
                    Audience::Author(signed.spec.author)
                } else {
                    Audience::Everyone
                };
                self.submit_gossiped(task, *signed, audience);
            }
            // An accepted task may be repeated too often, or after its certificate has expired.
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
            LeaderMsg::Submit { task, spec, answer } => self.submit_direct(task, *spec, answer),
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
                    attempts
                        .into_iter()
                        .for_each(|(task, fence)| self.send_assignment(node, task, fence));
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
        if !self.stopped.remove(&node) {
            self.leases().expire_lost(node, &running);
        }
        self.reservations.offer(node, &kinds);
        let outdated = !kinds.iter().any(|kind| kind.starts_with(FEATURE));
        self.members
            .session_opened(node, self.sessions.contains_key(&node), outdated);
        if self.members.takeovers(node) <= Some(1) {
            tracing::info!(%node, %peer, %role, capacity, "a member opened a session");
        }

        self.close_session(node);
        self.view.connected(node, role, &kinds);
        self.slots.add(node, role, &kinds);
        self.reservations.changed.insert(node);
        self.sessions.insert(
            node,
            MemberSession {
                id,
                peer,
                role,
                kinds,
                capacity,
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
            self.pending.cursor = None;
            self.last_refill_ms = 0;
        }
        if self.ready {
            self.reconcile(node, &running);
        }
    }

    pub fn close_session(&mut self, node: NodeId) {
        if let Some(session) = self.sessions.remove(&node) {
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
            .reconcile(node, running, RESEND_MS, false, boot_ms());
        for (task, fence) in due.cancel {
            self.send(node, ToWorker::Cancel { task, fence });
        }
        for (task, fence) in due.tell {
            self.send_assignment(node, task, fence);
        }
    }

    fn send_assignment(&mut self, node: NodeId, task: TaskId, fence: Fence) {
        let offers = |kind: &str| {
            self.sessions
                .get(&node)
                .is_some_and(|session| session.runs(kind) || session.suspends(kind))
        };
        match self.raft.state().task(&task) {
            // This master assigned the task to itself only to fail it, see `refuse`.
            Ok(Some(record)) if Some(node) == self.link.node && !offers(&record.spec.kind) => {}
            Ok(Some(mut record))
                if record.fence == Some(fence) && record.state == TaskState::Assigned =>
            {
                // Workers of the first release, which do not prefetch, would pass it to the
                // handler.
                if record.attempts > 1
                    && self
                        .sessions
                        .get(&node)
                        .is_some_and(|session| session.runs(PREFETCHES))
                {
                    record.spec.params.insert(RETRY.into(), String::new());
                }
                self.send(
                    node,
                    ToWorker::Assign {
                        task,
                        fence,
                        spec: Box::new(record.spec),
                    },
                );
            }
            Ok(_) => {}
            Err(e) => tracing::error!("a task cannot be read: {e}"),
        }
    }

    /// Sends to a member. A full queue ends the session; the member reconnects when it can.
    pub fn send(&mut self, node: NodeId, down: ToWorker) {
        if let Some(session) = self.sessions.get(&node)
            && session.down.try_send(down).is_err()
        {
            self.close_session(node);
        }
    }

    pub fn handle_event(&mut self, event: Event) {
        if !self.ready {
            // Everything is read when leadership is confirmed.
            return;
        }
        match event {
            Event::TaskSubmitted { id } => self.enqueue(id),
            Event::TaskAssigned { id, node, fence } => {
                self.pending.placed(&id);
                // Its proposal may have timed out before.
                if self.reservations.member_of(&id) != Some(node)
                    && let Ok(Some(record)) = self.raft.state().task(&id)
                {
                    self.reserve(id, node, &record.spec);
                }
                self.leases().grant(id, fence, node, boot_ms());
                self.send_assignment(node, id, fence);
            }
            Event::TaskRequeued { id, node, fence } => {
                let returned = matches!(self.raft.state().task(&id), Ok(Some(task)) if task.error.as_deref() == Some(RETURNED));
                if !returned && !self.stopped.contains(&node) {
                    self.reliability.failed(node, boot_ms());
                }
                self.leases().end(&id);
                self.reservations.release(&id);
                self.send(node, ToWorker::Cancel { task: id, fence });
                self.enqueue(id);
            }
            Event::TaskEnded { id, state, attempt } => {
                self.leases().end(&id);
                self.pending.ended(&id);
                self.reservations.release(&id);
                let audience = self.audiences.remove(&id).unwrap_or_default();
                match attempt {
                    Some((node, _)) if state == TaskState::Completed => {
                        self.reliability.succeeded(node)
                    }
                    Some((node, fence)) => self.send(node, ToWorker::Cancel { task: id, fence }),
                    None => {}
                }
                match self.raft.state().task(&id) {
                    Ok(Some(record)) => {
                        self.deadlines.remove(&(record.spec.not_after_ms, id));
                        self.quota.ended(&record.spec.author);
                        if let (TaskState::Completed, Some((node, _))) = (state, attempt) {
                            let prefetches = self
                                .sessions
                                .get(&node)
                                .is_some_and(|session| session.runs(PREFETCHES));
                            self.prefetch
                                .completed(node, &record.spec.kind, prefetches, boot_ms());
                            if let Some(input) = record.spec.near() {
                                self.input_holders.note(input, node);
                            }
                        }
                        // Submitters by RPC ask for the outcome by RPC. Of an earlier leader's
                        // tasks only jobs are known to.
                        let in_job = record.spec.params.contains_key(IN_JOB);
                        if self
                            .submitted_via
                            .remove(&id)
                            .map_or(!in_job, |via| via != Via::Direct)
                        {
                            self.receipt(audience, ReceiptBody::of(&record));
                        }
                    }
                    Ok(None) => {}
                    Err(e) => tracing::error!("a task cannot be read: {e}"),
                }
            }
            Event::MemberChanged { node } => match self.raft.state().member(node) {
                Ok(Some(member)) => self.watch(&member),
                Ok(None) => {}
                Err(e) => tracing::error!("a member cannot be read: {e}"),
            },
            Event::MemberRemoved { node, .. } => self.forget_member(node),
            Event::Reloaded => self.reload(),
            Event::PinChanged { .. } | Event::SettingChanged { .. } => {}
        }
    }
}
