//! Sans-IO: divides the blocks of a read among the members that read the same content, so that its
//! source sends each block about once. Start at [`BitswapClient::share`].
//!
//! A session with other [readers] *parks* its wants, outside its queue. One reader
//! is responsible for each block: the one that has claimed it, or else the one with the highest
//! rank among those that want it. The others wait for its HAVE, and then request the block from any
//! reader that has it.
//!
//! Every wait for a reader ends after the session's *patience*, and that reader is then avoided.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use ipfs_kit_base::{Cid, OrderBy, PeerId, dag::outline::Fingerprint};

use super::{
    BitswapClient, SessionId, Want,
    peer::PeerState,
    readers::{self, MIN_SHARED_BLOCK_BYTES, UNSHARED_BYTES},
    scheduler::{PeerClass, Pick, Window},
    session::SessionState,
};

/// The parked wants of a session that the other readers hear of. A peer keeps 1,024 entries.
const MAX_ANNOUNCED: usize = 128;
/// The requests that a session may always have at one peer. With more, one reader would claim all
/// blocks that the others want next.
const MIN_REQUESTS: usize = 2;
/// A relayed block is requested this many places later for each reader that should have it first.
const PLACES_PER_READER: usize = 8;
/// How often parked wants are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The patience is the time of this many blocks for each reader. One that sends two blocks to all
/// others needs half of that.
const PATIENCE_BLOCKS: f64 = 4.0;
const MIN_PATIENCE: Duration = Duration::from_millis(250);
const MAX_PATIENCE: Duration = Duration::from_secs(15);
/// The patience before any rate is measured.
const FIRST_PATIENCE: Duration = Duration::from_secs(2);
/// A session's rate is averaged over about this many blocks.
const RATE_BLOCKS: f64 = 16.0;

/// What the other readers know of a want.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Stage {
    #[default]
    Untold,
    /// They know that this node lacks the block.
    Interested { since: Instant, rank: u64 },
    /// They know that this node has requested the block, and may wait for it.
    Claimed,
    /// The claim has failed, or no peer offers the block. The want is scheduled like any other.
    Alone,
}

/// The sharing state of a want.
#[derive(Debug, Default)]
pub(super) struct SharedWant {
    pub(super) stage: Stage,
    /// When the first reader said that it has just received the block.
    relayed_at: Option<Instant>,
    /// The rank of the responsible reader, and since when this node waits for it.
    waiting: Option<(u64, Instant)>,
}

impl SharedWant {
    /// Whether a request for the block is one of many to the same reader. If that reader is late,
    /// only one of the others should turn to the source.
    pub(super) fn is_relayed(&self) -> bool {
        matches!(self.stage, Stage::Interested { .. })
    }

    fn may_park(&self) -> bool {
        matches!(self.stage, Stage::Untold | Stage::Interested { .. })
    }
}

/// The sharing state of a session.
#[derive(Debug)]
pub(super) struct Sharing {
    /// The root by which the readers find each other.
    pub(super) content: Fingerprint,
    readers: Vec<PeerId>,
    /// Those of `readers` that the session waits for.
    reliable: Vec<PeerId>,
    patience: Duration,
    /// The parked wants, oldest first. Entries that have ended or have a request are stale.
    parked: VecDeque<Cid>,
    /// The pending requests that were made for parked wants.
    requests: Vec<(Cid, PeerId)>,
    checked_at: Option<Instant>,
    /// The time that the latest blocks took, and their size. Both decay with each block.
    recent_seconds: f64,
    recent_bytes: f64,
}

/// What a session does about a parked want.
enum Plan {
    /// Readers have the block. So many others should get it before this node.
    Relay(usize),
    /// This node is responsible for the block.
    Fetch,
    /// This reader, with this rank, is responsible.
    Await(PeerId, u64),
    /// Readers have yet to say whether they have or want the block.
    Undecided,
}

impl Sharing {
    pub(super) fn new(root: &Cid) -> Self {
        Sharing {
            content: Fingerprint::of(root),
            readers: Vec::new(),
            reliable: Vec::new(),
            patience: FIRST_PATIENCE,
            parked: VecDeque::new(),
            requests: Vec::new(),
            checked_at: None,
            recent_seconds: 0.0,
            recent_bytes: 0.0,
        }
    }

    /// When [`BitswapClient::share`] is due.
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.checked_at.map(|at| at + CHECK_INTERVAL)
    }

    /// When a parked want was last found to be on its way.
    pub(super) fn last_progress(&self, want: &Want) -> Option<Instant> {
        let is_parked =
            !self.parked.is_empty() && want.shared.may_park() && want.requests.is_empty();
        self.checked_at.filter(|_| is_parked)
    }

    /// Records a block that has arrived `gap` after the one before.
    pub(super) fn record_block(&mut self, bytes: u32, gap: Duration) {
        let decay = 1.0 - 1.0 / RATE_BLOCKS;
        self.recent_seconds = self.recent_seconds * decay + gap.as_secs_f64();
        self.recent_bytes = self.recent_bytes * decay + f64::from(bytes);
    }

    /// Whether `peer` is a reader that should get a request for this want only as a last resort.
    pub(super) fn is_last_resort(&self, peer: &PeerId, want: &Want) -> bool {
        self.readers.contains(peer) && !self.offers(peer, want)
    }

    /// Whether `peer` is a reliable reader that has the block.
    fn offers(&self, peer: &PeerId, want: &Want) -> bool {
        want.have.contains(peer) && self.reliable.contains(peer)
    }

    /// Whether a parked want of `bytes` may be requested from a peer whose window has room or not.
    pub(super) fn has_room(&self, id: &PeerId, peer: &PeerState, bytes: usize, fits: bool) -> bool {
        let pending = self.requests.iter().filter(|(_, at)| at == id).count();
        let is_needed = self.reliable.is_empty() || (pending + 1) * bytes <= peer.link_bytes();
        pending < MIN_REQUESTS || fits && is_needed
    }
}

impl BitswapClient {
    /// Updates the session's readers. Parks its queued wants if it has any, and else queues the
    /// parked ones.
    pub(super) fn park(&mut self, id: SessionId, now: Instant) {
        self.update_readers(id, now);
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };

        if session.sharing.readers.is_empty() {
            session.sharing.checked_at = None;
            session.sharing.requests.clear();
            while let Some(cid) = session.sharing.parked.pop_back() {
                if let Some(want) = self.wants.get_mut(&cid) {
                    want.shared = SharedWant::default();
                }
                session.queue.push_front(cid);
            }
            return;
        }
        session.sharing.checked_at.get_or_insert(now);

        // Without a partner, the queued wants serve to find one.
        let is_worthwhile =
            !session.partners.is_empty() && session.block_bytes() >= MIN_SHARED_BLOCK_BYTES;
        let mut new = Vec::new();
        let mut failed = Vec::new();
        for cid in std::mem::take(&mut session.queue) {
            let Some(want) = self.wants.get(&cid).filter(|want| want.is_open_in(id)) else {
                continue;
            };

            let parked = &mut session.sharing.parked;
            match want.shared.stage {
                Stage::Untold if is_worthwhile => {
                    parked.push_back(cid);
                    new.extend((parked.len() <= MAX_ANNOUNCED).then_some(cid));
                }
                Stage::Interested { .. } => parked.push_front(cid),
                Stage::Claimed => {
                    failed.push(cid);
                    session.queue.push_back(cid);
                }
                Stage::Untold | Stage::Alone => session.queue.push_back(cid),
            }
        }

        for cid in new {
            self.show_interest(id, cid, now);
        }
        for cid in failed {
            self.set_stage(id, cid, Stage::Alone, now);
        }
    }

    /// Brings the session's readers and its patience up to date, and tells new readers its plans.
    fn update_readers(&mut self, id: SessionId, now: Instant) {
        let Some(session) = self.sessions.get(&id) else {
            return;
        };
        let readers = self.readers_of(&session.sharing.content, now);
        if readers.is_empty() && session.sharing.readers.is_empty() {
            return;
        }

        let patience = self.patience(session, &readers);
        let is_reliable = |id: &PeerId| {
            let peer = self.peers.get(id);
            peer.is_some_and(|peer| peer.as_reader.is_reliable(patience, now))
        };
        let reliable = readers.iter().copied().filter(is_reliable).collect();

        let mut new = readers.clone();
        new.retain(|reader| !session.sharing.readers.contains(reader));
        if let Some(session) = self.sessions.get_mut(&id) {
            session.sharing.readers = readers;
            session.sharing.reliable = reliable;
            session.sharing.patience = patience;
        }

        for reader in new {
            self.tell_plans(id, reader, now);
        }
    }

    /// How long the session waits for a reader. It follows the better of two rates: the session's
    /// falls with a slow reader, and the source's is shared by all.
    fn patience(&self, session: &SessionState, readers: &[PeerId]) -> Duration {
        let Sharing {
            recent_seconds,
            recent_bytes,
            ..
        } = session.sharing;
        let block_bytes = session.block_bytes() as f64;
        let is_measured = recent_bytes >= RATE_BLOCKS / 4.0 * block_bytes && recent_seconds > 0.0;
        let session_rate = is_measured.then(|| recent_bytes / recent_seconds);

        let rates = [self.source_rate(session, readers), session_rate];
        let Some(rate) = rates.into_iter().flatten().reduce(f64::max) else {
            return FIRST_PATIENCE;
        };

        let blocks = PATIENCE_BLOCKS * (readers.len() + 1) as f64;
        let time = Duration::from_secs_f64(blocks * block_bytes / rate.max(1.0));
        (MIN_PATIENCE + time).min(MAX_PATIENCE)
    }

    /// The best rate at which the session gets blocks from a peer that is not a reader.
    fn source_rate(&self, session: &SessionState, readers: &[PeerId]) -> Option<f64> {
        session
            .partners
            .iter()
            .filter(|partner| !readers.contains(&partner.peer))
            .filter_map(|partner| self.peers.get(&partner.peer)?.estimated_rate())
            .reduce(f64::max)
    }

    /// How long a reader may take to get a block from the source. Its blocks may be larger than
    /// the session's latest, and it is served no faster than this node.
    fn fetch_patience(&self, session: &SessionState) -> Duration {
        let rate = self.source_rate(session, &session.sharing.readers);
        let seconds = rate.map_or(0.0, |rate| UNSHARED_BYTES as f64 / rate.max(1.0));
        let time = MIN_PATIENCE + Duration::from_secs_f64(seconds);
        time.clamp(session.sharing.patience, MAX_PATIENCE)
    }

    /// Tells a new reader of the session's wants. Requests from before become claims.
    fn tell_plans(&mut self, id: SessionId, reader: PeerId, now: Instant) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };

        let wants: Vec<Cid> = session.wants.iter().copied().collect();
        for cid in &wants {
            if let Some(want) = self.wants.get_mut(cid)
                && let Some(source) = want.requests.first()
                && want.shared.stage == Stage::Untold
            {
                want.shared.stage = Stage::Claimed;
                session.sharing.requests.push((*cid, *source));
            }
        }

        for cid in wants {
            self.tell_reader(reader, cid, now);
        }
    }

    fn show_interest(&mut self, id: SessionId, cid: Cid, now: Instant) {
        if let Some(own) = self.readers.own
            && let Some(want) = self.wants.get(&cid)
            && want.shared.stage == Stage::Untold
        {
            let rank = readers::rank(&cid, &own);
            self.set_stage(id, cid, Stage::Interested { since: now, rank }, now);
        }
    }

    /// Changes the stage of a want, and tells the session's readers.
    fn set_stage(&mut self, id: SessionId, cid: Cid, stage: Stage, now: Instant) {
        let (Some(session), Some(want)) = (self.sessions.get(&id), self.wants.get_mut(&cid)) else {
            return;
        };

        want.shared.stage = stage;
        for reader in session.sharing.readers.clone() {
            self.tell_reader(reader, cid, now);
        }
    }

    /// Requests the parked blocks that readers offer, and those that this node is responsible for.
    pub(super) fn share(&mut self, id: SessionId, now: Instant) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let Some(checked_at) = &mut session.sharing.checked_at else {
            return;
        };
        *checked_at = now;

        session.sharing.requests.retain(|(cid, peer)| {
            let want = self.wants.get(cid);
            want.is_some_and(|want| want.requests.contains(peer))
        });
        self.take_back_late_requests(id, now);
        self.schedule(id, now);

        let mut relayed = Vec::new();
        let mut own = Vec::new();
        for (position, cid) in self.next_parked(id).into_iter().enumerate() {
            self.show_interest(id, cid, now);
            match self.plan(id, &cid, now) {
                Plan::Relay(ahead) => relayed.push((position + ahead * PLACES_PER_READER, cid)),
                Plan::Fetch => own.push(cid),
                Plan::Await(reader, rank) => self.wait_for_reader(id, &cid, reader, rank, now),
                Plan::Undecided => {}
            }
        }

        relayed.order_by_key(|(place, _)| *place);
        relayed.retain(|(_, cid)| !self.request_from_reader(id, *cid, now));

        for cid in own {
            if self.request_from_reader(id, cid, now) {
                self.set_stage(id, cid, Stage::Claimed, now);
            } else if !self.request_from_source(id, cid, now) {
                return;
            }
        }

        // The source has capacity to spare, and may be faster than the readers.
        for (_, cid) in relayed {
            if self.has_queued_long(id, &cid, now) && !self.request_from_source(id, cid, now) {
                return;
            }
        }
    }

    /// The first [`MAX_ANNOUNCED`] parked wants of a session. Drops the stale entries before them.
    fn next_parked(&mut self, id: SessionId) -> Vec<Cid> {
        let Some(session) = self.sessions.get_mut(&id) else {
            return Vec::new();
        };

        let mut next = Vec::new();
        session.sharing.parked.retain(|cid| {
            if next.len() >= MAX_ANNOUNCED {
                return true;
            }

            let Some(want) = self.wants.get(cid).filter(|want| want.is_open_in(id)) else {
                return false;
            };

            // Another session may have given up sharing it, and end before the block arrives.
            if want.shared.may_park() {
                next.push(*cid);
            } else {
                session.queue.push_back(*cid);
            }
            want.shared.may_park()
        });
        next
    }

    fn plan(&self, id: SessionId, cid: &Cid, now: Instant) -> Plan {
        let (Some(session), Some(want)) = (self.sessions.get(&id), self.wants.get(cid)) else {
            return Plan::Undecided;
        };
        let Stage::Interested { since, rank } = want.shared.stage else {
            return Plan::Undecided;
        };

        let sharing = &session.sharing;
        let interests = self.readers.interests_in(cid);
        let rivals = interests
            .iter()
            .filter(|interest| interest.is_claim || interest.rank > rank)
            .filter(|interest| sharing.reliable.contains(&interest.reader))
            .filter(|interest| !want.have.contains(&interest.reader));

        // A holder should send different blocks to the readers, who then pass them on. So each takes
        // first what only one has, and what it ranks highest for.
        if want.shared.relayed_at.is_some() {
            let holders = want.have.iter().filter(|id| sharing.reliable.contains(id));
            match holders.count() {
                0 => {}
                1 => return Plan::Relay(rivals.count()),
                _ => return Plan::Relay(sharing.reliable.len()),
            }
        }

        if let Some(rival) = rivals.max_by_key(|interest| (interest.is_claim, interest.rank)) {
            return Plan::Await(rival.reader, rival.rank);
        }

        let waited = now.saturating_duration_since(since);
        let may_yet_rival = |reader: &PeerId| {
            if want.have.contains(reader) || interests.iter().any(|other| other.reader == *reader) {
                return false;
            }
            if !want.refused.contains(reader) && waited < sharing.patience / 4 {
                return true;
            }

            // A reader that is a little ahead would claim every block, and have to send them all.
            waited < sharing.patience
                && self.is_close_behind(reader, sharing.patience, now)
                && readers::rank(cid, reader) > rank
        };
        if sharing.reliable.iter().any(may_yet_rival) {
            Plan::Undecided
        } else {
            Plan::Fetch
        }
    }

    fn is_close_behind(&self, reader: &PeerId, patience: Duration, now: Instant) -> bool {
        let peer = self.peers.get(reader);
        let last = peer.and_then(|peer| peer.as_reader.last_close_behind);
        last.is_some_and(|at| now < at + patience)
    }

    /// Waits for the reader that is responsible for a block, while it relays any of its blocks.
    fn wait_for_reader(
        &mut self,
        id: SessionId,
        cid: &Cid,
        reader: PeerId,
        rank: u64,
        now: Instant,
    ) {
        let Some(session) = self.sessions.get(&id) else {
            return;
        };
        let patience = self.fetch_patience(session);
        let (Some(want), Some(peer)) = (self.wants.get_mut(cid), self.peers.get_mut(&reader))
        else {
            return;
        };

        want.shared.waiting.take_if(|(former, _)| *former != rank);
        let (_, since) = *want.shared.waiting.get_or_insert((rank, now));
        let last_progress = peer.as_reader.last_relay.map_or(since, |at| at.max(since));
        if now >= last_progress + patience {
            peer.as_reader.avoid(now);
        }
    }

    /// Avoids the readers that have not delivered a requested block in time, and gives their
    /// requests to others.
    fn take_back_late_requests(&mut self, id: SessionId, now: Instant) {
        let Some(SessionState { sharing, .. }) = self.sessions.get(&id) else {
            return;
        };

        let is_late = |(cid, reader): &&(Cid, PeerId)| {
            let peer = self.peers.get(reader);
            let request = peer.and_then(|peer| peer.requests.get(cid));
            sharing.reliable.contains(reader)
                && request.is_some_and(|request| now >= request.at + sharing.patience)
        };
        let Some(&(_, reader)) = sharing.requests.iter().find(is_late) else {
            return;
        };

        let of_reader = sharing.requests.iter().filter(|(_, peer)| *peer == reader);
        let cids: Vec<Cid> = of_reader.map(|(cid, _)| *cid).collect();
        if let Some(peer) = self.peers.get_mut(&reader) {
            peer.as_reader.avoid(now);
            for cid in &cids {
                peer.remove_request(cid);
            }
        }
        self.requeue(&reader, &cids, now);
    }

    /// Whether a relayed block has waited for a reader with room until the patience has ended.
    fn has_queued_long(&self, id: SessionId, cid: &Cid, now: Instant) -> bool {
        let (Some(session), Some(want)) = (self.sessions.get(&id), self.wants.get(cid)) else {
            return false;
        };
        let patience = session.sharing.patience;
        want.shared
            .relayed_at
            .is_some_and(|at| now >= at + patience)
    }

    /// Requests a parked block from a reliable reader that has it. False if none has room.
    fn request_from_reader(&mut self, id: SessionId, cid: Cid, now: Instant) -> bool {
        let (Some(session), Some(want)) = (self.sessions.get(&id), self.wants.get(&cid)) else {
            return false;
        };
        if want.have.is_empty() {
            return false;
        }

        let is_eligible = |peer: &PeerId, _: &PeerState, class: PeerClass| {
            class != PeerClass::Silent && session.sharing.offers(peer, want)
        };
        let Pick::Peer(reader, _) = self.pick(want, session, Window::Shared, is_eligible) else {
            return false;
        };

        self.request_parked(id, reader, cid, now);
        true
    }

    /// Claims a parked block, and requests it from any peer that should have it. False if later
    /// blocks have to wait too.
    fn request_from_source(&mut self, id: SessionId, cid: Cid, now: Instant) -> bool {
        let (Some(session), Some(want)) = (self.sessions.get(&id), self.wants.get(&cid)) else {
            return true;
        };
        let Stage::Interested { since, .. } = want.shared.stage else {
            return true;
        };

        let sharing = &session.sharing;
        let is_eligible = |peer: &PeerId, _: &PeerState, class: PeerClass| {
            let may_have = want.have.contains(peer) || !sharing.readers.contains(peer);
            class != PeerClass::Silent && may_have
        };
        match self.pick(want, session, Window::Shared, is_eligible) {
            Pick::Peer(source, _) => {
                self.request_parked(id, source, cid, now);
                self.set_stage(id, cid, Stage::Claimed, now);
                true
            }
            Pick::Full(_) => false,
            Pick::NoPeer => {
                // The only source may be one of the readers.
                let have_answered = sharing.reliable.iter().all(|id| want.has_answer_of(id));
                if have_answered || now >= since + sharing.patience {
                    self.fetch_alone(id, cid, now);
                }
                false
            }
        }
    }

    fn request_parked(&mut self, id: SessionId, peer: PeerId, cid: Cid, now: Instant) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        // A want may be parked twice.
        if !self.wants.get(&cid).is_some_and(|want| want.is_open_in(id)) {
            return;
        }

        session.sharing.requests.push((cid, peer));
        let bytes = session.known_block_bytes();
        if !session.sharing.readers.contains(&peer) {
            self.search_readers(id, peer, now);
        }
        self.request_block(peer, cid, bytes, now);
    }

    /// Queues a parked want, so that the session searches for a peer that has the block.
    fn fetch_alone(&mut self, id: SessionId, cid: Cid, now: Instant) {
        self.set_stage(id, cid, Stage::Alone, now);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.sharing.parked.retain(|parked| *parked != cid);
            session.queue.push_back(cid);
        }
        self.schedule(id, now);
    }

    /// Handles a reader's HAVE or DONT_HAVE for a parked or claimed block, which says nothing about
    /// its quality as a provider. Returns false for all other answers.
    pub(super) fn reader_presence(
        &mut self,
        reader: PeerId,
        cid: &Cid,
        have: bool,
        now: Instant,
    ) -> bool {
        let (Some(peer), Some(want)) = (self.peers.get_mut(&reader), self.wants.get_mut(cid))
        else {
            return false;
        };

        let is_shared = matches!(want.shared.stage, Stage::Interested { .. } | Stage::Claimed);
        let is_reader = |id: &SessionId| {
            let session = self.sessions.get(id);
            session.is_some_and(|session| session.sharing.readers.contains(&reader))
        };
        if !is_shared || !want.sessions.iter().any(is_reader) {
            return false;
        }

        if !have {
            want.have.retain(|id| *id != reader);
            want.refused.push(reader);
            if let Some(request) = peer.remove_request(cid) {
                peer.progress(&[request], 0, now, &self.limits);
                self.requeue(&reader, &[*cid], now);
            }
            return true;
        }

        let interests = self.readers.interests_in(cid);
        let had_claimed = interests
            .iter()
            .any(|interest| interest.reader == reader && interest.is_claim);
        peer.as_reader.last_active = Some(now);
        if had_claimed {
            peer.as_reader.last_relay = Some(now);
        }

        // A reader that had the block all along is a source like any other.
        let is_first_relay =
            want.shared.relayed_at.is_none() && (had_claimed || want.refused.contains(&reader));
        want.refused.retain(|id| *id != reader);
        want.have.push(reader);
        if is_first_relay {
            want.shared.relayed_at = Some(now);
            for id in want.sessions.clone() {
                self.share(id, now);
            }
        }
        true
    }
}
