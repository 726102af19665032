//! Assigns pending tasks: asks the workers which of them hold the input, lets the scheduler pick one, proposes the result.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    candidates::{AbsentWorkers, Candidates},
    leader_core::{Completion, Leader, MemberSession, Submission, SubmitReply},
    queue::{InputHolders, PendingTask},
    round::Round,
};
use crate::base::{Cid, NodeId, Role};
use crate::cluster::link::session::ToWorker;
use crate::cluster::local::boot_ms;
use crate::cluster::model::{Needs, ReceiptBody, TaskId, TaskSpec, spec::BULK};
use crate::cluster::raft::ProposeError;
use crate::cluster::state::{Command, Reply};
use crate::cluster::tasks::plan::{
    prefetch::MAX_WINDOW,
    scheduler::{PATIENCE_MS, TaskRequirements, WorkerView},
};

/// Timeout of a query for holders of an input, in milliseconds. Only busy machines need that long, and waiting costs
/// less than moving the input.
const HOLDERS_TIMEOUT_MS: u64 = 1_000;
/// Slots of a session's queue that holder queries leave free for other messages.
const RESERVED_SLOTS: usize = 3 * MAX_WINDOW;
/// Most assignments in one proposal.
const MAX_ASSIGN: usize = MAX_WINDOW;

/// The candidates that run this kind on a machine with what the task needs. Without needs all candidates, and also if none
/// runs the kind: then the scheduler lets one fail the task.
fn fitting<'a, 'b>(candidates: &'b [WorkerView<'a>], kind: &str, needs: &Needs) -> Cow<'b, [WorkerView<'a>]> {
    let runs = |worker: &&WorkerView<'_>| worker.kinds.iter().any(|k| k == kind);
    match needs.is_empty() || !candidates.iter().any(|worker| runs(&worker)) {
        true => Cow::Borrowed(candidates),
        false => candidates.iter().filter(runs).filter(|worker| needs.are_met_by(worker.kinds)).cloned().collect(),
    }
}

impl Leader {
    /// Proposes a spec. When a worker is free for a task without input, the same entry assigns it, which saves one
    /// round of disk writes.
    pub(super) fn submit(&mut self, task: TaskId, spec: TaskSpec, answer: Option<SubmitReply>) {
        if spec.params.contains_key(BULK) {
            self.prefetch.bulk_submitted(boot_ms());
        }
        let node = self.choose_idle_member(&task, &spec);
        let (author, audience) = (spec.author, self.audiences.get(&task).copied().unwrap_or_default());
        if let Some(node) = node {
            self.reserve(task, node, &spec);
        }
        let mut commands = vec![Command::Submit { task, spec }];
        if let Some(node) = node {
            self.pending.in_flight.insert(task, node);
            commands.push(Command::Assign { task, node, attempt: 1 });
        }
        let submission = Submission { task, author, audience, placed: node.is_some(), answer };
        let proposal = self.propose(commands);
        self.start(async move { Completion::Submitted(submission, proposal.await) });
    }

    /// A free member for a new task, if the queue is empty and the task has no input.
    fn choose_idle_member(&self, task: &TaskId, spec: &TaskSpec) -> Option<NodeId> {
        let known = self.pending.in_flight.contains_key(task) || self.pending.keys.contains_key(task);
        if !self.ready || known || spec.near().is_some() || !self.pending.queue.is_empty() {
            return None;
        }
        let (now, kind) = (boot_ms(), &spec.kind);
        let covered = self.sessions.values().any(|s| s.role == Role::Worker && s.kinds.contains(kind));
        // Absent workers only matter to masters, which are no candidates while a worker runs the kind.
        let missing = if covered { AbsentWorkers::Away } else { self.absent_workers(now) };
        let mut candidates =
            Candidates::new(&self.sessions, &self.loads(), &self.accepting(now), &self.draining, missing);
        let want = TaskRequirements { kind, holders: &BTreeSet::new(), avoid: None, waited_ms: 0, all_here: false };
        let needs = Needs::of(&spec.params).unwrap_or_default();
        let mut fit = fitting(candidates.of(kind), kind, &needs);
        self.reservations.mask(&mut fit, kind, &needs);
        Round::new(&self.reliability, &self.prefetch, now).choose(&want, 0, &fit)
    }

    /// A spec's proposal ended: a submitter by RPC gets the reply, one by gossip a receipt. If the assignment failed,
    /// the task is queued.
    pub(super) fn submitted(&mut self, submission: Submission, replies: Result<Vec<Reply>, ProposeError>) {
        let Submission { task, author, audience, placed, answer } = submission;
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
                self.receipt(audience, ReceiptBody::Accepted { task: id, log_index: index });
            }
            (None, Ok(Reply::Refused { kind, message })) => self.refuse_spec(author, task, kind, &message),
            (None, Ok(_)) => {}
            (None, Err(e)) => tracing::debug!(%task, "a spec was not proposed: {e}"),
        }
    }

    /// Queries holders and chooses workers for the queued tasks, then proposes the assignments.
    pub fn assign_pending(&mut self) {
        if !self.ready || self.pending.queue.is_empty() || self.sessions.is_empty() || !self.raft.has_majority() {
            return;
        }
        let (now, log_ms) = (boot_ms(), self.raft.now_ms());
        let missing = self.absent_workers(now);
        let mut candidates =
            Candidates::new(&self.sessions, &self.loads(), &self.accepting(now), &self.draining, missing);
        let capacity = |(node, session): (&NodeId, &MemberSession)| {
            (*node, session.down.capacity().saturating_sub(RESERVED_SLOTS))
        };
        let mut capacity: BTreeMap<NodeId, usize> = self.sessions.iter().map(capacity).collect();
        let mut ask: Vec<(NodeId, u64, Cid)> = Vec::new();
        let mut chosen: Vec<(TaskId, NodeId, u32)> = Vec::new();
        let mut round = Round::new(&self.reliability, &self.prefetch, now);
        let mut place = |task: TaskId, waiting: &PendingTask, waited_ms, candidates: &mut Vec<WorkerView<'_>>| {
            let PendingTask { kind, holders, avoid, needs, attempts, .. } = waiting;
            let all_here = missing == AbsentWorkers::None;
            let want = TaskRequirements { kind, holders, avoid: *avoid, waited_ms, all_here };
            let mut fit = fitting(candidates, kind, needs);
            self.reservations.mask(&mut fit, kind, needs);
            let Some(node) = round.choose(&want, *attempts, &fit) else {
                self.reservations.wait(&fit, needs);
                return None;
            };
            self.reservations.reserve(task, node, kind, needs.clone());
            if waiting.input.is_some() {
                self.pending.held.insert(task, holders.contains(&node));
            }
            candidates.iter_mut().filter(|worker| worker.node == node).for_each(|worker| worker.load += 1);
            Some((task, node, attempts + 1))
        };
        let mut movable = Vec::new();
        for ((_, _, task), waiting) in &mut self.pending.queue {
            if chosen.len() == MAX_ASSIGN {
                break;
            }
            if waiting.not_before_ms > log_ms || candidates.must_wait(&waiting.kind) {
                continue;
            }
            let candidates = candidates.of(&waiting.kind);
            if let (InputHolders::Unasked, Some(cid)) = (&waiting.asked, waiting.input) {
                // A returning worker may hold the input.
                if missing == AbsentWorkers::Returning {
                    continue;
                }
                let fit = fitting(candidates, &waiting.kind, &waiting.needs);
                let able = |w: &&WorkerView<'_>| w.open && w.kinds.contains(&waiting.kind);
                let asked: BTreeSet<NodeId> = fit.iter().filter(able).map(|w| w.node).collect();
                // A worker with a full queue gets the remaining queries as it answers.
                if asked.iter().any(|node| capacity.get(node).is_none_or(|capacity| *capacity == 0)) {
                    continue;
                }
                if !asked.is_empty() {
                    for (_, capacity) in capacity.iter_mut().filter(|(node, _)| asked.contains(node)) {
                        *capacity -= 1;
                    }
                    self.pending.next_query += 1;
                    let query = self.pending.next_query;
                    ask.extend(asked.iter().map(|node| (*node, query, cid)));
                    self.pending.queries.insert(query, *task);
                    waiting.holders.clear();
                    waiting.asked = InputHolders::Asked { query, until_ms: now + HOLDERS_TIMEOUT_MS, missing: asked };
                }
            }
            if let InputHolders::Asked { query, until_ms, missing } = &waiting.asked {
                if !missing.is_empty() && now < *until_ms {
                    continue;
                }
                self.pending.queries.remove(query);
                waiting.asked = InputHolders::Known;
            }
            // A task keeps waiting for a holder that completes other tasks.
            let waited_ms = now.saturating_sub(waiting.since_ms);
            let stalled_ms = waiting.holders.iter().map(|node| self.prefetch.stalled_ms(*node, now));
            match place(*task, waiting, stalled_ms.fold(waited_ms, u64::min), candidates) {
                Some(assignment) => chosen.push(assignment),
                None if !waiting.holders.is_empty() && waited_ms >= waiting.size.patience_ms() => {
                    movable.push((*task, &*waiting))
                }
                None => {}
            }
        }
        // Inputs move only to the slots that tasks with a local input have left free.
        let moved = movable
            .into_iter()
            .filter_map(|(task, waiting)| place(task, waiting, PATIENCE_MS, candidates.of(&waiting.kind)));
        chosen.extend(moved.take(MAX_ASSIGN - chosen.len()));
        self.reservations.end_round();
        for (node, query, cid) in ask {
            self.send(node, ToWorker::HoldsQuery { query, cid });
        }
        self.assign(chosen);
    }

    fn assign(&mut self, chosen: Vec<(TaskId, NodeId, u32)>) {
        if chosen.is_empty() {
            return;
        }
        let tasks: Vec<TaskId> = chosen.iter().map(|(task, ..)| *task).collect();
        let mut commands = Vec::with_capacity(chosen.len());
        for (task, node, attempt) in chosen {
            self.pending.take(task, node);
            commands.push(Command::Assign { task, node, attempt });
        }
        let proposal = self.propose(commands);
        self.start(async move { Completion::Assigned(tasks, proposal.await) });
    }

    /// A proposal of assignments ended. Log events announce those that succeeded; the other tasks are queued again.
    pub(super) fn assigned(&mut self, tasks: Vec<TaskId>, replies: Result<Vec<Reply>, ProposeError>) {
        let replies = match replies {
            Ok(replies) => replies,
            Err(e) => {
                tracing::debug!("assignments were not proposed: {e}");
                Vec::new()
            }
        };
        for (i, task) in tasks.iter().enumerate() {
            if !matches!(replies.get(i), Some(Reply::Assigned { .. })) {
                if let Some(Reply::Refused { message, .. }) = replies.get(i) {
                    tracing::debug!(%task, "an assignment is refused: {message}");
                }
                self.pending.in_flight.remove(task);
                if self.leases.current(task).is_none() {
                    self.reservations.release(task);
                }
                self.enqueue(*task);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashMap, time::Duration};

    use super::*;
    use crate::cluster::{Fence, Via, tests::Node};

    #[test]
    fn a_machine_without_the_kind_does_not_fit() {
        let kinds = [vec!["noop"], vec!["other", "#gpu"]].map(|kinds| kinds.into_iter().map(str::to_owned).collect());
        let [plain, gpu]: &[Vec<String>; 2] = &kinds;
        let view = |node, kinds| WorkerView { node: NodeId(node), kinds, capacity: 1, load: 0, open: true };
        let all = [view(1, plain), view(2, gpu)];
        let needs = Needs::of(&[("ipfs-kit.needs".to_owned(), "gpu".to_owned())].into()).unwrap();
        assert_eq!(*fitting(&all, "noop", &needs), []);
        assert_eq!(*fitting(&all, "other", &needs), all[1..]);
        assert_eq!(*fitting(&all, "unknown", &needs), all);
        assert_eq!(*fitting(&all, "noop", &Needs::default()), all);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn attempts_whose_end_was_missed_do_not_count_as_load() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let link = master.cluster.link().unwrap();
        let submitted = master.cluster.submit("noop", None, BTreeMap::new(), Via::Direct, Duration::from_secs(60));
        let ended = submitted.await.unwrap().id;
        link.propose_one(Command::Cancel { task: ended }, Duration::from_secs(60)).await.unwrap();

        let mut leader = Leader::new(&master.services().tasks, tokio::sync::mpsc::channel(1).0);
        let (submitting, node) = (TaskId([2; 32]), NodeId::new(1, 9));
        leader.leases.grant(ended, Fence { epoch: 1, index: 5 }, node, boot_ms());
        leader.pending.in_flight = HashMap::from([(ended, node), (submitting, node)]);
        leader.reload();
        assert_eq!((leader.leases.len(), leader.leases.load(node)), (0, 0));
        assert_eq!(leader.pending.in_flight, HashMap::from([(submitting, node)]));
        drop(leader);
        master.stop().await;
    }
}
