//! Sans-IO: prefetching: a worker that completes tasks quickly gets further ones before it has a
//! free slot.
//!
//! Its window for a kind is about as many tasks as it completed in the last second and in the time
//! that a task spends in the network, so long tasks are never prefetched. If tasks become slow, the
//! worker returns those that it could not start.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::model::TaskRecord;

/// The feature of a worker that queues the attempts beyond its capacity. Others would start them at
/// once.
pub const PREFETCHES: &str = "ipfs-kit.prefetch";
/// How long an attempt waits for a slot before the worker returns it.
pub(crate) const SLOT_TIMEOUT: Duration = Duration::from_secs(3);
/// The error of a returned attempt. Members of earlier releases send and compare this exact text,
/// so it must not change. Only [`RequeueCause::of`] reads it.
pub(crate) const RETURNED: &str = "the worker had no free slot in time and returned the task";
/// The largest window.
pub(crate) const MAX_WINDOW: usize = 512;
/// How long a completion counts, in milliseconds.
const RECENT_MS: u64 = 1_000;
/// Round trips added to [`RECENT_MS`]: committing the assignment and the completion, sending them,
/// fetching the input.
const ROUND_TRIPS: u32 = 4;
/// Longer round trips count as this, so that a full window is started within [`SLOT_TIMEOUT`].
const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);
/// Up to this many short tasks at once, no log entry is delayed.
const MAX_UNDELAYED_TASKS: usize = 128;
/// The delay of a log entry for each task beyond [`MAX_UNDELAYED_TASKS`]; at most 77 ms in all.
const LINGER_PER_TASK: Duration = Duration::from_micros(200);

/// Why a task is pending again after an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequeueCause {
    /// The worker had prefetched the task and returned it unstarted, which does not count against
    /// the worker.
    Returned,
    /// The attempt failed or was lost.
    Failed,
}

impl RequeueCause {
    /// Reads the cause from the task's last error: the wire format and the log have no other field
    /// for it.
    pub(crate) fn of(record: &TaskRecord) -> Self {
        match record.error.as_deref() {
            Some(RETURNED) => RequeueCause::Returned,
            _ => RequeueCause::Failed,
        }
    }
}

/// The recent completions of each member.
#[derive(Debug, Default)]
pub(crate) struct Prefetch {
    /// The times of recent completions by member and kind, the oldest first.
    recent: BTreeMap<NodeId, BTreeMap<String, VecDeque<u64>>>,
    /// The kind and the number of the tasks that each member has last completed at one stroke.
    bursts: BTreeMap<NodeId, (String, usize)>,
    /// The length of the longest list in `recent`.
    widest: usize,
    /// When each member last completed a task.
    last_ms: BTreeMap<NodeId, u64>,
    /// The times of recent submissions of bulk tasks.
    bulk: VecDeque<u64>,
}

fn push_bounded(times: &mut VecDeque<u64>, now_ms: u64) {
    if times.len() == MAX_WINDOW {
        times.pop_front();
    }
    times.push_back(now_ms);
}

impl Prefetch {
    /// A task with the parameter [`BULK`](ipfs_kit_cluster::model::spec::BULK) was submitted.
    pub(crate) fn bulk_submitted(&mut self, now_ms: u64) {
        push_bounded(&mut self.bulk, now_ms);
    }

    /// A member has completed a task; `prefetches` says whether it has the feature [`PREFETCHES`].
    pub(crate) fn completed(&mut self, node: NodeId, kind: &str, prefetches: bool, now_ms: u64) {
        self.last_ms.insert(node, now_ms);
        if prefetches {
            let times = self
                .recent
                .entry(node)
                .or_default()
                .entry(kind.into())
                .or_default();
            push_bounded(times, now_ms);
            self.widest = self.widest.max(times.len());
        }
    }

    /// A member has reported `count` tasks of a kind together.
    pub(crate) fn completed_together(&mut self, node: NodeId, kind: &str, count: usize) {
        self.bursts.insert(node, (kind.into(), count));
    }

    /// How many tasks of a kind a member gets together, whatever its share. If it completes more at
    /// one stroke than it has slots, they take less time than waking another member would.
    pub(crate) fn burst(&self, node: NodeId, kind: &str, capacity: u32) -> u32 {
        match self.bursts.get(&node) {
            Some((last, count)) if last == kind && *count as u32 > capacity => 2 * *count as u32,
            _ => 0,
        }
    }

    /// Forgets completions that no longer count. `round_trip` returns the latency to a member, if
    /// known.
    pub(crate) fn expire(&mut self, now_ms: u64, round_trip: impl Fn(NodeId) -> Option<Duration>) {
        self.bulk
            .retain(|at| now_ms.saturating_sub(*at) < RECENT_MS);

        self.recent.retain(|node, kinds| {
            let network = round_trip(*node).unwrap_or_default().min(MAX_ROUND_TRIP) * ROUND_TRIPS;
            kinds.retain(|_, times| {
                times.retain(|at| {
                    now_ms.saturating_sub(*at) < RECENT_MS + network.as_millis() as u64
                });
                !times.is_empty()
            });
            !kinds.is_empty()
        });

        self.widest = self
            .recent
            .values()
            .flat_map(BTreeMap::values)
            .map(VecDeque::len)
            .max()
            .unwrap_or(0);
    }

    /// Forgets a member whose session has ended.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.recent.remove(&node);
        self.bursts.remove(&node);
        self.last_ms.remove(&node);
    }

    /// How many tasks a member may have when it gets one of this kind.
    pub(crate) fn window(&self, node: NodeId, kind: &str, capacity: u32) -> u32 {
        let recent = self
            .recent
            .get(&node)
            .and_then(|kinds| kinds.get(kind))
            .map_or(0, VecDeque::len);
        (recent as u32).max(capacity)
    }

    /// Milliseconds since a member completed its last task.
    pub(crate) fn stalled_ms(&self, node: NodeId, now_ms: u64) -> u64 {
        self.last_ms
            .get(&node)
            .map_or(u64::MAX, |last| now_ms.saturating_sub(*last))
    }

    /// The interval between log entries about tasks while bulk tasks arrive, and `live` tasks have
    /// not ended: workers with prefetched tasks stay busy while commands are batched.
    pub(crate) fn linger(&self, live: usize) -> Duration {
        if live == 0 || self.bulk.is_empty() {
            return Duration::ZERO;
        }
        // Their author is about to submit more, so recent submissions count as load.
        let live = live.max(self.bulk.len());
        LINGER_PER_TASK * live.min(self.widest).saturating_sub(MAX_UNDELAYED_TASKS) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_rate_of_completions_of_a_kind() {
        let mut prefetch = Prefetch::default();
        let fast = NodeId(1);
        let old = NodeId(2);
        (0..8).for_each(|_| prefetch.completed(fast, "long", true, 0));
        assert_eq!(prefetch.linger(10_000), Duration::ZERO);

        for _ in 0..10_000 {
            prefetch.completed(fast, "short", true, 100);
            prefetch.completed(old, "short", false, 100);
        }
        let windows = [(fast, "short"), (fast, "long"), (old, "short")]
            .map(|(n, kind)| prefetch.window(n, kind, 8));
        assert_eq!(windows, [512, 8, 8]);
        assert_eq!(
            [128, 10_000].map(|live| prefetch.linger(live).as_millis()),
            [0, 0]
        );

        (0..1_000).for_each(|_| prefetch.bulk_submitted(100));
        assert_eq!(prefetch.linger(1).as_millis(), 76);

        prefetch.expire(100 + RECENT_MS, |_| None);
        assert_eq!(
            (prefetch.window(fast, "short", 8), prefetch.linger(10_000)),
            (8, Duration::ZERO)
        );
        assert_eq!(prefetch.stalled_ms(old, 500), 400);
    }

    /// Five round trips pass from one assignment to the next.
    #[test]
    fn the_window_of_a_distant_worker_grows() {
        for round_trip_ms in [100, 300, 400] {
            let mut prefetch = Prefetch::default();
            let node = NodeId(1);
            for now_ms in (0..10).map(|turn| turn * 5 * round_trip_ms) {
                prefetch.expire(now_ms, |_| Some(Duration::from_millis(round_trip_ms)));
                let assigned = prefetch.window(node, "short", 2);
                (0..assigned).for_each(|_| {
                    prefetch.completed(node, "short", true, now_ms + 5 * round_trip_ms)
                });
            }

            assert!(
                prefetch.window(node, "short", 2) > 50,
                "at {round_trip_ms} ms"
            );
        }
    }

    #[test]
    fn no_completion_counts_for_as_long_as_an_attempt_may_wait() {
        let mut prefetch = Prefetch::default();
        (0..100).for_each(|_| prefetch.completed(NodeId(1), "short", true, 0));
        prefetch.expire(SLOT_TIMEOUT.as_millis() as u64, |_| {
            Some(Duration::from_secs(10))
        });

        assert_eq!(prefetch.window(NodeId(1), "short", 2), 2);
    }
}
