//! Sans-IO: adapts the request rate to a source's rate limit. A refusal doubles the gap between
//! requests, and each answer shortens it.

use std::time::{Duration, Instant};

use ipfs_kit_base::backoff::Backoff;

/// Bounds of the time between two requests, right after a refusal.
const MIN_GAP: Duration = Duration::from_millis(20);
const MAX_GAP: Duration = Duration::from_secs(2);
/// Multiplies the gap after each answer. At a source's limit, about one request in eight is
/// refused.
const GAP_DECAY: f64 = 0.9;
/// Timers cannot keep a shorter gap.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// The wait after consecutive refusals. It grows to seconds, to outlast a rate limiter's window.
const REFUSAL_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(100),
    max: Duration::from_secs(10),
};
/// After this many consecutive refusals, a source counts as down rather than busy.
const MAX_REFUSALS: u32 = 6;

/// The request pacing of one source.
#[derive(Default)]
pub(super) struct Pace {
    gap: Duration,
    next_start: Option<Instant>,
    last_refusal: Option<Instant>,
    /// Refusals since the last answer. Concurrent requests count once.
    refusals: u32,
}

impl Pace {
    /// How long the next request has to wait, if at all.
    pub(super) fn wait(&self, now: Instant) -> Option<Duration> {
        self.next_start
            .filter(|next| *next > now)
            .map(|next| next - now)
    }

    pub(super) fn started(&mut self, now: Instant) {
        self.next_start = (self.gap >= TIMER_RESOLUTION).then(|| now + self.gap);
    }

    pub(super) fn answered(&mut self, began: Instant) {
        if self.is_since_refusal(began) {
            self.refusals = 0;
            self.gap = self.gap.mul_f64(GAP_DECAY);
        }
    }

    pub(super) fn refused(&mut self, began: Instant, retry_after: Duration, now: Instant) {
        if self.is_since_refusal(began) {
            if self.refusals == 0 {
                self.gap = (2 * self.gap).clamp(MIN_GAP, MAX_GAP);
            }
            self.refusals = self.refusals.saturating_add(1);
            self.last_refusal = Some(now);
        }

        let pause = REFUSAL_BACKOFF.wait(self.refusals, 0.0).max(retry_after);
        self.next_start = self.next_start.max(Some(now + pause));
    }

    pub(crate) fn refuses_all(&self) -> bool {
        self.refusals >= MAX_REFUSALS
    }

    /// Whether a request began after the last refusal. Earlier ones say nothing about the current
    /// pace.
    fn is_since_refusal(&self, began: Instant) -> bool {
        self.last_refusal.is_none_or(|refusal| refusal <= began)
    }
}
