//! What slows a worker's reconnects: sessions that end at once, and a master that does not answer.

use std::time::Duration;

use ipfs_kit_base::{PeerId, backoff::Backoff};
use ipfs_kit_cluster::local::boot_ms;

/// The extra backoff while a connected master keeps failing to answer: it may be overloaded, and
/// new sessions add to that.
const OVERLOAD_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(250),
    max: Duration::from_secs(4),
};
/// Failures to answer count as repeated when they are less than this apart, in milliseconds.
const OVERLOAD_TTL_MS: u64 = 15_000;
/// This many short sessions in a row suggest that another process with this node's identity takes
/// them over.
const MAX_SHORT_SESSIONS: u32 = 5;
/// A session is short if the next one opens within this time of its start.
const SHORT_SESSION_MS: u64 = 3_000;

/// Counts short sessions in a row, to log them less and to slow down reconnects.
#[derive(Default)]
pub(super) struct Churn {
    sessions: u32,
    opened_ms: u64,
}

impl Churn {
    pub(super) fn opened(&mut self, master: PeerId) {
        self.sessions = self.recent().saturating_add(1);
        self.opened_ms = boot_ms();

        match self.sessions {
            ..MAX_SHORT_SESSIONS => info!(%master, "session with the leader"),
            MAX_SHORT_SESSIONS => warn!(
                "sessions with the leader keep ending at once; another daemon may be running on a \
                 copy of this repo. See `ipfs-kit cluster alerts`"
            ),
            _ => debug!(%master, "session with the leader"),
        }
    }

    /// The short sessions in a row that count as failures.
    pub(super) fn failures(&self) -> u32 {
        self.recent().saturating_sub(MAX_SHORT_SESSIONS)
    }

    /// The number of short sessions in a row; 0 once the latest has lasted.
    fn recent(&self) -> u32 {
        if boot_ms().saturating_sub(self.opened_ms) < SHORT_SESSION_MS {
            self.sessions
        } else {
            0
        }
    }
}

/// Counts the recent attempts that a connected master has not answered in time.
#[derive(Default)]
pub(super) struct Overload {
    repeats: u32,
    last_ms: Option<u64>,
}

impl Overload {
    /// Counts an unanswered attempt, and returns the delay before the next. The first causes no
    /// delay, since the master may be down and not overloaded.
    pub(super) fn next_delay(&mut self, now_ms: u64, jitter: f64) -> Duration {
        let is_repeated = self
            .last_ms
            .replace(now_ms)
            .is_some_and(|last_ms| now_ms < last_ms + OVERLOAD_TTL_MS);
        self.repeats = if is_repeated {
            self.repeats.saturating_add(1)
        } else {
            0
        };
        OVERLOAD_BACKOFF.wait(self.repeats, jitter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_back_off_while_a_master_keeps_failing_to_answer() {
        let mut overload = Overload::default();
        let pauses = [0, 3, 6, 10, 14, 19, 26, 60]
            .map(|second| overload.next_delay(second * 1_000, 0.0).as_millis());
        assert_eq!(pauses, [0, 250, 500, 1_000, 2_000, 4_000, 4_000, 0]);
    }
}
