//! Sans-IO: the in-memory index: locations of all blocks, and sizes of the segments.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::atomic::Ordering::Relaxed,
};

use super::{
    Amount, BlockStat,
    broken::BrokenStubs,
    locations::{BlockKey, Location, LocationTable, Slot},
    marks::{self, GenerationId, YoungGenerations},
    record::HEAD_BYTES,
};

/// Shards of the index, by the first byte of a key: iterations over all blocks release the lock
/// between shards.
pub(super) const SHARDS: usize = 1 << u8::BITS;

/// Sizes and state of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentInfo {
    pub salt: u64,
    /// Size of the file, in bytes.
    pub len: u64,
    /// Bytes of records of live blocks.
    pub live: u64,
    /// Bytes of tombstones.
    pub tombstones: u64,
    /// Whether the disk failed to read parts of the segment.
    pub unreadable: Unreadable,
}

/// Whether a segment is retained because the disk could not read all of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Unreadable {
    /// No read has failed.
    #[default]
    Nothing,
    /// Some reads failed; they may succeed later, so the segment is kept.
    Retained,
    /// The user allowed its removal.
    Abandoned,
}

impl SegmentInfo {
    /// Bytes of records of removed blocks.
    pub(super) fn dead_bytes(&self) -> u64 {
        self.len
            .saturating_sub(HEAD_BYTES as u64 + self.live + self.tombstones)
    }

    /// Bytes that compaction would free, with the tombstones unless they are still needed.
    pub(super) fn garbage(&self, tombstones_needed: bool) -> u64 {
        if tombstones_needed {
            self.dead_bytes()
        } else {
            self.dead_bytes() + self.tombstones
        }
    }
}

/// Share of tombstones in the whole store, in percent, above which the oldest segment with garbage
/// is compacted whatever its share: tombstones are needed as long as that garbage exists.
const TOMBSTONES_PERCENT: u64 = 12;

pub(super) struct Index {
    /// The hash functions that together make a [`BlockKey`].
    keys: [RandomState; 2],
    shards: Vec<LocationTable>,
    pub segments: BTreeMap<u32, SegmentInfo>,
    /// Bytes of block data on this disk.
    bytes: u64,
    /// The number and total size of the archived blocks.
    pub archived: Amount,
    pub broken: BrokenStubs,
}

impl Default for Index {
    fn default() -> Self {
        let shards = std::iter::repeat_with(LocationTable::default)
            .take(SHARDS)
            .collect();
        Index {
            keys: Default::default(),
            shards,
            segments: BTreeMap::new(),
            bytes: 0,
            archived: Amount::default(),
            broken: BrokenStubs::default(),
        }
    }
}

impl Index {
    /// The key of a multihash. Its hash function is seeded at every start.
    pub(super) fn key(&self, hash: &[u8]) -> BlockKey {
        let [first, second] = self
            .keys
            .each_ref()
            .map(|keys| u128::from(keys.hash_one(hash)));
        let [shard, fingerprint @ .., _, _, _, _] = (first | (second << 64)).to_le_bytes();
        BlockKey { shard, fingerprint }
    }

    fn slot(&self, key: &BlockKey) -> Option<&Slot> {
        self.shards[usize::from(key.shard)].get(&key.fingerprint)
    }

    fn shard_mut(&mut self, key: &BlockKey) -> &mut LocationTable {
        &mut self.shards[usize::from(key.shard)]
    }

    pub(super) fn get(&self, key: &BlockKey) -> Option<Location> {
        self.slot(key).map(Slot::location)
    }

    /// Inserts a new or moved block in the generation `now`.
    pub(super) fn put(&mut self, key: BlockKey, location: Location, now: GenerationId) {
        let marks = if self.broken.is_empty() {
            0
        } else {
            self.clear_broken(&key)
        };
        self.insert(key, location, marks::touched(marks, now));
    }

    /// Gives a block another record, a stub or its data, and keeps its marks.
    pub(super) fn replace(&mut self, key: BlockKey, location: Location) {
        let marks = self.clear_broken(&key);
        self.insert(key, location, marks);
    }

    /// Forgets the damage of a block that gets a new record; returns its marks.
    fn clear_broken(&mut self, key: &BlockKey) -> u8 {
        self.broken.remove(key);
        self.slot(key).map_or(0, |slot| slot.marks.load(Relaxed))
    }

    /// As [`Index::get`], without broken stubs.
    pub(super) fn intact(&self, key: &BlockKey) -> Option<Location> {
        self.get(key)
            .filter(|location| !location.is_stub() || !self.broken.contains(key))
    }

    /// As [`Index::intact`], and moves the block to the generation `now`.
    pub(super) fn claim(&self, key: &BlockKey, now: GenerationId) -> Option<Location> {
        let (location, _) = self.mark(key, |old| marks::touched(old, now))?;
        (!location.is_stub() || !self.broken.contains(key)).then_some(location)
    }

    /// The blocks of a shard, with their marks.
    pub(super) fn shard(&self, shard: u8) -> impl Iterator<Item = (BlockKey, Location, u8)> {
        let entry = move |slot: &Slot| {
            (
                BlockKey {
                    shard,
                    fingerprint: slot.fingerprint,
                },
                slot.location(),
                slot.marks.load(Relaxed),
            )
        };
        self.shards[usize::from(shard)].iter().map(entry)
    }

    /// Inserts a block that an earlier process stored.
    pub(super) fn load(&mut self, key: BlockKey, location: Location) {
        self.insert(key, location, 0);
    }

    fn insert(&mut self, key: BlockKey, location: Location, marks: u8) {
        self.bytes += u64::from(location.local_size());
        if location.is_stub() {
            self.archived.count(location.size());
        }
        if let Some(info) = self.segments.get_mut(&location.segment) {
            info.live += location.total();
        }

        if let Some(old) = self
            .shard_mut(&key)
            .insert(Slot::new(key.fingerprint, location, marks))
        {
            self.subtract(old.location());
        }
    }

    pub(super) fn remove(&mut self, key: &BlockKey) {
        if let Some(old) = self.shard_mut(key).remove(&key.fingerprint) {
            if old.location().is_stub() {
                self.broken.remove(key);
            }
            self.subtract(old.location());
        }
    }

    /// Removes `key` if it is still at `location`.
    pub(super) fn remove_at(&mut self, key: &BlockKey, location: Location) -> bool {
        let is_there = self.get(key) == Some(location);
        if is_there {
            self.remove(key);
        }
        is_there
    }

    /// Location of `key`, if it is stored and unreachable.
    pub(super) fn unreachable_at(
        &self,
        key: &BlockKey,
        young: YoungGenerations,
    ) -> Option<Location> {
        self.slot(key)
            .filter(|slot| !young.protects(slot.marks.load(Relaxed)))
            .map(Slot::location)
    }

    /// Removes `key` if it is still at `location` and unreachable.
    pub(super) fn remove_unreachable(
        &mut self,
        key: &BlockKey,
        location: Location,
        young: YoungGenerations,
    ) -> bool {
        let is_unreachable = self.unreachable_at(key, young) == Some(location);
        if is_unreachable {
            self.remove(key);
        }
        is_unreachable
    }

    /// Changes a block's marks; returns its location and previous marks, or `None` if it is
    /// missing.
    pub(super) fn mark(&self, key: &BlockKey, change: impl Fn(u8) -> u8) -> Option<(Location, u8)> {
        let slot = self.slot(key)?;
        let before = slot.mark(change);
        Some((slot.location(), before))
    }

    /// Clears the marks of a shard at the start of a collection.
    pub(super) fn clear_marks(&self, shard: usize, young: YoungGenerations) {
        for slot in self.shards[shard].iter() {
            slot.mark(|old| marks::cleared(old, young));
        }
    }

    /// Segments and offsets of a shard's unreachable blocks.
    pub(super) fn unreachable(
        &self,
        shard: usize,
        young: YoungGenerations,
    ) -> impl Iterator<Item = (u32, u32)> {
        let dead = self.shards[shard]
            .iter()
            .filter(move |slot| !young.protects(slot.marks.load(Relaxed)));
        dead.map(Slot::location)
            .map(|location| (location.segment, location.offset))
    }

    fn all(&self) -> impl Iterator<Item = (BlockKey, Location)> {
        let slots = (0..=u8::MAX)
            .zip(&self.shards)
            .flat_map(|(shard, slots)| slots.iter().map(move |s| (shard, s)));
        slots.map(|(shard, slot)| {
            (
                BlockKey {
                    shard,
                    fingerprint: slot.fingerprint,
                },
                slot.location(),
            )
        })
    }

    /// Subtracts a record that has left the index from the totals.
    fn subtract(&mut self, old: Location) {
        self.bytes -= u64::from(old.local_size());
        if old.is_stub() {
            self.archived.blocks -= 1;
            self.archived.bytes -= u64::from(old.size());
        }
        if let Some(info) = self.segments.get_mut(&old.segment) {
            info.live -= old.total();
        }
    }

    /// Counts a tombstone's bytes.
    pub(super) fn add_tombstone(&mut self, segment: u32, record_bytes: u64) {
        if let Some(info) = self.segments.get_mut(&segment) {
            info.tombstones += record_bytes;
        }
    }

    /// Moves a block to `to` if it is still at `from`.
    pub(super) fn relocate(&mut self, key: BlockKey, from: Location, to: Location) {
        let marks = self
            .slot(&key)
            .filter(|slot| slot.location() == from)
            .map(|slot| slot.marks.load(Relaxed));
        if let Some(marks) = marks {
            self.insert(key, to, marks);
        }
    }

    /// Whether tombstones in `segment` are needed: an older segment may still hold the removed
    /// blocks.
    pub(super) fn tombstones_needed(&self, segment: u32) -> bool {
        self.segments
            .range(..segment)
            .any(|(_, info)| info.dead_bytes() > 0)
    }

    /// Bytes of garbage in `segment`, and whether they are at least `min_percent` percent of it.
    pub(super) fn garbage(&self, segment: u32, min_percent: u8) -> (u64, bool) {
        let Some(info) = self.segments.get(&segment) else {
            return (0, false);
        };
        let garbage = info.garbage(self.tombstones_needed(segment));
        (
            garbage,
            garbage > 0 && garbage * 100 >= info.len * u64::from(min_percent),
        )
    }

    /// The best segment before `active` to compact: the one with the largest share of garbage, if
    /// that is at least `min_percent` percent; otherwise the oldest one with garbage, if tombstones
    /// exceed [`TOMBSTONES_PERCENT`].
    pub(super) fn compaction_candidate(&self, active: u32, min_percent: u8) -> Option<u32> {
        let mut tombstones_needed = false;
        let mut best = None;
        let mut oldest = None;
        for (&segment, info) in self.segments.range(..active) {
            let garbage = info.garbage(tombstones_needed);
            tombstones_needed |= info.dead_bytes() > 0;
            if garbage == 0 || info.unreadable == Unreadable::Retained {
                continue;
            }

            oldest = oldest.or(Some(segment));
            let permille = garbage * 1000 / info.len.max(1);
            if permille >= u64::from(min_percent) * 10
                && best.is_none_or(|(highest, _)| permille > highest)
            {
                best = Some((permille, segment));
            }
        }
        if let Some((_, segment)) = best {
            return Some(segment);
        }

        let tombstones: u64 = self.segments.values().map(|s| s.tombstones).sum();
        oldest.filter(|_| tombstones * 100 > self.disk_bytes() * TOMBSTONES_PERCENT)
    }

    /// Blocks located in `segment`.
    pub(super) fn in_segment(&self, segment: u32) -> Vec<(BlockKey, Location)> {
        self.all()
            .filter(|(_, location)| location.segment == segment)
            .collect()
    }

    /// All blocks, ordered by segment and offset.
    pub(super) fn sorted(&self) -> Vec<(BlockKey, Location)> {
        let mut out: Vec<_> = self.all().collect();
        out.sort_unstable_by_key(|(_, location)| (location.segment, location.offset));
        out
    }

    /// Offset of the first block after `offset` in `segment`.
    pub(super) fn next_offset(&self, segment: u32, offset: u32) -> Option<u32> {
        let later = self
            .all()
            .filter(|(_, location)| location.segment == segment && location.offset > offset);
        later.map(|(_, location)| location.offset).min()
    }

    /// Bytes of all segment files.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.segments.values().map(|s| s.len).sum()
    }

    pub(super) fn stat(&self) -> BlockStat {
        BlockStat {
            blocks: self.shards.iter().map(|shard| shard.len() as u64).sum(),
            bytes: self.bytes,
            disk_bytes: self.disk_bytes(),
            live_bytes: self.segments.values().map(|s| s.live).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::marks::Generations, *};

    #[test]
    fn sizes_follow_puts_and_removals() {
        let mut index = Index::default();
        index.segments.insert(
            1,
            SegmentInfo {
                len: 1000,
                ..SegmentInfo::default()
            },
        );
        let key = index.key(b"hash");
        assert_ne!(key, index.key(b"hasi"));
        let location = Location {
            segment: 1,
            offset: 24,
            meta_len: 40,
            data_len: 100,
        };

        let mut generations = Generations::default();
        index.put(key, location, generations.current());
        index.put(
            key,
            Location {
                offset: 500,
                ..location
            },
            generations.current(),
        );
        assert_eq!(
            index.stat(),
            BlockStat {
                blocks: 1,
                bytes: 100,
                disk_bytes: 1000,
                live_bytes: 164
            }
        );
        assert_eq!(index.segments[&1].live, 164);

        assert!(!index.remove_at(&key, location));
        index.remove(&key);
        index.remove(&key);
        assert_eq!(
            index.stat(),
            BlockStat {
                disk_bytes: 1000,
                ..BlockStat::default()
            }
        );
        assert_eq!(index.segments[&1].live, 0);

        // A moved block keeps its marks, which protect it.
        let shard = usize::from(key.shard);
        let to = Location {
            offset: 900,
            ..location
        };
        index.put(key, location, generations.current());
        let young = generations.advance();
        index.clear_marks(shard, young);
        assert_eq!(
            index.unreachable(shard, young).collect::<Vec<_>>(),
            [(1, 24)]
        );
        assert!(!index.remove_unreachable(&key, to, young));

        index.mark(&key, marks::marked).unwrap();
        index.relocate(key, location, to);
        assert_eq!(
            (index.get(&key), index.unreachable(shard, young).count()),
            (Some(to), 0)
        );
        assert!(!index.remove_unreachable(&key, to, young));

        let young = generations.advance();
        index.clear_marks(shard, young);
        index
            .mark(&key, |old| marks::touched(old, generations.current()))
            .unwrap();
        assert!(!index.remove_unreachable(&key, to, young));

        let young = generations.advance();
        index.clear_marks(shard, young);
        assert!(index.remove_unreachable(&key, to, young) && index.get(&key).is_none());
    }

    #[test]
    fn tombstones_are_kept_while_older_garbage_exists() {
        let info = |len, live, tombstones| SegmentInfo {
            len,
            live,
            tombstones,
            ..SegmentInfo::default()
        };
        let mut index = Index::default();
        let head = HEAD_BYTES as u64;
        // All live; half dead; only tombstones; tombstones and dead records; the active segment.
        for (segment, info) in [
            (1, info(head + 1000, 1000, 0)),
            (2, info(head + 1000, 500, 0)),
            (3, info(head + 1000, 0, 1000)),
            (4, info(head + 1000, 300, 200)),
            (9, info(head + 1000, 0, 0)),
        ] {
            index.segments.insert(segment, info);
        }

        assert!(!index.tombstones_needed(2) && index.tombstones_needed(3));
        assert_eq!(index.compaction_candidate(9, 40), Some(2));
        assert_eq!(index.garbage(3, 1), (0, false));
        // Tombstones exceed an eighth of the store: the garbage that requires them is compacted
        // first.
        assert_eq!(index.compaction_candidate(9, 90), Some(2));

        index.segments.remove(&2);
        assert_eq!(index.compaction_candidate(9, 90), Some(3));
        assert_eq!(index.garbage(4, 70), (700, false));

        index.segments.remove(&3);
        assert_eq!(index.compaction_candidate(9, 60), Some(4));
        assert_eq!(index.compaction_candidate(9, 70), None);
        assert_eq!(index.compaction_candidate(4, 0), None);
    }
}
