//! Sans-IO: the round trip to one peer, estimated from the response times of calls.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// The longest round trip that timeouts follow.
pub const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// How long a slow response raises the estimate.
const PEAK_TTL: Duration = Duration::from_secs(5);
/// One response raises the estimate to this or to its double at most: it may come from a process
/// that was paused.
const MAX_FIRST_RISE: Duration = Duration::from_millis(500);
/// How long the fastest response counts as the path's own delay. Routes change.
const SHORTEST_TTL: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Copy, Debug)]
struct Sample {
    time: Duration,
    at: Instant,
}

/// The response times of one peer. A call without a response is no sample, so a dead peer does not
/// lengthen the timeouts that detect its death.
#[derive(Clone, Debug)]
pub struct RoundTrip {
    shortest: Sample,
    /// The recent samples that no later one exceeds, oldest and longest first.
    peaks: VecDeque<Sample>,
    measured_at: Instant,
}

impl RoundTrip {
    /// Starts with a first response time.
    pub fn new(time: Duration, now: Instant) -> Self {
        RoundTrip {
            shortest: Sample { time, at: now },
            peaks: VecDeque::new(),
            measured_at: now,
        }
    }

    /// Records a response time.
    pub fn record(&mut self, time: Duration, now: Instant) {
        let peak = time.min(MAX_FIRST_RISE.max(2 * self.longest(now)));
        self.peaks
            .retain(|old| old.time > peak && now.duration_since(old.at) < PEAK_TTL);
        self.peaks.push_back(Sample {
            time: peak,
            at: now,
        });

        if time <= self.shortest.time || now.duration_since(self.shortest.at) >= SHORTEST_TTL {
            self.shortest = Sample { time, at: now };
        }
        self.measured_at = now;
    }

    /// The round trip that a timeout has to allow for, up to [`MAX_ROUND_TRIP`].
    pub fn longest(&self, now: Instant) -> Duration {
        let peak = self
            .peaks
            .iter()
            .find(|peak| now.duration_since(peak.at) < PEAK_TTL);

        peak.map_or(self.shortest.time, |peak| peak.time)
            .min(MAX_ROUND_TRIP)
    }

    /// The round trip while no queue on the path is filled.
    pub fn shortest(&self) -> Duration {
        self.shortest.time
    }

    /// When the last response arrived.
    pub(crate) fn measured_at(&self) -> Instant {
        self.measured_at
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::time;

    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_slow_response_counts_at_once_and_for_a_while() {
        let start = time::now();
        let mut path = RoundTrip::new(ms(120), start);
        path.record(ms(400), start);
        path.record(ms(200), start + ms(2_000));

        let estimates = [0, 4_999, 5_000, 7_000].map(|at| path.longest(start + ms(at)));
        assert_eq!(estimates, [400, 400, 200, 120].map(ms));
        assert_eq!(path.shortest(), ms(120));
    }

    #[test]
    fn only_repeated_slow_responses_raise_the_estimate_far() {
        let now = time::now();
        let mut path = RoundTrip::new(ms(1), now);

        for expected in [ms(500), ms(1_000), MAX_ROUND_TRIP, MAX_ROUND_TRIP] {
            path.record(ms(60_000), now);
            assert_eq!(path.longest(now), expected);
        }
    }

    #[test]
    fn a_longer_route_replaces_the_shortest_round_trip() {
        let start = time::now();
        let mut path = RoundTrip::new(ms(1), start);
        path.record(ms(150), start + SHORTEST_TTL);
        assert_eq!(path.shortest(), ms(150));
    }
}
