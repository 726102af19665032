//! Explains to a user why a task is pending, and which command helps.

use ipfs_kit_base::{NodeId, Role};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{TaskId, TaskRecord, TaskState},
    state::command::TASKS_ARE_PAUSED,
};

use super::{candidates::AbsentWorkers, leader_core::Leader, round::SHORTLIST, slots::Demand};
use crate::kinds;

/// How to add a worker.
const ADD_WORKER: &str = "to add a worker, run `ipfs-kit cluster token create --role worker` on a \
    master, then `ipfs-kit daemon --join ADDR --token TOKEN` on the new machine";
/// The maximum number of members that one message lists.
const MAX_NAMED: usize = 3;

impl Leader {
    /// Why a task has not ended, or why its published spec was refused; `None` when it simply runs
    /// or is about to.
    pub(super) fn pending_reason(&mut self, task: &TaskId) -> Option<String> {
        let stored = self.raft.state().task(task).ok()?;
        if !self.ready {
            return None;
        }
        let Some(record) = stored else {
            return self.refused_specs.peek(task).cloned();
        };

        match record.state {
            state if self.is_paused && !state.is_final() => Some(TASKS_ARE_PAUSED.into()),
            TaskState::Pending => self.unassigned_reason(&record),
            TaskState::Assigned if self.pending.was_held(task) == Some(false) => {
                let input = record.spec.input?;
                let worker = record.worker?;
                Some(format!(
                    "{worker} did not hold the input when it took the task and may still be \
                     fetching it; `ipfs-kit task logs` shows whether the task has started. Find \
                     providers with `ipfs-kit routing findprovs {input}`, or provide the input \
                     with `ipfs-kit add` on a running node"
                ))
            }
            _ if self.leases().is_lingering(task, record.node?) => Some(format!(
                "its attempt on {} has been told to stop, and has not ended yet",
                record.worker?
            )),
            _ => None,
        }
    }

    fn unassigned_reason(&mut self, record: &TaskRecord) -> Option<String> {
        let kind = &record.spec.kind;
        let now = boot_ms();
        if !self.runs(kind) {
            return Some(self.no_member_runs(kind));
        }

        let demand = Demand::of(&record.spec);
        let needs = &demand.needs;
        if !self.can_run(&demand) {
            let able = self.sessions.values().filter(|session| session.runs(kind));
            let missing = able.map(|session| needs.missing(&session.kinds)).min();
            let missing = missing.unwrap_or_default();
            let remedy = if ipfs_kit_cluster::model::bundle::is_named_in(&missing) {
                "its bundle was packed for other workers; start one of those, or pack it again"
            } else {
                "if a worker has it, declare it in the setting `tasks.labels`"
            };
            return Some(format!(
                "no member that runs tasks of kind '{kind}' has {missing}; {remedy}"
            ));
        }

        if record.not_before_ms > self.raft.now_ms() {
            let reason = record.error.as_deref().unwrap_or("no reason was given");
            return Some(format!(
                "attempt {} failed ({reason}); the next one begins soon",
                record.attempts
            ));
        }

        let on_masters = !self.view.is_offered_by(Role::Worker, kind);
        if on_masters && self.absent_workers(now) == AbsentWorkers::Returning {
            return Some("a worker is about to connect to the leader".into());
        }

        let (members, role) = if on_masters {
            ("masters", Role::Master)
        } else {
            ("workers", Role::Worker)
        };
        self.update_slots(now);
        if self
            .index(&demand, role, now)
            .next_free(None)
            .is_some_and(|best| !best.is_full && self.is_open(best.node, now))
        {
            return None;
        }

        // No member can take the task; a sample of them shows why.
        let open = self.open_members(&demand, role, NodeId(0), SHORTLIST, now);
        if open.is_empty() {
            return Some(format!(
                "the {members} that run tasks of kind '{kind}' are draining, stopping or not \
                 responding; {ADD_WORKER}"
            ));
        }
        if !open
            .iter()
            .any(|node| self.reservations.load(*node) < self.sessions[node].capacity)
        {
            return Some(format!(
                "no worker has a free slot: the {members} are at capacity; {ADD_WORKER}"
            ));
        }

        let obstacles = open
            .iter()
            .map(|node| self.reservations.obstacle(*node, kind, needs));
        let resource = obstacles.collect::<Option<Vec<_>>>()?.pop()?;
        Some(format!(
            "the {members} have reserved their {resource} for other tasks"
        ))
    }

    /// The reason for a task whose kind no connected member runs.
    fn no_member_runs(&self, kind: &str) -> String {
        if self.view.is_suspended(kind) {
            return format!(
                "every member that runs tasks of kind '{kind}' has suspended it, because its \
                 handler does not start; a member resumes it within an hour, or when its settings change"
            );
        }

        let unknown = kinds::unknown(kind, &self.known_kinds());
        let workers = &self.view.workers;
        if workers.is_empty() {
            return format!("{unknown}. No worker is admitted; {ADD_WORKER}");
        }
        let away = &self.view.absent;
        if away.is_empty() {
            return unknown;
        }

        let named = away
            .iter()
            .filter_map(|node| Some(workers.get(node)?.peer.to_string()));
        let named = Vec::from_iter(named.take(MAX_NAMED)).join(", ");
        let reason = if self.known_kinds().iter().any(|k| k == kind) {
            format!("no connected worker runs tasks of kind '{kind}'")
        } else {
            unknown
        };
        format!(
            "{reason}. {} of {} workers are away ({named}); start them with `ipfs-kit daemon`",
            away.len(),
            workers.len()
        )
    }
}
