//! Proposes new tasks. Those that arrive together share a proposal, and go to few workers.

use std::mem;

use ipfs_kit_base::{NodeId, PeerId, Role};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{
        ReceiptBody, TaskId, TaskSpec,
        batch::{self, Item},
        spec::BULK,
    },
    raft::ProposeError,
    state::{Command, Reply},
};

use super::{
    leader_core::{Completion, Leader, SubmitReply},
    slots::Demand,
    turns::TaskClass,
};
use crate::topics::Audience;

/// A new task on its way into the log.
pub(super) struct Submission {
    task: TaskId,
    author: PeerId,
    audience: Audience,
    /// Whether the same entry assigns it to a worker.
    placed: bool,
    /// The submitter that waits for the reply; none for a spec from the tasks topic.
    answer: Option<SubmitReply>,
}

/// The new tasks that are not in the log yet.
#[derive(Default)]
pub(super) struct Submissions {
    /// Those that the leader proposes when it has read its messages.
    gathered: Vec<(Submission, TaskSpec)>,
    /// Those that are being proposed, less one for each proposal.
    sharing: usize,
}

impl Submissions {
    /// How many have no proposal of their own.
    pub(super) fn len(&self) -> usize {
        self.gathered.len() + self.sharing
    }
}

impl Leader {
    /// Adds a spec to the next call of [`Leader::propose_submissions`].
    pub(super) fn submit(&mut self, task: TaskId, spec: TaskSpec, answer: Option<SubmitReply>) {
        if spec.params.contains_key(BULK) {
            self.prefetch.bulk_submitted(boot_ms());
        }

        let submission = Submission {
            task,
            author: spec.author,
            audience: self.audiences.get(&task).copied().unwrap_or_default(),
            placed: false,
            answer,
        };
        self.submissions.gathered.push((submission, spec));
    }

    /// Proposes the gathered specs. When a worker is free for a task without input, the same entry
    /// assigns it, which saves one round of disk writes.
    pub(super) fn propose_submissions(&mut self) {
        let gathered = mem::take(&mut self.submissions.gathered);
        let load = self.reservations.len() + gathered.len();
        let mut previous = None;

        for group in batch::divide(gathered, |(_, spec)| spec.max_bytes()) {
            let mut submissions = Vec::with_capacity(group.len());
            let mut commands = Vec::with_capacity(2 * group.len());
            for (mut submission, spec) in group {
                let task = submission.task;
                previous = self.place_at_once(task, &spec, previous, load);
                submission.placed = previous.is_some();
                submissions.push(submission);

                commands.push(Command::Submit { task, spec });
                commands.extend(previous.map(|(_, node)| Command::Assign {
                    task,
                    node,
                    attempt: 1,
                }));
            }

            self.submissions.sharing += submissions.len() - 1;
            let proposal = self.propose(commands);
            self.start(async move { Completion::Submitted(submissions, proposal.await) });
        }
    }

    /// Reserves a member for a new task, if the queue is empty and the task has no input.
    ///
    /// The member of the `previous` task gets the next of its class too, until it has its share of
    /// all members' `load`. So each has as many as by turns, but a busy cluster wakes few members
    /// for a batch.
    fn place_at_once(
        &mut self,
        task: TaskId,
        spec: &TaskSpec,
        previous: Option<(TaskClass, NodeId)>,
        load: usize,
    ) -> Option<(TaskClass, NodeId)> {
        let is_known =
            self.pending.in_flight.contains_key(&task) || self.pending.keys.contains_key(&task);
        if !self.ready || is_known || spec.near().is_some() || !self.pending.queue.is_empty() {
            return None;
        }

        let demand = Demand::of(spec);
        let class = demand.class;
        let node = match previous {
            Some((of, node)) if of == class && self.lacks_share(node, &demand, load) => node,
            _ => self.choose_at_once(demand, boot_ms())?,
        };
        self.reserve(task, node, spec);
        self.pending.in_flight.insert(task, node);
        Some((class, node))
    }

    /// Whether a worker can take another task without exceeding its share of `load`.
    fn lacks_share(&mut self, node: NodeId, demand: &Demand, load: usize) -> bool {
        let session = self.sessions.get(&node);
        let Some(worker) = session.filter(|session| session.role == Role::Worker) else {
            return false;
        };

        let share = load as u64 * u64::from(worker.capacity) / self.worker_slots.max(1);
        let now = boot_ms();
        u64::from(self.reservations.load(node)) < share
            && !self.reliability.is_unreliable(node, now)
            && self.rank(node, demand, now).is_some()
    }

    /// Handles the result of a proposal of specs. A task whose assignment in the same entry failed
    /// is queued.
    pub(super) fn submitted(
        &mut self,
        submissions: Vec<Submission>,
        replies: Result<Vec<Reply>, ProposeError>,
    ) {
        self.submissions.sharing -= submissions.len() - 1;

        let mut replies = replies.map(Vec::into_iter);
        let mut next_reply = || match &mut replies {
            Ok(replies) => replies.next().ok_or(ProposeError::Timeout),
            Err(e) => Err(e.clone()),
        };
        for submission in submissions {
            let task = submission.task;
            let reply = next_reply();
            if !matches!(reply, Ok(Reply::Task { .. })) {
                self.submitted_via.remove(&task);
                self.audiences.remove(&task);
            }
            if submission.placed {
                self.settle_assignment(task, next_reply().ok());
            }
            self.answer(submission, reply);
        }
    }

    /// A submitter by RPC gets the reply, one by gossip a receipt.
    fn answer(&mut self, submission: Submission, reply: Result<Reply, ProposeError>) {
        let Submission {
            task,
            author,
            audience,
            answer,
            ..
        } = submission;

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
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::{mpsc, oneshot};

    use ipfs_kit_cluster::{
        model::MemberInfo,
        state::{FEATURE_LEVEL, Request},
    };

    use test_support::poll;

    use super::*;
    use crate::test_member::Node;
    use crate::{
        leader::{LeaderMsg, NewSession},
        plan::prefetch::MAX_WINDOW,
        submit,
    };

    /// A second leader on the state of `master`, with four workers of two slots that only it knows.
    async fn leader_beside(master: &Node) -> (Leader, Vec<NodeId>) {
        master.cluster.init().await.unwrap();
        let mut leader = Leader::new(&master.task_server(), mpsc::channel(1).0);
        let mut nodes = Vec::new();

        for id in 0..4 {
            let peer = PeerId::random();
            let role = Role::Worker;
            let admit = Command::Admit {
                member: MemberInfo {
                    peer,
                    storage_id: [1; 16],
                    role,
                    addrs: Vec::new(),
                },
                token_id: [0; 16],
            };
            let replies = leader.propose(vec![admit]).await.unwrap();
            let Reply::Admitted { node, .. } = replies[0] else {
                panic!("{replies:?}");
            };

            let session = NewSession {
                id,
                node,
                peer,
                role,
                kinds: vec!["short".into()],
                capacity: 2,
                running: Vec::new(),
                down: mpsc::channel(1).0,
            };
            leader.handle_message(LeaderMsg::Session(Box::new(session)));
            nodes.push(node);
        }

        leader.ready = true;
        leader.reload();
        (leader, nodes)
    }

    fn short_task(leader: &Leader) -> TaskSpec {
        let lifetime = Duration::from_secs(600);
        submit::spec(&leader.link, 0, "short", None, [].into(), lifetime)
    }

    /// Submits tasks together. Returns the lengths of the runs that one worker got.
    fn runs_of(leader: &mut Leader, count: usize) -> Vec<usize> {
        let specs = Vec::from_iter((0..count).map(|_| short_task(leader)));
        for spec in &specs {
            leader.submit(spec.id(), spec.clone(), None);
        }
        leader.propose_submissions();

        let tasks = specs.iter().map(TaskSpec::id);
        let nodes = Vec::from_iter(
            tasks
                .clone()
                .filter_map(|task| leader.reservations.member_of(&task)),
        );
        tasks.for_each(|task| leader.reservations.release(&task));
        nodes.chunk_by(|a, b| a == b).map(<[_]>::len).collect()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_worker_gets_its_share_of_a_batch_in_one_run_and_no_more() {
        let master = Node::start().await;
        let (mut leader, nodes) = leader_beside(&master).await;

        // Tasks that may be long fill only the slots.
        assert_eq!(runs_of(&mut leader, 4), [1; 4]);
        assert_eq!(runs_of(&mut leader, 40), [2; 4]);

        for node in nodes.repeat(MAX_WINDOW) {
            leader.prefetch.completed(node, "short", true, boot_ms());
        }
        assert_eq!(runs_of(&mut leader, 4), [1; 4]);
        assert_eq!(runs_of(&mut leader, 40), [10; 4]);

        drop(leader);
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_task_of_a_proposal_gets_its_own_reply() {
        let master = Node::start().await;
        let (mut leader, _) = leader_beside(&master).await;

        let mut specs = Vec::from_iter((0..12).map(|_| short_task(&leader)));
        specs[1].not_after_ms = 1;
        specs[5] = specs[2].clone();
        let mut answers = Vec::new();
        for spec in &specs {
            let (answer, reply) = oneshot::channel();
            leader.submit(spec.id(), spec.clone(), Some(answer));
            answers.push(reply);
        }

        leader.propose_submissions();
        assert_eq!(leader.work(), specs.len());
        let proposed = leader.next_completion().await;
        leader.handle_completion(proposed);
        assert_eq!(leader.work(), 0);

        for (at, (spec, answer)) in specs.iter().zip(answers).enumerate() {
            match answer.await.unwrap().unwrap() {
                Reply::Task { id, duplicate, .. } => {
                    assert_eq!((id, duplicate), (spec.id(), at == 5));
                }
                refusal => assert_eq!(at, 1, "{refusal:?}"),
            }
        }
        assert_eq!(leader.reservations.member_of(&specs[1].id()), None);

        drop(leader);
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_the_proposer_logs_the_command_of_a_batch() {
        let master = Node::start().await;
        let (leader, _) = leader_beside(&master).await;
        let state = leader.raft.state();
        poll("the feature level", async || {
            (state.level().unwrap() == FEATURE_LEVEL).then_some(())
        })
        .await;

        let specs = [(); 3].map(|()| short_task(&leader));
        let requests = specs.map(|spec| {
            let task = spec.id();
            Request::once(Command::Submit { task, spec })
        });
        let (packed, _) = state.pack(requests.into()).unwrap();

        let replies = leader.raft.propose(packed).await.unwrap();
        assert!(matches!(replies[..], [Reply::Refused { .. }]));
        assert_eq!(state.meta().unwrap().tasks, 0);

        drop(leader);
        master.stop().await;
    }
}
