//! Sans-IO: the other members that read the same content, and the blocks that they want.
//! [`sharing`](super::sharing) divides the work among them.
//!
//! Readers tell each other their plans by want-haves with two reserved priorities. A reader shows
//! *interest* in each block that it lacks, and *claims* one when it requests it for all.

use std::{
    num::NonZeroUsize,
    time::{Duration, Instant},
};

use lru::LruCache;

use ipfs_kit_base::{
    Cid, PeerId,
    backoff::Backoff,
    dag::{hamt::hash_name, outline::Fingerprint},
};

use super::{BitswapClient, SessionId, sharing::Stage};
use crate::exchange::message::{WantKind, WantlistEntry};

/// The priority of a want-have that claims its block.
const CLAIM_PRIORITY: i32 = i32::MAX;
/// The priority of a want-have that shows interest.
const INTEREST_PRIORITY: i32 = i32::MAX - 1;
/// The highest priority of other wantlist entries.
pub(super) const MAX_PRIORITY: i32 = i32::MAX - 2;

/// Sessions with smaller blocks share nothing: the messages about a block would cost as much.
pub(super) const MIN_SHARED_BLOCK_BYTES: usize = 16 * 1024;
/// A session requests up to this much from a member before it knows the other readers.
pub(super) const UNSHARED_BYTES: usize = 1024 * 1024;

const MAX_GROUPS: NonZeroUsize = NonZeroUsize::new(256).expect("it is not 0");
/// The blocks for which the interests of others are remembered.
const MAX_INTERESTS: NonZeroUsize = NonZeroUsize::new(2_048).expect("it is not 0");
/// The readers of a group. A further one replaces the one that came first.
const MAX_READERS: usize = 16;
/// The sources that a group asks for readers within [`SEARCH_INTERVAL`].
const MAX_SEARCHES: usize = 4;
/// How often a source is asked again, which keeps this node on its list.
const SEARCH_INTERVAL: Duration = Duration::from_secs(30);
/// A reader that has neither wanted nor offered a block for this long has left.
const READER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the others do not rely on a reader that was late.
const AVOIDANCE: Backoff = Backoff {
    base: Duration::from_secs(4),
    max: Duration::from_secs(60),
};

/// What this node knows of other readers.
#[derive(Debug)]
pub(super) struct Readers {
    /// This node's peer ID. Without it, nothing is shared.
    pub(super) own: Option<PeerId>,
    /// By the fingerprint of the content's root.
    groups: LruCache<Fingerprint, Group>,
    interests: LruCache<Cid, Vec<Interest>>,
    /// The sources that the caller has to ask for the readers of some content.
    searches: Vec<(Fingerprint, PeerId)>,
}

/// The readers of one content. It outlasts sessions, as a pull may have one for each file.
#[derive(Debug, Default)]
struct Group {
    readers: Vec<PeerId>,
    /// The sources that were asked for readers, and when.
    asked: Vec<(PeerId, Instant)>,
    /// Whether sessions wait for the first answer.
    is_forming: bool,
}

/// Another reader's want for a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Interest {
    pub(super) reader: PeerId,
    pub(super) rank: u64,
    pub(super) is_claim: bool,
}

/// How a peer has behaved as a reader.
#[derive(Debug, Default)]
pub(super) struct ReaderRecord {
    /// When it last wanted or offered a block.
    pub(super) last_active: Option<Instant>,
    /// When it last came to want a block that this node was waiting for.
    pub(super) last_close_behind: Option<Instant>,
    /// Since when it has left this node's interests without any answer.
    pub(super) unanswered_since: Option<Instant>,
    /// When it last offered a block that it had claimed.
    pub(super) last_relay: Option<Instant>,
    avoided_until: Option<Instant>,
    /// How often it was late, without a long pause in between.
    delays: u32,
}

impl ReaderRecord {
    /// Whether others may wait for this reader.
    pub(super) fn is_reliable(&self, patience: Duration, now: Instant) -> bool {
        self.avoided_until.is_none_or(|until| until <= now)
            && self.unanswered_since.is_none_or(|at| now < at + patience)
    }

    /// Stops relying on a reader that is late, for longer each time.
    pub(super) fn avoid(&mut self, now: Instant) {
        match self.avoided_until {
            Some(until) if now < until => return,
            Some(until) if now < until + AVOIDANCE.max => self.delays += 1,
            _ => self.delays = 1,
        }
        self.avoided_until = Some(now + AVOIDANCE.wait(self.delays, 0.0));
    }
}

/// Among the readers that want a block, the one with the highest rank fetches it.
pub(super) fn rank(cid: &Cid, reader: &PeerId) -> u64 {
    hash_name(&[cid.hash().digest(), &reader.to_bytes()].concat())
}

impl Readers {
    pub(super) fn new() -> Self {
        Readers {
            own: None,
            groups: LruCache::sparse(MAX_GROUPS),
            interests: LruCache::sparse(MAX_INTERESTS),
            searches: Vec::new(),
        }
    }

    pub(super) fn interests_in(&self, cid: &Cid) -> &[Interest] {
        self.interests.peek(cid).map_or(&[], Vec::as_slice)
    }

    /// Forgets who wants a block that this node no longer does.
    pub(super) fn forget(&mut self, cid: &Cid) {
        if !self.interests.is_empty() {
            self.interests.pop(cid);
        }
    }

    fn add_interest(&mut self, cid: Cid, reader: PeerId, is_claim: bool) {
        let interests = self.interests.get_or_insert_mut(cid, Vec::new);
        interests.retain(|interest| interest.reader != reader);
        if interests.len() < MAX_READERS {
            interests.push(Interest {
                reader,
                rank: rank(&cid, &reader),
                is_claim,
            });
        }
    }

    fn remove_interest(&mut self, cid: &Cid, is_over: impl Fn(&Interest) -> bool) {
        let Some(interests) = self.interests.peek_mut(cid) else {
            return;
        };

        interests.retain(|interest| !is_over(interest));
        if interests.is_empty() {
            self.interests.pop(cid);
        }
    }
}

impl BitswapClient {
    /// Lets the sessions share their work with other members. `own` is this node.
    pub(crate) fn share_as(&mut self, own: PeerId) {
        self.readers.own = Some(own);
    }

    /// Lets a session share with the readers of `root`, in place of those of its own root.
    pub(crate) fn set_content(&mut self, id: SessionId, root: &Cid) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.sharing.content = Fingerprint::of(root);
        }
    }

    /// The sources to ask for the readers of some content. The caller reports each reader with
    /// [`BitswapClient::add_reader`], and then calls [`BitswapClient::readers_found`].
    pub(crate) fn take_reader_searches(&mut self) -> Vec<(Fingerprint, PeerId)> {
        std::mem::take(&mut self.readers.searches)
    }

    /// Reports the end of a search for readers.
    pub(crate) fn readers_found(&mut self, content: Fingerprint, now: Instant) {
        if let Some(group) = self.readers.groups.peek_mut(&content) {
            group.is_forming = false;
        }
        self.schedule_blocked(now);
    }

    /// Adds a connected member that reads `content`. Returns whether this node has read it too.
    pub(crate) fn add_reader(
        &mut self,
        content: Fingerprint,
        reader: PeerId,
        now: Instant,
    ) -> bool {
        let Some(group) = self.readers.groups.peek_mut(&content) else {
            return false;
        };
        let Some(peer) = self.peers.get_mut(&reader) else {
            return false;
        };

        peer.as_reader.last_active = Some(now);
        group.readers.retain(|other| *other != reader);
        if group.readers.len() >= MAX_READERS {
            group.readers.remove(0);
        }
        group.readers.push(reader);

        let sessions: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(_, session)| session.sharing.content == content)
            .map(|(id, _)| *id)
            .collect();
        for id in sessions {
            self.schedule(id, now);
        }
        true
    }

    /// The members that read `content` now.
    pub(super) fn readers_of(&self, content: &Fingerprint, now: Instant) -> Vec<PeerId> {
        let Some(group) = self.readers.groups.peek(content) else {
            return Vec::new();
        };

        let is_active = |id: &PeerId| {
            let peer = self.peers.get(id).filter(|peer| peer.reachable());
            let last_active = peer.and_then(|peer| peer.as_reader.last_active);
            self.admitted.peers.contains(id)
                && last_active.is_some_and(|at| now < at + READER_TIMEOUT)
        };
        group.readers.iter().copied().filter(is_active).collect()
    }

    /// Looks for other readers at a member that a large read is about to request a block from.
    /// Returns whether the request has to wait for them.
    pub(super) fn search_readers(&mut self, id: SessionId, source: PeerId, now: Instant) -> bool {
        let Some(session) = self.sessions.get(&id) else {
            return false;
        };

        let bytes = session.block_bytes();
        let wants = session.wants.len();
        let is_large =
            bytes >= MIN_SHARED_BLOCK_BYTES && wants > 1 && wants * bytes > UNSHARED_BYTES;
        if !is_large || self.readers.own.is_none() || !self.admitted.peers.contains(&source) {
            return false;
        }

        let content = session.sharing.content;
        let group = self
            .readers
            .groups
            .get_or_insert_mut(content, Group::default);
        let is_new = group
            .asked
            .last()
            .is_none_or(|(_, at)| *at + READER_TIMEOUT <= now);

        group.asked.retain(|(_, at)| now < *at + SEARCH_INTERVAL);
        if group.asked.len() < MAX_SEARCHES && group.asked.iter().all(|(peer, _)| *peer != source) {
            group.asked.push((source, now));
            group.is_forming |= is_new;
            self.readers.searches.push((content, source));
        }

        let pending_bytes = self.peers.get(&source).map_or(0, |peer| peer.inflight);
        group.is_forming && pending_bytes >= UNSHARED_BYTES
    }

    /// Learns the plans of another reader from the entries of its wantlist.
    pub(crate) fn note_wantlist(&mut self, id: PeerId, entries: &[WantlistEntry], now: Instant) {
        if self.readers.groups.is_empty() || !self.admitted.peers.contains(&id) {
            return;
        }
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };

        for entry in entries {
            let is_claim = entry.priority == CLAIM_PRIORITY;
            let is_plan = is_claim || entry.priority == INTEREST_PRIORITY;
            if is_plan && entry.kind == WantKind::Have && !entry.cancel {
                peer.as_reader.last_active = Some(now);
                if self.wants.contains_key(&entry.cid) {
                    peer.as_reader.last_close_behind = Some(now);
                }
                self.readers.add_interest(entry.cid, id, is_claim);
                continue;
            }

            // A reader cancels a claim when it has the block. Its HAVE may come much later, behind
            // other blocks.
            let awaits_have = entry.cancel && self.wants.contains_key(&entry.cid);
            self.readers.remove_interest(&entry.cid, |interest| {
                interest.reader == id && !(interest.is_claim && awaits_have)
            });
        }
    }

    /// Tells a reader this node's plan for a block, which follows from the want's stage.
    pub(super) fn tell_reader(&mut self, reader: PeerId, cid: Cid, now: Instant) {
        let Some(want) = self.wants.get(&cid) else {
            return;
        };
        if want.requests.contains(&reader) || want.have.contains(&reader) {
            return;
        }

        let priority = match want.shared.stage {
            Stage::Untold => return,
            Stage::Interested { .. } => INTEREST_PRIORITY,
            Stage::Claimed => CLAIM_PRIORITY,
            Stage::Alone => MAX_PRIORITY,
        };
        let is_first = !want.sent_to.contains(&reader);
        if is_first && let Some(peer) = self.peers.get_mut(&reader) {
            peer.as_reader.unanswered_since.get_or_insert(now);
        }

        let entry = WantlistEntry {
            cid,
            priority,
            kind: WantKind::Have,
            cancel: false,
            send_dont_have: true,
        };
        self.send_entry(reader, entry);
    }
}
