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

/// Streams in a row without any received byte that make a connection dead.
const UNANSWERED: u32 = 5;
/// A stream counts only this long after the last that did.
const SPACING: Duration = Duration::from_secs(9);

/// Counts the streams that were opened since the last received byte.
#[derive(Debug)]
pub(super) struct Silence {
    /// Set by the reader of the socket.
    received: Arc<AtomicBool>,
    /// Their number, and when the last was opened.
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
            Some((count, last)) if now < last + SPACING => (count, last),
            Some((count, _)) => (count + 1, now),
            None => (1, now),
        };
        self.unanswered = Some((count, last));
        count >= UNANSWERED
    }
}
