//! Sans-IO: the client's state of one wanted block: who was asked for it, and what they answered.

use std::time::Instant;

use smallvec::SmallVec;

use ipfs_kit_base::PeerId;

use super::{SessionId, sharing::SharedWant};

/// A wanted block.
#[derive(Debug)]
pub(super) struct Want {
    pub(super) sessions: SmallVec<SessionId, 1>,
    /// Set with its first wantlist entry, so that peers answer in the order of the requests.
    pub(super) priority: Option<i32>,
    /// Peers with a pending request for the block.
    pub(super) requests: SmallVec<PeerId, 2>,
    /// Peers that got a wantlist entry for it.
    pub(super) sent_to: SmallVec<PeerId, 4>,
    /// Peers that sent HAVE.
    pub(super) have: SmallVec<PeerId, 2>,
    /// Peers that sent DONT_HAVE.
    pub(super) refused: SmallVec<PeerId, 4>,
    /// Whether earlier DONT_HAVEs for the block have expired.
    pub(super) refused_before: bool,
    /// Peers that skipped the request and sent other blocks.
    pub(super) skipped: SmallVec<PeerId, 2>,
    /// Timed-out requests, by peer.
    pub(super) timeouts: SmallVec<(PeerId, u8), 2>,
    /// Peers whose block is too large; they get no further requests for it.
    pub(super) oversized_at: SmallVec<PeerId, 1>,
    /// When the block was first wanted.
    pub(super) since: Instant,
    pub(super) shared: SharedWant,
}

impl Want {
    pub(super) fn new(now: Instant) -> Want {
        Want {
            sessions: SmallVec::new(),
            priority: None,
            requests: SmallVec::new(),
            sent_to: SmallVec::new(),
            have: SmallVec::new(),
            refused: SmallVec::new(),
            refused_before: false,
            skipped: SmallVec::new(),
            timeouts: SmallVec::new(),
            oversized_at: SmallVec::new(),
            since: now,
            shared: SharedWant::default(),
        }
    }

    /// Whether a session wants the block, and no peer has a request for it.
    pub(super) fn is_open_in(&self, session: SessionId) -> bool {
        self.sessions.contains(&session) && self.requests.is_empty()
    }

    /// Whether a peer has sent HAVE or DONT_HAVE.
    pub(super) fn has_answer_of(&self, peer: &PeerId) -> bool {
        self.refused.contains(peer) || self.have.contains(peer)
    }

    /// Records that a peer did not deliver the block in time.
    pub(super) fn note_timeout(&mut self, id: PeerId) {
        self.have.retain(|peer| *peer != id);
        match self.timeouts.iter_mut().find(|(peer, _)| *peer == id) {
            Some((_, times)) => *times = times.saturating_add(1),
            None => self.timeouts.push((id, 1)),
        }
    }
}
