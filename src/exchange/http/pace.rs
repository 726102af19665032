//! Sans-IO: spaces the requests to a source that has refused some, until their rate is one that it
//! admits.

use std::time::{Duration, Instant};

use crate::base::backoff::Backoff;

/// Bounds of the time between two requests, right after a refusal.
const MIN_GAP: Duration = Duration::from_millis(20);
const MAX_GAP: Duration = Duration::from_secs(2);
/// What an answer leaves of the gap: at a source's limit, about one request in eight is refused.
const GAP_DECAY: f64 = 0.9;
/// Timers cannot keep a shorter gap.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
const PAUSE: Backoff = Backoff {
    base: Duration::from_millis(100),
    max: Duration::from_secs(10),
};
/// After so many refusals in a row, a source is down rather than busy.
const MAX_REFUSALS: u32 = 6;

#[derive(Default)]
pub(super) struct Pace {
    gap: Duration,
    next_start: Option<Instant>,
    last_refusal: Option<Instant>,
    /// Since the last answer. Requests that ran together count once.
    refusals: u32,
}

impl Pace {
    /// How long the next request has to wait, if at all.
    pub fn wait(&self, now: Instant) -> Option<Duration> {
        self.next_start
            .filter(|next| *next > now)
            .map(|next| next - now)
    }

    pub fn started(&mut self, now: Instant) {
        self.next_start = (self.gap >= TIMER_RESOLUTION).then(|| now + self.gap);
    }

    pub fn answered(&mut self, began: Instant) {
        if self.is_since_refusal(began) {
            self.refusals = 0;
            self.gap = self.gap.mul_f64(GAP_DECAY);
        }
    }

    pub fn refused(&mut self, began: Instant, retry_after: Duration, now: Instant) {
        if self.is_since_refusal(began) {
            if self.refusals == 0 {
                self.gap = (2 * self.gap).clamp(MIN_GAP, MAX_GAP);
            }
            self.refusals = self.refusals.saturating_add(1);
            self.last_refusal = Some(now);
        }

        let pause = PAUSE.wait(self.refusals, 0.0).max(retry_after);
        self.next_start = self.next_start.max(Some(now + pause));
    }

    pub fn refuses_all(&self) -> bool {
        self.refusals >= MAX_REFUSALS
    }

    /// Earlier requests say nothing about the present pace.
    fn is_since_refusal(&self, began: Instant) -> bool {
        self.last_refusal.is_none_or(|refusal| refusal <= began)
    }
}
