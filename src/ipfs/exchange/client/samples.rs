//! Sans-IO: the latest samples of a duration, for percentiles.

use std::{collections::VecDeque, time::Duration};

/// Older samples are dropped beyond this number.
const MAX_SAMPLES: usize = 64;

/// The latest samples of a duration.
#[derive(Debug, Default)]
pub(super) struct Samples {
    samples: VecDeque<Duration>,
}

impl Samples {
    pub(super) fn push(&mut self, sample: Duration) {
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// The 95th percentile; `None` without samples.
    pub(super) fn p95(&self) -> Option<Duration> {
        let mut sorted: Vec<Duration> = self.samples.iter().copied().collect();
        sorted.sort_unstable();
        sorted
            .get((sorted.len() * 95).div_ceil(100).saturating_sub(1))
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles() {
        let mut samples = Samples::default();
        assert_eq!(samples.p95(), None);
        (1..=100).for_each(|n| samples.push(Duration::from_millis(n)));
        assert_eq!(samples.p95(), Some(Duration::from_millis(97)));
    }
}
