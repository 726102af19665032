//! Sans-IO: a master's defence against clocks that jump. Start with [`SteadyTime::observe`].
//!
//! The *confirmed time* runs on the boot clock, and follows the masters' clocks only in small
//! steps. Nothing expires by a later time.
//!
//! ```text
//! Following ── the clocks jump ──▶ Holding ── they stay ahead ──▶ Unconfirmed ◀── restart
//!   ▲   ▲                             │                               │
//!   │   └─ they return or stay behind ┘                               │
//!   └─────────────── the gap is short, or has waited long enough ─────┘
//! ```

use serde::{Deserialize, Serialize};

use super::clocks::{MAX_SKEW_MS, difference, time_at};

const HOUR_MS: u64 = 3_600_000;
/// A larger step is a jump. Masters that agree may differ by [`MAX_SKEW_MS`] in either direction.
const MAX_STEP_MS: u64 = 2 * MAX_SKEW_MS;
/// A jump is ignored for as long as it is large, but no longer than this.
const MAX_HOLD_MS: u64 = HOUR_MS;
/// A gap up to this length, as of a reboot, is confirmed at once.
const SHORT_GAP_MS: u64 = HOUR_MS / 4;

/// How long a gap waits for its confirmation: an hour for each day, from one hour to one day.
fn confirmation_ms(gap_ms: u64) -> u64 {
    (gap_ms / 24).clamp(HOUR_MS, 24 * HOUR_MS)
}

/// What a master keeps across a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTime {
    /// The confirmed time, in milliseconds since 1970.
    pub confirmed_ms: u64,
    /// How long a gap has waited, so that a master which never runs for long confirms it too.
    pub waited_ms: u64,
}

/// A difference between the masters' clocks and the confirmed time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// How far the clocks are ahead, or behind if negative.
    pub ahead_ms: i64,
    /// Whether the cluster's clock ignores the jump. Otherwise only expiry does.
    pub is_ignored: bool,
    /// The time until that ends.
    pub remaining_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Following,
    /// The clocks have jumped while this master ran, so the confirmed time is the better one.
    Holding,
    /// The confirmed time is only a lower bound: a downtime looks like a jump.
    Unconfirmed,
}

/// The confirmed time on one master. Offsets and moments are relative to its boot clock.
#[derive(Clone, Debug)]
pub(crate) struct SteadyTime {
    phase: Phase,
    confirmed_offset: i64,
    /// The offset of the masters' clocks at the last observation.
    shown_offset: Option<i64>,
    /// When the clocks last jumped.
    since_ms: i64,
    /// Whether no time has been confirmed since the restart.
    is_resumed: bool,
    /// Whether expiries were set by the confirmed time. Even a short gap would end them early.
    has_run_behind: bool,
}

impl SteadyTime {
    /// Starts from a time that is taken to be right.
    pub(crate) fn new(confirmed_ms: u64, boot_ms: u64) -> Self {
        let offset = difference(confirmed_ms, boot_ms);
        SteadyTime {
            phase: Phase::Following,
            confirmed_offset: offset,
            shown_offset: Some(offset),
            since_ms: difference(boot_ms, 0),
            is_resumed: false,
            has_run_behind: false,
        }
    }

    /// Continues after a downtime of unknown length.
    pub(crate) fn resume(saved: SavedTime, boot_ms: u64) -> Self {
        SteadyTime {
            phase: Phase::Unconfirmed,
            shown_offset: None,
            since_ms: difference(boot_ms, saved.waited_ms),
            is_resumed: true,
            ..SteadyTime::new(saved.confirmed_ms, boot_ms)
        }
    }

    pub(crate) fn saved(&self, boot_ms: u64) -> SavedTime {
        SavedTime {
            confirmed_ms: self.confirmed_ms(boot_ms),
            waited_ms: match self.phase {
                Phase::Unconfirmed => self.waited_ms(boot_ms),
                Phase::Following | Phase::Holding => 0,
            },
        }
    }

    pub(crate) fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Whether the cluster's clock is the confirmed time.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.phase != Phase::Unconfirmed
    }

    pub(crate) fn confirmed_ms(&self, boot_ms: u64) -> u64 {
        time_at(self.confirmed_offset, boot_ms)
    }

    /// The cluster's clock while the masters' clocks show `shown_ms`.
    pub(crate) fn clock_ms(&self, shown_ms: u64, boot_ms: u64) -> u64 {
        match self.phase {
            Phase::Following => shown_ms,
            Phase::Holding => self.confirmed_ms(boot_ms),
            Phase::Unconfirmed => shown_ms.max(self.confirmed_ms(boot_ms)),
        }
    }

    /// Takes the time that the masters' clocks show.
    pub(crate) fn observe(&mut self, shown_ms: u64, boot_ms: u64) {
        // Every jump starts the wait again.
        let offset = difference(shown_ms, boot_ms);
        let before = self.shown_offset.replace(offset);
        if before.is_some_and(|before| before.abs_diff(offset) > MAX_STEP_MS) {
            self.since_ms = difference(boot_ms, 0);
        }

        let ahead_ms = offset.saturating_sub(self.confirmed_offset);
        let has_jumped = ahead_ms.unsigned_abs() > MAX_STEP_MS;
        let is_far_ahead = ahead_ms > SHORT_GAP_MS as i64;
        if self.phase == Phase::Following && has_jumped {
            self.phase = Phase::Holding;
        }
        self.has_run_behind |= self.phase == Phase::Unconfirmed && has_jumped && ahead_ms < 0;

        let has_waited = self.waited_ms(boot_ms) >= self.wait_ms(ahead_ms);
        match self.phase {
            Phase::Holding if has_jumped && !has_waited => {}
            Phase::Holding if has_jumped && ahead_ms > 0 => {
                self.phase = Phase::Unconfirmed;
                self.since_ms = difference(boot_ms, 0);
                self.has_run_behind = true;
            }
            Phase::Unconfirmed if (is_far_ahead || self.has_run_behind) && !has_waited => {}
            _ => *self = SteadyTime::new(shown_ms, boot_ms),
        }
    }

    /// The jump that the last observation found.
    pub(crate) fn jump(&self, boot_ms: u64) -> Option<Jump> {
        let ahead_ms = self.shown_offset?.saturating_sub(self.confirmed_offset);
        (ahead_ms.unsigned_abs() > MAX_STEP_MS).then(|| Jump {
            ahead_ms,
            is_ignored: self.ignores(ahead_ms),
            remaining_ms: self
                .wait_ms(ahead_ms)
                .saturating_sub(self.waited_ms(boot_ms)),
        })
    }

    fn ignores(&self, ahead_ms: i64) -> bool {
        self.phase == Phase::Holding || ahead_ms < 0
    }

    /// How long the clocks must stay `ahead_ms` from the confirmed time for this phase to end.
    fn wait_ms(&self, ahead_ms: i64) -> u64 {
        if self.ignores(ahead_ms) {
            ahead_ms.unsigned_abs().min(MAX_HOLD_MS)
        } else {
            confirmation_ms(ahead_ms.unsigned_abs())
        }
    }

    fn waited_ms(&self, boot_ms: u64) -> u64 {
        boot_ms.saturating_add_signed(-self.since_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: u64 = 1_800_000_000_000;
    const MINUTE: i64 = 60_000;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;

    /// Observes clocks that are `wrong_ms` ahead at `boot_ms`. Returns how far the cluster's clock
    /// and the confirmed time are then ahead.
    fn errors(time: &mut SteadyTime, boot_ms: i64, wrong_ms: i64) -> (i64, i64) {
        let boot_ms = boot_ms as u64;
        let right_ms = T + boot_ms;
        let shown_ms = right_ms.saturating_add_signed(wrong_ms);
        time.observe(shown_ms, boot_ms);
        (
            difference(time.clock_ms(shown_ms, boot_ms), right_ms),
            difference(time.confirmed_ms(boot_ms), right_ms),
        )
    }

    fn after_downtime(downtime_ms: i64) -> SteadyTime {
        let before = SteadyTime::new(T - downtime_ms as u64, 77);
        SteadyTime::resume(before.saved(77), 0)
    }

    #[test]
    fn a_jump_that_is_corrected_has_no_effect() {
        for wrong_ms in [2 * HOUR, -2 * HOUR, 400 * DAY, -400 * DAY] {
            let mut time = SteadyTime::new(T, 0);
            assert_eq!(errors(&mut time, MINUTE, wrong_ms), (0, 0));
            assert_eq!(errors(&mut time, HOUR, wrong_ms), (0, 0));
            assert_eq!(time.jump(HOUR as u64).unwrap().remaining_ms, 60_000);

            // Another jump waits anew.
            assert_eq!(errors(&mut time, HOUR + 1, 2 * wrong_ms), (0, 0));
            assert_eq!(errors(&mut time, 2 * HOUR, 2 * wrong_ms), (0, 0));

            assert_eq!(errors(&mut time, 2 * HOUR + 1, 900), (900, 900));
            assert_eq!(time.jump(2 * HOUR as u64), None);
        }
    }

    #[test]
    fn a_jump_that_stays_is_followed_after_an_hour_and_confirmed_a_day_later() {
        let jump = 400 * DAY;
        let mut time = SteadyTime::new(T, 0);
        errors(&mut time, 0, jump);
        assert_eq!(errors(&mut time, HOUR, jump), (jump, 0));
        assert_eq!(errors(&mut time, HOUR + DAY - 1, jump), (jump, 0));
        assert_eq!(errors(&mut time, HOUR + DAY, jump), (jump, jump));

        errors(&mut time, 2 * DAY, 0);
        assert_eq!(errors(&mut time, 2 * DAY + HOUR, 0), (0, 0));
    }

    #[test]
    fn a_long_downtime_is_confirmed_over_several_runs_and_a_short_one_at_once() {
        assert_eq!(errors(&mut after_downtime(10 * MINUTE), 0, 0), (0, 0));

        let mut time = after_downtime(3 * DAY);
        assert_eq!(errors(&mut time, 0, 0), (0, -3 * DAY));
        assert_eq!(errors(&mut time, 2 * HOUR, 0), (0, -3 * DAY));

        let mut time = SteadyTime::resume(time.saved(2 * HOUR as u64), 2 * HOUR as u64);
        assert_eq!(errors(&mut time, 3 * HOUR - 1, 0), (0, -3 * DAY));
        assert_eq!(errors(&mut time, 3 * HOUR, 0), (0, 0));
    }

    #[test]
    fn a_restart_with_a_wrong_clock_confirms_nothing_and_follows_the_correction() {
        let mut time = after_downtime(MINUTE);
        assert_eq!(errors(&mut time, 0, 400 * DAY), (400 * DAY, -MINUTE));
        assert_eq!(errors(&mut time, 20 * HOUR, 0), (0, 0));

        let lag = -5 * MINUTE;
        let mut time = after_downtime(-lag);
        assert_eq!(errors(&mut time, 0, -400 * DAY), (lag, lag));
        assert_eq!(errors(&mut time, MINUTE, 0), (0, lag));
        assert_eq!(errors(&mut time, MINUTE + HOUR, 0), (0, 0));
    }
}
