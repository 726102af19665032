//! An in-memory cache of recently read values: an adaptive replacement cache ([`arc`]) behind a
//! lock, with statistics.
//!
//! Its values never exceed its capacity. Start with [`Cache::get`].

mod arc;
mod disk;
mod transit;

use std::hash::Hash;

use parking_lot::{Mutex, MutexGuard};

use self::arc::AdaptiveCache;
pub use self::disk::{DiskCache, ReaderId};
pub(crate) use self::transit::Transit;

/// Memory per value beside its own bytes: list and table entries, and the allocation's header.
const OVERHEAD_BYTES: u64 = 256;

/// Statistics of a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStat {
    /// Hits since the start.
    pub hits: u64,
    /// Misses since the start.
    pub misses: u64,
    /// Cached values.
    pub entries: u64,
    /// Bytes in use.
    pub bytes: u64,
    /// Capacity, in bytes.
    pub capacity: u64,
    /// Target size of values used only once, in bytes; the cache adapts it.
    pub recent_bytes: u64,
}

struct CacheState<K: Hash + Eq, V> {
    cache: AdaptiveCache<K, V>,
    hits: u64,
    misses: u64,
}

/// A cache of limited total size.
pub(super) struct Cache<K: Hash + Eq, V> {
    capacity: u64,
    state: Mutex<CacheState<K, V>>,
}

impl<K: Hash + Eq + Clone, V: Clone> Cache<K, V> {
    /// An empty cache of `capacity` bytes; 0 turns it off.
    pub(super) fn new(capacity: u64) -> Self {
        Cache {
            capacity,
            state: Mutex::new(CacheState {
                cache: AdaptiveCache::new(capacity),
                hits: 0,
                misses: 0,
            }),
        }
    }

    /// Returns a value and counts a hit or miss.
    pub(super) fn get(&self, key: &K) -> Option<V> {
        if self.capacity == 0 {
            return None;
        }

        let mut state = self.lock();
        let found = state.cache.get(key);
        match found {
            Some(_) => state.hits += 1,
            None => state.misses += 1,
        }
        found
    }

    /// Inserts a value of `bytes` bytes after a miss.
    pub(super) fn put(&self, key: K, value: V, bytes: usize) {
        if self.capacity > 0 {
            self.lock()
                .cache
                .put(key, value, bytes as u64 + OVERHEAD_BYTES);
        }
    }

    /// Removes values.
    pub(super) fn remove<'a>(&self, keys: impl IntoIterator<Item = &'a K>)
    where
        K: 'a,
    {
        let mut keys = keys.into_iter().peekable();
        if self.capacity > 0 && keys.peek().is_some() {
            let mut state = self.lock();
            keys.for_each(|key| state.cache.remove(key));
        }
    }

    pub(super) fn stat(&self) -> CacheStat {
        let state = self.lock();
        let (entries, bytes) = state.cache.size();
        CacheStat {
            hits: state.hits,
            misses: state.misses,
            entries: entries as u64,
            bytes,
            capacity: self.capacity,
            recent_bytes: state.cache.target(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CacheState<K, V>> {
        self.state.lock()
    }
}
