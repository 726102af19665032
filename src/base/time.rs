//! Clocks: the only module outside tests that reads them. Sans-IO code gets the time as an
//! argument.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use jiff::Timestamp;

/// The monotonic clock.
pub fn now() -> Instant {
    #[allow(clippy::disallowed_methods)]
    Instant::now()
}

/// The monotonic clock of tokio's timers, which tests can pause.
pub fn timer_now() -> tokio::time::Instant {
    #[allow(clippy::disallowed_methods)]
    tokio::time::Instant::now()
}

/// The wall clock, in milliseconds since the Unix epoch.
pub fn unix_ms() -> u64 {
    #[allow(clippy::disallowed_methods)]
    let now = SystemTime::now();
    now.duration_since(UNIX_EPOCH)
        .unwrap_or(Duration::ZERO)
        .as_millis() as u64
}

/// The wall clock of one node. Clones share it; a test can skew it for that node alone.
#[derive(Clone, Debug, Default)]
pub struct WallClock {
    skew_ms: Arc<AtomicI64>,
}

impl WallClock {
    /// As [`unix_ms`].
    pub fn unix_ms(&self) -> u64 {
        unix_ms().saturating_add_signed(self.skew_ms.load(Ordering::Relaxed))
    }

    /// A sleep for long durations. Unlike a timer, it also counts the time in which the machine is
    /// suspended.
    pub async fn sleep(&self, duration: Duration) {
        const POLL_INTERVAL: Duration = Duration::from_secs(60);

        let deadline = timer_now() + duration;
        let until_ms = self.unix_ms() + duration.as_millis() as u64;
        while timer_now() < deadline && self.unix_ms() < until_ms {
            tokio::time::sleep_until(deadline.min(timer_now() + POLL_INTERVAL)).await;
        }
    }

    /// Sets the clock ahead by `by_ms`, or back if negative.
    pub fn set_wrong(&self, by_ms: i64) {
        self.skew_ms.store(by_ms, Ordering::Relaxed);
    }
}

/// Formats a Unix time in UTC, to the second.
pub fn utc(unix_ms: u64) -> String {
    let at = i64::try_from(unix_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    at.unwrap_or(Timestamp::MAX)
        .strftime("%Y-%m-%d %H:%M:%S UTC")
        .to_string()
}

/// Formats a duration in its two largest units.
pub fn span(ms: u64) -> String {
    let seconds = ms.saturating_add(500) / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..3_600 => format!("{} min", seconds / 60),
        3_600..172_800 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} days {} h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// Time since boot, including suspend: leases also expire while the machine sleeps.
pub fn since_boot() -> Duration {
    if let Some(clock) = REPLACED_BOOT_CLOCK.get() {
        return clock();
    }

    let t = rustix::time::clock_gettime(super::platform::BOOT_CLOCK);
    Duration::new(
        t.tv_sec.max(0) as u64,
        t.tv_nsec.clamp(0, 999_999_999) as u32,
    )
}

static REPLACED_BOOT_CLOCK: OnceLock<fn() -> Duration> = OnceLock::new();

/// Replaces the clock of [`since_boot`] for this process. The simulation replaces all other clocks
/// in the C library, which this one bypasses.
pub fn replace_boot_clock(clock: fn() -> Duration) {
    REPLACED_BOOT_CLOCK.get_or_init(|| clock);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_spans_are_readable() {
        assert_eq!(utc(1_709_210_096_999), "2024-02-29 12:34:56 UTC");
        assert!(utc(u64::MAX).ends_with(" UTC"));
        for (ms, shown) in [
            (61_000, "61 s"),
            (180_000, "3 min"),
            (11_100_000, "3 h 5 min"),
            (266_400_000, "3 days 2 h"),
        ] {
            assert_eq!(span(ms), shown);
        }
    }
}
