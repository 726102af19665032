//! Checkpoints: an index of each segment, in a file beside it, so that opening need not read the
//! segment.
//!
//! The file holds a copy of the segment's head and chunks of entries, with checksums that include
//! the segment's salt. It is never synced and never required: records that it lacks are read from
//! the segment.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use ipfs_kit_base::MAX_BLOCK_BYTES;

use super::{
    record::{self, HEAD_BYTES, MAX_META_BYTES, RecordKind},
    scan::FoundRecord,
};
use crate::encoding::{salted_crc, u32_at};

/// Bytes of a chunk before its entries: magic, checksum, start and end of the covered range,
/// length.
const CHUNK_BYTES: usize = 4 + 4 + 4 + 4 + 4;
const MAGIC: [u8; 4] = *b"IKX1";
/// Bytes of an entry before its multihash.
const ENTRY_BYTES: usize = 1 + 4 + 4 + 4 + 1;
/// Maximum number of entries in a chunk.
const CHUNK_ENTRIES: usize = 4096;
/// Capacity kept for further entries, in bytes.
const MAX_IDLE_BYTES: usize = 256 << 10;

/// The valid part of a checkpoint.
#[derive(Debug, Default)]
pub(super) struct LoadedCheckpoint {
    /// The salt in the checkpoint's copy of the segment's head.
    pub salt: Option<u64>,
    pub found: Vec<FoundRecord>,
    /// Offset up to which the checkpoint covers the segment.
    pub covered: u64,
    /// Length of the valid part of the checkpoint file.
    pub end: u64,
}

impl LoadedCheckpoint {
    /// A checkpoint that has no file yet and covers no records.
    pub(super) fn empty() -> Self {
        LoadedCheckpoint {
            covered: HEAD_BYTES as u64,
            ..Self::default()
        }
    }
}

/// Encoded entries that cover the segment from offset `from` to `to`.
struct Chunk<'a> {
    from: u32,
    to: u32,
    body: &'a [u8],
}

/// Reads the checkpoint at `path`; a missing or damaged one covers less.
pub(super) fn load(path: &Path, segment_salt: Option<u64>) -> LoadedCheckpoint {
    read(&fs::read(path).unwrap_or_default(), segment_salt)
}

/// Decodes a checkpoint.
pub(super) fn read(bytes: &[u8], segment_salt: Option<u64>) -> LoadedCheckpoint {
    let salt = record::decode_head(bytes).filter(|salt| segment_salt.is_none_or(|s| s == *salt));
    let Some(salt) = salt else {
        return LoadedCheckpoint::empty();
    };

    let mut out = LoadedCheckpoint {
        salt: Some(salt),
        end: HEAD_BYTES as u64,
        ..LoadedCheckpoint::empty()
    };
    while let Some(Chunk { from, to, body }) = decode_chunk(&bytes[out.end as usize..], salt) {
        let mut entries = Vec::new();
        if u64::from(from) != out.covered || !decode_entries(body, &mut entries) {
            break;
        }

        // Earlier releases claimed too much for a chunk that ends in a stub. Trusting that would
        // hide the records after the stub.
        if entries.last().map(FoundRecord::end) != Some(u64::from(to)) {
            break;
        }

        out.found.append(&mut entries);
        out.covered = u64::from(to);
        out.end += (CHUNK_BYTES + body.len()) as u64;
    }
    out
}

fn decode_chunk(bytes: &[u8], salt: u64) -> Option<Chunk<'_>> {
    let head = bytes.get(..CHUNK_BYTES)?;
    let len = u32_at(head, 16) as usize;
    let whole = bytes.get(..CHUNK_BYTES.checked_add(len)?)?;

    let is_valid = head[..4] == MAGIC && salted_crc(&whole[8..], salt) == u32_at(head, 4);
    is_valid.then(|| Chunk {
        from: u32_at(head, 8),
        to: u32_at(head, 12),
        body: &whole[CHUNK_BYTES..],
    })
}

/// Encodes a chunk of entries that covers the segment from `from` to `to`.
pub(super) fn encode_chunk(from: u32, to: u32, body: &[u8], salt: u64) -> Vec<u8> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES + body.len());
    chunk.extend_from_slice(&MAGIC);
    chunk.extend_from_slice(&[0; 4]);
    for n in [from, to, body.len() as u32] {
        chunk.extend_from_slice(&n.to_le_bytes());
    }
    chunk.extend_from_slice(body);

    let crc = salted_crc(&chunk[8..], salt);
    chunk[4..8].copy_from_slice(&crc.to_le_bytes());
    chunk
}

/// Appends the entries in `body` to `out`; false if one is invalid.
fn decode_entries(mut body: &[u8], out: &mut Vec<FoundRecord>) -> bool {
    while let Some((head, rest)) = body.split_at_checked(ENTRY_BYTES) {
        let Some((hash, rest)) = rest.split_at_checked(head[13] as usize) else {
            return false;
        };

        let kind = if head[0] == RecordKind::Put as u8 {
            RecordKind::Put
        } else {
            RecordKind::Delete
        };
        let offset = u32_at(head, 1);
        let meta_len = u32_at(head, 5);
        let data_len = u32_at(head, 9);
        if meta_len as usize > MAX_META_BYTES
            || record::block_len(data_len) as usize > MAX_BLOCK_BYTES
        {
            return false;
        }

        out.push(FoundRecord {
            kind,
            offset,
            meta_len,
            data_len,
            hash: hash.to_vec(),
        });
        body = rest;
    }
    body.is_empty()
}

/// Writes the checkpoint of a segment.
pub(super) struct Checkpoint {
    path: PathBuf,
    /// Opened by the first write, and retried after an error such as a full disk.
    file: Option<File>,
    salt: u64,
    /// Length of the valid part of the file.
    end: u64,
    /// Offset up to which the written chunks cover the segment.
    covered: u32,
    /// Encoded entries that are not written yet.
    body: Vec<u8>,
}

impl Checkpoint {
    /// Continues the file at `path` after its valid part, `loaded`, or creates it.
    pub(super) fn new(path: &Path, salt: u64, loaded: &LoadedCheckpoint) -> Checkpoint {
        Checkpoint {
            path: path.into(),
            file: None,
            salt,
            end: loaded.end,
            covered: loaded.covered as u32,
            body: Vec::new(),
        }
    }

    fn open(&mut self) -> io::Result<File> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&self.path)?;
        ensure_len(&file, self.end)?;

        if self.end == 0 {
            file.write_all_at(&record::encode_head(self.salt), 0)?;
            self.end = HEAD_BYTES as u64;
        }
        Ok(file)
    }

    /// Adds an entry for a record.
    pub(super) fn push(&mut self, found: &FoundRecord) {
        self.body.push(found.kind as u8);
        for n in [found.offset, found.meta_len, found.data_len] {
            self.body.extend_from_slice(&n.to_le_bytes());
        }
        self.body.push(found.hash.len() as u8);
        self.body.extend_from_slice(&found.hash);
    }

    /// Bytes of entries that are not written yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.body.len()
    }

    /// Writes the entries of records up to offset `synced`, which must be durable.
    pub(super) fn write(&mut self, synced: u32) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.open()?,
        };

        let mut written = 0;
        let result = loop {
            let (len, covered) = self.next_chunk(written, synced);
            if len == 0 {
                break Ok(());
            }

            let chunk = encode_chunk(
                self.covered,
                covered,
                &self.body[written..written + len],
                self.salt,
            );
            if let Err(e) = file.write_all_at(&chunk, self.end) {
                break Err(e);
            }
            self.end += chunk.len() as u64;
            self.covered = covered;
            written += len;
        };

        self.body.drain(..written);
        self.body.shrink_to(MAX_IDLE_BYTES);
        self.file = Some(file);
        result
    }

    /// Length of the next chunk's entries from `at` on, and the offset up to which they cover the
    /// segment.
    fn next_chunk(&self, at: usize, synced: u32) -> (usize, u32) {
        let mut len = 0;
        let mut covered = self.covered;
        for _ in 0..CHUNK_ENTRIES {
            let Some(head) = self.body[at + len..].get(..ENTRY_BYTES) else {
                break;
            };
            let offset = u32_at(head, 1);
            let meta_len = u32_at(head, 5);
            let stored_len = record::stored_len(u32_at(head, 9));
            let end = offset + record::RECORD_BYTES as u32 + meta_len + stored_len;
            if end > synced {
                break;
            }
            len += ENTRY_BYTES + usize::from(head[13]);
            covered = end;
        }
        (len, covered)
    }
}

/// Replaces the checkpoint at `path` by one of `found`, all records of the segment up to `end`.
pub(super) fn rewrite(path: &Path, salt: u64, found: &[FoundRecord], end: u64) -> io::Result<()> {
    let temporary = path.with_extension("idx.tmp");
    let _ = fs::remove_file(&temporary);

    let mut checkpoint = Checkpoint::new(&temporary, salt, &LoadedCheckpoint::empty());
    found.iter().for_each(|found| checkpoint.push(found));
    checkpoint.write(u32::try_from(end).unwrap_or(u32::MAX))?;

    fs::rename(&temporary, path)
}

fn ensure_len(file: &File, len: u64) -> io::Result<()> {
    if file.metadata()?.len() == len {
        Ok(())
    } else {
        file.set_len(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blocks::PackOffset;

    const ENTRIES: u32 = 3 * CHUNK_ENTRIES as u32 + 5;
    const RECORD: u32 = record::RECORD_BYTES as u32 + 10;

    /// A checkpoint whose only pending entry is a stub, and that stub.
    fn with_stub(path: &Path) -> (Checkpoint, FoundRecord) {
        let (data_len, _) = record::stub(1_000, PackOffset { pack: 1, offset: 0 });
        let stub = FoundRecord {
            kind: RecordKind::Put,
            offset: HEAD_BYTES as u32,
            meta_len: 0,
            data_len,
            hash: vec![1],
        };

        let mut checkpoint = Checkpoint::new(path, 7, &LoadedCheckpoint::empty());
        checkpoint.push(&stub);
        (checkpoint, stub)
    }

    #[test]
    fn a_stub_covers_only_its_own_record() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("00000001.idx");
        let (mut checkpoint, stub) = with_stub(&path);

        checkpoint.write(64 << 20).unwrap();

        assert_eq!(load(&path, Some(7)).covered, stub.end());
    }

    #[test]
    fn a_chunk_that_claims_more_than_its_entries_is_ignored() {
        let (checkpoint, stub) = with_stub(Path::new("unwritten"));
        let claimed = stub.offset + record::RECORD_BYTES as u32 + stub.data_len;
        let mut bytes = record::encode_head(7).to_vec();
        bytes.extend(encode_chunk(stub.offset, claimed, &checkpoint.body, 7));

        let loaded = read(&bytes, Some(7));

        assert_eq!(loaded.covered, HEAD_BYTES as u64);
        assert!(loaded.found.is_empty());
    }

    #[test]
    fn many_entries_are_written_in_chunks_up_to_what_is_synced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("00000001.idx");
        let mut checkpoint = Checkpoint::new(&path, 7, &load(&path, None));
        let offset = |n: u32| HEAD_BYTES as u32 + n * RECORD;
        let found = |n: u32| FoundRecord {
            kind: RecordKind::Put,
            offset: offset(n),
            meta_len: 0,
            data_len: 10,
            hash: n.to_le_bytes().to_vec(),
        };
        (0..ENTRIES).for_each(|n| checkpoint.push(&found(n)));

        for synced in [0, 1, CHUNK_ENTRIES as u32 + 1, ENTRIES - 1, ENTRIES] {
            // One byte less than the next record needs.
            checkpoint
                .write((offset(synced) + RECORD).saturating_sub(1))
                .unwrap();

            let loaded = load(&path, Some(7));
            assert_eq!(
                (loaded.found.len(), loaded.covered),
                (synced as usize, u64::from(offset(synced)))
            );
            let all = loaded.found.iter().zip(0..);
            assert!(
                all.into_iter()
                    .all(|(is, n)| (is.offset, &is.hash) == (offset(n), &found(n).hash))
            );
            assert_eq!(loaded.end, fs::metadata(&path).unwrap().len());
        }
        assert_eq!(checkpoint.pending_bytes(), 0);
    }
}
