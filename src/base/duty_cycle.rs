//! Limits the share of time that repeated background work takes.

use std::time::Duration;

/// Makes the pauses between rounds of work a multiple of their duration.
pub struct DutyCycle {
    pause_factor: u32,
    last_round: Duration,
}

impl DutyCycle {
    pub fn new(pause_factor: u32) -> Self {
        DutyCycle {
            pause_factor,
            last_round: Duration::ZERO,
        }
    }

    /// Goes by the shorter of the last two rounds: during a single slow one, the process may have
    /// been frozen. A round that `took` no time had nothing to do, and does not count.
    pub fn pause_after(&mut self, took: Duration) -> Duration {
        if took.is_zero() {
            return Duration::ZERO;
        }

        let previous = std::mem::replace(&mut self.last_round, took);
        took.min(previous) * self.pause_factor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Duration = Duration::from_millis(40);
    const SLOW: Duration = Duration::from_secs(25);

    #[test]
    fn a_freeze_during_a_round_does_not_delay_the_next() {
        let mut cycle = DutyCycle::new(10);
        cycle.pause_after(FAST);
        assert_eq!(cycle.pause_after(SLOW), FAST * 10);
        assert_eq!(cycle.pause_after(FAST), FAST * 10);
    }

    #[test]
    fn rounds_that_stay_slow_are_spaced_out() {
        let mut cycle = DutyCycle::new(10);
        cycle.pause_after(SLOW);
        assert_eq!(cycle.pause_after(SLOW), SLOW * 10);
        assert_eq!(cycle.pause_after(Duration::ZERO), Duration::ZERO);
        assert_eq!(cycle.pause_after(SLOW), SLOW * 10);
    }
}
