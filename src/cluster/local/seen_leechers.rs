//! The leechers that have recently presented their certificates to this master.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::watch;

use ipfs_kit_base::PeerId;

use super::boot_ms;

/// The limit of remembered leechers. Beyond it, the least recently seen one is evicted.
pub(crate) const MAX_LEECHERS: usize = 20_000;
/// How long a leecher is remembered without a connection or a call.
const SIGHTING_TTL_MS: u64 = 600_000;

struct Sighting {
    /// When the leecher's certificate expires, by the cluster's clock.
    expires_ms: u64,
    /// When the leecher was last seen, in milliseconds since boot.
    seen_ms: u64,
}

#[derive(Default)]
pub struct SeenLeechers {
    sightings: Mutex<HashMap<PeerId, Sighting>>,
    added: watch::Sender<()>,
}

impl SeenLeechers {
    /// Records a leecher whose certificate was verified.
    pub fn note(&self, peer: PeerId, expires_ms: u64) {
        let mut sightings = self.sightings.lock();
        let seen_ms = boot_ms();
        if let Some(known) = sightings.get_mut(&peer) {
            *known = Sighting {
                expires_ms: known.expires_ms.max(expires_ms),
                seen_ms,
            };
            return;
        }

        if sightings.len() >= MAX_LEECHERS
            && let Some((&oldest, _)) = sightings
                .iter()
                .min_by_key(|(_, sighting)| sighting.seen_ms)
        {
            sightings.remove(&oldest);
        }

        sightings.insert(
            peer,
            Sighting {
                expires_ms,
                seen_ms,
            },
        );
        self.added.send_replace(());
    }

    pub fn forget(&self, peer: &PeerId) {
        self.sightings.lock().remove(peer);
    }

    /// A receiver that is notified when a leecher is added.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.added.subscribe()
    }

    /// Drops the leechers that are gone or whose certificates have expired at `now_ms`. Returns the
    /// others, each with its certificate's expiry.
    pub fn current(
        &self,
        now_ms: u64,
        is_connected: impl Fn(&PeerId) -> bool,
    ) -> Vec<(PeerId, u64)> {
        let mut sightings = self.sightings.lock();
        let boot_ms = boot_ms();
        sightings.retain(|peer, sighting| {
            if is_connected(peer) {
                sighting.seen_ms = boot_ms;
            }
            now_ms < sighting.expires_ms && boot_ms < sighting.seen_ms + SIGHTING_TTL_MS
        });

        sightings
            .iter()
            .map(|(peer, sighting)| (*peer, sighting.expires_ms))
            .collect()
    }
}
