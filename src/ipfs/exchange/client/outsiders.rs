//! Sans-IO: decides which wants reach peers that are not admitted (outsiders). On a private node,
//! those of sessions that explicitly fetch from outside. On a member of a public cluster, also those
//! of sessions that have asked the members in vain.

use std::time::Instant;

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_net::{Admitted, Privacy};

use super::{BitswapClient, SessionId, Want};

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

        // A new member may have the blocks that a confined session lacks.
        let is_stuck = |id: &&SessionId| !self.sessions[id].stuck.is_empty();
        let stuck: Vec<SessionId> = self.sessions.keys().filter(is_stuck).copied().collect();
        for session in stuck {
            self.schedule(session, now);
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

    /// Confines a session to the members until [`BitswapClient::widen`].
    pub(crate) fn ask_members_first(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.asks_members_first = true;
        }
    }

    /// The root of a session that [`BitswapClient::widen`] would let ask outsiders.
    pub(crate) fn root_to_widen(&self, id: SessionId) -> Option<Cid> {
        let session = self.sessions.get(&id)?;
        let privacy = self.admitted.privacy;
        (privacy != Privacy::Private && session.is_confined(privacy)).then_some(session.root)
    }

    /// Lets a session ask outsiders, unless the node is private.
    pub(crate) fn widen(&mut self, id: SessionId, now: Instant) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.asks_members_first = false;
            self.schedule(id, now);
        }
    }

    /// Whether the session wants blocks that no responsive peer offers.
    pub(crate) fn is_stuck(&self, id: SessionId) -> bool {
        let session = self.sessions.get(&id);
        session.is_some_and(|it| it.stuck.iter().any(|cid| it.wants.contains(cid)))
    }

    /// Whether every connected member has refused one of the session's blocks.
    pub(crate) fn is_refused_by_members(&self, id: SessionId) -> bool {
        let is_refused = |want: &Want| {
            let mut peers = self.peers.iter();
            peers.all(|(id, peer)| {
                !peer.reachable() || !self.is_member(id) || want.refused.contains(id)
            })
        };

        let stuck = self.sessions.get(&id).into_iter().flat_map(|it| &it.stuck);
        stuck.filter_map(|cid| self.wants.get(cid)).any(is_refused)
    }

    /// Whether the session may ask only admitted peers.
    pub(crate) fn is_confined(&self, id: SessionId) -> bool {
        let session = self.sessions.get(&id);
        session.map_or(self.admitted.privacy == Privacy::Private, |session| {
            session.is_confined(self.admitted.privacy)
        })
    }

    /// Whether a block is wanted, and only by confined sessions.
    pub(crate) fn is_wanted_from_members(&self, cid: &Cid) -> bool {
        let want = self.wants.get(cid);
        want.is_some_and(|want| want.sessions.iter().all(|id| self.is_confined(*id)))
    }

    pub(super) fn is_member(&self, peer: &PeerId) -> bool {
        self.admitted.peers.contains(peer)
    }

    /// Whether `peer` may see this want.
    pub(super) fn may_ask(&self, peer: &PeerId, want: &Want) -> bool {
        self.is_member(peer) || want.sessions.iter().any(|id| !self.is_confined(*id))
    }
}
