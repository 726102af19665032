//! Sans-IO: how much of a pool each member holds, and which members hold least for their capacity.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ipfs_kit_base::NodeId;

use super::{Conditions, FreeSpace};
use crate::{placement::Fitness, sites::rank};

/// A sort key that puts first the member that should get the next copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Need {
    space: FreeSpace,
    /// The bits of [`Loads::fill`]. The bits of positive floats sort as the numbers do.
    fill_bits: u64,
    /// A hash that varies the pairs of holders.
    tie_breaker: u64,
}

/// Members of one class can stand in for each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    is_master: bool,
    zone: Option<usize>,
}

/// The members' loads in one unit: pins, or the width of subgroups.
pub(crate) struct Loads<'a> {
    conditions: &'a Conditions,
    loads: HashMap<NodeId, u64>,
    /// The size of a typical subgroup. Members are ordered as if they had taken one, so small ones
    /// come later.
    unit: u64,
    /// The fit members of each class, the least loaded first.
    by_need: BTreeMap<Class, BTreeSet<(Need, NodeId)>>,
    /// The mean [`Loads::fill`] of each class, or that of all zones if it is lower.
    means: BTreeMap<Class, f64>,
}

impl<'a> Loads<'a> {
    pub(super) fn new(conditions: &'a Conditions, loads: HashMap<NodeId, u64>, unit: u64) -> Self {
        let mut new = Loads {
            conditions,
            loads,
            unit,
            by_need: BTreeMap::new(),
            means: BTreeMap::new(),
        };

        // The sums of load and weight.
        let mut of_classes: BTreeMap<Class, (f64, f64)> = BTreeMap::new();
        let mut of_roles = [(0.0, 0.0); 2];
        for node in conditions.members_that_are(Fitness::Fit) {
            let class = new.class(node);
            let need = new.need(node);
            new.by_need.entry(class).or_default().insert((need, node));

            for (load, weight) in [
                of_classes.entry(class).or_default(),
                &mut of_roles[usize::from(class.is_master)],
            ] {
                *load += new.load(node) as f64;
                *weight += conditions.topology.weight(node);
            }
        }

        for (class, (load, weight)) in of_classes {
            let (total_load, total_weight) = of_roles[usize::from(class.is_master)];
            new.means
                .insert(class, f64::min(load / weight, total_load / total_weight));
        }
        new
    }

    fn class(&self, node: NodeId) -> Class {
        let topology = &self.conditions.topology;
        Class {
            is_master: topology.is_master(&node),
            zone: topology.zone(node),
        }
    }

    fn load(&self, node: NodeId) -> u64 {
        self.loads.get(&node).copied().unwrap_or(0)
    }

    /// A member's load plus `more`, relative to its capacity.
    pub(super) fn fill(&self, node: NodeId, more: f64) -> f64 {
        (self.load(node) as f64 + more) / self.conditions.topology.weight(node)
    }

    pub(crate) fn is_below_mean(&self, node: NodeId) -> bool {
        // Half a pin is added to absorb rounding errors.
        self.means
            .get(&self.class(node))
            .is_none_or(|mean| self.fill(node, 0.5) < *mean)
    }

    pub(super) fn need(&self, node: NodeId) -> Need {
        Need {
            space: self.conditions.space(node),
            fill_bits: self.fill(node, self.unit as f64).to_bits(),
            tie_breaker: rank(self.load(node), node),
        }
    }

    /// The `count` members of each class with the lowest [`Need`] key, excluding `holders`.
    pub(super) fn least_loaded(
        &self,
        holders: &[NodeId],
        count: usize,
    ) -> impl Iterator<Item = NodeId> {
        self.by_need.values().flat_map(move |class| {
            class
                .iter()
                .map(|(_, node)| *node)
                .filter(move |node| !holders.contains(node))
                .take(count)
        })
    }

    pub(super) fn add(&mut self, node: NodeId, amount: i64) {
        let before = self.need(node);
        self.loads
            .insert(node, self.load(node).saturating_add_signed(amount));
        let after = self.need(node);

        let class = self.class(node);
        if let Some(members) = self.by_need.get_mut(&class)
            && members.remove(&(before, node))
        {
            members.insert((after, node));
        }
    }
}
