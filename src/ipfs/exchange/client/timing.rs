//! Sans-IO: timers of the client: hedges the requests of late peers, expires those of silent ones,
//! runs session timers.

use std::time::Instant;

use ipfs_kit_base::{Cid, PeerId};

use super::{Action, BitswapClient, SessionId, peer::Lateness};
use crate::routing::Observation;

/// Blocks requested from a second peer when the first is late, but not stalled.
const FIRST_HEDGE_BLOCKS: usize = 4;

impl BitswapClient {
    /// When [`BitswapClient::tick`] must be called next; `None` without a timer.
    pub(crate) fn next_deadline(&mut self) -> Option<Instant> {
        let limits = self.limits;
        let peers = self
            .peers
            .values_mut()
            .filter(|peer| !peer.requests.is_empty())
            .filter_map(|peer| {
                let pending = peer.pending_since()?;
                let step = match peer.lateness {
                    Lateness::InTime => Some(Lateness::Late),
                    Lateness::Late => Some(Lateness::Stalled),
                    Lateness::Stalled => Some(Lateness::TimedOut),
                    Lateness::TimedOut => None,
                };
                let step = step.map(|step| {
                    peer.silent_since(step, pending, &limits) + peer.late_after(step, &limits)
                });
                let age = peer.too_old_at(&limits);
                let queue = peer.hedge_queue_at();
                step.into_iter().chain(age).chain(queue).min()
            })
            .min();

        let sessions = self
            .sessions
            .values()
            .filter_map(|session| session.next_deadline())
            .min();

        peers.into_iter().chain(sessions).min()
    }

    /// Runs the timers that have expired at `now`.
    pub(crate) fn tick(&mut self, now: Instant) {
        let busy: Vec<PeerId> = self
            .peers
            .iter()
            .filter(|(_, peer)| !peer.requests.is_empty())
            .map(|(id, _)| *id)
            .collect();
        for id in busy {
            self.tick_peer(id, now);
        }

        let due: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(_, session)| session.next_deadline().is_some_and(|at| at <= now))
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.tick_session(id, now);
        }

        self.schedule_blocked(now);
    }

    /// Updates a peer's lateness, and hedges or expires its requests accordingly.
    fn tick_peer(&mut self, id: PeerId, now: Instant) {
        let limits = self.limits;
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        let Some(pending) = peer.pending_since() else {
            return;
        };

        let unproven = peer.is_unproven() && pending + limits.probe_wait <= now;
        let before = peer.lateness;
        let step = [Lateness::TimedOut, Lateness::Stalled, Lateness::Late]
            .into_iter()
            .find(|step| {
                now.saturating_duration_since(peer.silent_since(*step, pending, &limits))
                    >= peer.late_after(*step, &limits)
            })
            .unwrap_or(Lateness::InTime);

        if step > before {
            peer.lateness = step;
            match step {
                Lateness::TimedOut => return self.expire_all(id, now),
                Lateness::Stalled => self.hedge(&id, usize::MAX, now),
                _ => self.hedge(&id, FIRST_HEDGE_BLOCKS, now),
            }
        }

        if unproven {
            self.hedge_unproven(&id, now);
        }
        self.expire_skipped(id, now);

        if self
            .peers
            .get_mut(&id)
            .and_then(|peer| peer.hedge_queue_at())
            .is_some_and(|at| at <= now)
        {
            self.hedge_long_queue(&id, now);
        }
    }

    /// Expires all pending requests of a silent peer: it is charged, and the blocks are requested
    /// from others.
    fn expire_all(&mut self, id: PeerId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        let pending = peer.oldest_requests(usize::MAX);
        if let (Some(bytes), [cid]) = (peer.oversized_message, &pending[..]) {
            return self.mark_oversized(id, cid, bytes, now);
        }
        let promised = peer.requests.values().any(|request| request.promised);

        // A request that reused an earlier wantlist entry must be written next time: unless a
        // message is arriving, the response to that entry may be lost.
        let lost = peer.arrivals.is_empty();
        let mut already_listed = Vec::new();
        for cid in &pending {
            let request = peer.remove_request(cid);
            if lost && request.is_some_and(|request| request.already_listed) {
                already_listed.push(*cid);
            }
        }

        peer.timeouts = peer.timeouts.saturating_add(1);
        peer.lateness = Lateness::InTime;
        if !std::mem::replace(&mut peer.charged, true) && peer.oversized_message.is_none() {
            let observation = if promised {
                Observation::HaveWithoutDelivery
            } else {
                Observation::Timeout
            };
            self.actions.push_back(Action::Note(id, observation));
        }

        for cid in &pending {
            if let Some(want) = self.wants.get_mut(cid) {
                want.note_timeout(id);
            }
        }
        for cid in &already_listed {
            self.mark_skipped(&id, cid);
        }

        // The peer may be the only provider, so it stays a partner, with few requests and the
        // lowest preference.
        self.requeue(&id, &pending, now);
    }

    /// Expires single requests that the peer skipped while it answered others.
    fn expire_skipped(&mut self, id: PeerId, now: Instant) {
        let limits = self.limits;
        let mut old: Vec<Cid> = Vec::new();
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };

        let mut promised = false;
        while peer.too_old_at(&limits).is_some_and(|at| at <= now)
            && let Some((cid, request)) = peer.oldest()
        {
            peer.remove_request(&cid);
            promised |= request.promised;
            old.push(cid);
        }
        if old.is_empty() {
            return;
        }

        if promised
            && self
                .peers
                .get(&id)
                .is_some_and(|peer| peer.oversized_message.is_none())
        {
            self.actions
                .push_back(Action::Note(id, Observation::HaveWithoutDelivery));
        }

        for cid in &old {
            if let Some(want) = self.wants.get_mut(cid) {
                want.note_timeout(id);
            }
            self.mark_skipped(&id, cid);
        }
        self.requeue(&id, &old, now);
    }

    /// Records that a peer skipped this block: it gets the entry again if there is no other peer.
    fn mark_skipped(&mut self, id: &PeerId, cid: &Cid) {
        if let Some(want) = self.wants.get_mut(cid)
            && !want.skipped.contains(id)
        {
            want.skipped.push(*id);
        }
    }
}
