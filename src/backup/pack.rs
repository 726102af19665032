//! Packs, which are CAR archives of blocks, and the index of each.

use std::{hash, io::Read, ops::Range};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{
    Block, Cid, Hash, cid,
    dag::{
        self,
        car::{self, Section},
    },
    random,
};

use crate::{
    Destination, Result, SecretKey, blocking,
    encryption::{self, Pieces},
};

pub const PACKS: &str = "packs";
pub const INDEXES: &str = "indexes";
/// A pack is written when it has this size.
pub const PACK_BYTES: usize = 16 << 20;
/// Blocks that are this close are read in one request.
const MAX_GAP_BYTES: u64 = 256 << 10;

/// Names a block by its codec and its hash, in less memory than a CID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key(#[serde(with = "serde_bytes")] [u8; 20]);

/// A key is a digest, so a part of it spreads as well as the whole, and is quicker to hash.
impl hash::Hash for Key {
    fn hash<H: hash::Hasher>(&self, state: &mut H) {
        let part = self.0.first_chunk().expect("a key has 20 bytes");
        state.write_u64(u64::from_le_bytes(*part));
    }
}

impl Key {
    pub fn of(cid: &Cid) -> Key {
        let digest = Sha256::digest(Cid::new_v1(cid.codec(), *cid.hash()).to_bytes());
        Key(*digest.first_chunk().expect("a digest has 32 bytes"))
    }
}

/// The bytes of a block that its CID contains.
pub fn inline_data(cid: &Cid) -> Option<&[u8]> {
    (cid.hash().code() == Hash::Identity.code()).then(|| cid.hash().digest())
}

/// Replaces inline blocks, which need no place in a pack, by the blocks that they link to.
pub fn without_inline(mut links: Vec<(Cid, u64)>) -> Vec<(Cid, u64)> {
    let mut stored = Vec::with_capacity(links.len());
    links.reverse();

    while let Some((cid, bytes)) = links.pop() {
        match inline_data(&cid) {
            None => stored.push((cid, bytes)),
            Some(data) => {
                let below = dag::links(&cid, data).unwrap_or_default();
                links.extend(below.into_iter().rev().map(|link| (link, 0)));
            }
        }
    }
    stored
}

/// The links of a block with their declared sizes, or 0. A malformed block has none.
pub fn links_of(block: &Block) -> Vec<(Cid, u64)> {
    without_inline(dag::parts::sized_links(block.cid(), block.data()).unwrap_or_default())
}

fn keys_below(block: &Block) -> Vec<Key> {
    let links = links_of(block).into_iter();
    links.map(|(link, _)| Key::of(&link)).collect()
}

/// Where a block is in its pack, before encryption: its CID, and then its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub offset: u32,
    pub bytes: u32,
}

impl Place {
    fn range(self) -> Range<u64> {
        let offset = u64::from(self.offset);
        offset..offset + u64::from(self.bytes)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Entry(pub Key, pub Place, pub Vec<Key>);

/// The intact blocks of a pack, with their links.
#[derive(Clone, Serialize, Deserialize)]
pub struct PackIndex {
    /// The size and the CRC-32 of the object.
    pub bytes: u64,
    pub checksum: u32,
    /// Whether the object has changed since it was written.
    pub is_damaged: bool,
    pub entries: Vec<Entry>,
}

pub struct PackBuilder {
    car: Vec<u8>,
    entries: Vec<Entry>,
}

impl Default for PackBuilder {
    fn default() -> Self {
        PackBuilder {
            car: car::header(&[]),
            entries: Vec::new(),
        }
    }
}

impl PackBuilder {
    /// Adds a block, and reads its links.
    pub fn add(&mut self, block: &Block) {
        self.add_with_links(block, keys_below(block));
    }

    pub fn add_with_links(&mut self, block: &Block, links: Vec<Key>) {
        self.car
            .extend(car::section_head(block.cid(), block.data().len()));
        let offset = self.car.len() - block.cid().encoded_len();
        self.car.extend_from_slice(block.data());

        let place = Place {
            offset: offset as u32,
            bytes: (self.car.len() - offset) as u32,
        };
        self.entries.push(Entry(Key::of(block.cid()), place, links));
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.car.len() >= PACK_BYTES
    }

    /// Encrypts the pack, and gives it an id. Blocks.
    pub fn seal(self, key: Option<&SecretKey>) -> SealedPack {
        let object = encryption::seal(key, self.car);
        SealedPack {
            id: data_encoding::HEXLOWER.encode(&random::bytes::<16>()),
            index: PackIndex {
                bytes: object.len() as u64,
                checksum: crc32fast::hash(&object),
                is_damaged: false,
                entries: self.entries,
            },
            object,
        }
    }

    /// Stores the pack and its index. Returns the pack's id, that index, and the bytes of both.
    pub async fn write(self, destination: &Destination) -> Result<(String, PackIndex, u64)> {
        let key = destination.key.clone();
        let SealedPack { id, object, index } = blocking(move || self.seal(key.as_ref())).await?;

        destination.storage.put(&pack_name(&id), object).await?;
        let written = index.bytes + destination.put(&index_name(&id), &index).await?;
        Ok((id, index, written))
    }
}

/// A pack that is ready to be stored.
pub struct SealedPack {
    pub id: String,
    pub object: Bytes,
    pub index: PackIndex,
}

pub fn is_id(name: &str) -> bool {
    name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub fn pack_name(id: &str) -> String {
    format!("{PACKS}/{id}")
}

pub fn index_name(id: &str) -> String {
    format!("{INDEXES}/{id}")
}

/// Downloads blocks of one pack. Each is `None` if it is missing or damaged.
pub async fn read_blocks(
    destination: &Destination,
    id: &str,
    wanted: Vec<(Key, Place)>,
) -> Result<Vec<Option<Block>>> {
    let mut ranges = Vec::from_iter(wanted.iter().map(|(_, place)| place.range()));
    if destination.key.is_some() {
        ranges = ranges.iter().map(encryption::encrypted_range).collect();
        ranges.push(encryption::HEADER);
    }

    let mut pieces = Vec::new();
    for range in merged(ranges) {
        let start = range.start;
        let piece = destination.storage.get(&pack_name(id), Some(range)).await?;
        pieces.push((start, piece.unwrap_or_default()));
    }

    let key = destination.key.clone();
    blocking(move || blocks_in(key.as_ref(), &Pieces::new(pieces), &wanted)).await
}

/// Downloads all sections of a pack that can be read, without hashing them; `None` if it is gone.
/// Also returns whether damage has cost some.
pub async fn read_sections(
    destination: &Destination,
    id: &str,
) -> Result<Option<(Vec<Section>, bool)>> {
    let index: Option<PackIndex> = destination.get(&index_name(id)).await?;
    let Some(object) = destination.storage.get(&pack_name(id), None).await? else {
        return Ok(None);
    };

    let key = destination.key.clone();
    blocking(move || {
        let Some(index) = index else {
            return Some(scan_sections(key.as_ref(), object));
        };

        let pieces = Pieces::new(vec![(0, object)]);
        let found = sections_in(key.as_ref(), &pieces, &places_of(&index.entries));
        let sections = Vec::from_iter(found.into_iter().flatten());
        let has_lost_some = sections.len() < index.entries.len();
        Some((sections, has_lost_some))
    })
    .await
}

fn places_of(entries: &[Entry]) -> Vec<(Key, Place)> {
    let places = entries.iter().map(|Entry(key, place, _)| (*key, *place));
    places.collect()
}

fn merged(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_unstable_by_key(|range| range.start);

    let mut merged = Vec::<Range<u64>>::new();
    for range in ranges {
        match merged.last_mut() {
            Some(last) if range.start <= last.end + MAX_GAP_BYTES => {
                last.end = last.end.max(range.end)
            }
            _ => merged.push(range),
        }
    }
    merged
}

fn blocks_in(
    secret: Option<&SecretKey>,
    pieces: &Pieces,
    wanted: &[(Key, Place)],
) -> Vec<Option<Block>> {
    let sections = sections_in(secret, pieces, wanted).into_iter();
    sections.map(|section| section?.verify().ok()).collect()
}

/// Each is `None` if it cannot be read, or has another CID.
fn sections_in(
    secret: Option<&SecretKey>,
    pieces: &Pieces,
    wanted: &[(Key, Place)],
) -> Vec<Option<Section>> {
    let mut reader = None;
    let mut read = |place: Place| {
        let Some(secret) = secret else {
            let rest = pieces.from(place.offset.into());
            return (rest.len() >= place.bytes as usize)
                .then(|| rest.slice(..place.bytes as usize));
        };

        // A reader that has met damage is not used again.
        let mut current = reader.take().or_else(|| secret.decrypt(pieces.clone()))?;
        let section = encryption::read_at(&mut current, place.range()).ok()?;
        reader = Some(current);
        Some(section)
    };

    let section_at = |(key, place): &(Key, Place)| {
        let bytes = read(*place)?;
        let mut data = &bytes[..];
        let cid = cid::read(&mut data).ok()?;
        (Key::of(&cid) == *key).then(|| Section {
            cid,
            data: bytes.slice_ref(data),
            range: place.range(),
        })
    };
    wanted.iter().map(section_at).collect()
}

impl PackIndex {
    /// Downloads a pack, and returns its index as it should be; `None` if the pack is gone. Without
    /// a `known` index, the blocks behind damage may not be found.
    pub async fn of_object(
        destination: &Destination,
        id: &str,
        known: Option<PackIndex>,
    ) -> Result<Option<PackIndex>> {
        let Some(object) = destination.storage.get(&pack_name(id), None).await? else {
            return Ok(None);
        };

        let key = destination.key.clone();
        blocking(move || {
            let bytes = object.len() as u64;
            let checksum = crc32fast::hash(&object);

            let (entries, is_damaged) = match known {
                Some(known) if (known.bytes, known.checksum) == (bytes, checksum) => {
                    return Some(known);
                }
                Some(known) if !known.is_damaged => {
                    (intact(key.as_ref(), object, known.entries), true)
                }
                // It may have been put back from a copy.
                Some(known) => match scan(key.as_ref(), object.clone()) {
                    (entries, false) if entries.len() >= known.entries.len() => (entries, false),
                    _ => (intact(key.as_ref(), object, known.entries), true),
                },
                None => scan(key.as_ref(), object),
            };
            Some(PackIndex {
                bytes,
                checksum,
                is_damaged,
                entries,
            })
        })
        .await
    }
}

fn intact(key: Option<&SecretKey>, object: Bytes, entries: Vec<Entry>) -> Vec<Entry> {
    let wanted = places_of(&entries);
    let blocks = blocks_in(key, &Pieces::new(vec![(0, object)]), &wanted);

    let found = entries.into_iter().zip(blocks);
    found
        .filter_map(|(entry, block)| block.and(Some(entry)))
        .collect()
}

/// The entries of a pack's intact blocks, and whether it has damage.
fn scan(key: Option<&SecretKey>, object: Bytes) -> (Vec<Entry>, bool) {
    let (sections, is_cut) = scan_sections(key, object);
    let count = sections.len();
    let entries = Vec::from_iter(sections.into_iter().filter_map(entry_of));
    let is_damaged = is_cut || entries.len() < count;
    (entries, is_damaged)
}

/// The sections of a pack up to the first that cannot be read, and whether there is such a one.
fn scan_sections(key: Option<&SecretKey>, object: Bytes) -> (Vec<Section>, bool) {
    let mut is_damaged = false;
    let car = match key {
        None => object,
        Some(key) => {
            let mut plain = Vec::new();
            let read = key
                .decrypt(&object[..])
                .map(|mut reader| reader.read_to_end(&mut plain));
            is_damaged = !matches!(read, Some(Ok(_)));
            plain.into()
        }
    };

    let mut reader = car::CarReader::new();
    is_damaged |= reader.feed(car).and_then(|()| reader.finish()).is_err();

    let mut sections = Vec::new();
    while let Some(item) = reader.next_item() {
        if let car::Item::Section(section) = item {
            sections.push(section);
        }
    }
    (sections, is_damaged)
}

/// `None` if the section is damaged.
fn entry_of(section: Section) -> Option<Entry> {
    let Range { start, end } = section.range;
    let place = Place {
        offset: start.try_into().ok()?,
        bytes: (end - start).try_into().ok()?,
    };

    let block = section.verify().ok()?;
    Some(Entry(Key::of(block.cid()), place, keys_below(&block)))
}
