//! Sans-IO: provider hints, and the order in which a provider search returns its candidates.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::{Duration, Instant},
};

use ipfs_kit_base::{Cid, Multiaddr, PeerId, cid::Multihash};

/// Maximum number of multihashes with hints; the oldest are evicted first.
const MAX_KEYS: usize = 4096;
/// Maximum number of peers hinted per multihash.
const MAX_PER_KEY: usize = 16;
/// Maximum number of addresses stored per hint.
const MAX_ADDRS: usize = 8;
/// Lifetime of a hint.
const HINT_TTL: Duration = Duration::from_secs(3600);

#[derive(Debug)]
struct Hint {
    peer: PeerId,
    addrs: Vec<Multiaddr>,
    at: Instant,
}

/// Peers that local callers named as providers, by multihash.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    keys: HashMap<Multihash, Vec<Hint>>,
    order: VecDeque<Multihash>,
}

impl Hints {
    /// Creates an empty set of hints.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Records that `peer` provides `cid`; a repeated hint renews its lifetime.
    pub(crate) fn add(&mut self, cid: &Cid, peer: PeerId, mut addrs: Vec<Multiaddr>, now: Instant) {
        addrs.truncate(MAX_ADDRS);

        let key = *cid.hash();
        if !self.keys.contains_key(&key) {
            if self.order.len() >= MAX_KEYS
                && let Some(oldest) = self.order.pop_front()
            {
                self.keys.remove(&oldest);
            }
            self.order.push_back(key);
        }

        let hints = self.keys.entry(key).or_default();
        hints.retain(|hint| hint.peer != peer);
        if hints.len() >= MAX_PER_KEY {
            hints.remove(0);
        }
        hints.push(Hint {
            peer,
            addrs,
            at: now,
        });
    }

    /// The peers hinted for `cid`, the newest hint first.
    pub(crate) fn get(&self, cid: &Cid, now: Instant) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let hints = self
            .keys
            .get(cid.hash())
            .map(Vec::as_slice)
            .unwrap_or_default();
        let fresh = hints
            .iter()
            .rev()
            .filter(|hint| now.saturating_duration_since(hint.at) < HINT_TTL);
        fresh.map(|hint| (hint.peer, hint.addrs.clone())).collect()
    }
}

/// Returns each peer of one search once; peers in backoff are held back until the end.
#[derive(Debug)]
pub(crate) struct CandidateFilter<T> {
    seen: HashSet<PeerId>,
    in_backoff: Vec<T>,
}

/// Whether a search returns a peer, from its reputation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fitness {
    /// Returned at once.
    Usable,
    /// In backoff after failures: returned at the end of the search, in case there is no other
    /// provider.
    Resting,
    /// Never returned.
    Banned,
}

impl<T> CandidateFilter<T> {
    /// A filter for one search, which never returns `own`.
    pub(crate) fn new(own: PeerId) -> Self {
        CandidateFilter {
            seen: HashSet::from([own]),
            in_backoff: Vec::new(),
        }
    }

    /// Returns the candidate if the search should yield it now; `None` if it is banned, a
    /// duplicate, or held back.
    pub(crate) fn admit(&mut self, peer: PeerId, fitness: Fitness, candidate: T) -> Option<T> {
        if fitness == Fitness::Banned || !self.seen.insert(peer) {
            return None;
        }
        if fitness == Fitness::Resting {
            self.in_backoff.push(candidate);
            return None;
        }
        Some(candidate)
    }

    /// The candidates in backoff, for the end of the search.
    pub(crate) fn rest(self) -> Vec<T> {
        self.in_backoff
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Block, Codec, Hash, time};

    use super::*;

    fn cid(n: u32) -> Cid {
        *Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec())
            .unwrap()
            .cid()
    }

    #[test]
    fn hints_are_fresh_bounded_and_by_hash() {
        let mut hints = Hints::new();
        let now = time::now();
        let peers: Vec<PeerId> = (0..20).map(|_| PeerId::random()).collect();
        peers
            .iter()
            .for_each(|p| hints.add(&cid(1), *p, vec![], now));

        let got: Vec<PeerId> = hints
            .get(&cid(1), now)
            .into_iter()
            .map(|hint| hint.0)
            .collect();
        assert_eq!(got.len(), MAX_PER_KEY);
        assert_eq!(got[0], peers[19]);

        let twin = Cid::new_v1(Codec::DagPb.code(), *cid(1).hash());
        assert_eq!(hints.get(&twin, now).len(), MAX_PER_KEY);
        assert!(hints.get(&cid(1), now + HINT_TTL).is_empty());

        (2..MAX_KEYS as u32 + 2).for_each(|n| hints.add(&cid(n), peers[0], vec![], now));
        assert!(hints.get(&cid(1), now).is_empty() && hints.keys.len() == MAX_KEYS);
    }

    #[test]
    fn candidates_are_returned_once_and_those_in_backoff_last() {
        let own = PeerId::random();
        let a = PeerId::random();
        let b = PeerId::random();
        let c = PeerId::random();
        let mut filter = CandidateFilter::new(own);

        assert_eq!(filter.admit(own, Fitness::Usable, 0), None);
        assert_eq!(filter.admit(a, Fitness::Usable, 1), Some(1));
        assert_eq!(filter.admit(a, Fitness::Usable, 2), None);
        assert_eq!(filter.admit(b, Fitness::Resting, 3), None);
        assert_eq!(filter.admit(c, Fitness::Banned, 4), None);
        assert_eq!(filter.rest(), [3]);
    }
}
