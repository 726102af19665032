//! Sans-IO: the cluster's time, agreed by masters whose clocks may differ.
//!
//! The cluster's clock is the time that a majority of the masters' clocks has reached, so one clock
//! that is ahead has no effect. Masters also [doubt its jumps](super::steady_time), and the other
//! members take their result.
//!
//! The log's time follows the cluster's clock. If it is slightly ahead, it runs at half speed until
//! the clock has caught up, because deadlines and retries of tasks depend on it. If it is far
//! ahead, it is set back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{CollectMap, PeerId, time};

use super::steady_time::{Jump, SavedTime, SteadyTime};

/// Largest difference from the cluster's clock at which a node still uses its own clock, in
/// milliseconds.
pub(crate) const MAX_SKEW_MS: u64 = 30_000;
/// A log whose time is further ahead than this is set back, in milliseconds. Applying entries
/// depends on the value, so another one needs a feature level.
pub const MAX_LOG_AHEAD_MS: u64 = 300_000;

/// This machine's clocks at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalTime {
    /// The wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Milliseconds since boot.
    pub boot_ms: u64,
}

/// The clocks that a master sends, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterReading {
    /// The master's wall clock.
    pub clock_ms: u64,
    /// The cluster's clock, as the master computes it.
    pub cluster_ms: u64,
    /// The time of the master's log.
    pub log_ms: u64,
    /// Whether `cluster_ms` is the master's confirmed time.
    #[serde(default)]
    pub is_confirmed: bool,
}

/// Another master's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MasterClock {
    /// The master has not answered yet.
    Unheard,
    /// The master's version reports no clocks.
    Unsupported,
    Heard(Offsets),
}

/// A master's clocks as offsets from this machine's boot clock, in milliseconds. Setting the
/// local wall clock does not change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Offsets {
    clock: i64,
    cluster: i64,
    log: i64,
    is_confirmed: bool,
}

/// The masters' clocks as one member knows them.
#[derive(Clone, Debug, Default)]
pub struct Clocks {
    /// Whether this node is a master, so that its own clock counts.
    own: bool,
    masters: BTreeMap<PeerId, MasterClock>,
    /// On a master that has a saved time, or has heard a majority of the masters.
    steady: Option<SteadyTime>,
    /// The latest known time of the log.
    last_log_ms: u64,
    /// When `last_log_ms` was seen, in milliseconds since boot.
    last_log_seen_ms: u64,
}

/// The latest time that a majority of `clocks` has reached. Of two clocks, that is the earlier.
fn lower_median(mut clocks: Vec<u64>) -> Option<u64> {
    clocks.sort_unstable();
    clocks.get(clocks.len().saturating_sub(1) / 2).copied()
}

/// Describes a clock's offset to users: `3 h 5 min ahead of`.
pub fn describe_offset(ahead_ms: i64) -> String {
    let direction = if ahead_ms < 0 { "behind" } else { "ahead of" };
    format!("{} {direction}", time::span(ahead_ms.unsigned_abs()))
}

/// The time that a clock with this offset shows at `boot_ms`.
pub(super) fn time_at(offset: i64, boot_ms: u64) -> u64 {
    boot_ms.saturating_add_signed(offset)
}

pub(super) fn difference(a_ms: u64, b_ms: u64) -> i64 {
    i64::try_from(i128::from(a_ms) - i128::from(b_ms)).unwrap_or(i64::MAX)
}

impl Clocks {
    /// Sets the masters whose clocks count; `own` when this node is a master too.
    pub fn watch(&mut self, own: bool, masters: impl IntoIterator<Item = PeerId>) {
        let known = std::mem::take(&mut self.masters);
        self.own = own;
        self.masters = masters
            .into_iter()
            .map(|peer| {
                (
                    peer,
                    known.get(&peer).copied().unwrap_or(MasterClock::Unheard),
                )
            })
            .collect_map();
    }

    /// Records the clocks that a master has sent.
    pub(crate) fn record_sent(
        &mut self,
        peer: PeerId,
        reading: Option<MasterReading>,
        boot_ms: u64,
    ) {
        if let Some(master) = self.masters.get_mut(&peer) {
            *master = match reading {
                Some(reading) => MasterClock::Heard(Offsets {
                    clock: difference(reading.clock_ms, boot_ms),
                    cluster: difference(reading.cluster_ms, boot_ms),
                    log: difference(reading.log_ms, boot_ms),
                    is_confirmed: reading.is_confirmed,
                }),
                None => MasterClock::Unsupported,
            };
        }
    }

    /// Whether a majority of the masters has answered.
    pub fn settled(&self) -> bool {
        let heard = self
            .masters
            .values()
            .filter(|m| **m != MasterClock::Unheard)
            .count();
        2 * (heard + usize::from(self.own)) > self.masters.len() + usize::from(self.own)
    }

    /// Whether the cluster's clock rests on more than the clock of a worker or leecher.
    pub fn is_known(&self) -> bool {
        self.own || self.masters.values().any(|m| *m != MasterClock::Unheard)
    }

    fn heard(&self) -> impl Iterator<Item = (PeerId, Offsets)> {
        self.masters
            .iter()
            .filter_map(|(peer, master)| match master {
                MasterClock::Heard(offsets) => Some((*peer, *offsets)),
                _ => None,
            })
    }

    fn majority_ms(&self, now: LocalTime) -> u64 {
        let offset = |of: Offsets| if self.own { of.clock } else { of.cluster };
        let mut clocks: Vec<u64> = self
            .heard()
            .map(|(_, offsets)| time_at(offset(offsets), now.boot_ms))
            .collect();
        if self.own {
            clocks.push(now.unix_ms);
        }
        lower_median(clocks).unwrap_or(now.unix_ms)
    }

    /// The time of the majority: this node's own unless it is off by more than [`MAX_SKEW_MS`].
    fn shown_ms(&self, now: LocalTime) -> u64 {
        let majority = self.majority_ms(now);
        if now.unix_ms.abs_diff(majority) <= MAX_SKEW_MS {
            now.unix_ms
        } else {
            majority
        }
    }

    /// Starts a membership, with the time that this master saved before it stopped.
    pub fn resume(&mut self, saved: Option<SavedTime>, boot_ms: u64) {
        self.steady = saved.map(|saved| SteadyTime::resume(saved, boot_ms));
    }

    /// On a master, notices jumps of the clocks. Call it before reading a time.
    pub(crate) fn observe(&mut self, now: LocalTime) {
        let is_starting = self.steady.as_ref().is_none_or(SteadyTime::is_resumed);
        if !self.own || is_starting && !self.settled() {
            return;
        }

        // A master that has kept running knows how long this one was down.
        if is_starting && let Some(confirmed_ms) = self.confirmed_by_others_ms(now) {
            self.steady = Some(SteadyTime::new(confirmed_ms, now.boot_ms));
        }

        let shown_ms = self.shown_ms(now);
        self.steady
            .get_or_insert_with(|| SteadyTime::new(shown_ms, now.boot_ms))
            .observe(shown_ms, now.boot_ms);
    }

    fn confirmed_by_others_ms(&self, now: LocalTime) -> Option<u64> {
        let confirmed = self.heard().filter(|(_, offsets)| offsets.is_confirmed);
        let times = confirmed.map(|(_, offsets)| time_at(offsets.cluster, now.boot_ms));
        lower_median(times.collect())
    }

    /// The cluster's clock.
    pub fn clock_ms(&self, now: LocalTime) -> u64 {
        let shown_ms = self.shown_ms(now);
        self.steady
            .as_ref()
            .map_or(shown_ms, |steady| steady.clock_ms(shown_ms, now.boot_ms))
    }

    /// Whether this is a master whose cluster's clock is confirmed.
    pub fn is_confirmed(&self) -> bool {
        self.steady.as_ref().is_some_and(SteadyTime::is_confirmed)
    }

    /// The confirmed time, if it is behind the cluster's clock.
    pub fn lagging_ms(&self, now: LocalTime) -> Option<u64> {
        let steady = self.steady.as_ref().filter(|time| !time.is_confirmed())?;
        Some(steady.confirmed_ms(now.boot_ms))
    }

    pub fn jump(&self, now: LocalTime) -> Option<Jump> {
        self.steady.as_ref()?.jump(now.boot_ms)
    }

    pub fn saved(&self, now: LocalTime) -> Option<SavedTime> {
        Some(self.steady.as_ref()?.saved(now.boot_ms))
    }

    /// The time with which single clocks are compared.
    fn reference_ms(&self, now: LocalTime) -> u64 {
        match self.jump(now) {
            Some(jump) if jump.is_ignored => self.clock_ms(now),
            _ => self.majority_ms(now),
        }
    }

    /// How far this node's clock is ahead of the cluster's, or behind when negative.
    pub fn ahead_ms(&self, now: LocalTime) -> i64 {
        difference(now.unix_ms, self.reference_ms(now))
    }

    /// How far the other masters' known clocks are ahead of the cluster's.
    pub(crate) fn masters_ahead_ms(&self, now: LocalTime) -> Vec<(PeerId, i64)> {
        let reference_ms = self.reference_ms(now);
        self.heard()
            .map(|(peer, offsets)| {
                let clock_ms = time_at(offsets.clock, now.boot_ms);
                (peer, difference(clock_ms, reference_ms))
            })
            .collect()
    }

    /// The log's time as the masters report it, for members without a log.
    pub(crate) fn reported_log_ms(&self, now: LocalTime) -> u64 {
        let logs = self
            .heard()
            .map(|(_, offsets)| time_at(offsets.log, now.boot_ms))
            .collect();
        lower_median(logs).unwrap_or(0).max(self.clock_ms(now))
    }

    /// The log's time, which the next entry carries; `applied_ms` is the time of the last applied
    /// entry.
    pub fn log_ms(&mut self, now: LocalTime, applied_ms: u64) -> u64 {
        let elapsed_ms = now.boot_ms.saturating_sub(self.last_log_seen_ms);
        let mut half_speed_ms = self.last_log_ms.saturating_add(elapsed_ms / 2);
        if applied_ms > half_speed_ms {
            half_speed_ms = applied_ms;
            self.last_log_ms = applied_ms;
            self.last_log_seen_ms = now.boot_ms;
        }

        self.clock_ms(now).max(half_speed_ms)
    }

    /// The time to which a log at `log_ms` should be set back, if it is far ahead.
    pub(crate) fn rewind_ms(&self, now: LocalTime, log_ms: u64) -> Option<u64> {
        self.steady.as_ref()?;
        let clock_ms = self.clock_ms(now);
        (log_ms.saturating_sub(clock_ms) > MAX_LOG_AHEAD_MS).then_some(clock_ms)
    }

    /// Forgets the latest time of the log, which is being set back.
    pub(crate) fn forget_log(&mut self) {
        self.last_log_ms = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const T: u64 = 1_800_000_000_000;

    fn peers() -> Vec<PeerId> {
        let mut peers: Vec<PeerId> = (0..4).map(|_| PeerId::random()).collect();
        peers.sort_unstable();
        peers
    }

    fn now(after_ms: u64, wrong_ms: i64) -> LocalTime {
        LocalTime {
            unix_ms: (T + after_ms).saturating_add_signed(wrong_ms),
            boot_ms: 5_000 + after_ms,
        }
    }

    /// A master whose clock is `own` ahead, among masters whose clocks are `others` ahead.
    fn master(own: i64, others: &[i64]) -> (Clocks, LocalTime) {
        let mut clocks = Clocks::default();
        let now = now(0, own);
        let peers = peers();
        clocks.watch(true, peers[..others.len()].iter().copied());
        for (peer, ahead) in peers.iter().zip(others) {
            let clock_ms = T.saturating_add_signed(*ahead);
            clocks.record_sent(
                *peer,
                Some(MasterReading {
                    clock_ms,
                    cluster_ms: T,
                    log_ms: clock_ms,
                    is_confirmed: false,
                }),
                now.boot_ms,
            );
        }
        (clocks, now)
    }

    #[test]
    fn one_wrong_clock_does_not_change_the_clusters_time() {
        for wrong in [5 * HOUR, -5 * HOUR, 1000 * 24 * HOUR] {
            for (own, others) in [
                (wrong, vec![0, 0]),
                (0, vec![wrong, 0]),
                (0, vec![0, wrong, 0, 0]),
                (wrong, vec![0; 4]),
            ] {
                let (mut clocks, now) = master(own, &others);
                assert_eq!(
                    (clocks.clock_ms(now), clocks.log_ms(now, 0)),
                    (T, T),
                    "{own} {others:?}"
                );
                assert_eq!(clocks.ahead_ms(now), own);
                assert_eq!(
                    clocks
                        .masters_ahead_ms(now)
                        .iter()
                        .map(|(_, ms)| *ms)
                        .collect::<Vec<_>>(),
                    others
                );
            }
        }

        // Of two, the one that is ahead moves nothing either.
        assert_eq!(
            [master(5 * HOUR, &[0]), master(0, &[5 * HOUR])]
                .map(|(clocks, now)| clocks.clock_ms(now)),
            [T, T]
        );
    }

    #[test]
    fn a_small_offset_and_a_single_master_keep_the_own_clock() {
        let (clocks, now) = master(20_000, &[0, 0]);
        assert_eq!(clocks.clock_ms(now), T + 20_000);

        let (clocks, now) = master(5 * HOUR, &[]);
        assert!(clocks.settled());
        assert_eq!(
            (clocks.clock_ms(now), clocks.ahead_ms(now)),
            (now.unix_ms, 0)
        );

        let clocks = Clocks::default();
        assert_eq!(
            (clocks.clock_ms(now), clocks.reported_log_ms(now)),
            (now.unix_ms, now.unix_ms)
        );
    }

    #[test]
    fn a_majority_is_enough_and_old_versions_count_as_answered() {
        let mut clocks = Clocks::default();
        let peers = peers();
        clocks.watch(true, peers[..2].iter().copied());
        assert!(!clocks.settled());

        clocks.record_sent(peers[0], None, 0);
        assert!(clocks.settled());
        assert_eq!(
            clocks.clock_ms(now(0, HOUR)),
            now(0, HOUR).unix_ms,
            "no other master reports a clock"
        );

        // A new master has not answered yet; the clocks of the others stay known.
        clocks.watch(true, peers.iter().copied());
        assert!(!clocks.settled());
        clocks.record_sent(
            peers[3],
            Some(MasterReading {
                clock_ms: T,
                cluster_ms: T,
                log_ms: T,
                is_confirmed: false,
            }),
            5_000,
        );
        assert!(clocks.settled());
        assert_eq!(clocks.clock_ms(now(0, HOUR)), T);
    }

    #[test]
    fn setting_the_local_clock_does_not_change_the_masters() {
        let (clocks, _) = master(0, &[0, 0]);
        assert_eq!(clocks.clock_ms(now(60_000, 7 * HOUR)), T + 60_000);
        assert_eq!(clocks.ahead_ms(now(60_000, 7 * HOUR)), 7 * HOUR);
    }

    #[test]
    fn the_logs_time_runs_at_half_speed_while_it_is_ahead() {
        let (mut clocks, at) = master(0, &[0, 0]);
        // An entry of an older version's leader was an hour ahead.
        let ahead = T + HOUR as u64;
        assert_eq!(clocks.log_ms(at, ahead), ahead);
        assert_eq!(clocks.log_ms(now(60_000, 0), ahead), ahead + 30_000);
        assert_eq!(
            clocks.log_ms(now(60_000, 0), ahead + 30_000),
            ahead + 30_000
        );
        assert_eq!(
            clocks.log_ms(now(HOUR as u64, 0), ahead),
            ahead + HOUR as u64 / 2
        );

        // Two hours later the clock has caught up, and after days without entries the log's time is
        // the clock's.
        let later = now(3 * HOUR as u64, 0);
        assert_eq!(clocks.log_ms(later, ahead), later.unix_ms);
        let days = now(100 * HOUR as u64, 0);
        assert_eq!(clocks.log_ms(days, ahead), days.unix_ms);
        assert_eq!(
            clocks.log_ms(now(100 * HOUR as u64, -HOUR), days.unix_ms),
            days.unix_ms
        );
    }

    #[test]
    fn a_restarted_master_takes_the_time_that_another_has_confirmed() {
        // The other master's clock has jumped too, and it holds on to the right time.
        let (mut clocks, at) = master(900 * HOUR, &[900 * HOUR]);
        let saved = SavedTime {
            confirmed_ms: T - 50 * HOUR as u64,
            waited_ms: 0,
        };
        clocks.resume(Some(saved), at.boot_ms);
        clocks.observe(at);
        assert_eq!(clocks.lagging_ms(at), Some(saved.confirmed_ms));

        let (other, _) = clocks.heard().next().unwrap();
        let reading = MasterReading {
            clock_ms: at.unix_ms,
            cluster_ms: T,
            log_ms: T,
            is_confirmed: true,
        };
        clocks.record_sent(other, Some(reading), at.boot_ms);
        clocks.observe(at);
        assert_eq!((clocks.clock_ms(at), clocks.lagging_ms(at)), (T, None));
    }

    #[test]
    fn members_without_a_log_use_the_masters_clocks() {
        let mut clocks = Clocks::default();
        let peers = peers();
        clocks.watch(false, peers[..3].iter().copied());
        for (peer, log_ms) in peers.iter().zip([T + 9, T + 9, T]) {
            clocks.record_sent(
                *peer,
                Some(MasterReading {
                    clock_ms: T,
                    cluster_ms: T,
                    log_ms,
                    is_confirmed: false,
                }),
                5_000,
            );
        }

        let wrong = now(1_000, -3 * HOUR);
        assert_eq!(
            (clocks.clock_ms(wrong), clocks.ahead_ms(wrong)),
            (T + 1_000, -3 * HOUR)
        );
        assert_eq!(clocks.reported_log_ms(wrong), T + 1_009);
    }
}
