//! Tests of the leader's view of the copies, and a seeded simulation: rebalancing takes no pin below its minimum.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::cluster::{
    plan::placement::{Fitness, next_holders},
    replication::{groups::batch, wire::HeldGroups},
    state::Event,
};

#[test]
fn missed_events_are_noticed_within_a_batch() {
    let (sender, mut events) = tokio::sync::broadcast::channel(4);
    let send = |count: u64| (0..count).for_each(|index| drop(sender.send((index, Event::Reloaded))));
    send(4);
    let first = events.try_recv().unwrap();
    assert_eq!(batch(first.clone(), &mut events).unwrap().len(), 4);
    send(5);
    assert!(batch(first, &mut events).is_none());
}

/// The one pin.
const PIN: PinId = PinId([0; 32]);

fn group() -> Group {
    Group::of(&PIN)
}

#[test]
fn a_holder_that_was_taken_back_is_not_shown_as_pinned_by_its_old_report() {
    let (mut groups, stays, returns) = (Groups::default(), NodeId(1), NodeId(2));
    groups.set_holders(0, 5, [(group(), vec![stays, returns])].into());
    groups.set_holders(0, 6, [(group(), vec![stays])].into());
    groups.set_holders(0, 7, [(group(), vec![stays, returns])].into());
    let states = |version| {
        let report =
            ReplicaReport { groups: vec![GroupVersion { group: group(), version }], ..ReplicaReport::default() };
        let state = |(_, since)| crate::cluster::replication::server::state_of(&report, &PIN, 0, since).0;
        groups.holders_since(group()).iter().copied().map(state).collect::<Vec<_>>()
    };
    assert_eq!([states(5), states(7)], [["pinned", "copying"], ["pinned", "pinned"]]);
}

/// Otherwise the others would count as complete, and the lost holder be dropped with the only copy.
#[test]
fn a_lost_holder_may_have_a_failed_pin_unless_another_holder_is_leaving() {
    let (leader, failed, silent) = (Progress::default(), NodeId(1), NodeId(2));
    leader.groups.send_modify(|groups| groups.set_holders(0, 1, [(group(), vec![failed, silent])].into()));
    leader.report(failed, ReplicaReport { failed: vec![(PIN, String::new())], open: 1, ..ReplicaReport::default() }, 0);
    let ignored = |one, other| leader.unavailable(&[(failed, one), (silent, other)].into(), 0).contains(&PIN);
    assert!(ignored(Fitness::Leaving, Fitness::Lost));
    assert!(!ignored(Fitness::Fit, Fitness::Lost));
    assert!(!ignored(Fitness::Leaving, Fitness::Away));
}

/// The stages of a worker's call to the leader; each takes any time.
#[derive(Default)]
enum Call {
    #[default]
    None,
    Reporting(ReplicaReport),
    Waiting,
    Answered(HeldGroups),
}

#[derive(Default)]
struct Worker {
    groups: Vec<GroupVersion>,
    has_copy: bool,
    call: Call,
}

impl Worker {
    fn step(&mut self, node: NodeId, leader: &Progress) {
        self.call = match std::mem::take(&mut self.call) {
            Call::None => {
                let missing = Vec::from_iter(self.groups.first().filter(|_| !self.has_copy).map(|_| PIN));
                let (groups, open) = (self.groups.clone(), missing.len() as u64);
                Call::Reporting(ReplicaReport { groups, missing, open, ..ReplicaReport::default() })
            }
            Call::Reporting(report) => {
                leader.report(node, report, 0);
                Call::Waiting
            }
            Call::Waiting => Call::Answered(leader.groups.borrow().of(node)),
            Call::Answered(held) => {
                self.has_copy &= !held.groups.is_empty();
                self.groups = held.groups;
                Call::None
            }
        };
    }
}

/// Workers fall silent, are drained and come back. None loses its disk.
#[test]
fn no_pin_falls_below_its_minimum_while_its_holders_change() {
    let mut given_up = 0;
    for seed in 0..200 {
        let (rng, leader) = (&mut StdRng::seed_from_u64(seed), Progress::default());
        let min = rng.random_range(1..3);
        let target = min + rng.random_range(0..2);
        let copies = Copies { min, target, max: target + 1 };
        let mut workers: [Worker; 4] = Default::default();
        let mut members: BTreeMap<_, _> = (0..4).map(|node| (NodeId(node), Fitness::Fit)).collect();
        let count = |workers: &[Worker]| workers.iter().filter(|worker| worker.has_copy).count();
        for index in 1..1_500 {
            let (node, before) = (NodeId(rng.random_range(0..4)), count(&workers));
            let worker = &mut workers[node.0 as usize];
            match rng.random_range(0..12) {
                0 => {
                    let states = [Fitness::Fit, Fitness::Fit, Fitness::Away, Fitness::Lost, Fitness::Leaving];
                    members.insert(node, states[rng.random_range(0..states.len())]);
                }
                1 => worker.has_copy |= !worker.groups.is_empty(),
                2 | 3 => {
                    let (holders, complete) = (leader.groups.borrow().holders(group()), leader.complete(0));
                    let next = next_holders(0, &holders, &members, |node| complete.of(group()).contains(&node), copies);
                    if next != holders {
                        leader.groups.send_modify(|groups| groups.set_holders(0, index, [(group(), next)].into()));
                    }
                }
                _ => worker.step(node, &leader),
            }
            let after = count(&workers);
            assert!(after >= before.min(min), "seed {seed}, step {index}: {after} copies are left, {copies:?}");
            given_up += before.saturating_sub(after);
        }
    }
    assert!(given_up > 500, "only {given_up} copies were given up");
}
