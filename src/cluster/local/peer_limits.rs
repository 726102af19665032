//! Sans-IO: concurrency limits for each peer, so that one peer cannot use up the capacity of a
//! server.
//!
//! Any peer can open hundreds of idle streams. So each unauthenticated peer has a limit, all of
//! them together have another, and members in the applied state depend on neither: each has its
//! own.

use std::{collections::HashMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::PeerId;

/// The limit of one peer's streams that have not presented a certificate yet.
const MAX_UNAUTHENTICATED_PER_PEER: usize = 64;
/// The limit of such streams of all peers together.
const MAX_UNAUTHENTICATED: usize = 256;

/// Counts permits for each peer.
#[derive(Debug)]
pub struct PeerLimits {
    /// The limit of one unauthenticated peer.
    per_peer: usize,
    /// The limit of all unauthenticated peers together, and of each member.
    total: usize,
    in_use: Mutex<InUse>,
}

#[derive(Debug, Default)]
struct InUse {
    peers: HashMap<PeerId, usize>,
    unauthenticated: usize,
}

/// The right to one stream or call, released when it is dropped.
#[derive(Debug)]
pub struct Permit {
    limits: Arc<PeerLimits>,
    peer: PeerId,
    unauthenticated: bool,
}

impl PeerLimits {
    /// Limits for streams whose peer has not shown its certificate yet.
    pub fn unauthenticated() -> Arc<Self> {
        Self::new(MAX_UNAUTHENTICATED_PER_PEER, MAX_UNAUTHENTICATED)
    }

    /// `total` permits for all unauthenticated peers, `per_peer` for one of them; each member has
    /// `total` of its own.
    pub fn new(per_peer: usize, total: usize) -> Arc<Self> {
        Arc::new(PeerLimits {
            per_peer,
            total,
            in_use: Mutex::default(),
        })
    }

    fn in_use(&self) -> MutexGuard<'_, InUse> {
        self.in_use.lock()
    }

    /// A permit for `peer`, unless its limit is reached.
    pub fn try_acquire(self: &Arc<Self>, peer: PeerId, is_member: bool) -> Option<Permit> {
        let mut in_use = self.in_use();
        let held = in_use.peers.get(&peer).copied().unwrap_or_default();
        let has_capacity = if is_member {
            held < self.total
        } else {
            held < self.per_peer && in_use.unauthenticated < self.total
        };
        if !has_capacity {
            return None;
        }

        in_use.peers.insert(peer, held + 1);
        in_use.unauthenticated += usize::from(!is_member);
        Some(Permit {
            limits: self.clone(),
            peer,
            unauthenticated: !is_member,
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut in_use = self.limits.in_use();
        in_use.unauthenticated -= usize::from(self.unauthenticated);
        if let Some(held) = in_use.peers.get_mut(&self.peer) {
            *held -= 1;
            if *held == 0 {
                in_use.peers.remove(&self.peer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unauthenticated_peers_share_a_limit_and_members_have_their_own() {
        let limits = PeerLimits::new(2, 3);
        let [a, b, c, member] = std::array::from_fn(|_| PeerId::random());
        let mut held: Vec<Permit> = [a, a, b]
            .map(|peer| limits.try_acquire(peer, false).unwrap())
            .into();
        assert!(limits.try_acquire(a, false).is_none() && limits.try_acquire(c, false).is_none());

        held.extend((0..3).map(|_| limits.try_acquire(member, true).unwrap()));
        assert!(limits.try_acquire(member, true).is_none());

        held.remove(0);
        held.push(limits.try_acquire(c, false).unwrap());
        drop(held);
        assert!(limits.in_use().peers.is_empty() && limits.in_use().unauthenticated == 0);
    }
}
