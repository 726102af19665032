//! Sans-IO: on a private node, peers that are not admitted (outsiders) receive only the wants of
//! sessions that explicitly fetch from outside.

use std::time::Instant;

use super::{BitswapClient, SessionId, Want};
use crate::{
    base::PeerId,
    net::{Admitted, Privacy},
};

impl BitswapClient {
    /// Applies a new peer filter: drops the requests to peers that are no longer admitted, and asks
    /// the newly admitted peers, which it returns.
    pub(crate) fn set_admitted(&mut self, admitted: Admitted, now: Instant) -> Vec<PeerId> {
        let before = std::mem::replace(&mut self.admitted, admitted);
        let has_changed = |id: &PeerId| before.to_content(id) != self.admitted.to_content(id);
        let changed: Vec<_> = self
            .peers
            .iter()
            .filter(|(id, peer)| peer.connected && has_changed(id))
            .map(|(id, peer)| (*id, peer.score, peer.usable))
            .collect();

        let mut newly_admitted = Vec::new();
        for (id, score, usable) in changed {
            if before.to_content(&id) {
                self.disconnected(&id, now);
            } else {
                newly_admitted.push(id);
            }
            self.connected(id, score, usable, now);
        }
        newly_admitted
    }

    /// Lets a session ask every peer, the routers and the gateways.
    pub(crate) fn allow_outside(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.asks_outside = true;
        }
    }

    /// Whether [`BitswapClient::allow_outside`] was called for the session.
    pub(crate) fn asks_outside(&self, id: SessionId) -> bool {
        self.sessions
            .get(&id)
            .is_some_and(|session| session.asks_outside)
    }

    /// Whether the session may ask only admitted peers.
    pub(crate) fn is_confined(&self, id: SessionId) -> bool {
        self.admitted.privacy == Privacy::Private && !self.asks_outside(id)
    }

    /// Whether the peer filter lets `peer` see this want.
    pub(super) fn may_ask(&self, peer: &PeerId, want: &Want) -> bool {
        self.admitted.to_content(peer) || want.sessions.iter().any(|id| self.asks_outside(*id))
    }
}
