//! Sans-IO: one turn of the placement: repairs, then splits, then moves that even the members'
//! loads.
//!
//! Holders stay until there is a reason to change them, and new copies go to the members that hold
//! least. Whether a copy may be given up is decided by [`next_holders_by`] alone. Start with
//! [`Planner::plan`].

mod loads;
mod pool;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use self::pool::PoolPlan;
#[cfg(doc)]
use super::placement::next_holders_by;
use super::{
    placement::{Copies, Fitness, GROUPS},
    sites::Topology,
};
use crate::base::NodeId;
use crate::cluster::state::{group::Pool, subgroup::Subgroup};

/// Groups split until a pool has this many subgroups for each worker.
const SUBGROUPS_PER_WORKER: usize = 32;
/// A subgroup with fewer pins does not split.
const MIN_PINS_TO_SPLIT: u64 = 3;
/// The most changes of one turn.
const MAX_CHANGES: usize = 4_096;

/// Whether a member has space for copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    Enough,
    /// It was full lately, and takes only the copies that no other member can.
    Scarce,
    Full,
}

/// What the placement may do; each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// It places by rendezvous hashing, as a master of an earlier release will if it leads next.
    Hash,
    /// It places by load, but the pins are not all counted.
    Repair,
    Balance,
    Split,
}

/// What a turn knows about the cluster.
#[derive(Clone, PartialEq)]
pub struct Conditions {
    pub mode: Mode,
    /// The cluster's settings.
    pub copies: Copies,
    pub members: BTreeMap<NodeId, Fitness>,
    pub topology: Topology,
    /// Members that are not listed have enough.
    pub rooms: BTreeMap<NodeId, Room>,
}

impl Conditions {
    fn room(&self, node: NodeId) -> Room {
        self.rooms.get(&node).copied().unwrap_or(Room::Enough)
    }

    fn members_that_are(&self, fitness: Fitness) -> impl Iterator<Item = NodeId> {
        self.members
            .iter()
            .filter(move |(_, is)| **is == fitness)
            .map(|(node, _)| *node)
    }

    /// The width down to which subgroups split.
    fn narrowest(&self) -> u64 {
        let staying = self
            .members_that_are(Fitness::Fit)
            .chain(self.members_that_are(Fitness::Away));
        let workers = staying
            .filter(|node| !self.topology.is_master(node))
            .count();
        let per_group = (workers * SUBGROUPS_PER_WORKER)
            .div_ceil(GROUPS)
            .next_power_of_two();
        (256 / per_group as u64).max(1)
    }
}

/// A subgroup that needs holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub subgroup: Subgroup,
    pub holders: Vec<NodeId>,
    pub pins: u64,
}

/// What the holders say of their copies.
pub trait Reported {
    /// Whether it has every pin that any holder has.
    fn is_complete(&self, subgroup: Subgroup, holder: NodeId) -> bool;
    /// Whether it could not copy a pin that another holder may have.
    fn has_failed(&self, subgroup: Subgroup, holder: NodeId) -> bool;
    /// Whether it is full, and could not copy a pin.
    fn lacks_space(&self, subgroup: Subgroup, holder: NodeId) -> bool;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Holders(Vec<NodeId>),
    /// Into halves that have its holders.
    Split,
}

pub type Changes = BTreeMap<Subgroup, Change>;

/// Plans the turns of one leadership.
#[derive(Default)]
pub struct Planner {
    /// The holders that are passing a subgroup on. A new leader knows none, and cancels the
    /// unfinished moves.
    donors: HashMap<Subgroup, NodeId>,
}

impl Planner {
    /// At most one change for each subgroup.
    pub fn plan(
        &mut self,
        conditions: &Conditions,
        all: &[Held],
        reported: &dyn Reported,
    ) -> Changes {
        // Pools are evened separately: the pins of one may be far larger than those of another.
        let mut by_pool: BTreeMap<Pool, Vec<&Held>> = BTreeMap::new();
        for held in all {
            by_pool
                .entry(held.subgroup.group.pool)
                .or_default()
                .push(held);
        }
        let mut pools = BTreeMap::new();
        for (pool, held) in by_pool {
            pools.insert(
                pool,
                PoolPlan::new(
                    conditions,
                    reported,
                    pool.copies(conditions.copies),
                    &held,
                    &self.donors,
                ),
            );
        }

        let mut changes = Changes::new();
        let mut for_each = |decide: &dyn Fn(&mut PoolPlan<'_>, &Held) -> Option<Change>| {
            // Empty subgroups last: they even out what the others leave.
            for held in all
                .iter()
                .filter(|held| held.pins > 0)
                .chain(all.iter().filter(|held| held.pins == 0))
            {
                if changes.len() < MAX_CHANGES
                    && !changes.contains_key(&held.subgroup)
                    && let Some(change) = pools
                        .get_mut(&held.subgroup.group.pool)
                        .and_then(|pool| decide(pool, held))
                {
                    changes.insert(held.subgroup, change);
                }
            }
            changes.values().any(|change| *change == Change::Split)
        };

        for_each(&|pool, held| pool.repair(held).map(Change::Holders));

        let narrowest = conditions.narrowest();
        let is_coarse =
            |held: &Held| held.subgroup.width() > narrowest && held.pins >= MIN_PINS_TO_SPLIT;
        let is_splitting = conditions.mode == Mode::Split
            && for_each(&|pool, held| is_coarse(held).then(|| pool.split(held)));

        // Moving coarse subgroups would overshoot.
        if conditions.mode >= Mode::Balance && !is_splitting {
            for_each(&|pool, held| pool.balance(held).map(Change::Holders));
        }

        self.donors = pools.into_values().flat_map(|pool| pool.donors).collect();
        changes
    }
}
