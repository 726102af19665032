//! Waits for other processes. They send no events, so these functions poll with the clock.
#![allow(clippy::disallowed_methods)]

use std::time::{Duration, Instant};

use super::loudly;

/// The limit of a single wait. Reaching it means a bug, not a slow machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for copying tens of MiB, which takes unoptimised daemons half a minute of CPU time.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(300);
/// The pause between polls grows with the time waited, because most polls run the binary.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Polls until a condition holds. `what` describes it in the failure message.
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    eventually(what, || condition().then_some(()));
}

/// As [`until`], for a condition that waits for many copies.
#[track_caller]
pub fn until_copied(what: &str, mut condition: impl FnMut() -> bool) {
    within(COPY_TIMEOUT, what, || condition().then_some(()));
}

/// Polls until `poll` returns a value.
#[track_caller]
pub fn eventually<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    within(WAIT_TIMEOUT, what, poll)
}

/// As [`eventually`], with another time limit.
#[track_caller]
pub fn within<T>(limit: Duration, what: &str, poll: impl FnMut() -> Option<T>) -> T {
    poll_with_backoff(limit, MAX_PAUSE, what, poll)
}

/// As [`until`], with short pauses throughout, for a condition that also checks each sample.
#[track_caller]
pub fn sample_until(what: &str, mut condition: impl FnMut() -> bool) {
    poll_with_backoff(WAIT_TIMEOUT, 2 * MIN_PAUSE, what, || {
        condition().then_some(())
    });
}

#[track_caller]
fn poll_with_backoff<T>(
    limit: Duration,
    max_pause: Duration,
    what: &str,
    mut poll: impl FnMut() -> Option<T>,
) -> T {
    let began = Instant::now();
    loop {
        if let Some(answer) = poll() {
            return answer;
        }

        let waited = began.elapsed();
        assert!(
            waited < limit,
            "timed out after {} s waiting for: {what}",
            limit.as_secs()
        );
        std::thread::sleep((waited / 3).clamp(MIN_PAUSE, max_pause));
    }
}

/// Repeats a check that should pass at once but may fail on a busy machine, and reports with
/// [`loudly`] if it needed more than one attempt.
#[track_caller]
pub fn retry_loudly(what: &str, mut check: impl FnMut() -> bool) {
    let mut attempts = 0;
    until(what, || {
        attempts += 1;
        check()
    });

    if attempts > 1 {
        loudly(&format!(
            "RETRIED: passed only in attempt {attempts}: {what}"
        ));
    }
}

/// Runs a check in which something has to happen before one of the product's time limits expires.
///
/// `check` gets that limit in seconds. After a failure it runs again with twice as many, so only a
/// slow machine waits long.
#[track_caller]
pub fn with_rising_limit(mut seconds: u64, mut check: impl FnMut(u64) -> Result<(), String>) {
    while let Err(seen) = check(seconds) {
        let failure = format!("failed with a time limit of {seconds} s: {seen:?}");
        seconds *= 2;
        assert!(seconds < WAIT_TIMEOUT.as_secs() / 2, "{failure}");

        loudly(&format!("RETRIED: {failure}"));
    }
}

/// The verdict of a check in [`with_rising_limit`]. A failure shows `seen`.
pub fn require(holds: bool, seen: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(seen.to_owned()) }
}

/// Measures the duration of `run`.
pub fn timed<T>(run: impl FnOnce() -> T) -> (T, Duration) {
    let began = Instant::now();
    (run(), began.elapsed())
}
