//! Sans-IO: the DHT servers that lookups skip for a while, because they did not answer.
//!
//! Other servers keep returning a dead server until they query it themselves. Without this list
//! every lookup would dial it again, and wait for it.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use ipfs_kit_base::{PeerId, backoff::Backoff};

/// The ceiling is high because each attempt at a dead server delays a lookup.
const BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(2),
    max: Duration::from_secs(60),
};
/// The capacity of the list. The server whose backoff ends first is evicted.
const MAX_SERVERS: usize = 1024;

#[derive(Debug)]
struct Entry {
    /// Consecutive failures of the server.
    failures: u32,
    /// The end of the backoff.
    until: Instant,
}

/// The servers that did not answer.
#[derive(Debug, Default)]
pub(super) struct ServerBackoff {
    servers: HashMap<PeerId, Entry>,
}

impl ServerBackoff {
    /// Starts or doubles the backoff of a server. Concurrent requests that fail count once.
    pub(super) fn failed(&mut self, peer: PeerId, now: Instant) {
        if self.skips(&peer, now) {
            return;
        }

        let previous = self.servers.remove(&peer);
        if self.servers.len() >= MAX_SERVERS
            && let Some((&earliest, _)) = self.servers.iter().min_by_key(|(_, entry)| entry.until)
        {
            self.servers.remove(&earliest);
        }

        let failures = previous.map_or(1, |entry| entry.failures.saturating_add(1));
        let until = now + BACKOFF.wait(failures, 0.0);
        self.servers.insert(peer, Entry { failures, until });
    }

    /// Ends the backoff of a server.
    pub(super) fn answered(&mut self, peer: &PeerId) {
        self.servers.remove(peer);
    }

    pub(super) fn skips(&self, peer: &PeerId, now: Instant) -> bool {
        self.servers
            .get(peer)
            .is_some_and(|entry| now < entry.until)
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::time;

    use super::*;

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
        assert_eq!(backoff.servers.len(), MAX_SERVERS);
        assert!(backoff.skips(&peer, later + BACKOFF.base));

        backoff.answered(&peer);
        assert!(!backoff.skips(&peer, later));
    }
}
