//! Sans-IO: the Bitswap server: peers' wantlists and the order of replies, by fair queueing between
//! peers and by priority for each.
//!
//! The caller looks up the size of every wanted block, passes both to [`BitswapServer::wants`],
//! takes replies with [`BitswapServer::pop`] and reports them with [`BitswapServer::sent`].

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
};

use smallvec::SmallVec;

use ipfs_kit_base::{Cid, PeerId, cid::Multihash};

use super::message::{BLOCK_OVERHEAD, Version, WantKind, WantlistEntry};

/// Limits of [`BitswapServer`].
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    /// Maximum number of wantlist entries per peer.
    pub wants_per_peer: usize,
    /// A block of at most this many bytes is sent instead of a HAVE.
    pub inline_bytes: u32,
    /// Approximate size of a full reply.
    pub reply_bytes: usize,
    /// Maximum outstanding bytes (popped but not yet sent) per peer. The share shrinks when other
    /// peers have many.
    pub peer_bytes: usize,
    /// Maximum outstanding bytes across all peers.
    pub total_bytes: usize,
    /// Maximum number of outstanding replies per peer.
    pub peer_jobs: usize,
}

impl Default for ServerLimits {
    fn default() -> Self {
        ServerLimits {
            wants_per_peer: 1024,
            inline_bytes: 1024,
            reply_bytes: 1024 * 1024,
            peer_bytes: 4 * 1024 * 1024,
            total_bytes: 64 * 1024 * 1024,
            peer_jobs: 16,
        }
    }
}

/// A wantlist entry with the size of its block in the store.
#[derive(Clone, Copy, Debug)]
pub struct SizedEntry {
    /// The entry.
    pub entry: WantlistEntry,
    /// The block's size in bytes, `None` when it is not stored.
    pub size: Option<u32>,
}

/// A reply to assemble and send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyJob {
    /// The recipient.
    pub peer: PeerId,
    /// Blocks to send; the flag asks for a DONT_HAVE if the block has been removed meanwhile.
    pub blocks: Vec<(Cid, bool)>,
    /// HAVE (true) and DONT_HAVE.
    pub presences: Vec<(Cid, bool)>,
    /// The reply's outstanding bytes, to be released with [`BitswapServer::sent`].
    pub bytes: usize,
    /// Bytes still queued for the peer.
    pub pending_bytes: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseKind {
    Block,
    Have,
    DontHave,
}

#[derive(Debug)]
struct QueuedResponse {
    cid: Cid,
    response: ResponseKind,
    bytes: usize,
    send_dont_have: bool,
}

/// Position in a peer's queue: by priority, then by age.
type QueueKey = (Reverse<i32>, u64);

/// An entry of a peer's wantlist.
#[derive(Debug)]
struct Want {
    kind: WantKind,
    priority: i32,
    send_dont_have: bool,
    seq: u64,
    /// The position of the want's response in the queue, if one is queued.
    queue_key: Option<QueueKey>,
    /// The block is not in the store. The want is answered when the block arrives.
    missing: bool,
}

/// A block in an outstanding reply.
#[derive(Debug)]
struct Sending {
    kind: WantKind,
    priority: i32,
    send_dont_have: bool,
    size: u32,
    /// The block was requested again meanwhile, which matters only if the reply fails.
    requested_again: bool,
}

/// The server's state of one peer.
#[derive(Debug)]
struct Ledger {
    version: Version,
    wants: HashMap<Cid, Want>,
    sending: HashMap<Cid, Sending>,
    /// Outstanding replies, the oldest first: their bytes and blocks.
    popped: VecDeque<(usize, Vec<Cid>)>,
    /// Wants for missing blocks, in eviction order: by priority, then by age.
    missing: BTreeMap<(i32, u64), Cid>,
    queue: BTreeMap<QueueKey, QueuedResponse>,
    queued_bytes: usize,
    /// The bytes of the outstanding replies.
    outstanding: usize,
    /// The number of outstanding replies.
    jobs: usize,
    /// Virtual time of fair queueing: bytes served, advanced after idle times.
    served: u64,
}

impl Ledger {
    /// Whether the next response fits into the peer's `share` of outstanding bytes. A peer without
    /// any gets a response of any size, or of up to `reserve` bytes when no share is left.
    fn has_capacity(&self, share: usize, reserve: usize) -> bool {
        let next = self
            .queue
            .first_key_value()
            .map_or(0, |(_, queued)| queued.bytes);
        match self.outstanding {
            0 => share > 0 || next <= reserve,
            outstanding => outstanding + next <= share,
        }
    }
}

/// Bytes beyond [`ServerLimits::total_bytes`] for peers without outstanding replies, so that peers
/// that do not read cannot block them.
const RESERVE_BYTES: usize = 64 * 1024 * 1024;
/// The largest response that may use [`RESERVE_BYTES`].
const RESERVE_BYTES_PER_PEER: usize = 1024 * 1024 + BLOCK_OVERHEAD;

/// The multihash code of CIDs that contain their data. Wants for them are ignored.
const IDENTITY_HASH: u64 = 0x00;

/// A queue of at most this many bytes is sent in replies of [`SMALL_REPLY_BYTES`]. Kubo wants 32
/// blocks at a time, and asks for more only when it has stored a whole message.
const SHORT_QUEUE_BYTES: usize = 64 * 1024;
const SMALL_REPLY_BYTES: usize = 8 * 1024;

/// The wantlists of all peers and the queue of responses.
#[derive(Debug)]
pub(crate) struct BitswapServer {
    limits: ServerLimits,
    peers: HashMap<PeerId, Ledger>,
    /// Peers with queued responses.
    active: HashSet<PeerId>,
    /// Peers that want a missing block, and their CID for it: it may be stored under another CID.
    waiting: HashMap<Multihash, SmallVec<(PeerId, Cid), 1>>,
    outstanding: usize,
    /// The virtual time of fair queueing, at which new and idle peers start.
    clock: u64,
    seq: u64,
}

impl BitswapServer {
    /// A server without wantlists.
    pub(crate) fn new(limits: ServerLimits) -> Self {
        BitswapServer {
            limits,
            peers: HashMap::new(),
            active: HashSet::new(),
            waiting: HashMap::new(),
            outstanding: 0,
            clock: 0,
            seq: 0,
        }
    }

    /// Number of peers with a wantlist.
    pub(crate) fn partners(&self) -> usize {
        self.peers
            .values()
            .filter(|ledger| !ledger.wants.is_empty())
            .count()
    }

    /// Number of wantlist entries of `peer`.
    #[cfg(test)]
    pub(crate) fn wants_of(&self, peer: &PeerId) -> usize {
        self.peers.get(peer).map_or(0, |ledger| ledger.wants.len())
    }

    /// The blocks that `peer` wants.
    pub(crate) fn wantlist(&self, peer: &PeerId) -> Vec<Cid> {
        self.peers
            .get(peer)
            .map(|ledger| ledger.wants.keys().copied().collect())
            .unwrap_or_default()
    }

    /// All peers that have sent a wantlist.
    pub(crate) fn peers(&self) -> Vec<PeerId> {
        self.peers.keys().copied().collect()
    }

    /// The missing blocks that `peer` wants.
    pub(crate) fn missing(&self, peer: &PeerId) -> Vec<Cid> {
        self.peers
            .get(peer)
            .map(|ledger| ledger.missing.values().copied().collect())
            .unwrap_or_default()
    }

    /// Adds a wantlist of `peer`, sent in protocol `version`; a `full` one replaces the earlier.
    pub(crate) fn wants(
        &mut self,
        peer: PeerId,
        version: Version,
        full: bool,
        entries: impl IntoIterator<Item = SizedEntry>,
    ) {
        let clock = self.clock;
        let ledger = self.peers.entry(peer).or_insert_with(|| Ledger {
            version,
            wants: HashMap::new(),
            sending: HashMap::new(),
            popped: VecDeque::new(),
            missing: BTreeMap::new(),
            queue: BTreeMap::new(),
            queued_bytes: 0,
            outstanding: 0,
            jobs: 0,
            served: clock,
        });
        ledger.version = version;

        if full {
            let all: Vec<Cid> = ledger.wants.keys().copied().collect();
            for sending in ledger.sending.values_mut() {
                sending.requested_again = false;
            }
            for cid in all {
                self.forget(&peer, &cid);
            }
        }

        for SizedEntry { entry, size } in entries {
            if entry.cancel {
                self.forget(&peer, &entry.cid);
                self.set_requested_again(&peer, &entry.cid, false);
            } else if entry.cid.hash().code() != IDENTITY_HASH {
                self.want(peer, entry, size);
            }
        }
    }

    /// Sets the `requested_again` flag of a block in an outstanding reply to the peer. Returns
    /// false if no such reply contains the block.
    fn set_requested_again(&mut self, peer: &PeerId, cid: &Cid, requested_again: bool) -> bool {
        let sending = self
            .peers
            .get_mut(peer)
            .and_then(|ledger| ledger.sending.get_mut(cid));
        let Some(sending) = sending else {
            return false;
        };

        sending.requested_again = requested_again;
        true
    }

    /// Adds or replaces a want, and queues its response. `size` is `None` for a missing block.
    fn want(&mut self, peer: PeerId, entry: WantlistEntry, size: Option<u32>) {
        if entry.kind == WantKind::Block && self.set_requested_again(&peer, &entry.cid, true) {
            return;
        }
        let Some(ledger) = self.peers.get(&peer) else {
            return;
        };

        let mut kind = entry.kind;
        if let Some(old) = ledger.wants.get(&entry.cid) {
            if old.kind == WantKind::Block {
                // A want-have does not replace a want-block.
                kind = WantKind::Block;
            }
            self.forget(&peer, &entry.cid);
        }
        if !self.evict_for(&peer, entry.priority) {
            return;
        }

        self.seq += 1;
        let seq = self.seq;
        let Some(ledger) = self.peers.get_mut(&peer) else {
            return;
        };
        let send_dont_have = entry.send_dont_have && ledger.version.has_presences();
        let want = Want {
            kind,
            priority: entry.priority,
            send_dont_have,
            seq,
            queue_key: None,
            missing: size.is_none(),
        };
        ledger.wants.insert(entry.cid, want);

        match size {
            Some(size) => self.enqueue_found(peer, entry.cid, size),
            None => {
                ledger.missing.insert((entry.priority, seq), entry.cid);
                let waiting = self.waiting.entry(*entry.cid.hash()).or_default();
                if !waiting.contains(&(peer, entry.cid)) {
                    waiting.push((peer, entry.cid));
                }
                if send_dont_have {
                    self.enqueue(peer, entry.cid, ResponseKind::DontHave, BLOCK_OVERHEAD);
                }
            }
        }
    }

    /// Frees a slot for a want of `priority`: evicts one for a missing block, else one of lower
    /// priority.
    fn evict_for(&mut self, peer: &PeerId, priority: i32) -> bool {
        let Some(ledger) = self.peers.get(peer) else {
            return false;
        };
        if ledger.wants.len() < self.limits.wants_per_peer {
            return true;
        }

        let victim = match (
            ledger.missing.values().next(),
            ledger.queue.last_key_value(),
        ) {
            (Some(cid), _) => *cid,
            (None, Some(((Reverse(lowest), _), queued))) if *lowest < priority => queued.cid,
            _ => return false,
        };
        self.forget(peer, &victim);
        true
    }

    /// Queues the response for a stored block: the block itself, or a HAVE.
    fn enqueue_found(&mut self, peer: PeerId, cid: Cid, size: u32) {
        let Some(ledger) = self.peers.get(&peer) else {
            return;
        };
        let Some(want) = ledger.wants.get(&cid) else {
            return;
        };

        let (response, bytes) = if want.kind == WantKind::Block || size <= self.limits.inline_bytes
        {
            (ResponseKind::Block, size as usize + BLOCK_OVERHEAD)
        } else {
            (ResponseKind::Have, BLOCK_OVERHEAD)
        };
        self.enqueue(peer, cid, response, bytes);
    }

    fn enqueue(&mut self, peer: PeerId, cid: Cid, response: ResponseKind, bytes: usize) {
        let clock = self.clock;
        let Some(ledger) = self.peers.get_mut(&peer) else {
            return;
        };
        let Some(want) = ledger.wants.get_mut(&cid) else {
            return;
        };

        let queue_key = (Reverse(want.priority), want.seq);
        want.queue_key = Some(queue_key);
        if ledger.queue.is_empty() {
            // An idle peer gains no credit.
            ledger.served = ledger.served.max(clock);
            self.active.insert(peer);
        }

        ledger.queued_bytes += bytes;
        let queued = QueuedResponse {
            cid,
            response,
            bytes,
            send_dont_have: want.send_dont_have,
        };
        if let Some(old) = ledger.queue.insert(queue_key, queued) {
            ledger.queued_bytes -= old.bytes;
        }
    }

    /// Removes a want and its queued response.
    fn forget(&mut self, peer: &PeerId, cid: &Cid) {
        let Some(ledger) = self.peers.get_mut(peer) else {
            return;
        };
        let Some(want) = ledger.wants.remove(cid) else {
            return;
        };

        if let Some(queued) = want
            .queue_key
            .and_then(|queue_key| ledger.queue.remove(&queue_key))
        {
            ledger.queued_bytes -= queued.bytes;
        }
        if ledger.queue.is_empty() {
            self.active.remove(peer);
        }

        if want.missing {
            ledger.missing.remove(&(want.priority, want.seq));
            self.remove_waiter(peer, cid);
        }
    }

    fn remove_waiter(&mut self, peer: &PeerId, cid: &Cid) {
        if let Some(waiting) = self.waiting.get_mut(cid.hash()) {
            waiting.retain(|waiting| *waiting != (*peer, *cid));
            if waiting.is_empty() {
                self.waiting.remove(cid.hash());
            }
        }
    }

    /// Queues a newly stored block for the peers that want its multihash, under any CID. True when
    /// there are any.
    pub(crate) fn came(&mut self, cid: &Cid, size: u32) -> bool {
        let Some(waiting) = self.waiting.remove(cid.hash()) else {
            return false;
        };

        for (peer, cid) in waiting {
            let Some(ledger) = self.peers.get_mut(&peer) else {
                continue;
            };
            let Some(want) = ledger.wants.get_mut(&cid) else {
                continue;
            };
            want.missing = false;
            ledger.missing.remove(&(want.priority, want.seq));
            self.enqueue_found(peer, cid, size);
        }
        true
    }

    /// Whether any peer wants a missing block.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The next reply: for the least served peer among those within their limits.
    pub(crate) fn pop(&mut self) -> Option<ReplyJob> {
        // A peer may use an eighth of the free bytes, so that many slow readers leave some for
        // others.
        let share = (self.limits.total_bytes.saturating_sub(self.outstanding) / 8)
            .min(self.limits.peer_bytes);
        let reserve = if self.outstanding < self.limits.total_bytes + RESERVE_BYTES {
            RESERVE_BYTES_PER_PEER
        } else {
            0
        };

        let peer = self
            .active
            .iter()
            .filter_map(|p| self.peers.get(p).map(|ledger| (ledger, p)))
            .filter(|(ledger, _)| {
                ledger.jobs < self.limits.peer_jobs && ledger.has_capacity(share, reserve)
            })
            .min_by_key(|(ledger, p)| (ledger.served, **p))
            .map(|(_, p)| *p)?;

        self.pop_for(peer, share)
    }

    /// Takes one reply from the peer's queue, within its `share` of outstanding bytes.
    fn pop_for(&mut self, peer: PeerId, share: usize) -> Option<ReplyJob> {
        let ledger = self.peers.get_mut(&peer)?;
        let mut job = ReplyJob {
            peer,
            blocks: Vec::new(),
            presences: Vec::new(),
            bytes: 0,
            pending_bytes: 0,
        };

        let mut max_bytes = self
            .limits
            .reply_bytes
            .min(share.saturating_sub(ledger.outstanding));
        if ledger.queued_bytes <= SHORT_QUEUE_BYTES {
            max_bytes = max_bytes.min(SMALL_REPLY_BYTES);
        }

        while let Some(first) = ledger.queue.first_entry() {
            if job.bytes > 0 && job.bytes + first.get().bytes > max_bytes {
                break;
            }
            let queued = first.remove();
            ledger.queued_bytes -= queued.bytes;
            job.bytes += queued.bytes;
            match queued.response {
                ResponseKind::Block => job.blocks.push((queued.cid, queued.send_dont_have)),
                ResponseKind::Have => job.presences.push((queued.cid, true)),
                ResponseKind::DontHave => job.presences.push((queued.cid, false)),
            }

            if queued.response == ResponseKind::DontHave {
                // The want stays: the block is sent when it is stored.
                if let Some(want) = ledger.wants.get_mut(&queued.cid) {
                    want.queue_key = None;
                }
            } else if let Some(want) = ledger.wants.remove(&queued.cid)
                && queued.response == ResponseKind::Block
            {
                let Want { kind, priority, .. } = want;
                let size = (queued.bytes - BLOCK_OVERHEAD) as u32;
                let sending = Sending {
                    kind,
                    priority,
                    send_dont_have: queued.send_dont_have,
                    size,
                    requested_again: false,
                };
                ledger.sending.insert(queued.cid, sending);
            }
        }
        if ledger.queue.is_empty() {
            self.active.remove(&peer);
        }

        self.clock = self.clock.max(ledger.served);
        ledger.served += job.bytes as u64;
        ledger.outstanding += job.bytes;
        ledger.jobs += 1;
        ledger
            .popped
            .push_back((job.bytes, job.blocks.iter().map(|(cid, _)| *cid).collect()));
        self.outstanding += job.bytes;
        job.pending_bytes = i32::try_from(ledger.queued_bytes).unwrap_or(i32::MAX);
        Some(job)
    }

    /// Reports a popped reply of `bytes` as sent.
    pub(crate) fn sent(&mut self, peer: &PeerId, bytes: usize) {
        self.release(peer, bytes);
    }

    /// Reports a popped reply of `bytes` as failed: those of its blocks that were requested again
    /// are queued.
    pub(crate) fn failed(&mut self, peer: &PeerId, bytes: usize) {
        for (cid, sending) in self.release(peer, bytes) {
            let Sending {
                kind,
                priority,
                send_dont_have,
                size,
                requested_again,
            } = sending;
            if requested_again {
                self.want(
                    *peer,
                    WantlistEntry {
                        cid,
                        priority,
                        kind,
                        cancel: false,
                        send_dont_have,
                    },
                    Some(size),
                );
            }
        }
    }

    /// Removes an outstanding reply, identified by its size, and returns its blocks.
    fn release(&mut self, peer: &PeerId, bytes: usize) -> Vec<(Cid, Sending)> {
        self.outstanding = self.outstanding.saturating_sub(bytes);
        let Some(ledger) = self.peers.get_mut(peer) else {
            return Vec::new();
        };
        ledger.outstanding = ledger.outstanding.saturating_sub(bytes);
        ledger.jobs = ledger.jobs.saturating_sub(1);

        let job = ledger
            .popped
            .iter()
            .position(|(popped, _)| *popped == bytes);
        let blocks = job
            .and_then(|job| ledger.popped.remove(job))
            .map(|(_, blocks)| blocks)
            .unwrap_or_default();
        blocks
            .into_iter()
            .filter_map(|cid| Some((cid, ledger.sending.remove(&cid)?)))
            .collect()
    }

    /// Reports that a block of a popped reply was removed from the store before it was read. The
    /// caller sends the DONT_HAVE; the want is restored as one for a missing block.
    pub(crate) fn vanished(&mut self, peer: &PeerId, cid: &Cid) {
        let Some(ledger) = self.peers.get_mut(peer) else {
            return;
        };
        let Some(Sending { kind, priority, .. }) = ledger.sending.remove(cid) else {
            return;
        };

        self.want(
            *peer,
            WantlistEntry {
                cid: *cid,
                priority,
                kind,
                cancel: false,
                send_dont_have: false,
            },
            None,
        );
    }

    /// Whether outstanding replies exceed their memory limit, so that writes need shorter timeouts.
    pub(crate) fn is_crowded(&self) -> bool {
        self.outstanding >= self.limits.total_bytes
    }

    /// Removes a disconnected peer. Its popped replies are still reported with
    /// [`BitswapServer::sent`].
    pub(crate) fn gone(&mut self, peer: &PeerId) {
        let Some(ledger) = self.peers.remove(peer) else {
            return;
        };
        self.active.remove(peer);
        for cid in ledger.missing.values() {
            self.remove_waiter(peer, cid);
        }
    }
}

#[cfg(test)]
mod tests;
