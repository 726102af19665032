//! One round of the scheduler: merges the lanes in the order of their turns, and chooses among a
//! few members for each task.

use std::{
    collections::{BTreeSet, HashMap},
    mem,
    sync::Arc,
};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::model::TaskId;

use super::{
    candidates::AbsentWorkers,
    lanes::{Lane, Target},
    leader_core::Leader,
    queue::QueueKey,
    slots::Demand,
};
use crate::plan::{
    prefetch::MAX_WINDOW,
    scheduler::{PATIENCE_MS, Placement, TaskRequirements, WorkerView},
};

/// A round ends when it has assigned this many tasks, which share a proposal.
const MAX_ASSIGN: usize = MAX_WINDOW;
/// The maximum number of members that are compared for a task besides its holders, and that are
/// earmarked for one class of large tasks.
pub(super) const SHORTLIST: usize = 8;

/// An assignment that the scheduler has chosen.
pub(super) struct Choice {
    pub tasks: Vec<TaskId>,
    pub node: NodeId,
    /// The number of the attempt, from 1.
    pub attempt: u32,
}

#[derive(Default)]
struct Round {
    now: u64,
    /// The demands of earlier tasks that wait for any member.
    unmet: HashMap<Lane, Arc<Demand>>,
    chosen: Vec<Choice>,
    /// The number of tasks in `chosen`.
    assigned: usize,
}

/// A task's request for a slot.
struct SlotRequest {
    demand: Arc<Demand>,
    target: Target,
    /// The task's position in the queue; `None` is behind all tasks.
    position: Option<QueueKey>,
    holders: BTreeSet<NodeId>,
    avoid: Option<NodeId>,
    attempts: u32,
    waited_ms: u64,
}

impl Leader {
    /// Chooses members for queued tasks, and removes those tasks from the queue.
    pub(super) fn run_round(&mut self, now: u64) -> Vec<Choice> {
        self.update_slots(now);
        self.leave_closed_holders(now);
        for key in self.pending.lanes.due(now) {
            if let Some(wait) = self.review(key, now) {
                self.pending.set_wait(key, wait);
            }
        }

        let mut round = Round {
            now,
            ..Round::default()
        };
        let holders = mem::take(&mut self.pending.lanes.woken)
            .into_iter()
            .map(Target::Holder);
        self.serve_lanes(&mut round, holders.chain([Target::Any]));
        // Inputs move only to the slots that tasks with a local input have left free.
        self.serve_lanes(&mut round, [Target::Spare]);

        for node in self.reservations.end_round() {
            self.rank_again(node, now);
        }
        round.chosen
    }

    /// Reserves a member for the first of some new tasks without an input, while the queue is
    /// empty. Returns it with the number of tasks that it takes. `load` counts all assigned and new
    /// tasks.
    pub(super) fn place_new(
        &mut self,
        demand: &Arc<Demand>,
        tasks: &[TaskId],
        load: usize,
        now: u64,
    ) -> Option<(NodeId, usize)> {
        self.update_slots(now);

        let task = SlotRequest {
            demand: demand.clone(),
            target: Target::Any,
            position: None,
            holders: BTreeSet::new(),
            avoid: None,
            attempts: 0,
            waited_ms: 0,
        };
        let round = Round {
            now,
            ..Round::default()
        };
        let node = self.choose(&round, &task)?;
        Some((node, self.fill(&round, &task, node, tasks, load)))
    }

    /// Reserves a chosen member for the first of `tasks`, and for further ones until it has its
    /// share of `load`. Returns their number. Each member gets as many as by turns, but a batch wakes
    /// few of them.
    fn fill(
        &mut self,
        round: &Round,
        task: &SlotRequest,
        node: NodeId,
        tasks: &[TaskId],
        load: usize,
    ) -> usize {
        let demand = &task.demand;
        let limit = match tasks {
            [_] => 0,
            _ => self.share_of(round, task, node, load),
        };

        let mut count = 0;
        for id in tasks {
            let has_room = || {
                let obstacle = self
                    .reservations
                    .obstacle(node, &demand.kind, &demand.needs);
                obstacle.is_none() && self.reservations.load(node) < limit
            };
            if count > 0 && !has_room() {
                break;
            }
            self.reservations.reserve(*id, node, demand);
            count += 1;
        }
        count
    }

    /// How many tasks a member may have, if the members of its role have `load` in all.
    fn share_of(&self, round: &Round, task: &SlotRequest, node: NodeId, load: usize) -> u32 {
        let (Some(session), Some(worker)) = (
            self.sessions.get(&node),
            self.worker_view(node, &task.demand),
        ) else {
            return 0;
        };
        if self.reliability.is_unreliable(node, round.now) {
            return 0;
        }

        let room = match self.may_prefetch(round, task, &worker) {
            true => self
                .prefetch
                .window(node, &task.demand.kind, worker.capacity),
            false => worker.capacity,
        };
        let slots = self.slots_by_role.get(&session.role).copied().unwrap_or(0);
        let share = load as u64 * u64::from(worker.capacity) / slots.max(1);
        let burst = self
            .prefetch
            .burst(node, &task.demand.kind, worker.capacity);
        let with_burst = worker.load.saturating_add(burst);
        share.max(with_burst.into()).min(room.into()) as u32
    }

    /// Reviews the tasks that wait for a holder which has left, is drained or no longer responds.
    fn leave_closed_holders(&mut self, now: u64) {
        let lanes = &self.pending.lanes;
        let heads = Vec::from_iter(
            lanes
                .woken
                .iter()
                .flat_map(|node| lanes.heads(Target::Holder(*node))),
        );

        for (first, lane) in heads {
            let (Target::Holder(node), Some(task)) = (lane.target, self.pending.queue.get(&first))
            else {
                continue;
            };
            let demand = task.demand.clone();
            if !self.is_worth_waiting_for(node, &demand, now) {
                for key in Vec::from_iter(self.pending.lanes.after(lane, first).chain([first])) {
                    self.pending.review_now(key);
                }
            }
        }
    }

    /// Tries the tasks in the lanes of `targets`, in queue order.
    fn serve_lanes(&mut self, round: &mut Round, targets: impl IntoIterator<Item = Target>) {
        let mut heads = BTreeSet::from_iter(
            targets
                .into_iter()
                .flat_map(|target| self.pending.lanes.heads(target)),
        );

        while let Some((key, lane)) = heads.pop_first() {
            if round.assigned >= MAX_ASSIGN {
                self.pending.lanes.wake_target(lane.target);
            } else if self.serve(round, key, lane)
                && let Some(next) = self.pending.lanes.after(lane, key).next()
            {
                heads.insert((next, lane));
            }
        }
    }

    /// Tries to assign tasks of an entry; returns whether the next one of its lane is tried too.
    fn serve(&mut self, round: &mut Round, key: QueueKey, lane: Lane) -> bool {
        // Another of its lanes may have assigned it.
        let Some(queued) = self.pending.queue.get(&key) else {
            return true;
        };

        let has_input = queued.input.is_some();
        let task = SlotRequest {
            demand: queued.demand.clone(),
            target: lane.target,
            position: (lane.target != Target::Spare).then_some(key),
            holders: queued.holders.clone(),
            avoid: queued.avoid,
            attempts: queued.attempts,
            waited_ms: round.now.saturating_sub(queued.since_ms),
        };
        let Some(node) = self.choose(round, &task) else {
            return self.keep_waiting(round, &task);
        };

        let next = self.pending.next_tasks(key).to_vec();
        if has_input {
            let is_held = task.holders.contains(&node);
            self.pending.held.insert(next[0], is_held);
        }

        let load = self.reservations.len() + next.len();
        let count = self.fill(round, &task, node, &next, load);
        self.update_slots(round.now);
        round.assigned += count;
        round.chosen.push(Choice {
            tasks: self.pending.take(key, count),
            node,
            attempt: task.attempts + 1,
        });
        true
    }

    /// Keeps later tasks from starving one that has found no slot; returns whether the next one of
    /// its lane is tried.
    fn keep_waiting(&mut self, round: &mut Round, task: &SlotRequest) -> bool {
        let SlotRequest { demand, target, .. } = task;
        if matches!(target, Target::Holder(_)) {
            return false;
        }

        let lane = Lane {
            target: *target,
            class: demand.class,
        };
        round.unmet.insert(lane, demand.clone());

        if demand.needs.amounts().next().is_some() {
            let role = self.role_for(&demand.kind, round.now);
            for node in self.open_members(demand, role, NodeId(0), SHORTLIST, round.now) {
                if self.reservations.earmark(node, &demand.needs) {
                    self.pending.lanes.wake(node);
                    return true;
                }
            }
        }

        // The next task may take the slot that this one avoids.
        task.avoid
            .and_then(|node| self.rank(node, demand, round.now))
            .is_some_and(|rank| !rank.is_full)
    }

    /// The first tasks of the lanes that wait for a holder and come before `task`.
    fn earlier_at(&self, holder: NodeId, task: &SlotRequest) -> Vec<QueueKey> {
        let heads = self
            .pending
            .lanes
            .heads(Target::Holder(holder))
            .map(|(key, _)| key);
        heads
            .filter(|key| task.position.is_none_or(|position| *key < position))
            .collect()
    }

    /// Keeps `task` from taking what earlier tasks lack on their holder.
    fn earmark_for_earlier(&mut self, holder: NodeId, task: &SlotRequest) {
        for key in self.earlier_at(holder, task) {
            if let Some(earlier) = self.pending.queue.get(&key) {
                self.reservations.earmark(holder, &earlier.demand.needs);
            }
        }
    }

    /// A few members that include the best choice for a task.
    fn shortlist(&mut self, task: &SlotRequest, now: u64) -> Vec<NodeId> {
        let demand = &task.demand;
        let role = self.role_for(&demand.kind, now);
        let mut nodes = Vec::from_iter(task.holders.iter().copied());
        nodes.retain(|node| self.is_candidate(*node, demand, now));

        let is_for_holders = matches!(task.target, Target::Holder(_));
        if task.avoid.is_some() && !is_for_holders {
            // A retry waits for another member, also for a full one.
            nodes.extend(self.open_members(demand, role, NodeId(0), 2, now));
        }
        for node in &nodes {
            self.earmark_for_earlier(*node, task);
        }
        if is_for_holders {
            return nodes;
        }

        let max_len = nodes.len() + SHORTLIST;
        let mut last = None;
        while nodes.len() < max_len
            && let Some(listed) = self.index(demand, role, now).next_free(last)
        {
            last = Some(listed);
            self.earmark_for_earlier(listed.node, task);
            let rank = self.rank(listed.node, demand, now);
            if rank != last {
                self.index(demand, role, now).set(listed.node, rank);
            }

            // A member whose rank has dropped is visited again at its new rank.
            let Some(rank) = rank.filter(|rank| *rank <= listed) else {
                continue;
            };
            nodes.push(rank.node);
            if !rank.is_full && Some(rank.node) != task.avoid {
                break;
            }
        }
        nodes
    }

    /// A member with a free slot if there is one, else one whose prefetch window has capacity.
    fn choose(&mut self, round: &Round, task: &SlotRequest) -> Option<NodeId> {
        let kind = &task.demand.kind;
        let (nodes, waited_ms) = if self.runs(kind) {
            // The task's lane has decided whether it waits for a holder.
            (self.shortlist(task, round.now), PATIENCE_MS)
        } else if self.absent_workers(round.now) == AbsentWorkers::None
            && !self.view.is_suspended(kind)
        {
            // No member runs this kind: any worker may take the task, and fails it.
            let open = self
                .view
                .workers
                .keys()
                .copied()
                .filter(|node| self.is_open(*node, round.now));
            (open.take(SHORTLIST).collect(), task.waited_ms)
        } else {
            return None;
        };

        let requirements = TaskRequirements {
            kind,
            holders: &task.holders,
            avoid: task.avoid,
            waited_ms,
            all_here: true,
        };
        let choose_among = |workers: &[WorkerView<'_>]| match self.reliability.choose(
            &requirements,
            workers,
            round.now,
        ) {
            Placement::Assign(node) => Some(node),
            Placement::Wait => None,
        };
        let mut workers = Vec::from_iter(
            nodes
                .into_iter()
                .filter_map(|node| self.worker_view(node, &task.demand)),
        );

        if let Some(node) = choose_among(&workers) {
            return Some(node);
        }

        // No slot is free: try again with the prefetch windows as capacities.
        for worker in &mut workers {
            let window = self.prefetch.window(worker.node, kind, worker.capacity);
            if worker.load < window && self.may_prefetch(round, task, worker) {
                worker.capacity = window;
            }
        }
        choose_among(&workers)
    }

    /// Only a first attempt is prefetched, so that a task loses at most one without having started.
    /// A member that an earlier task waits for prefetches nothing, or short tasks would keep its
    /// slots for ever.
    fn may_prefetch(&self, round: &Round, task: &SlotRequest, worker: &WorkerView<'_>) -> bool {
        task.attempts == 0
            && self.earlier_at(worker.node, task).is_empty()
            && !round
                .unmet
                .values()
                .any(|demand| demand.is_met_by(worker.kinds))
    }

    /// The scheduler's view of an open member. It appears full if other tasks have reserved a
    /// resource that `demand` needs.
    fn worker_view(&self, node: NodeId, demand: &Demand) -> Option<WorkerView<'_>> {
        let session = self.sessions.get(&node)?;
        let has_obstacle = self
            .reservations
            .obstacle(node, &demand.kind, &demand.needs)
            .is_some();
        let load = if has_obstacle {
            u32::MAX
        } else {
            self.reservations.load(node)
        };

        Some(WorkerView {
            node,
            kinds: &session.kinds,
            capacity: session.capacity,
            load,
            open: true,
        })
    }
}
