//! Proposes the assignments that the scheduler has chosen.

use ipfs_kit_cluster::{
    local::boot_ms,
    model::TaskId,
    raft::ProposeError,
    state::{Command, Reply},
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
        self.assign(chosen);
    }

    fn assign(&mut self, chosen: Vec<Choice>) {
        if chosen.is_empty() {
            return;
        }

        let tasks: Vec<TaskId> = chosen.iter().map(|choice| choice.task).collect();
        let mut commands = Vec::with_capacity(chosen.len());
        for Choice {
            task,
            node,
            attempt,
        } in chosen
        {
            commands.push(Command::Assign {
                task,
                node,
                attempt,
            });
        }

        let proposal = self.propose(commands);
        self.start(async move { Completion::Assigned(tasks, proposal.await) });
    }

    /// Handles the result of proposed assignments. Log events announce those that succeeded.
    pub(super) fn assigned(
        &mut self,
        tasks: Vec<TaskId>,
        replies: Result<Vec<Reply>, ProposeError>,
    ) {
        let replies = match replies {
            Ok(replies) => replies,
            Err(e) => {
                debug!("failed to propose assignments: {e}");
                Vec::new()
            }
        };

        let mut replies = replies.into_iter();
        for task in tasks {
            self.settle_assignment(task, replies.next());
        }
    }

    /// Queues a task again unless `reply` has assigned it.
    pub(super) fn settle_assignment(&mut self, task: TaskId, reply: Option<Reply>) {
        match reply {
            Some(Reply::Assigned { .. }) => return,
            Some(Reply::Refused { message, .. }) => {
                debug!(%task, "an assignment was refused: {message}")
            }
            _ => {}
        }

        self.pending.in_flight.remove(&task);
        if self.leases().current(&task).is_none() {
            self.reservations.release(&task);
        }
        self.enqueue(task);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, HashMap},
        time::Duration,
    };

    use ipfs_kit_base::NodeId;
    use ipfs_kit_cluster::{Fence, Via};

    use super::*;
    use crate::test_member::Node;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn attempts_whose_end_was_missed_do_not_count_as_load() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let link = master.cluster.link().unwrap();
        let submitted = master.cluster.submit(
            "noop",
            None,
            BTreeMap::new(),
            Via::Direct,
            Duration::from_secs(60),
        );
        let ended = submitted.await.unwrap().id;
        link.propose_one(Command::Cancel { task: ended }, Duration::from_secs(60))
            .await
            .unwrap();

        let mut leader = Leader::new(&master.task_server(), tokio::sync::mpsc::channel(1).0);
        let submitting = TaskId([2; 32]);
        let node = NodeId::new(1, 9);
        leader
            .reservations
            .reserve(ended, node, "noop", Default::default());
        leader
            .leases()
            .grant(ended, Fence { epoch: 1, index: 5 }, node, boot_ms());
        leader.pending.in_flight = HashMap::from([(ended, node), (submitting, node)]);

        leader.reload();

        assert_eq!(
            (leader.leases().len(), leader.reservations.load(node)),
            (0, 0)
        );
        assert_eq!(
            leader.pending.in_flight,
            HashMap::from([(submitting, node)])
        );

        drop(leader);
        master.stop().await;
    }
}
