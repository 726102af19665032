//! Sans-IO: the rate at which a member's copies leave the queues towards the masters empty.
//!
//! As in LEDBAT (RFC 6817), a round trip above the shortest one means a queue. The limit falls
//! below the measured throughput while there is one, and rises while there is none.
//!
//! ```text
//!              a queue               a queue at half the rate
//! Unlimited ------------> Limited ------------------------------------> Ignoring
//!   ^   ^                    |                                             |
//!   |   +--------------------+ no queue at four times the rate             |
//!   +----------------------------------------------------------------------+ after 30 s
//! ```

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// The longest wait in queues that copies may cause.
pub(crate) const MAX_QUEUE_DELAY: Duration = Duration::from_millis(100);
/// The throughput is measured over this many rounds, because whole blocks arrive at once.
const MEASURED_ROUNDS: usize = 3;
/// Copies never yield below this many bytes a second.
const MIN_RATE: u64 = 32 * 1024;
/// The limit after a round with a queue, in percent of the throughput.
const DECREASE_PERCENT: u64 = 85;
/// The limit after a round without a queue, in percent of the previous limit.
const INCREASE_PERCENT: u64 = 110;
/// The limit is lifted at this multiple of the throughput that first caused a queue.
const LIFT_FACTOR: u64 = 4;
/// A queue that remains at this fraction of that throughput comes from other traffic.
const FUTILE_DIVISOR: u64 = 2;
/// How long such a queue is ignored. Yielding to it would starve the repair of lost copies.
const IGNORE_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Unlimited,
    Limited {
        rate: u64,
        /// The throughput that first caused a queue.
        first: u64,
    },
    Ignoring {
        until: Instant,
    },
}

/// The limit of one member's copies. Each round calls [`CopyLimit::record_progress`], then
/// [`CopyLimit::adjust`].
#[derive(Debug, Default)]
pub struct CopyLimit {
    /// `pins.copy_rate`; 0 is no limit.
    pub setting: u64,
    state: State,
    /// The total of the copied bytes at the latest rounds, oldest first.
    progress: VecDeque<(Instant, u64)>,
}

impl CopyLimit {
    /// The bytes a second that copies may fetch; 0 is no limit.
    pub fn rate(&self) -> u64 {
        match self.state {
            State::Limited { rate, .. } if self.setting == 0 || rate < self.setting => rate,
            _ => self.setting,
        }
    }

    /// Records the total of the bytes that copies have fetched.
    pub(crate) fn record_progress(&mut self, total: u64, now: Instant) {
        // Idle rounds before a copy would lower its throughput.
        if self.progress.iter().all(|(_, before)| *before == total) {
            self.progress.clear();
        }
        if self.progress.len() > MEASURED_ROUNDS {
            self.progress.pop_front();
        }
        self.progress.push_back((now, total));
    }

    /// Whether a queue would lower the limit. Otherwise the round needs no measurement.
    pub(crate) fn may_yield(&self) -> bool {
        !matches!(self.state, State::Ignoring { .. }) && self.throughput() > MIN_RATE
    }

    /// Ends a round, in which a queue towards a master was found or not.
    pub(crate) fn adjust(&mut self, has_queue: bool, now: Instant) {
        let must_yield = has_queue && self.may_yield();
        let throughput = self.throughput();
        let lowered = MIN_RATE.max(throughput * DECREASE_PERCENT / 100);

        self.state = match self.state {
            State::Unlimited if must_yield => State::Limited {
                rate: lowered,
                first: throughput,
            },
            State::Limited { first, .. } if must_yield && lowered <= futile_rate(first) => {
                State::Ignoring {
                    until: now + IGNORE_TIME,
                }
            }
            // Blocks that were requested earlier may keep the throughput above the limit.
            State::Limited { rate, first } if must_yield => State::Limited {
                rate: rate.min(lowered),
                first,
            },
            State::Limited { rate, first } if rate < first * LIFT_FACTOR => State::Limited {
                rate: rate * INCREASE_PERCENT / 100,
                first,
            },
            State::Ignoring { until } if now < until => self.state,
            _ => State::Unlimited,
        };
    }

    /// Bytes a second in the latest rounds; 0 for a copy that has just begun.
    fn throughput(&self) -> u64 {
        let (Some((from, before)), Some((until, total))) =
            (self.progress.front(), self.progress.get(MEASURED_ROUNDS))
        else {
            return 0;
        };

        let millis = until.duration_since(*from).as_millis() as u64;
        total.saturating_sub(*before) * 1_000 / millis.max(1)
    }
}

/// The limit at which yielding has not helped. It is above [`MIN_RATE`], so that slow copies reach it.
fn futile_rate(first: u64) -> u64 {
    (first / FUTILE_DIVISOR).max(2 * MIN_RATE)
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::time;

    use super::*;

    const LINK_RATE: u64 = 1_250_000;

    /// Copies over a link for 600 rounds of a second. Returns the bytes of each round.
    fn copy(setting: u64, has_queue: impl Fn(usize, u64) -> bool) -> Vec<u64> {
        let mut limit = CopyLimit {
            setting,
            ..CopyLimit::default()
        };
        let mut now = time::now();
        let mut rounds = Vec::new();

        for round in 0..600 {
            let bytes = match limit.rate() {
                0 => LINK_RATE,
                rate => rate.min(LINK_RATE),
            };
            rounds.push(bytes);

            now += Duration::from_secs(1);
            limit.record_progress(rounds.iter().sum(), now);
            limit.adjust(has_queue(round, bytes), now);
        }
        rounds
    }

    fn percent_of_link(rounds: &[u64]) -> u64 {
        100 * rounds.iter().sum::<u64>() / (LINK_RATE * rounds.len() as u64)
    }

    #[test]
    fn copies_use_most_of_a_link_and_seldom_fill_it() {
        for setting in [0, 100 << 20] {
            let rounds = copy(setting, |_, bytes| bytes == LINK_RATE);
            let full = rounds.iter().filter(|bytes| **bytes == LINK_RATE).count();

            assert!(full < rounds.len() / 3, "full in {full} rounds");
            assert!(percent_of_link(&rounds) >= 85, "{rounds:?}");
        }
    }

    #[test]
    fn a_queue_of_other_traffic_does_not_starve_copies() {
        for (every, least_percent) in [(1, 60), (2, 40), (3, 40)] {
            let rounds = copy(0, |round, _| round % every == 0);
            let percent = percent_of_link(&rounds);
            assert!(percent >= least_percent, "{percent} % at {every}");
        }
    }

    #[test]
    fn the_full_rate_returns_after_a_queue() {
        let rounds = copy(0, |round, _| round < 10);
        assert!(percent_of_link(&rounds[..20]) < 100);
        assert_eq!(percent_of_link(&rounds[60..]), 100);
    }

    #[test]
    fn the_setting_is_never_exceeded() {
        for setting in [1_000, LINK_RATE / 2] {
            let rounds = copy(setting, |round, _| round % 50 == 10);
            assert_eq!(rounds.iter().max(), Some(&setting));
        }
    }
}
