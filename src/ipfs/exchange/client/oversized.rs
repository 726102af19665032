//! Sans-IO: blocks over the size limit. Their providers are not charged, but get no further
//! requests for them.

use std::time::Instant;

use ipfs_kit_base::{Cid, PeerId};

use super::{BitswapClient, SessionId};

/// Maximum number of oversized blocks that a session remembers.
const MAX_OVERSIZED: usize = 64;

impl BitswapClient {
    /// Reports that a peer started a message over the size limit, which means that one of the
    /// requested blocks is too large.
    pub(crate) fn too_long(&mut self, id: PeerId, bytes: u64, now: Instant) {
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };

        match peer.oldest_requests(2)[..] {
            [] => {}
            [cid] => self.mark_oversized(id, &cid, bytes, now),
            // The oversized block cannot be identified until the others have arrived.
            _ => peer.oversized_message = Some(bytes),
        }
    }

    /// Records that the peer's block is too large. Other peers may still get a request, because
    /// this one may be lying.
    pub(super) fn mark_oversized(&mut self, id: PeerId, cid: &Cid, bytes: u64, now: Instant) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.oversized_message = None;
            peer.remove_request(cid);
            peer.served(cid);
        }

        let Some(want) = self.wants.get_mut(cid) else {
            return;
        };
        want.have.retain(|peer| *peer != id);
        want.sent_to.retain(|peer| *peer != id);
        want.oversized_at.push(id);

        for session in &want.sessions {
            if let Some(session) = self.sessions.get_mut(session)
                && session.too_large.len() < MAX_OVERSIZED
            {
                session.too_large.push((*cid, bytes));
            }
        }

        self.requeue(&id, &[*cid], now);
    }

    /// The length of the message in which a peer sent this block to the session, if it was over the
    /// limit.
    pub(crate) fn too_large(&self, id: SessionId, cid: &Cid) -> Option<u64> {
        let session = self.sessions.get(&id)?;
        session
            .too_large
            .iter()
            .find(|(large, _)| large == cid)
            .map(|(_, bytes)| *bytes)
    }
}
