//! The cluster's time on this node, by the rules of [`clocks`](crate::cluster::model::clocks).

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::boot_ms;
use crate::base::{PeerId, time};
use crate::cluster::model::clocks::{ClockReading, Clocks, LocalTime};

/// How long a leader's first entry, and the first submission, wait for the masters' clocks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster's clock on one node. Clones share their state.
#[derive(Clone)]
pub struct Clock {
    inner: Arc<Inner>,
}

struct Inner {
    wall: time::WallClock,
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
                clocks: Mutex::default(),
                settled: watch::Sender::new(true),
            }),
        }
    }
}

impl Clock {
    pub(crate) fn clocks(&self) -> MutexGuard<'_, Clocks> {
        self.inner.clocks.lock()
    }

    pub(crate) fn now(&self) -> LocalTime {
        LocalTime {
            unix_ms: self.own_ms(),
            boot_ms: boot_ms(),
        }
    }

    /// This node's own clock, in milliseconds since 1970.
    pub fn own_ms(&self) -> u64 {
        self.inner.wall.unix_ms()
    }

    /// The cluster's time, which decides whether certificates and tokens have expired.
    pub fn now_ms(&self) -> u64 {
        self.clocks().clock_ms(self.now())
    }

    /// The log's time on a master whose last applied entry has the time `applied_ms`.
    pub fn log_ms(&self, applied_ms: u64) -> u64 {
        self.clocks().log_ms(self.now(), applied_ms)
    }

    /// The log's time on other members, from the masters' responses.
    pub fn masters_log_ms(&self) -> u64 {
        self.clocks().reported_log_ms(self.now())
    }

    /// Resets the clock for a new membership; see [`Clock::settled`].
    pub fn begin(&self, own: bool, others: impl IntoIterator<Item = PeerId>) {
        let mut clocks = self.clocks();
        clocks.watch(own, others);
        self.inner.settled.send_replace(clocks.settled());
    }

    pub(crate) fn record(&self, peer: PeerId, reading: Option<ClockReading>) {
        let mut clocks = self.clocks();
        clocks.record_reading(peer, reading, boot_ms());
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

    /// The number of masters whose time is known.
    #[cfg(test)]
    pub fn heard(&self) -> usize {
        self.clocks().masters_ahead_ms(self.now()).len()
    }

    /// The wall clock, which tests set wrong.
    pub fn wall(&self) -> &time::WallClock {
        &self.inner.wall
    }
}
