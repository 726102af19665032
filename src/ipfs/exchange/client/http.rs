//! Sans-IO: HTTP sources in the client. They are scheduled like peers, but get want-haves only from
//! the sessions that list them, and a session turns to routers and gateways only when no peer
//! offers a block.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use ipfs_kit_base::{Cid, PeerId, backoff::Backoff};

use super::{
    BitswapClient, SessionId,
    peer::Lateness,
    session::{MAX_REPORTED, SessionState},
};
use crate::exchange::message::WantKind;

/// How long connected peers have to offer a block before the routers are asked.
const ROUTER_DELAY: Duration = Duration::from_millis(250);
/// How long peers, the DHT and the routers have before the gateways are asked.
const GATEWAY_DELAY: Duration = Duration::from_millis(750);
/// The wait between a session's lookups. It grows long because routers are shared services.
const LOOKUP_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(2),
    max: Duration::from_secs(60),
};
/// Maximum number of HTTP providers per session.
const MAX_PROVIDERS: usize = 16;

/// A session's use of HTTP services.
#[derive(Debug, Default)]
pub(super) struct HttpState {
    gateways: Vec<PeerId>,
    providers: Vec<PeerId>,
    /// The providers that routers have returned, for the session's report.
    pub router_providers: HashSet<PeerId>,
    lookups: u32,
    is_looking_up: bool,
    next_lookup: Option<Instant>,
}

impl HttpState {
    fn sources(&self) -> impl Iterator<Item = PeerId> {
        self.gateways.iter().chain(&self.providers).copied()
    }
}

/// Where a session looks for a block that no peer offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// Ask the routers for providers, then call [`BitswapClient::lookup_done`].
    Routers,
    /// Add the gateways with [`BitswapClient::add_source`].
    Gateways,
}

impl BitswapClient {
    /// Returns the fallbacks that are due, each with its session and the block to look for.
    pub(crate) fn due_fallbacks(
        &mut self,
        has_routers: bool,
        has_gateways: bool,
        now: Instant,
    ) -> Vec<(SessionId, Fallback, Cid)> {
        let mut due = Vec::new();
        for (&id, session) in &mut self.sessions {
            if session.is_confined(self.admitted.privacy) {
                continue;
            }
            let stuck = session.stuck.iter().find(|cid| session.wants.contains(cid));
            let Some((&missing, want)) = stuck.and_then(|cid| self.wants.get_key_value(cid)) else {
                continue;
            };

            let http = &mut session.http;
            let waited = now.saturating_duration_since(want.since);
            let all_refused = want.sent_to.iter().all(|peer| want.refused.contains(peer));
            let may_look_up =
                has_routers && !http.is_looking_up && http.next_lookup.is_none_or(|at| at <= now);
            if may_look_up && (all_refused || waited >= ROUTER_DELAY) {
                // Many providers announce roots only.
                let cid = if http.lookups.is_multiple_of(2) {
                    session.root
                } else {
                    missing
                };
                due.push((id, Fallback::Routers, cid));
                http.is_looking_up = true;
                http.lookups += 1;
            }

            let is_exhausted = all_refused && !session.searching && !http.is_looking_up;
            if has_gateways && http.gateways.is_empty() && (is_exhausted || waited >= GATEWAY_DELAY)
            {
                due.push((id, Fallback::Gateways, missing));
            }
        }

        due
    }

    /// Counts a provider that a router has returned for the session.
    pub(crate) fn record_router_provider(&mut self, id: SessionId, peer: PeerId) {
        if let Some(session) = self.sessions.get_mut(&id)
            && session.http.router_providers.len() < MAX_REPORTED
        {
            session.http.router_providers.insert(peer);
        }
    }

    /// Whether the source has answered a block request after `since`.
    pub(crate) fn has_answered_since(&self, source: &PeerId, since: Instant) -> bool {
        self.peers
            .get(source)
            .is_some_and(|peer| peer.last_progress > Some(since))
    }

    /// Reports the end of the session's router lookup, and sets the earliest time of the next.
    pub(crate) fn lookup_done(&mut self, id: SessionId, now: Instant) {
        if let Some(SessionState { http, .. }) = self.sessions.get_mut(&id) {
            http.is_looking_up = false;
            http.next_lookup = Some(now + LOOKUP_BACKOFF.wait(http.lookups.max(1), 0.0));
        }
    }

    /// Lets a session ask an HTTP source; false if the session has ended or has enough providers.
    pub(crate) fn add_source(&mut self, id: SessionId, source: PeerId, is_gateway: bool) -> bool {
        if self.is_confined(id) {
            return false;
        }
        let Some(SessionState { http, stuck, .. }) = self.sessions.get_mut(&id) else {
            return false;
        };

        if !is_gateway && http.providers.len() >= MAX_PROVIDERS {
            // Records outlive their providers, so drop those that have failed or lack the block.
            let refused = stuck
                .first()
                .and_then(|cid| self.wants.get(cid))
                .map_or(&[][..], |want| &want.refused);
            http.providers.retain(|id| {
                !refused.contains(id) && self.peers.get(id).is_some_and(|peer| peer.reachable())
            });
        }

        let (list, limit) = if is_gateway {
            (&mut http.gateways, usize::MAX)
        } else {
            (&mut http.providers, MAX_PROVIDERS)
        };
        if !list.contains(&source) && list.len() < limit {
            list.push(source);
        }
        list.contains(&source)
    }

    /// The HTTP sources of a session.
    pub(crate) fn sources(&self, id: SessionId) -> Vec<PeerId> {
        self.sessions
            .get(&id)
            .map(|session| session.http.sources().collect())
            .unwrap_or_default()
    }

    /// Whether any session lists the source.
    pub(crate) fn uses_source(&self, source: PeerId) -> bool {
        self.sessions
            .values()
            .any(|session| session.http.sources().any(|listed| listed == source))
    }

    /// Asks the session's sources for the blocks that no peer offers.
    pub(crate) fn probe_stuck(&mut self, id: SessionId) {
        let stuck = self
            .sessions
            .get(&id)
            .map(|session| session.stuck.clone())
            .unwrap_or_default();
        for cid in stuck {
            self.probe_sources(id, cid);
        }
    }

    /// Sends a want-have to the session's sources that have no entry for the block.
    pub(super) fn probe_sources(&mut self, id: SessionId, cid: Cid) {
        for source in self.sources(id) {
            let is_new = self
                .wants
                .get(&cid)
                .is_some_and(|want| !want.sent_to.contains(&source));
            if is_new && self.peers.get(&source).is_some_and(|peer| peer.reachable()) {
                self.queue_entry(source, cid, WantKind::Have);
            }
        }
    }

    /// Looks for a second source for late blocks that could not be hedged. Probes with one block
    /// per session.
    pub(super) fn probe_for_hedges(&mut self, late: &[Cid]) {
        let mut probed = HashSet::new();
        for cid in late {
            let unhedged = self.wants.get(cid).filter(|want| want.requests.len() == 1);
            if let Some(&session) = unhedged.and_then(|want| want.sessions.first())
                && probed.insert(session)
            {
                self.probe_sources(session, *cid);
            }
        }
    }

    /// As [`BitswapClient::presence`]. A source that has the block takes over from stalled peers at
    /// once.
    pub(crate) fn source_presence(&mut self, source: PeerId, cid: &Cid, have: bool, now: Instant) {
        self.presence(source, cid, have, now);
        if !have {
            return;
        }
        let Some(want) = self.wants.get(cid) else {
            return;
        };

        for id in want.requests.clone() {
            if self
                .peers
                .get(&id)
                .is_some_and(|peer| peer.lateness >= Lateness::Stalled)
            {
                self.hedge(&id, usize::MAX, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Block, Codec, Hash, time};

    use super::*;
    use crate::routing::http::Endpoint;

    #[test]
    fn http_services_learn_only_of_blocks_that_no_peer_offers() {
        let mut client = BitswapClient::new(Default::default());
        let start = time::now();
        let peer = PeerId::random();
        let source = Endpoint::gateway("https://a.example").unwrap().id();
        [peer, source]
            .into_iter()
            .for_each(|id| client.connected(id, 0.5, true, start));

        let [(_, offered), (session, missing)] = ["offered", "missing"].map(|data| {
            let cid = *Block::new(Codec::Raw, Hash::Sha2_256, data).unwrap().cid();
            let session = client.open(cid);
            client.want(session, cid, start);
            (session, cid)
        });
        client.presence(peer, &offered, true, start);

        assert_eq!(client.due_fallbacks(true, true, start), []);
        assert_eq!(
            client.due_fallbacks(true, true, start + ROUTER_DELAY),
            [(session, Fallback::Routers, missing)]
        );
        assert_eq!(
            client.due_fallbacks(true, true, start + GATEWAY_DELAY),
            [(session, Fallback::Gateways, missing)]
        );
        assert_eq!(client.drain(&source, 9), None);

        client.add_source(session, source, true);
        client.probe_stuck(session);
        let (entries, _) = client.drain(&source, 9).unwrap();
        assert_eq!(
            entries
                .iter()
                .map(|entry| (entry.cid, entry.kind))
                .collect::<Vec<_>>(),
            [(missing, WantKind::Have)]
        );

        client.close(session);
        assert!(!client.uses_source(source));
    }
}
