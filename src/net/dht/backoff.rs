//! Sans-IO: the DHT servers that lookups skip for a while, because they did not answer.
//!
//! Other servers keep naming a dead one until they ask it themselves. Without this list every
//! lookup would dial it again, and wait for it.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use crate::base::{PeerId, backoff::Backoff};

const BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(2),
    max: Duration::from_secs(60),
};
/// The most servers in the list; the one whose backoff ends first is evicted.
const MAX_SERVERS: usize = 1024;

/// Servers that did not answer: their failures in a row, and the end of their backoff.
#[derive(Debug, Default)]
pub(super) struct ServerBackoff(HashMap<PeerId, (u32, Instant)>);

impl ServerBackoff {
    /// Starts or doubles the backoff of a server. Concurrent requests that fail count once.
    pub(super) fn failed(&mut self, peer: PeerId, now: Instant) {
        if self.skips(&peer, now) {
            return;
        }
        let failures = self
            .0
            .remove(&peer)
            .map_or(1, |(failures, _)| failures.saturating_add(1));
        if self.0.len() >= MAX_SERVERS
            && let Some(first) = self
                .0
                .iter()
                .min_by_key(|(_, (_, until))| *until)
                .map(|(peer, _)| *peer)
        {
            self.0.remove(&first);
        }
        self.0
            .insert(peer, (failures, now + BACKOFF.wait(failures, 0.0)));
    }

    /// Ends the backoff of a server.
    pub(super) fn answered(&mut self, peer: &PeerId) {
        self.0.remove(peer);
    }

    pub(super) fn skips(&self, peer: &PeerId, now: Instant) -> bool {
        self.0.get(peer).is_some_and(|(_, until)| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time;

    #[test]
    fn concurrent_failures_count_once_and_the_list_is_bounded() {
        let mut backoff = ServerBackoff::default();
        let peer = PeerId::random();
        let now = time::now();
        (0..8).for_each(|_| backoff.failed(peer, now));
        let later = now + BACKOFF.base;
        assert!(backoff.skips(&peer, now) && !backoff.skips(&peer, later));
        backoff.failed(peer, later);
        (0..2 * MAX_SERVERS).for_each(|_| backoff.failed(PeerId::random(), later));
        assert_eq!(backoff.0.len(), MAX_SERVERS);
        assert!(backoff.skips(&peer, later + BACKOFF.base));
        backoff.answered(&peer);
        assert!(!backoff.skips(&peer, later));
    }
}
