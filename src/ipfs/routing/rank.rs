//! Sans-IO: the order in which peers get requests: usable ones first, then by score; equal ones
//! keep their order.

use ipfs_kit_base::{OrderBy, PeerId};

/// The properties that [`rank`] compares.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PeerStatus {
    /// Neither banned nor in backoff.
    pub usable: bool,
    /// The peer's score, in [0, 1].
    pub value: f64,
}

/// Sorts `peers`, best first.
pub fn rank(peers: &mut [PeerId], status: impl Fn(&PeerId) -> PeerStatus) {
    peers.order_by_key(|p| {
        let s = status(p);
        // Scores are in [0, 1] and need no more precision than a millionth.
        let value = (s.value.clamp(0.0, 1.0) * 1e6) as u32;
        (!s.usable, u32::MAX - value)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usable_then_score_then_the_order_given() {
        let peers: Vec<PeerId> = (0..5).map(|_| PeerId::random()).collect();
        let status = |p: &PeerId| match peers.iter().position(|q| q == p) {
            Some(0) => PeerStatus {
                usable: false,
                value: 0.9,
            },
            Some(1) => PeerStatus {
                usable: true,
                value: 0.2,
            },
            Some(2) => PeerStatus {
                usable: true,
                value: 0.8,
            },
            Some(3) => PeerStatus {
                usable: true,
                value: 0.2,
            },
            _ => PeerStatus {
                usable: true,
                value: 0.5,
            },
        };

        let mut sorted = peers.clone();
        rank(&mut sorted, status);
        assert_eq!(sorted, [peers[2], peers[4], peers[1], peers[3], peers[0]]);
    }
}
