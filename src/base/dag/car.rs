//! Sans-IO: CAR archives: writes CARv1; reads CARv1 and CARv2 from a stream of bytes.
//!
//! Specifications: <https://ipld.io/specs/transport/car/carv1/> and `/carv2/`. A section becomes a
//! block only after its hash was verified; an archive's index is skipped, not trusted.

use std::{collections::VecDeque, ops::Range};

use bytes::{Buf, Bytes, BytesMut};

use super::{
    DagError,
    cbor::{LINK_TAG, major},
    codec,
    wire::put_varint,
};
use crate::{Block, Cid, MAX_BLOCK_BYTES, cid};

/// Most roots of an archive.
pub const MAX_ROOTS: usize = 65_536;
/// Longest header read, in bytes.
const MAX_HEADER_BYTES: usize = 8 * 1024 * 1024;
/// Longest CID in a section, in bytes.
const MAX_CID_BYTES: usize = 168;
/// A CARv2 begins with these bytes: a CARv1 header that says `{version: 2}`.
const PRAGMA_V2: &[u8] = &[
    0x0a, 0xa1, 0x67, b'v', b'e', b'r', b's', b'i', b'o', b'n', 0x02,
];
/// Length of the CARv2 header after the pragma.
const HEADER_V2_BYTES: usize = 40;
/// Length of the CARv2 header's first field, the characteristics, which are ignored.
const CHARACTERISTICS_BYTES: usize = 16;
/// Longest varint that is accepted as a length prefix.
const MAX_PREFIX_BYTES: usize = 5;

/// Encodes a CARv1 header.
pub fn header(roots: &[Cid]) -> Vec<u8> {
    // {"roots": [..], "version": 1}, keys in DAG-CBOR's order.
    let mut body = Vec::new();
    codec::put_head(&mut body, major::MAP, 2);
    codec::put_string(&mut body, major::TEXT, b"roots");
    codec::put_head(&mut body, major::ARRAY, roots.len() as u64);
    for root in roots {
        codec::put_link(&mut body, root);
    }
    codec::put_string(&mut body, major::TEXT, b"version");
    codec::put_head(&mut body, major::UNSIGNED, 1);

    let mut out = Vec::with_capacity(body.len() + 4);
    put_varint(&mut out, body.len() as u64);
    out.extend_from_slice(&body);
    out
}

/// Encodes the head of a section: its length and the block's CID.
pub fn section_head(cid: &Cid, data_bytes: usize) -> Vec<u8> {
    let bytes = cid.to_bytes();
    let mut out = Vec::with_capacity(bytes.len() + 5);
    put_varint(&mut out, (bytes.len() + data_bytes) as u64);
    out.extend_from_slice(&bytes);
    out
}

/// A part of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// The roots, possibly none; always the first item.
    Roots(Vec<Cid>),
    /// A block that is not verified yet.
    Section(Section),
}

/// A CID and its data, not verified yet, so that the caller can hash it in another thread.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section {
    /// The declared CID; its hash function is supported.
    pub cid: Cid,
    /// The bytes.
    pub data: Bytes,
    /// Where the CID and the data are in the archive.
    pub range: Range<u64>,
}

impl Section {
    /// Verifies the data against the CID.
    pub fn verify(self) -> Result<Block, DagError> {
        Ok(Block::verify(self.cid, self.data)?)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// At the start of the archive.
    Start,
    /// After a CARv2's pragma.
    HeaderV2,
    /// A CARv2's padding before its data.
    Skip { bytes: u64 },
    /// Before the CARv1 header.
    Header,
    /// Between sections.
    Sections,
    /// After the last section.
    Done,
}

/// Reads an archive from a stream of bytes.
#[derive(Debug)]
pub struct CarReader {
    state: State,
    /// The unread rest of the last piece. Items are slices of it, not copies.
    buffer: Bytes,
    /// The start of a header or section that spans several pieces.
    partial: BytesMut,
    /// The number of bytes that `partial` lacks for the next step.
    missing: usize,
    /// Unread bytes of a CARv2's data; unlimited for CARv1.
    remaining: u64,
    items: VecDeque<Item>,
    /// Bytes read so far, for messages.
    offset: u64,
    /// The length of a CARv2's data, from its header.
    data_bytes: u64,
}

impl Default for CarReader {
    fn default() -> Self {
        CarReader {
            state: State::Start,
            buffer: Bytes::new(),
            partial: BytesMut::new(),
            missing: 0,
            remaining: u64::MAX,
            items: VecDeque::new(),
            offset: 0,
            data_bytes: 0,
        }
    }
}

impl CarReader {
    /// A reader at the start of an archive.
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads the next bytes. Errors on malformed archives; the reader is then unusable.
    pub fn feed(&mut self, mut bytes: Bytes) -> Result<(), DagError> {
        while !bytes.is_empty() && self.state != State::Done {
            if self.partial.is_empty() {
                self.buffer = std::mem::take(&mut bytes);
            } else {
                let more = bytes.split_to(self.missing.min(bytes.len()));
                self.partial.extend_from_slice(&more);
                self.missing -= more.len();
                if self.missing > 0 {
                    return Ok(());
                }
                self.buffer = self.partial.split().freeze();
            }

            while self.step()? {}

            if !self.buffer.is_empty() {
                // Reserves space for the whole section, whose length is limited.
                self.partial.reserve(self.buffer.len() + self.missing);
                self.partial
                    .extend_from_slice(&std::mem::take(&mut self.buffer));
            }
        }
        Ok(())
    }

    /// The next complete item.
    pub fn next_item(&mut self) -> Option<Item> {
        self.items.pop_front()
    }

    /// Checks at the end of the stream that the archive is complete.
    pub fn finish(&self) -> Result<(), DagError> {
        match self.state {
            State::Done => Ok(()),
            State::Sections
                if self.partial.is_empty()
                    && (self.remaining == u64::MAX || self.remaining == 0) =>
            {
                Ok(())
            }
            _ => Err(self.malformed("the archive is truncated")),
        }
    }

    fn malformed(&self, reason: impl std::fmt::Display) -> DagError {
        DagError::malformed("CAR", format!("at byte {}: {reason}", self.offset))
    }

    fn take(&mut self, bytes: usize) -> Bytes {
        self.offset += bytes as u64;
        if matches!(self.state, State::Header | State::Sections) && self.remaining != u64::MAX {
            self.remaining -= bytes as u64;
        }
        self.buffer.split_to(bytes)
    }

    /// Whether `bytes` are available; records how many are missing.
    fn has(&mut self, bytes: usize) -> bool {
        self.missing = bytes.saturating_sub(self.buffer.len());
        self.missing == 0
    }

    /// Reads the next part; false when more bytes are needed.
    fn step(&mut self) -> Result<bool, DagError> {
        match self.state {
            State::Start => {
                if PRAGMA_V2.starts_with(&self.buffer[..self.buffer.len().min(PRAGMA_V2.len())]) {
                    if !self.has(PRAGMA_V2.len()) {
                        return Ok(false);
                    }
                    self.take(PRAGMA_V2.len());
                    self.state = State::HeaderV2;
                } else {
                    self.state = State::Header;
                }
                Ok(true)
            }
            State::HeaderV2 => {
                if !self.has(HEADER_V2_BYTES) {
                    return Ok(false);
                }

                let mut head = self.take(HEADER_V2_BYTES);
                head.advance(CHARACTERISTICS_BYTES);
                let data_offset = head.get_u64_le();
                let data_bytes = head.get_u64_le();

                let skip = data_offset.checked_sub(self.offset).ok_or_else(|| {
                    self.malformed(format!("data offset {data_offset} is inside the header"))
                })?;
                self.data_bytes = data_bytes;
                self.state = State::Skip { bytes: skip };
                Ok(true)
            }
            State::Skip { bytes: 0 } => {
                self.remaining = self.data_bytes;
                self.state = State::Header;
                Ok(true)
            }
            State::Skip { bytes } => {
                let skipped = bytes.min(self.buffer.len() as u64);
                self.take(skipped as usize);
                self.state = State::Skip {
                    bytes: bytes - skipped,
                };
                Ok(skipped > 0)
            }
            State::Header => self.read_header(),
            State::Sections => self.read_section(),
            State::Done => {
                self.buffer.clear();
                Ok(false)
            }
        }
    }

    /// The length at the start of the buffer and its encoded size; `None` when it is incomplete.
    fn length(&mut self, limit: usize) -> Result<Option<(usize, usize)>, DagError> {
        let mut value = 0u64;
        for (i, byte) in self.buffer.iter().take(MAX_PREFIX_BYTES).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * i);
            if byte & 0x80 == 0 {
                if i > 0 && *byte == 0 {
                    return Err(self.malformed("section length is not minimally encoded"));
                }
                return match usize::try_from(value) {
                    Ok(0) => Err(self.malformed("empty section")),
                    Ok(len) if len <= limit => Ok(Some((len, i + 1))),
                    _ => Err(self.malformed(format!(
                        "section of {value} bytes is over the limit of {limit}"
                    ))),
                };
            }
        }

        if self.buffer.len() >= MAX_PREFIX_BYTES {
            return Err(self.malformed("the varint of a section length is too long"));
        }
        self.missing = 1;
        Ok(None)
    }

    fn read_header(&mut self) -> Result<bool, DagError> {
        let Some((len, prefix)) = self.length(MAX_HEADER_BYTES)? else {
            return Ok(false);
        };
        if ((prefix + len) as u64) > self.remaining {
            return Err(self.malformed("the header is longer than the data"));
        }
        if !self.has(prefix + len) {
            return Ok(false);
        }

        self.take(prefix);
        let body = self.take(len);
        let roots = roots(&body).map_err(|reason| self.malformed(reason))?;
        self.items.push_back(Item::Roots(roots));
        self.state = State::Sections;
        Ok(true)
    }

    fn read_section(&mut self) -> Result<bool, DagError> {
        if self.remaining == 0 {
            self.state = State::Done;
            return Ok(true);
        }
        if self.buffer.is_empty() {
            return Ok(false);
        }

        let Some((len, prefix)) = self.length(MAX_BLOCK_BYTES + MAX_CID_BYTES)? else {
            return Ok(false);
        };
        if ((prefix + len) as u64) > self.remaining {
            return Err(self.malformed("a section is longer than the data"));
        }
        if !self.has(prefix + len) {
            return Ok(false);
        }

        self.take(prefix);
        let range = self.offset..self.offset + len as u64;
        let section = self.take(len);
        let mut rest = &section[..];
        let cid = cid::read(&mut rest)
            .map_err(|e| self.malformed(format!("a section without a CID: {e}")))?;
        cid::admit(&cid).map_err(|e| self.malformed(e))?;

        let data = section.slice(len - rest.len()..);
        self.items
            .push_back(Item::Section(Section { cid, data, range }));
        Ok(true)
    }
}

/// Reads a CARv1 header's body.
fn roots(body: &[u8]) -> Result<Vec<Cid>, String> {
    use ciborium::Value;

    let mut rest = body;
    let value: Value = ciborium::de::from_reader_with_recursion_limit(&mut rest, 16)
        .map_err(|_| "this is not the header of a CAR archive")?;
    if !rest.is_empty() {
        return Err("the header has trailing bytes".into());
    }

    let fields = value.into_map().map_err(|_| "the header is not a map")?;
    let mut version = None;
    let mut roots = Vec::new();
    for (key, value) in fields {
        match (key.as_text(), value) {
            (Some("version"), Value::Integer(number)) => version = Some(i128::from(number)),
            (Some("roots"), Value::Array(list)) => {
                if list.len() > MAX_ROOTS {
                    return Err(format!(
                        "{} roots are over the limit of {MAX_ROOTS}",
                        list.len()
                    ));
                }
                for root in list {
                    let Value::Tag(LINK_TAG, link) = root else {
                        return Err("a root that is not a link".into());
                    };
                    let cid = link
                        .as_bytes()
                        .and_then(|bytes| bytes.strip_prefix(&[0]))
                        .and_then(|bytes| cid::decode(bytes).ok())
                        .ok_or("a root that is not a CID")?;
                    roots.push(cid);
                }
            }
            (Some("roots"), Value::Null) => {}
            (name, _) => {
                return Err(format!(
                    "the header has an unknown field '{}'",
                    name.unwrap_or("?")
                ));
            }
        }
    }

    match version {
        Some(1) => Ok(roots),
        Some(other) => Err(format!("unsupported version {other}: expected 1 or 2")),
        None => Err("the header has no version".into()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Codec, Hash};

    fn read(bytes: &[u8], piece: usize) -> Result<(Vec<Cid>, Vec<Block>), DagError> {
        let mut reader = CarReader::new();
        let mut roots = Vec::new();
        let mut blocks = Vec::new();
        for piece in bytes.chunks(piece.max(1)) {
            reader.feed(Bytes::copy_from_slice(piece))?;
            while let Some(item) = reader.next_item() {
                match item {
                    Item::Roots(r) => roots = r,
                    Item::Section(section) => {
                        let placed =
                            &bytes[section.range.start as usize..section.range.end as usize];
                        assert_eq!(cid::read(&mut &placed[..]).unwrap(), section.cid);
                        assert!(placed.ends_with(&section.data));
                        blocks.push(section.verify()?);
                    }
                }
            }
        }

        reader.finish()?;
        Ok((roots, blocks))
    }

    fn write(roots: &[Cid], blocks: &[Block]) -> Vec<u8> {
        let mut out = header(roots);
        for block in blocks {
            out.extend(section_head(block.cid(), block.data().len()));
            out.extend_from_slice(block.data());
        }
        out
    }

    proptest! {
        #[test]
        fn archives_round_trip_in_any_pieces(
            contents in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 0..8),
            piece in 1usize..200,
        ) {
            let blocks: Vec<Block> = contents
                .into_iter()
                .map(|c| Block::new(Codec::Raw, Hash::Sha2_256, c).unwrap())
                .collect();
            let roots: Vec<Cid> = blocks.iter().take(3).map(|b| *b.cid()).collect();
            let bytes = write(&roots, &blocks);
            prop_assert_eq!(read(&bytes, piece).unwrap(), (roots, blocks));
            for cut in 1..bytes.len().min(40) {
                let _ = read(&bytes[..bytes.len() - cut], piece);
            }
        }

        #[test]
        fn any_bytes_end(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = read(&bytes, 7);
        }
    }

    #[test]
    fn a_changed_byte_of_a_block_is_found() {
        let block = Block::new(Codec::Raw, Hash::Sha2_256, &b"content"[..]).unwrap();
        let mut bytes = write(&[*block.cid()], &[block]);
        let last = bytes.len() - 1;
        bytes[last] ^= 1;

        assert!(matches!(read(&bytes, 1000), Err(DagError::Block(_))));
        assert!(read(&bytes[..last], 1000).is_err(), "cut off");
    }

    #[test]
    #[ignore = "needs published vectors; .ci/run vectors runs it"]
    fn published_archives() {
        let folder = test_support::published("car");
        let load = |name: &str| read(&std::fs::read(folder.join(name)).unwrap(), 4096);
        for good in [
            "sample-v1.car",
            "sample-wrapped-v2.car",
            "sample-v2-indexless.car",
            "simple-unixfs.car",
        ] {
            let (roots, blocks) = load(good).unwrap_or_else(|e| panic!("{good}: {e}"));
            assert!(!roots.is_empty() && !blocks.is_empty(), "{good}");
        }

        let v1 = load("sample-v1.car").unwrap();
        let v2 = load("sample-wrapped-v2.car").unwrap();
        assert_eq!(v1, v2, "a wrapped archive holds the same");

        for bad in [
            "badheaderlength.car",
            "badsectionlength.car",
            "sample-corrupt-pragma.car",
            "sample-rootless-v42.car",
            "sample-v1-tailing-corrupt-section.car",
            "sample-v1-with-zero-len-section2.car",
            "sample-v2-corrupt-data-and-index.car",
        ] {
            assert!(load(bad).is_err(), "{bad} must be refused");
        }
    }
}
