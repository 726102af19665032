//! Sans-IO: the objects in a node's folder: packs, their indexes, and the list of pins.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use serde_bytes::ByteBuf;
use sha2::{Digest, Sha256};

use crate::{
    base::{Cid, LinkedBlock, MAX_BLOCK_BYTES, cbor, cid},
    dag::car,
    store::{
        Pin, PinKind,
        blocks::{ArchivedBlock, PackOffset},
        pins::fitting_name,
    },
};

pub(super) const PINS: &str = "pins";
const MAGIC: &[u8] = b"IPKTIER1";

/// A block's CID, the offset and size of its data, and its links.
type IndexRow = (ByteBuf, u32, u32, Vec<ByteBuf>);
type PinRow = (ByteBuf, PinKind, Option<String>);

pub(super) fn car_name(pack: u64) -> String {
    format!("{pack:016x}.car")
}

pub(super) fn index_name(pack: u64) -> String {
    format!("{pack:016x}.index")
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
    pub fn new(id: u64) -> Self {
        NewPack { id, car: Vec::new(), stubs: Vec::new(), links: 0 }
    }

    pub fn push(&mut self, LinkedBlock { block, links }: LinkedBlock) {
        let (cid, data) = (*block.cid(), block.data());
        if self.car.is_empty() {
            self.car.extend(car::header(&[cid]));
        }
        self.car.extend(car::section_head(&cid, data.len()));
        let at = PackOffset { pack: self.id, offset: self.car.len() as u32 };
        self.car.extend_from_slice(data);
        self.links += links.len();
        self.stubs.push(ArchivedBlock { cid, links, size: data.len() as u32, at });
    }

    /// The memory that it takes, in bytes.
    pub fn weight(&self) -> u64 {
        (self.car.len() + size_of_val(&self.stubs[..]) + self.links * size_of::<Cid>()) as u64
    }
}

pub(super) fn encode_index(stubs: &[ArchivedBlock]) -> Bytes {
    let row =
        |stub: &ArchivedBlock| (binary(&stub.cid), stub.at.offset, stub.size, stub.links.iter().map(binary).collect());
    seal::<IndexRow>(stubs.iter().map(row).collect())
}

/// The blocks of an index, as stubs into `pack`; `None` if it is damaged.
pub(super) fn decode_index(bytes: &[u8], pack: u64) -> Option<Vec<ArchivedBlock>> {
    let stub = |(own, offset, size, links): IndexRow| {
        let links = links.iter().map(|link| cid::decode(link).ok()).collect::<Option<_>>()?;
        let stub = ArchivedBlock { cid: cid::decode(&own).ok()?, links, size, at: PackOffset { pack, offset } };
        (size as usize <= MAX_BLOCK_BYTES).then_some(stub)
    };
    unseal(bytes)?.into_iter().map(stub).collect()
}

pub(super) fn encode_pins(pins: Vec<Pin>) -> Bytes {
    seal::<PinRow>(pins.into_iter().map(|pin| (binary(&pin.cid), pin.kind, pin.name)).collect())
}

pub(super) fn decode_pins(bytes: &[u8]) -> Option<Vec<Pin>> {
    let pin = |(root, kind, name): PinRow| Some(Pin { cid: cid::decode(&root).ok()?, kind, name: fitting_name(name) });
    unseal(bytes)?.into_iter().map(pin).collect()
}

/// The start of an encoded list, which differs between lists.
pub(super) fn digest(sealed: &[u8]) -> &[u8] {
    &sealed[..MAGIC.len() + 32]
}

fn binary(cid: &Cid) -> ByteBuf {
    cid.to_bytes().into()
}

fn seal<T: Serialize>(rows: Vec<T>) -> Bytes {
    let body = cbor::to_vec(&rows);
    [MAGIC, &Sha256::digest(&body)[..], &body].concat().into()
}

fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> Option<Vec<T>> {
    let (digest, body) = bytes.strip_prefix(MAGIC)?.split_at_checked(32)?;
    (Sha256::digest(body)[..] == *digest).then(|| cbor::from_slice(body, body.len()).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Block, Codec, Hash};

    #[test]
    fn an_index_locates_its_blocks_and_shows_any_damage() {
        let (mut pack, mut links) = (NewPack::new(7), Vec::new());
        for size in [0, 1, 300] {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, vec![9; size]).unwrap();
            pack.push(LinkedBlock { block: block.clone(), links: links.clone() });
            links.push(*block.cid());
        }
        let index = encode_index(&pack.stubs);
        assert_eq!(decode_index(&index, 7).unwrap(), pack.stubs);
        for stub in pack.stubs {
            Block::verify(stub.cid, pack.car[stub.at.offset as usize..][..stub.size as usize].to_vec()).unwrap();
        }
        for at in 0..index.len() {
            let mut changed = index.to_vec();
            changed[at] ^= 1;
            assert_eq!((decode_index(&changed, 7), decode_index(&index[..at], 7)), (None, None));
        }
    }
}
