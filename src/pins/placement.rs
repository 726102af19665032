//! Sans-IO: which members hold the copies of the cluster's pins.
//!
//! A pin belongs to one of the [`GROUPS`] groups of its pool by the first byte of its id, and the
//! log maps groups to members: the loss of a member changes a few hundred rows, not one for each
//! pin. Each group ranks the members by their loads.

use std::collections::BTreeMap;

use ipfs_kit_base::NodeId;

use super::sites::Topology;

pub use ipfs_kit_cluster::state::group::Copies;

/// The number of groups of a pool.
pub const GROUPS: usize = 256;

/// Whether a member can hold copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fitness {
    /// The member is alive and takes copies.
    Fit,
    /// The member is unresponsive, but may come back soon.
    Away,
    /// The member cannot copy what another holder of the group has. It keeps trying, but does not
    /// count as a copy.
    Failing,
    /// The member has been unresponsive for long. It stays a holder until its copies are made
    /// elsewhere.
    Lost,
    /// The member is drained. Its copies move to other members, if there are
    /// enough.
    Leaving,
}

/// As [`next_holders_with`], without zones and masters.
#[cfg(test)]
pub(crate) fn next_holders(
    group: u8,
    holders: &[NodeId],
    members: &BTreeMap<NodeId, Fitness>,
    complete: impl Fn(NodeId) -> bool,
    copies: Copies,
) -> Vec<NodeId> {
    next_holders_with(
        &Topology::default(),
        group,
        holders,
        members,
        complete,
        copies,
    )
}

/// As [`next_holders_by`], in an arbitrary order of the members that depends on the group.
#[cfg(test)]
pub(super) fn next_holders_with(
    topology: &Topology,
    group: u8,
    holders: &[NodeId],
    members: &BTreeMap<NodeId, Fitness>,
    complete: impl Fn(NodeId) -> bool,
    copies: Copies,
) -> Vec<NodeId> {
    next_holders_by(
        topology,
        &|node| std::cmp::Reverse(super::sites::rank(group.into(), node)),
        holders,
        members,
        complete,
        copies,
    )
}

/// The next holders of a group, in ascending order: one step from the current ones. `complete`
/// tells whether a holder has every pin of the group.
///
/// The group prefers the members that are lowest in `order`, in as many zones as possible. Masters
/// hold only the copies for which there are too few workers, or which add a zone.
pub(super) fn next_holders_by<K: Ord>(
    topology: &Topology,
    order: &impl Fn(NodeId) -> K,
    holders: &[NodeId],
    members: &BTreeMap<NodeId, Fitness>,
    complete: impl Fn(NodeId) -> bool,
    copies: Copies,
) -> Vec<NodeId> {
    let has_fitness = |node: &NodeId, fitness| members.get(node) == Some(&fitness);

    // Removed members hold nothing any more.
    let mut next: Vec<NodeId> = holders
        .iter()
        .copied()
        .filter(|node| members.contains_key(node))
        .collect();
    let fit: Vec<NodeId> = members
        .iter()
        .filter(|(_, fitness)| **fitness == Fitness::Fit)
        .map(|(node, _)| *node)
        .collect();

    // A holder that is away counts only while the minimum of copies is on fit members.
    let has_min = next
        .iter()
        .filter(|node| has_fitness(node, Fitness::Fit))
        .count()
        >= copies.min;
    let counts = |node: &NodeId| {
        has_fitness(node, Fitness::Fit) || has_min && has_fitness(node, Fitness::Away)
    };
    let counted: Vec<NodeId> = next.iter().copied().filter(counts).collect();
    let target = copies.target;
    let added = additions(topology, order, &counted, &fit, target);

    let holder_with = |fitness| next.iter().copied().find(|node| has_fitness(node, fitness));
    // A failing holder does not stand for its zone.
    let ranked = if topology.has_zones() {
        &counted
    } else {
        &next
    };
    let surplus = topology
        .best(order, &[], ranked, ranked.len())
        .pop()
        .filter(|_| counted.len() > target);

    if !added.is_empty() {
        next.extend(added);
    } else if let Some(dropped) = holder_with(Fitness::Leaving)
        .or(holder_with(Fitness::Lost))
        .or(surplus)
    {
        // Drop a holder only when enough others have every pin. Unresponsive and failing members
        // may recover, so they count as able.
        let able = members
            .values()
            .filter(|fitness| !matches!(fitness, Fitness::Lost | Fitness::Leaving))
            .take(target)
            .count();
        let staying = next
            .iter()
            .filter(|node| **node != dropped && has_fitness(node, Fitness::Fit));
        let others: Vec<NodeId> = staying
            .clone()
            .copied()
            .filter(|node| complete(*node))
            .collect();
        let keeps_zones = topology.spread(&others) >= topology.spread(staying).min(target);

        // No operator waits for a lost member to be empty, and it may come back with the only copy.
        let needed = if has_fitness(&dropped, Fitness::Lost) {
            copies.target
        } else {
            able
        };
        if others.len() >= needed.max(copies.min).max(1) && keeps_zones {
            next.retain(|node| *node != dropped);
        }
    } else if next.len() < copies.max
        && next
            .iter()
            .all(|node| has_fitness(node, Fitness::Fit) && complete(*node))
    {
        // A member that ranks higher takes a copy; the one that ranks lowest gives it up
        // afterwards.
        next.extend(
            topology
                .best(order, &[], &fit, target)
                .into_iter()
                .find(|node| !next.contains(node)),
        );
    }

    next.sort_unstable();
    next
}

/// The fit members that a group needs beside the holders that count.
fn additions<K: Ord>(
    topology: &Topology,
    order: &impl Fn(NodeId) -> K,
    counted: &[NodeId],
    fit: &[NodeId],
    target: usize,
) -> Vec<NodeId> {
    let (workers, masters): (Vec<NodeId>, Vec<NodeId>) =
        counted.iter().partition(|node| !topology.is_master(node));
    let mut zones = topology.spread(counted);
    if workers.len() >= target && (!topology.has_zones() || zones >= target) {
        return Vec::new();
    }

    // A worker also takes a copy that a master has, unless that is the only one in its zone.
    let replaceable = masters.len() - (zones - topology.spread(&workers));
    let candidates: Vec<NodeId> = fit
        .iter()
        .copied()
        .filter(|node| !counted.contains(node))
        .collect();

    let mut holders = counted.to_vec();
    for node in topology.best(order, counted, &candidates, target) {
        let adds_zone = zones < target && topology.spread(holders.iter().chain([&node])) > zones;
        let max_holders = if topology.is_master(&node) {
            target
        } else {
            target + replaceable
        };
        if !adds_zone && holders.len() >= max_holders {
            break;
        }
        zones += usize::from(adds_zone);
        holders.push(node);
    }
    holders.split_off(counted.len())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const COPIES: Copies = Copies {
        min: 1,
        target: 2,
        max: 3,
    };

    fn members(count: u64) -> BTreeMap<NodeId, Fitness> {
        (1..=count).map(|n| (NodeId(n), Fitness::Fit)).collect()
    }

    /// Steps until nothing changes; each new holder is complete after its step.
    fn settled(
        group: u8,
        mut holders: Vec<NodeId>,
        members: &BTreeMap<NodeId, Fitness>,
        copies: Copies,
    ) -> Vec<NodeId> {
        for _ in 0..50 {
            let next = next_holders(group, &holders, members, |_| true, copies);
            if next == holders {
                return holders;
            }
            holders = next;
        }
        panic!("group {group} never settles: {holders:?}");
    }

    #[test]
    fn groups_spread_evenly_and_few_move_when_members_change() {
        let place =
            |members: &BTreeMap<NodeId, Fitness>, from: &[Vec<NodeId>]| -> Vec<Vec<NodeId>> {
                let from = |group: u8| from.get(usize::from(group)).cloned().unwrap_or_default();
                (0..=255)
                    .map(|group| settled(group, from(group), members, COPIES))
                    .collect()
            };
        let held = |placed: &[Vec<NodeId>], n: u64| {
            placed
                .iter()
                .filter(|holders| holders.contains(&NodeId(n)))
                .count()
        };

        let ten = place(&members(10), &[]);
        assert!(ten.iter().all(|holders| holders.len() == 2));
        assert!(
            (1..=10).all(|n| (30..=75).contains(&held(&ten, n))),
            "{ten:?}"
        );

        // The eleventh takes its share, and nothing else moves.
        let eleven = place(&members(11), &ten);
        let moved = ten
            .iter()
            .zip(&eleven)
            .filter(|(before, after)| before != after)
            .count();
        assert_eq!(moved, held(&eleven, 11));
        assert!((30..=75).contains(&moved), "{moved}");

        let mut without = members(11);
        without.remove(&NodeId(11));
        assert_eq!(place(&without, &eleven), ten);
    }

    #[test]
    fn copies_are_made_before_others_go() {
        let mut four = members(4);
        let holders = settled(7, Vec::new(), &four, COPIES);
        let first = holders[0];
        let second = holders[1];

        // Silence is no loss while enough are there.
        four.insert(first, Fitness::Away);
        assert_eq!(next_holders(7, &holders, &four, |_| true, COPIES), holders);
        let strict = Copies { min: 2, ..COPIES };
        assert_eq!(
            next_holders(7, &holders, &four, |_| true, strict).len(),
            3,
            "below the minimum it is repaired at once"
        );

        four.insert(first, Fitness::Leaving);
        let three = next_holders(7, &holders, &four, |_| true, COPIES);
        assert!(three.len() == 3 && three.contains(&first));
        assert_eq!(
            next_holders(7, &three, &four, |node| node == second, COPIES),
            three,
            "the new copy is not complete"
        );
        let two = next_holders(7, &three, &four, |_| true, COPIES);
        assert!(two.len() == 2 && !two.contains(&first));

        // The last copy stays, wherever it is.
        let last = BTreeMap::from([(first, Fitness::Leaving)]);
        assert_eq!(next_holders(7, &[first], &last, |_| true, COPIES), [first]);
    }

    #[test]
    fn a_drained_holder_waits_for_a_silent_member_to_take_its_copy() {
        let [fit, drained, silent] = [1, 2, 3].map(NodeId);
        let mut three = BTreeMap::from([
            (fit, Fitness::Fit),
            (drained, Fitness::Leaving),
            (silent, Fitness::Away),
        ]);
        assert_eq!(
            settled(7, vec![fit, drained], &three, COPIES),
            [fit, drained]
        );
        three.insert(silent, Fitness::Fit);
        assert_eq!(
            settled(7, vec![fit, drained], &three, COPIES),
            [fit, silent]
        );

        // With no member to wait for, the drain ends.
        three.insert(silent, Fitness::Leaving);
        assert_eq!(settled(7, vec![fit, drained], &three, COPIES), [fit]);
    }

    #[test]
    fn a_silent_holder_stays_when_no_member_can_replace_it() {
        let [fit, silent, third] = [1, 2, 3].map(NodeId);
        for fitness in [Fitness::Away, Fitness::Lost] {
            let two = BTreeMap::from([(fit, Fitness::Fit), (silent, fitness)]);
            assert!(
                (0..=255)
                    .all(|group| settled(group, vec![fit, silent], &two, COPIES) == [fit, silent])
            );
        }

        // It does not hold up a drain, and goes when another member has its copy.
        let mut three = BTreeMap::from([
            (fit, Fitness::Fit),
            (silent, Fitness::Lost),
            (third, Fitness::Leaving),
        ]);
        assert_eq!(
            settled(7, vec![fit, silent, third], &three, COPIES),
            [fit, silent]
        );
        three.insert(third, Fitness::Fit);
        assert_eq!(settled(7, vec![fit, silent], &three, COPIES), [fit, third]);
    }

    proptest! {
        #[test]
        fn no_step_gives_up_a_needed_copy(
            fitness in prop::collection::vec(0u8..5, 1..9), held in any::<u16>(), done in any::<u16>(),
            group in any::<u8>(), min in 1usize..4, more in 0usize..3, spare in 0usize..3,
        ) {
            let copies = Copies { min, target: min + more, max: min + more + spare };
            let kinds =
                [Fitness::Fit, Fitness::Away, Fitness::Failing, Fitness::Lost, Fitness::Leaving];
            let fitness = fitness.iter().map(|kind| kinds[usize::from(*kind)]);
            let members: BTreeMap<NodeId, Fitness> = (1..).map(NodeId).zip(fitness).collect();
            let bit = |bits: u16, node: NodeId| bits >> node.0 & 1 == 1;
            let holders: Vec<NodeId> =
                members.keys().copied().filter(|node| bit(held, *node)).collect();

            let next = next_holders(group, &holders, &members, |node| bit(done, node), copies);
            let before: BTreeSet<_> = holders.iter().collect();
            let after: BTreeSet<_> = next.iter().collect();

            prop_assert!(after.difference(&before).all(|node| members[node] == Fitness::Fit));
            let dropped: Vec<_> = before.difference(&after).collect();
            prop_assert!(dropped.len() <= 1);
            if !dropped.is_empty() {
                let safe = next
                    .iter()
                    .filter(|node| members[node] == Fitness::Fit && bit(done, **node))
                    .count();
                let able = members
                    .values()
                    .filter(|fitness| matches!(fitness, Fitness::Fit | Fitness::Away))
                    .count();
                prop_assert!(safe >= min.max(able.min(copies.target)));
                prop_assert!(members[*dropped[0]] != Fitness::Lost || safe >= copies.target);
            }
            settled(group, next, &members, copies);
        }
    }
}
