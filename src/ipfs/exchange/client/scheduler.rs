//! Sans-IO: chooses the peers for requests: a want-block to the best peer, want-haves to several,
//! and a second want-block when the first is late. Start at [`BitswapClient::schedule`].

use std::{collections::BTreeMap, time::Instant};

use ipfs_kit_base::{Cid, PeerId, backoff::Backoff};

use super::{
    Action, BitswapClient, SessionId, Want, peer::Lateness, peer::PeerState, session::SessionState,
};
use crate::{exchange::message::WantKind, routing::http::is_endpoint};

/// How many wants without a peer one run looks past, so that they do not block those behind them.
const MAX_DEFERRED: usize = 64;
/// Peers with a lower score get requests only when there is no better one.
const POOR_SCORE: f64 = 0.42;
/// Multiplies the delivery estimate of a partner that has not sent HAVE for the block.
const UNCONFIRMED_PENALTY: f64 = 1.25;

/// The result of choosing a peer.
pub(super) enum Pick {
    Peer(PeerId, PeerClass),
    /// The windows of all suitable peers are full; the best has this class.
    Full(PeerClass),
    NoPeer,
}

/// How much of a peer's window a request may use.
#[derive(Clone, Copy)]
pub(super) enum Window {
    Whole,
    /// What a session needs while it shares the work with other readers.
    Shared,
}

/// The preference class of a peer, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerClass {
    Good,
    /// The peer's score is below [`POOR_SCORE`], or it is a reader that is slow or may lack the
    /// block.
    Poor,
    /// The peer does not respond. It still gets requests, but the search for other peers continues.
    Silent,
}

impl PeerClass {
    fn of(peer: &PeerState) -> PeerClass {
        if peer.lateness >= Lateness::Stalled || peer.timeouts > 0 {
            PeerClass::Silent
        } else if peer.score < POOR_SCORE {
            PeerClass::Poor
        } else {
            PeerClass::Good
        }
    }
}

/// Orders the candidates for a request, field by field. Lower is better.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
struct Rank {
    class: PeerClass,
    /// A silent peer's timeouts for this block, so that silent peers take turns. 0 for other peers.
    timeouts: u8,
    /// Estimated seconds until the block arrives.
    eta: f64,
}

impl BitswapClient {
    /// Requests the session's queued blocks as far as its peers' windows allow, and looks for peers
    /// for the rest.
    pub(super) fn schedule(&mut self, id: SessionId, now: Instant) {
        self.park(id, now);

        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let mut queue = std::mem::take(&mut session.queue);
        let bytes = session.known_block_bytes();

        let mut deferred = Vec::new();
        let mut stuck = Vec::new();
        let mut full = false;
        while deferred.len() < MAX_DEFERRED
            && let Some(cid) = queue.pop_front()
        {
            let Some(session) = self.sessions.get(&id) else {
                break;
            };
            let Some(want) = self.wants.get(&cid) else {
                continue;
            };
            if !session.wants.contains(&cid) || !want.requests.is_empty() {
                continue;
            }

            let pick = match self.pick(want, session, Window::Whole, |_, _, _| true) {
                Pick::Peer(peer, class) if self.search_readers(id, peer, now) => Pick::Full(class),
                pick => pick,
            };
            match pick {
                Pick::Peer(peer, class) => {
                    self.request_block(peer, cid, bytes, now);
                    if class == PeerClass::Silent {
                        stuck.push(cid);
                    }
                }
                Pick::Full(class) => {
                    full = true;
                    if class == PeerClass::Silent {
                        stuck.push(cid);
                    }
                    deferred.push(cid);
                    // The wants behind it have the same candidates, unless a peer refused this one.
                    if self
                        .wants
                        .get(&cid)
                        .is_some_and(|w| w.refused.is_empty() && w.skipped.is_empty())
                    {
                        break;
                    }
                }
                Pick::NoPeer => {
                    deferred.push(cid);
                    stuck.push(cid);
                }
            }
        }

        for cid in deferred.into_iter().rev() {
            queue.push_front(cid);
        }

        if let Some(session) = self.sessions.get(&id) {
            let still_stuck = session
                .stuck
                .iter()
                .filter(|cid| !stuck.contains(cid) && self.is_in_doubt(session, cid));
            stuck.splice(..0, still_stuck.copied().collect::<Vec<_>>());
        }

        if let Some(session) = self.sessions.get_mut(&id) {
            session.stuck = stuck
                .iter()
                .take(self.limits.probe_blocks)
                .copied()
                .collect();
            session.queue = queue;
            if full && !std::mem::replace(&mut session.blocked, true) {
                self.blocked.push_back(id);
            }
        }

        self.search_peers(id, &stuck, now);
    }

    /// Whether all pending requests for a block are unlikely to succeed: each peer is silent, or
    /// has not sent HAVE since the block was refused. The search for such a block continues,
    /// instead of restarting with each request.
    fn is_in_doubt(&self, session: &SessionState, cid: &Cid) -> bool {
        let Some(want) = self.wants.get(cid).filter(|_| session.wants.contains(cid)) else {
            return false;
        };

        let doubtful = |id: &PeerId| {
            let silent = self
                .peers
                .get(id)
                .is_some_and(|peer| PeerClass::of(peer) == PeerClass::Silent);
            silent || want.refused_before && !want.have.contains(id)
        };
        !want.requests.is_empty() && want.requests.iter().all(doubtful)
    }

    /// Schedules the sessions that were blocked by full windows, which may have capacity again.
    /// They take turns: those that are served now come last the next time.
    pub(super) fn schedule_blocked(&mut self, now: Instant) {
        let mut served = 0;
        for _ in 0..self.blocked.len() {
            let Some(id) = self.blocked.pop_front() else {
                return;
            };
            let Some(session) = self.sessions.get_mut(&id) else {
                continue;
            };

            let queued = session.queue.len();
            session.blocked = false;
            self.schedule(id, now);

            match self.sessions.get(&id).filter(|session| session.blocked) {
                Some(session) if session.queue.len() < queued => served += 1,
                Some(_) => {
                    // This session got nothing, so it moves ahead of the served ones.
                    let last = self.blocked.len() - 1;
                    self.blocked.pop_back();
                    self.blocked.insert(last - served, id);
                }
                None => {}
            }
        }
    }

    /// Records that `parent` links to blocks of about `bytes` each. If they were assumed to be as
    /// small as their parent, all would be requested at once, and on a slow link later requests
    /// would wait behind them for minutes.
    pub(crate) fn expect_children(&mut self, parent: &Cid, bytes: u32) {
        let Some(want) = self.wants.get(parent) else {
            return;
        };

        for id in &want.sessions {
            if let Some(session) = self.sessions.get_mut(id) {
                session.next_bytes = bytes;
            }
        }
    }

    /// Chooses the best peer for a want among those that `is_eligible` accepts. `session` is one of
    /// the want's sessions.
    pub(super) fn pick(
        &self,
        want: &Want,
        session: &SessionState,
        window: Window,
        is_eligible: impl Fn(&PeerId, &PeerState, PeerClass) -> bool,
    ) -> Pick {
        let partners = want
            .sessions
            .iter()
            .filter_map(|id| self.sessions.get(id))
            .flat_map(|session| &session.partners)
            .map(|partner| partner.peer);
        let candidates = want.have.iter().copied().chain(partners);

        let mut best: Option<(Rank, PeerId)> = None;
        let mut best_full: Option<PeerClass> = None;
        let contended = self.blocked.len() > usize::from(session.blocked);
        for id in candidates {
            let Some(peer) = self.peers.get(&id) else {
                continue;
            };
            if !peer.reachable()
                || !self.may_ask(&id, want)
                || want.refused.contains(&id)
                || want.requests.contains(&id)
                || want.oversized_at.contains(&id)
            {
                continue;
            }

            let class = if want.skipped.contains(&id) {
                PeerClass::Silent
            } else if session.sharing.is_last_resort(&id, want) {
                PeerClass::of(peer).max(PeerClass::Poor)
            } else {
                PeerClass::of(peer)
            };
            if !is_eligible(&id, peer, class) {
                continue;
            }

            let bytes = peer.request_bytes(session.known_block_bytes());
            let fits = peer.has_capacity(bytes, contended, &self.limits);
            let has_room = match window {
                Window::Whole => fits,
                Window::Shared => session.sharing.has_room(&id, peer, bytes, fits),
            };
            if !has_room {
                best_full = Some(best_full.map_or(class, |best| best.min(class)));
                continue;
            }

            let penalty = if want.have.contains(&id) {
                1.0
            } else {
                UNCONFIRMED_PENALTY
            };
            let times = want
                .timeouts
                .iter()
                .find(|(peer, _)| *peer == id)
                .map_or(0, |(_, times)| *times);
            let rank = Rank {
                class,
                timeouts: if class == PeerClass::Silent { times } else { 0 },
                eta: peer.eta(session.block_bytes()) * penalty,
            };
            if best.is_none_or(|(best_rank, _)| rank < best_rank) {
                best = Some((rank, id));
            }
        }

        match (best, best_full) {
            // Waiting for a better peer with a full window beats a request to a worse one.
            (Some((rank, _)), Some(full)) if full < rank.class => Pick::Full(full),
            (Some((rank, peer)), _) => Pick::Peer(peer, rank.class),
            (None, Some(full)) => Pick::Full(full),
            (None, None) => Pick::NoPeer,
        }
    }

    pub(super) fn request_block(
        &mut self,
        peer_id: PeerId,
        cid: Cid,
        bytes: Option<usize>,
        now: Instant,
    ) {
        let Some(want) = self.wants.get_mut(&cid) else {
            return;
        };
        let promised = want.have.contains(&peer_id);
        let skipped = want.skipped.contains(&peer_id);
        want.requests.push(peer_id);

        let Some(peer) = self.peers.get_mut(&peer_id) else {
            return;
        };
        // Repeating a wantlist entry would make the peer resend a block that is already on its way.
        let already_listed =
            (peer.timeouts == 0 || !peer.arrivals.is_empty()) && !skipped && peer.lists_block(&cid);
        peer.add_request(
            cid,
            peer.request_bytes(bytes),
            promised,
            already_listed,
            now,
        );
        if already_listed {
            return;
        }

        want.skipped.retain(|p| *p != peer_id);
        self.queue_entry(peer_id, cid, WantKind::Block);
    }

    /// Requests the `n` oldest pending blocks of `late` from a second peer.
    pub(super) fn hedge(&mut self, late: &PeerId, n: usize, now: Instant) {
        let Some(peer) = self.peers.get(late) else {
            return;
        };

        let pending = peer.oldest_requests(n);
        for cid in &pending {
            self.hedge_block(*cid, f64::INFINITY, now);
        }
        self.probe_for_hedges(&pending);
    }

    /// Hedges the requests of an unproven peer with peers that have delivered before. Among many
    /// bad providers, an ordinary hedge would usually go to another bad one.
    pub(super) fn hedge_unproven(&mut self, silent: &PeerId, now: Instant) {
        let Some(peer) = self.peers.get(silent) else {
            return;
        };

        // The oldest request is not hedged until it is late, which tells a distant peer from a
        // stalling one.
        let kept = usize::from(peer.lateness == Lateness::InTime);
        for cid in peer.oldest_requests(usize::MAX).into_iter().skip(kept) {
            let unproven = |id: &PeerId| self.peers.get(id).is_some_and(PeerState::is_unproven);
            let Some(want) = self
                .wants
                .get(&cid)
                .filter(|want| want.requests.iter().all(unproven) && !want.shared.is_relayed())
            else {
                continue;
            };
            let session = want.sessions.first().and_then(|id| self.sessions.get(id));
            let Some(session) = session.filter(|session| session.may_hedge()) else {
                continue;
            };

            let bytes = session.known_block_bytes();
            let is_eligible = |_: &PeerId, peer: &PeerState, class: PeerClass| {
                class != PeerClass::Silent && !peer.is_unproven()
            };
            if let Pick::Peer(proven, _) = self.pick(want, session, Window::Whole, is_eligible) {
                self.hedges += 1;
                self.request_block(proven, cid, bytes, now);
            }
        }
    }

    /// Requests the blocks at the end of a peer's long queue from faster peers, and looks for more
    /// peers if none is known.
    pub(super) fn hedge_long_queue(&mut self, slow: &PeerId, now: Instant) {
        let Some(peer) = self.peers.get_mut(slow) else {
            return;
        };

        let mut stuck: BTreeMap<SessionId, Vec<Cid>> = BTreeMap::new();
        let waiting = peer.long_queue(now);
        // Only the later half, so that the two peers do not send the same blocks.
        let half = waiting.len().div_ceil(2);
        for (cid, seconds) in waiting.into_iter().take(half) {
            self.hedge_block(cid, seconds / 2.0, now);
            if let Some(want) = self.wants.get(&cid).filter(|want| want.requests.len() == 1)
                && let Some(session) = want.sessions.first()
            {
                stuck.entry(*session).or_default().push(cid);
            }
        }

        for (session, cids) in stuck {
            self.search_peers(session, &cids, now);
        }
    }

    /// Sends a second request for a block, if the other peer is expected to deliver it within
    /// `seconds`.
    fn hedge_block(&mut self, cid: Cid, seconds: f64, now: Instant) {
        let Some(want) = self.wants.get(&cid).filter(|want| want.requests.len() == 1) else {
            return;
        };
        let Some(session) = want.sessions.first().and_then(|s| self.sessions.get(s)) else {
            return;
        };
        if !session.may_hedge() || want.shared.is_relayed() {
            return;
        }

        let bytes = session.known_block_bytes();
        let is_eligible = |_: &PeerId, _: &PeerState, class| class != PeerClass::Silent;
        if let Pick::Peer(second, _) = self.pick(want, session, Window::Whole, is_eligible)
            && self
                .peers
                .get(&second)
                .is_some_and(|peer| peer.eta(session.block_bytes()) < seconds)
        {
            self.hedges += 1;
            self.request_block(second, cid, bytes, now);
        }
    }

    /// Looks for peers that have the `stuck` blocks: sends want-haves, and sets the timers for more
    /// want-haves and for a provider search.
    pub(super) fn search_peers(&mut self, id: SessionId, stuck: &[Cid], now: Instant) {
        let limits = self.limits;
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };

        if stuck.is_empty() {
            // All blocks have a peer: the next search starts with the best peers again.
            session.clear_timers();
            session.breadth = limits.probe_first;
            session.rounds = 0;
            return;
        }

        let reachable = self.peers.values().filter(|p| p.reachable()).count();
        if session.next_probe.is_none() && session.breadth < reachable {
            session.next_probe = Some(now + limits.probe_wait);
        }
        if session.next_search.is_none() && !session.searching {
            let backoff = Backoff {
                base: limits.search_base,
                max: limits.search_ceiling,
            };
            session.next_search = Some(now + backoff.wait(session.searches.max(1), 0.0));
        }
        if session.next_round.is_none() {
            let backoff = Backoff {
                base: limits.round_base,
                max: limits.round_ceiling,
            };
            session.next_round = Some(now + backoff.wait(session.rounds + 1, 0.0));
        }

        self.probe_peers(id, stuck);
    }

    /// Sends want-haves for the first `stuck` blocks to the session's HTTP sources and to the
    /// connected peers with the best scores.
    fn probe_peers(&mut self, id: SessionId, stuck: &[Cid]) {
        let Some(session) = self.sessions.get(&id) else {
            return;
        };
        let breadth = session.breadth;
        let is_confined = session.is_confined(self.admitted.privacy);

        let mut by_score: Vec<(PeerId, f64)> = self
            .peers
            .iter()
            .filter(|(id, p)| {
                p.reachable() && !is_endpoint(id) && (!is_confined || self.is_member(id))
            })
            .map(|(id, p)| (*id, p.score))
            .collect();
        by_score.sort_by(|a, b| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0)));

        for cid in stuck.iter().take(self.limits.probe_blocks) {
            self.probe_sources(id, *cid);
            for (peer, _) in by_score.iter().take(breadth) {
                let needs_probe = self.wants.get(cid).is_some_and(|want| {
                    !want.sent_to.contains(peer)
                        && !want.refused.contains(peer)
                        && !want.oversized_at.contains(peer)
                });
                if needs_probe {
                    self.queue_entry(*peer, *cid, WantKind::Have);
                }
            }
        }
    }

    /// Runs the session's expired timers: more want-haves, another search, another round after
    /// refusals.
    pub(super) fn tick_session(&mut self, id: SessionId, now: Instant) {
        let limits = self.limits;
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        if session.wants.is_empty() {
            session.clear_timers();
            return;
        }

        let due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        let mut reschedule = false;
        if due(session.next_probe) {
            session.next_probe = None;
            session.breadth += limits.probe_step;
            reschedule = true;
        }

        if due(session.next_round) {
            session.next_round = None;
            session.rounds += 1;
            let queued: Vec<Cid> = session.queue.iter().copied().collect();
            for cid in queued {
                self.forget_answers(&cid);
            }
            reschedule = true;
        }

        if let Some(session) = self.sessions.get_mut(&id)
            && due(session.next_search)
        {
            session.next_search = None;
            session.searching = true;
            session.searches += 1;

            // Alternate between the root and a missing block, whose providers may differ.
            let missing = session
                .queue
                .front()
                .or(session.stuck.first())
                .copied()
                .unwrap_or(session.root);
            let cid = if session.searches.is_multiple_of(2) {
                missing
            } else {
                session.root
            };
            self.actions.push_back(Action::Search { session: id, cid });
        }

        if reschedule {
            self.schedule(id, now);
        }
        self.share(id, now);
    }

    /// Cancels a want at peers that refused it or sent no presence, so that they can get it again:
    /// their response may have been lost or have changed.
    fn forget_answers(&mut self, cid: &Cid) {
        let Some(want) = self.wants.get_mut(cid) else {
            return;
        };
        let refused = std::mem::take(&mut want.refused);
        want.refused_before |= !refused.is_empty();

        let peers = &mut self.peers;
        let actions = &mut self.actions;
        want.sent_to.retain(|id| {
            let Some(peer) = peers.get_mut(id) else {
                return false;
            };
            let is_pending =
                want.requests.contains(id) || peer.lists_block(cid) && !refused.contains(id);
            if is_pending || want.have.contains(id) {
                return true;
            }

            if peer.cancel(cid) {
                actions.push_back(Action::Wake(*id));
            }
            false
        });
    }
}
