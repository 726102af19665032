//! Sans-IO: disk space, memory and load as members report them, and the trend of their free disk
//! space.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{NodeId, PeerId, Role};

/// The interval between the samples of a trend, in milliseconds.
const SAMPLE_INTERVAL_MS: u64 = 5 * 60_000;
/// One day of samples.
const MAX_SAMPLES: usize = 288;
/// The shortest time over which a trend is reported, in milliseconds.
const MIN_TREND_SPAN_MS: u64 = 10 * 60_000;
const HOUR_MS: i128 = 3_600_000;

/// The resources of a member's machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Free bytes of the disk with the repo.
    pub disk_free: u64,
    /// The size of the disk with the repo, in bytes.
    pub disk_total: u64,
    /// Available memory, in bytes.
    pub memory_free: u64,
    /// Total memory, in bytes.
    pub memory_total: u64,
    /// The one-minute load average, multiplied by 100.
    pub load_percent: u32,
    /// The number of processors.
    pub cores: u32,
    /// The tasks that run on the member.
    pub tasks: u32,
}

/// A member with its resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberResources {
    /// The member's peer id.
    pub peer: PeerId,
    /// The member's node number.
    pub node: NodeId,
    /// The member's role.
    pub role: Role,
    /// The member's last report.
    pub resources: Resources,
    /// The change of the free disk space, in bytes per hour; `None` until it is known.
    pub disk_trend: Option<i64>,
}

/// The free disk space of a member over time.
#[derive(Clone, Debug, Default)]
pub struct DiskHistory {
    /// Pairs of time in milliseconds and free bytes, oldest first.
    samples: VecDeque<(u64, u64)>,
}

impl DiskHistory {
    /// Records the free bytes at `now_ms`, unless the last sample is recent.
    pub fn add(&mut self, free: u64, now_ms: u64) {
        if self
            .samples
            .back()
            .is_none_or(|(at, _)| now_ms.saturating_sub(*at) >= SAMPLE_INTERVAL_MS)
        {
            self.samples.push_back((now_ms, free));
        }
        if self.samples.len() > MAX_SAMPLES {
            self.samples.pop_front();
        }
    }

    /// The change in bytes per hour; `None` while the samples span too short a time.
    pub fn per_hour(&self) -> Option<i64> {
        let (first, before) = self.samples.front()?;
        let (last, after) = self.samples.back()?;
        let span = last.saturating_sub(*first);
        let change = i128::from(*after) - i128::from(*before);
        (span >= MIN_TREND_SPAN_MS).then(|| (change * HOUR_MS / i128::from(span)) as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trend_is_that_of_the_last_day() {
        let mut history = DiskHistory::default();
        let minute = 60_000;
        history.add(1_000, 0);
        history.add(5, 1);
        assert_eq!(history.per_hour(), None);

        history.add(900, 10 * minute);
        assert_eq!(history.per_hour(), Some(-600));

        for n in 0..1_000 {
            history.add(2_000 + n, (20 + 5 * n) * minute);
        }
        assert_eq!(
            (history.per_hour(), history.samples.len()),
            (Some(12), MAX_SAMPLES)
        );
    }
}
