//! Sans-IO: when this node's addresses are tested again, which ones, and when a confirmed one
//! expires. Times are since boot.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
    time::Duration,
};

use lru::LruCache;

use ipfs_kit_base::{Multiaddr, backoff::Backoff};

/// The interval between rounds, which doubles from the last change on. The shortest is longer than
/// a test.
const ROUND_INTERVAL: Backoff = Backoff {
    base: Duration::from_secs(20),
    max: Duration::from_secs(900),
};
/// A confirmed address expires after failing this many rounds in a row. A single failure may be the
/// server's fault.
const MAX_FAILURES: u32 = 3;
/// The maximum number of observed addresses that are remembered.
const MAX_OBSERVED: NonZeroUsize = NonZeroUsize::new(32).expect("it is not zero");
/// How long an observed address is tested. Peers and routers report a valid one again sooner.
const OBSERVED_TTL: Duration = Duration::from_secs(3600);

/// The addresses to test and to withdraw when a round begins.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) tested: Vec<Multiaddr>,
    pub(super) expired: Vec<Multiaddr>,
}

/// The schedule of test rounds, and the state of each address.
pub(super) struct Rounds {
    /// When the next round begins.
    next: Duration,
    /// The rounds since the last change.
    unchanged: u32,
    /// Unconfirmed addresses, and when each was last observed.
    observed: LruCache<Multiaddr, Duration>,
    /// The addresses that a test has confirmed, with the rounds since then in which any test had a
    /// result.
    confirmed: BTreeMap<Multiaddr, u32>,
    /// Whether any test of this round had a result. The test of a vanished address often times out
    /// without one.
    has_result: bool,
    /// External addresses from the operator, UPnP and relays, which are neither tested nor expired.
    exempt: BTreeSet<Multiaddr>,
}

impl Rounds {
    pub(super) fn new(now: Duration) -> Self {
        Rounds {
            next: now + ROUND_INTERVAL.base,
            unchanged: 1,
            observed: LruCache::new(MAX_OBSERVED),
            confirmed: BTreeMap::new(),
            has_result: false,
            exempt: BTreeSet::new(),
        }
    }

    /// Ends a round and begins the next, if that is due.
    pub(super) fn begin(&mut self, now: Duration) -> Option<Round> {
        if now < self.next {
            return None;
        }

        self.unchanged += 1;
        self.next = now + ROUND_INTERVAL.wait(self.unchanged, 0.0);
        if std::mem::take(&mut self.has_result) {
            // The count includes the round that the address passed, so a count above one is a
            // failure.
            self.confirmed.values_mut().for_each(|rounds| *rounds += 1);
            if self.confirmed.values().any(|rounds| *rounds > 1) {
                self.changed(now);
            }
        }

        let expired = self
            .confirmed
            .extract_if(.., |_, rounds| *rounds > MAX_FAILURES);
        let expired: Vec<Multiaddr> = expired.map(|(address, _)| address).collect();
        for address in &expired {
            self.observed.put(address.clone(), now);
        }

        let recent = self
            .observed
            .iter()
            .filter(|(_, at)| now.saturating_sub(**at) < OBSERVED_TTL);
        let tested = self
            .confirmed
            .keys()
            .chain(recent.map(|(address, _)| address))
            .cloned()
            .collect();
        Some(Round { tested, expired })
    }

    /// Returns to the shortest interval, because the network may have changed.
    pub(super) fn changed(&mut self, now: Duration) {
        self.next = self.next.min(now + ROUND_INTERVAL.base);
        self.unchanged = 1;
    }

    /// Records an address that a peer or the router reported. Returns whether it needs a test.
    pub(super) fn observed(&mut self, address: &Multiaddr, now: Duration) -> bool {
        let unknown = !self.exempt.contains(address) && !self.confirmed.contains_key(address);
        if unknown {
            self.observed.put(address.clone(), now);
        }
        unknown
    }

    /// Records a passed test. A newly confirmed address counts as a change, because it may replace
    /// another.
    pub(super) fn passed(&mut self, address: &Multiaddr, now: Duration) {
        self.has_result = true;
        self.observed.pop(address);
        if !self.exempt.contains(address) && self.confirmed.insert(address.clone(), 0).is_none() {
            self.changed(now);
        }
    }

    /// Records a failed test.
    pub(super) fn failed(&mut self, address: &Multiaddr, now: Duration) {
        self.has_result = true;
        if self.confirmed.contains_key(address) {
            self.changed(now);
        }
    }

    /// Records that the swarm has gained an external address.
    pub(super) fn added(&mut self, address: Multiaddr) {
        if !self.confirmed.contains_key(&address) {
            self.observed.pop(&address);
            self.exempt.insert(address);
        }
    }

    /// Records that the swarm has lost an external address.
    pub(super) fn removed(&mut self, address: &Multiaddr) {
        self.exempt.remove(address);
        self.confirmed.remove(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZERO: Duration = Duration::ZERO;

    fn address(host: u8) -> Multiaddr {
        format!("/ip4/11.18.0.{host}/tcp/4001").parse().unwrap()
    }

    /// The seconds at which rounds begin, with these rounds; `test` gives the results of each.
    fn run(rounds: &mut Rounds, mut test: impl FnMut(&mut Rounds, Duration)) -> Vec<(u64, Round)> {
        let mut begin = |now| rounds.begin(now).inspect(|_| test(rounds, now));
        (0..10_000)
            .filter_map(|second| Some((second, begin(Duration::from_secs(second))?)))
            .collect()
    }

    fn confirmed() -> Rounds {
        let mut rounds = Rounds::new(ZERO);
        rounds.passed(&address(1), ZERO);
        rounds.added(address(1));
        rounds
    }

    fn expiries(rounds: Vec<(u64, Round)>) -> Vec<(u64, Multiaddr)> {
        rounds
            .into_iter()
            .filter_map(|(second, mut round)| Some((second, round.expired.pop()?)))
            .collect()
    }

    #[test]
    fn a_failed_address_is_tested_ever_more_seldom_while_it_is_observed() {
        let mut rounds = Rounds::new(ZERO);
        assert!(rounds.observed(&address(1), ZERO));

        let all = run(&mut rounds, |rounds, now| rounds.failed(&address(1), now));
        let tested = all
            .into_iter()
            .filter(|(_, round)| round.tested == [address(1)])
            .map(|(second, _)| second);
        assert_eq!(
            tested.collect::<Vec<_>>(),
            [20, 60, 140, 300, 620, 1260, 2160, 3060]
        );
    }

    #[test]
    fn a_confirmed_address_expires_after_three_rounds_in_which_servers_have_not_reached_it() {
        let failing = run(&mut confirmed(), |rounds, now| {
            rounds.failed(&address(1), now)
        });
        assert_eq!(expiries(failing), [(80, address(1))]);

        let timing_out = run(&mut confirmed(), |rounds, now| {
            rounds.failed(&address(2), now)
        });
        assert_eq!(expiries(timing_out), [(100, address(1))]);
        assert_eq!(
            expiries(run(&mut confirmed(), |_, _| ())),
            [],
            "no server answers"
        );

        let mut results = [false, false, true].into_iter().cycle();
        let flaky = run(&mut confirmed(), |rounds, now| match results.next() {
            Some(true) => rounds.passed(&address(1), now),
            _ => rounds.failed(&address(1), now),
        });
        assert_eq!(expiries(flaky), []);
    }

    #[test]
    fn an_address_of_the_operator_is_not_tested_and_never_expires() {
        let mut rounds = Rounds::new(ZERO);
        rounds.added(address(1));
        assert!(!rounds.observed(&address(1), ZERO));
        rounds.passed(&address(1), ZERO);

        let all = run(&mut rounds, |rounds, now| rounds.failed(&address(1), now));
        assert!(
            all.iter()
                .all(|(_, round)| round.tested.is_empty() && round.expired.is_empty())
        );
    }
}
