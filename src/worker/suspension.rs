//! Sans-IO: tracks the task kinds that a worker has suspended because their handlers do not
//! start.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::backoff::Backoff;

/// The number of consecutive failures after which a kind is suspended.
const FAILURE_THRESHOLD: u32 = 5;
/// The length of a suspension. It is long because each probe of a broken handler uses up one of a
/// task's attempts.
const SUSPENSION: Backoff = Backoff {
    base: Duration::from_secs(60),
    max: Duration::from_secs(3_600),
};

#[derive(Debug, Default)]
struct Record {
    failures: u32,
    until_ms: u64,
}

/// The kinds whose last attempts failed to start.
#[derive(Debug, Default)]
pub(crate) struct Suspensions {
    kinds: BTreeMap<String, Record>,
}

impl Suspensions {
    /// Records how an attempt ended. If that suspends the kind, returns for how many milliseconds.
    pub(crate) fn ended(&mut self, kind: &str, failed: bool, now_ms: u64) -> Option<u64> {
        if !failed {
            self.kinds.remove(kind);
            return None;
        }

        let record = self.kinds.entry(kind.to_owned()).or_default();
        // Attempts that began before the suspension add no information.
        if now_ms < record.until_ms {
            return None;
        }

        record.failures += 1;
        let excess = record.failures.checked_sub(FAILURE_THRESHOLD)?;
        let pause = SUSPENSION.wait(excess + 1, 0.0).as_millis() as u64;
        record.until_ms = now_ms.saturating_add(pause);
        Some(pause)
    }

    /// Whether a kind has been suspended since it last worked.
    pub(crate) fn was_suspended(&self, kind: &str) -> bool {
        self.kinds
            .get(kind)
            .is_some_and(|record| record.failures >= FAILURE_THRESHOLD)
    }

    /// Whether a kind is suspended.
    pub(crate) fn is_suspended(&self, kind: &str, now_ms: u64) -> bool {
        self.kinds
            .get(kind)
            .is_some_and(|record| now_ms < record.until_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_suspended_after_five_failures_in_a_row_and_longer_each_time() {
        let mut kinds = Suspensions::default();
        for _ in 0..4 {
            assert_eq!(kinds.ended("a", true, 0), None);
        }
        assert_eq!(kinds.ended("a", false, 0), None);

        let pauses: Vec<_> = (0..5).map(|_| kinds.ended("a", true, 0)).collect();
        assert_eq!(pauses, [None, None, None, None, Some(60_000)]);
        assert!(
            kinds.is_suspended("a", 59_999)
                && !kinds.is_suspended("a", 60_000)
                && !kinds.is_suspended("b", 0)
        );

        // One more attempt is allowed then.
        assert_eq!(kinds.ended("a", true, 10), None);
        let mut now = 60_000;
        for minutes in [2, 4, 8, 16, 32, 60, 60] {
            assert_eq!(kinds.ended("a", true, now), Some(minutes * 60_000));
            now += minutes * 60_000;
        }

        assert!(kinds.was_suspended("a"));
        assert_eq!(kinds.ended("a", false, now), None);
        assert!(!kinds.was_suspended("a"));
        assert_eq!(kinds.ended("a", true, now), None);
    }
}
