//! Sorting that is compiled once.
//!
//! The standard library compiles its whole sort anew for each closure, also within each `collect`
//! into a B-tree. Use it where a benchmark shows the difference, and these traits elsewhere.

use std::{cmp::Ordering, collections::BTreeMap};

/// Stable sorts of a slice.
pub trait OrderBy<T> {
    /// As `sort_by`.
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As `sort_by_cached_key`: computes each key once.
    fn order_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> OrderBy<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        apply(swaps, self);
    }

    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        if self.len() < 2 {
            return;
        }

        let mut keys = Vec::with_capacity(self.len());
        for item in self.iter() {
            keys.push(key(item));
        }

        let swaps = swaps(keys.len(), &mut |a, b| keys[a].cmp(&keys[b]));
        apply(swaps, self);
    }
}

/// For each position in turn, the one to swap it with, so that `count` items end up sorted.
fn swaps(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources: Vec<usize> = (0..count).collect();
    sources.sort_by(|a, b| compare(*a, *b));

    // An item from an earlier position has been swapped away; follow it.
    for position in 0..count {
        while sources[position] < position {
            sources[position] = sources[sources[position]];
        }
    }
    sources
}

fn apply<T>(swaps: Vec<usize>, items: &mut [T]) {
    for (position, other) in swaps.into_iter().enumerate() {
        items.swap(position, other);
    }
}

/// Collects pairs without a sort.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// As `collect`: of equal keys, the last one's value stays.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_list_is_ordered_as_by_the_standard_library() {
        const KEYS: u32 = 5;

        for length in 0..=6 {
            for digits in 0..KEYS.pow(length) {
                let pair = |position| (digits / KEYS.pow(position) % KEYS, position);
                let pairs: Vec<_> = (0..length).map(pair).collect();
                let mut expected = pairs.clone();
                expected.sort_by_key(|pair| pair.0);

                let mut compared = pairs.clone();
                compared.order_by(|a, b| a.0.cmp(&b.0));
                assert_eq!(compared, expected);

                let mut keyed = pairs.clone();
                keyed.order_by_key(|pair| pair.0);
                assert_eq!(keyed, expected);

                let map = pairs.iter().copied().collect_map();
                assert_eq!(map, BTreeMap::from_iter(pairs));
            }
        }
    }
}
