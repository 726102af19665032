//! Blocks that pass through this node: they are fetched for a reader, stay in memory for a short
//! time, and are not stored.
//!
//! Other readers of the same content get them from here. Nothing relies on them: a reader whose
//! block was evicted fetches it again.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Cid, LinkedBlock, cid::Multihash, time};

use super::OVERHEAD_BYTES;

/// Capacity for leaves that were fetched ahead: the windows of two prefetches.
const UNREAD_BYTES: usize = 64 << 20;
/// Capacity for leaves that were read. A prefetch may be behind its reader, and ranges of a file
/// share blocks.
const READ_BYTES: usize = 16 << 20;
/// Capacity for blocks with links, which every request for a path or range reads again.
const BRANCH_BYTES: usize = 16 << 20;
/// The memory is freed when no block has arrived for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The in-memory buffer of blocks in transit.
#[derive(Default)]
pub struct Transit {
    state: Mutex<State>,
    was_used: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The blocks that are being fetched, each with its number of readers.
    expected: HashMap<Multihash, usize>,
    unread: Queue<UNREAD_BYTES>,
    read: Queue<READ_BYTES>,
    branches: Queue<BRANCH_BYTES>,
    last_arrival: Option<Instant>,
}

/// The guard of [`Transit::expect`].
pub struct Expected<'a> {
    transit: &'a Transit,
    hash: Multihash,
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        let mut state = self.transit.state();
        match state.expected.get_mut(&self.hash) {
            Some(readers) if *readers > 1 => *readers -= 1,
            _ => drop(state.expected.remove(&self.hash)),
        }
    }
}

impl Transit {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Keeps a block that arrives from the network out of the store, while the guard is held.
    pub fn expect(&self, cid: &Cid) -> Expected<'_> {
        self.was_used.store(true, Relaxed);
        *self.state().expected.entry(*cid.hash()).or_default() += 1;
        Expected {
            transit: self,
            hash: *cid.hash(),
        }
    }

    /// Whether any fetched block may have been kept out of the store.
    pub fn was_used(&self) -> bool {
        self.was_used.load(Relaxed)
    }

    /// Moves the expected blocks from `blocks` into the buffer, and drops those that it holds
    /// already.
    pub(crate) fn take_expected(&self, blocks: &mut Vec<LinkedBlock>) {
        if !self.was_used() {
            return;
        }

        let mut state = self.state();
        blocks.retain(|new| {
            let hash = *new.block.cid().hash();
            if !state.expected.contains_key(&hash) {
                return state.get(&hash).is_none();
            }

            // A slice would keep its whole message in memory.
            let bytes = Bytes::copy_from_slice(new.block.data());
            if new.links.is_empty() {
                state.unread.put(hash, bytes);
            } else {
                state.branches.put(hash, bytes);
            }
            state.last_arrival = Some(time::now());
            false
        });
    }

    pub fn get(&self, cid: &Cid) -> Option<Bytes> {
        if !self.was_used() {
            return None;
        }
        self.state().get(cid.hash())
    }

    /// Whether the block is here, and has no links.
    pub fn has_leaf(&self, cid: &Cid) -> bool {
        let state = self.state();
        state.unread.blocks.contains(cid.hash()) || state.read.blocks.contains(cid.hash())
    }

    /// Marks a leaf as read, which frees capacity for further leaves that are fetched ahead.
    pub fn mark_read(&self, cid: &Cid) {
        let mut state = self.state();
        if let Some(bytes) = state.unread.remove(cid.hash()) {
            state.read.put(*cid.hash(), bytes);
        }
    }

    pub fn remove(&self, cid: &Cid) {
        let mut state = self.state();
        state.unread.remove(cid.hash());
        state.read.remove(cid.hash());
        state.branches.remove(cid.hash());
    }

    pub fn clear(&self) {
        let mut state = self.state();
        let expected = std::mem::take(&mut state.expected);
        *state = State {
            expected,
            ..State::default()
        };
    }

    pub fn clear_if_idle(&self) {
        let is_idle = self
            .state()
            .last_arrival
            .is_some_and(|last| last.elapsed() >= IDLE_TIMEOUT);
        if is_idle {
            self.clear();
        }
    }
}

impl State {
    fn get(&mut self, hash: &Multihash) -> Option<Bytes> {
        self.unread
            .blocks
            .peek(hash)
            .or(self.read.blocks.get(hash))
            .or(self.branches.blocks.get(hash))
            .cloned()
    }
}

/// The most recent blocks that fit into `MAX_BYTES`.
struct Queue<const MAX_BYTES: usize> {
    blocks: LruCache<Multihash, Bytes>,
    bytes: usize,
}

impl<const MAX_BYTES: usize> Default for Queue<MAX_BYTES> {
    fn default() -> Self {
        Queue {
            blocks: LruCache::unbounded(),
            bytes: 0,
        }
    }
}

impl<const MAX_BYTES: usize> Queue<MAX_BYTES> {
    fn put(&mut self, hash: Multihash, bytes: Bytes) {
        self.remove(&hash);
        self.bytes += weight(&bytes);
        self.blocks.put(hash, bytes);

        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.blocks.pop_lru()
        {
            self.bytes -= weight(&oldest);
        }
    }

    fn remove(&mut self, hash: &Multihash) -> Option<Bytes> {
        let bytes = self.blocks.pop(hash)?;
        self.bytes -= weight(&bytes);
        Some(bytes)
    }
}

fn weight(bytes: &Bytes) -> usize {
    bytes.len() + OVERHEAD_BYTES as usize
}
