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
    pub fn measured_at(&self) -> Instant {
        self.measured_at
    }
}
