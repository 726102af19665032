//! Sans-IO: the client's state of one session: wants, useful peers, and timers for more.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    ClientLimits,
    first_blocks::{CHUNK_BYTES, FRAMING_BYTES},
    http::HttpState,
};
use crate::{
    base::{Cid, PeerId},
    routing::http::is_endpoint,
};

/// Most peers counted in the report.
pub(super) const MAX_REPORTED: usize = 4096;
/// A partner is removed after this many refusals in a row.
const MAX_REFUSALS: u32 = 16;
/// Most partners.
const MAX_PARTNERS: usize = 64;

/// Numbers of requested peers and found providers of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Peers that got a wantlist entry.
    pub asked: usize,
    /// Those of them that sent a DONT_HAVE.
    pub refused: usize,
    /// Providers that routing found.
    pub providers: usize,
    /// Started provider searches.
    pub searches: u32,
}

#[derive(Debug)]
pub(super) struct Partner {
    pub(super) peer: PeerId,
    refusals: u32,
}

#[derive(Debug)]
pub(super) struct SessionState {
    pub(super) root: Cid,
    /// Wanted blocks without a request.
    pub(super) queue: VecDeque<Cid>,
    pub(super) wants: HashSet<Cid>,
    /// The first of the wanted blocks for which peers are searched.
    pub(super) stuck: Vec<Cid>,
    pub(super) partners: Vec<Partner>,
    /// Number of connected peers, the best first, that may get want-haves.
    pub(super) breadth: usize,
    pub(super) next_probe: Option<Instant>,
    /// Blocked by the full windows of its peers.
    pub(super) blocked: bool,
    pub(super) searching: bool,
    pub(super) next_search: Option<Instant>,
    /// When refusals expire and all peers get the wants again.
    pub(super) next_round: Option<Instant>,
    pub(super) rounds: u32,
    pub(super) searches: u32,
    pub(super) providers: usize,
    asked: HashSet<PeerId>,
    pub(super) refused: HashSet<PeerId>,
    /// Moving average of the blocks' sizes, in bytes.
    size: f64,
    sized: bool,
    /// The size of the blocks that the one being stored links to, if it tells.
    pub(super) next_bytes: u32,
    pub(super) last_block: Option<Instant>,
    pub(super) bytes: u64,
    pub(super) duplicate_bytes: u64,
    /// Blocks that peers sent in messages over the limit, with the message's length.
    pub(super) too_large: Vec<(Cid, u64)>,
    /// The request it belongs to, for [`BitswapClient::waits`](super::BitswapClient::waits).
    pub(super) request: Option<Arc<str>>,
    pub(super) http: HttpState,
    /// Whether it asks outsiders also on a private node.
    pub(super) asks_outside: bool,
}

impl SessionState {
    pub(super) fn new(root: Cid, limits: &ClientLimits) -> Self {
        SessionState {
            root,
            queue: VecDeque::new(),
            wants: HashSet::new(),
            stuck: Vec::new(),
            partners: Vec::new(),
            breadth: limits.probe_first,
            next_probe: None,
            blocked: false,
            searching: false,
            next_search: None,
            next_round: None,
            rounds: 0,
            searches: 0,
            providers: 0,
            asked: HashSet::new(),
            refused: HashSet::new(),
            size: CHUNK_BYTES as f64,
            sized: false,
            next_bytes: 0,
            last_block: None,
            bytes: 0,
            duplicate_bytes: 0,
            too_large: Vec::new(),
            request: None,
            http: HttpState::default(),
            asks_outside: false,
        }
    }

    /// The expected size of a block, in bytes.
    pub(super) fn block_bytes(&self) -> usize {
        self.size as usize + FRAMING_BYTES
    }

    /// The same, once a block has arrived.
    pub(super) fn known_block_bytes(&self) -> Option<usize> {
        self.sized.then(|| self.block_bytes())
    }

    pub(super) fn got(&mut self, peer: PeerId, bytes: u32) {
        let sample = f64::from(bytes);
        self.size = if self.sized {
            self.size + 0.2 * (sample - self.size)
        } else {
            sample.max(4096.0)
        };
        self.size = self
            .size
            .max(f64::from(std::mem::take(&mut self.next_bytes)));
        self.sized = true;
        self.bytes += u64::from(bytes);
        self.add_partner(peer);
    }

    /// Adds `peer` to the peers that have blocks of this session.
    pub(super) fn add_partner(&mut self, peer: PeerId) {
        match self.partners.iter_mut().find(|p| p.peer == peer) {
            Some(partner) => partner.refusals = 0,
            None => {
                if self.partners.len() >= MAX_PARTNERS {
                    self.partners.remove(0);
                }
                self.partners.push(Partner { peer, refusals: 0 });
            }
        }
    }

    pub(super) fn note_asked(&mut self, peer: PeerId) {
        if self.asked.len() < MAX_REPORTED && !is_endpoint(&peer) {
            self.asked.insert(peer);
        }
    }

    pub(super) fn note_refused(&mut self, peer: PeerId) {
        if self.refused.len() < MAX_REPORTED {
            self.refused.insert(peer);
        }
        if let Some(at) = self.partners.iter().position(|p| p.peer == peer) {
            self.partners[at].refusals += 1;
            if self.partners[at].refusals >= MAX_REFUSALS {
                self.partners.remove(at);
            }
        }
    }

    pub(super) fn report(&self) -> Report {
        Report {
            asked: self.asked.len(),
            refused: self
                .refused
                .iter()
                .filter(|peer| !is_endpoint(peer))
                .count(),
            providers: self.providers + self.http.named.len(),
            searches: self.searches,
        }
    }

    /// The wait before the next search or round; it doubles with each.
    pub(super) fn wait(base: Duration, ceiling: Duration, done: u32) -> Duration {
        base.saturating_mul(1u32.checked_shl(done.saturating_sub(1)).unwrap_or(u32::MAX))
            .min(ceiling)
    }

    /// Whether duplicates are few enough for hedged requests.
    pub(super) fn may_hedge(&self) -> bool {
        self.duplicate_bytes * 5 <= self.bytes + 4 * 1024 * 1024
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.wants.is_empty() {
            return None;
        }
        [self.next_probe, self.next_search, self.next_round]
            .into_iter()
            .flatten()
            .min()
    }
}
