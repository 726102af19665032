//! Sans-IO: the file format of the log: a head, then frames of records.
//!
//! Each frame is one write and one sync, and the next one is written afterwards. So only the last
//! frame can be torn; a bad one before a valid one is damage.

use bytes::Bytes;

use crate::{
    encoding::{u32_at, u64_at},
    frames,
};

/// First bytes of a segment file.
pub(super) const FILE_MAGIC: [u8; 8] = *b"ipfskitw";
/// Version of the file format.
pub(super) const FORMAT: u32 = 1;
/// Bytes of a segment's head: magic, format, segment number, salt, checksum.
pub(super) const HEAD_BYTES: usize = 8 + 4 + 8 + 8 + 4;
/// First bytes of a frame.
pub(super) const FRAME_MAGIC: [u8; 4] = *b"WFR1";
/// Bytes before a frame's body.
pub(super) const FRAME_HEAD_BYTES: usize = frames::HEAD_BYTES;
/// Bytes before a record's payload: kind, index, checksum, length.
pub(super) const RECORD_HEAD_BYTES: usize = 1 + 8 + 4 + 4;
/// Longest frame body, in bytes; the longest entry must fit.
pub(super) const MAX_BODY_BYTES: usize = 96 << 20;

/// A segment's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHead {
    /// The segment's number, from 1.
    pub segment: u64,
    /// Random seed of all checksums in the file, so that frames of other logs are never valid.
    pub salt: u64,
}

impl SegmentHead {
    pub(super) fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut out = [0; HEAD_BYTES];
        out[..8].copy_from_slice(&FILE_MAGIC);
        out[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        out[12..20].copy_from_slice(&self.segment.to_le_bytes());
        out[20..28].copy_from_slice(&self.salt.to_le_bytes());

        let crc = crc32fast::hash(&out[..28]);
        out[28..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<SegmentHead> {
        let bytes = bytes.get(..HEAD_BYTES)?;
        let is_valid = bytes[..8] == FILE_MAGIC
            && u32_at(bytes, 8) == FORMAT
            && crc32fast::hash(&bytes[..28]) == u32_at(bytes, 28);
        is_valid.then(|| SegmentHead {
            segment: u64_at(bytes, 12),
            salt: u64_at(bytes, 20),
        })
    }
}

/// Type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// A log entry.
    Entry = 1,
    /// The vote.
    Vote = 2,
    /// The committed position.
    Committed = 3,
    /// Removes all entries after this index.
    Truncate = 4,
    /// Removes all entries.
    TruncateAll = 5,
    /// Removes all entries up to this index.
    Purge = 6,
    /// First record of every segment: the index of the last entry before it, if there is one.
    Begin = 7,
}

impl RecordKind {
    fn from_u8(n: u8) -> Option<RecordKind> {
        use RecordKind::*;
        [Entry, Vote, Committed, Truncate, TruncateAll, Purge, Begin]
            .into_iter()
            .find(|k| *k as u8 == n)
    }
}

/// A decoded record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub kind: RecordKind,
    pub index: u64,
    pub payload: &'a [u8],
    /// Offset in the frame's body.
    pub at: usize,
}

/// Builds one frame.
#[derive(Debug, Default)]
pub(super) struct FrameBuilder {
    bytes: Vec<u8>,
}

impl FrameBuilder {
    /// An empty frame that reuses `buffer`.
    pub(super) fn new(mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        buffer.resize(FRAME_HEAD_BYTES, 0);
        FrameBuilder { bytes: buffer }
    }

    /// Adds a record; returns its offset in the frame.
    pub(super) fn push(&mut self, kind: RecordKind, index: u64, payload: &[u8]) -> usize {
        let at = self.bytes.len();
        self.bytes.push(kind as u8);
        self.bytes.extend_from_slice(&index.to_le_bytes());
        self.bytes
            .extend_from_slice(&record_crc(index, payload).to_le_bytes());
        self.bytes
            .extend_from_slice(&(payload.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(payload);
        at
    }

    /// Length of the frame so far, in bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Completes the frame, with its sequence number.
    pub(super) fn finish(mut self, number: u64, salt: u64) -> Vec<u8> {
        frames::seal(&mut self.bytes, FRAME_MAGIC, number, salt);
        self.bytes
    }
}

fn record_crc(index: u64, payload: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&index.to_le_bytes());
    crc.update(payload);
    crc.finalize()
}

/// The sequence number and body of the valid frame at the start of `bytes`.
pub(super) fn frame(bytes: &[u8], salt: u64) -> Option<(u64, &[u8])> {
    frames::open(bytes, FRAME_MAGIC, salt, MAX_BODY_BYTES)
}

/// Whether `bytes` contain a valid frame at any offset.
pub(super) fn any(bytes: &[u8], salt: u64) -> bool {
    frames::any_from(0, bytes, FRAME_MAGIC, salt, MAX_BODY_BYTES)
}

/// Decodes the records of a frame's body; `None` if they do not fill it exactly.
pub(super) fn records(body: &[u8]) -> Option<Vec<Record<'_>>> {
    let mut out = Vec::new();
    let mut at = 0;
    while at < body.len() {
        let head = body.get(at..at + RECORD_HEAD_BYTES)?;
        let kind = RecordKind::from_u8(head[0])?;
        let len = u32_at(head, 13) as usize;
        let payload = body.get(at + RECORD_HEAD_BYTES..)?.get(..len)?;
        out.push(Record {
            kind,
            index: u64_at(head, 1),
            payload,
            at,
        });
        at += RECORD_HEAD_BYTES + len;
    }
    Some(out)
}

/// The payload of entry `index`, if its record is valid.
pub(super) fn entry(record: &Bytes, index: u64) -> Option<Bytes> {
    let head = record.get(..RECORD_HEAD_BYTES)?;
    let payload = record.slice(RECORD_HEAD_BYTES..);
    let is_valid = head[0] == RecordKind::Entry as u8
        && u64_at(head, 1) == index
        && u32_at(head, 13) as usize == payload.len()
        && u32_at(head, 9) == record_crc(index, &payload);
    is_valid.then_some(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_and_frames_round_trip_and_flipped_bits_are_detected() {
        let head = SegmentHead {
            segment: 3,
            salt: 9,
        };
        assert_eq!(SegmentHead::decode(&head.encode()), Some(head));

        let mut builder = FrameBuilder::new(vec![1, 2, 3]);
        let at = builder.push(RecordKind::Entry, 7, b"seven");
        builder.push(RecordKind::Vote, 0, b"");
        let bytes = builder.finish(1, 9);

        let (number, body) = frame(&bytes, 9).unwrap();
        assert_eq!(number, 1);
        let found = records(body).unwrap();
        assert_eq!(
            (found[0].kind, found[0].index, found[0].payload),
            (RecordKind::Entry, 7, &b"seven"[..])
        );
        assert_eq!(found[0].at + FRAME_HEAD_BYTES, at);
        assert_eq!(found[1].kind, RecordKind::Vote);

        assert_eq!(frame(&bytes, 10), None);
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(frame(&bad, 9), None, "bit {bit}");
        }
        for len in 0..bytes.len() {
            assert_eq!(frame(&bytes[..len], 9), None);
        }

        let record = Bytes::from(bytes).slice(at..at + RECORD_HEAD_BYTES + 5);
        assert_eq!(entry(&record, 7).unwrap(), &b"seven"[..]);
        assert_eq!(entry(&record, 8), None);
    }
}
