//! Free slots by kind: for each class of tasks, the members that can run it, and those with
//! capacity in order of choice.
//!
//! A member is ranked again when its tasks or its session change. Its health and reliability also
//! change with time, so they are checked when it is chosen.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
    ops::Bound,
    sync::Arc,
};

use ipfs_kit_base::{NodeId, Role};
use ipfs_kit_cluster::model::{Needs, TaskSpec};

use super::{leader_core::Leader, turns::TaskClass};

/// The maximum number of indexes. A further index evicts one, and costs a pass over the members
/// that run its kind.
const MAX_INDEXES: usize = 128;

/// The kind and the needs that the tasks of a class require of a member.
#[derive(Debug)]
pub(super) struct Demand {
    pub class: TaskClass,
    pub kind: String,
    pub needs: Needs,
}

impl Demand {
    pub(super) fn of(spec: &TaskSpec) -> Arc<Self> {
        // A spec of the first release may have another use for the parameter.
        let needs = Needs::of(&spec.params).unwrap_or_default();
        Arc::new(Demand {
            class: TaskClass::of(spec),
            kind: spec.kind.clone(),
            needs,
        })
    }

    pub(crate) fn is_met_by(&self, offers: &[String]) -> bool {
        offers.contains(&self.kind) && self.needs.are_met_by(offers)
    }
}

/// Orders the members that have capacity as the scheduler prefers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Whether the member has no free slot, and would prefetch the task.
    pub is_full: bool,
    is_unreliable: bool,
    /// The member's load as a share of `limit`, in units of 2^-32.
    share: u64,
    /// The member's capacity, or its prefetch window if it is full.
    limit: Reverse<u32>,
    pub node: NodeId,
}

/// The connected members of one role that meet a demand.
#[derive(Debug)]
pub(super) struct SlotIndex {
    demand: Arc<Demand>,
    /// Each member with its rank; `None` if it cannot take a task now.
    pub able: BTreeMap<NodeId, Option<Rank>>,
    free: BTreeSet<Rank>,
}

impl SlotIndex {
    pub(super) fn set(&mut self, node: NodeId, rank: Option<Rank>) {
        if let Some(Some(before)) = self.able.insert(node, rank) {
            self.free.remove(&before);
        }
        self.free.extend(rank);
    }

    /// The best member with capacity, or the best after another.
    pub(crate) fn next_free(&self, after: Option<Rank>) -> Option<Rank> {
        self.free
            .range((
                after.map_or(Bound::Unbounded, Bound::Excluded),
                Bound::Unbounded,
            ))
            .next()
            .copied()
    }
}

/// The indexes of free slots, by task class and role.
#[derive(Debug, Default)]
pub(super) struct Slots {
    indexes: HashMap<(TaskClass, Role), SlotIndex>,
    /// Members that were silent when they were ranked. The scheduler does not see their next
    /// heartbeat.
    silent: BTreeSet<NodeId>,
}

impl Slots {
    /// Adds a member that has opened a session. It has no rank yet.
    pub(super) fn add(&mut self, node: NodeId, role: Role, offers: &[String]) {
        for ((_, index_role), index) in &mut self.indexes {
            if *index_role == role && index.demand.is_met_by(offers) {
                index.set(node, None);
            }
        }
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.silent.remove(&node);
        for index in self.indexes.values_mut() {
            if let Some(Some(rank)) = index.able.remove(&node) {
                index.free.remove(&rank);
            }
        }
    }
}

impl Leader {
    /// The index of a demand, which is built at its first use.
    pub(super) fn index(&mut self, demand: &Arc<Demand>, role: Role, now: u64) -> &mut SlotIndex {
        let key = (demand.class, role);
        let mut new = SlotIndex {
            demand: demand.clone(),
            able: BTreeMap::new(),
            free: BTreeSet::new(),
        };

        if !self.slots.indexes.contains_key(&key) {
            for node in Vec::from_iter(self.view.offering(role, &demand.kind)) {
                if self
                    .sessions
                    .get(&node)
                    .is_some_and(|session| demand.is_met_by(&session.kinds))
                {
                    new.set(node, self.rank(node, demand, now));
                }
            }

            if let Some(surplus) = self.slots.indexes.keys().nth(MAX_INDEXES - 1).copied() {
                self.slots.indexes.remove(&surplus);
            }
        }
        self.slots.indexes.entry(key).or_insert(new)
    }

    /// Up to `limit` members that meet a demand and may get tasks, full or not. Starts at `first`
    /// and wraps around.
    pub(super) fn open_members(
        &mut self,
        demand: &Arc<Demand>,
        role: Role,
        first: NodeId,
        limit: usize,
        now: u64,
    ) -> Vec<NodeId> {
        self.index(demand, role, now);

        let able = &self.slots.indexes[&(demand.class, role)].able;
        let rotated = able
            .range(first..)
            .chain(able.range(..first))
            .map(|(node, _)| *node);
        rotated
            .filter(|node| self.is_open(*node, now))
            .take(limit)
            .collect()
    }

    /// A member's present rank; `None` if it cannot take such a task now.
    pub(super) fn rank(&mut self, node: NodeId, demand: &Demand, now: u64) -> Option<Rank> {
        let capacity = self.sessions.get(&node)?.capacity;
        let load = self.reservations.load(node);
        let is_full = load >= capacity;
        let limit = if is_full {
            self.prefetch.window(node, &demand.kind, capacity)
        } else {
            capacity
        };

        let has_obstacle = self
            .reservations
            .obstacle(node, &demand.kind, &demand.needs)
            .is_some();
        if load >= limit || has_obstacle || self.draining.contains(&node) {
            return None;
        }
        if !self.is_open(node, now) {
            self.slots.silent.insert(node);
            return None;
        }

        let is_unreliable = self.reliability.is_unreliable(node, now);
        let share = (u64::from(load) << 32) / u64::from(limit);
        Some(Rank {
            is_full,
            is_unreliable,
            share,
            limit: Reverse(limit),
            node,
        })
    }

    /// Updates a member's rank in every index.
    pub(super) fn rank_again(&mut self, node: NodeId, now: u64) {
        let mut indexes = mem::take(&mut self.slots.indexes);
        for index in indexes
            .values_mut()
            .filter(|index| index.able.contains_key(&node))
        {
            let rank = self.rank(node, &index.demand, now);
            index.set(node, rank);
        }
        self.slots.indexes = indexes;
    }

    /// Ranks the members that have changed, and lets the next round try the tasks that wait for
    /// them.
    pub(super) fn update_slots(&mut self, now: u64) {
        while let Some(node) = self.reservations.changed.pop_first() {
            self.rank_again(node, now);
            self.pending.lanes.wake(node);
        }
    }

    /// Offers the slots of silent members again once they are heard.
    pub(super) fn check_silent(&mut self, now: u64) {
        let silent = mem::take(&mut self.slots.silent);
        let (heard, silent): (BTreeSet<_>, _) = silent
            .into_iter()
            .partition(|node| self.is_open(*node, now));
        self.slots.silent = silent;
        self.reservations.changed.extend(heard);
    }
}
