//! Sans-IO: counts of requests. Times are measured from the daemon's start.

use std::{collections::VecDeque, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::latencies::Latencies;

/// The window over which the request rate is averaged, in seconds.
const WINDOW_S: u64 = 60;

/// The API's requests since the daemon's start.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RequestStatistics {
    /// Requests that were answered
    pub total_requests: u64,
    /// Requests with a status below 400
    pub successful_requests: u64,
    /// Requests with a status of 400 or above
    pub failed_requests: u64,
    /// Percentage of successful requests
    pub success_rate: f64,
    /// Mean seconds until the response began
    pub avg_response_time: f64,
    /// Median seconds until the response began
    pub p50_response_time: f64,
    /// 99th percentile of the seconds until the response began
    pub p99_response_time: f64,
    /// Mean request rate over the last minute
    pub requests_per_second: f64,
}

#[derive(Default)]
pub struct Requests {
    latencies: Latencies,
    failed: u64,
    /// The last seconds that had requests, and how many.
    recent: VecDeque<(u64, u64)>,
}

impl Requests {
    pub fn record(&mut self, now: Duration, elapsed: Duration, failed: bool) {
        self.latencies.record(elapsed);
        self.failed += u64::from(failed);

        match self.recent.front_mut() {
            Some((second, count)) if *second >= now.as_secs() => *count += 1,
            _ => self.recent.push_front((now.as_secs(), 1)),
        }
        self.recent.truncate(WINDOW_S as usize + 1);
    }

    pub fn merge(&mut self, other: &Requests) {
        self.latencies.merge(&other.latencies);
        self.failed += other.failed;
        self.recent.extend(&other.recent);
    }

    pub fn count(&self) -> u64 {
        self.latencies.count()
    }

    pub(crate) fn statistics(&self, now: Duration) -> RequestStatistics {
        let total = self.count();
        let since = now.as_secs().saturating_sub(WINDOW_S);
        let recent: u64 = self
            .recent
            .iter()
            .filter(|(second, _)| *second >= since)
            .map(|(_, count)| count)
            .sum();

        RequestStatistics {
            total_requests: total,
            successful_requests: total - self.failed,
            failed_requests: self.failed,
            success_rate: 100.0 - 100.0 * self.failed as f64 / total.max(1) as f64,
            avg_response_time: self.latencies.mean().as_secs_f64(),
            p50_response_time: self.latencies.percentile(50).as_secs_f64(),
            p99_response_time: self.latencies.percentile(99).as_secs_f64(),
            requests_per_second: recent as f64 / (now.as_secs_f64() - since as f64).max(1.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_forgets_old_requests_and_the_totals_do_not() {
        let mut requests = Requests::default();
        (0..2000).for_each(|n| {
            requests.record(
                Duration::from_millis(n * 100),
                Duration::from_secs(1),
                n % 4 == 0,
            )
        });

        let at = |second| requests.statistics(Duration::from_secs(second));
        assert_eq!(
            [200, 230, 300].map(|second| at(second).requests_per_second),
            [10.0, 5.0, 0.0]
        );
        assert_eq!(
            (
                at(300).total_requests,
                at(300).success_rate,
                at(300).avg_response_time
            ),
            (2000, 75.0, 1.0)
        );
    }
}
