//! Sans-IO: progress of the messages being received from a peer, and how long to wait for their
//! blocks.

use std::time::{Duration, Instant};

use super::BitswapClient;
use crate::base::PeerId;

/// A peer that completes no block for this long counts as silent, even if its messages make
/// progress.
pub(super) const LONGEST: Duration = Duration::from_secs(60);
/// A message's transfer rate is checked after this time.
const JUDGED_AFTER: Duration = Duration::from_secs(5);
/// Most bytes between two reads: encrypted data becomes readable in pieces of up to 64 KiB.
const PIECE_BYTES: f64 = 128.0 * 1024.0;
/// Bounds of the time for such a piece.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

#[derive(Debug)]
struct Arrival {
    id: u64,
    length: usize,
    received: usize,
    began: Instant,
    /// When the last bytes were received.
    heard: Instant,
}

impl Arrival {
    /// Bytes per second, once some were received.
    fn pace(&self) -> Option<f64> {
        let taken = self
            .heard
            .saturating_duration_since(self.began)
            .as_secs_f64();
        (self.received > 0 && taken > 0.0).then(|| self.received as f64 / taken)
    }

    /// Since when the message counts as stalled; `None` when it is too slow to wait for.
    fn silent_from(&self) -> Option<Instant> {
        if self.received >= self.length {
            // Received completely; storing it is not the peer's delay.
            return Some(self.heard + LONGEST);
        }
        let Some(pace) = self.pace() else {
            return Some(self.heard + PAUSE.0);
        };
        let judged = self.heard.saturating_duration_since(self.began) >= JUDGED_AFTER;
        if judged && self.length as f64 / pace > LONGEST.as_secs_f64() {
            return None;
        }
        Some(
            self.heard
                + Duration::from_secs_f64(PIECE_BYTES / pace.max(1.0)).clamp(PAUSE.0, PAUSE.1),
        )
    }
}

/// The messages of one peer that are being received or processed.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    list: Vec<Arrival>,
    next: u64,
}

impl Arrivals {
    /// Adds a message of `length` bytes; returns its id.
    pub(super) fn begin(&mut self, length: usize, now: Instant) -> u64 {
        self.next += 1;
        self.list.push(Arrival {
            id: self.next,
            length,
            received: 0,
            began: now,
            heard: now,
        });
        self.next
    }

    /// Updates the received bytes of a message.
    pub(super) fn heard(&mut self, id: u64, received: usize, now: Instant) {
        if let Some(arrival) = self.list.iter_mut().find(|a| a.id == id) {
            (arrival.received, arrival.heard) = (received, now);
        }
    }

    /// Removes a message that was processed or failed.
    pub(super) fn end(&mut self, id: u64) {
        self.list.retain(|a| a.id != id);
    }

    pub(super) fn clear(&mut self) {
        self.list.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Total length of the messages.
    pub(super) fn length(&self) -> usize {
        self.list.iter().map(|a| a.length).sum()
    }

    /// Total of the received bytes.
    pub(super) fn received(&self) -> usize {
        self.list.iter().map(|a| a.received).sum()
    }

    /// Total bytes per second, once some were received.
    pub(super) fn pace(&self) -> Option<f64> {
        let paces = self
            .list
            .iter()
            .filter(|a| a.received < a.length)
            .filter_map(Arrival::pace);
        paces.reduce(|sum, pace| sum + pace)
    }

    /// Since when the peer counts as stalled; `None` without a message worth waiting for.
    pub(super) fn silent_from(&self) -> Option<Instant> {
        self.list.iter().filter_map(Arrival::silent_from).max()
    }
}

impl BitswapClient {
    /// A peer starts to send a message that may contain blocks; returns its id.
    pub fn message_started(&mut self, id: &PeerId, length: usize, now: Instant) -> u64 {
        self.peers
            .get_mut(id)
            .map_or(0, |peer| peer.arrivals.begin(length, now))
    }

    /// Reports the received bytes of a message.
    pub fn message_progress(&mut self, id: &PeerId, message: u64, received: usize, now: Instant) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.arrivals.heard(message, received, now);
        }
    }

    /// A message was processed or failed.
    pub fn message_ended(&mut self, id: &PeerId, message: u64) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.arrivals.end(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time;

    #[test]
    fn steady_messages_are_awaited_and_trickling_ones_are_not() {
        let start = time::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut arrivals = Arrivals::default();
        let id = arrivals.begin(1 << 20, start);
        assert_eq!(arrivals.silent_from(), Some(at(1)));
        arrivals.heard(id, 200_000, at(10));
        assert_eq!(arrivals.pace(), Some(20_000.0));
        assert!(
            arrivals.silent_from() > Some(at(16)),
            "64 KiB take three seconds"
        );
        arrivals.heard(id, 200_100, at(20));
        assert_eq!(
            arrivals.silent_from(),
            None,
            "the rest would take over a minute"
        );
        arrivals.heard(id, 1 << 20, at(21));
        assert_eq!(arrivals.silent_from(), Some(at(21) + LONGEST));
        arrivals.end(id);
        assert!(arrivals.is_empty() && arrivals.silent_from().is_none());
    }
}
