//! Sans-IO: the pending wants of sessions and their progress: for timeouts, and to show users why a
//! request is slow.

use std::time::{Duration, Instant};

use ipfs_kit_base::{Cid, OrderBy, PeerId};

use super::{BitswapClient, Report, SessionId};

/// The wants of one waiting session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionWait {
    /// The root of the session's DAG.
    pub root: Cid,
    /// The block that has been wanted the longest.
    pub cid: Cid,
    /// How long `cid` has been wanted.
    pub waited: Duration,
    /// Number of wanted blocks.
    pub blocks: usize,
    /// Received bytes of unfinished messages from the peers with a request for the block.
    pub coming: u64,
    /// How many peers the session has asked, and how many providers it has found.
    pub report: Report,
}

impl BitswapClient {
    /// Sets the request that a session belongs to.
    pub(crate) fn set_request(&mut self, id: SessionId, request: std::sync::Arc<str>) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.request = Some(request);
        }
    }

    /// The number of open sessions.
    pub(crate) fn open_sessions(&self) -> usize {
        self.sessions.len()
    }

    /// Whether a peer may still deliver a block of the session: one that has a request for it or
    /// gets it when its window has capacity, or one that has delivered before and has not refused
    /// it. Unknown peers do not count, since many never answer a want-have.
    pub(crate) fn may_deliver(&self, id: SessionId) -> bool {
        let is_proven = |id: &PeerId| self.peers.get(id).is_some_and(|peer| !peer.is_unproven());
        let Some(session) = self.sessions.get(&id) else {
            return false;
        };

        session.blocked
            || session
                .wants
                .iter()
                .filter_map(|cid| self.wants.get(cid))
                .any(|want| {
                    !want.requests.is_empty()
                        || want
                            .sent_to
                            .iter()
                            .any(|id| !want.refused.contains(id) && is_proven(id))
                })
    }

    /// When the session last made progress towards its first block; `None` once it has a block.
    pub(crate) fn first_block_progress(&self, id: SessionId) -> Option<Instant> {
        let session = self
            .sessions
            .get(&id)
            .filter(|session| session.last_block.is_none())?;
        session
            .wants
            .iter()
            .filter_map(|cid| self.last_progress(id, cid))
            .max()
    }

    /// When the fetch of a block last made progress: the session received another block, or a peer
    /// at which the block is queued answered a request. Peers that have refused or skipped requests
    /// do not count, since they may never send the block.
    pub(crate) fn last_progress(&self, id: SessionId, cid: &Cid) -> Option<Instant> {
        let session = self.sessions.get(&id)?;
        let want = self.wants.get(cid)?;

        let full_partners = session
            .partners
            .iter()
            .map(|partner| &partner.peer)
            .filter(|_| session.blocked);
        let willing = |id: &&PeerId| {
            !session.refused.contains(id) && want.timeouts.iter().all(|(peer, _)| peer != *id)
        };
        // The response to a want-have comes after those to older requests.
        let is_behind = |id: &&PeerId| {
            self.peers.get(id).is_some_and(|peer| {
                peer.requests
                    .values()
                    .any(|request| request.at < want.since)
            })
        };

        let peers = want
            .requests
            .iter()
            .chain(full_partners)
            .chain(want.sent_to.iter().filter(is_behind))
            .filter(willing);
        peers
            .filter_map(|id| self.peers.get(id)?.last_progress)
            .chain(session.last_block)
            .chain(session.sharing.last_progress(want))
            .max()
    }

    /// The sessions that wait for blocks, the longest waiting first, at most `limit`: those of one
    /// request, or all.
    pub(crate) fn waits(
        &self,
        request: Option<&str>,
        limit: usize,
        now: Instant,
    ) -> Vec<SessionWait> {
        let sessions = self
            .sessions
            .values()
            .filter(|s| request.is_none() || s.request.as_deref() == request);

        let mut waits: Vec<SessionWait> = sessions
            .filter_map(|session| {
                let wants = session
                    .wants
                    .iter()
                    .filter_map(|cid| Some((cid, self.wants.get(cid)?)));
                let (cid, want) = wants.min_by_key(|(_, want)| want.since)?;
                let coming = want.requests.iter().filter_map(|id| self.peers.get(id));
                Some(SessionWait {
                    root: session.root,
                    cid: *cid,
                    waited: now.saturating_duration_since(want.since),
                    blocks: session.wants.len(),
                    coming: coming.map(|peer| peer.arrivals.received() as u64).sum(),
                    report: session.report(),
                })
            })
            .collect();

        waits.order_by_key(|wait| std::cmp::Reverse(wait.waited));
        waits.truncate(limit);
        waits
    }
}
