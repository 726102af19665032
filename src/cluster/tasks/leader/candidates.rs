//! Candidates for a task: workers, or masters while no worker can run it. Fails tasks whose kind no member runs.

use std::collections::{BTreeMap, BTreeSet};

use super::leader_core::{Completion, Leader, MAX_WORK, MemberSession};
use crate::base::{NodeId, Role};
use crate::cluster::local::options::SUSPENDED;
use crate::cluster::membership::detector::{MemberHealth, SUSPECT_MS};
use crate::cluster::model::{Member, MemberState, Outcome, TaskRecord, needs::FEATURE};
use crate::cluster::state::{Command, Reply, Request};
use crate::cluster::tasks::{kinds, plan::scheduler::WorkerView};

/// Snapshot of the members with a session.
pub(super) struct Candidates<'a> {
    workers: Vec<WorkerView<'a>>,
    masters: Vec<WorkerView<'a>>,
    sessions: &'a BTreeMap<NodeId, MemberSession>,
    draining: &'a BTreeSet<NodeId>,
    /// The kinds that were asked about.
    kinds: BTreeMap<String, KindPolicy>,
    missing: AbsentWorkers,
}

/// See [`Candidates::must_wait`] and [`Candidates::of`].
#[derive(Clone, Copy)]
struct KindPolicy {
    must_wait: bool,
    on_masters: bool,
}

/// Whether admitted workers lack a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AbsentWorkers {
    /// Every worker has a session.
    None,
    /// A worker was heard within [`SUSPECT_MS`]: it restarts, or is connecting to a new leader.
    Returning,
    /// Some workers are offline.
    Away,
}

impl<'a> Candidates<'a> {
    pub fn new(
        sessions: &'a BTreeMap<NodeId, MemberSession>,
        loads: &BTreeMap<NodeId, u32>,
        open: &BTreeSet<NodeId>,
        draining: &'a BTreeSet<NodeId>,
        missing: AbsentWorkers,
    ) -> Self {
        let of = |role: Role| sessions.iter().filter(move |(_, session)| session.role == role);
        let view = |(node, session): (&NodeId, &'a MemberSession)| WorkerView {
            node: *node,
            kinds: &session.kinds,
            capacity: session.capacity,
            load: loads.get(node).copied().unwrap_or_default(),
            open: open.contains(node),
        };
        let (workers, masters) = (of(Role::Worker).map(view).collect(), of(Role::Master).map(view).collect());
        Candidates { workers, masters, sessions, draining, kinds: BTreeMap::new(), missing }
    }

    fn policy(&mut self, kind: &str) -> KindPolicy {
        if let Some(policy) = self.kinds.get(kind) {
            return *policy;
        }
        let able = || self.sessions.iter().filter(|(_, session)| session.runs(kind));
        let covered = able().any(|(node, session)| session.role == Role::Worker && !self.draining.contains(node));
        let suspended = || self.sessions.values().any(|session| session.suspends(kind));
        let policy = KindPolicy {
            must_wait: able().next().is_none() && (self.missing != AbsentWorkers::None || suspended()),
            on_masters: !covered
                && self.missing != AbsentWorkers::Returning
                && able().any(|(_, session)| session.role == Role::Master),
        };
        self.kinds.insert(kind.into(), policy);
        policy
    }

    /// Whether no member here runs tasks of this kind, but an offline one may, or one that has suspended it.
    pub fn must_wait(&mut self, kind: &str) -> bool {
        self.policy(kind).must_wait
    }

    /// The candidates for tasks of this kind: masters only while no worker runs it and none is returning.
    pub fn of(&mut self, kind: &str) -> &mut Vec<WorkerView<'a>> {
        if self.policy(kind).on_masters { &mut self.masters } else { &mut self.workers }
    }
}

impl Leader {
    /// Whether a member with a session runs this kind.
    pub(super) fn runs(&self, kind: &str) -> bool {
        self.sessions.values().any(|session| session.runs(kind))
    }

    /// The workers in the replicated state.
    pub(super) fn workers(&self) -> Vec<Member> {
        let mut members = self.raft.state().members().unwrap_or_default();
        members.retain(|m| m.role == Role::Worker && m.state != MemberState::Removed);
        members
    }

    /// Whether admitted workers lack a session.
    pub(super) fn absent_workers(&self, now: u64) -> AbsentWorkers {
        let (log_ms, mut missing) = (self.raft.now_ms(), AbsentWorkers::None);
        for worker in self.workers().iter().filter(|m| !self.sessions.contains_key(&m.node)) {
            // The failure detector may not watch a worker yet that was just admitted.
            let new = log_ms.saturating_sub(worker.since_ms) < SUSPECT_MS;
            let heard = new || self.members.health(worker.node, now) == MemberHealth::Alive;
            if worker.state == MemberState::Alive && heard && !self.stopped.contains(&worker.node) {
                return AbsentWorkers::Returning;
            }
            missing = AbsentWorkers::Away;
        }
        missing
    }

    /// How many attempts each member with a session has, proposed assignments included.
    pub(super) fn loads(&self) -> BTreeMap<NodeId, u32> {
        let mut loads: BTreeMap<NodeId, u32> =
            self.sessions.keys().map(|node| (*node, self.leases.load(*node))).collect();
        for node in self.pending.in_flight() {
            *loads.entry(node).or_default() += 1;
        }
        loads
    }

    /// The members that may get new tasks.
    pub(super) fn accepting(&self, now: u64) -> BTreeSet<NodeId> {
        let own = self.link.node;
        let alive = |node: &&NodeId| Some(**node) == own || self.members.health(**node, now) == MemberHealth::Alive;
        self.sessions.keys().filter(alive).filter(|node| !self.draining.contains(node)).copied().collect()
    }

    /// The kinds that members reported to this leader, offline members included.
    pub(super) fn known_kinds(&self) -> Vec<String> {
        let mut known: BTreeSet<String> = self.data.kinds().into_iter().collect();
        known.extend(self.kinds.values().flatten().cloned());
        let kinds = known.iter().filter(|kind| !kind.starts_with(FEATURE));
        let names: BTreeSet<&str> = kinds.map(|kind| kind.trim_start_matches(SUSPENDED)).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The error when no member runs this kind. `None` when one may: a worker that has not reported its kinds yet or,
    /// in a cluster without workers, the first to join, unless the kind looks like a misspelling.
    pub(super) fn refusal(&self, kind: &str) -> Option<String> {
        if !self.ready || self.runs(kind) {
            return None;
        }
        let (known, workers) = (self.known_kinds(), self.workers());
        let sure = match workers.is_empty() {
            true => kinds::nearest(kind, &known).is_some(),
            false => workers.iter().all(|worker| self.kinds.contains_key(&worker.node)),
        };
        (sure && !known.iter().any(|k| k == kind)).then(|| kinds::unknown(kind, &known))
    }

    /// Fails an accepted task that no member runs: this master assigns it to itself, so that the log records the
    /// reason.
    pub(super) fn refuse(&mut self, record: &TaskRecord, why: String) -> bool {
        let Some(node) = self.link.node.filter(|node| !self.draining.contains(node)) else { return false };
        if self.work() >= MAX_WORK / 2 {
            return false;
        }
        let (task, attempt, raft) = (record.id, record.attempts + 1, self.raft.clone());
        self.pending.take(task, node);
        self.start(async move {
            let one = |command| raft.propose(vec![Request::once(command)]);
            let failing = async {
                if let Some(Reply::Assigned { fence, .. }) = one(Command::Assign { task, node, attempt }).await?.first()
                {
                    let outcome = Outcome::Failure { message: why, retryable: false };
                    one(Command::Complete { task, fence: *fence, node, outcome, holders: Vec::new() }).await?;
                }
                Ok::<_, crate::cluster::raft::ProposeError>(())
            };
            // On an error the task returns when its lease expires, or with the next refill.
            if let Err(e) = failing.await {
                tracing::debug!(%task, "a task of an unknown kind could not be failed yet: {e}");
            }
            Completion::Refused(task)
        });
        true
    }
}
