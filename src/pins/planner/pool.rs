//! Sans-IO: the next holders of the subgroups of one pool.

use std::collections::{BTreeMap, HashMap};

use ipfs_kit_base::{NodeId, OrderBy};
use ipfs_kit_cluster::state::subgroup::Subgroup;

use super::{Change, Conditions, FreeSpace, HeldSubgroup, Reported, loads::Loads};
use crate::placement::{Copies, Fitness, next_holders_by};

/// Full holders get substitutes until their number exceeds this multiple of the group's target. It
/// is above 1 because substitutes fill up too.
const MAX_FULL_HOLDERS_FACTOR: usize = 3;
/// A subgroup moves only if the donor's load exceeds the recipient's by this factor.
const TOLERANCE: f64 = 1.04;
/// The imbalance must remain even if the donor passes this many pins to the recipient.
const SLACK_PINS: u64 = 3;

/// The order in which a subgroup prefers members, where zones and roles leave a choice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Complete,
    Copying,
    Candidate,
    Donor,
}

/// The plan for one pool during one round. Loads are as they will be after the running moves.
pub(crate) struct PoolPlan<'a> {
    conditions: &'a Conditions,
    reported: &'a dyn Reported,
    copies: Copies,
    pins: Loads<'a>,
    /// Each member's share of the id space, and so of future pins. It decides where empty subgroups
    /// go.
    widths: Loads<'a>,
    /// Up to `copies.target` unresponsive members. A drain waits for them.
    away: Vec<NodeId>,
    /// For each running move, the holder that gives up the subgroup.
    pub donors: HashMap<Subgroup, NodeId>,
}

impl<'a> PoolPlan<'a> {
    pub(super) fn new(
        conditions: &'a Conditions,
        reported: &'a dyn Reported,
        copies: Copies,
        all: &[&HeldSubgroup],
        former_donors: &HashMap<Subgroup, NodeId>,
    ) -> Self {
        let mut donors = HashMap::new();
        let mut pins = HashMap::new();
        let mut widths = HashMap::new();
        for held in all {
            for node in &held.holders {
                if held.holders.len() > copies.target
                    && former_donors.get(&held.subgroup) == Some(node)
                {
                    donors.insert(held.subgroup, *node);
                } else {
                    *pins.entry(*node).or_default() += held.pins;
                    *widths.entry(*node).or_default() += held.subgroup.width();
                }
            }
        }

        let mean = |size: fn(&HeldSubgroup) -> u64| {
            all.iter().map(|held| size(held)).sum::<u64>() / all.len().max(1) as u64
        };
        PoolPlan {
            conditions,
            reported,
            copies,
            pins: Loads::new(conditions, pins, mean(|held| held.pins).max(SLACK_PINS)),
            widths: Loads::new(conditions, widths, mean(|held| held.subgroup.width())),
            away: conditions
                .members_that_are(Fitness::Away)
                .take(copies.target)
                .collect(),
            donors,
        }
    }

    /// Splits a subgroup. If it is being moved, both halves continue the move.
    pub(super) fn split(&mut self, held: &HeldSubgroup) -> Change {
        if let Some(donor) = self.donors.get(&held.subgroup).copied() {
            self.donors.extend(
                held.subgroup
                    .halves()
                    .into_iter()
                    .flatten()
                    .map(|half| (half, donor)),
            );
        }
        Change::Split
    }

    /// Adds the holders that a subgroup lacks, or drops one that it can spare.
    pub(super) fn repair(&mut self, held: &HeldSubgroup) -> Option<Vec<NodeId>> {
        if self.is_well_placed(held) {
            return None;
        }

        let donor = self.donors.get(&held.subgroup).copied();
        let mut next = self.step(held, &self.members_for(held), donor);
        if next == held.holders {
            next = self.without_full_holder(held)?;
        }

        for node in next.iter().filter(|node| !held.holders.contains(node)) {
            self.adjust_load(held, *node, 1);
        }
        for node in held
            .holders
            .iter()
            .filter(|node| !next.contains(node) && Some(**node) != donor)
        {
            self.adjust_load(held, *node, -1);
        }
        Some(next)
    }

    /// Begins a move, if a holder has much more than a member that can replace it.
    pub(crate) fn balance(&mut self, held: &HeldSubgroup) -> Option<Vec<NodeId>> {
        if held.holders.len() != self.copies.target {
            return None;
        }

        let loads = self.loads_for(held);
        let mut donors = Vec::from_iter(
            held.holders
                .iter()
                .copied()
                .filter(|node| !loads.is_below_mean(*node)),
        );
        donors.retain(|donor| {
            loads
                .least_loaded(&held.holders, 1)
                .any(|node| self.is_worth_moving(held, *donor, node))
        });
        donors.order_by_key(|donor| loads.need(*donor));

        let (donor, recipient, next) = donors.into_iter().rev().find_map(|donor| {
            let next = self.step(held, &self.members_for(held), Some(donor));
            let recipient = next
                .iter()
                .copied()
                .find(|node| !held.holders.contains(node))?;
            self.is_worth_moving(held, donor, recipient)
                .then_some((donor, recipient, next))
        })?;

        self.adjust_load(held, donor, -1);
        self.adjust_load(held, recipient, 1);
        self.donors.insert(held.subgroup, donor);
        Some(next)
    }

    fn loads_for(&self, held: &HeldSubgroup) -> &Loads<'a> {
        if held.pins > 0 {
            &self.pins
        } else {
            &self.widths
        }
    }

    /// Adds a subgroup to a member's load (`sign` is 1), or subtracts it (-1).
    fn adjust_load(&mut self, held: &HeldSubgroup, node: NodeId, sign: i64) {
        self.pins.add(node, sign * held.pins as i64);
        self.widths.add(node, sign * held.subgroup.width() as i64);
    }

    /// Whether a subgroup has exactly its target of healthy workers, in distinct zones. This common
    /// case needs no look at other members.
    fn is_well_placed(&self, held: &HeldSubgroup) -> bool {
        let subgroup = held.subgroup;
        let holders = &held.holders;
        let Conditions {
            members, topology, ..
        } = self.conditions;

        let is_sound = |node: &NodeId| {
            members.get(node) == Some(&Fitness::Fit)
                && !topology.is_master(node)
                && !self.reported.has_failed(subgroup, *node)
                && !self.reported.lacks_space(subgroup, *node)
        };
        holders.len() == self.copies.target
            && holders.iter().all(is_sound)
            && (!topology.has_zones() || topology.spread(holders) == holders.len())
    }

    /// Whether a move reduces a significant imbalance. Each move lowers the higher of the two
    /// loads, so balancing terminates.
    fn is_worth_moving(&self, held: &HeldSubgroup, donor: NodeId, recipient: NodeId) -> bool {
        let topology = &self.conditions.topology;
        if self.conditions.space(recipient) != FreeSpace::Enough
            || topology.is_master(&donor) != topology.is_master(&recipient)
        {
            return false;
        }

        let (size, slack) = if held.pins > 0 {
            (held.pins, SLACK_PINS as f64)
        } else {
            (held.subgroup.width(), 0.0)
        };
        let loads = self.loads_for(held);
        let is_uneven = || loads.fill(donor, -slack) > TOLERANCE * loads.fill(recipient, slack);
        // A new member takes its share even of a few pins, which may be large.
        let is_new = || self.widths.fill(donor, 0.0) > 2.0 * self.widths.fill(recipient, 0.0);
        loads.fill(recipient, size as f64) < loads.fill(donor, 0.0) && (is_uneven() || is_new())
    }

    /// The holders of a subgroup and the candidates for it, with their fitness for it.
    fn members_for(&self, held: &HeldSubgroup) -> BTreeMap<NodeId, Fitness> {
        let &HeldSubgroup {
            subgroup,
            ref holders,
            ..
        } = held;
        let Conditions {
            members: all,
            topology,
            ..
        } = self.conditions;
        let target = self.copies.target;

        let candidates = holders
            .iter()
            .chain(&self.away)
            .copied()
            .chain(self.loads_for(held).least_loaded(holders, target));
        let mut members: BTreeMap<_, _> = candidates
            .filter_map(|node| Some((node, *all.get(&node)?)))
            .collect();

        // Holders do not count as failing for content that none of them has, unless they are full.
        let is_available = holders
            .iter()
            .any(|node| self.reported.is_complete(subgroup, *node));
        let lacks_space = |node: &NodeId| self.reported.lacks_space(subgroup, *node);
        let fails = |node: &NodeId| {
            lacks_space(node) || is_available && self.reported.has_failed(subgroup, *node)
        };

        // The limits keep a group from spreading to all members; beyond them only masters
        // substitute.
        let is_full = holders.iter().any(lacks_space);
        let failing = holders
            .iter()
            .filter(|node| all.get(node) == Some(&Fitness::Fit) && fails(node))
            .count();
        let max_failing = if is_full {
            MAX_FULL_HOLDERS_FACTOR * target
        } else {
            target
        };
        let is_exhausted = failing > max_failing;
        let is_useless = |node: &NodeId| {
            is_exhausted && !topology.is_master(node)
                || is_full && self.conditions.space(*node) == FreeSpace::Full
        };

        for (node, fitness) in members
            .iter_mut()
            .filter(|(_, fitness)| **fitness == Fitness::Fit)
        {
            let is_failing = if holders.contains(node) {
                fails(node)
            } else {
                is_useless(node)
            };
            if is_failing {
                *fitness = Fitness::Failing;
            }
        }
        members
    }

    /// The holders of a subgroup after one step of the placement rules.
    fn step(
        &self,
        held: &HeldSubgroup,
        members: &BTreeMap<NodeId, Fitness>,
        donor: Option<NodeId>,
    ) -> Vec<NodeId> {
        let &HeldSubgroup {
            subgroup,
            ref holders,
            ..
        } = held;
        let topology = &self.conditions.topology;
        let is_complete = |node| self.reported.is_complete(subgroup, node);

        let claim = |node| {
            if !holders.contains(&node) {
                Claim::Candidate
            } else if Some(node) == donor {
                Claim::Donor
            } else if is_complete(node) {
                Claim::Complete
            } else {
                Claim::Copying
            }
        };
        let order = |node| (claim(node), self.loads_for(held).need(node));
        next_holders_by(topology, &order, holders, members, is_complete, self.copies)
    }

    /// Releases a holder that has no space for a subgroup, once the target is complete on others.
    fn without_full_holder(&self, held: &HeldSubgroup) -> Option<Vec<NodeId>> {
        let mut full = held
            .holders
            .iter()
            .filter(|node| self.reported.lacks_space(held.subgroup, **node));
        full.find_map(|node| {
            let mut members = self.members_for(held);
            members.insert(*node, Fitness::Lost);
            let rest = HeldSubgroup {
                holders: self.step(held, &members, None),
                ..*held
            };

            // The full holder stays if it would be chosen again, as the only member of a zone or in
            // place of a master.
            members.insert(*node, Fitness::Fit);
            let stays =
                rest.holders.contains(node) || self.step(&rest, &members, None).contains(node);
            (!stays).then_some(rest.holders)
        })
    }
}
