//! Sans-IO: which kinds of tasks a worker has suspended, because its attempts at them keep failing.

use std::collections::BTreeMap;

/// Failures in a row after which a kind is suspended.
const FAILURES: u32 = 5;
/// The first pause, in milliseconds; it doubles with every further failure.
const PAUSE_MS: u64 = 60_000;
/// The longest pause, in milliseconds.
const MAX_PAUSE_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
struct Record {
    failures: u32,
    until_ms: u64,
}

/// The kinds whose last attempts failed.
#[derive(Debug, Default)]
pub struct Suspensions {
    kinds: BTreeMap<String, Record>,
}

impl Suspensions {
    /// Notes how an attempt ended; returns the pause in milliseconds if that suspends the kind.
    pub fn ended(&mut self, kind: &str, failed: bool, now_ms: u64) -> Option<u64> {
        if !failed {
            self.kinds.remove(kind);
            return None;
        }
        let record = self.kinds.entry(kind.to_owned()).or_default();
        // Attempts that began before the pause tell nothing new.
        if now_ms < record.until_ms {
            return None;
        }
        record.failures += 1;
        let more = record.failures.checked_sub(FAILURES)?;
        let pause = (PAUSE_MS << more.min(16)).min(MAX_PAUSE_MS);
        record.until_ms = now_ms.saturating_add(pause);
        Some(pause)
    }

    /// Whether a kind has been suspended since it last worked.
    pub fn was_suspended(&self, kind: &str) -> bool {
        self.kinds
            .get(kind)
            .is_some_and(|record| record.failures >= FAILURES)
    }

    /// Whether a kind is suspended.
    pub fn is_suspended(&self, kind: &str, now_ms: u64) -> bool {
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
