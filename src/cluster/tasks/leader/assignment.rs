//! Proposes new tasks, and the assignments that the scheduler has chosen.

use super::{
    leader_core::{Completion, Leader, Submission, SubmitReply},
    round::Choice,
    slots::Demand,
};
use crate::base::NodeId;
use crate::cluster::local::boot_ms;
use crate::cluster::model::{ReceiptBody, TaskId, TaskSpec, spec::BULK};
use crate::cluster::raft::ProposeError;
use crate::cluster::state::{Command, Reply};

impl Leader {
    /// Proposes a spec. When a worker is free for a task without input, the same entry assigns it,
    /// which saves one round of disk writes.
    pub(super) fn submit(&mut self, task: TaskId, spec: TaskSpec, answer: Option<SubmitReply>) {
        if spec.params.contains_key(BULK) {
            self.prefetch.bulk_submitted(boot_ms());
        }

        let node = self.choose_idle_member(&task, &spec);
        let author = spec.author;
        let audience = self.audiences.get(&task).copied().unwrap_or_default();
        if let Some(node) = node {
            self.reserve(task, node, &spec);
        }

        let mut commands = vec![Command::Submit { task, spec }];
        if let Some(node) = node {
            self.pending.in_flight.insert(task, node);
            commands.push(Command::Assign {
                task,
                node,
                attempt: 1,
            });
        }

        let submission = Submission {
            task,
            author,
            audience,
            placed: node.is_some(),
            answer,
        };
        let proposal = self.propose(commands);
        self.start(async move { Completion::Submitted(submission, proposal.await) });
    }

    /// A free member for a new task, if the queue is empty and the task has no input.
    fn choose_idle_member(&mut self, task: &TaskId, spec: &TaskSpec) -> Option<NodeId> {
        let known =
            self.pending.in_flight.contains_key(task) || self.pending.keys.contains_key(task);
        if !self.ready || known || spec.near().is_some() || !self.pending.queue.is_empty() {
            return None;
        }
        self.choose_at_once(Demand::of(spec), boot_ms())
    }

    /// Handles the result of a spec's proposal: a submitter by RPC gets the reply, one by gossip a
    /// receipt. If the assignment in the same entry failed, the task is queued.
    pub(super) fn submitted(
        &mut self,
        submission: Submission,
        replies: Result<Vec<Reply>, ProposeError>,
    ) {
        let Submission {
            task,
            author,
            audience,
            placed,
            answer,
        } = submission;

        let mut replies = replies.map(Vec::into_iter);
        let reply = match &mut replies {
            Ok(replies) => replies.next().ok_or(ProposeError::Timeout),
            Err(e) => Err(e.clone()),
        };
        if !matches!(reply, Ok(Reply::Task { .. })) {
            self.submitted_via.remove(&task);
            self.audiences.remove(&task);
        }
        if placed {
            self.assigned(vec![task], replies.map(Iterator::collect));
        }

        match (answer, reply) {
            // A submitter that no longer waits submits again.
            (Some(answer), reply) => drop(answer.send(reply)),
            (None, Ok(Reply::Task { id, index, .. })) => {
                self.receipt(
                    audience,
                    ReceiptBody::Accepted {
                        task: id,
                        log_index: index,
                    },
                );
            }
            (None, Ok(Reply::Refused { kind, message })) => {
                self.refuse_spec(author, task, kind, &message)
            }
            (None, Ok(_)) => {}
            (None, Err(e)) => debug!(%task, "failed to propose a spec: {e}"),
        }
    }

    /// Queries holders and chooses workers for the queued tasks, then proposes the assignments.
    pub fn assign_pending(&mut self) {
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

    /// Handles the result of proposed assignments. Log events announce those that succeeded; the
    /// other tasks are queued again.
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

        for (i, task) in tasks.iter().enumerate() {
            match replies.get(i) {
                Some(Reply::Assigned { .. }) => continue,
                Some(Reply::Refused { message, .. }) => {
                    debug!(%task, "an assignment was refused: {message}")
                }
                _ => {}
            }

            self.pending.in_flight.remove(task);
            if self.leases().current(task).is_none() {
                self.reservations.release(task);
            }
            self.enqueue(*task);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, HashMap},
        time::Duration,
    };

    use super::*;
    use crate::cluster::{Fence, Via, tests::Node};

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

        let mut leader = Leader::new(&master.services().tasks, tokio::sync::mpsc::channel(1).0);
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
