//! Sans-IO: the zones and capacities of members, and the order in which a group prefers members
//! because of them.

use std::collections::{BTreeMap, BTreeSet};

use ipfs_kit_base::{CollectMap, NodeId};
use ipfs_kit_cluster::{
    link::{catalog_messages::Site, pin_messages::PinStatus},
    state::rows::Table,
};

/// The table of sites, by node id.
pub(crate) struct Sites;

impl Table for Sites {
    const NAME: &str = "sites";
    type Row = Site;
}

impl Sites {
    pub(crate) fn key(node: NodeId) -> String {
        node.0.to_string()
    }

    pub(crate) fn node_of(key: &str) -> Option<NodeId> {
        key.parse().ok().map(NodeId)
    }

    pub(crate) fn by_node(rows: BTreeMap<String, Site>) -> BTreeMap<NodeId, Site> {
        rows.into_iter()
            .filter_map(|(key, site)| Some((Sites::node_of(&key)?, site)))
            .collect_map()
    }
}

/// The names of the members' zones; empty with fewer than two zones.
#[derive(Default)]
pub(crate) struct ZoneNames(BTreeMap<NodeId, String>);

impl ZoneNames {
    pub(crate) fn new(sites: &BTreeMap<NodeId, Site>) -> ZoneNames {
        let mut names = sites.values().filter_map(|site| site.zone.as_ref());
        let first = names.next();
        if names.all(|name| Some(name) == first) {
            return ZoneNames::default();
        }

        let named = |(node, site): (&NodeId, &Site)| Some((*node, site.zone.clone()?));
        ZoneNames(sites.iter().filter_map(named).collect_map())
    }

    /// The zone of all these members, if they are several. A member without a zone may be anywhere.
    pub(crate) fn shared_by(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<&str> {
        let mut zones = nodes.into_iter().map(|node| self.0.get(&node)).peekable();
        let first = zones.next()??;
        zones.peek()?;
        zones.all(|zone| zone == Some(first)).then_some(first)
    }

    /// The zone that has all complete copies of a pin which asks for several, and has several.
    pub(crate) fn only_zone_of(&self, status: &PinStatus) -> Option<&str> {
        let complete = status.replicas.iter().filter(|copy| copy.is_pinned());
        self.shared_by(complete.map(|copy| copy.node))
            .filter(|_| status.target > 1)
    }
}

/// The roles, zones and relative capacities of the members.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Topology {
    masters: BTreeSet<NodeId>,
    /// The number of each member's zone; empty with fewer than two zones.
    zones: BTreeMap<NodeId, usize>,
    /// Each member's capacity as a multiple of the median. A member without a site has weight 1.
    weights: BTreeMap<NodeId, f64>,
}

impl Topology {
    pub(crate) fn new(masters: Vec<NodeId>, sites: &BTreeMap<NodeId, Site>) -> Topology {
        let masters = BTreeSet::from_iter(masters);

        let names = Vec::from_iter(
            sites
                .values()
                .filter_map(|site| site.zone.as_ref())
                .collect::<BTreeSet<_>>(),
        );
        let number = |site: &Site| {
            names
                .binary_search(&site.zone.as_ref()?)
                .ok()
                .filter(|_| names.len() > 1)
        };
        let zones = sites
            .iter()
            .filter_map(|(node, site)| Some((*node, number(site)?)))
            .collect();

        let mut weights = BTreeMap::new();
        // Masters and workers do not compete, and their default limits differ.
        for of_masters in [false, true] {
            let known = sites
                .iter()
                .filter(|(node, site)| masters.contains(node) == of_masters && site.capacity > 0);
            let mut known = Vec::from_iter(known.map(|(node, site)| (site.capacity, *node)));
            known.sort_unstable();
            let weight = |capacity: u64| capacity as f64 / known[known.len() / 2].0 as f64;
            weights.extend(
                known
                    .iter()
                    .map(|(capacity, node)| (*node, weight(*capacity))),
            );
        }

        Topology {
            masters,
            zones,
            weights,
        }
    }

    pub(crate) fn is_master(&self, node: &NodeId) -> bool {
        self.masters.contains(node)
    }

    pub(crate) fn zone(&self, node: NodeId) -> Option<usize> {
        self.zones.get(&node).copied()
    }

    pub(crate) fn weight(&self, node: NodeId) -> f64 {
        self.weights.get(&node).copied().unwrap_or(1.0)
    }

    pub(crate) fn has_zones(&self) -> bool {
        !self.zones.is_empty()
    }

    /// The number of zones that these members are in.
    pub(crate) fn spread<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> usize {
        nodes
            .into_iter()
            .filter_map(|node| self.zones.get(node))
            .collect::<BTreeSet<_>>()
            .len()
    }

    /// The `count` candidates that a group prefers beside the holders `given`, the best first: one
    /// of each further zone, then workers before masters, of the zones with the fewest copies
    /// first, then the lowest in `order`.
    pub(crate) fn best<K: Ord>(
        &self,
        order: &impl Fn(NodeId) -> K,
        given: &[NodeId],
        candidates: &[NodeId],
        count: usize,
    ) -> Vec<NodeId> {
        let mut zones: BTreeMap<Option<&usize>, Vec<_>> = BTreeMap::new();
        for node in candidates {
            zones
                .entry(self.zones.get(node))
                .or_default()
                .push(((self.is_master(node), order(*node)), *node));
        }

        let mut ranked = Vec::new();
        for (zone, mut members) in zones {
            // Of thousands of members only the first in rank are needed.
            if count < members.len() {
                members.select_nth_unstable(count);
                members.truncate(count);
            }
            members.sort_unstable();

            // A member without a zone may be in any zone, so it never counts as adding one.
            let taken = given
                .iter()
                .filter(|node| self.zones.get(node) == zone)
                .count()
                + usize::from(zone.is_none());
            for (nth_in_zone, ((is_master, score), node)) in (taken..).zip(members) {
                let repeats_zone = nth_in_zone > 0;
                ranked.push((repeats_zone, is_master, nth_in_zone, score, node));
            }
        }

        ranked.sort_unstable();
        ranked
            .into_iter()
            .take(count)
            .map(|(.., node)| node)
            .collect()
    }
}

/// The member's rank in the group. All masters have to compute the same one, so it is fixed:
/// SplitMix64's mixing function.
pub(crate) fn rank(group: u64, node: NodeId) -> u64 {
    let mut x = node.0 ^ (group + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::super::placement::{Copies, Fitness, next_holders_with};
    use super::*;

    /// Members from 1 on, by zone and capacity; zone 0 is none.
    fn topology(masters: u64, sites: &[(u8, u64)]) -> (Topology, Vec<NodeId>) {
        let site = |&(zone, capacity): &(u8, u64)| Site {
            zone: (zone > 0).then(|| zone.to_string()),
            capacity,
        };
        let sites: BTreeMap<_, _> = (1..).map(NodeId).zip(sites.iter().map(site)).collect();
        (
            Topology::new((1..=masters).map(NodeId).collect(), &sites),
            sites.into_keys().collect(),
        )
    }

    #[test]
    fn members_share_a_zone_only_if_all_name_it_and_there_is_another() {
        let shared = |zones: &[Option<&str>], nodes: &[u64]| {
            let site = |zone: &Option<&str>| Site {
                zone: zone.map(Into::into),
                capacity: 1,
            };
            let sites = (0..).map(NodeId).zip(zones.iter().map(site)).collect();
            let nodes = nodes.iter().copied().map(NodeId);
            ZoneNames::new(&sites).shared_by(nodes).map(str::to_owned)
        };

        let zones = [Some("a"), Some("a"), None, Some("b")];
        assert_eq!(shared(&zones, &[0, 1]).as_deref(), Some("a"));
        for nodes in [&[][..], &[0], &[0, 2], &[2, 0], &[0, 1, 3]] {
            assert_eq!(shared(&zones, nodes), None, "{nodes:?}");
        }
        assert_eq!(shared(&zones[..3], &[0, 1]), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            cases: 1_000,
            ..Default::default()
        })]

        #[test]
        #[ignore = "slow; .ci/run long runs it"]
        fn copies_reach_as_many_zones_as_they_can_and_no_step_loses_one(
            sites in prop::collection::vec((0u8..4, 1u64..9), 2..10),
            masters in 0u64..3, group in any::<u8>(),
            held in any::<u16>(), done in any::<u16>(), target in 1usize..5, spare in 0usize..2,
        ) {
            let (topology, nodes) = topology(masters, &sites);
            let copies = Copies { min: 1, target, max: target + spare };
            let members = nodes.iter().map(|node| (*node, Fitness::Fit)).collect();
            let mut holders: Vec<NodeId> =
                nodes.iter().copied().filter(|node| held >> node.0 & 1 == 1).collect();

            for step in 0..40 {
                let complete = |node: NodeId| step > 5 || (held & done) >> node.0 & 1 == 1;
                let safe = |nodes: &[NodeId]| {
                    topology.spread(nodes.iter().filter(|node| complete(**node))).min(target)
                };
                let next = next_holders_with(&topology, group, &holders, &members, complete, copies);
                prop_assert!(safe(&next) >= safe(&holders));
                prop_assert!(step < 35 || next == holders, "it never settles");
                holders = next;
            }

            prop_assert_eq!(holders.len(), target.min(nodes.len()));
            prop_assert_eq!(topology.spread(&holders), target.min(topology.spread(&nodes)));
        }
    }
}
