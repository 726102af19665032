//! Sans-IO: timers of the client: hedges the requests of late peers, expires those of silent ones,
//! runs session timers.

use std::time::Instant;

use super::{Action, BitswapClient, SessionId, peer::Lateness};
use crate::{
    base::{Cid, PeerId},
    routing::Observation,
};

/// Blocks requested from a second peer when the first is late, but not stalled.
const FIRST_HEDGE: usize = 4;

impl BitswapClient {
    /// When [`BitswapClient::tick`] must be called next; `None` without a timer.
    pub fn next_deadline(&mut self) -> Option<Instant> {
        let limits = self.limits;
        let peers = self
            .peers
            .values_mut()
            .filter(|p| !p.requests.is_empty())
            .filter_map(|p| {
                let pending = p.pending_since()?;
                let step = match p.lateness {
                    Lateness::InTime => Some(Lateness::Late),
                    Lateness::Late => Some(Lateness::Stalled),
                    Lateness::Stalled => Some(Lateness::TimedOut),
                    Lateness::TimedOut => None,
                };
                let step = step.map(|step| {
                    p.silent_since(step, pending, &limits) + p.late_after(step, &limits)
                });
                let age = p.too_old_at(&limits);
                let queue = p.hedge_queue_at();
                step.into_iter().chain(age).chain(queue).min()
            });
        let peers = peers.min();
        let sessions = self
            .sessions
            .values()
            .filter_map(|s| s.next_deadline())
            .min();
        peers.into_iter().chain(sessions).min()
    }

    /// Runs the timers that have expired at `now`.
    pub fn tick(&mut self, now: Instant) {
        let busy: Vec<PeerId> = self
            .peers
            .iter()
            .filter(|(_, p)| !p.requests.is_empty())
            .map(|(id, _)| *id)
            .collect();
        for id in busy {
            self.tick_peer(id, now);
        }
        let due: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(_, s)| s.next_deadline().is_some_and(|at| at <= now))
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.tick_session(id, now);
        }
        self.schedule_blocked(now);
    }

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
                Lateness::TimedOut => return self.give_up(id, now),
                Lateness::Stalled => self.hedge(&id, usize::MAX, now),
                _ => self.hedge(&id, FIRST_HEDGE, now),
            }
        }
        if unproven {
            self.hedge_unproven(&id, now);
        }
        self.give_up_old(id, now);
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
    fn give_up(&mut self, id: PeerId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        let pending = peer.oldest_requests(usize::MAX);
        if let (Some(bytes), [cid]) = (peer.oversized_message, &pending[..]) {
            return self.mark_oversized(id, cid, bytes, now);
        }
        let promised = peer.requests.values().any(|a| a.promised);
        // Entries that were not written again must be now, because the response may be lost, unless
        // it is being received.
        let lost = peer.arrivals.is_empty();
        let requests: Vec<(Cid, bool)> = pending
            .iter()
            .map(|cid| {
                (
                    *cid,
                    peer.remove_request(cid)
                        .is_some_and(|a| a.already_listed && lost),
                )
            })
            .collect();
        let already_listed = requests
            .into_iter()
            .filter_map(|(cid, already_listed)| already_listed.then_some(cid))
            .collect::<Vec<_>>();
        (peer.timeouts, peer.lateness) = (peer.timeouts.saturating_add(1), Lateness::InTime);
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
            self.skipped(&id, cid);
        }
        // It stays a partner with few requests and the lowest preference, because it may be the
        // only one.
        self.requeue(&id, &pending, now);
    }

    /// Expires single requests that the peer skipped while it answered others.
    fn give_up_old(&mut self, id: PeerId, now: Instant) {
        let limits = self.limits;
        let mut old: Vec<Cid> = Vec::new();
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        let mut promised = false;
        while peer.too_old_at(&limits).is_some_and(|at| at <= now)
            && let Some((cid, ask)) = peer.oldest()
        {
            peer.remove_request(&cid);
            promised |= ask.promised;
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
            self.skipped(&id, cid);
        }
        self.requeue(&id, &old, now);
    }

    /// Records that a peer skipped this block: it gets the entry again if there is no other peer.
    fn skipped(&mut self, id: &PeerId, cid: &Cid) {
        if let Some(want) = self.wants.get_mut(cid)
            && !want.skipped.contains(id)
        {
            want.skipped.push(*id);
        }
    }
}
