//! Sans-IO: the Bitswap client: sessions, the choice of peers for requests, timeouts, and hedged
//! requests.
//!
//! The caller reports events to [`BitswapClient`], executes [`BitswapClient::take_actions`] and
//! writes the entries of [`BitswapClient::drain`]. Sessions share their wants: a block that several
//! want is requested once.
//!
//! A session's *partners* are the peers known to have some of its blocks. A *probe* is a want-have,
//! and a *refusal* is a DONT_HAVE. A *hedge* is a second request for a block whose first request is
//! late. To *charge* a peer is to lower its reputation. Members that read the same content divide
//! its blocks among them: see `sharing`.

mod arrivals;
mod first_blocks;
mod http;
mod limits;
mod outsiders;
mod oversized;
mod peer;
mod readers;
mod samples;
mod scheduler;
mod session;
mod sharing;
#[cfg(test)]
mod tests;
mod timing;
mod waits;
mod want;

use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::Instant,
};

use smallvec::SmallVec;

use ipfs_kit_base::{Cid, Codec, PeerId};
use ipfs_kit_net::Admitted;

use self::{
    peer::PeerState,
    readers::{MAX_PRIORITY, Readers},
    session::SessionState,
    want::Want,
};
use super::message::{WantKind, WantlistEntry};
use crate::routing::Observation;

pub(super) use self::http::Fallback;
pub use self::{limits::ClientLimits, session::Report, waits::SessionWait};

/// Identifies a session.
pub type SessionId = u64;

/// A task for the caller.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    /// Search providers of `cid` for the session, then call [`BitswapClient::search_done`].
    Search {
        /// The session.
        session: SessionId,
        /// The block.
        cid: Cid,
    },
    /// Record an observation in the peer's reputation.
    Note(PeerId, Observation),
    /// Write the pending wantlist entries to this peer ([`BitswapClient::drain`]).
    Wake(PeerId),
}

/// Whether a received block is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Wanted, under this CID.
    Wanted(Cid),
    /// Requested from this peer, but already stored or no longer wanted.
    Late,
    /// Never requested from this peer. The peer has been charged, and the block must be dropped.
    Unasked,
}

/// The state of the client.
#[derive(Debug)]
pub(crate) struct BitswapClient {
    limits: ClientLimits,
    sessions: HashMap<SessionId, SessionState>,
    wants: HashMap<Cid, Want>,
    peers: HashMap<PeerId, PeerState>,
    actions: VecDeque<Action>,
    next_session: SessionId,
    next_priority: i32,
    hedges: u64,
    /// Sessions blocked by the full windows of their peers, the longest waiting first.
    blocked: VecDeque<SessionId>,
    admitted: Admitted,
    readers: Readers,
}

impl BitswapClient {
    /// A client without sessions and peers.
    pub(crate) fn new(limits: ClientLimits) -> Self {
        BitswapClient {
            limits,
            sessions: HashMap::new(),
            wants: HashMap::new(),
            peers: HashMap::new(),
            actions: VecDeque::new(),
            next_session: 1,
            next_priority: MAX_PRIORITY,
            hedges: 0,
            blocked: VecDeque::new(),
            admitted: Admitted::default(),
            readers: Readers::new(),
        }
    }

    /// Number of wanted blocks.
    pub(crate) fn wants(&self) -> usize {
        self.wants.len()
    }

    /// The wanted blocks, at most `limit`.
    pub(crate) fn wantlist(&self, limit: usize) -> Vec<Cid> {
        self.wants.keys().take(limit).copied().collect()
    }

    /// Blocks requested from a second peer because the first was late, since the start.
    pub(crate) fn hedges(&self) -> u64 {
        self.hedges
    }

    /// The actions since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        self.actions.drain(..).collect()
    }

    /// Opens a session for the DAG of `root`.
    pub(crate) fn open(&mut self, root: Cid) -> SessionId {
        let id = self.next_session;
        self.next_session += 1;
        self.sessions
            .insert(id, SessionState::new(root, &self.limits));
        id
    }

    /// Ends a session, and cancels the wants that no other session shares.
    pub(crate) fn close(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get(&id) else {
            return;
        };

        let wants: Vec<Cid> = session.wants.iter().copied().collect();
        for cid in wants {
            self.unwant(id, &cid);
        }

        self.sessions.remove(&id);
        self.blocked.retain(|s| *s != id);
    }

    /// How many peers the session has asked, and how many providers it has found.
    pub(crate) fn report(&self, id: SessionId) -> Report {
        self.sessions
            .get(&id)
            .map(SessionState::report)
            .unwrap_or_default()
    }

    /// Whether the session wants any block.
    pub(crate) fn is_waiting(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|s| !s.wants.is_empty())
    }

    /// The expected size of a block of the session, in bytes.
    pub(crate) fn block_bytes(&self, id: SessionId) -> usize {
        self.sessions
            .get(&id)
            .map_or(first_blocks::CHUNK_BYTES, SessionState::block_bytes)
    }

    /// Adds a want to a session. Returns false if there are too many wants or the session has
    /// ended.
    pub(crate) fn want(&mut self, id: SessionId, cid: Cid, now: Instant) -> bool {
        let Some(session) = self.sessions.get_mut(&id) else {
            return false;
        };

        if !session.wants.contains(&cid) {
            if !self.wants.contains_key(&cid) && self.wants.len() >= self.limits.wants {
                return false;
            }

            session.wants.insert(cid);
            session.queue.push_back(cid);
            let want = self.wants.entry(cid).or_insert_with(|| Want::new(now));
            want.sessions.push(id);

            // Peers that sent HAVE to another session are useful partners here too.
            for peer in want.have.iter().chain(&want.requests) {
                session.add_partner(*peer);
            }
        }

        self.start_search(id);
        self.schedule(id, now);
        true
    }

    /// Starts the session's first provider search, unless it has had one.
    fn start_search(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };

        if session.searches == 0 {
            session.searches = 1;
            session.searching = true;
            self.actions.push_back(Action::Search {
                session: id,
                cid: session.root,
            });
        }
    }

    /// Removes a want of a session.
    pub(crate) fn unwant(&mut self, id: SessionId, cid: &Cid) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        if !session.wants.remove(cid) {
            return;
        }

        let Some(want) = self.wants.get_mut(cid) else {
            return;
        };
        want.sessions.retain(|s| *s != id);
        if want.sessions.is_empty()
            && let Some(want) = self.wants.remove(cid)
        {
            self.withdraw(cid, &want, None);
        }
    }

    /// Cancels all requests for a block that another task has stored.
    pub(crate) fn came(&mut self, cid: &Cid, now: Instant) {
        let Some(want) = self.wants.remove(cid) else {
            return;
        };

        self.withdraw(cid, &want, None);
        self.schedule_blocked(now);

        for id in &want.sessions {
            if let Some(session) = self.sessions.get_mut(id) {
                session.wants.remove(cid);
            }
            self.schedule(*id, now);
        }
    }

    /// Reports received bytes of a message.
    pub(crate) fn heard(&mut self, id: &PeerId, at: Instant) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.heard(at);
        }
    }

    /// Whether the client considers the peer connected.
    pub(crate) fn knows(&self, id: &PeerId) -> bool {
        self.peers.get(id).is_some_and(|p| p.connected)
    }

    /// Cancels a want at all peers but `except`.
    fn withdraw(&mut self, cid: &Cid, want: &Want, except: Option<&PeerId>) {
        self.readers.forget(cid);

        for peer_id in want.sent_to.iter().filter(|p| Some(*p) != except) {
            let Some(peer) = self.peers.get_mut(peer_id) else {
                continue;
            };
            peer.remove_request(cid);
            if peer.cancel(cid) {
                self.actions.push_back(Action::Wake(*peer_id));
            }
        }
    }

    /// Adds a connected peer; `score` in [0, 1] and `usable` come from its reputation.
    pub(crate) fn connected(&mut self, id: PeerId, score: f64, usable: bool, now: Instant) {
        if self.peers.len() >= self.limits.peers {
            self.peers.retain(|_, p| p.connected);
        }

        let limits = self.limits;
        let peer = self
            .peers
            .entry(id)
            .or_insert_with(|| PeerState::new(&limits));
        peer.connected = true;
        peer.unsupported = false;
        peer.score = score;
        peer.usable = usable;

        // Sessions without a peer for some of their blocks try the new one at once.
        let stuck: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(_, s)| !s.queue.is_empty())
            .map(|(id, _)| *id)
            .collect();
        for session in stuck {
            self.schedule(session, now);
        }
    }

    /// Updates a peer's reputation.
    pub(crate) fn rate(&mut self, id: &PeerId, score: f64, usable: bool) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.score = score;
            peer.usable = usable;
        }
    }

    /// Reports that the last connection to a peer has closed. Its pending requests go to other
    /// peers.
    pub(crate) fn disconnected(&mut self, id: &PeerId, now: Instant) {
        let Some(peer) = self.peers.get_mut(id) else {
            return;
        };

        peer.connected = false;
        let pending: Vec<Cid> = peer.requests.keys().copied().collect();
        let listed = peer.reset();
        if !peer.owes_anything() {
            self.peers.remove(id);
        }

        for cid in &listed {
            if let Some(want) = self.wants.get_mut(cid) {
                want.sent_to.retain(|p| p != id);
                want.have.retain(|p| p != id);
            }
        }

        self.requeue(id, &pending, now);
    }

    /// Reports that a connected peer does not support Bitswap.
    pub(crate) fn unsupported(&mut self, id: &PeerId, now: Instant) {
        self.disconnected(id, now);

        let limits = self.limits;
        let peer = self
            .peers
            .entry(*id)
            .or_insert_with(|| PeerState::new(&limits));
        peer.connected = true;
        peer.unsupported = true;
    }

    /// Reports that the wantlist stream to a connected peer has failed. The next stream starts with
    /// the full wantlist.
    pub(crate) fn stream_lost(&mut self, id: &PeerId) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.resend = true;
            if peer.is_busy() && !std::mem::replace(&mut peer.woken, true) {
                self.actions.push_back(Action::Wake(*id));
            }
        }
    }

    /// The next entries to write to a peer, at most `max`, and whether they are the whole wantlist.
    pub(crate) fn drain(&mut self, id: &PeerId, max: usize) -> Option<(Vec<WantlistEntry>, bool)> {
        self.peers.get_mut(id)?.drain(max)
    }

    /// Whether a peer's wantlist is empty, so that its stream can be closed.
    pub(crate) fn is_idle(&self, id: &PeerId) -> bool {
        self.peers.get(id).is_none_or(|p| !p.is_busy())
    }

    /// Adds a connected provider to a session: it gets want-blocks directly.
    pub(crate) fn provider(&mut self, id: SessionId, peer: PeerId, now: Instant) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        session.add_partner(peer);
        self.schedule(id, now);
    }

    /// Counts a provider that routing found for the session, connected or not.
    pub(crate) fn provider_found(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.providers += 1;
        }
    }

    /// Reports that the session's provider search has ended.
    pub(crate) fn search_done(&mut self, id: SessionId, now: Instant) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        session.searching = false;
        session.next_search = None;
        self.schedule(id, now);
    }

    /// Handles a HAVE or DONT_HAVE from a peer. Unrequested and repeated ones are ignored.
    pub(crate) fn presence(&mut self, peer_id: PeerId, cid: &Cid, have: bool, now: Instant) {
        let Some(peer) = self.peers.get_mut(&peer_id) else {
            return;
        };
        peer.as_reader.unanswered_since = None;

        let Some(want) = self.wants.get(cid) else {
            return;
        };

        let known = if have {
            &want.have[..]
        } else {
            &want.refused[..]
        };
        if !want.sent_to.contains(&peer_id) || known.contains(&peer_id) {
            return;
        }

        if self.reader_presence(peer_id, cid, have, now) {
            return;
        }
        if have {
            self.handle_have(peer_id, cid, now);
        } else {
            self.handle_dont_have(peer_id, cid, now);
        }
    }

    fn handle_have(&mut self, peer_id: PeerId, cid: &Cid, now: Instant) {
        let Some(want) = self.wants.get_mut(cid) else {
            return;
        };

        want.have.push(peer_id);
        want.refused.retain(|p| *p != peer_id);
        want.skipped.retain(|p| *p != peer_id);

        let sessions = want.sessions.clone();
        let requests = want.requests.clone();
        for id in sessions {
            if let Some(session) = self.sessions.get_mut(&id) {
                session.add_partner(peer_id);
            }
            self.schedule(id, now);
        }

        // Stop relying on peers that have timed out, now that another has the block.
        for asked in requests {
            if self.peers.get(&asked).is_some_and(|p| p.timeouts > 0) {
                self.hedge(&asked, usize::MAX, now);
            }
        }
    }

    fn handle_dont_have(&mut self, peer_id: PeerId, cid: &Cid, now: Instant) {
        let Some(peer) = self.peers.get_mut(&peer_id) else {
            return;
        };
        let Some(want) = self.wants.get_mut(cid) else {
            return;
        };

        want.refused.push(peer_id);
        let sent_have = want.have.contains(&peer_id);
        want.have.retain(|p| *p != peer_id);
        let sessions = want.sessions.clone();

        let request = peer.remove_request(cid);
        if let Some(request) = request {
            peer.progress(&[request], 0, now, &self.limits);
        }

        let observation = if sent_have && request.is_some_and(|request| request.promised) {
            Observation::HaveWithoutDelivery
        } else {
            Observation::DontHave
        };
        self.actions.push_back(Action::Note(peer_id, observation));

        for id in &sessions {
            if let Some(session) = self.sessions.get_mut(id) {
                session.note_refused(peer_id);
            }
        }

        if request.is_some() {
            self.requeue(&peer_id, &[*cid], now);
        } else {
            for id in sessions {
                self.schedule(id, now);
            }
        }
    }

    /// Removes the requests to `peer` for these blocks, and requeues the blocks that have no other
    /// request.
    fn requeue(&mut self, peer: &PeerId, cids: &[Cid], now: Instant) {
        let mut touched: HashSet<SessionId> = HashSet::new();
        // Backwards, so that the oldest ends up first.
        for cid in cids.iter().rev() {
            let Some(want) = self.wants.get_mut(cid) else {
                continue;
            };
            want.requests.retain(|p| p != peer);
            if want.requests.is_empty() {
                for id in &want.sessions {
                    if let Some(session) = self.sessions.get_mut(id) {
                        session.queue.push_front(*cid);
                        touched.insert(*id);
                    }
                }
            }
        }

        self.schedule_blocked(now);
        for id in touched {
            self.schedule(id, now);
        }
    }

    /// Whether a peer has unanswered requests. Blocks from others need not even be hashed.
    pub(crate) fn owes_anything(&self, id: &PeerId) -> bool {
        self.peers.get(id).is_some_and(PeerState::owes_anything)
    }

    /// Checks a received block, whose CID was computed from its bytes, against the requests.
    pub(crate) fn inspect(
        &mut self,
        peer_id: PeerId,
        cid: &Cid,
        bytes: usize,
        now: Instant,
    ) -> Verdict {
        let asked = self
            .peers
            .get_mut(&peer_id)
            .is_some_and(|p| p.match_request(cid));
        if !asked {
            self.charge(peer_id, bytes as u64, now);
            return Verdict::Unasked;
        }

        match self.wanted_as(cid) {
            Some(wanted) => Verdict::Wanted(wanted),
            None => Verdict::Late,
        }
    }

    /// Charges a peer for unrequested bytes. Its pending requests are hedged, because it may be
    /// malicious.
    pub(crate) fn charge(&mut self, peer_id: PeerId, bytes: u64, now: Instant) {
        self.actions
            .push_back(Action::Note(peer_id, Observation::Unasked { bytes }));

        if self
            .peers
            .get(&peer_id)
            .is_some_and(|p| !p.requests.is_empty())
        {
            self.hedge(&peer_id, usize::MAX, now);
        }
    }

    /// Finds the wanted CID that has the multihash of `cid`. Its codec or version may differ.
    fn wanted_as(&self, cid: &Cid) -> Option<Cid> {
        if self.wants.contains_key(cid) {
            return Some(*cid);
        }

        let hash = *cid.hash();
        let v1 = [Codec::Raw, Codec::DagPb, Codec::DagCbor].map(|c| Cid::new_v1(c.code(), hash));
        v1.into_iter()
            .chain(Cid::new_v0(hash).ok())
            .find(|c| self.wants.contains_key(c))
    }

    /// Reports that blocks which `peer_id` delivered at `at` are stored. `blocks` has the wanted
    /// CID and the size of each. Returns, for each block, whether it was still wanted.
    pub(crate) fn arrived(
        &mut self,
        peer_id: PeerId,
        blocks: &[(Cid, u32)],
        at: Instant,
        now: Instant,
    ) -> Vec<bool> {
        let mut answered: SmallVec<peer::BlockRequest, 8> = SmallVec::new();
        let mut bytes = 0;
        let mut touched: HashSet<SessionId> = HashSet::new();
        let mut still_wanted = Vec::with_capacity(blocks.len());

        for (cid, size) in blocks {
            if let Some(peer) = self.peers.get_mut(&peer_id) {
                peer.served(cid);
                answered.extend(peer.remove_request(cid));
            }
            let Some(want) = self.wants.remove(cid) else {
                still_wanted.push(false);
                continue;
            };

            still_wanted.push(true);
            bytes += u64::from(*size);
            self.charge_late_peers(&want, &peer_id, cid);
            self.withdraw(cid, &want, Some(&peer_id));

            for id in &want.sessions {
                if let Some(session) = self.sessions.get_mut(id) {
                    session.wants.remove(cid);
                    if session.known_block_bytes().is_none()
                        && let Some(peer) = self.peers.get_mut(&peer_id)
                    {
                        peer.record_first_block(*size);
                    }
                    session.record_block(peer_id, *size, now);
                    touched.insert(*id);
                }
            }
        }

        if let Some(peer) = self.peers.get_mut(&peer_id) {
            let mut service_time = peer.progress(&answered, bytes, at, &self.limits);
            if answered.is_empty() {
                // The requests had timed out; the delivery counts, but not as a fast one.
                service_time = self.limits.timeout_floor;
            }
            if bytes > 0 {
                let observation = Observation::Delivered {
                    bytes,
                    first_byte: service_time,
                    whole: service_time,
                };
                self.actions.push_back(Action::Note(peer_id, observation));
            }
        }

        self.schedule_blocked(now);
        for id in touched {
            self.schedule(id, now);
            self.share(id, now);
        }
        still_wanted
    }

    /// Charges the late peers with a request for a block that another peer delivered.
    fn charge_late_peers(&mut self, want: &Want, deliverer: &PeerId, cid: &Cid) {
        for id in want.requests.iter().filter(|p| *p != deliverer) {
            let Some(peer) = self.peers.get_mut(id) else {
                continue;
            };
            if peer.charge_once() {
                let promised = peer
                    .requests
                    .get(cid)
                    .is_some_and(|request| request.promised);
                let observation = if promised {
                    Observation::HaveWithoutDelivery
                } else {
                    Observation::Timeout
                };
                self.actions.push_back(Action::Note(*id, observation));
            }
        }
    }

    /// Counts a duplicate from `peer_id`; the sessions that use this peer hedge less.
    pub(crate) fn duplicate(&mut self, peer_id: &PeerId, bytes: usize, at: Instant) {
        if let Some(peer) = self.peers.get_mut(peer_id) {
            peer.progress(&[], bytes as u64, at, &self.limits);
        }

        for session in self
            .sessions
            .values_mut()
            .filter(|s| s.partners.iter().any(|p| p.peer == *peer_id))
        {
            session.duplicate_bytes += bytes as u64;
        }
    }

    /// Queues a want-block or want-have for a peer.
    fn queue_entry(&mut self, peer_id: PeerId, cid: Cid, kind: WantKind) {
        let Some(want) = self.wants.get_mut(&cid) else {
            return;
        };

        let priority = *want.priority.get_or_insert_with(|| {
            self.next_priority = if self.next_priority <= 1 {
                MAX_PRIORITY
            } else {
                self.next_priority - 1
            };
            self.next_priority
        });
        let entry = WantlistEntry {
            cid,
            priority,
            kind,
            cancel: false,
            send_dont_have: true,
        };
        self.send_entry(peer_id, entry);
    }

    /// Queues a wantlist entry for a peer, unless the peer filter forbids asking it.
    fn send_entry(&mut self, peer_id: PeerId, entry: WantlistEntry) {
        if self
            .wants
            .get(&entry.cid)
            .is_some_and(|want| !self.may_ask(&peer_id, want))
        {
            return;
        }
        let Some(want) = self.wants.get_mut(&entry.cid) else {
            return;
        };

        if !want.sent_to.contains(&peer_id) {
            want.sent_to.push(peer_id);
        }
        for id in &want.sessions {
            if let Some(session) = self.sessions.get_mut(id) {
                session.note_asked(peer_id);
            }
        }

        if self
            .peers
            .get_mut(&peer_id)
            .is_some_and(|p| p.queue_entry(entry))
        {
            self.actions.push_back(Action::Wake(peer_id));
        }
    }
}
