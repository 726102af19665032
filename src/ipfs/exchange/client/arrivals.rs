//! Sans-IO: progress of the messages being received from a peer, and how long to wait for their
//! blocks.

use std::time::{Duration, Instant};

use ipfs_kit_base::PeerId;

use super::BitswapClient;

/// A peer that completes no block for this long counts as silent, even if its messages make
/// progress.
pub(super) const BLOCK_TIMEOUT: Duration = Duration::from_secs(60);
/// A message's transfer rate is checked after this time.
const RATE_CHECK_DELAY: Duration = Duration::from_secs(5);
/// Maximum bytes between two reads: encrypted data becomes readable in pieces of up to 64 KiB.
const PIECE_BYTES: f64 = 128.0 * 1024.0;
/// Bounds of the time that the next [`PIECE_BYTES`] may take.
const MIN_PIECE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PIECE_TIMEOUT: Duration = Duration::from_secs(10);

/// The progress of one inbound message, in bytes.
#[derive(Debug)]
struct Arrival {
    id: u64,
    length: usize,
    received: usize,
    started: Instant,
    /// When the last bytes were received.
    last_read: Instant,
}

impl Arrival {
    /// The transfer rate in bytes per second; `None` before the first byte.
    fn rate(&self) -> Option<f64> {
        let elapsed = self
            .last_read
            .saturating_duration_since(self.started)
            .as_secs_f64();
        (self.received > 0 && elapsed > 0.0).then(|| self.received as f64 / elapsed)
    }

    /// When the message starts to count as stalled; `None` if it is too slow to wait for.
    fn silent_from(&self) -> Option<Instant> {
        if self.received >= self.length {
            // Received completely; storing it is not the peer's delay.
            return Some(self.last_read + BLOCK_TIMEOUT);
        }

        let Some(rate) = self.rate() else {
            return Some(self.last_read + MIN_PIECE_TIMEOUT);
        };
        let rate_is_reliable =
            self.last_read.saturating_duration_since(self.started) >= RATE_CHECK_DELAY;
        if rate_is_reliable && self.length as f64 / rate > BLOCK_TIMEOUT.as_secs_f64() {
            return None;
        }

        let piece_time = Duration::from_secs_f64(PIECE_BYTES / rate.max(1.0));
        Some(self.last_read + piece_time.clamp(MIN_PIECE_TIMEOUT, MAX_PIECE_TIMEOUT))
    }
}

/// The messages of one peer that are being received or processed.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    list: Vec<Arrival>,
    last_id: u64,
}

impl Arrivals {
    /// Adds a message of `length` bytes; returns its id.
    pub(super) fn begin(&mut self, length: usize, now: Instant) -> u64 {
        self.last_id += 1;
        self.list.push(Arrival {
            id: self.last_id,
            length,
            received: 0,
            started: now,
            last_read: now,
        });
        self.last_id
    }

    /// Updates the received bytes of a message.
    pub(super) fn set_received(&mut self, id: u64, received: usize, now: Instant) {
        if let Some(arrival) = self.list.iter_mut().find(|a| a.id == id) {
            arrival.received = received;
            arrival.last_read = now;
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

    /// The combined rate of the unfinished messages in bytes per second; `None` before the first
    /// byte.
    pub(super) fn rate(&self) -> Option<f64> {
        let rates = self
            .list
            .iter()
            .filter(|a| a.received < a.length)
            .filter_map(Arrival::rate);
        rates.reduce(|sum, rate| sum + rate)
    }

    /// When the peer starts to count as stalled; `None` without a message worth waiting for.
    pub(super) fn silent_from(&self) -> Option<Instant> {
        self.list.iter().filter_map(Arrival::silent_from).max()
    }
}

impl BitswapClient {
    /// Reports the start of a message that may contain blocks, and returns the message's id.
    pub(crate) fn message_started(&mut self, id: &PeerId, length: usize, now: Instant) -> u64 {
        self.peers
            .get_mut(id)
            .map_or(0, |peer| peer.arrivals.begin(length, now))
    }

    /// Reports the received bytes of a message.
    pub(crate) fn message_progress(
        &mut self,
        id: &PeerId,
        message: u64,
        received: usize,
        now: Instant,
    ) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.arrivals.set_received(message, received, now);
        }
    }

    /// Reports that a message was processed or has failed.
    pub(crate) fn message_ended(&mut self, id: &PeerId, message: u64) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.arrivals.end(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::time;

    use super::*;

    #[test]
    fn steady_messages_are_awaited_and_trickling_ones_are_not() {
        let start = time::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut arrivals = Arrivals::default();

        let id = arrivals.begin(1 << 20, start);
        assert_eq!(arrivals.silent_from(), Some(at(1)));

        arrivals.set_received(id, 200_000, at(10));
        assert_eq!(arrivals.rate(), Some(20_000.0));
        assert!(
            arrivals.silent_from() > Some(at(16)),
            "64 KiB take three seconds"
        );

        arrivals.set_received(id, 200_100, at(20));
        assert_eq!(
            arrivals.silent_from(),
            None,
            "the rest would take over a minute"
        );

        arrivals.set_received(id, 1 << 20, at(21));
        assert_eq!(arrivals.silent_from(), Some(at(21) + BLOCK_TIMEOUT));

        arrivals.end(id);
        assert!(arrivals.is_empty() && arrivals.silent_from().is_none());
    }
}
