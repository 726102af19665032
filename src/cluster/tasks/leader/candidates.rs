//! Candidates for a task: workers, or masters while no worker can run it. Fails tasks whose kind no
//! member runs.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    leader_core::{Completion, Leader, MAX_WORK},
    member_view::kind_names,
    slots::Demand,
};
use crate::base::{NodeId, Role};
use crate::cluster::membership::detector::MemberHealth;
use crate::cluster::model::{MemberState, Outcome, TaskRecord};
use crate::cluster::state::{Command, Reply, Request};
use crate::cluster::tasks::kinds;

/// Whether admitted workers lack a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AbsentWorkers {
    /// Every worker has a session.
    None,
    /// A worker was heard lately: it restarts, or is connecting to a new leader.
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
        self.sessions.contains_key(&node)
            && !self.draining.contains(&node)
            && self.members.health(node, now) == MemberHealth::Alive
    }

    /// Whether a member gets such a task when it has a free slot.
    pub(super) fn is_candidate(&mut self, node: NodeId, demand: &Arc<Demand>, now: u64) -> bool {
        let role = self.role_for(&demand.kind, now);
        self.index(demand, role, now).able.contains_key(&node) && self.is_open(node, now)
    }

    /// Whether a worker without a session was heard or admitted lately.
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

    /// The error when no member runs this kind. `None` when one may: a worker that has not reported
    /// its kinds yet or, in a cluster without workers, the first to join, unless the kind looks
    /// like a misspelling.
    pub(super) fn refusal(&self, kind: &str) -> Option<String> {
        if !self.ready || self.runs(kind) {
            return None;
        }
        let known = self.known_kinds();
        let sure = match self.view.workers.is_empty() {
            true => kinds::nearest(kind, &known).is_some(),
            false => self.view.unreported.is_empty(),
        };
        (sure && !known.iter().any(|k| k == kind)).then(|| kinds::unknown(kind, &known))
    }

    /// Fails an accepted task that no member runs: this master assigns it to itself, so that the
    /// log records the reason.
    pub(super) fn refuse(&mut self, record: &TaskRecord, why: String) -> bool {
        let Some(node) = self.link.node.filter(|node| !self.draining.contains(node)) else {
            return false;
        };
        if self.work() >= MAX_WORK / 2 {
            return false;
        }
        let task = record.id;
        let attempt = record.attempts + 1;
        let raft = self.raft.clone();
        self.pending.take(task, node);
        self.start(async move {
            let one = |command| raft.propose(vec![Request::once(command)]);
            let failing = async {
                if let Some(Reply::Assigned { fence, .. }) = one(Command::Assign {
                    task,
                    node,
                    attempt,
                })
                .await?
                .first()
                {
                    let outcome = Outcome::Failure {
                        message: why,
                        retryable: false,
                    };
                    one(Command::Complete {
                        task,
                        fence: *fence,
                        node,
                        outcome,
                        holders: Vec::new(),
                    })
                    .await?;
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
