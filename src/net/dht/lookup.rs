//! Sans-IO: the iterative Kademlia lookup (specs/kad-dht): query the closest known peers, add the
//! closer ones they return, and finish when the `k` closest have answered.

use std::collections::BTreeMap;

use ipfs_kit_base::PeerId;

use super::{
    position::{KadId, common_bits, distance, kad_id},
    table::K,
};

/// Parameters of a lookup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Params {
    /// The number of closest peers that must have answered.
    pub(super) k: usize,
    /// Concurrent queries.
    pub(super) alpha: usize,
    /// The maximum number of queries in one lookup.
    pub(super) max_queries: usize,
    /// The maximum number of candidates; the farthest are dropped.
    pub(super) max_known: usize,
}

impl Default for Params {
    fn default() -> Self {
        Params {
            k: K,
            alpha: 6,
            max_queries: 120,
            max_known: 400,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueryState {
    Waiting,
    InFlight,
    Answered,
    Failed,
}

/// The next step of the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LookupStep {
    /// Query this peer.
    Query(PeerId),
    /// Wait for a pending query.
    Wait,
    /// The lookup has finished.
    Done,
}

/// The state of one lookup.
#[derive(Debug)]
pub(super) struct Lookup {
    target: KadId,
    local: PeerId,
    params: Params,
    /// The candidates, keyed by their distance to the target.
    known: BTreeMap<KadId, (PeerId, QueryState)>,
    in_flight: usize,
    queries: usize,
}

impl Lookup {
    /// A lookup of `target` that starts with `seeds` and never queries `local`.
    pub(super) fn new(
        target: KadId,
        local: PeerId,
        seeds: impl IntoIterator<Item = PeerId>,
        params: Params,
    ) -> Self {
        let mut lookup = Lookup {
            target,
            local,
            params,
            known: BTreeMap::new(),
            in_flight: 0,
            queries: 0,
        };
        lookup.learn(seeds);
        lookup
    }

    fn learn(&mut self, peers: impl IntoIterator<Item = PeerId>) {
        for peer in peers {
            if peer != self.local {
                let key = distance(&self.target, &kad_id(&peer.to_bytes()));
                self.known.entry(key).or_insert((peer, QueryState::Waiting));
            }
        }

        while self.known.len() > self.params.max_known {
            // Peers with a pending query stay until it finishes.
            let farthest = self
                .known
                .iter()
                .rev()
                .find(|(_, (_, state))| *state != QueryState::InFlight);
            let Some(key) = farthest.map(|(key, _)| *key) else {
                break;
            };
            self.known.remove(&key);
        }
    }

    /// The next step; call it until it returns [`LookupStep::Wait`], and again after each answer or
    /// failure.
    pub(super) fn next(&mut self) -> LookupStep {
        let closest = self
            .known
            .values_mut()
            .filter(|(_, state)| *state != QueryState::Failed)
            .take(self.params.k);

        let mut pending = false;
        for (peer, state) in closest {
            match state {
                QueryState::Waiting if self.in_flight >= self.params.alpha => {
                    return LookupStep::Wait;
                }
                QueryState::Waiting if self.queries < self.params.max_queries => {
                    *state = QueryState::InFlight;
                    self.in_flight += 1;
                    self.queries += 1;
                    return LookupStep::Query(*peer);
                }
                QueryState::InFlight => pending = true,
                _ => {}
            }
        }

        if pending {
            LookupStep::Wait
        } else {
            LookupStep::Done
        }
    }

    fn finish(&mut self, peer: &PeerId, outcome: QueryState) {
        let key = distance(&self.target, &kad_id(&peer.to_bytes()));
        match self.known.get_mut(&key) {
            Some((_, state @ QueryState::InFlight)) => {
                *state = outcome;
                self.in_flight -= 1;
            }
            // A late answer still counts.
            Some((_, state @ QueryState::Failed)) => *state = outcome,
            _ => {}
        }
    }

    /// Records an answer, with the closer peers in it.
    pub(super) fn answered(&mut self, peer: &PeerId, closer: impl IntoIterator<Item = PeerId>) {
        self.finish(peer, QueryState::Answered);
        self.learn(closer);
    }

    /// Records a failed query.
    pub(super) fn failed(&mut self, peer: &PeerId) {
        self.finish(peer, QueryState::Failed);
    }

    /// The peers that have answered, closest first.
    pub(super) fn answered_peers(&self) -> impl Iterator<Item = PeerId> {
        self.known
            .values()
            .filter(|(_, state)| *state == QueryState::Answered)
            .map(|(peer, _)| *peer)
    }

    /// The `k` closest peers that have answered.
    pub(super) fn closest(&self) -> Vec<PeerId> {
        self.answered_peers().take(self.params.k).collect()
    }

    /// The length of the target's prefix under which a finished lookup has seen every server. Dead
    /// servers count, because they also take up slots in an answer.
    pub(super) fn covered_bits(&self) -> usize {
        self.known
            .keys()
            .nth(self.params.k - 1)
            .map_or(0, |distance| common_bits(distance, &[0; 32]) + 1)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use proptest::prelude::*;

    use super::*;

    fn sorted(mut peers: Vec<PeerId>, target: &KadId) -> Vec<PeerId> {
        peers.sort_by_key(|peer| distance(target, &kad_id(&peer.to_bytes())));
        peers
    }

    /// Runs a lookup in a network where each peer returns those in `knows`; `dead` ones never
    /// answer.
    fn run(
        lookup: &mut Lookup,
        knows: &HashMap<PeerId, Vec<PeerId>>,
        dead: &HashSet<PeerId>,
        alpha: usize,
    ) -> (usize, Vec<PeerId>) {
        let mut in_flight = Vec::new();
        let mut queries = 0;

        loop {
            match lookup.next() {
                LookupStep::Query(peer) => {
                    queries += 1;
                    in_flight.push(peer);
                    assert!(in_flight.len() <= alpha);
                }
                LookupStep::Wait => {
                    let peer = in_flight.remove(0);
                    match knows.get(&peer) {
                        Some(closer) if !dead.contains(&peer) => {
                            lookup.answered(&peer, closer.iter().copied())
                        }
                        _ => lookup.failed(&peer),
                    }
                }
                LookupStep::Done => {
                    assert!(in_flight.is_empty());
                    return (queries, lookup.closest());
                }
            }
        }
    }

    #[test]
    fn a_lookup_without_seeds_is_done_at_once() {
        let local = PeerId::random();
        assert_eq!(
            Lookup::new(kad_id(b"x"), local, [local], Params::default()).next(),
            LookupStep::Done
        );
    }

    #[test]
    fn queries_are_bounded_when_responses_invent_peers() {
        let params = Params {
            max_queries: 30,
            max_known: 50,
            ..Params::default()
        };
        let mut lookup = Lookup::new(kad_id(b"x"), PeerId::random(), [PeerId::random()], params);

        let mut queries = 0;
        loop {
            match lookup.next() {
                LookupStep::Query(peer) => {
                    queries += 1;
                    lookup.answered(&peer, (0..20).map(|_| PeerId::random()));
                    assert!(lookup.known.len() <= 50);
                }
                LookupStep::Wait => unreachable!("every query was answered at once"),
                LookupStep::Done => break,
            }
        }

        assert!(queries <= 30);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        #[ignore = "slow; .ci/run long runs it"]
        fn finds_the_closest_reachable_peers(
            size in 1usize..80,
            dead_every in 3usize..20,
            key in any::<[u8; 8]>(),
        ) {
            let target = kad_id(&key);
            let peers: Vec<_> = (0..size).map(|_| PeerId::random()).collect();
            let dead: HashSet<_> = peers.iter().copied().skip(1).step_by(dead_every).collect();

            // Every peer knows its closest peers and its successor in a ring, so the network is
            // connected.
            let knows = peers.iter().enumerate().map(|(i, peer)| {
                let near = sorted(peers.clone(), &kad_id(&peer.to_bytes()));
                let next = (1..=8).map(|step| peers[(i + step) % size]);
                (*peer, near.into_iter().take(20).chain(next).collect())
            }).collect();

            let params = Params { k: 8, ..Params::default() };
            let mut lookup = Lookup::new(target, PeerId::random(), peers.first().copied(), params);
            let (queries, found) = run(&mut lookup, &knows, &dead, params.alpha);

            let living = peers.iter().copied().filter(|peer| !dead.contains(peer)).collect();
            let mut best = sorted(living, &target);
            best.truncate(8);
            prop_assert!(queries <= params.max_queries);
            prop_assert_eq!(found, best);
        }
    }
}
