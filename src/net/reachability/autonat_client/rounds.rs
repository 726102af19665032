//! Sans-IO: when this node's addresses are tested again, which ones, and when a confirmed one
//! expires. Times are since boot.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
    time::Duration,
};

use lru::LruCache;

use crate::base::{Multiaddr, backoff::Backoff};

/// The pauses between rounds, from the last change on. The shortest is longer than a test.
const PAUSES: Backoff = Backoff {
    base: Duration::from_secs(20),
    max: Duration::from_secs(900),
};
/// A confirmed address expires after so many rounds in a row that it has not passed, since a server
/// may be at fault.
const MAX_FAILURES: u32 = 3;
/// The most observed addresses that are remembered, and for how long. Peers and routers repeat
/// theirs sooner.
const MAX_OBSERVED: NonZeroUsize = NonZeroUsize::new(32).expect("it is not zero");
const OBSERVED_FOR: Duration = Duration::from_secs(3600);

/// The beginning of a round.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) tested: Vec<Multiaddr>,
    pub(super) expired: Vec<Multiaddr>,
}

/// See the module.
pub(super) struct Rounds {
    next: Duration,
    /// The rounds since the last change.
    unchanged: u32,
    /// Unconfirmed addresses, and when each was last observed.
    observed: LruCache<Multiaddr, Duration>,
    /// The addresses that a test has confirmed, with the rounds since then in which any test had a
    /// result.
    confirmed: BTreeMap<Multiaddr, u32>,
    /// Whether a test of this round had one. That of a vanished address often has none: it times
    /// out.
    has_result: bool,
    /// The external addresses of the operator, UPnP and relays, which no test takes away.
    given: BTreeSet<Multiaddr>,
}

impl Rounds {
    pub(super) fn new(now: Duration) -> Self {
        let (confirmed, has_result, given) = Default::default();
        let observed = LruCache::new(MAX_OBSERVED);
        Rounds {
            next: now + PAUSES.base,
            unchanged: 1,
            observed,
            confirmed,
            has_result,
            given,
        }
    }

    /// Ends a round and begins the next, if that is due.
    pub(super) fn begin(&mut self, now: Duration) -> Option<Round> {
        if now < self.next {
            return None;
        }
        self.unchanged += 1;
        self.next = now + PAUSES.wait(self.unchanged, 0.0);
        if std::mem::take(&mut self.has_result) {
            // The first of these rounds is the one that an address has passed.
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
            .filter(|(_, at)| now.saturating_sub(**at) < OBSERVED_FOR);
        let tested = self
            .confirmed
            .keys()
            .chain(recent.map(|(address, _)| address))
            .cloned()
            .collect();
        Some(Round { tested, expired })
    }

    /// The network may be another one now.
    pub(super) fn changed(&mut self, now: Duration) {
        (self.next, self.unchanged) = (self.next.min(now + PAUSES.base), 1);
    }

    /// A peer or the router has named an address; returns whether it is one to test.
    pub(super) fn observed(&mut self, address: &Multiaddr, now: Duration) -> bool {
        let unknown = !self.given.contains(address) && !self.confirmed.contains_key(address);
        if unknown {
            self.observed.put(address.clone(), now);
        }
        unknown
    }

    /// An address has passed a test. A new one may replace another.
    pub(super) fn passed(&mut self, address: &Multiaddr, now: Duration) {
        self.has_result = true;
        self.observed.pop(address);
        if !self.given.contains(address) && self.confirmed.insert(address.clone(), 0).is_none() {
            self.changed(now);
        }
    }

    /// An address has failed a test.
    pub(super) fn failed(&mut self, address: &Multiaddr, now: Duration) {
        self.has_result = true;
        if self.confirmed.contains_key(address) {
            self.changed(now);
        }
    }

    /// The swarm has got an external address.
    pub(super) fn added(&mut self, address: Multiaddr) {
        if !self.confirmed.contains_key(&address) {
            self.observed.pop(&address);
            self.given.insert(address);
        }
    }

    /// The swarm has lost one.
    pub(super) fn removed(&mut self, address: &Multiaddr) {
        self.given.remove(address);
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
