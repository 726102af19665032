//! Follows the changes that the log makes to runs of tasks: in the leader's views, and with messages
//! to their workers and authors.

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::{
    link::session::ToWorker,
    local::boot_ms,
    model::{TaskState, spec::RETRY},
    state::tasks::{Run, TaskChange, TaskEvent},
};

use super::{
    leader_core::{Leader, MemberSession},
    slots::Demand,
};
use crate::plan::prefetch::RequeueCause;

impl Leader {
    pub(super) fn on_tasks(&mut self, TaskEvent { run, change }: &TaskEvent) {
        match *change {
            TaskChange::Accepted => self.enqueue(run, true),
            TaskChange::Assigned => self.on_assigned(run),
            TaskChange::Requeued => self.on_requeued(run),
            TaskChange::Ended { was_assigned } => self.on_ended(run, was_assigned),
        }
    }

    fn on_assigned(&mut self, run: &Run) {
        let Some((node, fence)) = run.attempt() else {
            return;
        };

        for (task, spec) in run.tasks() {
            self.pending.forget(&task);
            // The reservation was released if the proposal timed out before it was committed.
            if self.reservations.member_of(&task) != Some(node) {
                self.reservations.reserve(task, node, &Demand::of(spec));
            }
        }

        let (mut leases, now) = (self.leases(), boot_ms());
        for task in run.ids() {
            leases.grant(task, fence, node, now);
        }
        drop(leases);
        self.send_assignments(run);
    }

    /// Sends the attempts of a run to their member.
    pub(super) fn send_assignments(&mut self, run: &Run) {
        let Some((node, fence)) = run.attempt() else {
            return;
        };

        for (task, spec) in run.tasks() {
            let mut spec = Box::new(spec.clone());
            if run.status.attempts > 1 {
                spec.params.insert(RETRY.into(), String::new());
            }
            self.send(node, ToWorker::Assign { task, fence, spec });
        }
    }

    /// Tells the member of a run's last attempt to stop it.
    fn cancel_attempts(&mut self, run: &Run) {
        if let Some((node, fence)) = run.attempt() {
            for task in run.ids() {
                self.send(node, ToWorker::Cancel { task, fence });
            }
        }
    }

    fn on_requeued(&mut self, run: &Run) {
        if let Some((node, _)) = run.attempt()
            && RequeueCause::of(&run.first()) == RequeueCause::Failed
            && !self.is_stopping(node)
        {
            for _ in run.ids() {
                self.reliability.failed(node, boot_ms());
            }
        }

        for task in run.ids() {
            self.leases().end(&task);
            self.reservations.release(&task);
        }
        self.cancel_attempts(run);
        self.enqueue(run, false);
    }

    fn on_ended(&mut self, run: &Run, was_assigned: bool) {
        let state = run.status.state;
        let member = run.attempt().filter(|_| was_assigned).map(|(node, _)| node);
        // The program keeps its slot and its resources during its grace.
        let lingers_on =
            member.filter(|_| matches!(state, TaskState::Cancelled | TaskState::TimedOut));

        let heartbeats = self.heartbeats.clone();
        let mut leases = heartbeats.leases();
        for (task, spec) in run.tasks() {
            leases.end(&task);
            self.pending.ended(&task);
            self.deadlines.remove(&(run.batch.deadline_ms(spec), task));
            match lingers_on {
                Some(node) => leases.linger(task, node, boot_ms()),
                None => self.reservations.release(&task),
            }
        }
        drop(leases);

        match member {
            Some(node) if state == TaskState::Completed => self.on_completed(run, node),
            Some(_) => self.cancel_attempts(run),
            None => {}
        }
        self.send_outcomes(run);
    }

    fn on_completed(&mut self, run: &Run, node: NodeId) {
        self.reliability.succeeded(node);

        let session = self.sessions.get(&node);
        let prefetches = session.is_some_and(MemberSession::prefetches);
        if let Some((_, first)) = run.tasks().next() {
            let alike = run.tasks().filter(|(_, spec)| spec.kind == first.kind);
            self.prefetch
                .completed_together(node, &first.kind, alike.count());
        }

        let now = boot_ms();
        for (_, spec) in run.tasks() {
            self.prefetch.completed(node, &spec.kind, prefetches, now);
            if let Some(input) = spec.near() {
                self.input_holders.note(input, node);
            }
        }
    }
}
