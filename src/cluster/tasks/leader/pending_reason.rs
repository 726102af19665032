//! Explains to a user why a task is pending, and which command helps.

use super::{
    candidates::AbsentWorkers,
    leader_core::{Leader, MemberSession},
};
use crate::base::{NodeId, Role};
use crate::cluster::local::boot_ms;
use crate::cluster::model::{Needs, TaskId, TaskRecord, TaskState};
use crate::cluster::tasks::kinds;

/// How to add a worker.
const ADD_WORKER: &str = "to let a worker in: 'ipfs-kit cluster token create --role worker' on a master, \
                      then 'ipfs-kit daemon --join ADDR --token TOKEN' on the new machine";
/// Most members named in one message.
const MAX_NAMED: usize = 3;

impl Leader {
    /// Why a task has not ended, or why its published spec was refused; `None` when it simply runs or is about to.
    pub(super) fn pending_reason(&self, task: &TaskId) -> Option<String> {
        let Some(record) = self.raft.state().task(task).ok().filter(|_| self.ready)? else {
            return self.refused_specs.peek(task).cloned();
        };
        match record.state {
            TaskState::Pending => self.unassigned_reason(&record),
            TaskState::Assigned if self.pending.was_held(task) == Some(false) => {
                let (input, worker) = (record.spec.input?, record.worker?);
                Some(format!(
                    "{worker} did not hold the input when it took the task, so it fetches it first, unless \
                     'ipfs-kit task logs' shows that it runs; 'ipfs-kit routing findprovs {input}' shows who has it, 'ipfs-kit add' on a node that runs provides it"
                ))
            }
            _ => None,
        }
    }

    fn unassigned_reason(&self, record: &TaskRecord) -> Option<String> {
        let (kind, now) = (&record.spec.kind, boot_ms());
        let able = |role: Role| -> Vec<_> {
            let runs = |s: &MemberSession| s.role == role && s.runs(kind);
            self.sessions.iter().filter(|(_, session)| runs(session)).collect()
        };
        let (workers, masters) = (able(Role::Worker), able(Role::Master));
        if workers.is_empty() && masters.is_empty() {
            return Some(self.no_member_runs(kind));
        }
        let needs = Needs::of(&record.spec.params).unwrap_or_default();
        let fits = |(_, session): &(&NodeId, &MemberSession)| needs.are_met_by(&session.kinds);
        if !workers.iter().chain(&masters).any(fits) {
            let missing = workers.iter().chain(&masters).map(|(_, session)| needs.missing(&session.kinds)).min();
            let missing = missing.unwrap_or_default();
            let remedy = match crate::cluster::model::bundle::is_named_in(&missing) {
                true => "its bundle was packed for other workers; start one of those, or pack it again",
                false => "a worker that has names it in the setting tasks.labels",
            };
            return Some(format!("no member that runs tasks of kind '{kind}' has {missing}; {remedy}"));
        }
        if record.not_before_ms > self.raft.now_ms() {
            let why = record.error.as_deref().unwrap_or("no reason was given");
            return Some(format!("attempt {} failed ({why}); the next one begins soon", record.attempts));
        }
        if workers.is_empty() && self.absent_workers(now) == AbsentWorkers::Returning {
            return Some("a worker is about to connect to the leader".into());
        }
        let (who, members) = if workers.is_empty() { ("masters", masters) } else { ("workers", workers) };
        let (open, loads) = (self.accepting(now), self.loads());
        let open: Vec<_> = members.iter().filter(|member| fits(member) && open.contains(member.0)).collect();
        if open.is_empty() {
            return Some(format!("the {who} that run tasks of kind '{kind}' are draining or silent; {ADD_WORKER}"));
        }
        if !open.iter().any(|(node, session)| loads.get(*node).is_none_or(|load| *load < session.capacity)) {
            return Some(format!("no worker has a free slot: the {who} run as many tasks as they can; {ADD_WORKER}"));
        }
        let taken = open.iter().map(|(node, _)| self.reservations.obstacle(**node, kind, &needs));
        let what = taken.collect::<Option<Vec<_>>>()?.pop()?;
        Some(format!("the {who} have reserved their {what} for other tasks"))
    }

    fn no_member_runs(&self, kind: &str) -> String {
        if self.sessions.values().any(|session| session.suspends(kind)) {
            return format!(
                "every member that runs tasks of kind '{kind}' has suspended it, because its last attempts failed there; it \
                 tries again within an hour, or when its settings change"
            );
        }
        let unknown = kinds::unknown(kind, &self.known_kinds());
        let workers = self.workers();
        if workers.is_empty() {
            return format!("{unknown}. No worker is admitted; {ADD_WORKER}");
        }
        let away: Vec<String> =
            workers.iter().filter(|m| !self.sessions.contains_key(&m.node)).map(|m| m.peer.to_string()).collect();
        if away.is_empty() {
            return unknown;
        }
        let named = away.iter().take(MAX_NAMED).cloned().collect::<Vec<_>>().join(", ");
        let may = if self.known_kinds().iter().any(|k| k == kind) {
            format!("no worker that is here runs tasks of kind '{kind}'")
        } else {
            unknown
        };
        let (gone, all) = (away.len(), workers.len());
        format!("{may}. {gone} of {all} workers are away ({named}); start them with 'ipfs-kit daemon'")
    }
}
