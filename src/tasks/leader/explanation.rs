//! Explains to a user why a task runs where it does, or what keeps each member from running it.

use ipfs_kit_base::{NodeId, Role, time, units::plural};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{
        Member, Needs, TaskId, TaskRecord, TaskState,
        reports::{MemberFit, TaskExplanation},
    },
    state::StateError,
};

use super::leader_core::Leader;

/// The maximum number of members that an explanation lists.
const MAX_MEMBERS: usize = 1_000;

impl Leader {
    /// Explains why a task was assigned to its worker, or why it has none; `None` when there is no
    /// such task.
    pub(super) fn explain(&mut self, task: &TaskId) -> Result<Option<TaskExplanation>, StateError> {
        let Some(run) = self.raft.state().run_of(task)? else {
            return Ok(None);
        };
        let record = run.first();

        let mut members = Vec::new();
        let reason = match (record.state, record.worker) {
            (TaskState::Pending, _) => {
                members = self.fits(&record, &run.detail.tried)?;
                self.pending_reason(task)
                    .unwrap_or_else(|| "it is about to be assigned".into())
            }
            (TaskState::Assigned | TaskState::Running, Some(worker)) => {
                let attempt = record.attempts;
                let choice = self.choice(&record);
                let slots = record.node.and_then(|node| {
                    Some((self.leases().load(node), self.sessions.get(&node)?.capacity))
                });
                match slots.filter(|(load, slots)| load > slots) {
                    Some((load, slots)) => format!(
                        "{worker} has attempt {attempt}, which may wait for a slot ({load} tasks, \
                         {slots} at a time): {choice}"
                    ),
                    None => format!("{worker} runs attempt {attempt}: {choice}"),
                }
            }
            (state, worker) => {
                let ran = worker.map_or("no member ran it".into(), |worker| {
                    format!("{worker} ran its last attempt")
                });
                let error = record
                    .error
                    .as_ref()
                    .map(|error| format!("; {error}"))
                    .unwrap_or_default();
                let attempts = plural(record.attempts, "attempt");
                format!("it is {state} after {attempts}; {ran}{error}")
            }
        };

        let accepted = time::utc(record.accepted_ms);
        let changed = time::utc(record.changed_ms);
        let reason = format!(
            "{reason}. Accepted {accepted}; {} since {changed}",
            record.state
        );

        Ok(Some(TaskExplanation {
            state: record.state,
            reason,
            members,
            failures: run.failures(),
        }))
    }

    /// Why the member that runs the task was chosen.
    fn choice(&self, record: &TaskRecord) -> &'static str {
        match self.pending.was_held(&record.id) {
            Some(true) => "it stores the input, and had the lowest load of the members that do",
            Some(false) => {
                "no member with a free slot stored the input, and it had the lowest load"
            }
            None if record.spec.input.is_none() => {
                "it had the lowest load of the members that run this kind"
            }
            None => "an earlier leader chose it",
        }
    }

    /// The reasons for and against each member.
    fn fits(&self, record: &TaskRecord, tried: &[NodeId]) -> Result<Vec<MemberFit>, StateError> {
        let kind = &record.spec.kind;
        let now = boot_ms();
        let needs = Needs::of(&record.spec.params).unwrap_or_default();
        let runs_on_workers = self.runs_on_workers(kind);

        let note = |member: &Member| {
            let Some(session) = self.sessions.get(&member.node) else {
                return "is away: it has no session with the leader".into();
            };
            let load = self.reservations.load(member.node);
            let capacity = session.capacity;

            if session.suspends(kind) {
                return "has suspended this kind, because its last attempts failed there".into();
            }
            if !session.runs(kind) {
                return "does not run this kind".into();
            }
            if self.draining.contains(&member.node) {
                return "is drained".into();
            }
            if session.is_stopping {
                return "is stopping".into();
            }
            if !self.is_open(member.node, now) {
                return "is not responding".into();
            }
            if session.role == Role::Master && runs_on_workers {
                return "is a master, and masters run tasks only while no worker can".into();
            }

            let missing = needs.missing(&session.kinds);
            if !missing.is_empty() {
                return format!("has no {missing}");
            }
            if let Some(resource) = self.reservations.obstacle(member.node, kind, &needs) {
                return format!("has reserved its {resource} for other tasks");
            }

            let caveat = if tried.contains(&member.node) {
                ", but an attempt failed there"
            } else if self.reliability.is_unreliable(member.node, now) {
                ", but its last attempts at tasks failed"
            } else {
                ""
            };
            if load < capacity {
                format!("can take it: it has {load} of at most {capacity} tasks{caveat}")
            } else {
                format!("is full: it has {}{caveat}", plural(load, "task"))
            }
        };

        let members = self.raft.state().members()?;
        let fit = |member: &Member| MemberFit {
            peer: member.peer,
            role: member.role,
            note: note(member),
        };
        Ok(members.iter().take(MAX_MEMBERS).map(fit).collect())
    }
}
