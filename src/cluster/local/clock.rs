//! The cluster's time on this node, by the rules of [`clocks`](crate::model::clocks).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use ipfs_kit_base::{PeerId, time};

use super::boot_ms;
use crate::model::{
    clocks::{Clocks, LocalTime, MasterReading},
    steady_time::{Jump, SavedTime},
};

/// How long a leader's first entry, and the first submission, wait for the masters' clocks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster's clock on one node. Clones share their state.
#[derive(Clone)]
pub struct Clock {
    inner: Arc<Inner>,
}

struct Inner {
    wall: time::WallClock,
    /// See [`Clock::set_skipped`].
    skipped_ms: AtomicU64,
    clocks: Mutex<Clocks>,
    /// Whether the known clocks suffice to give log entries a time.
    settled: watch::Sender<bool>,
}

impl Default for Clock {
    /// A clock without masters to compare with: this node's own.
    fn default() -> Self {
        Clock {
            inner: Arc::new(Inner {
                wall: time::WallClock::default(),
                skipped_ms: AtomicU64::new(0),
                clocks: Mutex::default(),
                settled: watch::Sender::new(true),
            }),
        }
    }
}

impl Clock {
    pub fn clocks(&self) -> MutexGuard<'_, Clocks> {
        self.inner.clocks.lock()
    }

    pub fn now(&self) -> LocalTime {
        let skipped_ms = self.inner.skipped_ms.load(Ordering::Relaxed);
        LocalTime {
            unix_ms: self.inner.wall.unix_ms() + skipped_ms,
            boot_ms: boot_ms() + skipped_ms,
        }
    }

    /// The masters' clocks, checked for a jump, with the moment of that check.
    pub(crate) fn observed(&self) -> (MutexGuard<'_, Clocks>, LocalTime) {
        let mut clocks = self.clocks();
        let now = self.now();
        clocks.observe(now);
        (clocks, now)
    }

    /// This node's own clock, in milliseconds since 1970.
    pub fn own_ms(&self) -> u64 {
        self.now().unix_ms
    }

    /// The cluster's time, which decides whether certificates and tokens have expired.
    pub fn now_ms(&self) -> u64 {
        let (clocks, now) = self.observed();
        clocks.clock_ms(now)
    }

    /// The time by which a master deletes what has expired. It is the cluster's time, except after
    /// a jump or a long downtime.
    pub fn confirmed_ms(&self) -> u64 {
        let (clocks, now) = self.observed();
        clocks
            .lagging_ms(now)
            .unwrap_or_else(|| clocks.clock_ms(now))
    }

    /// The confirmed time, while it is behind the cluster's.
    pub fn lagging_ms(&self) -> Option<u64> {
        let (clocks, now) = self.observed();
        clocks.lagging_ms(now)
    }

    pub fn jump(&self) -> Option<Jump> {
        let (clocks, now) = self.observed();
        clocks.jump(now)
    }

    /// What this master should keep across a restart.
    pub fn saved(&self) -> Option<SavedTime> {
        let (clocks, now) = self.observed();
        clocks.saved(now)
    }

    /// The log's time on a master whose last applied entry has the time `applied_ms`.
    /// `may_rewind` is asked if that is far ahead.
    pub fn log_ms(&self, applied_ms: u64, may_rewind: impl FnOnce() -> bool) -> u64 {
        let (mut clocks, now) = self.observed();
        let log_ms = clocks.log_ms(now, applied_ms);
        let rewind_ms = clocks.rewind_ms(now, log_ms);
        drop(clocks);

        match rewind_ms {
            Some(rewind_ms) if may_rewind() => {
                self.clocks().forget_log();
                rewind_ms
            }
            _ => log_ms,
        }
    }

    /// The log's time on other members, from the masters' responses.
    pub(crate) fn masters_log_ms(&self) -> u64 {
        self.clocks().reported_log_ms(self.now())
    }

    /// Resets the clock for a new membership; see [`Clock::settled`].
    pub fn begin(
        &self,
        own: bool,
        others: impl IntoIterator<Item = PeerId>,
        saved: Option<SavedTime>,
    ) {
        let mut clocks = self.clocks();
        clocks.resume(saved, self.now().boot_ms);
        clocks.watch(own, others);
        self.inner.settled.send_replace(clocks.settled());
    }

    pub fn record(&self, peer: PeerId, reading: Option<MasterReading>) {
        let mut clocks = self.clocks();
        clocks.record_sent(peer, reading, self.now().boot_ms);
        if clocks.settled() {
            self.inner.settled.send_replace(true);
        }
    }

    /// Waits, once and for [`SETTLE_TIMEOUT`] at most, until the clocks of a majority of the
    /// masters are known: the time in a log entry or a spec cannot be corrected later.
    pub async fn settled(&self) {
        let mut settled = self.inner.settled.subscribe();
        if !*settled.borrow()
            && tokio::time::timeout(SETTLE_TIMEOUT, settled.wait_for(|is| *is))
                .await
                .is_err()
        {
            warn!(
                "failed to get the time from a majority of the masters; using this node's own clock"
            );
            self.inner.settled.send_replace(true);
        }
    }

    /// For tests: the number of masters whose time is known.
    pub fn heard(&self) -> usize {
        self.clocks().masters_ahead_ms(self.now()).len()
    }

    /// For tests: pretends that `ms` more have passed, on the wall clock and on the boot clock.
    pub fn set_skipped(&self, ms: u64) {
        self.inner.skipped_ms.store(ms, Ordering::Relaxed);
    }

    /// The wall clock, which tests set wrong.
    pub fn wall(&self) -> &time::WallClock {
        &self.inner.wall
    }
}
