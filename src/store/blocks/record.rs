//! Sans-IO: the format of block segments: a head, then records of blocks and tombstones.

use bytes::Bytes;

use ipfs_kit_base::{
    Block, BlockError, Cid, MAX_BLOCK_BYTES,
    cid::{self, Multihash},
};

use super::PackOffset;
use crate::encoding::{salted_crc, u32_at, u64_at};

/// Bytes of a segment's head: magic, format, salt, checksum.
pub(super) const HEAD_BYTES: usize = 8 + 4 + 8 + 4;
/// Bytes of a record before its meta part: magic, head checksum, data checksum, kind, two lengths.
pub(super) const RECORD_BYTES: usize = 4 + 4 + 4 + 4 + 4 + 4;
/// First bytes of a record.
pub(super) const MAGIC: [u8; 4] = *b"IKB1";
/// Longest meta part (CID and links), in bytes.
pub(super) const MAX_META_BYTES: usize = 8 << 20;
/// Longest record, in bytes.
pub(super) const MAX_RECORD_BYTES: usize = RECORD_BYTES + MAX_META_BYTES + MAX_BLOCK_BYTES;

/// This bit of a data length marks a stub, whose data is a [`PackOffset`]. The other bits are the
/// size of its block.
const STUB: u32 = 1 << 23;
/// Bytes of a stub's data: pack number and offset.
const STUB_BYTES: u32 = 8 + 4;

const FILE_MAGIC: [u8; 8] = *b"ipfskits";
const FORMAT: u32 = 1;

/// Encodes a segment's head. The random salt is part of every checksum, so that data inside a block
/// never passes for a record.
pub(super) fn encode_head(salt: u64) -> [u8; HEAD_BYTES] {
    let mut out = [0; HEAD_BYTES];
    out[..8].copy_from_slice(&FILE_MAGIC);
    out[8..12].copy_from_slice(&FORMAT.to_le_bytes());
    out[12..20].copy_from_slice(&salt.to_le_bytes());

    let crc = crc32fast::hash(&out[..20]);
    out[20..].copy_from_slice(&crc.to_le_bytes());
    out
}

/// The salt in a segment's head, if the head is valid.
pub(super) fn decode_head(bytes: &[u8]) -> Option<u64> {
    let bytes = bytes.get(..HEAD_BYTES)?;
    let is_valid = bytes[..8] == FILE_MAGIC
        && u32_at(bytes, 8) == FORMAT
        && crc32fast::hash(&bytes[..20]) == u32_at(bytes, 20);
    is_valid.then(|| u64_at(bytes, 12))
}

pub(super) fn is_stub(data_len: u32) -> bool {
    data_len & STUB != 0
}

/// The size of the block in a record with this data length.
pub(super) fn block_len(data_len: u32) -> u32 {
    data_len & !STUB
}

/// The bytes after the meta part in a record with this data length.
pub(super) fn stored_len(data_len: u32) -> u32 {
    if is_stub(data_len) {
        STUB_BYTES
    } else {
        data_len
    }
}

/// The data length and the data of the stub of a block of `size` bytes.
pub(super) fn stub(size: u32, at: PackOffset) -> (u32, Bytes) {
    let data = [&at.pack.to_le_bytes()[..], &at.offset.to_le_bytes()].concat();
    (size | STUB, data.into())
}

/// Type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// A block.
    Put = 1,
    /// A tombstone: the block was removed.
    Delete = 2,
}

/// The fixed part of a record. Its lengths are within limits; checksums are not verified yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordHead {
    pub kind: RecordKind,
    pub meta_len: u32,
    pub data_len: u32,
    head_crc: u32,
    data_crc: u32,
}

impl RecordHead {
    pub(super) fn decode(bytes: &[u8]) -> Option<RecordHead> {
        let bytes = bytes.get(..RECORD_BYTES)?;
        let kind = match u32_at(bytes, 12) {
            1 => RecordKind::Put,
            2 => RecordKind::Delete,
            _ => return None,
        };
        let meta_len = u32_at(bytes, 16);
        let data_len = u32_at(bytes, 20);

        let is_valid = bytes[..4] == MAGIC
            && meta_len as usize <= MAX_META_BYTES
            && block_len(data_len) as usize <= MAX_BLOCK_BYTES;
        is_valid.then(|| RecordHead {
            kind,
            meta_len,
            data_len,
            head_crc: u32_at(bytes, 4),
            data_crc: u32_at(bytes, 8),
        })
    }

    /// Length of the whole record.
    pub(super) fn total(&self) -> usize {
        RECORD_BYTES + self.meta_len as usize + stored_len(self.data_len) as usize
    }

    /// Whether the fixed part and meta part at the start of `bytes` match their checksum.
    pub(super) fn head_valid(&self, bytes: &[u8], salt: u64) -> bool {
        bytes
            .get(8..RECORD_BYTES + self.meta_len as usize)
            .is_some_and(|head| salted_crc(head, salt) == self.head_crc)
    }

    /// Whether `data` matches its length and checksum.
    pub(super) fn data_valid(&self, data: &[u8]) -> bool {
        data.len() == stored_len(self.data_len) as usize && crc32fast::hash(data) == self.data_crc
    }
}

/// Appends a block's record without its data; returns the length of the meta part, or `None` if
/// there are too many links.
pub(super) fn push_put(
    out: &mut Vec<u8>,
    salt: u64,
    cid: &Cid,
    links: &[Cid],
    data: &[u8],
) -> Option<u32> {
    push(out, salt, RecordKind::Put, data, data.len() as u32, |out| {
        push_meta(out, cid, links)
    })
}

/// Appends a block's meta part.
pub(super) fn push_meta(out: &mut Vec<u8>, cid: &Cid, links: &[Cid]) {
    push_cid(out, cid);
    out.extend_from_slice(&(links.len() as u32).to_le_bytes());
    links.iter().for_each(|link| push_cid(out, link));
}

/// Appends a block's record without its data, with the meta part of an existing record.
pub(super) fn push_copy(
    out: &mut Vec<u8>,
    salt: u64,
    meta: &[u8],
    data: &[u8],
    data_len: u32,
) -> Option<u32> {
    push(out, salt, RecordKind::Put, data, data_len, |out| {
        out.extend_from_slice(meta)
    })
}

/// Appends a tombstone.
pub(super) fn push_delete(out: &mut Vec<u8>, salt: u64, hash: &[u8]) -> Option<u32> {
    push(out, salt, RecordKind::Delete, &[], 0, |out| {
        out.extend_from_slice(hash)
    })
}

/// Appends a record without its data; returns the length of the meta part, or `None` if that is too
/// long.
fn push(
    out: &mut Vec<u8>,
    salt: u64,
    kind: RecordKind,
    data: &[u8],
    data_len: u32,
    meta: impl FnOnce(&mut Vec<u8>),
) -> Option<u32> {
    let start = out.len();
    out.resize(start + RECORD_BYTES, 0);
    meta(out);
    let meta_len = out.len() - start - RECORD_BYTES;
    if meta_len > MAX_META_BYTES {
        out.truncate(start);
        return None;
    }

    let record = &mut out[start..];
    record[..4].copy_from_slice(&MAGIC);
    record[8..12].copy_from_slice(&crc32fast::hash(data).to_le_bytes());
    record[12..16].copy_from_slice(&(kind as u32).to_le_bytes());
    record[16..20].copy_from_slice(&(meta_len as u32).to_le_bytes());
    record[20..24].copy_from_slice(&data_len.to_le_bytes());

    let crc = salted_crc(&record[8..], salt);
    record[4..8].copy_from_slice(&crc.to_le_bytes());
    Some(meta_len as u32)
}

/// Whether a meta part of this length belongs to a CIDv0 block (and so DAG-PB) without links: no
/// other is as short.
pub(super) fn is_plain_leaf(meta_len: u32, hash_len: usize) -> bool {
    meta_len as usize == 2 + hash_len + 4
}

/// Appends a CID after its 16-bit length.
fn push_cid(out: &mut Vec<u8>, cid: &Cid) {
    let at = out.len();
    out.extend_from_slice(&[0, 0]);
    // Writing to a vector cannot fail.
    let len = cid.write_bytes(&mut *out).unwrap_or_default() as u16;
    out[at..at + 2].copy_from_slice(&len.to_le_bytes());
}

/// Decodes a CID written by [`push_cid`]; returns the remaining bytes too.
fn take_cid(bytes: &[u8]) -> Option<(Cid, &[u8])> {
    let (len, rest) = bytes.split_at_checked(2)?;
    let (bytes, rest) = rest.split_at_checked(u16::from_le_bytes([len[0], len[1]]) as usize)?;
    Some((cid::decode(bytes).ok()?, rest))
}

/// The CID in a block's meta part.
pub(super) fn meta_cid(meta: &[u8]) -> Option<Cid> {
    take_cid(meta).map(|(cid, _)| cid)
}

/// The links in a block's meta part.
pub(super) fn meta_links(meta: &[u8]) -> Option<Vec<Cid>> {
    let (_, rest) = take_cid(meta)?;
    let (count, mut rest) = rest.split_at_checked(4)?;
    let count = u32_at(count, 0) as usize;

    // Every link takes more than one byte, which bounds the count.
    let mut out = Vec::with_capacity(count.min(rest.len()));
    for _ in 0..count {
        let (cid, after) = take_cid(rest)?;
        out.push(cid);
        rest = after;
    }
    Some(out)
}

/// The multihash of the stored or removed block.
pub(super) fn meta_hash(kind: RecordKind, meta: &[u8]) -> Option<Vec<u8>> {
    match kind {
        RecordKind::Put => Some(meta_cid(meta)?.hash().to_bytes()),
        RecordKind::Delete => Multihash::from_bytes(meta).ok().map(|_| meta.to_vec()),
    }
}

/// A block's record with valid checksums.
pub(super) struct CheckedRecord {
    pub cid: Cid,
    pub meta: Bytes,
    pub data: Bytes,
    /// The block's position in the archive, if the record is a stub that was read with its data.
    /// `data` is then the encoded position.
    pub archived: Option<PackOffset>,
}

impl CheckedRecord {
    /// Verifies the data against the CID. A stub passes, because its block is not here.
    pub(super) fn verify(&self) -> Result<(), BlockError> {
        if self.archived.is_some() {
            Ok(())
        } else {
            Block::verify(self.cid, self.data.clone()).map(drop)
        }
    }
}

/// Verifies a block's record.
pub(super) fn check(
    record: &Bytes,
    salt: u64,
    with_data: bool,
) -> Result<CheckedRecord, &'static str> {
    let head = RecordHead::decode(record).ok_or("no record begins here")?;
    if !head.head_valid(record, salt) {
        return Err("the record's head does not match its checksum");
    }

    let data_at = RECORD_BYTES + head.meta_len as usize;
    let meta = record.slice(RECORD_BYTES..data_at);
    let data = if with_data {
        record.slice(data_at..)
    } else {
        Bytes::new()
    };
    if with_data && !head.data_valid(&data) {
        return Err("the block's data does not match its checksum");
    }

    let cid = meta_cid(&meta)
        .filter(|_| head.kind == RecordKind::Put)
        .ok_or("the record holds no block")?;
    let archived = (with_data && is_stub(head.data_len)).then(|| PackOffset {
        pack: u64_at(&data, 0),
        offset: u32_at(&data, 8),
    });
    Ok(CheckedRecord {
        cid,
        meta,
        data,
        archived,
    })
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Block, Codec, Hash};

    use super::*;

    #[test]
    fn records_round_trip_and_flipped_bits_are_detected() {
        let link = *Block::new(Codec::Raw, Hash::Blake3, &b"link"[..])
            .unwrap()
            .cid();
        let block = Block::new_v0(&b"data"[..]).unwrap();
        let mut bytes = Vec::new();
        push_put(&mut bytes, 5, block.cid(), &[link, link], block.data()).unwrap();
        bytes.extend_from_slice(block.data());

        let found = check(&bytes.clone().into(), 5, true).ok().unwrap();
        assert_eq!((found.cid, &found.data), (*block.cid(), block.data()));
        assert_eq!(meta_links(&found.meta).unwrap(), [link, link]);
        assert!(check(&bytes.clone().into(), 6, true).is_err());

        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(check(&bad.into(), 5, true).is_err(), "bit {bit}");
        }

        assert_eq!(decode_head(&encode_head(7)), Some(7));
    }
}
