//! Fuzz targets: segments and checkpoints, written and then damaged.

use std::{fs::File, io::Write, ops::Range};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Block, Codec, Hash, fuzz::Input};

use super::{
    checkpoint,
    record::{self, HEAD_BYTES, MAX_META_BYTES, RECORD_BYTES, RecordHead, RecordKind},
    scan::{self, FoundRecord},
};
use crate::encoding::u64_at;

const SALT: u64 = 7;

/// A scan finds exactly the undamaged records.
pub(crate) fn segment(data: &[u8]) {
    decode_arbitrary(data);

    // The salt depends on the input: with a constant one the fuzzer would learn valid checksums.
    let salt = u64_at(&Sha256::digest(data), 0);
    let mut input = Input(data);
    let mut bytes = record::encode_head(salt).to_vec();
    let mut written: Vec<(Range<usize>, FoundRecord)> = Vec::new();

    for _ in 0..input.byte() % 16 {
        let start = bytes.len();
        let kind = input.byte();
        let block =
            Block::new(Codec::Raw, Hash::Sha2_256, input.counted().to_vec()).expect("it is small");
        let hash = block.cid().hash().to_bytes();
        let (kind, meta_len, data_len) = if kind & 3 == 3 {
            (
                RecordKind::Delete,
                record::push_delete(&mut bytes, salt, &hash),
                0,
            )
        } else {
            let links = vec![*block.cid(); usize::from(kind >> 4)];
            let meta = record::push_put(&mut bytes, salt, block.cid(), &links, block.data());
            bytes.extend_from_slice(block.data());
            (RecordKind::Put, meta, block.data().len() as u32)
        };
        let meta_len = meta_len.expect("it is small");
        written.push((
            start..bytes.len(),
            FoundRecord {
                kind,
                offset: start as u32,
                meta_len,
                data_len,
                hash,
            },
        ));
    }

    // Few enough that no checksum matches by chance.
    let before = bytes.clone();
    for _ in 0..input.byte() % 4 {
        let at = HEAD_BYTES + usize::from(input.short());
        let to = input.byte();
        if let Some(byte) = bytes.get_mut(at) {
            *byte = to;
        }
    }
    let cut = usize::from(input.byte()).min(bytes.len() - HEAD_BYTES);
    bytes.truncate(bytes.len() - cut);

    let walk = scan::scan_segment(&memory_file(&bytes), 1, salt, HEAD_BYTES as u64)
        .expect("memory can be read");
    let is_intact = |range: &Range<usize>| bytes.get(range.clone()) == Some(&before[range.clone()]);
    let expected: Vec<FoundRecord> = written
        .iter()
        .filter(|(range, _)| is_intact(range))
        .map(|(_, found)| found.clone())
        .collect();
    assert_eq!(walk.found, expected);

    let end = expected.last().map_or(HEAD_BYTES, |last| {
        last.offset as usize
            + RECORD_BYTES
            + last.meta_len as usize
            + record::stored_len(last.data_len) as usize
    });
    assert_eq!(walk.end, end as u64);

    let has_damage = written
        .iter()
        .any(|(range, _)| range.end <= end && !is_intact(range));
    assert_eq!(
        has_damage,
        !walk.damage.is_empty(),
        "a damaged record before a valid one must be reported"
    );
}

/// Runs the decoders on arbitrary bytes, which must not make them panic.
fn decode_arbitrary(data: &[u8]) {
    let _ = record::decode_head(data);
    let _ = record::meta_cid(data);
    let _ = record::meta_links(data);
    let _ = record::meta_hash(RecordKind::Put, data);
    let _ = record::meta_hash(RecordKind::Delete, data);

    if let Some(head) = RecordHead::decode(data) {
        assert!(head.total() <= record::MAX_RECORD_BYTES);
        let _ = record::check(&Bytes::copy_from_slice(data), SALT, true);
    }
}

fn memory_file(bytes: &[u8]) -> File {
    let fd = rustix::fs::memfd_create("segment", rustix::fs::MemfdFlags::CLOEXEC)
        .expect("failed to create a memory file");
    let mut file = File::from(fd);
    file.write_all(bytes)
        .expect("failed to write the memory file");
    file
}

/// Decodes a checkpoint of valid chunks with arbitrary entries, and arbitrary bytes: the covered
/// range only grows, and lies within the file.
pub(crate) fn checkpoint(data: &[u8]) {
    let mut input = Input(data);
    let mut bytes = record::encode_head(SALT).to_vec();
    let mut at = HEAD_BYTES as u32;
    for _ in 0..input.byte() % 8 {
        let to = at.wrapping_add(u32::from(input.short()));
        let from = if input.byte() == 0 {
            input.short().into()
        } else {
            at
        };
        bytes.extend(checkpoint::encode_chunk(from, to, input.counted(), SALT));
        at = to;
    }
    bytes.extend_from_slice(input.0);

    for bytes in [&bytes[..], data] {
        let loaded = checkpoint::read(bytes, Some(SALT));
        assert!(loaded.covered >= HEAD_BYTES as u64);
        assert!(loaded.end <= bytes.len() as u64);
        assert!(loaded.salt.is_none() || loaded.end >= HEAD_BYTES as u64);
        assert!(
            loaded
                .found
                .iter()
                .all(|found| found.hash.len() <= usize::from(u8::MAX))
        );

        let longest_part = |found: &FoundRecord| {
            (found.meta_len as usize).max(record::block_len(found.data_len) as usize)
        };
        assert!(
            loaded
                .found
                .iter()
                .all(|found| longest_part(found) <= MAX_META_BYTES)
        );
    }
}
