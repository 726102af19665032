//! Tests of the leader's view of the copies, and a seeded simulation: no change of members costs a
//! needed copy.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use ipfs_kit_cluster::{
    link::pin_messages::{
        GroupVersion,
        ReplicaState::{Copying, Pinned},
    },
    state::{Event, subgroup::Placed},
};

use super::*;
use crate::{
    groups::follower::batch,
    placement::{Fitness, next_holders_with},
    sites::Topology,
};

impl Groups {
    fn set_holders(&mut self, byte: u8, revision: u64, holders: BTreeMap<Group, Vec<NodeId>>) {
        let whole = |(group, holders)| {
            (
                group,
                vec![Placed {
                    subgroup: Subgroup::whole(group),
                    holders,
                    revision,
                }],
            )
        };
        self.place(byte, revision, holders.into_iter().map(whole).collect());
    }
}

#[test]
fn missed_events_are_noticed_within_a_batch() {
    let (sender, mut events) = tokio::sync::broadcast::channel(4);
    let send =
        |count: u64| (0..count).for_each(|index| drop(sender.send((index, Event::Reloaded))));

    send(4);
    let first = events.try_recv().unwrap();
    assert_eq!(batch(first.clone(), &mut events).unwrap().len(), 4);

    send(5);
    assert!(batch(first, &mut events).is_none());
}

/// The one pin. Eight zeros after the first byte would put it outside the default pool's range.
const PIN: PinId = {
    let mut id = [1; 32];
    id[0] = 0;
    PinId(id)
};

fn group() -> Group {
    Group::of(&PIN)
}

#[test]
fn a_holder_that_was_taken_back_is_not_shown_as_pinned_by_its_old_report() {
    let mut groups = Groups::default();
    let stays = NodeId(1);
    let returns = NodeId(2);
    groups.set_holders(0, 5, [(group(), vec![stays, returns])].into());
    groups.set_holders(0, 6, [(group(), vec![stays])].into());
    groups.set_holders(0, 7, [(group(), vec![stays, returns])].into());

    let states = |version| {
        let report = ReplicaReport {
            groups: vec![GroupVersion {
                group: group(),
                version,
            }],
            ..ReplicaReport::default()
        };
        let state = |(_, since)| crate::status::state_of(&report, &PIN, 0, since).0;
        groups
            .holders_of(&PIN)
            .iter()
            .copied()
            .map(state)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        [states(5), states(7)],
        [[Pinned, Copying], [Pinned, Pinned]]
    );
}

/// Otherwise new holders would count as complete without the pin, and the old one release what is
/// left of it.
#[test]
fn a_pin_whose_only_copy_is_damaged_keeps_its_group_from_moving() {
    use ipfs_kit_cluster::local::options::CopyError;

    use crate::replicas::Replicas;

    let mut replicas = Replicas::default();
    replicas.add_damaged(PIN, ipfs_kit_base::Cid::default());
    replicas.due(0);
    replicas.done(
        &PIN,
        Some(Err(CopyError {
            reason: "no peer has it ".repeat(99),
            full: false,
        })),
        0,
        0.0,
    );
    assert_eq!(replicas.report().failed.len(), 1);

    let leader = Progress::default();
    let holder = NodeId(1);
    leader
        .groups
        .send_modify(|groups| groups.set_holders(0, 1, [(group(), vec![holder])].into()));
    leader.report(holder, replicas.report(), 0);
    assert_eq!(
        leader.unavailable(&[(holder, Fitness::Leaving)].into(), 0),
        BTreeSet::new()
    );
}

/// Otherwise the others would count as complete, and the lost holder be dropped with the only copy.
#[test]
fn a_lost_holder_may_have_a_failed_pin_unless_another_holder_is_leaving() {
    let leader = Progress::default();
    let failed = NodeId(1);
    let silent = NodeId(2);
    leader
        .groups
        .send_modify(|groups| groups.set_holders(0, 1, [(group(), vec![failed, silent])].into()));
    leader.report(
        failed,
        ReplicaReport {
            failed: vec![(PIN, String::new())],
            open: 1,
            ..ReplicaReport::default()
        },
        0,
    );

    let ignored = |one, other| {
        leader
            .unavailable(&[(failed, one), (silent, other)].into(), 0)
            .contains(&PIN)
    };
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
    /// Whether its copy is from a former role.
    orphan: bool,
    call: Call,
}

impl Worker {
    fn step(
        &mut self,
        node: NodeId,
        leader: &Progress,
        copies: Copies,
        members: &BTreeMap<NodeId, Fitness>,
    ) {
        self.call = match std::mem::take(&mut self.call) {
            Call::None => {
                let missing =
                    Vec::from_iter(self.groups.first().filter(|_| !self.has_copy).map(|_| PIN));
                let groups = self.groups.clone();
                let open = missing.len() as u64;
                Call::Reporting(ReplicaReport {
                    groups,
                    missing,
                    open,
                    ..ReplicaReport::default()
                })
            }
            Call::Reporting(report) => {
                leader.report(node, report, 0);
                Call::Waiting
            }
            Call::Waiting => {
                let orphans = self.orphan.then(group).into_iter().collect();
                let covered =
                    leader.covered(orphans, copies, |node| members.contains_key(&node), 0);
                Call::Answered(HeldGroups {
                    covered,
                    ..leader.groups.borrow().of(node)
                })
            }
            Call::Answered(held) => {
                self.orphan &= held.groups.is_empty() && held.covered.is_empty();
                self.has_copy &= self.orphan || !held.groups.is_empty();
                self.groups = held.groups;
                Call::None
            }
        };
    }
}

/// Members join, fall silent, fill up, are drained, come back and switch roles. None loses its
/// disk.
#[test]
#[ignore = "slow; .ci/run long runs it"]
fn no_join_drain_or_role_change_takes_a_pin_below_its_target_while_a_member_could_hold_it() {
    use Fitness::{Away, Failing, Fit, Leaving, Lost};

    let mut given_up = 0;
    for seed in 0..200 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let leader = Progress::default();
        let min = rng.random_range(1..3);
        let target = min + rng.random_range(0..2);
        let copies = Copies {
            min,
            target,
            max: target + rng.random_range(0..2),
        };
        let mut masters: Vec<NodeId> = (0..rng.random_range(1..4)).map(NodeId).collect();
        let mut members: BTreeMap<_, _> = masters.iter().map(|node| (*node, Fit)).collect();
        let mut nodes: Vec<(NodeId, Worker)> = masters
            .iter()
            .map(|node| (*node, Worker::default()))
            .collect();
        let count =
            |nodes: &[(NodeId, Worker)]| nodes.iter().filter(|(_, node)| node.has_copy).count();

        // The copies that must stay: fewer than the target only once the leader has had too few
        // members for it.
        let mut floor = target;
        for index in 10..1_500 {
            let size = nodes.len();
            let before = count(&nodes);
            let calm = index > 800;
            let (node, worker) = &mut nodes[rng.random_range(0..size)];
            match rng.random_range(if calm { 6 } else { 0 }..64) {
                0 if size < 5 => {
                    members.insert(NodeId(index), Fit);
                    nodes.push((NodeId(index), Worker::default()));
                }
                1 => {
                    members.remove(node);
                    members.insert(NodeId(index), Fit);
                    masters.extend((!masters.contains(node)).then_some(NodeId(index)));
                    *node = NodeId(index);
                    *worker = Worker {
                        has_copy: worker.has_copy,
                        orphan: worker.has_copy,
                        ..Worker::default()
                    };
                }
                0..6 => {
                    members.insert(
                        *node,
                        [Fit, Fit, Fit, Away, Failing, Lost, Leaving][rng.random_range(0..7)],
                    );
                }
                6..14 => worker.has_copy |= !worker.groups.is_empty() && members[node] == Fit,
                14..24 => {
                    let holders = leader.groups.borrow().holders(Subgroup::whole(group()));
                    let complete = leader.complete(0);
                    let is_complete = |node| complete.of(Subgroup::whole(group())).contains(&node);
                    let topology = Topology::new(masters.to_vec(), &Default::default());
                    let next =
                        next_holders_with(&topology, 0, &holders, &members, is_complete, copies);

                    if holders
                        .iter()
                        .any(|node| members.get(node) == Some(&Leaving) && !next.contains(node))
                    {
                        floor = floor
                            .min(
                                members
                                    .values()
                                    .filter(|is| !matches!(is, Lost | Leaving))
                                    .count(),
                            )
                            .max(min);
                    }
                    if next != holders {
                        leader.groups.send_modify(|groups| {
                            groups.set_holders(0, index, [(group(), next)].into())
                        });
                    }
                }
                _ => worker.step(*node, &leader, copies, &members),
            }
            if index == 800 {
                members
                    .values_mut()
                    .filter(|is| **is == Away)
                    .for_each(|is| *is = Lost);
            }

            let after = count(&nodes);
            assert!(
                after >= before.min(floor),
                "seed {seed}, step {index}: {after} copies are left, {copies:?}"
            );
            given_up += before.saturating_sub(after);
        }

        nodes.retain(|(node, _)| members[node] == Fit);
        assert!(
            count(&nodes) >= target.min(nodes.len()),
            "seed {seed}: masters do not fill up"
        );
        nodes.retain(|(node, _)| !masters.contains(node));
        assert!(
            count(&nodes) >= target.min(nodes.len()),
            "seed {seed}: workers do not go first"
        );
    }
    assert!(given_up > 200, "only {given_up} copies were given up");
}

/// One group, with pins added, subgroups split and holders changed while members read, copy and
/// report at any time.
#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_report_of_a_split_group_never_counts_for_a_pin_that_the_member_lacks() {
    use crate::status::state_of;

    let id = |position| group().last_id_at(position);
    let nodes = [0, 1, 2].map(NodeId);
    let mut shown = 0;
    for seed in 0..30 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let leader = Progress::default();
        let mut placed = vec![Placed::nowhere(group())];
        let mut pins: BTreeMap<u8, u64> = BTreeMap::new();
        let mut stored = nodes.map(|_| BTreeSet::<u8>::new());

        let shown_as_pinned = |pins: &BTreeMap<u8, u64>| {
            let mut copies = Vec::new();
            for (position, index) in pins {
                for (node, since) in leader.groups.borrow().holders_of(&id(*position)) {
                    let report = leader.reported(*node, 0).unwrap_or_default();
                    if state_of(&report, &id(*position), *index, *since).0 == Pinned {
                        copies.push((*position, *node));
                    }
                }
            }
            copies
        };

        for revision in 1..150 {
            let before = shown_as_pinned(&pins);
            let at = rng.random_range(0..placed.len());
            let node = nodes[rng.random_range(0..nodes.len())];
            let event = rng.random_range(0..8);
            match (event, placed[at].subgroup.halves()) {
                (0, Some(halves)) => {
                    let halves = halves.map(|subgroup| Placed {
                        subgroup,
                        revision,
                        ..placed[at].clone()
                    });
                    placed.splice(at..=at, halves);
                }
                (1 | 2, _) => {
                    placed[at].holders =
                        nodes.into_iter().filter(|_| rng.random_bool(0.6)).collect();
                    placed[at].revision = revision;
                }
                (3, _) => {
                    let position = rng.random();
                    pins.insert(position, revision);
                    leader.groups.send_modify(|groups| {
                        groups.touch(&id(position), revision, &mut Affected::new())
                    });
                }
                _ => {
                    let held = placed
                        .iter()
                        .filter(|placed| placed.holders.contains(&node));
                    let listed = held.flat_map(|placed| {
                        pins.range(placed.subgroup.first..=placed.subgroup.last)
                    });
                    let share: BTreeSet<u8> = listed.map(|(position, _)| *position).collect();
                    let own = &mut stored[node.0 as usize];
                    *own = share
                        .iter()
                        .copied()
                        .filter(|pin| own.contains(pin) || rng.random_bool(0.5))
                        .collect();

                    // Half of the reports are lost.
                    if event > 5 {
                        let missing = Vec::from_iter(share.difference(own).copied().map(id));
                        let groups = leader.groups.borrow().of(node).groups;
                        let report = ReplicaReport {
                            groups,
                            open: missing.len() as u64,
                            missing,
                            ..Default::default()
                        };
                        leader.report(node, report, 0);
                    }
                }
            }
            leader.groups.send_modify(|groups| {
                drop(groups.place(0, revision, [(group(), placed.clone())].into()))
            });

            let mut counted = shown_as_pinned(&pins);
            assert!(
                event != 0 || counted == before,
                "seed {seed}: a split has changed the status"
            );
            let complete = leader.complete(0);
            for position in pins.keys() {
                let holders = complete.of(complete.groups.subgroup_of(&id(*position)));
                counted.extend(holders.into_iter().map(|node| (*position, node)));
            }
            assert!(
                counted
                    .iter()
                    .all(|(pin, node)| stored[node.0 as usize].contains(pin)),
                "seed {seed}, {revision}"
            );
            shown += counted.len();
        }
    }
    assert!(shown > 10_000, "only {shown} copies were counted");
}

#[test]
fn a_new_pin_wakes_only_the_holders_of_its_subgroup() {
    let single = |at: u8| Placed {
        subgroup: Subgroup {
            group: group(),
            first: at,
            last: at,
        },
        holders: vec![NodeId(at.into())],
        revision: 1,
    };
    let mut groups = Groups::default();
    groups.place(
        0,
        1,
        [(group(), (0..=u8::MAX).map(single).collect())].into(),
    );

    let mut affected = Affected::new();
    groups.touch(&group().last_id_at(7), 2, &mut affected);
    assert_eq!(affected, [NodeId(7)].into());
    assert_eq!(
        [7, 8].map(|node| groups.of(NodeId(node)).groups[0].version),
        [2, 1]
    );
}
