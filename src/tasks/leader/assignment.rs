//! Proposes the assignments that the scheduler has chosen.

use ipfs_kit_cluster::{
    local::boot_ms,
    model::TaskId,
    raft::ProposeError,
    state::{Reply, TaskCommand},
};

use super::{
    leader_core::{Completion, Leader},
    round::Choice,
};

impl Leader {
    /// Queries holders and chooses workers for the queued tasks, then proposes the assignments.
    pub(crate) fn assign_pending(&mut self) {
        if !self.ready
            || self.pending.queue.is_empty()
            || self.sessions.is_empty()
            || !self.raft.has_majority()
        {
            return;
        }

        let chosen = self.run_round(boot_ms());
        if chosen.is_empty() {
            return;
        }

        let command = |choice: &Choice| TaskCommand::Assign {
            tasks: choice.tasks.clone(),
            node: choice.node,
            attempt: choice.attempt,
        };
        let proposal = self.propose(chosen.iter().map(|it| command(it).into()).collect());
        self.start(async move { Completion::Assigned(chosen, proposal.await) });
    }

    /// Handles the result of proposed assignments. Log events announce those that succeeded.
    pub(super) fn assigned(
        &mut self,
        chosen: Vec<Choice>,
        replies: Result<Vec<Reply>, ProposeError>,
    ) {
        let replies = replies.inspect_err(|e| debug!("failed to propose assignments: {e}"));
        let mut replies = replies.unwrap_or_default().into_iter();

        for choice in chosen {
            let unassigned = match replies.next() {
                Some(Reply::Tasks { exceptions, .. }) => {
                    for (task, reply) in &exceptions {
                        debug!(%task, ?reply, "an assignment was refused");
                    }
                    exceptions.into_iter().map(|(task, _)| task).collect()
                }
                _ => choice.tasks,
            };
            self.release_unassigned(&unassigned);
        }
    }

    /// Queues tasks again whose proposed assignment has failed.
    pub(super) fn release_unassigned(&mut self, tasks: &[TaskId]) {
        for task in tasks {
            self.pending.in_flight.remove(task);
            if self.leases().current(task).is_none() {
                self.reservations.release(task);
            }
        }
        self.enqueue_by_id(tasks);
    }
}
