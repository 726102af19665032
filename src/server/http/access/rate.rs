//! Sans-IO: a rate limit by the generic cell rate algorithm.

use std::{num::NonZeroU32, time::Duration};

/// A burst may use up the allowance for this much time.
const BURST: Duration = Duration::from_secs(1);

/// The state of one token's rate limit.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    /// The theoretical arrival time: when the requests so far would have ended at an even pace.
    arrival_time: Duration,
}

impl RateLimiter {
    /// Counts a request unless it is over the limit.
    pub(super) fn admit(&mut self, per_second: NonZeroU32, now: Duration) -> bool {
        let arrival_time = self.arrival_time.max(now) + Duration::from_secs(1) / per_second.get();
        let is_within = arrival_time <= now + BURST;
        if is_within {
            self.arrival_time = arrival_time;
        }
        is_within
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_then_the_rate() {
        let mut limiter = RateLimiter::default();
        let rate = NonZeroU32::new(10).unwrap();
        let mut admitted = |ms| {
            (0..100)
                .filter(|_| limiter.admit(rate, Duration::from_millis(ms)))
                .count()
        };

        assert_eq!(
            [5_000, 5_099, 5_100, 5_600, 60_000].map(&mut admitted),
            [10, 0, 1, 5, 10]
        );
    }
}
