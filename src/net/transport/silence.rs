//! Detects a Yamux connection whose peer has vanished or is frozen: streams are opened, and no byte
//! comes back.
//!
//! Failed pings cannot tell this. On a slow link they time out too, behind data that still flows.
//! But after a timeout libp2p's ping opens a stream every ten seconds, so an idle connection is
//! tested as well.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

/// A connection is dead after this many streams in a row without a received byte.
const MAX_UNANSWERED: u32 = 5;
/// The minimum time between two counted streams, so that a burst counts once.
const COUNT_INTERVAL: Duration = Duration::from_secs(9);

/// Counts the streams that were opened since the last received byte.
#[derive(Debug)]
pub(super) struct Silence {
    /// Set by the reader of the socket.
    received: Arc<AtomicBool>,
    /// The number of unanswered streams, and when the last counted one was opened.
    unanswered: Option<(u32, Instant)>,
}

impl Silence {
    pub(super) fn new(received: Arc<AtomicBool>) -> Self {
        Silence {
            received,
            unanswered: None,
        }
    }

    /// Records that a stream is being opened; true when the connection is dead.
    pub(super) fn opening(&mut self, now: Instant) -> bool {
        let received = self.received.swap(false, Ordering::Relaxed);
        let (count, last) = match self.unanswered.filter(|_| !received) {
            Some((count, last)) if now < last + COUNT_INTERVAL => (count, last),
            Some((count, _)) => (count + 1, now),
            None => (1, now),
        };
        self.unanswered = Some((count, last));
        count >= MAX_UNANSWERED
    }
}
