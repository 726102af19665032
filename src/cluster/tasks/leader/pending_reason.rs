//! Explains to a user why a task is pending, and which command helps.

use super::{candidates::AbsentWorkers, leader_core::Leader, round::SHORTLIST, slots::Demand};
use crate::base::{NodeId, Role};
use crate::cluster::local::boot_ms;
use crate::cluster::model::{TaskId, TaskRecord, TaskState};
use crate::cluster::tasks::kinds;

/// How to add a worker.
const ADD_WORKER: &str = "to let a worker in: 'ipfs-kit cluster token create --role worker' on a master, \
                      then 'ipfs-kit daemon --join ADDR --token TOKEN' on the new machine";
/// Most members named in one message.
const MAX_NAMED: usize = 3;

impl Leader {
    /// Why a task has not ended, or why its published spec was refused; `None` when it simply runs
    /// or is about to.
    pub(super) fn pending_reason(&mut self, task: &TaskId) -> Option<String> {
        let Some(record) = self.raft.state().task(task).ok().filter(|_| self.ready)? else {
            return self.refused_specs.peek(task).cloned();
        };
        match record.state {
            TaskState::Pending => self.unassigned_reason(&record),
            TaskState::Assigned if self.pending.was_held(task) == Some(false) => {
                let input = record.spec.input?;
                let worker = record.worker?;
                Some(format!(
                    "{worker} did not hold the input when it took the task, so it fetches it first, unless \
                     'ipfs-kit task logs' shows that it runs; 'ipfs-kit routing findprovs {input}' shows who has it, 'ipfs-kit add' on a node that runs provides it"
                ))
            }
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
            let remedy = match crate::cluster::model::bundle::is_named_in(&missing) {
                true => {
                    "its bundle was packed for other workers; start one of those, or pack it again"
                }
                false => "a worker that has names it in the setting tasks.labels",
            };
            return Some(format!(
                "no member that runs tasks of kind '{kind}' has {missing}; {remedy}"
            ));
        }
        if record.not_before_ms > self.raft.now_ms() {
            let why = record.error.as_deref().unwrap_or("no reason was given");
            return Some(format!(
                "attempt {} failed ({why}); the next one begins soon",
                record.attempts
            ));
        }

        let on_masters = !self.view.is_offered_by(Role::Worker, kind);
        if on_masters && self.absent_workers(now) == AbsentWorkers::Returning {
            return Some("a worker is about to connect to the leader".into());
        }
        let (who, role) = if on_masters {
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

        // No member can take it, and a few of them show why.
        let open = self.open_members(&demand, role, NodeId(0), SHORTLIST, now);
        if open.is_empty() {
            return Some(format!(
                "the {who} that run tasks of kind '{kind}' are draining or silent; {ADD_WORKER}"
            ));
        }
        if !open
            .iter()
            .any(|node| self.reservations.load(*node) < self.sessions[node].capacity)
        {
            return Some(format!(
                "no worker has a free slot: the {who} run as many tasks as they can; {ADD_WORKER}"
            ));
        }
        let taken = open
            .iter()
            .map(|node| self.reservations.obstacle(*node, kind, needs));
        let what = taken.collect::<Option<Vec<_>>>()?.pop()?;
        Some(format!(
            "the {who} have reserved their {what} for other tasks"
        ))
    }

    fn no_member_runs(&self, kind: &str) -> String {
        if self.view.is_suspended(kind) {
            return format!(
                "every member that runs tasks of kind '{kind}' has suspended it, because its last attempts failed there; it \
                 tries again within an hour, or when its settings change"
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
        let may = if self.known_kinds().iter().any(|k| k == kind) {
            format!("no worker that is here runs tasks of kind '{kind}'")
        } else {
            unknown
        };
        let gone = away.len();
        let all = workers.len();
        format!(
            "{may}. {gone} of {all} workers are away ({named}); start them with 'ipfs-kit daemon'"
        )
    }
}
