//! Sans-IO: chooses the peers for requests: a want-block to the best peer, want-haves to several,
//! and a second want-block when the first is late. Start at [`BitswapClient::schedule`].

use std::{collections::BTreeMap, time::Instant};

use super::{
    Action, BitswapClient, SessionId, Want, peer::Lateness, peer::PeerState, session::SessionState,
};
use crate::{
    base::{Cid, PeerId},
    exchange::message::WantKind,
    routing::http::is_endpoint,
};

/// Most queued wants checked per run, so that wants without a peer do not block those behind them.
const SCAN: usize = 64;
/// Peers with a lower score get requests only when there is no better one.
const POOR: f64 = 0.42;

/// The result of choosing a peer.
enum Pick {
    Peer(PeerId, u8),
    /// The windows of all suitable peers are full; the best has this class.
    Full(u8),
    NoPeer,
}

/// The class of peers that do not respond: they get requests, while others are searched.
const SILENT: u8 = 2;

/// The preference class of a peer; lower is better.
fn class(peer: &PeerState) -> u8 {
    match peer {
        p if p.lateness >= Lateness::Stalled || p.timeouts > 0 => SILENT,
        p if p.score < POOR => 1,
        _ => 0,
    }
}

impl BitswapClient {
    /// Requests the session's queued blocks as far as its peers' windows allow, and searches peers
    /// for the rest.
    pub(super) fn schedule(&mut self, id: SessionId, now: Instant) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let mut queue = std::mem::take(&mut session.queue);
        let bytes = session.known_block_bytes();
        let mut kept = Vec::new();
        let mut stuck = Vec::new();
        let mut full = false;
        while kept.len() < SCAN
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
            match self.pick(want, session, |_, _| true) {
                Pick::Peer(peer, class) => {
                    self.request_block(peer, cid, bytes, now);
                    if class >= SILENT {
                        stuck.push(cid);
                    }
                }
                Pick::Full(class) => {
                    full = true;
                    if class >= SILENT {
                        stuck.push(cid);
                    }
                    kept.push(cid);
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
                    kept.push(cid);
                    stuck.push(cid);
                }
            }
        }
        for cid in kept.into_iter().rev() {
            queue.push_front(cid);
        }
        if let Some(session) = self.sessions.get(&id) {
            let still = session
                .stuck
                .iter()
                .filter(|cid| !stuck.contains(cid) && self.is_in_doubt(session, cid));
            stuck.splice(..0, still.copied().collect::<Vec<_>>());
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

    /// Whether a block was only requested again, from peers that are silent or after all had
    /// refused it. The search for it continues then, instead of beginning anew with each such
    /// request.
    fn is_in_doubt(&self, session: &SessionState, cid: &Cid) -> bool {
        let Some(want) = self.wants.get(cid).filter(|_| session.wants.contains(cid)) else {
            return false;
        };
        let doubtful = |id: &PeerId| {
            let silent = self.peers.get(id).is_some_and(|peer| class(peer) >= SILENT);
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
                    // It goes before the served ones, which are at the end.
                    let last = self.blocked.len() - 1;
                    self.blocked.pop_back();
                    self.blocked.insert(last - served, id);
                }
                None => {}
            }
        }
    }

    /// A wanted block links to blocks of this size. Taken to be as small as their parent, they
    /// would all be requested at once, and on a slow link later requests would wait behind them for
    /// minutes.
    pub(crate) fn expect_children(&mut self, parent: &Cid, bytes: u32) {
        for id in self
            .wants
            .get(parent)
            .iter()
            .flat_map(|want| &want.sessions)
        {
            if let Some(session) = self.sessions.get_mut(id) {
                session.next_bytes = bytes;
            }
        }
    }

    /// The best peer for a want, among those that suit with their class.
    fn pick(&self, want: &Want, session: &SessionState, suits: fn(&PeerState, u8) -> bool) -> Pick {
        let shared = want
            .sessions
            .iter()
            .filter_map(|s| self.sessions.get(s))
            .flat_map(|s| &s.partners);
        let partners = if want.sessions.len() > 1 {
            None
        } else {
            Some(&session.partners)
        };
        let candidates = want
            .have
            .iter()
            .copied()
            .chain(partners.into_iter().flatten().map(|p| p.peer))
            .chain(
                partners
                    .is_none()
                    .then_some(shared)
                    .into_iter()
                    .flatten()
                    .map(|p| p.peer),
            );
        let mut best: Option<(u8, u8, f64, PeerId)> = None;
        let mut best_full = u8::MAX;
        let contended = self.blocked.len() > usize::from(session.blocked);
        for id in candidates {
            let Some(peer) = self.peers.get(&id) else {
                continue;
            };
            if !peer.reachable()
                || !self.may_ask(&id, want)
                || [
                    &want.refused[..],
                    &want.requests[..],
                    &want.oversized_at[..],
                ]
                .iter()
                .any(|l| l.contains(&id))
            {
                continue;
            }
            let class = if want.skipped.contains(&id) {
                SILENT
            } else {
                class(peer)
            };
            if !suits(peer, class) {
                continue;
            }
            let bytes = peer.request_bytes(session.known_block_bytes());
            if !peer.has_capacity(bytes, contended, &self.limits) {
                best_full = best_full.min(class);
                continue;
            }
            // A peer that sent HAVE is more certain than one that delivered other blocks of the
            // session.
            let doubt = if want.have.contains(&id) { 1.0 } else { 1.25 };
            let eta = peer.eta(session.block_bytes()) * doubt;
            // Among unresponsive peers the one with the fewest timeouts, so that it is not always
            // the same one.
            let times = want
                .timeouts
                .iter()
                .find(|(peer, _)| *peer == id)
                .map_or(0, |(_, times)| *times);
            let timeouts = if class >= SILENT { times } else { 0 };
            if best.is_none_or(|(c, v, e, _)| (class, timeouts, eta) < (c, v, e)) {
                best = Some((class, timeouts, eta, id));
            }
        }
        match best {
            // Waiting for a better peer with a full window beats a request to a worse one.
            Some((class, ..)) if best_full < class => Pick::Full(best_full),
            Some((class, _, _, peer)) => Pick::Peer(peer, class),
            None if best_full < u8::MAX => Pick::Full(best_full),
            None => Pick::NoPeer,
        }
    }

    fn request_block(&mut self, peer_id: PeerId, cid: Cid, bytes: Option<usize>, now: Instant) {
        let Some(want) = self.wants.get_mut(&cid) else {
            return;
        };
        let promised = want.have.contains(&peer_id);
        let skipped = want.skipped.contains(&peer_id);
        want.requests.push(peer_id);
        let Some(peer) = self.peers.get_mut(&peer_id) else {
            return;
        };
        // Repeating an entry of its wantlist would make it send a block again that is already on
        // its way.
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
            self.ask_second(*cid, f64::INFINITY, now);
        }
        self.probe_for_hedges(&pending);
    }

    /// Requests the blocks that an unproven peer owes from peers that have delivered. Among many
    /// bad providers an ordinary hedge most often goes to another bad one.
    pub(super) fn hedge_unproven(&mut self, silent: &PeerId, now: Instant) {
        let Some(peer) = self.peers.get(silent) else {
            return;
        };
        // Its oldest request stays until it is late, which tells a distant peer from a stalling
        // one.
        let kept = usize::from(peer.lateness == Lateness::InTime);
        for cid in peer.oldest_requests(usize::MAX).into_iter().skip(kept) {
            let unproven = |id: &PeerId| self.peers.get(id).is_some_and(PeerState::is_unproven);
            let Some(want) = self
                .wants
                .get(&cid)
                .filter(|want| want.requests.iter().all(unproven))
            else {
                continue;
            };
            let session = want.sessions.first().and_then(|id| self.sessions.get(id));
            let Some(session) = session.filter(|session| session.may_hedge()) else {
                continue;
            };
            let bytes = session.known_block_bytes();
            let suits = |peer: &PeerState, class| class < SILENT && !peer.is_unproven();
            if let Pick::Peer(proven, _) = self.pick(want, session, suits) {
                self.hedges += 1;
                self.request_block(proven, cid, bytes, now);
            }
        }
    }

    /// Requests the blocks behind a peer's long queue from faster peers, and searches more if none
    /// is known.
    pub(super) fn hedge_long_queue(&mut self, slow: &PeerId, now: Instant) {
        let Some(peer) = self.peers.get_mut(slow) else {
            return;
        };
        let mut stuck: BTreeMap<SessionId, Vec<Cid>> = BTreeMap::new();
        let waiting = peer.long_queue(now);
        // Only the later half, so that the two peers do not send the same blocks.
        let half = waiting.len().div_ceil(2);
        for (cid, seconds) in waiting.into_iter().take(half) {
            self.ask_second(cid, seconds / 2.0, now);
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
    fn ask_second(&mut self, cid: Cid, seconds: f64, now: Instant) {
        let Some(want) = self.wants.get(&cid).filter(|want| want.requests.len() == 1) else {
            return;
        };
        let Some(session) = want.sessions.first().and_then(|s| self.sessions.get(s)) else {
            return;
        };
        if !session.may_hedge() {
            return;
        }
        let bytes = session.known_block_bytes();
        if let Pick::Peer(second, _) = self.pick(want, session, |_, class| class < SILENT)
            && self
                .peers
                .get(&second)
                .is_some_and(|peer| peer.eta(session.block_bytes()) < seconds)
        {
            self.hedges += 1;
            self.request_block(second, cid, bytes, now);
        }
    }

    /// Searches peers for the blocks `stuck`: by want-haves to more connected peers, then through
    /// routing.
    pub(super) fn search_peers(&mut self, id: SessionId, stuck: &[Cid], now: Instant) {
        let limits = self.limits;
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        if stuck.is_empty() {
            // All blocks have a peer: the next search starts with the best peers again.
            (session.next_probe, session.next_search, session.next_round) = (None, None, None);
            session.breadth = limits.probe_first;
            session.rounds = 0;
            return;
        }
        let reachable = self.peers.values().filter(|p| p.reachable()).count();
        if session.next_probe.is_none() && session.breadth < reachable {
            session.next_probe = Some(now + limits.probe_wait);
        }
        if session.next_search.is_none() && !session.searching {
            let wait =
                SessionState::wait(limits.search_base, limits.search_ceiling, session.searches);
            session.next_search = Some(now + wait);
        }
        if session.next_round.is_none() {
            let wait =
                SessionState::wait(limits.round_base, limits.round_ceiling, session.rounds + 1);
            session.next_round = Some(now + wait);
        }
        let breadth = session.breadth;
        let asks_outside = session.asks_outside;
        let mut likely: Vec<(PeerId, f64)> = self
            .peers
            .iter()
            .filter(|(id, p)| {
                p.reachable() && !is_endpoint(id) && (asks_outside || self.admitted.to_content(id))
            })
            .map(|(id, p)| (*id, p.score))
            .collect();
        likely.sort_by(|a, b| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        for cid in stuck.iter().take(limits.probe_blocks) {
            self.probe_sources(id, *cid);
            for (peer, _) in likely.iter().take(breadth) {
                let fresh = |w: &Want| {
                    ![&w.sent_to[..], &w.refused[..], &w.oversized_at[..]]
                        .iter()
                        .any(|l| l.contains(peer))
                };
                let fresh = self.wants.get(cid).is_some_and(fresh);
                if fresh {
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
            (session.next_probe, session.next_search, session.next_round) = (None, None, None);
            return;
        }
        let due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        let mut again = false;
        if due(session.next_probe) {
            session.next_probe = None;
            session.breadth += limits.probe_step;
            again = true;
        }
        if due(session.next_round) {
            session.next_round = None;
            session.rounds += 1;
            let queued: Vec<Cid> = session.queue.iter().copied().collect();
            for cid in queued {
                self.forget_answers(&cid);
            }
            again = true;
        }
        if let Some(session) = self.sessions.get_mut(&id)
            && due(session.next_search)
        {
            session.next_search = None;
            session.searching = true;
            session.searches += 1;
            // The root's providers first, then those of a missing block, which may be others.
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
        if again {
            self.schedule(id, now);
        }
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
            let owes = want.requests.contains(id) || peer.lists_block(cid) && !refused.contains(id);
            if owes || want.have.contains(id) {
                return true;
            }
            if peer.cancel(cid) {
                actions.push_back(Action::Wake(*id));
            }
            false
        });
    }
}
