//! Accepts a batch of tasks. The same log entry assigns those for which a worker is free.

use std::collections::{HashMap, HashSet};

use tokio::sync::oneshot;

use ipfs_kit_base::{HasKind, Kind, NodeId, PeerId};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{Certificate, TaskId, TaskSpec, spec::BULK},
    raft::ProposeError,
    settings,
    state::{
        Reply, StateError, TaskCommand,
        tasks::{Audience, EncodedSpecs, Positions, Run, over_quota},
    },
};

use super::{
    leader_core::{Completion, Leader, MAX_WORK},
    queue::are_alike,
    slots::Demand,
};

/// One to 64 valid specs of one author, each with its id.
#[derive(Debug)]
pub struct Submission {
    pub specs: Vec<(TaskId, TaskSpec)>,
    pub source: Source,
}

/// How a submission has come, and so how it is answered.
#[derive(Debug)]
pub enum Source {
    /// Over pubsub, with its author's certificate. It gets receipts and refusals.
    Published(Audience, Box<Certificate>),
    /// By a call, which waits for the verdicts. A master that does not lead drops the sender.
    Called(oneshot::Sender<Result<Verdicts, ProposeError>>),
}

/// What has become of the tasks of a submission.
#[derive(Debug, Default)]
pub struct Verdicts {
    /// The log index that has accepted the new ones.
    index: u64,
    /// A [`Reply::Task`] for each known task, and the refusals.
    exceptions: HashMap<TaskId, Reply>,
}

/// A task's submission in the log.
#[derive(Clone, Copy, Debug)]
pub struct Acceptance {
    pub index: u64,
    /// False if the same spec had been submitted before.
    pub is_new: bool,
}

impl Verdicts {
    /// A task's acceptance, or the kind and the message of its refusal.
    pub fn of(&self, task: &TaskId) -> Result<Acceptance, (Kind, &str)> {
        match self.exceptions.get(task) {
            Some(Reply::Refused { kind, message }) => Err((*kind, message)),
            Some(&Reply::Task {
                index, duplicate, ..
            }) => Ok(Acceptance {
                index,
                is_new: !duplicate,
            }),
            _ => Ok(Acceptance {
                index: self.index,
                is_new: true,
            }),
        }
    }
}

/// A submission that waits for its answer.
pub(super) struct Proposed {
    author: PeerId,
    source: Source,
    tasks: Vec<TaskId>,
    verdicts: Verdicts,
    /// The tasks that are in the proposal, and those of them that it assigns.
    new: Vec<TaskId>,
    placed: Vec<TaskId>,
}

impl Leader {
    /// Proposes the new tasks of a submission. Known and refused ones do not reach the log.
    pub(super) fn submit(&mut self, Submission { specs, source }: Submission) {
        let Some(author) = specs.first().map(|(_, spec)| spec.author) else {
            return;
        };
        let mut proposed = Proposed {
            author,
            source,
            tasks: specs.iter().map(|(task, _)| *task).collect(),
            verdicts: Verdicts::default(),
            new: Vec::new(),
            placed: Vec::new(),
        };

        let (specs, quota) = match self.admit(specs, &mut proposed) {
            Ok(admitted) => admitted,
            Err(e) => {
                error!("failed to read the tasks of a submission: {e}");
                let refusal = |task: &TaskId| (*task, Reply::refused(e.kind(), e.to_string()));
                proposed.verdicts.exceptions = proposed.tasks.iter().map(refusal).collect();
                return self.answer(proposed);
            }
        };
        if specs.is_empty() {
            return self.answer(proposed);
        }

        let assigned = self.place_at_once(&specs);
        proposed.new = specs.iter().map(|(task, _)| *task).collect();
        let placed = assigned.iter().flat_map(|(positions, _)| positions.iter());
        proposed.placed = placed.map(|at| specs[at].0).collect();

        let proposal = self.propose_tasks(TaskCommand::Accept {
            specs: EncodedSpecs::new(specs.iter().map(|(_, spec)| spec)),
            audience: match proposed.source {
                Source::Published(audience, _) => audience,
                Source::Called(_) => Audience::Nobody,
            },
            quota,
            assigned,
        });
        self.start(async move { Completion::Submitted(Box::new(proposed), proposal.await) });
    }

    /// Returns the specs that the log has to decide on, and their author's quota. The others get
    /// their verdicts.
    fn admit(
        &mut self,
        mut specs: Vec<(TaskId, TaskSpec)>,
        proposed: &mut Proposed,
    ) -> Result<(Vec<(TaskId, TaskSpec)>, u64), StateError> {
        if self.is_paused {
            self.check_pause();
        }
        let exceptions = &mut proposed.verdicts.exceptions;
        for run in self.known_runs(&proposed.tasks)? {
            let known = |id| Reply::Task {
                id,
                index: run.batch.id.index(),
                duplicate: true,
            };
            exceptions.extend(run.ids().map(|task| (task, known(task))));
        }

        let quota = match self.quota {
            Some(quota) => quota,
            None => *self
                .quota
                .insert(settings::tasks_per_author(self.raft.state())?),
        };
        let common_refusal = self.refusal_of_all(&proposed.author, &proposed.source, quota)?;

        let now_ms = self.link.log_ms();
        let mut seen = HashSet::with_capacity(specs.len());
        specs.retain(|(task, spec)| {
            if exceptions.contains_key(task) || !seen.insert(*task) {
                return false;
            }

            let refusal = match &proposed.source {
                Source::Published(_, from) => super::published::refusal(from, spec, now_ms),
                Source::Called(_) => self
                    .unknown_kind_error(&spec.kind)
                    .map(|reason| Reply::refused(Kind::Invalid, reason)),
            };
            match refusal.or_else(|| common_refusal.clone()) {
                Some(refusal) => {
                    exceptions.insert(*task, refusal);
                    false
                }
                None => true,
            }
        });

        for (_, spec) in &specs {
            if spec.params.contains_key(BULK) {
                self.prefetch.bulk_submitted(boot_ms());
            }
        }
        Ok((specs, quota))
    }

    /// The runs of those of `tasks` that are in the log.
    pub(super) fn known_runs(&self, tasks: &[TaskId]) -> Result<Vec<Run>, StateError> {
        let state = self.raft.state();
        if !self.is_paused {
            return state.runs_of(tasks.iter().copied());
        }
        let each = tasks.iter().map(|task| state.run_of(task));
        each.filter_map(Result::transpose).collect()
    }

    /// Why no new task of an author is accepted now, if that is so.
    fn refusal_of_all(
        &self,
        author: &PeerId,
        source: &Source,
        quota: u64,
    ) -> Result<Option<Reply>, StateError> {
        let live = self.raft.state().live_tasks_of(author)?;
        Ok(Some(match source {
            Source::Published(_, certificate) if self.is_removed(certificate)? => {
                Reply::refused(Kind::Denied, "its author was removed from the cluster")
            }
            _ if self.is_paused => Reply::tasks_are_paused(),
            _ if self.work() >= MAX_WORK => {
                Reply::refused(Kind::Busy, "the leader has too many proposals in progress")
            }
            _ if live >= quota => Reply::refused(Kind::Busy, over_quota(author, live, quota)),
            _ => return Ok(None),
        }))
    }

    /// Reserves members for new tasks without an input, while no other task waits. That saves a log
    /// entry, and so a round of disk writes.
    fn place_at_once(&mut self, specs: &[(TaskId, TaskSpec)]) -> Vec<(Positions, NodeId)> {
        let mut assigned = Vec::new();
        // A repeated spec may be on its way into the log already.
        let is_in_flight = |(task, _): &(TaskId, _)| self.pending.in_flight.contains(task);
        if !self.ready || !self.pending.queue.is_empty() || specs.iter().any(is_in_flight) {
            return assigned;
        }

        let now = boot_ms();
        let tasks = Vec::from_iter(specs.iter().map(|(task, _)| *task));
        let load = self.reservations.len() + tasks.len();
        let mut end = 0;
        for run in specs.chunk_by(|(_, a), (_, b)| are_alike(a, b)) {
            let mut next = end;
            end += run.len();
            let (_, first) = &run[0];
            if first.near().is_some() {
                continue;
            }

            let demand = Demand::of(first);
            while next < end
                && let Some((node, count)) = self.place_new(&demand, &tasks[next..end], load, now)
            {
                self.pending.in_flight.extend(&tasks[next..next + count]);
                assigned.push((Positions::from_iter(next..next + count), node));
                next += count;
            }
        }
        assigned
    }

    /// Handles the result of a proposed batch. A task whose assignment in the same entry has failed
    /// is queued.
    pub(super) fn submitted(&mut self, mut proposed: Proposed, reply: Result<Reply, ProposeError>) {
        let exceptions = &mut proposed.verdicts.exceptions;
        match reply {
            Ok(Reply::Tasks {
                index,
                exceptions: logged,
            }) => {
                proposed.verdicts.index = index;
                exceptions.extend(logged);
            }
            Ok(refusal) => {
                exceptions.extend(proposed.new.iter().map(|task| (*task, refusal.clone())));
            }
            Err(e) => {
                debug!("failed to propose tasks: {e}");
                self.release_unassigned(&proposed.placed);
                if let Source::Called(answer) = proposed.source {
                    let _ = answer.send(Err(e));
                }
                return;
            }
        }

        proposed.placed.retain(|task| exceptions.contains_key(task));
        self.release_unassigned(&proposed.placed);
        self.answer(proposed);
    }

    fn answer(&mut self, proposed: Proposed) {
        let Proposed {
            author,
            source,
            tasks,
            verdicts,
            ..
        } = proposed;
        match source {
            // A caller that no longer waits submits again.
            Source::Called(answer) => drop(answer.send(Ok(verdicts))),
            Source::Published(audience, _) => {
                self.answer_published(author, audience, &tasks, &verdicts);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::mpsc;

    use ipfs_kit_base::Role;
    use ipfs_kit_cluster::{model::MemberInfo, state::Command};

    use super::*;
    use crate::test_member::Node;
    use crate::{
        leader::{LeaderMsg, NewSession},
        plan::prefetch::MAX_WINDOW,
        submit::{self, NewTask},
    };

    /// A second leader on the state of `master`, with four workers of two slots that only it knows.
    async fn leader_beside(master: &Node) -> (Leader, Vec<NodeId>) {
        let mut leader = master.second_leader().await;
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

    fn short_tasks(leader: &Leader, count: usize) -> Vec<TaskSpec> {
        let tasks = vec![NewTask::of_kind("short"); count];
        submit::specs(&leader.link, tasks, Duration::from_secs(600))
    }

    fn call(
        leader: &mut Leader,
        specs: &[TaskSpec],
    ) -> oneshot::Receiver<Result<Verdicts, ProposeError>> {
        let (answer, verdicts) = oneshot::channel();
        leader.submit(Submission {
            specs: specs.iter().map(|it| (it.id(), it.clone())).collect(),
            source: Source::Called(answer),
        });
        verdicts
    }

    /// Submits tasks together. Returns the lengths of the runs that one worker got.
    fn runs_of(leader: &mut Leader, count: usize) -> Vec<usize> {
        let specs = short_tasks(leader, count);
        drop(call(leader, &specs));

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

        // Tasks that end at one stroke wake fewer workers.
        for node in nodes {
            leader.prefetch.completed_together(node, "short", 10);
        }
        assert_eq!(runs_of(&mut leader, 40), [20; 2]);

        drop(leader);
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_task_of_a_batch_gets_its_own_verdict() {
        let master = Node::start().await;
        let (mut leader, _) = leader_beside(&master).await;
        let mut specs = short_tasks(&leader, 12);
        specs[1].not_after_ms = 1;
        specs[5] = specs[2].clone();

        for known in [0, 6] {
            let verdicts = call(&mut leader, &specs[..known + 6]);
            let proposed = leader.next_completion().await;
            leader.handle_completion(proposed);

            let verdicts = verdicts.await.unwrap().unwrap();
            for (at, spec) in specs[..known + 6].iter().enumerate() {
                match verdicts.of(&spec.id()) {
                    Ok(accepted) => assert_eq!(accepted.is_new, at >= known),
                    Err((kind, _)) => assert_eq!((at, kind), (1, Kind::Timeout)),
                }
            }
            assert_eq!(leader.reservations.member_of(&specs[1].id()), None);
        }
        assert_eq!(leader.raft.state().meta().unwrap().tasks, 10);

        drop(leader);
        master.stop().await;
    }
}
