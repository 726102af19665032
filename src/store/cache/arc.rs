//! Sans-IO: an adaptive replacement cache (ARC) with weights in bytes.
//!
//! Megiddo and Modha, "ARC: A Self-Tuning, Low Overhead Replacement Cache", FAST 2003: one LRU list
//! for values used once, one for those used again, and for each a list of evicted keys, the ghosts.
//! A hit on a ghost shows which list was too short, and moves the target size. So a scan over all
//! blocks does not evict frequently used ones.

use std::hash::Hash;

use lru::LruCache;

/// Values larger than the capacity divided by this are not cached.
const LARGEST_SHARE: u64 = 8;

/// An LRU list and its total weight.
struct List<K: Hash + Eq, V> {
    items: LruCache<K, (V, u64)>,
    bytes: u64,
}

impl<K: Hash + Eq, V> List<K, V> {
    fn new() -> Self {
        List {
            items: LruCache::unbounded(),
            bytes: 0,
        }
    }

    fn push(&mut self, key: K, value: V, weight: u64) {
        self.bytes += weight;
        self.items.push(key, (value, weight));
    }

    fn take(&mut self, key: &K) -> Option<(V, u64)> {
        let (value, weight) = self.items.pop(key)?;
        self.bytes -= weight;
        Some((value, weight))
    }

    fn pop_oldest(&mut self) -> Option<(K, V, u64)> {
        let (key, (value, weight)) = self.items.pop_lru()?;
        self.bytes -= weight;
        Some((key, value, weight))
    }
}

/// An ARC cache (T1 `recent`, T2 `frequent`, B1 and B2 their ghosts). A ghost keeps a `G` of its
/// value.
pub(super) struct AdaptiveCache<K: Hash + Eq, V, G = ()> {
    capacity: u64,
    /// Target size of `recent`, in bytes.
    target: u64,
    /// The lower bound of `target`.
    min_target: u64,
    recent: List<K, V>,
    frequent: List<K, V>,
    recent_ghosts: List<K, G>,
    frequent_ghosts: List<K, G>,
    ghost_of: fn(V) -> G,
}

impl<K: Hash + Eq, V: Clone> AdaptiveCache<K, V> {
    /// An empty cache of at most `capacity` bytes.
    pub(super) fn new(capacity: u64) -> Self {
        AdaptiveCache::with_ghosts(capacity, drop)
    }
}

impl<K: Hash + Eq, V: Clone, G> AdaptiveCache<K, V, G> {
    /// As [`AdaptiveCache::new`], and remembers a part of each evicted value.
    pub(super) fn with_ghosts(capacity: u64, ghost_of: fn(V) -> G) -> Self {
        AdaptiveCache {
            capacity,
            target: 0,
            min_target: 0,
            recent: List::new(),
            frequent: List::new(),
            recent_ghosts: List::new(),
            frequent_ghosts: List::new(),
            ghost_of,
        }
    }

    /// Keeps at least `bytes` for values that were used once.
    pub(super) fn with_min_recent(self, bytes: u64) -> Self {
        AdaptiveCache {
            target: bytes,
            min_target: bytes,
            ..self
        }
    }

    /// Returns a value without counting a use.
    pub(super) fn peek(&mut self, key: &K) -> Option<&mut V> {
        self.recent
            .items
            .peek_mut(key)
            .or_else(|| self.frequent.items.peek_mut(key))
            .map(|(value, _)| value)
    }

    /// What is left of a value that was evicted after one use.
    pub(super) fn recent_ghost(&self, key: &K) -> Option<&G> {
        self.recent_ghosts.items.peek(key).map(|(ghost, _)| ghost)
    }

    /// Whether a value of this weight can be cached.
    pub(super) fn accepts(&self, weight: u64) -> bool {
        weight > 0 && weight <= self.capacity / LARGEST_SHARE
    }

    /// Returns a value and counts the use.
    pub(super) fn get(&mut self, key: &K) -> Option<V>
    where
        K: Clone,
    {
        if let Some((value, weight)) = self.recent.take(key) {
            self.frequent.push(key.clone(), value.clone(), weight);
            return Some(value);
        }
        self.frequent.items.get(key).map(|(value, _)| value.clone())
    }

    /// Inserts a value after a miss. An existing one stays, and a value that is too large is
    /// ignored.
    pub(super) fn put(&mut self, key: K, value: V, weight: u64) {
        self.put_evicting(key, value, weight, &mut |_| ());
    }

    /// As [`AdaptiveCache::put`], and reports the keys that it evicts.
    pub(super) fn put_evicting(
        &mut self,
        key: K,
        value: V,
        weight: u64,
        evicted: &mut dyn FnMut(&K),
    ) {
        let is_cached = self.recent.items.contains(&key) || self.frequent.items.contains(&key);
        if is_cached || !self.accepts(weight) {
            return;
        }

        let recent_ghost_bytes = self.recent_ghosts.bytes;
        let frequent_ghost_bytes = self.frequent_ghosts.bytes;
        // The fewer bytes of ghosts a list has, the more a hit there moves the target.
        let step = |hit: u64, other: u64| weight.max(weight.saturating_mul(other) / hit.max(1));
        if self.recent_ghosts.take(&key).is_some() {
            self.target =
                (self.target + step(recent_ghost_bytes, frequent_ghost_bytes)).min(self.capacity);
            self.evict_for(weight, false, evicted);
            self.frequent.push(key, value, weight);
        } else if self.frequent_ghosts.take(&key).is_some() {
            self.target = self
                .target
                .saturating_sub(step(frequent_ghost_bytes, recent_ghost_bytes))
                .max(self.min_target);
            self.evict_for(weight, true, evicted);
            self.frequent.push(key, value, weight);
        } else {
            self.evict_for(weight, false, evicted);
            self.recent.push(key, value, weight);
        }

        self.trim_ghosts();
    }

    /// Removes a value or its ghost.
    pub(super) fn remove(&mut self, key: &K) {
        let _ = self.recent.take(key).or_else(|| self.frequent.take(key));
        let _ = self
            .recent_ghosts
            .take(key)
            .or_else(|| self.frequent_ghosts.take(key));
    }

    /// Number of cached values, and their bytes.
    pub(super) fn size(&self) -> (usize, u64) {
        (
            self.recent.items.len() + self.frequent.items.len(),
            self.recent.bytes + self.frequent.bytes,
        )
    }

    /// Target size of `recent`, in bytes.
    pub(super) fn target(&self) -> u64 {
        self.target
    }

    /// Evicts values until `weight` bytes fit. `frequent` is set after a hit on a ghost of that
    /// list.
    fn evict_for(&mut self, weight: u64, frequent: bool, evicted: &mut dyn FnMut(&K)) {
        while self.recent.bytes + self.frequent.bytes + weight > self.capacity {
            let over =
                self.recent.bytes > self.target || (frequent && self.recent.bytes == self.target);
            let from_recent =
                !self.recent.items.is_empty() && (over || self.frequent.items.is_empty());
            let (from, ghosts) = if from_recent {
                (&mut self.recent, &mut self.recent_ghosts)
            } else {
                (&mut self.frequent, &mut self.frequent_ghosts)
            };

            let Some((key, value, weight)) = from.pop_oldest() else {
                return;
            };
            evicted(&key);
            ghosts.push(key, (self.ghost_of)(value), weight);
        }
    }

    /// Drops the oldest ghosts: `recent` and its ghosts have at most the capacity, all four lists
    /// twice as much.
    fn trim_ghosts(&mut self) {
        while self.recent.bytes + self.recent_ghosts.bytes > self.capacity
            && self.recent_ghosts.pop_oldest().is_some()
        {}

        let total_bytes = |cache: &Self| {
            cache.recent.bytes
                + cache.frequent.bytes
                + cache.recent_ghosts.bytes
                + cache.frequent_ghosts.bytes
        };
        while total_bytes(self) > 2 * self.capacity && self.frequent_ghosts.pop_oldest().is_some() {
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The algorithm as in the paper, with vectors ordered from least to most recently used.
    #[derive(Default)]
    struct Model {
        capacity: u64,
        target: u64,
        t1: Vec<(u16, u64)>,
        t2: Vec<(u16, u64)>,
        b1: Vec<(u16, u64)>,
        b2: Vec<(u16, u64)>,
    }

    fn bytes(list: &[(u16, u64)]) -> u64 {
        list.iter().map(|(_, weight)| weight).sum()
    }

    fn take(list: &mut Vec<(u16, u64)>, key: u16) -> bool {
        let at = list.iter().position(|(k, _)| *k == key);
        at.map(|at| list.remove(at)).is_some()
    }

    impl Model {
        /// Requests a key; true on a hit.
        fn ask(&mut self, key: u16, weight: u64) -> bool {
            let hit = take(&mut self.t1, key) | take(&mut self.t2, key);
            if hit {
                self.t2.push((key, weight));
                return true;
            }
            if weight > self.capacity / 8 {
                return false;
            }

            let b1 = bytes(&self.b1);
            let b2 = bytes(&self.b2);
            let was_once = take(&mut self.b1, key);
            let was_again = take(&mut self.b2, key);
            if was_once {
                self.target = self
                    .capacity
                    .min(self.target + weight.max(weight * b2 / b1));
            } else if was_again {
                self.target = self.target.saturating_sub(weight.max(weight * b1 / b2));
            }

            while bytes(&self.t1) + bytes(&self.t2) + weight > self.capacity {
                let t1 = bytes(&self.t1);
                let first =
                    t1 > self.target || (was_again && t1 == self.target) || self.t2.is_empty();
                if first && !self.t1.is_empty() {
                    self.b1.push(self.t1.remove(0));
                } else {
                    self.b2.push(self.t2.remove(0));
                }
            }
            if was_once || was_again {
                self.t2.push((key, weight));
            } else {
                self.t1.push((key, weight));
            }

            while bytes(&self.t1) + bytes(&self.b1) > self.capacity {
                self.b1.remove(0);
            }
            while [&self.t1, &self.t2, &self.b1, &self.b2]
                .map(|list| bytes(list))
                .iter()
                .sum::<u64>()
                > 2 * self.capacity
            {
                self.b2.remove(0);
            }
            false
        }
    }

    fn ask(cache: &mut AdaptiveCache<u16, u16>, key: u16, weight: u64) -> bool {
        match cache.get(&key) {
            Some(value) => {
                assert_eq!(value, key.wrapping_mul(7), "another's value");
                true
            }
            None => {
                cache.put(key, key.wrapping_mul(7), weight);
                false
            }
        }
    }

    /// The weight of a key is constant, as a block's size is.
    fn weight_of(key: u16) -> u64 {
        1 + u64::from(key).wrapping_mul(0x9e37_79b9_7f4a_7c15) % 60
    }

    proptest! {
        /// Same hits and targets as the model; the capacity and the number of ghosts are bounded.
        #[test]
        fn hits_and_targets_match_the_paper(
            capacity in 100u64..800,
            asked in proptest::collection::vec((0u16..60, any::<bool>()), 0..600),
        ) {
            let mut cache = AdaptiveCache::new(capacity);
            let mut model = Model { capacity, ..Model::default() };
            for (n, (key, far)) in asked.into_iter().enumerate() {
                // Some keys are requested only once.
                let key = if far { 1000 + n as u16 } else { key };
                let weight = weight_of(key);
                prop_assert_eq!(ask(&mut cache, key, weight), model.ask(key, weight), "asking for {}", key);
                prop_assert_eq!(cache.target(), model.target);
                let (count, kept) = cache.size();
                prop_assert_eq!(count, model.t1.len() + model.t2.len());
                prop_assert!(kept <= capacity);
                prop_assert!(cache.recent.bytes + cache.recent_ghosts.bytes <= capacity);
                let ghosts = cache.recent_ghosts.bytes + cache.frequent_ghosts.bytes;
                prop_assert!(kept + ghosts <= 2 * capacity);
                for list in [&cache.recent, &cache.frequent] {
                    prop_assert_eq!(list.bytes, list.items.iter().map(|(_, (_, weight))| weight).sum::<u64>());
                }
            }
        }

        /// Removed keys leave no value and no ghost.
        #[test]
        fn removed_keys_leave_no_value_and_no_ghost(asked in proptest::collection::vec((0u16..40, any::<bool>()), 0..300)) {
            let mut cache = AdaptiveCache::new(400);
            for (key, remove) in asked {
                if remove {
                    cache.remove(&key);
                    prop_assert_eq!(cache.get(&key), None);
                    prop_assert!(!cache.recent_ghosts.items.contains(&key));
                    prop_assert!(!cache.frequent_ghosts.items.contains(&key));
                } else {
                    ask(&mut cache, key, weight_of(key));
                }
                prop_assert!(cache.size().1 <= 400);
            }
        }
    }

    #[test]
    fn a_scan_does_not_evict_frequent_keys() {
        let mut cache = AdaptiveCache::new(1000);
        for _ in 0..2 {
            for key in 0..50 {
                ask(&mut cache, key, 10);
            }
        }

        for key in 1000..20_000 {
            ask(&mut cache, key, 10);
        }

        assert!(
            (0..50).all(|key| ask(&mut cache, key, 10)),
            "a plain LRU has lost them all"
        );
    }

    #[test]
    fn ghost_hits_move_the_target() {
        let mut cache = AdaptiveCache::new(1000);
        // A loop slightly larger than the cache, after other keys were used twice: `recent` has to
        // grow.
        for _ in 0..2 {
            for key in 0..90 {
                ask(&mut cache, key, 10);
            }
        }
        assert_eq!(cache.target(), 0);

        for _ in 0..6 {
            for key in 200..240 {
                ask(&mut cache, key, 10);
            }
        }
        assert!(
            cache.target() > 0,
            "ghosts of what was asked for once were asked for"
        );
        assert!((200..240).all(|key| ask(&mut cache, key, 10)));
    }

    #[test]
    fn nothing_is_cached_without_capacity_or_above_the_size_limit() {
        let mut none = AdaptiveCache::new(0);
        assert!(!ask(&mut none, 1, 1) && !ask(&mut none, 1, 1));

        let mut small = AdaptiveCache::new(80);
        assert!(
            !ask(&mut small, 1, 11) && !ask(&mut small, 1, 11),
            "over an eighth"
        );
        assert!(!ask(&mut small, 2, 10) && ask(&mut small, 2, 10));
    }
}
