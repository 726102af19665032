//! Sans-IO: a histogram of durations in constant memory. Its percentiles are at most 9 % too high.

use std::time::Duration;

/// The resolution of the histogram.
const BUCKETS_PER_DOUBLING: f64 = 8.0;
/// Enough buckets for durations from a microsecond to over an hour.
const BUCKETS: usize = 256;

#[derive(Clone, Debug)]
pub struct Latencies {
    buckets: Vec<u64>,
    sum: Duration,
}

impl Default for Latencies {
    fn default() -> Self {
        Latencies {
            buckets: vec![0; BUCKETS],
            sum: Duration::ZERO,
        }
    }
}

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        let bucket = ((latency.as_secs_f64() * 1e6).log2() * BUCKETS_PER_DOUBLING).ceil() as usize;
        self.buckets[bucket.min(BUCKETS - 1)] += 1;
        self.sum += latency;
    }

    pub fn merge(&mut self, other: &Latencies) {
        for (own, other) in self.buckets.iter_mut().zip(&other.buckets) {
            *own += other;
        }
        self.sum += other.sum;
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The mean of the samples, or zero if there are none.
    pub fn mean(&self) -> Duration {
        self.sum.div_f64(self.count().max(1) as f64)
    }

    /// The upper bound of the bucket that holds this percentile, or zero if there are no samples.
    pub fn percentile(&self, percent: u64) -> Duration {
        let rank = (self.count() * percent).div_ceil(100).max(1);

        let mut seen = 0;
        for (bucket, count) in self.buckets.iter().enumerate() {
            seen += count;
            if seen >= rank {
                let micros = (bucket as f64 / BUCKETS_PER_DOUBLING).exp2();
                return Duration::from_micros(micros as u64);
            }
        }
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_merged_histograms_are_close_to_the_true_ones() {
        let mut low = Latencies::default();
        let mut high = Latencies::default();
        assert_eq!(
            (low.mean(), low.percentile(50)),
            (Duration::ZERO, Duration::ZERO)
        );

        (0..500).for_each(|ms| low.record(Duration::from_millis(ms)));
        (500..=1000).for_each(|ms| high.record(Duration::from_millis(ms)));
        low.merge(&high);

        assert_eq!((low.count(), low.mean().as_millis()), (1001, 500));
        assert!((500..546).contains(&low.percentile(50).as_millis()));
        assert!((990..1080).contains(&low.percentile(99).as_millis()));
    }
}
