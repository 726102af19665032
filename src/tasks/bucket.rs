//! Sans-IO: rate limit for gossip publishers: a token bucket for each, dropped when it is full
//! again.

use std::collections::HashMap;

use ipfs_kit_base::PeerId;

/// Messages per second forwarded for one publisher.
pub(crate) const RATE_PER_SECOND: f64 = 200.0;
/// The maximum number of messages in a burst.
pub const BURST: f64 = 800.0;
/// The maximum number of publishers with a bucket.
const MAX_PUBLISHERS: usize = 4_096;

#[derive(Clone, Copy, Debug)]
struct Bucket {
    tokens: f64,
    refilled_ms: u64,
}

impl Bucket {
    fn refill(&mut self, now_ms: u64) {
        let elapsed_secs = now_ms.saturating_sub(self.refilled_ms) as f64 / 1000.0;
        self.tokens = (self.tokens + elapsed_secs * RATE_PER_SECOND).min(BURST);
        self.refilled_ms = self.refilled_ms.max(now_ms);
    }
}

/// The buckets of all publishers.
#[derive(Clone, Debug, Default)]
pub struct Buckets {
    map: HashMap<PeerId, Bucket>,
}

impl Buckets {
    /// Takes `cost` tokens; false when the publisher has too few, or when too many publishers are
    /// active.
    pub fn take(&mut self, publisher: PeerId, cost: f64, now_ms: u64) -> bool {
        if !self.map.contains_key(&publisher) && self.map.len() >= MAX_PUBLISHERS {
            self.map.retain(|_, bucket| {
                bucket.refill(now_ms);
                bucket.tokens < BURST
            });
            if self.map.len() >= MAX_PUBLISHERS {
                return false;
            }
        }

        let bucket = self.map.entry(publisher).or_insert(Bucket {
            tokens: BURST,
            refilled_ms: now_ms,
        });
        bucket.refill(now_ms);

        let enough = bucket.tokens >= cost;
        if enough {
            bucket.tokens -= cost;
        }
        enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_allowed_and_then_the_rate() {
        let mut buckets = Buckets::default();
        let a = PeerId::random();
        let b = PeerId::random();

        let taken = (0..10_000).filter(|_| buckets.take(a, 1.0, 0)).count();
        assert_eq!(taken, BURST as usize);
        assert!(buckets.take(b, 1.0, 0), "others are not affected");

        let taken = (0..10_000).filter(|_| buckets.take(a, 1.0, 1_000)).count();
        assert_eq!(taken, RATE_PER_SECOND as usize);
        assert!(!buckets.take(a, 1.0, 500), "time does not go back");
    }

    #[test]
    fn the_number_of_publishers_is_bounded() {
        let mut buckets = Buckets::default();
        for _ in 0..MAX_PUBLISHERS {
            assert!(buckets.take(PeerId::random(), 1.0, 0));
        }
        assert!(!buckets.take(PeerId::random(), 1.0, 0));

        // Full buckets are dropped, so that a flood does not lock others out for long.
        assert!(buckets.take(PeerId::random(), 1.0, 1_000));
        assert_eq!(buckets.map.len(), 1);
    }
}
