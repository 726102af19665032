//! Tests of the planner on simulated members, whose copies take one round.

use std::collections::BTreeSet;

use proptest::{prelude::*, test_runner::RngSeed};

use ipfs_kit_cluster::{link::catalog_messages::Site, state::group::Group};

use super::*;
use crate::sites::rank;

const MIB: u64 = 1 << 20;

struct World {
    planner: Planner,
    conditions: Conditions,
    holders: BTreeMap<Subgroup, Vec<NodeId>>,
    /// The number of pins and their bytes, by first byte and position.
    pins: BTreeMap<(u8, u8), (u64, u64)>,
    /// The bytes that each member can store.
    capacity: u64,
    stored: BTreeSet<(Subgroup, NodeId)>,
    refused: BTreeSet<(Subgroup, NodeId)>,
    copied_bytes: u64,
}

impl Reported for World {
    fn is_complete(&self, subgroup: Subgroup, holder: NodeId) -> bool {
        self.stored.contains(&(subgroup, holder))
    }

    fn has_failed(&self, subgroup: Subgroup, holder: NodeId) -> bool {
        self.lacks_space(subgroup, holder)
    }

    fn lacks_space(&self, subgroup: Subgroup, holder: NodeId) -> bool {
        self.refused.contains(&(subgroup, holder))
    }
}

impl World {
    fn new(workers: u64, groups: usize) -> World {
        let conditions = Conditions {
            mode: Mode::Split,
            copies: Copies {
                min: 1,
                target: 2,
                max: 3,
            },
            members: (0..workers).map(|n| (NodeId(n), Fitness::Fit)).collect(),
            topology: Topology::default(),
            free_space: BTreeMap::new(),
        };

        let unplaced = |byte| (Subgroup::whole(Group::default_with(byte)), Vec::new());
        World {
            planner: Planner::default(),
            conditions,
            holders: (0..=u8::MAX).take(groups).map(unplaced).collect(),
            pins: BTreeMap::new(),
            capacity: u64::MAX,
            stored: BTreeSet::new(),
            refused: BTreeSet::new(),
            copied_bytes: 0,
        }
    }

    /// Adds parts of a half to one and a half times `mean` bytes, which no member has yet.
    fn pin(&mut self, seed: u64, count: u64, mean: u64) {
        for n in 0..count {
            let [byte, position, size, ..] = rank(n, NodeId(seed)).to_be_bytes();
            let (pins, bytes) = self.pins.entry((byte, position)).or_default();
            *pins += 1;
            *bytes += mean / 2 + mean * u64::from(size) / 256;
        }
        self.stored.clear();
    }

    /// The number of pins, and their bytes.
    fn size(&self, Subgroup { group, first, last }: Subgroup) -> (u64, u64) {
        let sizes = self.pins.range((group.byte, first)..=(group.byte, last));
        sizes.fold((0, 0), |sum, (_, size)| (sum.0 + size.0, sum.1 + size.1))
    }

    fn loads(&self) -> BTreeMap<NodeId, u64> {
        let mut loads = BTreeMap::new();
        for (subgroup, node) in &self.stored {
            *loads.entry(*node).or_default() += self.size(*subgroup).1;
        }
        loads
    }

    fn fullest_over_mean(&self) -> f64 {
        let loads = self.loads();
        *loads.values().max().unwrap() as f64 * self.conditions.members.len() as f64
            / loads.values().sum::<u64>() as f64
    }

    fn wipe(&mut self, node: NodeId) {
        self.conditions.members.remove(&node);
        self.stored.retain(|(_, holder)| *holder != node);
    }

    fn copy(&mut self) {
        let mut loads = self.loads();
        self.refused.clear();
        self.conditions
            .free_space
            .values_mut()
            .for_each(|space| *space = FreeSpace::Scarce);

        let wanted = self
            .holders
            .iter()
            .flat_map(|(subgroup, nodes)| nodes.iter().map(|node| (*subgroup, *node)));
        for (subgroup, node) in Vec::from_iter(wanted.filter(|copy| !self.stored.contains(copy))) {
            let (_, bytes) = self.size(subgroup);
            let load = loads.entry(node).or_default();
            if *load + bytes > self.capacity {
                self.refused.insert((subgroup, node));
                self.conditions.free_space.insert(node, FreeSpace::Full);
            } else if self.conditions.members.get(&node) == Some(&Fitness::Fit) {
                *load += bytes;
                self.copied_bytes += bytes;
                self.stored.insert((subgroup, node));
            }
        }
    }

    /// Applies one plan, and checks that it gives up no needed copy. Returns whether anything has
    /// changed.
    fn turn(&mut self) -> bool {
        let held = |(subgroup, holders)| HeldSubgroup {
            subgroup,
            holders,
            pins: self.size(subgroup).0,
        };
        let all = Vec::from_iter(self.holders.clone().into_iter().map(held));
        let mut planner = std::mem::take(&mut self.planner);
        let changes = planner.plan(&self.conditions, &all, &*self);
        self.planner = planner;

        let able = self
            .conditions
            .members
            .values()
            .filter(|is| matches!(is, Fitness::Fit | Fitness::Away))
            .count();
        for (subgroup, change) in &changes {
            let before = self.holders.remove(subgroup).unwrap();
            let having = Vec::from_iter(
                before
                    .iter()
                    .copied()
                    .filter(|node| self.stored.remove(&(*subgroup, *node))),
            );
            let (parts, holders) = match change {
                Change::Holders(holders) => (vec![*subgroup], holders),
                Change::Split => (subgroup.halves().unwrap().to_vec(), &before),
            };

            let kept = Vec::from_iter(having.iter().filter(|node| holders.contains(node)));
            assert!(
                kept.len()
                    >= having
                        .len()
                        .min(able.clamp(1, self.conditions.copies.target)),
                "{change:?}"
            );
            for part in parts {
                self.holders.insert(part, holders.clone());
                self.stored.extend(kept.iter().map(|node| (part, **node)));
            }
        }
        !changes.is_empty()
    }

    /// Returns the bytes that were copied.
    fn settle(&mut self) -> u64 {
        for _ in 0..200 {
            self.copy();
            if !self.turn() {
                return std::mem::take(&mut self.copied_bytes);
            }
        }
        panic!("the placement never settles");
    }
}

#[test]
fn a_growing_cluster_stays_even_and_copies_little_more_than_it_must() {
    let mut world = World::new(8, GROUPS);
    world.pin(1, 12_000, 256 * MIB);
    let total = world.settle();
    assert_eq!(world.holders.len(), GROUPS);

    for (before, workers) in [(8, 30), (30, 31)] {
        world
            .conditions
            .members
            .extend((before..workers).map(|n| (NodeId(n), Fitness::Fit)));
        let least = total / workers * (workers - before);
        let copied = world.settle();
        assert!(
            copied < least / 10 * 11,
            "{copied} bytes were copied, where {least} do"
        );
        assert!(world.fullest_over_mean() < 1.1, "{:?}", world.loads());
    }
    assert_eq!(world.holders.len(), 4 * GROUPS);

    let lost = world.loads()[&NodeId(3)];
    world.wipe(NodeId(3));
    assert!(world.settle() < lost / 10 * 11);

    world.planner = Planner::default();
    assert!(!world.turn(), "a new leader moves nothing");
}

#[test]
#[ignore = "slow; .ci/run slow runs it"]
fn a_thousand_workers_share_100_terabytes_evenly() {
    let mut world = World::new(1_000, GROUPS);
    world.pin(1, 372_529, 256 * MIB);
    world.settle();

    let excess = (world.fullest_over_mean() - 1.0) * 100.0;
    println!("the fullest worker is {excess:.1} % above the mean");
    assert!(excess < 10.0);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn five_of_six_small_workers_keep_two_copies_of_what_nearly_fills_them() {
    for seed in 0..16 {
        let mut world = World {
            capacity: 240 * MIB,
            ..World::new(6, GROUPS)
        };
        world.settle();
        let parts = 100 + seed % 16 * 10;
        world.pin(seed, parts, 500 * MIB / parts);
        world.settle();

        world.wipe(NodeId(seed % 6));
        world.settle();
        assert_eq!(
            (world.stored.len(), world.refused.len()),
            (2 * GROUPS, 0),
            "seed {seed}: {:?}",
            world.loads()
        );
    }
}

#[test]
fn loads_follow_capacity() {
    let mut world = World::new(4, GROUPS);
    world.pin(1, 5_000, MIB);
    let total = world.settle();

    let capacities = BTreeMap::from_iter((0..).map(NodeId).zip([1, 2, 3, 4]));
    let sites = capacities
        .iter()
        .map(|(node, &capacity)| {
            (
                *node,
                Site {
                    zone: None,
                    capacity,
                },
            )
        })
        .collect();
    world.conditions.topology = Topology::new(Vec::new(), &sites);
    world.settle();

    for (node, load) in world.loads() {
        assert!(
            load.abs_diff(total / 10 * capacities[&node]) < load / 10,
            "{:?}",
            world.loads()
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        cases: 48,
        ..Default::default()
    })]

    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn no_history_of_members_and_leaders_costs_a_needed_copy_and_each_settles(
        sites in prop::collection::vec((0u8..4, 1u64..9), 2..24),
        masters in 0u64..3,
        target in 1usize..4,
        pins in 0u64..6_000,
        history in prop::collection::vec((any::<u64>(), 0usize..9), 0..20),
    ) {
        let count = sites.len() as u64;
        let site = |(zone, capacity): (u8, u64)| Site {
            zone: (zone > 0).then(|| zone.to_string()),
            capacity,
        };
        let sites = (0..).map(NodeId).zip(sites.into_iter().map(site)).collect();
        let mut world = World::new(count / 2, 8);
        world.conditions.topology = Topology::new((0..masters).map(NodeId).collect(), &sites);
        world.conditions.copies = Copies { min: 1, target, max: target + 1 };
        world.pin(count, pins, MIB);

        let states = [Fitness::Fit, Fitness::Fit, Fitness::Away, Fitness::Lost, Fitness::Leaving];
        for (node, event) in history {
            match states.get(event) {
                Some(fitness) => {
                    world.conditions.members.insert(NodeId(node % count), *fitness);
                }
                None if event == 5 => world.planner = Planner::default(),
                None => world.copy(),
            }
            world.turn();
        }
        world.settle();

        world.conditions.members.extend(sites.keys().map(|node| (*node, Fitness::Fit)));
        world.settle();
        let topology = &world.conditions.topology;
        for holders in world.holders.values() {
            prop_assert_eq!(holders.len(), target.min(sites.len()));
            prop_assert_eq!(topology.spread(holders), target.min(topology.spread(sites.keys())));
        }
    }
}

#[test]
fn a_group_splits_while_its_move_waits_for_a_silent_holder() {
    let mut world = World::new(8, GROUPS);
    world.pin(1, 6_000, MIB);
    let total = world.settle();

    world.conditions.mode = Mode::Balance;
    world.conditions.members.insert(NodeId(8), Fitness::Fit);
    assert!(world.turn());

    world.conditions.mode = Mode::Split;
    world.conditions.members.insert(NodeId(0), Fitness::Away);
    let copied = world.settle();
    assert_eq!(world.holders.len(), 2 * GROUPS);

    world.conditions.members.insert(NodeId(0), Fitness::Fit);
    assert!(
        copied + world.settle() < total / 8,
        "the moves have begun again"
    );
}
