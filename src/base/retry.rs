//! The retry policy: which errors are retried, and how long to wait between attempts.
//!
//! An error is retried if [`is_transient`] says so. The wait doubles up to a ceiling and has
//! jitter, so that members that failed together do not retry together. A loop keeps its count in a
//! [`Retry`], with one of the schedules below; sans-IO code calls [`Backoff::wait`] itself. A
//! module declares its own [`Backoff`] only where a protocol or a cost dictates the timing, and
//! says why.

use std::time::Duration;

use super::{HasKind, Kind, backoff::Backoff, random};

/// For a lock or a file that another task or process on this machine is about to release.
pub const LOCAL: Backoff = Backoff {
    base: Duration::from_millis(10),
    max: Duration::from_millis(25),
};

/// For a request whose caller is waiting. The ceiling is below the length of an election, so the
/// request reaches a new leader soon after there is one.
pub const REQUEST: Backoff = Backoff {
    base: Duration::from_millis(80),
    max: Duration::from_millis(125),
};

/// For an attempt that dials a peer or reconnects to a daemon, while a caller is waiting.
pub const CONNECT: Backoff = Backoff {
    base: Duration::from_millis(200),
    max: Duration::from_millis(350),
};

/// For a step of a job or of a long-lived service, which cannot continue without it.
pub const SERVICE: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(2),
};

/// For maintenance that no caller waits for.
pub const BACKGROUND: Backoff = Backoff {
    base: Duration::from_secs(5),
    max: Duration::from_secs(10),
};

/// Whether the operation that failed with `error` may succeed if it is repeated unchanged.
pub fn is_transient(error: &impl HasKind) -> bool {
    error.kind().is_transient()
}

impl Kind {
    /// Whether an operation that failed in this way may succeed if it is repeated unchanged.
    pub fn is_transient(self) -> bool {
        matches!(self, Kind::Offline | Kind::Timeout | Kind::Busy)
    }
}

/// Counts the consecutive failures of one operation, and spaces its attempts.
#[derive(Clone, Debug)]
pub struct Retry {
    backoff: Backoff,
    failures: u32,
}

impl Retry {
    pub const fn new(backoff: Backoff) -> Self {
        Retry {
            backoff,
            failures: 0,
        }
    }

    /// Counts a failure, and returns the time to wait before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.backoff.wait(self.failures, random::fraction())
    }

    /// Counts a failure, and waits until the next attempt is due.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Returns to the shortest wait. Call it after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_to_the_ceiling_and_start_over_after_a_success() {
        let mut retry = Retry::new(Backoff {
            base: Duration::from_secs(2),
            max: Duration::from_secs(16),
        });

        for longest in [2, 4, 8, 16, 16].map(Duration::from_secs) {
            assert!((longest / 2..=longest).contains(&retry.next_delay()));
        }

        retry.reset();
        assert!(retry.next_delay() <= Duration::from_secs(2));
    }
}
