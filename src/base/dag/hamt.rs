//! Sans-IO: sharded directories (HAMT): building them from entries in any order, and reading one
//! shard at a time.
//!
//! Each level uses the next few bits of a name's murmur3 hash as the slot in its shard: 8 bits for
//! 256 slots. The shape depends on the set of names alone, so the CID does not depend on the order
//! of the entries.

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;

use super::{
    DagError, ImportParams,
    dir::{check_entry, printable},
    pb::{PbLink, PbNode},
    read::{DirEntry, entries},
    unixfs::{Attributes, DataType, UnixFs},
};
use crate::{Cid, LinkedBlock};

/// The multihash number of murmur3-x64-64, the only hash function in use for shards.
pub const MURMUR3_X64_64: u64 = 0x22;
/// Widest shard read, as the specification requires.
const MAX_FANOUT: u64 = 1024;

/// A name's hash: the first half of murmur3-x64-128; levels use it from the highest bit on.
pub fn hash_name(name: &[u8]) -> u64 {
    let mut reader = name;
    // Reading from memory cannot fail.
    murmur3::murmur3_x64_128(&mut reader, 0).unwrap_or_default() as u64
}

/// The slot of a hash at a level, in shards of this width; `None` when its bits are used up.
pub fn slot_at(hash: u64, fanout: usize, level: usize) -> Option<usize> {
    let bits = fanout.trailing_zeros() as usize;
    let start = level.checked_mul(bits).filter(|start| start + bits <= 64)?;
    Some((hash >> (64 - start - bits)) as usize & (fanout - 1))
}

/// Hex digits of the slot number in front of a link's name, in shards of this width.
pub fn slot_digits(fanout: usize) -> usize {
    (fanout - 1)
        .checked_ilog(16)
        .map_or(1, |log| log as usize + 1)
}

/// Collects a sharded directory's entries in any order.
#[derive(Debug, Default)]
pub struct HamtBuilder {
    entries: Vec<HashedEntry>,
    attributes: Attributes,
}

#[derive(Debug)]
struct HashedEntry {
    hash: u64,
    entry: DirEntry,
}

impl HamtBuilder {
    /// An empty directory.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the directory's attributes.
    pub fn with_attributes(mut self, attributes: Attributes) -> Self {
        self.attributes = attributes;
        self
    }

    /// Adds an entry. `tsize` is the size of the whole DAG below it, in bytes.
    pub fn add(&mut self, name: impl Into<Vec<u8>>, cid: Cid, tsize: u64) -> Result<(), DagError> {
        let name = name.into();
        check_entry(&name)?;
        self.entries.push(HashedEntry {
            hash: hash_name(&name),
            entry: DirEntry { name, cid, tsize },
        });
        Ok(())
    }

    /// Builds all shards, the deepest first, and passes each to `out`; returns the root's CID and
    /// the size of the whole DAG. Errors when two entries have the same name.
    pub fn build(
        mut self,
        params: &ImportParams,
        out: &mut dyn FnMut(LinkedBlock) -> Result<(), DagError>,
    ) -> Result<(Cid, u64), DagError> {
        params.validate()?;

        self.entries
            .sort_by(|a, b| (a.hash, &a.entry.name).cmp(&(b.hash, &b.entry.name)));
        if let Some(pair) = self
            .entries
            .windows(2)
            .find(|pair| pair[0].entry.name == pair[1].entry.name)
        {
            return Err(DagError::duplicate_name(&pair[0].entry.name));
        }

        shard(params, &self.entries, 0, &self.attributes, out)
    }
}

/// Builds the shard at `level` of entries with the same slots at all levels above.
fn shard(
    params: &ImportParams,
    entries: &[HashedEntry],
    level: usize,
    attributes: &Attributes,
    out: &mut dyn FnMut(LinkedBlock) -> Result<(), DagError>,
) -> Result<(Cid, u64), DagError> {
    let fanout = params.hamt_fanout;
    let mut out_shard = Shard::empty(fanout, *attributes);
    for group in
        entries.chunk_by(|a, b| slot_at(a.hash, fanout, level) == slot_at(b.hash, fanout, level))
    {
        // `chunk_by` yields no empty groups.
        let first = &group[0];
        let slot = slot_at(first.hash, fanout, level)
            .ok_or_else(|| DagError::hash_collision(&first.entry.name))?;

        let content = match group {
            [HashedEntry { entry, .. }] => Slot::Entry(entry.clone()),
            colliding => {
                let (cid, tsize) =
                    shard(params, colliding, level + 1, &Attributes::default(), out)?;
                Slot::Shard { slot, cid, tsize }
            }
        };
        out_shard.numbers.push(slot);
        out_shard.slots.push(content);
    }

    let (block, tsize) = out_shard.encode(params)?;
    let cid = *block.block.cid();
    out(block)?;
    Ok((cid, tsize))
}

/// Builds the shard at `level` of unsorted entries with the same slots at all levels above.
pub(super) fn shard_of(
    params: &ImportParams,
    entries: Vec<DirEntry>,
    level: usize,
    out: &mut dyn FnMut(LinkedBlock) -> Result<(), DagError>,
) -> Result<(Cid, u64), DagError> {
    let mut hashed: Vec<HashedEntry> = entries
        .into_iter()
        .map(|entry| HashedEntry {
            hash: hash_name(&entry.name),
            entry,
        })
        .collect();
    hashed.sort_by_key(|hashed| hashed.hash);
    shard(params, &hashed, level, &Attributes::default(), out)
}

/// The content of a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Slot {
    /// An entry of the directory.
    Entry(DirEntry),
    /// A child shard, for names whose hashes have the same bits so far.
    Shard {
        /// The number of the slot.
        slot: usize,
        /// The shard.
        cid: Cid,
        /// Size of the whole DAG below, in bytes, as declared by its author.
        tsize: u64,
    },
}

/// One shard of a sharded directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shard {
    /// The occupied slots, in order.
    pub slots: Vec<Slot>,
    /// The directory's attributes, in the root shard.
    pub attributes: Attributes,
    /// The numbers of the used slots.
    numbers: Vec<usize>,
    fanout: usize,
}

impl Shard {
    pub(super) fn empty(fanout: usize, attributes: Attributes) -> Self {
        Shard {
            slots: Vec::new(),
            attributes,
            numbers: Vec::new(),
            fanout,
        }
    }

    /// The shard's number of slots, empty ones included.
    pub fn fanout(&self) -> usize {
        self.fanout
    }

    /// The content of a slot.
    pub fn get(&self, slot: usize) -> Option<&Slot> {
        self.numbers
            .binary_search(&slot)
            .ok()
            .and_then(|at| self.slots.get(at))
    }

    /// Sets the content of a slot, or empties it.
    pub(super) fn set(&mut self, slot: usize, content: Option<Slot>) {
        match (self.numbers.binary_search(&slot), content) {
            (Ok(at), Some(content)) => self.slots[at] = content,
            (Ok(at), None) => {
                self.numbers.remove(at);
                self.slots.remove(at);
            }
            (Err(at), Some(content)) => {
                self.numbers.insert(at, slot);
                self.slots.insert(at, content);
            }
            (Err(_), None) => {}
        }
    }

    /// Checks that every name is in the slot of its hash; `path` has the slots that lead to this
    /// shard. So no name can occur twice in a directory, and no shard with entries at two
    /// positions.
    pub fn check_places(&self, cid: &Cid, path: &[usize]) -> Result<(), DagError> {
        let malformed = |reason| {
            Err(DagError::malformed(
                "unixfs shard",
                format!("{cid}: {reason}"),
            ))
        };
        if self.slots.is_empty() && !path.is_empty() {
            return malformed("a child shard is empty");
        }

        for (slot, number) in self.slots.iter().zip(&self.numbers) {
            let Slot::Entry(entry) = slot else { continue };
            let hash = hash_name(&entry.name);
            let mut slots_by_level = path.iter().chain([number]).enumerate();
            if slots_by_level.any(|(level, slot)| slot_at(hash, self.fanout, level) != Some(*slot))
            {
                return malformed("a name is not in the slot of its hash");
            }
        }
        Ok(())
    }

    /// The occupied slots with their numbers.
    pub fn numbered(self) -> impl Iterator<Item = (usize, Slot)> {
        self.numbers.into_iter().zip(self.slots)
    }

    /// The shard's block and the size of the whole DAG. `params` give the CID version and hash
    /// function.
    pub fn encode(&self, params: &ImportParams) -> Result<(LinkedBlock, u64), DagError> {
        let digits = slot_digits(self.fanout);
        let mut bitfield = vec![0u8; self.fanout / 8];
        let mut links = Vec::with_capacity(self.slots.len());
        for (slot, number) in self.slots.iter().zip(&self.numbers) {
            let at = bitfield.len() - 1 - number / 8;
            bitfield[at] |= 1 << (number % 8);
            let mut name = format!("{number:0digits$X}").into_bytes();
            let (cid, tsize) = match slot {
                Slot::Entry(entry) => {
                    name.extend_from_slice(&entry.name);
                    (entry.cid, entry.tsize)
                }
                Slot::Shard { cid, tsize, .. } => (*cid, *tsize),
            };
            links.push(PbLink { cid, name, tsize });
        }

        let mut message = UnixFs::with_attributes(DataType::HamtShard, &self.attributes);
        // Leading zero bytes are left out.
        let first = bitfield
            .iter()
            .position(|byte| *byte != 0)
            .unwrap_or(bitfield.len());
        message.data = Some(Bytes::copy_from_slice(&bitfield[first..]));
        message.hash_type = Some(MURMUR3_X64_64);
        message.fanout = Some(self.fanout as u64);

        PbNode {
            links,
            data: Some(message.encode().into()),
        }
        .into_block(params)
    }

    /// Reads a shard. Errors when its width, bit field and links contradict each other, and on
    /// names that could lead out of the directory.
    pub fn decode(cid: &Cid, bytes: &Bytes) -> Result<Self, DagError> {
        let node = PbNode::decode_shared(bytes)?;
        let malformed =
            |reason: String| DagError::malformed("unixfs shard", format!("{cid}: {reason}"));
        let data = node
            .data
            .as_ref()
            .ok_or_else(|| malformed("missing unixfs data".into()))?;
        let message = UnixFs::decode(data)?;
        if message.kind != DataType::HamtShard {
            return Err(DagError::NotADirectory {
                cid: Box::new(*cid),
                found: message.kind.as_str(),
            });
        }

        let fanout = message.fanout.unwrap_or(0);
        if !(8..=MAX_FANOUT).contains(&fanout) || !fanout.is_power_of_two() {
            return Err(malformed(format!(
                "invalid fanout {fanout}: expected a power of two from 8 to {MAX_FANOUT}"
            )));
        }
        if message.hash_type.is_some_and(|hash| hash != MURMUR3_X64_64) {
            return Err(malformed(format!(
                "unsupported hash function 0x{:x}: expected murmur3-x64-64",
                message.hash_type.unwrap_or(0)
            )));
        }

        let fanout = fanout as usize;
        let attributes = message.attributes();
        let bitfield = message.data.unwrap_or_default();
        let set_bits: u32 = bitfield.iter().map(|byte| byte.count_ones()).sum();
        if bitfield.len() > fanout.div_ceil(8) || set_bits as usize != node.links.len() {
            return Err(malformed(format!(
                "a bit field of {} bytes with {set_bits} bits for {} links",
                bitfield.len(),
                node.links.len()
            )));
        }

        let digits = slot_digits(fanout);
        let mut slots = Vec::with_capacity(node.links.len());
        let mut numbers: Vec<usize> = Vec::with_capacity(node.links.len());
        for link in node.links {
            let (number, name) = link
                .name
                .split_at_checked(digits)
                .ok_or_else(|| malformed("a link without a slot".into()))?;
            let slot = parse_slot(number)
                .filter(|slot| *slot < fanout && numbers.last().is_none_or(|last| last < slot))
                .ok_or_else(|| {
                    malformed(format!(
                        "slot '{}' out of order or range",
                        printable(number)
                    ))
                })?;

            if !has_bit(&bitfield, slot) {
                return Err(malformed(format!("slot {slot} is not in the bit field")));
            }

            numbers.push(slot);
            if name.is_empty() {
                slots.push(Slot::Shard {
                    slot,
                    cid: link.cid,
                    tsize: link.tsize,
                });
            } else {
                check_entry(name)?;
                slots.push(Slot::Entry(DirEntry {
                    name: name.to_vec(),
                    cid: link.cid,
                    tsize: link.tsize,
                }));
            }
        }
        Ok(Shard {
            slots,
            attributes,
            numbers,
            fanout,
        })
    }

    /// Looks up `name` in this shard, which is `level` levels below the root: its entry, or the
    /// child shard to read next. `None` when the directory has no such entry.
    pub fn find(&self, name: &[u8], level: usize) -> Option<&Slot> {
        let wanted = self.slot_of(name, level)?;
        self.slots.iter().find(|slot| match slot {
            Slot::Entry(entry) => entry.name == name,
            Slot::Shard { slot, .. } => *slot == wanted,
        })
    }

    /// The slot of a name at this level; `None` when the bits of its hash are used up.
    pub(crate) fn slot_of(&self, name: &[u8], level: usize) -> Option<usize> {
        slot_at(hash_name(name), self.fanout, level)
    }
}

/// Parses the slot number that prefixes a link's name, in upper-case hex.
fn parse_slot(digits: &[u8]) -> Option<usize> {
    if digits.iter().any(|b| b.is_ascii_lowercase() || *b == b'+') {
        return None;
    }
    usize::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// Whether `slot` is set in a big-endian bit field, whose leading zero bytes may be omitted.
fn has_bit(bitfield: &[u8], slot: usize) -> bool {
    let byte = bitfield.iter().nth_back(slot / 8).copied().unwrap_or(0);
    (byte >> (slot % 8)) & 1 == 1
}

/// Looks up a name in a directory's root node, or in a shard `level` levels below it: `Continue`
/// with the next shard, or `Break` with the entry's CID.
pub fn look(
    cid: &Cid,
    bytes: &Bytes,
    name: &[u8],
    level: usize,
) -> Result<ControlFlow<Option<Cid>, Cid>, DagError> {
    if level == 0 {
        match entries(cid, bytes) {
            Err(DagError::Sharded { .. }) => {}
            list => {
                let entry = list?.into_iter().find(|entry| entry.name == name);
                return Ok(Break(entry.map(|entry| entry.cid)));
            }
        }
    }

    Ok(match Shard::decode(cid, bytes)?.find(name, level) {
        None => Break(None),
        Some(Slot::Entry(entry)) => Break(Some(entry.cid)),
        Some(Slot::Shard { cid, .. }) => Continue(*cid),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use chacha20::cipher::{KeyIvInit, StreamCipher};
    use sha2::Digest;

    use super::*;
    use crate::{Block, Codec, Hash, dag::file};

    fn keystream(seed: &str, bytes: usize) -> Vec<u8> {
        let key: [u8; 32] = sha2::Sha256::digest(seed.as_bytes()).into();
        let mut out = vec![0; bytes];
        chacha20::ChaCha20::new(&key.into(), &[0; 12].into()).apply_keystream(&mut out);
        out
    }

    /// The directories of IPIP-499: names are consecutive parts of a keystream, every file contains
    /// "x".
    fn names(seed: &str, count: usize, length: usize, last: usize) -> Vec<Vec<u8>> {
        const LETTERS: &[u8; 38] = b"abcdefghijklmnopqrstuvwxyz01234567890-";
        let stream = keystream(seed, count * length + last);
        let letter = |byte: &u8| match *byte % 39 {
            38 => b'_',
            at => LETTERS[usize::from(at)],
        };
        (0..count)
            .map(|n| {
                let len = if n + 1 == count { last } else { length };
                stream[n * length..n * length + len]
                    .iter()
                    .map(letter)
                    .collect()
            })
            .collect()
    }

    fn build(params: &ImportParams, names: &[Vec<u8>]) -> (Cid, HashMap<Cid, Bytes>) {
        let (leaf, root) = file::leaf(params, Bytes::from_static(b"x")).unwrap();
        let mut blocks = HashMap::from([(*leaf.block.cid(), leaf.block.data().clone())]);
        let mut builder = HamtBuilder::new();
        for name in names {
            builder.add(name.clone(), root.cid, root.tsize).unwrap();
        }

        let (cid, _) = builder
            .build(params, &mut |b| {
                blocks.insert(*b.block.cid(), b.block.data().clone());
                Ok(())
            })
            .unwrap();
        (cid, blocks)
    }

    #[test]
    fn ipip_499_sharded_directories() {
        let v0 = names("hamt-unixfs-v0-2015", 4033, 31, 31);
        let (cid, _) = build(&ImportParams::default(), &v0);
        assert_eq!(
            cid.to_string(),
            "QmeMiJzmhpJAUgynAcxTQYek5PPKgdv3qEvFsdV3XpVnvP"
        );

        let v1 = names("hamt-unixfs-v1-2025", 4766, 11, 22);
        let (cid, _) = build(&ImportParams::v1_2025(), &v1);
        assert_eq!(
            cid.to_string(),
            "bafybeiegvuterwurhdtkikfhbxcldohmxp566vpjdofhzmnhv6o4freidu"
        );
    }

    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn every_name_is_found_and_no_other() {
        let names = names("any", 3000, 9, 9);
        let (root, blocks) = build(&ImportParams::default(), &names);
        let find = |name: &[u8]| {
            let mut at = root;
            for level in 0.. {
                let shard = Shard::decode(&at, &blocks[&at]).unwrap();
                match shard.find(name, level) {
                    Some(Slot::Entry(entry)) => return Some(entry.cid),
                    Some(Slot::Shard { cid, .. }) => at = *cid,
                    None => return None,
                }
            }
            None
        };
        assert!(names.iter().all(|name| find(name).is_some()));
        assert!(find(b"absent").is_none());

        let mut listed = Vec::new();
        let mut todo = vec![root];
        while let Some(cid) = todo.pop() {
            for slot in Shard::decode(&cid, &blocks[&cid]).unwrap().slots {
                match slot {
                    Slot::Entry(entry) => listed.push(entry.name),
                    Slot::Shard { cid, .. } => todo.push(cid),
                }
            }
        }

        let mut expected = names.clone();
        expected.sort();
        listed.sort();
        assert_eq!(listed, expected);
    }

    #[test]
    fn contradictory_shards_are_refused() {
        let names = names("bad", 300, 9, 9);
        let (root, blocks) = build(&ImportParams::default(), &names);
        let node = PbNode::decode(&blocks[&root]).unwrap();
        let changes: Vec<fn(&mut PbNode, &mut UnixFs)> = vec![
            |_, fs| fs.fanout = Some(255),
            |_, fs| fs.fanout = Some(1 << 20),
            |_, fs| fs.fanout = None,
            |_, fs| fs.hash_type = Some(0x12),
            |_, fs| fs.data = Some(Bytes::from_static(&[1])),
            |_, fs| fs.data = Some(vec![255; 64].into()),
            |node, _| drop(node.links.pop()),
            |node, _| node.links[0].name = b"zz".to_vec(),
            |node, _| node.links[0].name = b"A".to_vec(),
            |node, _| node.links.swap(0, 1),
            |node, _| node.links[3].name.extend_from_slice(b"/../up"),
        ];

        for (i, change) in changes.iter().enumerate() {
            let mut node = node.clone();
            let mut fs = UnixFs::decode(node.data.as_ref().unwrap()).unwrap();
            change(&mut node, &mut fs);
            node.data = Some(fs.encode().into());
            let block = Block::new(Codec::DagPb, Hash::Sha2_256, node.encode()).unwrap();
            // The encoder sorts links by name, which undoes the swap; every other change must be
            // refused.
            let refused = Shard::decode(block.cid(), block.data()).is_err();
            assert!(refused || block.data() == &blocks[&root], "change {i}");
        }
    }
}
