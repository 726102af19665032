//! Log retention: how many entries are kept behind a snapshot, and when to build one.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use openraft::async_runtime::WatchReceiver;

use ipfs_kit_base::time;

use crate::raft::{OpenRaft, Raft, SnapshotPolicy, StateMachine};

/// Bytes of the log kept behind a snapshot.
const KEPT_BYTES: u64 = 128 << 20;
/// Bytes of the log that the leader keeps for followers that lag.
const LAGGING_BYTES: u64 = 512 << 20;
/// The limit of entries kept for followers that lag. Each takes 12 bytes of memory.
const LAGGING_ENTRIES: u64 = 1_000_000;
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Entries kept while no snapshot can be written.
const DISK_FULL_ENTRIES: u64 = 1_000;
/// Bytes of entries that end an interval of the [`SnapshotPolicy`], however few entries they are.
const INTERVAL_BYTES: u64 = 64 << 20;
/// The next snapshot is delayed by one interval for each this many bytes of the last one.
const STATE_BYTES_PER_INTERVAL: u64 = 8 << 20;
/// Entries purged at once: each purge is a write to the log.
const PURGE_ENTRIES: u64 = 256;
/// The longest interval between checks, and the shortest between two triggers of the same snapshot.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest interval between checks: the metrics change several times with each entry.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The approximate sizes of the entries applied since the start.
#[derive(Debug, Default)]
pub(crate) struct LogSizes {
    /// Log indexes with the total bytes up to each.
    marks: VecDeque<(u64, u64)>,
    total: u64,
}

/// Bytes between two marks.
const MARK_BYTES: u64 = 64 * 1024;

impl LogSizes {
    /// Adds the entries up to `index`, with `bytes` in total.
    pub(crate) fn add(&mut self, index: u64, bytes: u64) {
        self.total += bytes;
        let before = self.marks.iter().rev().nth(1).map_or(0, |(_, upto)| *upto);
        match self.marks.back_mut() {
            Some(last) if self.total - before <= MARK_BYTES => *last = (index, self.total),
            _ => self.marks.push_back((index, self.total)),
        }
    }

    /// The bytes of the entries after `index`, or a little less.
    fn after(&self, index: u64) -> u64 {
        let at = self.marks.partition_point(|(mark, _)| *mark < index);
        self.marks.get(at).map_or(0, |(_, upto)| self.total - upto)
    }

    /// The first index after which there are at most `bytes`; 0 if the whole log has no more.
    fn cut(&self, bytes: u64) -> u64 {
        if self.total - self.marks.front().map_or(0, |(_, upto)| *upto) <= bytes {
            return 0;
        }
        let at = self
            .marks
            .partition_point(|(_, upto)| self.total - upto > bytes);
        self.marks.get(at).map_or(0, |(index, _)| *index)
    }

    /// Drops the sizes of purged entries.
    fn purged(&mut self, index: u64) {
        // The last purged mark stays as the base of the next one.
        while self.marks.get(1).is_some_and(|(mark, _)| *mark <= index) {
            self.marks.pop_front();
        }
    }
}

/// The state of the log that decides how much of it is purged.
#[derive(Clone, Copy, Debug)]
struct RetentionState {
    /// The last entry in the snapshot.
    snapshot: u64,
    /// Entries to keep behind the snapshot.
    keep: u64,
    /// The last entry of the slowest follower that can still catch up from the log.
    lagging: Option<u64>,
    /// Whether no snapshot can be written.
    disk_full: bool,
}

/// The last entry to purge.
fn purge_upto(sizes: &LogSizes, log: RetentionState) -> u64 {
    if log.disk_full {
        return log.snapshot.saturating_sub(log.keep.min(DISK_FULL_ENTRIES));
    }

    let behind = |entries: u64, bytes: u64| {
        log.snapshot
            .saturating_sub(entries)
            .max(sizes.cut(bytes).min(log.snapshot))
    };
    let upto = behind(log.keep, KEPT_BYTES);
    match log.lagging {
        Some(lagging) if lagging < upto => lagging.max(behind(LAGGING_ENTRIES, LAGGING_BYTES)),
        _ => upto,
    }
}

/// Whether the log has grown enough since a snapshot of `state_bytes` to justify another. A
/// snapshot writes the whole state, so at fixed intervals an entry would cost more the larger the
/// state is. On the other hand, a snapshot's receiver has to apply the log after it.
fn is_worth_a_snapshot(state_bytes: u64, intervals: u64, log_bytes: u64) -> bool {
    intervals >= state_bytes / STATE_BYTES_PER_INTERVAL || log_bytes >= state_bytes / 2
}

/// Syncs the state, triggers snapshots, also after failed ones, and purges the log, until Raft
/// stops.
pub(crate) async fn maintain_log(raft: OpenRaft, machine: StateMachine, policy: SnapshotPolicy) {
    let snapshots = machine.snapshots().clone();
    let mut metrics = raft.metrics();
    let mut purge_requested = 0;
    // The snapshot's index when the next one was last triggered, and the time of that trigger.
    let mut last_trigger = None::<(u64, Instant)>;
    // The index up to which the state is durable.
    let mut synced = 0;

    loop {
        let (log, purged, applied) = {
            let current = metrics.borrow_watched();
            let purged = current.purged.map_or(0, |id| id.index);
            let covered = snapshots
                .covered()
                .min(current.snapshot)
                .map_or(0, |id| id.index);
            let matched = current
                .replication
                .iter()
                .flatten()
                .filter_map(|(_, matched)| matched.map(|id| id.index));
            let lagging = matched
                .filter(|matched| *matched >= purged)
                .chain(snapshots.oldest_needed())
                .min();
            let disk_full = snapshots.postponed().is_some();
            let log = RetentionState {
                snapshot: covered,
                keep: policy.keep,
                lagging,
                disk_full,
            };
            (log, purged, current.last_applied.map_or(0, |id| id.index))
        };

        synced = log.snapshot.max(synced);
        let (upto, bytes_since_snapshot, bytes_since_sync) = {
            let mut sizes = machine.sizes();
            sizes.purged(purged);
            (
                purge_upto(&sizes, log),
                sizes.after(log.snapshot),
                sizes.after(synced),
            )
        };

        let mut running = true;
        if upto >= purged.max(purge_requested) + PURGE_ENTRIES.min(policy.every) {
            purge_requested = upto;
            snapshots.log_purged(upto);
            running &= raft.trigger().purge_log(upto).await.is_ok();
        }

        let intervals = |since: u64| applied.saturating_sub(since) / policy.every.max(1);
        let retry = snapshots.is_due();
        let mut interval_ended = intervals(synced) > 0 || bytes_since_sync >= INTERVAL_BYTES;
        // The snapshot waits for its retry, which reports a failing disk; the sync does not wait.
        if log.disk_full && interval_ended {
            interval_ended = false;
            if let Err(error) = machine.sync().await {
                debug!(%error, "failed to sync the cluster's state to disk");
            }
            synced = applied;
        }

        let just_triggered = last_trigger.is_some_and(|(after, at)| {
            after == log.snapshot && time::now() < at + MAX_CHECK_INTERVAL
        });
        if (retry || interval_ended) && applied > 0 && !just_triggered {
            // A sync limits the entries to apply after a crash. If it fails, the snapshot reports
            // the error.
            if retry
                || is_worth_a_snapshot(
                    snapshots.current_bytes(),
                    intervals(log.snapshot),
                    bytes_since_snapshot,
                )
                || machine.sync().await.is_err()
            {
                last_trigger = Some((log.snapshot, time::now()));
                running &= raft.trigger().snapshot().await.is_ok();
            } else {
                synced = applied;
            }
        }

        if !running {
            return;
        }
        tokio::time::sleep(MIN_CHECK_INTERVAL).await;
        // The sender of the metrics is dropped when Raft ends.
        if let Ok(Err(_)) = tokio::time::timeout(MAX_CHECK_INTERVAL, metrics.changed()).await {
            return;
        }
    }
}

impl Raft {
    /// Why the last snapshot of this node could not be written, if it failed. Raft continues, but
    /// its log grows until a retry succeeds.
    pub(crate) fn postponed_snapshot(&self) -> Option<String> {
        self.inner.machine.snapshots().postponed()
    }

    /// Repeats a failed snapshot without its backoff; returns once that fails too.
    pub(crate) async fn snapshot_failure(&self) -> std::io::Error {
        loop {
            if self.postponed_snapshot().is_some() {
                let snapshots = self.inner.machine.snapshots().clone();
                let building = ipfs_kit_base::spawn_blocking(move || snapshots.build().map(drop));
                if let Ok(Err(error)) = building.await {
                    return error;
                }
            }
            tokio::time::sleep(FAILURE_POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log of entries of 1 MiB each, 1 to `last`.
    fn sizes(last: u64) -> LogSizes {
        let mut sizes = LogSizes::default();
        (1..=last).for_each(|index| sizes.add(index, 1 << 20));
        sizes
    }

    const LOG: RetentionState = RetentionState {
        snapshot: 2_000,
        keep: 1_000_000,
        lagging: None,
        disk_full: false,
    };

    #[test]
    fn the_log_is_purged_within_its_limits() {
        // Limits by entries and by bytes, also when few sizes are known.
        assert_eq!(
            purge_upto(&sizes(0), RetentionState { keep: 100, ..LOG }),
            1_900
        );
        assert_eq!(purge_upto(&sizes(2_000), LOG), 2_000 - 128);
        assert_eq!(
            purge_upto(&sizes(2_000), RetentionState { keep: 100, ..LOG }),
            1_900
        );
        assert_eq!(
            purge_upto(
                &sizes(100),
                RetentionState {
                    snapshot: 100,
                    ..LOG
                }
            ),
            0
        );

        // Never beyond the snapshot.
        assert_eq!(purge_upto(&sizes(9_000), LOG), 2_000);

        // More for a lagging follower, up to a limit.
        assert_eq!(
            purge_upto(
                &sizes(2_000),
                RetentionState {
                    lagging: Some(1_700),
                    ..LOG
                }
            ),
            1_700
        );
        assert_eq!(
            purge_upto(
                &sizes(2_000),
                RetentionState {
                    lagging: Some(1_990),
                    ..LOG
                }
            ),
            2_000 - 128
        );
        assert_eq!(
            purge_upto(
                &sizes(2_000),
                RetentionState {
                    lagging: Some(5),
                    ..LOG
                }
            ),
            2_000 - 512
        );

        // Less when the disk is full.
        assert_eq!(
            purge_upto(
                &sizes(2_000),
                RetentionState {
                    lagging: Some(5),
                    disk_full: true,
                    ..LOG
                }
            ),
            1_000
        );
    }

    #[test]
    fn sizes_are_known_by_few_marks() {
        let mut sizes = LogSizes::default();
        (1..=100_000).for_each(|index| sizes.add(index, 100));
        assert!(sizes.marks.len() < 200, "{}", sizes.marks.len());

        for index in [0, 1, 500, 70_000, 99_999, 100_000] {
            let after = sizes.after(index);
            let exact = (100_000 - index) * 100;
            assert!(
                after <= exact && after + 2 * MARK_BYTES >= exact,
                "{index}: {after}"
            );
        }

        sizes.purged(70_000);
        assert!(sizes.marks.len() < 60);
        assert!(
            sizes.after(80_000) <= 2_000_000 && sizes.after(80_000) + 2 * MARK_BYTES >= 2_000_000
        );
        assert_eq!(sizes.cut(u64::MAX), 0);
    }
}
