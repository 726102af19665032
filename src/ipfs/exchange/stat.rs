//! Counters of the exchange.

use std::{
    num::NonZeroUsize,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use lru::LruCache;
use parking_lot::Mutex;
use serde::Serialize;

use ipfs_kit_base::PeerId;

/// Maximum number of peers with a ledger.
const MAX_LEDGERS: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

/// The exchange's counters since the node started, and its gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ExchangeStat {
    /// Wanted blocks received.
    pub blocks_received: u64,
    /// Bytes of the wanted blocks received.
    pub bytes_received: u64,
    /// Blocks received that were already stored or no longer wanted.
    pub duplicate_blocks: u64,
    /// Bytes of the duplicate blocks.
    pub duplicate_bytes: u64,
    /// Unrequested blocks received, which are dropped.
    pub unasked_blocks: u64,
    /// Bytes of the unrequested blocks.
    pub unasked_bytes: u64,
    /// Blocks sent to peers.
    pub blocks_sent: u64,
    /// Bytes of the blocks sent.
    pub bytes_sent: u64,
    /// HAVE and DONT_HAVE sent to peers.
    pub presences_sent: u64,
    /// Messages received.
    pub messages_received: u64,
    /// Messages sent.
    pub messages_sent: u64,
    /// Blocks requested from a second peer because the first was late.
    pub hedges: u64,
    /// Blocks this node wants now.
    pub wants: u64,
    /// Peers that want blocks from this node now.
    pub partners: u64,
}

/// The counters behind [`ExchangeStat`].
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) received: BlockCounter,
    pub(super) duplicates: BlockCounter,
    pub(super) unasked: BlockCounter,
    pub(super) sent: BlockCounter,
    pub(super) presences_sent: AtomicU64,
    pub(super) messages_received: AtomicU64,
    pub(super) messages_sent: AtomicU64,
    pub(super) ledgers: Ledgers,
}

/// The Bitswap traffic with one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// Bytes of blocks sent to the peer.
    pub sent_bytes: u64,
    /// Bytes of wanted blocks received from the peer.
    pub received_bytes: u64,
    /// Messages with blocks, both ways.
    pub exchanges: u64,
}

/// The ledgers of the peers that exchanged blocks most recently.
#[derive(Debug)]
pub(super) struct Ledgers(Mutex<LruCache<PeerId, Ledger>>);

impl Default for Ledgers {
    fn default() -> Self {
        Ledgers(Mutex::new(LruCache::new(MAX_LEDGERS)))
    }
}

impl Ledgers {
    /// Counts one exchange with `peer`, and applies `change` to its ledger.
    pub(super) fn change(&self, peer: PeerId, change: impl FnOnce(&mut Ledger)) {
        let mut all = self.0.lock();
        let ledger = all.get_or_insert_mut(peer, Ledger::default);
        ledger.exchanges += 1;
        change(ledger);
    }

    pub(super) fn of(&self, peer: &PeerId) -> Ledger {
        self.0.lock().peek(peer).copied().unwrap_or_default()
    }
}

/// Counts blocks and their bytes.
#[derive(Debug, Default)]
pub(super) struct BlockCounter {
    blocks: AtomicU64,
    bytes: AtomicU64,
}

impl BlockCounter {
    pub(super) fn add(&self, blocks: u64, bytes: u64) {
        self.blocks.fetch_add(blocks, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }
}

impl Counters {
    /// Reads the counters. The caller fills in `hedges`, `wants` and `partners`.
    pub(super) fn read(&self) -> ExchangeStat {
        let pair = |p: &BlockCounter| (p.blocks.load(Relaxed), p.bytes.load(Relaxed));
        let (blocks_received, bytes_received) = pair(&self.received);
        let (duplicate_blocks, duplicate_bytes) = pair(&self.duplicates);
        let (unasked_blocks, unasked_bytes) = pair(&self.unasked);
        let (blocks_sent, bytes_sent) = pair(&self.sent);

        ExchangeStat {
            blocks_received,
            bytes_received,
            duplicate_blocks,
            duplicate_bytes,
            unasked_blocks,
            unasked_bytes,
            blocks_sent,
            bytes_sent,
            presences_sent: self.presences_sent.load(Relaxed),
            messages_received: self.messages_received.load(Relaxed),
            messages_sent: self.messages_sent.load(Relaxed),
            hedges: 0,
            wants: 0,
            partners: 0,
        }
    }
}
