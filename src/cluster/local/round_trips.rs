//! The measured round trips from this member to the masters. Raft's heartbeats and the calls that
//! a master answers at once are the samples; timeouts and the pace of copies follow them.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use ipfs_kit_base::{PeerId, time};

use crate::model::round_trip::RoundTrip;

/// The most peers that are remembered.
const MAX_PEERS: usize = 128;
/// A call takes one round trip to open its stream and one for the response. The master may need as
/// many again, to pass it on or to reach a majority.
const ROUND_TRIPS_PER_CALL: u32 = 4;
/// A call's delay is rounded down to this, so that errors name round timeouts.
const DELAY_STEP: Duration = Duration::from_millis(100);

/// The round trip to each master. Clones share the measurements.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips(Arc<Mutex<BTreeMap<PeerId, RoundTrip>>>);

impl RoundTrips {
    /// Records that `peer` has just answered after `took`.
    pub fn record(&self, peer: PeerId, took: Duration) {
        let mut peers = self.0.lock();
        let now = time::now();
        peers
            .entry(peer)
            .and_modify(|known| known.record(took, now))
            .or_insert_with(|| RoundTrip::new(took, now));

        if peers.len() > MAX_PEERS
            && let Some((&oldest, _)) = peers.iter().min_by_key(|(_, known)| known.measured_at())
        {
            peers.remove(&oldest);
        }
    }

    /// The longest recent round trip to any of `peers`; zero if none was measured.
    pub fn longest(&self, peers: impl IntoIterator<Item = PeerId>) -> Duration {
        let measured = self.0.lock();
        let now = time::now();
        peers
            .into_iter()
            .filter_map(|peer| Some(measured.get(&peer)?.longest(now)))
            .max()
            .unwrap_or_default()
    }

    /// The time that the network may add to a call to any of `peers`.
    pub(crate) fn call_delay(&self, peers: impl IntoIterator<Item = PeerId>) -> Duration {
        let delay = ROUND_TRIPS_PER_CALL * self.longest(peers);
        DELAY_STEP * delay.div_duration_f64(DELAY_STEP) as u32
    }

    /// The round trip to `peer` while no queue on the path is filled.
    pub fn shortest(&self, peer: &PeerId) -> Option<Duration> {
        self.0.lock().get(peer).map(RoundTrip::shortest)
    }

    /// When `peer` last answered.
    pub(crate) fn measured_at(&self, peer: &PeerId) -> Option<Instant> {
        self.0.lock().get(peer).map(RoundTrip::measured_at)
    }
}
