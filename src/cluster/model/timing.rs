//! Sans-IO: Raft's timers, which the founder of a cluster chooses.

use serde::{Deserialize, Serialize};

/// Raft's timers, in milliseconds. The timeouts are minimums: they grow with the measured round
/// trip between the masters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// The interval of the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout.
    pub election_min_ms: u64,
    /// The longest election timeout.
    pub election_max_ms: u64,
}

impl Timing {
    /// For masters on a local network.
    pub const LAN: Timing = Timing {
        heartbeat_ms: 100,
        election_min_ms: 400,
        election_max_ms: 800,
    };
    /// For masters in different regions.
    pub const WAN: Timing = Timing {
        heartbeat_ms: 500,
        election_min_ms: 2_000,
        election_max_ms: 4_000,
    };
}

impl Default for Timing {
    fn default() -> Self {
        Timing::LAN
    }
}
