//! Sans-IO: a compact hash table from fingerprints of blocks to their locations.
//!
//! It uses linear hashing: buckets without free slots, added one at a time, so that growing never
//! copies the whole table or holds two of them. It takes 27 to 29 bytes a block at any size; a
//! `HashMap` takes 38 to 75, and half as much again while it grows.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use super::record::{self, MAX_RECORD_BYTES, RECORD_BYTES};
use crate::encoding::u32_at;

/// A keyed 96-bit fingerprint of a multihash: of a hundred billion stores with a billion blocks
/// each, one has a collision. The hash keys are random at every start, so collisions cannot be
/// prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockKey {
    /// Shard of the index.
    pub shard: u8,
    /// Identifies the block within its shard.
    pub fingerprint: Fingerprint,
}

/// The part of a [`BlockKey`] that a table stores.
pub(super) type Fingerprint = [u8; 11];

/// Location of a block's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub segment: u32,
    pub offset: u32,
    pub meta_len: u32,
    pub data_len: u32,
}

impl Location {
    /// Size of the record, in bytes.
    pub(super) fn total(&self) -> u64 {
        RECORD_BYTES as u64
            + u64::from(self.meta_len)
            + u64::from(record::stored_len(self.data_len))
    }

    /// Whether the block's data is in the archive.
    pub(super) fn is_stub(&self) -> bool {
        record::is_stub(self.data_len)
    }

    /// Size of the block, in bytes.
    pub(super) fn size(&self) -> u32 {
        record::block_len(self.data_len)
    }

    /// Bytes of the block on this disk.
    pub(super) fn local_size(&self) -> u32 {
        if self.is_stub() { 0 } else { self.data_len }
    }
}

/// A 24-bit number.
struct U24([u8; 3]);

impl U24 {
    const MAX: u32 = (1 << 24) - 1;

    fn new(number: u32) -> U24 {
        assert!(number <= U24::MAX, "{number} does not fit in 24 bits");
        let [a, b, c, _] = number.to_le_bytes();
        U24([a, b, c])
    }

    fn get(&self) -> u32 {
        let [a, b, c] = self.0;
        u32::from_le_bytes([a, b, c, 0])
    }
}

/// The greatest segment number.
pub(super) const MAX_SEGMENT: u32 = U24::MAX;
/// Both lengths of a record must fit in 24 bits.
const _: () = assert!(MAX_RECORD_BYTES <= U24::MAX as usize);

/// A table entry, made of single bytes to avoid padding. Marks are atomic: they change under a
/// shared lock.
pub(super) struct Slot {
    pub fingerprint: Fingerprint,
    pub marks: AtomicU8,
    segment: U24,
    offset: [u8; 4],
    meta_len: U24,
    data_len: U24,
}

impl Slot {
    pub(super) fn new(fingerprint: Fingerprint, location: Location, marks: u8) -> Slot {
        Slot {
            fingerprint,
            marks: AtomicU8::new(marks),
            segment: U24::new(location.segment),
            offset: location.offset.to_le_bytes(),
            meta_len: U24::new(location.meta_len),
            data_len: U24::new(location.data_len),
        }
    }

    pub(super) fn location(&self) -> Location {
        Location {
            segment: self.segment.get(),
            offset: u32::from_le_bytes(self.offset),
            meta_len: self.meta_len.get(),
            data_len: self.data_len.get(),
        }
    }

    /// Changes the marks; returns the previous ones.
    pub(super) fn mark(&self, change: impl Fn(u8) -> u8) -> u8 {
        let mut before = self.marks.load(Relaxed);
        loop {
            let after = change(before);
            if after == before {
                return before;
            }
            match self
                .marks
                .compare_exchange_weak(before, after, Relaxed, Relaxed)
            {
                Ok(_) => return before,
                Err(now) => before = now,
            }
        }
    }
}

/// Average entries per bucket above which a bucket is added.
const MAX_LOAD: usize = 16;

/// A linear hash table of block locations.
pub(super) struct LocationTable {
    /// Vectors without spare capacity: growing one by an entry copies less than a kilobyte.
    buckets: Vec<Vec<Slot>>,
    /// There are at least 2^`bits` buckets.
    bits: u32,
    /// The next bucket to split; those before it are split.
    split: usize,
    len: usize,
}

impl Default for LocationTable {
    fn default() -> Self {
        LocationTable {
            buckets: vec![Vec::new()],
            bits: 0,
            split: 0,
            len: 0,
        }
    }
}

impl LocationTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, fingerprint: &Fingerprint) -> Option<&Slot> {
        self.buckets[self.bucket(fingerprint)]
            .iter()
            .find(|slot| slot.fingerprint == *fingerprint)
    }

    /// Inserts or replaces an entry; returns the replaced one.
    pub(super) fn insert(&mut self, slot: Slot) -> Option<Slot> {
        let number = self.bucket(&slot.fingerprint);
        let bucket = &mut self.buckets[number];
        if let Some(old) = bucket
            .iter_mut()
            .find(|old| old.fingerprint == slot.fingerprint)
        {
            return Some(std::mem::replace(old, slot));
        }

        bucket.reserve_exact(1);
        bucket.push(slot);
        self.len += 1;
        if self.len > self.buckets.len() * MAX_LOAD {
            self.grow();
        }
        None
    }

    pub(super) fn remove(&mut self, fingerprint: &Fingerprint) -> Option<Slot> {
        let number = self.bucket(fingerprint);
        let bucket = &mut self.buckets[number];
        let at = bucket
            .iter()
            .position(|slot| slot.fingerprint == *fingerprint)?;

        let slot = bucket.swap_remove(at);
        bucket.shrink_to_fit();
        self.len -= 1;
        Some(slot)
    }

    /// All entries, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.buckets.iter().flatten()
    }

    fn bucket(&self, fingerprint: &Fingerprint) -> usize {
        let hash = hash(fingerprint);
        let unsplit = hash & ((1 << self.bits) - 1);
        if unsplit < self.split {
            hash & ((2 << self.bits) - 1)
        } else {
            unsplit
        }
    }

    /// Adds a bucket and moves entries from the next bucket to split into it, by the next bit of
    /// their hash.
    fn grow(&mut self) {
        let bit = 1 << self.bits;
        let old = std::mem::take(&mut self.buckets[self.split]);
        let (moved, kept): (Vec<Slot>, Vec<Slot>) = old
            .into_iter()
            .partition(|slot| hash(&slot.fingerprint) & bit != 0);
        self.buckets[self.split] = fitted(kept);
        self.buckets.push(fitted(moved));

        self.split += 1;
        if self.split == bit {
            self.bits += 1;
            self.split = 0;
        }
    }
}

/// The hash of a fingerprint, whose lower bits select the bucket.
fn hash(fingerprint: &Fingerprint) -> usize {
    u32_at(fingerprint, 0) as usize
}

/// Copies entries into a vector without spare capacity.
fn fitted(slots: Vec<Slot>) -> Vec<Slot> {
    let mut out = Vec::with_capacity(slots.len());
    out.extend(slots);
    out
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use ipfs_kit_base::MAX_BLOCK_BYTES;

    use super::{super::record::MAX_META_BYTES, *};

    fn location(n: u32) -> Location {
        let meta = n % (MAX_META_BYTES as u32 + 1);
        let data = n % (MAX_BLOCK_BYTES as u32 + 1);
        Location {
            segment: n % (MAX_SEGMENT + 1),
            offset: !n,
            meta_len: meta,
            data_len: data,
        }
    }

    /// Many fingerprints share their lower bits, so that buckets hold several.
    fn fingerprint(n: u16) -> Fingerprint {
        let mut out = [7; 11];
        out[..4].copy_from_slice(&(u32::from(n) << 7).to_le_bytes());
        out[9..].copy_from_slice(&n.to_le_bytes());
        out
    }

    #[test]
    fn the_largest_values_round_trip() {
        let segment = MAX_SEGMENT;
        let offset = u32::MAX;
        let location = Location {
            segment,
            offset,
            meta_len: MAX_META_BYTES as u32,
            data_len: MAX_BLOCK_BYTES as u32,
        };
        let slot = Slot::new(fingerprint(1), location, 0);
        slot.mark(|_| u8::MAX);

        assert_eq!(
            (slot.location(), slot.marks.into_inner()),
            (location, u8::MAX)
        );
    }

    proptest! {
        #[test]
        #[ignore = "slow; .ci/run long runs it"]
        fn the_table_matches_a_hash_map(steps in proptest::collection::vec((0u16..700, any::<u32>(), 0u8..4), 0..3000)) {
            let mut locations = LocationTable::default();
            let mut model: HashMap<Fingerprint, Location> = HashMap::new();
            for (n, value, what) in steps {
                let fingerprint = fingerprint(n);
                let location = location(value);
                let old = match what {
                    0 => (locations.remove(&fingerprint), model.remove(&fingerprint)),
                    _ => (locations.insert(Slot::new(fingerprint, location, 0)), model.insert(fingerprint, location)),
                };
                prop_assert_eq!(old.0.map(|slot| slot.location()), old.1);
                prop_assert_eq!(locations.get(&fingerprint).map(Slot::location), model.get(&fingerprint).copied());
                prop_assert_eq!(locations.len(), model.len());
            }

            let get = |key: Fingerprint| locations.get(&key).map(Slot::location);
            prop_assert!((0..700).all(|n| get(fingerprint(n)) == model.get(&fingerprint(n)).copied()));
            let all: HashMap<_, _> = locations.iter().map(|slot| (slot.fingerprint, slot.location())).collect();
            prop_assert_eq!(all, model);
        }
    }

    /// Memory stays proportional to the entries, and is released when they are removed.
    #[test]
    fn memory_is_proportional_to_the_entries() {
        /// Includes the allocator's overhead: an 8-byte header, rounded up to 16 bytes.
        fn bytes(locations: &LocationTable) -> usize {
            let piece = |bytes: usize| (bytes + 8).next_multiple_of(16);
            let slots: usize = locations
                .buckets
                .iter()
                .map(|slots| piece(slots.capacity() * size_of::<Slot>()))
                .sum();
            slots + piece(locations.buckets.capacity() * size_of::<Vec<Slot>>())
        }

        let mut locations = LocationTable::default();
        let mut state = 1u64;
        for n in 0..200_000u32 {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let mut fingerprint = [7; 11];
            fingerprint[..4].copy_from_slice(&(state >> 32).to_le_bytes()[..4]);
            fingerprint[7..].copy_from_slice(&n.to_le_bytes());
            locations.insert(Slot::new(fingerprint, location(n), 0));
            if n > 1000 && n % 5000 == 0 {
                assert!(
                    bytes(&locations) <= locations.len() * 30,
                    "{} bytes for {} locations",
                    bytes(&locations),
                    locations.len()
                );
            }
        }

        let fingerprints: Vec<Fingerprint> =
            locations.iter().map(|slot| slot.fingerprint).collect();
        fingerprints
            .iter()
            .for_each(|fingerprint| assert!(locations.remove(fingerprint).is_some()));
        assert!(
            locations.len() == 0 && bytes(&locations) < fingerprints.len() * 10,
            "{}",
            bytes(&locations)
        );
    }
}
