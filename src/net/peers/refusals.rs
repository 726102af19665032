//! Warns when a limit of this node or of its system turns a peer away. The peer itself only sees
//! its connection end.

use std::{
    io,
    time::{Duration, Instant},
};

use libp2p::{connection_limits::Exceeded, swarm::ConnectionDenied};

use ipfs_kit_base::{Multiaddr, time};

use super::super::streams::CrowdedAddress;

/// The minimum time between two warnings, so that remote peers cannot flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// When the last warning of each kind was logged.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    denied: Option<Instant>,
    accept_failed: Option<Instant>,
}

/// Whether a warning may be logged now; if so, it counts as logged.
fn is_due(warned: &mut Option<Instant>) -> bool {
    let now = time::now();
    let due = warned.is_none_or(|warned| now.saturating_duration_since(warned) >= WARNING_INTERVAL);
    if due {
        *warned = Some(now);
    }
    due
}

impl Refusals {
    /// Warns about an inbound connection that a limit denied. Bans and filters cause no warning.
    pub(super) fn note(&mut self, from: &Multiaddr, cause: &ConnectionDenied) {
        let (reason, settings) = if let Some(limit) = cause.downcast_ref::<Exceeded>() {
            (
                limit.to_string(),
                "`swarm.connections`, `swarm.pending_connections` or `swarm.connections_per_peer`",
            )
        } else if let Some(crowded) = cause.downcast_ref::<CrowdedAddress>() {
            (crowded.to_string(), "`swarm.connections_per_address`")
        } else {
            return;
        };

        if is_due(&mut self.denied) {
            warn!(
                %from,
                "a connection was refused ({reason}); to admit more peers, raise {settings}"
            );
        }
    }

    /// Warns about the error of a listener, which retries ten times a second.
    pub(super) fn note_accept_failed(&mut self, error: &io::Error) {
        if is_due(&mut self.accept_failed) {
            warn!(
                "a listener failed to accept a connection: {error}; if too many files are open, \
                 lower `swarm.connections` or raise the file limit (`ulimit -n`, or `LimitNOFILE` \
                 in systemd)"
            );
        }
    }
}
