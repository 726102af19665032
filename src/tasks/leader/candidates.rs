//! Candidates for a task: workers, or masters while no worker can run it. Fails new tasks whose kind
//! no member runs.

use std::{collections::BTreeSet, sync::Arc};

use ipfs_kit_base::{NodeId, Role};
use ipfs_kit_cluster::{
    membership::detector::MemberHealth,
    model::{MemberState, TaskId},
    state::TaskCommand,
};

use super::{
    leader_core::{Completion, Leader, MAX_WORK},
    member_view::kind_names,
    slots::Demand,
};
use crate::kinds;

/// Whether admitted workers lack a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AbsentWorkers {
    /// Every worker has a session.
    None,
    /// A worker was heard from recently: it is restarting, or connecting to a new leader.
    Returning,
    /// Some workers are offline.
    Away,
}

impl Leader {
    /// Whether a member with a session runs this kind.
    pub(super) fn runs(&self, kind: &str) -> bool {
        self.view.is_offered(kind)
    }

    /// Whether a connected worker that is not drained runs this kind.
    pub(super) fn runs_on_workers(&self, kind: &str) -> bool {
        self.view
            .offering(Role::Worker, kind)
            .any(|node| !self.draining.contains(&node))
    }

    /// The role that gets tasks of this kind: masters only while no worker runs it and none is
    /// returning.
    pub(super) fn role_for(&self, kind: &str, now: u64) -> Role {
        let on_masters = !self.runs_on_workers(kind)
            && self.view.is_offered_by(Role::Master, kind)
            && self.absent_workers(now) != AbsentWorkers::Returning;
        if on_masters {
            Role::Master
        } else {
            Role::Worker
        }
    }

    /// Whether a member may get new tasks.
    pub(super) fn is_open(&self, node: NodeId, now: u64) -> bool {
        let session = self.sessions.get(&node);
        session.is_some_and(|session| !session.is_stopping)
            && !self.draining.contains(&node)
            && self.members.health(node, now) == MemberHealth::Alive
    }

    /// Whether a member is eligible for tasks with this demand, once it has a free slot.
    pub(super) fn is_candidate(&mut self, node: NodeId, demand: &Arc<Demand>, now: u64) -> bool {
        let role = self.role_for(&demand.kind, now);
        self.index(demand, role, now).able.contains_key(&node) && self.is_open(node, now)
    }

    /// Whether a worker without a session was heard from or admitted recently.
    pub(super) fn is_returning(&self, node: NodeId, now: u64) -> bool {
        self.view.expected.contains(&node)
            && self
                .view
                .workers
                .get(&node)
                .is_some_and(|worker| worker.state == MemberState::Alive)
            && !self.stopped.contains(&node)
            && self.members.health(node, now) == MemberHealth::Alive
    }

    /// Stops expecting the workers that have not returned in time.
    pub(super) fn check_returning(&mut self, now: u64) {
        self.view.expected = self
            .view
            .expected
            .iter()
            .copied()
            .filter(|node| self.is_returning(*node, now))
            .collect();
    }

    /// Whether admitted workers lack a session.
    pub(super) fn absent_workers(&self, now: u64) -> AbsentWorkers {
        if !self.ready
            || self
                .view
                .expected
                .iter()
                .any(|node| self.is_returning(*node, now))
        {
            AbsentWorkers::Returning
        } else if self.view.absent.is_empty() {
            AbsentWorkers::None
        } else {
            AbsentWorkers::Away
        }
    }

    /// The kinds that members reported to this leader, offline members included.
    pub(super) fn known_kinds(&self) -> Vec<String> {
        let own = self.data.kinds();
        let names: BTreeSet<&str> = kind_names(&own)
            .chain(self.view.kinds.keys().map(String::as_str))
            .collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The error for a kind that no member runs, if that is certain.
    ///
    /// It is not certain while a worker has yet to report its kinds. Nor is it in a cluster without
    /// workers, whose first worker may run the kind, unless the kind looks like a misspelling.
    pub(super) fn unknown_kind_error(&self, kind: &str) -> Option<String> {
        if !self.ready || self.runs(kind) {
            return None;
        }

        let known = self.known_kinds();
        let is_certain = if self.view.workers.is_empty() {
            kinds::nearest(kind, &known).is_some()
        } else {
            self.view.unreported.is_empty()
        };
        if !is_certain || known.iter().any(|k| k == kind) {
            return None;
        }
        Some(kinds::unknown(kind, &known))
    }

    /// Fails accepted tasks that no member can run. Returns false if the leader is too busy now.
    pub(super) fn fail_tasks(&mut self, tasks: &[TaskId], error: String) -> bool {
        if self.work() >= MAX_WORK / 2 {
            return false;
        }

        let tasks = tasks.to_vec();
        for task in &tasks {
            self.pending.forget(task);
        }
        self.pending.in_flight.extend(&tasks);

        let proposal = self.propose_tasks(TaskCommand::Fail {
            tasks: tasks.clone(),
            error,
        });
        self.start(async move {
            // After an error the tasks return with the next refill.
            if let Err(e) = proposal.await {
                debug!("failed to end tasks that no member can run: {e}");
            }
            Completion::Failed(tasks)
        });
        true
    }
}
