//! Warns when a connection limit turns a peer away. The peer itself only sees its connection end.

use std::time::{Duration, Instant};

use libp2p::{connection_limits::Exceeded, swarm::ConnectionDenied};

use super::super::streams::CrowdedAddress;
use crate::base::{Multiaddr, time};

/// The least time between two warnings: others decide how many connections there are to refuse.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// When the last warning was logged.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    warned: Option<Instant>,
}

impl Refusals {
    /// Takes a denied inbound connection. Bans and filters are no reason to warn.
    pub(super) fn note(&mut self, from: &Multiaddr, cause: &ConnectionDenied) {
        let now = time::now();
        if self.warned.is_some_and(|warned| now.saturating_duration_since(warned) < WARNING_INTERVAL) {
            return;
        }
        let (reason, settings) = match (cause.downcast_ref::<Exceeded>(), cause.downcast_ref::<CrowdedAddress>()) {
            (Some(limit), _) => {
                (limit.to_string(), "swarm.connections, swarm.pending_connections or swarm.connections_per_peer")
            }
            (_, Some(crowded)) => (crowded.to_string(), "swarm.connections_per_address"),
            (None, None) => return,
        };
        self.warned = Some(now);
        tracing::warn!(%from, "a connection was refused ({reason}); if wanted peers stay out, raise {settings}");
    }
}
