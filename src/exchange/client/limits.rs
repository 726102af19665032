//! Sans-IO: limits and timeouts of the Bitswap client.

use std::time::Duration;

/// Limits and timeouts of [`BitswapClient`](super::BitswapClient).
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// Most wanted blocks of all sessions together.
    pub wants: usize,
    /// Bounds of a peer's window: bytes of its pending requests.
    pub window_floor: usize,
    /// See `window_floor`.
    pub window_ceiling: usize,
    /// Most pending requests per peer (Kubo stores 1024 wantlist entries of a peer).
    pub asks_per_peer: usize,
    /// Connected peers that get a want-have at first, and how many more after each `probe_wait`
    /// without a HAVE.
    pub probe_first: usize,
    /// See `probe_first`.
    pub probe_step: usize,
    /// See `probe_first`.
    pub probe_wait: Duration,
    /// Most blocks per round of want-haves.
    pub probe_blocks: usize,
    /// Bounds of the time after which a silent peer counts as late, and its value for an unknown
    /// peer.
    pub late_floor: Duration,
    /// See `late_floor`.
    pub late_ceiling: Duration,
    /// See `late_floor`.
    pub late_unknown: Duration,
    /// Bounds of the timeout of a silent peer.
    pub timeout_floor: Duration,
    /// See `timeout_floor`.
    pub timeout_ceiling: Duration,
    /// Shortest timeout of a single request while the peer answers others.
    pub age_floor: Duration,
    /// First and longest interval between provider searches.
    pub search_base: Duration,
    /// See `search_base`.
    pub search_ceiling: Duration,
    /// First and longest interval before peers get a want again after a DONT_HAVE.
    pub round_base: Duration,
    /// See `round_base`.
    pub round_ceiling: Duration,
    /// Most known peers.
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
