//! Sans-IO: one placement round: repairs, then splits, then moves that balance the members' loads.
//!
//! Holders stay until there is a reason to change them, and new copies go to the members that hold
//! least. Whether a copy may be given up is decided by [`next_holders_by`] alone. Start with
//! [`Planner::plan`].

mod loads;
mod pool;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::state::{group::Pool, subgroup::Subgroup};

use self::pool::PoolPlan;
#[cfg(doc)]
use super::placement::next_holders_by;
use super::{
    placement::{Copies, Fitness, GROUPS},
    sites::Topology,
};

/// Groups split until a pool has this many subgroups for each worker.
const SUBGROUPS_PER_WORKER: usize = 32;
/// A subgroup with fewer pins does not split.
const MIN_PINS_TO_SPLIT: u64 = 3;
/// The maximum number of changes in one round.
const MAX_CHANGES: usize = 4_096;

/// Whether a member has space for copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FreeSpace {
    Enough,
    /// The member was full recently, and takes only the copies that no other member can.
    Scarce,
    Full,
}

/// The kinds of change that the planner may make. Each mode allows more than the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    /// Only repair, because the pins are not all counted yet.
    Repair,
    /// Also move subgroups to balance load.
    Balance,
    /// Also split subgroups.
    Split,
}

/// The state of the cluster from which a round is planned.
#[derive(Clone, PartialEq)]
pub(crate) struct Conditions {
    pub mode: Mode,
    /// The cluster's default copy counts.
    pub copies: Copies,
    pub members: BTreeMap<NodeId, Fitness>,
    pub topology: Topology,
    /// The members that are short of space.
    pub free_space: BTreeMap<NodeId, FreeSpace>,
}

impl Conditions {
    fn space(&self, node: NodeId) -> FreeSpace {
        self.free_space
            .get(&node)
            .copied()
            .unwrap_or(FreeSpace::Enough)
    }

    fn members_that_are(&self, fitness: Fitness) -> impl Iterator<Item = NodeId> {
        self.members
            .iter()
            .filter(move |(_, actual)| **actual == fitness)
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
pub(crate) struct HeldSubgroup {
    pub subgroup: Subgroup,
    pub holders: Vec<NodeId>,
    pub pins: u64,
}

/// The state of the holders' copies, according to their reports.
pub(crate) trait Reported {
    /// Whether `holder` has every pin of the subgroup that any holder has.
    fn is_complete(&self, subgroup: Subgroup, holder: NodeId) -> bool;
    /// Whether `holder` has failed to copy a pin that another holder may have.
    fn has_failed(&self, subgroup: Subgroup, holder: NodeId) -> bool;
    /// Whether `holder` is full, and has failed to copy a pin.
    fn lacks_space(&self, subgroup: Subgroup, holder: NodeId) -> bool;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Replace the subgroup's holders.
    Holders(Vec<NodeId>),
    /// Split the subgroup into halves, which both keep its holders.
    Split,
}

pub(crate) type Changes = BTreeMap<Subgroup, Change>;

/// Plans the placement rounds of one leader.
#[derive(Default)]
pub(crate) struct Planner {
    /// The holders that are passing a subgroup on. A new leader knows none, and cancels the
    /// unfinished moves.
    donors: HashMap<Subgroup, NodeId>,
}

impl Planner {
    /// Plans one round, with at most one change for each subgroup.
    pub(crate) fn plan(
        &mut self,
        conditions: &Conditions,
        all: &[HeldSubgroup],
        reported: &dyn Reported,
    ) -> Changes {
        // Pools are balanced separately: the pins of one may be far larger than those of another.
        let mut by_pool: BTreeMap<Pool, Vec<&HeldSubgroup>> = BTreeMap::new();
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
        // A pass offers each unchanged subgroup to `decide`, and returns whether any split is
        // planned.
        let mut run_pass = |decide: &dyn Fn(&mut PoolPlan<'_>, &HeldSubgroup) -> Option<Change>| {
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

        run_pass(&|pool, held| pool.repair(held).map(Change::Holders));

        let narrowest = conditions.narrowest();
        let is_coarse = |held: &HeldSubgroup| {
            held.subgroup.width() > narrowest && held.pins >= MIN_PINS_TO_SPLIT
        };
        let is_splitting = conditions.mode == Mode::Split
            && run_pass(&|pool, held| {
                if is_coarse(held) {
                    Some(pool.split(held))
                } else {
                    None
                }
            });

        // Moving coarse subgroups would overshoot.
        if conditions.mode >= Mode::Balance && !is_splitting {
            run_pass(&|pool, held| pool.balance(held).map(Change::Holders));
        }

        self.donors = pools.into_values().flat_map(|pool| pool.donors).collect();
        changes
    }
}
