//! Sans-IO: limits the rate of users' messages, which wait in the same queues of gossipsub as the
//! cluster's.

use std::time::Duration;

pub(crate) const MESSAGES_PER_SECOND: u32 = 1_000;
pub(crate) const MIB_PER_SECOND: u32 = 4;
/// How much of the rate may be spent in one burst. It fills a quarter of a connection's queue.
const BURST: Duration = Duration::from_millis(250);

/// A leaky bucket.
#[derive(Default)]
pub(crate) struct Budget {
    empty_at: Duration,
}

impl Budget {
    /// Charges a message to the budget and returns how long it must wait. Returns `None`, and
    /// charges nothing, if the wait would exceed `max_wait`.
    pub(crate) fn spend(
        &mut self,
        bytes: usize,
        now: Duration,
        max_wait: Duration,
    ) -> Option<Duration> {
        let wait = self.empty_at.saturating_sub(now + BURST);
        if wait > max_wait {
            return None;
        }

        let byte_cost = Duration::from_secs(bytes as u64) / (MIB_PER_SECOND << 20);
        let message_cost = Duration::from_secs(1) / MESSAGES_PER_SECOND;
        self.empty_at = self.empty_at.max(now) + byte_cost.max(message_cost);
        Some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_bytes_are_limited_after_a_burst() {
        for (bytes, burst, per_second) in [(1, 251, 1_000), (64 << 10, 17, 64)] {
            let mut budget = Budget::default();
            let mut admitted = |now, wait| {
                std::iter::from_fn(|| {
                    budget.spend(bytes, Duration::from_secs(now), Duration::from_secs(wait))
                })
                .count()
            };

            assert_eq!(
                [admitted(0, 0), admitted(0, 1), admitted(60, 0)],
                [burst, per_second, burst]
            );
        }
    }
}
