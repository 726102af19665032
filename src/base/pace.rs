//! A bandwidth limiter (leaky bucket): after a transfer, the next one waits for the time its bytes
//! take at the rate.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::time;

/// A rate that several transfers share.
#[derive(Debug)]
pub struct Pace {
    /// Bytes a second; 0 is no limit.
    rate: AtomicU64,
    /// When the bytes counted so far have drained at the rate.
    free_at: Mutex<Instant>,
}

impl Pace {
    /// A pace of `rate` bytes a second; 0 is no limit.
    pub fn new(rate: u64) -> Self {
        Pace {
            rate: AtomicU64::new(rate),
            free_at: Mutex::new(time::now()),
        }
    }

    /// Changes the rate, also for the bytes that have not drained yet.
    pub fn set_rate(&self, rate: u64) {
        let mut free_at = self.free_at.lock();
        let before = self.rate.swap(rate, Ordering::Relaxed);
        let now = time::now();

        if before != rate {
            let factor = if rate == 0 {
                0.0
            } else {
                before as f64 / rate as f64
            };
            *free_at = now + free_at.saturating_duration_since(now).mul_f64(factor);
        }
    }

    /// Bytes a second, if there is a limit.
    pub fn rate(&self) -> Option<u64> {
        Some(self.rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    /// Whether there is a limit.
    pub fn is_limited(&self) -> bool {
        self.rate().is_some()
    }

    /// The earliest time at which the next transfer may start.
    pub fn free_at(&self) -> Instant {
        *self.free_at.lock()
    }

    /// Charges transferred bytes, which delays the next transfer.
    pub fn pass(&self, bytes: usize, now: Instant) {
        let rate = self.rate.load(Ordering::Relaxed);
        if rate > 0 {
            let mut free_at = self.free_at.lock();
            *free_at = (*free_at).max(now) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        }
    }

    /// Refunds bytes that were charged in advance but never transferred.
    pub fn refund(&self, bytes: usize) {
        let Some(rate) = self.rate() else { return };
        let mut free_at = self.free_at.lock();
        let owed = free_at.saturating_duration_since(time::now());
        *free_at -= owed.min(Duration::from_secs_f64(bytes as f64 / rate as f64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_rate_also_holds_for_the_bytes_that_are_waited_for() {
        for (rate, seconds) in [(1_000, 3_600), (100_000, 36), (500, 7_200), (0, 0)] {
            let pace = Pace::new(1_000);
            let now = time::now();
            pace.pass(3_600_000, now);
            pace.set_rate(rate);

            let wait = pace.free_at().saturating_duration_since(now).as_secs();
            assert!(wait.abs_diff(seconds) < 30, "{wait} s at {rate}");
        }
    }
}
