//! Sans-IO: the objects in a node's folder: packs, their indexes, the list of pins, and the
//! generation.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_bytes::ByteBuf;
use sha2::{Digest, Sha256};

use ipfs_kit_base::{
    Block, Cid, LinkedBlock, MAX_BLOCK_BYTES, cbor, cid,
    dag::{self, car},
};
use ipfs_kit_store::{
    Pin, PinKind,
    blocks::{ArchivedBlock, PackOffset},
    pins::fitting_name,
};

/// The object with the list of pins.
pub(super) const PINS: &str = "pins";
/// The object with the folder's [`Generation`].
pub(super) const OWNER: &str = "owner";
/// A temporary object that tests access to the bucket.
pub(super) const PROBE: &str = "probe";
/// The subfolder with the indexes of packs.
pub(super) const INDEXES: &str = "index";
/// The name extension of branch objects, which hold copies of blocks with links.
pub(super) const LINKS: &str = ".links";
const MAGIC: &[u8] = b"IPKTIER1";
/// Length of the SHA-256 that follows [`MAGIC`].
const DIGEST_BYTES: usize = 32;

/// A block's CID, the offset and size of its data, and its links.
type IndexRow = (ByteBuf, u32, u32, Vec<ByteBuf>);
/// A pin's CID, kind and name.
type PinRow = (ByteBuf, PinKind, Option<String>);

pub(super) fn car_name(pack: u64) -> String {
    format!("{pack:016x}.car")
}

/// Where the index of a pack is.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum IndexPlace {
    /// Beside the pack, where earlier releases put it.
    #[default]
    Beside,
    /// In the folder [`INDEXES`], so that a listing of the packs has half as many pages.
    Folder,
}

impl IndexPlace {
    /// Finds the place of a pack's index, given which objects exist in its folder.
    pub(crate) fn of(pack: u64, exists: impl Fn(&str) -> bool) -> Self {
        if exists(&IndexPlace::Beside.name(pack)) {
            IndexPlace::Beside
        } else {
            IndexPlace::Folder
        }
    }

    pub(crate) fn name(self, pack: u64) -> String {
        match self {
            IndexPlace::Beside => format!("{pack:016x}.index"),
            IndexPlace::Folder => format!("{INDEXES}/{pack:016x}.index"),
        }
    }
}

/// The content of the object [`OWNER`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Generation {
    pub number: u64,
    /// Random, as two clones of a repo would write the same number.
    pub token: u64,
    /// Whether the folder may have content whose pin is not in its list yet.
    pub is_list_outdated: bool,
    /// The [`fingerprint`] of the latest list of pins, which shows that an older one has come back.
    pub list: Option<u64>,
    /// Whether the node was private when it last saved its list.
    #[serde(default)]
    pub is_private: bool,
}

pub(super) fn encode_owner(generation: Generation) -> Bytes {
    seal(vec![generation])
}

pub(super) fn decode_owner(bytes: &[u8]) -> Option<Generation> {
    unseal(bytes)?.pop()
}

/// The name of the branch object with these blocks.
pub(super) fn links_name(cids: &[Cid]) -> String {
    let mut hasher = Sha256::new();
    for cid in cids {
        hasher.update(cid.hash().to_bytes());
    }

    let digest = hasher.finalize();
    format!("{}{LINKS}", data_encoding::HEXLOWER.encode(&digest[..16]))
}

pub(super) fn pack_of_car(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(".car")?, 16)
        .ok()
        .filter(|pack| car_name(*pack) == name)
}

pub(super) fn pack_of_index(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(".index")?, 16).ok()
}

/// A CARv1 file that is being built. Its root is its first block.
pub(super) struct NewPack {
    pub id: u64,
    pub car: Vec<u8>,
    pub stubs: Vec<ArchivedBlock>,
    links: usize,
}

impl NewPack {
    pub(crate) fn new(id: u64) -> Self {
        NewPack {
            id,
            car: Vec::new(),
            stubs: Vec::new(),
            links: 0,
        }
    }

    pub(crate) fn push(&mut self, LinkedBlock { block, links }: LinkedBlock) {
        let cid = *block.cid();
        let data = block.data();
        if self.car.is_empty() {
            self.car.extend(car::header(&[cid]));
        }

        self.car.extend(car::section_head(&cid, data.len()));
        let at = PackOffset {
            pack: self.id,
            offset: self.car.len() as u32,
        };
        self.car.extend_from_slice(data);

        self.links += links.len();
        self.stubs.push(ArchivedBlock {
            cid,
            links,
            size: data.len() as u32,
            at,
        });
    }

    /// The memory that the pack takes, in bytes.
    pub(crate) fn weight(&self) -> u64 {
        (self.car.len() + size_of_val(&self.stubs[..]) + self.links * size_of::<Cid>()) as u64
    }
}

/// The size of the CAR object that has these blocks, in their order.
pub(super) fn car_bytes(stubs: &[ArchivedBlock]) -> u64 {
    stubs
        .last()
        .map_or(0, |last| u64::from(last.at.offset) + u64::from(last.size))
}

/// The block at a position of a pack, if it is intact.
pub(super) fn block_at(car: &Bytes, cid: Cid, offset: u32, size: u32) -> Option<Block> {
    let data = car.get(offset as usize..)?.get(..size as usize)?;
    Block::verify(cid, car.slice_ref(data)).ok()
}

/// Reads a pack without its index. Returns the intact blocks, and whether the whole pack is intact.
pub(super) fn read_car(car: Bytes) -> (Vec<LinkedBlock>, bool) {
    let mut reader = car::CarReader::new();
    let mut is_whole = reader.feed(car).and_then(|()| reader.finish()).is_ok();

    let mut intact = Vec::new();
    while let Some(item) = reader.next_item() {
        let car::Item::Section(section) = item else {
            continue;
        };
        let block = section.verify().ok().and_then(|block| {
            let links = dag::links(block.cid(), block.data()).ok();
            dag::with_links(block, links).ok()
        });
        is_whole &= block.is_some();
        intact.extend(block);
    }
    (intact, is_whole)
}

/// The index of an intact pack.
pub(super) fn rebuild_index(car: Bytes) -> Option<Bytes> {
    let (blocks, _) = read_car(car.clone());
    let mut pack = NewPack::new(0);
    for block in blocks {
        pack.push(block);
    }

    (pack.car == car).then(|| encode_index(&pack.stubs))
}

pub(super) fn encode_index(stubs: &[ArchivedBlock]) -> Bytes {
    let row = |stub: &ArchivedBlock| {
        (
            binary(&stub.cid),
            stub.at.offset,
            stub.size,
            stub.links.iter().map(binary).collect(),
        )
    };
    seal::<IndexRow>(stubs.iter().map(row).collect())
}

/// The blocks of an index, as stubs into `pack`; `None` if it is damaged.
pub(super) fn decode_index(bytes: &[u8], pack: u64) -> Option<Vec<ArchivedBlock>> {
    let stub = |(cid_bytes, offset, size, links): IndexRow| {
        let links = links
            .iter()
            .map(|link| cid::decode(link).ok())
            .collect::<Option<_>>()?;
        let stub = ArchivedBlock {
            cid: cid::decode(&cid_bytes).ok()?,
            links,
            size,
            at: PackOffset { pack, offset },
        };
        (size as usize <= MAX_BLOCK_BYTES).then_some(stub)
    };

    unseal(bytes)?.into_iter().map(stub).collect()
}

pub(super) fn encode_pins(pins: Vec<Pin>) -> Bytes {
    seal::<PinRow>(
        pins.into_iter()
            .map(|pin| (binary(&pin.cid), pin.kind, pin.name))
            .collect(),
    )
}

pub(super) fn decode_pins(bytes: &[u8]) -> Option<Vec<Pin>> {
    let pin = |(root, kind, name): PinRow| {
        Some(Pin {
            cid: cid::decode(&root).ok()?,
            kind,
            name: fitting_name(name),
        })
    };
    unseal(bytes)?.into_iter().map(pin).collect()
}

/// The magic and the SHA-256 at the start of an encoded list.
pub(super) fn digest(sealed: &[u8]) -> &[u8] {
    &sealed[..MAGIC.len() + DIGEST_BYTES]
}

/// The first eight bytes of an encoded list's SHA-256, big-endian.
pub(super) fn fingerprint(sealed: &[u8]) -> Option<u64> {
    sealed
        .strip_prefix(MAGIC)?
        .first_chunk()
        .copied()
        .map(u64::from_be_bytes)
}

fn binary(cid: &Cid) -> ByteBuf {
    cid.to_bytes().into()
}

/// Encodes rows as the magic, the SHA-256 of their CBOR, and that CBOR.
fn seal<T: Serialize>(rows: Vec<T>) -> Bytes {
    let body = cbor::to_vec(&rows);
    [MAGIC, &Sha256::digest(&body)[..], &body].concat().into()
}

/// Whether an index or a list matches its digest.
pub(super) fn is_sealed(bytes: &[u8]) -> bool {
    body_of(bytes).is_some()
}

fn body_of(sealed: &[u8]) -> Option<&[u8]> {
    let (digest, body) = sealed.strip_prefix(MAGIC)?.split_at_checked(DIGEST_BYTES)?;
    (Sha256::digest(body)[..] == *digest).then_some(body)
}

fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> Option<Vec<T>> {
    let body = body_of(bytes)?;
    cbor::from_slice(body, body.len()).ok()
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Codec, Hash};

    use super::*;

    #[test]
    fn an_index_locates_its_blocks_and_shows_any_damage() {
        let mut pack = NewPack::new(7);
        let mut links = Vec::new();
        for size in [0, 1, 300] {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, vec![9; size]).unwrap();
            pack.push(LinkedBlock {
                block: block.clone(),
                links: links.clone(),
            });
            links.push(*block.cid());
        }

        let index = encode_index(&pack.stubs);
        assert_eq!(decode_index(&index, 7).unwrap(), pack.stubs);
        for stub in pack.stubs {
            Block::verify(
                stub.cid,
                pack.car[stub.at.offset as usize..][..stub.size as usize].to_vec(),
            )
            .unwrap();
        }

        for at in 0..index.len() {
            let mut changed = index.to_vec();
            changed[at] ^= 1;
            assert_eq!(
                (decode_index(&changed, 7), decode_index(&index[..at], 7)),
                (None, None)
            );
        }
    }
}
