//! Sans-IO: limits and timeouts of the Bitswap client.

use std::time::Duration;

/// Limits and timeouts of [`BitswapClient`](super::BitswapClient).
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// Maximum number of wanted blocks, across all sessions.
    pub wants: usize,
    /// Minimum size of a peer's window, which limits the bytes of its pending requests.
    pub window_floor: usize,
    /// Maximum size of a peer's window, in bytes.
    pub window_ceiling: usize,
    /// Maximum number of pending requests per peer. Kubo keeps 1024 wantlist entries per peer.
    pub asks_per_peer: usize,
    /// Number of connected peers that get the first want-have for a block.
    pub probe_first: usize,
    /// Number of additional peers that get a want-have after each `probe_wait`.
    pub probe_step: usize,
    /// How long to wait for a HAVE before more peers are asked.
    pub probe_wait: Duration,
    /// Maximum number of blocks per round of want-haves.
    pub probe_blocks: usize,
    /// Minimum time before a silent peer counts as late.
    pub late_floor: Duration,
    /// Maximum time before a silent peer counts as late.
    pub late_ceiling: Duration,
    /// Time before a silent peer counts as late, if its latency is unknown.
    pub late_unknown: Duration,
    /// Minimum timeout for a silent peer.
    pub timeout_floor: Duration,
    /// Maximum first timeout for a silent peer. Repeated timeouts grow to twice this value.
    pub timeout_ceiling: Duration,
    /// Shortest timeout of a single request while the peer answers others.
    pub age_floor: Duration,
    /// Initial interval between provider searches. It doubles after each search.
    pub search_base: Duration,
    /// Maximum interval between provider searches.
    pub search_ceiling: Duration,
    /// Initial delay before a want is sent again after a DONT_HAVE. It doubles after each round.
    pub round_base: Duration,
    /// Maximum delay before a want is sent again after a DONT_HAVE.
    pub round_ceiling: Duration,
    /// Number of tracked peers at which disconnected ones are forgotten.
    pub peers: usize,
}

impl Default for ClientLimits {
    fn default() -> Self {
        ClientLimits {
            wants: 65_536,
            window_floor: 4 * 1024 * 1024,
            window_ceiling: 64 * 1024 * 1024,
            asks_per_peer: 768,
            probe_first: 8,
            probe_step: 16,
            probe_wait: Duration::from_millis(200),
            probe_blocks: 16,
            late_floor: Duration::from_millis(40),
            late_ceiling: Duration::from_secs(2),
            late_unknown: Duration::from_millis(500),
            timeout_floor: Duration::from_secs(1),
            timeout_ceiling: Duration::from_secs(5),
            age_floor: Duration::from_secs(5),
            search_base: Duration::from_secs(1),
            search_ceiling: Duration::from_secs(30),
            round_base: Duration::from_secs(3),
            round_ceiling: Duration::from_secs(30),
            peers: 4096,
        }
    }
}
