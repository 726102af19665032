//! The index of the entries, in segments of consecutive entry numbers.
//!
//! The newest segment is in memory, and is rebuilt from its entries at startup. A full segment is
//! sorted and written once, which avoids random writes. A replaced entry only loses its bit in
//! [`Segment::live`]; a segment is rewritten once over half of its entries are replaced. The whole
//! index can be rebuilt from the entries.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    ops::{Bound, Range},
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, cbor};
use ipfs_kit_store::{Batch, Durability, Kv};

use super::{
    Entry, MetadataError, Stamp,
    query::scan::{cid_hash, terms},
    record::as_v1,
    tables::{self, META, SEGMENTS, SUMMARIES, TERMS, damaged},
};

/// The key of [`VERSION`] in the table [`META`].
const VERSION_KEY: &[u8] = b"indexed";
/// The version of the index's format. An index with another version is rebuilt.
const VERSION: u8 = 3;
/// The tables of version 1.
const FORMER_TABLES: [&str; 2] = ["numbers", "by_id"];
/// How many entry numbers a segment covers.
const SLOTS: u64 = if cfg!(test) { 128 } else { 16_384 };
/// A segment whose rows take this many bytes ends early.
const MAX_ROW_BYTES: usize = 512 * SLOTS as usize;
/// Bytes of rows in one value, which with its key fits a page of redb.
const BLOCK_BYTES: usize = 3_900;
/// Most blocks that a search reads in one scan.
const MAX_SCAN_BLOCKS: usize = 16;
/// Bytes of a row behind its term: stamp and slot.
const SUFFIX_BYTES: usize = 8 + 4 + 2;
/// Bytes of a summary: slot, hash of the CID, time, id.
const SUMMARY_BYTES: usize = 2 + 8 + 8 + 32;
/// The bits of an entry's number.
const NUMBER_MASK: u64 = (1 << 40) - 1;

/// The in-memory state of a segment.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Segment {
    pub oldest: Stamp,
    pub newest: Stamp,
    /// A bit for each slot whose entry was not replaced.
    #[serde(with = "serde_bytes")]
    live: Vec<u8>,
    /// The number of entries that have rows in the segment.
    entries: u64,
    /// How many of these entries were replaced.
    dead: u64,
}

impl Default for Segment {
    fn default() -> Self {
        let oldest = Stamp {
            ms: u64::MAX,
            count: 0,
        };
        let live = vec![0; SLOTS as usize / 8];
        Segment {
            oldest,
            newest: Stamp::default(),
            live,
            entries: 0,
            dead: 0,
        }
    }
}

impl Segment {
    fn is_live(&self, slot: u64) -> bool {
        self.live
            .get(slot as usize / 8)
            .is_some_and(|bits| bits & 1 << (slot % 8) != 0)
    }

    fn flip(&mut self, slot: u64) {
        self.live[slot as usize / 8] ^= 1 << (slot % 8);
    }
}

/// The fields of an entry for reconciliation and lookups by CID.
pub(crate) struct Summary {
    pub number: u64,
    pub ms: u64,
    pub id: [u8; 32],
    cid_hash: u64,
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |value, byte| value << 8 | u64::from(*byte))
}

fn segment_key(segment: usize) -> [u8; 4] {
    (segment as u32).to_be_bytes()
}

/// Splits a block into its rows, each of which is prefixed by its length in one byte.
fn rows(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first()?;
        let (row, remaining) = rest.split_at_checked(usize::from(*length))?;
        bytes = remaining;
        Some(row)
    })
}

/// A segment in memory.
#[derive(Default)]
struct OpenSegment {
    segment: Segment,
    /// Unsorted rows by their first byte, the kind of term.
    rows: BTreeMap<u8, Vec<u8>>,
    summaries: Vec<u8>,
}

impl OpenSegment {
    fn add(&mut self, number: u64, entry: &Entry, id: &[u8; 32]) {
        let stamp = entry.stamp;
        let slot = ((number % SLOTS) as u16).to_be_bytes();
        let suffix = [
            &stamp.ms.to_be_bytes()[..],
            &stamp.count.to_be_bytes(),
            &slot,
        ]
        .concat();
        for term in terms(entry) {
            let rows = self.rows.entry(term[0]).or_default();
            rows.push((term.len() + SUFFIX_BYTES) as u8);
            rows.extend_from_slice(&term);
            rows.extend_from_slice(&suffix);
        }

        for part in [
            &slot[..],
            &cid_hash(&entry.cid),
            &stamp.ms.to_be_bytes(),
            id,
        ] {
            self.summaries.extend_from_slice(part);
        }

        let segment = &mut self.segment;
        segment.oldest = segment.oldest.min(stamp);
        segment.newest = segment.newest.max(stamp);
        segment.entries += 1;
        segment.flip(number % SLOTS);
    }

    /// Sorts the rows, and writes them as the segment `at`. A block's key ends with its last row.
    fn seal(self, at: usize, batch: &mut Batch) -> Segment {
        let key = segment_key(at);
        for of_kind in self.rows.values() {
            let mut sorted: Vec<&[u8]> = rows(of_kind).collect();
            sorted.sort_unstable();

            let mut block = Vec::new();
            for (position, row) in sorted.iter().enumerate() {
                block.push(row.len() as u8);
                block.extend_from_slice(row);
                if sorted
                    .get(position + 1)
                    .is_none_or(|next| block.len() + next.len() >= BLOCK_BYTES)
                {
                    batch.put(TERMS, [&key[..], row].concat(), std::mem::take(&mut block));
                }
            }
        }

        batch.put(SUMMARIES, key, self.summaries);
        batch.put(SEGMENTS, key, cbor::to_vec(&self.segment));
        self.segment
    }
}

/// Finds entries by CID. Each key has 24 bits of the CID's hash, then the entry's number. Keys of
/// replaced entries stay until the next merge.
struct CidKeys {
    sorted: Vec<u64>,
    /// The keys added since the last segment was sealed.
    recent: BTreeSet<u64>,
}

impl CidKeys {
    /// Merges `recent` into `sorted`, in place and from the end.
    fn merge(&mut self, is_live: impl Fn(u64) -> bool) {
        self.sorted.retain(|key| is_live(key & NUMBER_MASK));
        let mut end = self.sorted.len();
        self.sorted.resize(end + self.recent.len(), 0);

        for (smaller, key) in std::mem::take(&mut self.recent)
            .into_iter()
            .enumerate()
            .rev()
        {
            let at = self.sorted[..end].partition_point(|other| *other < key);
            self.sorted.copy_within(at..end, at + smaller + 1);
            self.sorted[at + smaller] = key;
            end = at;
        }
    }

    /// The numbers of the entries whose keys begin with `bits`.
    fn numbers(&self, bits: u64) -> impl Iterator<Item = u64> {
        let from = &self.sorted[self.sorted.partition_point(|key| *key < bits)..];
        let keys = from
            .iter()
            .take_while(move |key| **key <= bits | NUMBER_MASK);
        keys.chain(self.recent.range(bits..=bits | NUMBER_MASK))
            .map(|key| key & NUMBER_MASK)
    }
}

/// The index of all entries. Changes go into a batch; if that is not committed, the index must be
/// loaded again.
#[derive(Default)]
pub(crate) struct Index {
    sealed: Vec<Segment>,
    open: OpenSegment,
    /// The number after the last entry's.
    next: u64,
    /// The keys for lookups by CID, which are loaded at the first lookup.
    by_cid: Option<CidKeys>,
    /// Keeps authors from choosing CIDs that share the bits of their keys.
    salt: RandomState,
}

impl Index {
    /// Reads the index, and adds the entries that it lacks.
    pub(crate) fn load(kv: &dyn Kv) -> Result<Self, MetadataError> {
        if kv.get(META, VERSION_KEY)?.as_deref() != Some(&[VERSION]) {
            let mut batch = Batch::new();
            for table in [TERMS, SUMMARIES, SEGMENTS].iter().chain(&FORMER_TABLES) {
                batch.clear(table);
            }
            batch.put(META, VERSION_KEY, [VERSION]);
            kv.commit(batch, Durability::Lazy)?;
        }

        let mut index = Index::default();
        while let Some(bytes) = kv.get(SEGMENTS, &segment_key(index.sealed.len()))? {
            index
                .sealed
                .push(cbor::from_slice(&bytes, SLOTS as usize + 256).map_err(damaged)?);
        }

        index.next = index.sealed.len() as u64 * SLOTS;
        tables::each_entry(kv, index.next..NUMBER_MASK, &mut |number, entry| {
            let mut batch = Batch::new();
            index.add_at(number, &entry, &entry.id(), &mut batch);
            if batch.is_empty() {
                Ok(())
            } else {
                Ok(kv.commit(batch, Durability::Immediate)?)
            }
        })?;
        Ok(index)
    }

    /// All segments, the open one last.
    pub(crate) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.sealed.iter().chain([&self.open.segment])
    }

    fn segment(&self, at: usize) -> &Segment {
        self.sealed.get(at).unwrap_or(&self.open.segment)
    }

    fn is_live(&self, number: u64) -> bool {
        self.segment((number / SLOTS) as usize)
            .is_live(number % SLOTS)
    }

    fn cid_bits(&self, hash: u64) -> u64 {
        self.salt.hash_one(hash) & !NUMBER_MASK
    }

    /// Adds an entry; returns its number.
    pub(crate) fn add(&mut self, entry: &Entry, id: &[u8; 32], batch: &mut Batch) -> u64 {
        let full = self.open.rows.values().map(Vec::len).sum::<usize>() >= MAX_ROW_BYTES;
        let number = if full {
            self.next.next_multiple_of(SLOTS)
        } else {
            self.next
        };
        self.add_at(number, entry, id, batch);
        number
    }

    /// Adds an entry under `number`, after sealing the segments before that number's.
    fn add_at(&mut self, number: u64, entry: &Entry, id: &[u8; 32], batch: &mut Batch) {
        while (self.sealed.len() as u64) < number / SLOTS {
            self.sealed
                .push(std::mem::take(&mut self.open).seal(self.sealed.len(), batch));
            if let Some(mut by_cid) = self.by_cid.take() {
                by_cid.merge(|number| self.is_live(number));
                self.by_cid = Some(by_cid);
            }
        }

        self.open.add(number, entry, id);
        self.next = number + 1;

        let key = self.cid_bits(big_endian(&cid_hash(&entry.cid))) | number;
        if let Some(by_cid) = &mut self.by_cid {
            by_cid.recent.insert(key);
        }
    }

    /// Removes entries, given with their numbers.
    pub(crate) fn remove(&mut self, entries: &[(u64, Entry)], batch: &mut Batch) {
        let mut changed = BTreeSet::new();
        for (number, _) in entries {
            let at = (number / SLOTS) as usize;
            let segment = self.sealed.get_mut(at).unwrap_or(&mut self.open.segment);
            segment.flip(number % SLOTS);
            segment.dead += 1;
            changed.insert(at);
        }

        for at in changed.range(..self.sealed.len()) {
            batch.put(SEGMENTS, segment_key(*at), cbor::to_vec(&self.sealed[*at]));
        }
    }

    /// Rewrites the segments in which most entries were replaced.
    pub(crate) fn compact(&mut self, kv: &dyn Kv) -> Result<(), MetadataError> {
        for (at, segment) in self.sealed.iter_mut().enumerate() {
            if 2 * segment.dead <= segment.entries {
                continue;
            }

            let mut batch = Batch::new();
            let from = segment_key(at);
            let to = segment_key(at + 1);
            for (key, _) in kv.scan(
                TERMS,
                Bound::Included(&from),
                Bound::Excluded(&to),
                usize::MAX,
            )? {
                batch.delete(TERMS, key);
            }

            let mut fresh = OpenSegment::default();
            let first = at as u64 * SLOTS;
            tables::each_entry(kv, first..first + SLOTS, &mut |number, entry| {
                fresh.add(number, &entry, &entry.id());
                Ok(())
            })?;

            let fresh = fresh.seal(at, &mut batch);
            kv.commit(batch, Durability::Lazy)?;
            *segment = fresh;
        }
        Ok(())
    }

    /// The entries of all authors about either version of a CID, with their numbers.
    pub(crate) fn about(
        &mut self,
        kv: &dyn Kv,
        cid: &Cid,
    ) -> Result<Vec<(u64, Entry)>, MetadataError> {
        if self.by_cid.is_none() {
            let mut keys = tables::long_list();
            for at in 0..=self.sealed.len() {
                self.summaries(kv, at, &mut |entry| {
                    keys.push(self.cid_bits(entry.cid_hash) | entry.number)
                })?;
            }
            keys.sort_unstable();
            self.by_cid = Some(CidKeys {
                sorted: keys,
                recent: BTreeSet::new(),
            });
        }

        let bits = self.cid_bits(big_endian(&cid_hash(cid)));
        let mut out = Vec::new();
        for number in self
            .by_cid
            .iter()
            .flat_map(|keys| keys.numbers(bits))
            .filter(|number| self.is_live(*number))
        {
            let entry = tables::entry(kv, number)?.ok_or_else(|| damaged("an entry is missing"))?;
            if as_v1(&entry.cid) == as_v1(cid) {
                out.push((number, entry));
            }
        }
        Ok(out)
    }

    /// Calls `each` for the entries of the segment `at`.
    pub(crate) fn summaries(
        &self,
        kv: &dyn Kv,
        at: usize,
        each: &mut dyn FnMut(Summary),
    ) -> Result<(), MetadataError> {
        let bytes = if at < self.sealed.len() {
            &kv.get(SUMMARIES, &segment_key(at))?
                .ok_or_else(|| damaged("a part of the index is missing"))?
        } else {
            &self.open.summaries
        };

        for summary in bytes.as_chunks::<SUMMARY_BYTES>().0 {
            let [slot, cid_hash, ms] = [0..2, 2..10, 10..18].map(|part| big_endian(&summary[part]));
            if self.segment(at).is_live(slot) {
                let id = std::array::from_fn(|byte| summary[18 + byte]);
                each(Summary {
                    number: at as u64 * SLOTS + slot,
                    ms,
                    id,
                    cid_hash,
                });
            }
        }
        Ok(())
    }

    /// Stamps and numbers of the entries in the segment `at` that have a term in a range of one
    /// kind; unsorted.
    pub(crate) fn find(
        &self,
        kv: &dyn Kv,
        at: usize,
        terms: &Range<Vec<u8>>,
    ) -> Result<Vec<(Stamp, u64)>, MetadataError> {
        let mut out = Vec::new();
        let mut read = |block: &[u8]| {
            let within = rows(block).filter(|row| **row >= *terms.start && **row < *terms.end);
            for suffix in within.filter_map(<[u8]>::last_chunk::<SUFFIX_BYTES>) {
                let [ms, count, slot] = [0..8, 8..12, 12..14].map(|part| big_endian(&suffix[part]));
                if self.segment(at).is_live(slot) {
                    let count = count as u32;
                    out.push((Stamp { ms, count }, at as u64 * SLOTS + slot));
                }
            }
        };

        if at >= self.sealed.len() {
            read(
                self.open
                    .rows
                    .get(&terms.start[0])
                    .map_or(&[], Vec::as_slice),
            );
            return Ok(out);
        }

        let [mut from, to] =
            [&terms.start, &terms.end].map(|term| [&segment_key(at)[..], term].concat());
        // Most ranges lie within one block.
        let mut blocks = 1;
        while from < to {
            let mut page = kv.scan(
                TERMS,
                Bound::Excluded(&from),
                Bound::Excluded(&segment_key(at + 1)),
                blocks,
            )?;
            for (_, block) in &page {
                read(block);
            }

            let Some((last, _)) = page.pop() else { break };
            from = last;
            blocks = (2 * blocks).min(MAX_SCAN_BLOCKS);
        }
        Ok(out)
    }
}
