//! Sans-IO: the client's state of one session: its wants, its partners, and the timers for finding
//! more peers.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Instant,
};

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_net::Privacy;

use super::{
    ClientLimits,
    first_blocks::{CHUNK_BYTES, FRAMING_BYTES},
    http::HttpState,
    sharing::Sharing,
};
use crate::routing::http::is_endpoint;

/// Maximum number of peers that a [`Report`] counts.
pub(super) const MAX_REPORTED: usize = 4096;
/// A partner is removed after this many refusals in a row.
const MAX_REFUSALS: u32 = 16;
/// The oldest partner is removed beyond this number.
const MAX_PARTNERS: usize = 64;
/// The weight of a new block in the moving average of block sizes.
const SIZE_WEIGHT: f64 = 0.2;
/// The moving average of block sizes starts at no less than this.
const MIN_INITIAL_BYTES: f64 = 4096.0;
/// Added to a session's received bytes, so that a new session may hedge too.
const HEDGE_CREDIT_BYTES: u64 = 4 * 1024 * 1024;

/// How many peers a session has asked, and how many providers it has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Peers that got a wantlist entry.
    pub asked: usize,
    /// Peers that sent a DONT_HAVE.
    pub refused: usize,
    /// Providers that routing found.
    pub providers: usize,
    /// Started provider searches.
    pub searches: u32,
}

/// A peer that is known to have some of a session's blocks.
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
    /// The first few wanted blocks that no responsive peer offers.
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
    has_size_sample: bool,
    /// The mean size of the children of the block being stored; 0 if unknown.
    pub(super) next_bytes: u32,
    pub(super) last_block: Option<Instant>,
    pub(super) bytes: u64,
    pub(super) duplicate_bytes: u64,
    /// Blocks that peers sent in messages over the limit, with the message's length.
    pub(super) too_large: Vec<(Cid, u64)>,
    /// The session's API request, for [`BitswapClient::waits`](super::BitswapClient::waits).
    pub(super) request: Option<Arc<str>>,
    pub(super) http: HttpState,
    /// Whether the session asks outsiders even on a private node.
    pub(super) asks_outside: bool,
    /// Whether the session, on a member of a public cluster, still asks only members.
    pub(super) asks_members_first: bool,
    pub(super) sharing: Sharing,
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
            has_size_sample: false,
            next_bytes: 0,
            last_block: None,
            bytes: 0,
            duplicate_bytes: 0,
            too_large: Vec::new(),
            request: None,
            http: HttpState::default(),
            asks_outside: false,
            asks_members_first: false,
            sharing: Sharing::new(&root),
        }
    }

    /// Whether the session may ask only admitted peers on a node of this privacy.
    pub(super) fn is_confined(&self, privacy: Privacy) -> bool {
        !self.asks_outside && (privacy == Privacy::Private || self.asks_members_first)
    }

    /// The expected size of a block, in bytes.
    pub(super) fn block_bytes(&self) -> usize {
        self.size as usize + FRAMING_BYTES
    }

    /// The expected size of a block; `None` until one has arrived.
    pub(super) fn known_block_bytes(&self) -> Option<usize> {
        self.has_size_sample.then(|| self.block_bytes())
    }

    /// Records a delivered block: updates the size estimate and makes `peer` a partner.
    pub(super) fn record_block(&mut self, peer: PeerId, bytes: u32, now: Instant) {
        let sample = f64::from(bytes);
        self.size = if self.has_size_sample {
            self.size + SIZE_WEIGHT * (sample - self.size)
        } else {
            sample.max(MIN_INITIAL_BYTES)
        };
        self.size = self
            .size
            .max(f64::from(std::mem::take(&mut self.next_bytes)));
        self.has_size_sample = true;

        if let Some(before) = self.last_block.replace(now) {
            let gap = now.saturating_duration_since(before);
            self.sharing.record_block(bytes, gap);
        }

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
            providers: self.providers + self.http.router_providers.len(),
            searches: self.searches,
        }
    }

    pub(super) fn clear_timers(&mut self) {
        self.next_probe = None;
        self.next_search = None;
        self.next_round = None;
    }

    /// Whether requests may be hedged: duplicates must stay within a fifth of the received bytes.
    pub(super) fn may_hedge(&self) -> bool {
        self.duplicate_bytes * 5 <= self.bytes + HEDGE_CREDIT_BYTES
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.wants.is_empty() {
            return None;
        }
        let next_check = self.sharing.next_check();
        [
            self.next_probe,
            self.next_search,
            self.next_round,
            next_check,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
