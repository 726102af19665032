//! Sans-IO: which masters are Raft voters.
//!
//! There are 1, 3 or 5 voters. A learner is promoted only when it has caught up with the log. A
//! voter is demoted only when it is removed from the cluster, or lost for good and replaced. No
//! change leaves a majority unreachable.

use std::collections::{BTreeMap, BTreeSet};

use ipfs_kit_base::{NodeId, OrderBy};

/// The maximum number of voters.
pub const MAX_VOTERS: usize = 5;
/// A voter that is lost for longer is lost for good, in milliseconds.
pub(crate) const LOST_FOR_GOOD_MS: u64 = 60_000;
/// Most calls of [`CaughtUp::look`] that a catch-up round may take.
const MAX_ROUND_CHECKS: u32 = 10;

/// Why a master should lose its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteLoss {
    /// Lost for longer than [`LOST_FOR_GOOD_MS`], or drained; it keeps its vote until another
    /// master can replace it.
    Replaceable,
    /// Removed from the cluster.
    Removed,
}

/// A master in Raft's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RaftMaster {
    /// The master's node number.
    pub node: NodeId,
    /// Whether the master is a voter.
    pub votes: bool,
    /// Whether the master answers the leader.
    pub live: bool,
    /// Whether the master may be promoted: it is alive in the log and has [`CaughtUp`].
    pub ready: bool,
    /// Why the master should lose its vote, if it should.
    pub gone: Option<VoteLoss>,
}

/// The next set of voters: one step from the current one, which is a replacement, a removal, or
/// growth to an odd number.
pub(crate) fn target_voters(masters: &[RaftMaster]) -> BTreeSet<NodeId> {
    let has_live_majority = |voters: &BTreeSet<NodeId>| {
        let live = masters
            .iter()
            .filter(|m| m.live && voters.contains(&m.node))
            .count();
        live * 2 > voters.len()
    };
    let mut voters: BTreeSet<NodeId> = masters.iter().filter(|m| m.votes).map(|m| m.node).collect();
    if !has_live_majority(&voters) {
        return voters;
    }

    // The master admitted first has the lowest number.
    let spare: BTreeSet<NodeId> = masters
        .iter()
        .filter(|m| !m.votes && m.live && m.ready && m.gone.is_none())
        .map(|m| m.node)
        .collect();

    let mut departing: Vec<&RaftMaster> = masters
        .iter()
        .filter(|m| m.votes && m.gone.is_some())
        .collect();
    // Unreachable voters first: replacing one lets the cluster survive another failure.
    departing.order_by_key(|m| (m.live, m.node));
    for master in departing {
        if spare.is_empty() && master.gone == Some(VoteLoss::Replaceable) {
            continue;
        }
        let mut target = voters.clone();
        target.remove(&master.node);
        target.extend(spare.first());
        if has_live_majority(&target) {
            return target;
        }
    }

    let promotions = match voters.len() {
        MAX_VOTERS.. => 0,
        // A removal left an even number.
        n if n % 2 == 0 => 1,
        _ => 2,
    };
    if spare.len() >= promotions {
        voters.extend(spare.into_iter().take(promotions));
    }
    voters
}

/// Which learners have caught up with the log.
///
/// Under load a learner is always some entries behind. So progress is measured in rounds, as in
/// section 4.2.1 of the Raft thesis: a learner has caught up when it stored, within
/// [`MAX_ROUND_CHECKS`] checks, all entries that were committed at the start of the round. If it
/// stores faster than the log grows, each round is shorter than the last.
#[derive(Clone, Debug, Default)]
pub(crate) struct CaughtUp {
    rounds: BTreeMap<NodeId, Round>,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    /// The committed index at the start of the round.
    goal: u64,
    checks: u32,
    /// Whether the previous round was short enough.
    caught_up: bool,
}

impl CaughtUp {
    /// Takes each learner's last stored index; returns the learners that have caught up.
    pub(crate) fn look(
        &mut self,
        learners: &[(NodeId, Option<u64>)],
        committed: u64,
    ) -> BTreeSet<NodeId> {
        self.rounds
            .retain(|node, _| learners.iter().any(|(learner, _)| learner == node));

        let mut caught_up = BTreeSet::new();
        for (node, stored) in learners {
            let new_round = Round {
                goal: committed,
                checks: 0,
                caught_up: false,
            };
            let Some(round) = self.rounds.get_mut(node) else {
                self.rounds.insert(*node, new_round);
                continue;
            };

            round.checks = round.checks.saturating_add(1);
            let in_time = round.checks <= MAX_ROUND_CHECKS;
            if stored.is_some_and(|stored| stored >= round.goal) {
                *round = Round {
                    caught_up: in_time,
                    ..new_round
                };
            } else {
                round.caught_up &= in_time;
            }

            if round.caught_up {
                caught_up.insert(*node);
            }
        }
        caught_up
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    fn voter(n: u64) -> RaftMaster {
        RaftMaster {
            node: NodeId(n),
            votes: true,
            live: true,
            ready: false,
            gone: None,
        }
    }

    fn spare(n: u64) -> RaftMaster {
        RaftMaster {
            votes: false,
            ready: true,
            ..voter(n)
        }
    }

    fn lost(n: u64) -> RaftMaster {
        RaftMaster {
            live: false,
            gone: Some(VoteLoss::Replaceable),
            ..voter(n)
        }
    }

    fn removed(n: u64, live: bool) -> RaftMaster {
        RaftMaster {
            live,
            gone: Some(VoteLoss::Removed),
            ..voter(n)
        }
    }

    #[test]
    fn voters_grow_in_pairs_and_stop_at_five() {
        assert_eq!(target_voters(&[]), set(&[]));
        assert_eq!(
            target_voters(&[voter(1), spare(2)]),
            set(&[1]),
            "two voters tolerate no more than one"
        );
        assert_eq!(
            target_voters(&[voter(1), spare(4), spare(2), spare(3)]),
            set(&[1, 2, 3])
        );

        let three = [voter(1), voter(2), voter(3)];
        assert_eq!(
            target_voters(&[&three[..], &[spare(4), spare(5)]].concat()),
            set(&[1, 2, 3, 4, 5])
        );
        let five = [&three[..], &[voter(4), voter(5), spare(6), spare(7)]].concat();
        assert_eq!(target_voters(&five), set(&[1, 2, 3, 4, 5]));
        assert_eq!(
            target_voters(&[voter(1), voter(2), spare(3), spare(4)]),
            set(&[1, 2, 3]),
            "one makes the number odd"
        );

        for unready in [
            RaftMaster {
                ready: false,
                ..spare(3)
            },
            RaftMaster {
                live: false,
                ..spare(3)
            },
        ] {
            assert_eq!(target_voters(&[voter(1), spare(2), unready]), set(&[1]));
        }
    }

    #[test]
    fn a_voter_loses_its_vote_by_replacement_or_removal_only() {
        let two = [voter(1), voter(2)];
        let with = |more: &[RaftMaster]| target_voters(&[&two[..], more].concat());

        assert_eq!(
            with(&[lost(3)]),
            set(&[1, 2, 3]),
            "no master can replace it"
        );
        assert_eq!(
            with(&[lost(3), spare(4), spare(5)]),
            set(&[1, 2, 4]),
            "one for one, before growth"
        );
        assert_eq!(
            with(&[
                RaftMaster {
                    gone: None,
                    ..lost(3)
                },
                spare(4)
            ]),
            set(&[1, 2, 3]),
            "it may come back"
        );
        assert_eq!(with(&[removed(3, false)]), set(&[1, 2]));
        assert_eq!(with(&[removed(3, false), spare(4)]), set(&[1, 2, 4]));

        // The removed master still answers, and without it there would be no majority.
        let dead = RaftMaster {
            live: false,
            ..voter(2)
        };
        assert_eq!(
            target_voters(&[voter(1), dead, removed(3, true)]),
            set(&[1, 2, 3])
        );
        assert_eq!(
            target_voters(&[voter(1), dead, removed(3, true), spare(4)]),
            set(&[1, 2, 4])
        );
        assert_eq!(
            target_voters(&[removed(1, true)]),
            set(&[1]),
            "the last voter stays"
        );

        // The unreachable voter is replaced first.
        assert_eq!(
            target_voters(&[removed(1, true), voter(2), lost(3), spare(4)]),
            set(&[1, 2, 4])
        );
    }

    fn any_masters() -> impl Strategy<Value = Vec<RaftMaster>> {
        let gone = prop_oneof![
            4 => Just(None),
            1 => Just(Some(VoteLoss::Replaceable)),
            1 => Just(Some(VoteLoss::Removed)),
        ];
        let one = (
            any::<bool>(),
            prop::bool::weighted(0.7),
            any::<bool>(),
            gone,
        );
        prop::collection::vec(one, 0..9).prop_map(|all| {
            let numbered = (1..).zip(all);
            numbered
                .map(|(n, (votes, live, ready, gone))| RaftMaster {
                    node: NodeId(n),
                    votes,
                    live,
                    ready,
                    gone,
                })
                .collect()
        })
    }

    fn voting(masters: &[RaftMaster]) -> BTreeSet<NodeId> {
        masters.iter().filter(|m| m.votes).map(|m| m.node).collect()
    }

    fn is_live_majority(masters: &[RaftMaster], voters: &BTreeSet<NodeId>) -> bool {
        masters
            .iter()
            .filter(|m| m.live && voters.contains(&m.node))
            .count()
            * 2
            > voters.len()
    }

    proptest! {
        #[test]
        fn every_step_is_small_and_safe_and_the_steps_end(mut masters in any_masters()) {
            // At most all of them are replaced or removed, and some pairs added.
            for _ in 0..=masters.len() + 2 {
                let now = voting(&masters);
                let target = target_voters(&masters);
                if target == now {
                    break;
                }

                let of = |node: &NodeId| *masters.iter().find(|m| m.node == *node).unwrap();
                let came: Vec<_> = target.difference(&now).map(of).collect();
                let left: Vec<_> = now.difference(&target).map(of).collect();
                prop_assert!(is_live_majority(&masters, &now) && is_live_majority(&masters, &target));
                prop_assert!(came.iter().all(|m| m.live && m.ready && m.gone.is_none()));
                match (came.len(), left.as_slice()) {
                    (1, [master]) => prop_assert!(master.gone.is_some()),
                    (0, [master]) => prop_assert_eq!(master.gone, Some(VoteLoss::Removed)),
                    (1 | 2, []) => prop_assert!(target.len() % 2 == 1 && target.len() <= MAX_VOTERS),
                    other => prop_assert!(false, "{:?}", other),
                }

                for master in &mut masters {
                    master.votes = target.contains(&master.node);
                }
            }
            prop_assert_eq!(target_voters(&masters), voting(&masters));
        }

        /// A learner with an empty log catches up under constant load, and then holds what
        /// [`CaughtUp`] claims.
        #[test]
        fn a_learner_under_constant_load_catches_up(
            grows in 1u64..1_000, hundreds in 1u64..30, behind in 0u64..50_000, delay in 1u64..500,
        ) {
            let mut caught_up = CaughtUp::default();
            let mut committed = behind;
            let mut stored = None::<u64>;
            let mut history = vec![committed];
            let mut found = false;

            for look in 0..1_500 {
                found = caught_up.look(&[(NodeId(2), stored)], committed).contains(&NodeId(2));
                if found {
                    let before = history.len().saturating_sub(MAX_ROUND_CHECKS as usize + 1);
                    prop_assert!(
                        stored >= Some(history[before]),
                        "look {}: {:?} of {}", look, stored, committed
                    );
                    break;
                }

                committed += grows;
                history.push(committed);
                let reached = stored.unwrap_or(0) + hundreds * 100;
                stored = Some(reached.min(committed.saturating_sub(delay.min(grows))));
            }

            // One that stores hardly faster than the log grows may take longer.
            prop_assert!(found || hundreds * 100 <= grows * 2);
        }
    }

    #[test]
    fn a_learner_that_has_stored_nothing_does_not_hold_a_young_log() {
        let mut caught_up = CaughtUp::default();
        for _ in 0..50 {
            assert!(
                caught_up
                    .look(&[(NodeId(2), None), (NodeId(3), Some(2))], 3)
                    .is_empty()
            );
        }

        assert!(
            caught_up
                .look(&[(NodeId(2), None), (NodeId(3), Some(3))], 3)
                .is_empty(),
            "the round was too long"
        );
        assert_eq!(
            caught_up.look(&[(NodeId(2), None), (NodeId(3), Some(3))], 3),
            set(&[3])
        );

        // A learner that falls behind again stops being caught up.
        let mut counts = Vec::new();
        for _ in 0..20 {
            counts.push(caught_up.look(&[(NodeId(3), Some(3))], 9).len());
        }
        assert_eq!((counts[0], counts[19]), (1, 0));
    }
}
