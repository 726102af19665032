//! Tracks whether a connection waits for its client or for the server, and since when.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

use ipfs_kit_base::time;

use super::{Acceptor, Remote};

/// The phase of a connection, by what it is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waiting for the TLS handshake or the first request.
    New,
    /// Waiting for a further request.
    Idle,
    /// Waiting for the client to read a response or to send a body.
    Stalled,
    /// Waiting for a handler.
    Working,
}

/// The state of one connection, written by its socket and its bodies.
pub(super) struct Activity {
    pub remote: Remote,
    pub acceptor: Acceptor,
    /// Closes the connection at once.
    pub abort: CancellationToken,
    pub write_blocked: AtomicBool,
    /// Whether closing the socket resets the connection.
    pub reset_on_close: AtomicBool,
    /// Whether a handler has taken the socket over, so that `abort` has no effect.
    pub upgraded: AtomicBool,
    opened: Instant,
    /// The time of the last progress, in microseconds since `opened`.
    progress_us: AtomicU64,
    had_request: AtomicBool,
    in_flight: AtomicU32,
    stalled_bodies: AtomicU32,
}

impl Activity {
    pub(super) fn new(remote: Remote, acceptor: &Acceptor) -> Activity {
        Activity {
            remote,
            acceptor: acceptor.clone(),
            abort: acceptor.0.abort.child_token(),
            write_blocked: false.into(),
            reset_on_close: false.into(),
            upgraded: false.into(),
            opened: time::now(),
            progress_us: 0.into(),
            had_request: false.into(),
            in_flight: 0.into(),
            stalled_bodies: 0.into(),
        }
    }

    /// Records progress, which restarts the idle and stall timeouts.
    pub(super) fn progress(&self) {
        self.progress_us
            .store((time::now() - self.opened).as_micros() as u64, Relaxed);
    }

    /// The phase, and the time without progress.
    pub(super) fn phase(&self, now: Instant) -> (Phase, Duration) {
        let age = now.saturating_duration_since(self.opened);
        let in_flight = self.in_flight.load(Relaxed);
        if !self.had_request.load(Relaxed) {
            return (Phase::New, age);
        }

        let phase = match in_flight {
            _ if self.write_blocked.load(Relaxed) => Phase::Stalled,
            0 => Phase::Idle,
            requests if self.stalled_bodies.load(Relaxed) >= requests => Phase::Stalled,
            _ => Phase::Working,
        };
        let last_progress = Duration::from_micros(self.progress_us.load(Relaxed));
        (phase, age.saturating_sub(last_progress))
    }
}

/// Counts a request until it is dropped.
pub(super) struct InFlight(pub Arc<Activity>);

impl InFlight {
    pub(super) fn new(activity: &Arc<Activity>) -> InFlight {
        activity.in_flight.fetch_add(1, Relaxed);
        activity.had_request.store(true, Relaxed);
        activity.acceptor.0.in_flight.fetch_add(1, Relaxed);
        #[cfg(test)]
        activity.acceptor.0.requests.fetch_add(1, Relaxed);
        InFlight(activity.clone())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.progress();
        self.0.in_flight.fetch_sub(1, Relaxed);
        self.0.acceptor.0.in_flight.fetch_sub(1, Relaxed);
    }
}

/// Counts a body as waiting for the client until it is dropped.
pub(super) struct Stall(Arc<Activity>);

impl Stall {
    pub(super) fn begin(activity: &Arc<Activity>) -> Stall {
        activity.progress();
        activity.stalled_bodies.fetch_add(1, Relaxed);
        Stall(activity.clone())
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.0.stalled_bodies.fetch_sub(1, Relaxed);
    }
}
