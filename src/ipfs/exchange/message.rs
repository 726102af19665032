//! Sans-IO: Bitswap messages, versions 1.2.0 down to the unversioned one (IPFS specifications,
//! `bitswap-protocol.md`).
//!
//! Messages are encoded in segments, so that the data of large blocks is not copied.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;

use ipfs_kit_base::{Block, BlockError, Cid, CidError, Codec, Hash, MAX_BLOCK_BYTES, cid};

/// The generated protobuf types.
#[allow(missing_docs, unreachable_pub, clippy::all)]
mod pb {
    include!("../proto/bitswap.rs");
}

/// Largest message read, in bytes. The specification's 4 MiB are too small for a block of
/// [`MAX_BLOCK_BYTES`] with its headers, and a block over that limit can be named in an error only
/// after it was read.
pub const MAX_MESSAGE_BYTES: usize = 2 * MAX_BLOCK_BYTES;
/// Maximum number of wantlist entries, and of presences, read from one message. The rest are
/// ignored.
pub const MAX_ENTRIES: usize = 16_384;

/// Data below this is copied next to its header; larger data becomes a segment of its own.
const INLINE_BYTES: usize = 4 * 1024;
/// Smaller blocks are copied out of a much larger message, so that they do not keep its buffer
/// alive.
const DETACH_BYTES: usize = 64 * 1024;

// Protobuf tags of the fields that are encoded by hand: the field number, then wire type 2
// (length-delimited).
const MESSAGE_BLOCKS_TAG: u8 = 2 << 3 | 2;
const MESSAGE_PAYLOAD_TAG: u8 = 3 << 3 | 2;
const BLOCK_PREFIX_TAG: u8 = 1 << 3 | 2;
const BLOCK_DATA_TAG: u8 = 2 << 3 | 2;

/// A protocol version; newer ones compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Version {
    /// `/ipfs/bitswap` and `/ipfs/bitswap/1.0.0`: bare blocks, hashed with SHA2-256.
    V1_0,
    /// `/ipfs/bitswap/1.1.0`: blocks with their CID's prefix.
    V1_1,
    /// `/ipfs/bitswap/1.2.0`: adds HAVE and DONT_HAVE.
    V1_2,
}

/// The protocol names, the preferred one first.
pub const PROTOCOLS: &[&str] = &[
    "/ipfs/bitswap/1.2.0",
    "/ipfs/bitswap/1.1.0",
    "/ipfs/bitswap/1.0.0",
    "/ipfs/bitswap",
];

impl Version {
    /// The version of a protocol name; unknown names count as the oldest.
    pub fn of(protocol: &str) -> Self {
        match protocol {
            "/ipfs/bitswap/1.2.0" => Version::V1_2,
            "/ipfs/bitswap/1.1.0" => Version::V1_1,
            _ => Version::V1_0,
        }
    }

    /// Whether this version supports HAVE and DONT_HAVE.
    pub(crate) fn has_presences(self) -> bool {
        self >= Version::V1_2
    }
}

/// The type of a wantlist entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WantKind {
    /// want-block: the block itself.
    Block,
    /// want-have: only whether the peer has it.
    Have,
}

/// One entry of a wantlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WantlistEntry {
    /// The wanted block.
    pub cid: Cid,
    /// Entries with a higher priority are served first.
    pub priority: i32,
    /// Block or presence.
    pub kind: WantKind,
    /// Cancels an earlier entry.
    pub cancel: bool,
    /// Asks for an explicit DONT_HAVE.
    pub send_dont_have: bool,
}

/// A received block, not hashed yet, so that its CID is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBlock {
    /// Version, codec, hash function and digest length; `None` in 1.0.0 messages.
    pub prefix: Option<Bytes>,
    /// The bytes.
    pub data: Bytes,
}

impl RawBlock {
    /// Hashes the bytes as the prefix says.
    pub fn hash(self) -> Result<Block, BlockError> {
        let Some(prefix) = &self.prefix else {
            return Block::new_v0(self.data);
        };
        let Prefix {
            version,
            codec,
            function,
            length,
        } = Prefix::read(prefix)?;
        if version == 0 {
            return Block::new_v0(self.data);
        }

        let block = Block::new(Codec::from(codec), Hash::from_code(function)?, self.data)?;
        let digest = block.cid().hash().digest();
        if length == digest.len() as u64 {
            return Ok(block);
        }

        Block::verify(
            Cid::new_v1(codec, truncated(function, digest, length)?),
            block.into_data(),
        )
    }

    /// The CID of the bytes without a size limit: for blocks that are too large to be accepted.
    pub fn cid(&self) -> Result<Cid, BlockError> {
        let v0 = || -> Result<Cid, BlockError> {
            Cid::new_v0(Hash::Sha2_256.digest(&self.data)?).map_err(|_| malformed())
        };

        let Some(prefix) = &self.prefix else {
            return v0();
        };
        let Prefix {
            version,
            codec,
            function,
            length,
        } = Prefix::read(prefix)?;
        if version == 0 {
            return v0();
        }

        let hash = Hash::from_code(function)?.digest(&self.data)?;
        Ok(Cid::new_v1(
            codec,
            truncated(function, hash.digest(), length)?,
        ))
    }
}

/// A block's CID without the digest.
struct Prefix {
    version: u64,
    codec: u64,
    function: u64,
    length: u64,
}

impl Prefix {
    fn read(mut rest: &[u8]) -> Result<Prefix, BlockError> {
        let mut next = || -> Result<u64, BlockError> {
            let (value, tail) = unsigned_varint::decode::u64(rest).map_err(|_| malformed())?;
            rest = tail;
            Ok(value)
        };
        let prefix = Prefix {
            version: next()?,
            codec: next()?,
            function: next()?,
            length: next()?,
        };

        // A CIDv0 is always dag-pb with a full SHA2-256 digest.
        match prefix {
            Prefix {
                version: 0,
                codec: 0x70,
                function: 0x12,
                length: 32,
            }
            | Prefix { version: 1, .. } => Ok(prefix),
            _ => Err(malformed()),
        }
    }
}

fn malformed() -> BlockError {
    BlockError::Cid(CidError::Malformed {
        text: "<prefix>".into(),
        reason: "expected four varints (version, codec, hash function, digest length)".into(),
    })
}

/// The digest truncated to `length` bytes, which CIDs allow.
fn truncated(function: u64, digest: &[u8], length: u64) -> Result<cid::Multihash, BlockError> {
    let short = usize::try_from(length)
        .ok()
        .and_then(|length| digest.get(..length))
        .ok_or_else(malformed)?;
    cid::Multihash::wrap(function, short).map_err(|_| malformed())
}

/// A received message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncomingMessage {
    /// Entries of the wantlist, cancels among them.
    pub entries: Vec<WantlistEntry>,
    /// The entries replace the earlier wantlist.
    pub full: bool,
    /// Blocks.
    pub blocks: Vec<RawBlock>,
    /// HAVE (true) and DONT_HAVE.
    pub presences: Vec<(Cid, bool)>,
    /// Bytes of blocks over the size limit, dropped.
    pub oversized_bytes: u64,
    /// Entries and presences with a malformed CID.
    pub malformed: usize,
}

/// Decodes a message's body (without the length before it). Malformed CIDs inside are skipped and
/// counted.
pub fn decode(body: Bytes) -> Result<IncomingMessage, prost::DecodeError> {
    Ok(decode_all(body)?.0)
}

/// Like [`decode`], but also returns the blocks over the size limit.
pub(crate) fn decode_all(
    body: Bytes,
) -> Result<(IncomingMessage, Vec<RawBlock>), prost::DecodeError> {
    let body_len = body.len();
    let mut oversized = Vec::new();
    let message = pb::Message::decode(body)?;
    let mut out = IncomingMessage::default();

    if let Some(list) = message.wantlist {
        out.full = list.full;
        for entry in list.entries.into_iter().take(MAX_ENTRIES) {
            let Ok(cid) = cid::decode(&entry.block) else {
                out.malformed += 1;
                continue;
            };
            let kind = if entry.want_type() == pb::message::wantlist::WantType::Have {
                WantKind::Have
            } else {
                WantKind::Block
            };
            out.entries.push(WantlistEntry {
                cid,
                priority: entry.priority,
                kind,
                cancel: entry.cancel,
                send_dont_have: entry.send_dont_have,
            });
        }
    }

    let with_prefix = message
        .payload
        .into_iter()
        .map(|b| (Some(b.prefix), b.data));
    let bare = message.blocks.into_iter().map(|data| (None, data));
    for (prefix, data) in bare.chain(with_prefix) {
        if data.len() > MAX_BLOCK_BYTES {
            out.oversized_bytes += data.len() as u64;
            oversized.push(RawBlock { prefix, data });
            continue;
        }

        let small = data.len() < DETACH_BYTES && data.len() * 2 < body_len;
        let data = if small {
            Bytes::copy_from_slice(&data)
        } else {
            data
        };
        out.blocks.push(RawBlock { prefix, data });
    }

    for presence in message.block_presences.into_iter().take(MAX_ENTRIES) {
        match cid::decode(&presence.cid) {
            Ok(cid) => out.presences.push((
                cid,
                presence.r#type() == pb::message::BlockPresenceType::PresenceHave,
            )),
            Err(_) => out.malformed += 1,
        }
    }

    Ok((out, oversized))
}

/// Encodes a wantlist, with the message's length. For versions before 1.2.0 every entry is a
/// want-block.
pub(crate) fn encode_wants(entries: &[WantlistEntry], full: bool, version: Version) -> Bytes {
    let presences = version.has_presences();
    let entries = entries
        .iter()
        .map(|e| pb::message::wantlist::Entry {
            block: e.cid.to_bytes().into(),
            priority: e.priority,
            cancel: e.cancel,
            want_type: i32::from(presences && e.kind == WantKind::Have),
            send_dont_have: presences && e.send_dont_have,
        })
        .collect();
    let message = pb::Message {
        wantlist: Some(pb::message::Wantlist { entries, full }),
        ..Default::default()
    };

    let body_len = message.encoded_len();
    let mut out = BytesMut::with_capacity(body_len + 5);
    put_varint(&mut out, body_len as u64);
    message
        .encode(&mut out)
        .expect("the buffer grows as needed");
    out.freeze()
}

/// A response to a peer's wantlist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// Blocks, each with the requested CID.
    pub blocks: Vec<(Cid, Bytes)>,
    /// HAVE (true) and DONT_HAVE.
    pub presences: Vec<(Cid, bool)>,
    /// Bytes still queued for the peer.
    pub pending_bytes: i32,
}

impl Reply {
    /// Whether it has neither blocks nor presences.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.presences.is_empty()
    }

    /// Encodes the reply, with the message's length, in segments to be written in order. Before
    /// 1.2.0 presences are left out, and blocks have that version's format.
    pub fn encode(&self, version: Version) -> Vec<Bytes> {
        let presences = if version.has_presences() {
            &self.presences[..]
        } else {
            &[]
        };
        let head = pb::Message {
            // Old Go nodes expect a wantlist in every message.
            wantlist: Some(pb::message::Wantlist::default()),
            block_presences: presences
                .iter()
                .map(|(cid, have)| pb::message::BlockPresence {
                    cid: cid.to_bytes().into(),
                    r#type: i32::from(!have),
                })
                .collect(),
            pending_bytes: if version.has_presences() {
                self.pending_bytes
            } else {
                0
            },
            ..Default::default()
        };

        let prefixes: Vec<Vec<u8>> = self.blocks.iter().map(|(cid, _)| prefix_of(cid)).collect();
        let body_len: usize = head.encoded_len()
            + self
                .blocks
                .iter()
                .zip(&prefixes)
                .map(|((_, data), prefix)| match version {
                    Version::V1_0 => field_len(data.len()),
                    _ => field_len(field_len(prefix.len()) + field_len(data.len())),
                })
                .sum::<usize>();

        let mut segments = Vec::new();
        let mut buffer =
            BytesMut::with_capacity(head.encoded_len() + 64 * self.blocks.len().min(64) + 16);
        put_varint(&mut buffer, body_len as u64);
        head.encode(&mut buffer)
            .expect("the buffer grows as needed");

        for ((_, data), prefix) in self.blocks.iter().zip(&prefixes) {
            if version == Version::V1_0 {
                buffer.put_u8(MESSAGE_BLOCKS_TAG);
            } else {
                buffer.put_u8(MESSAGE_PAYLOAD_TAG);
                put_varint(
                    &mut buffer,
                    (field_len(prefix.len()) + field_len(data.len())) as u64,
                );
                buffer.put_u8(BLOCK_PREFIX_TAG);
                put_varint(&mut buffer, prefix.len() as u64);
                buffer.put_slice(prefix);
                buffer.put_u8(BLOCK_DATA_TAG);
            }

            put_varint(&mut buffer, data.len() as u64);
            if data.len() < INLINE_BYTES {
                buffer.put_slice(data);
            } else {
                segments.push(buffer.split().freeze());
                segments.push(data.clone());
            }
        }

        if !buffer.is_empty() {
            segments.push(buffer.freeze());
        }
        segments
    }
}

/// The maximum overhead of a block in a message, in bytes.
pub const BLOCK_OVERHEAD: usize = 64;

fn prefix_of(cid: &Cid) -> Vec<u8> {
    let mut out = BytesMut::with_capacity(16);
    let version = if cid.version() == ::cid::Version::V0 {
        0
    } else {
        1
    };
    for value in [
        version,
        cid.codec(),
        cid.hash().code(),
        cid.hash().digest().len() as u64,
    ] {
        put_varint(&mut out, value);
    }
    out.to_vec()
}

/// Length of a length-delimited field with a one-byte tag.
fn field_len(bytes: usize) -> usize {
    1 + prost::length_delimiter_len(bytes) + bytes
}

fn put_varint(out: &mut BytesMut, value: u64) {
    let mut buffer = unsigned_varint::encode::u64_buffer();
    out.put_slice(unsigned_varint::encode::u64(value, &mut buffer));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn block(n: u8, len: usize) -> Block {
        Block::new(Codec::Raw, Hash::Sha2_256, vec![n; len]).unwrap()
    }

    fn body(segments: &[Bytes]) -> Bytes {
        let whole = segments.concat();
        let (len, rest) = unsigned_varint::decode::usize(&whole).unwrap();
        assert_eq!(len, rest.len());
        Bytes::copy_from_slice(rest)
    }

    #[test]
    fn replies_round_trip_in_every_version() {
        let v0 = Block::new_v0(&b"dag"[..]).unwrap();
        let a = block(1, 10);
        let b = block(2, 300_000);
        let reply = Reply {
            blocks: [&v0, &a, &b]
                .into_iter()
                .map(|b| (*b.cid(), b.data().clone()))
                .collect(),
            presences: vec![(*a.cid(), true), (*b.cid(), false)],
            pending_bytes: 7,
        };

        for version in [Version::V1_2, Version::V1_1] {
            let got = decode(body(&reply.encode(version))).unwrap();
            let cids: Vec<Cid> = got
                .blocks
                .into_iter()
                .map(|b| *b.hash().unwrap().cid())
                .collect();
            assert_eq!(cids, [*v0.cid(), *a.cid(), *b.cid()]);
            assert_eq!(
                got.presences.len(),
                if version == Version::V1_2 { 2 } else { 0 }
            );
        }

        let got = decode(body(&reply.encode(Version::V1_0))).unwrap();
        assert!(got.blocks.iter().all(|b| b.prefix.is_none()));
        assert_eq!(got.blocks[0].clone().hash().unwrap().cid(), v0.cid());
        assert_eq!(got.blocks[2].data, b.data());
    }

    #[test]
    fn wants_round_trip_and_old_versions_ask_for_blocks() {
        let entry = WantlistEntry {
            cid: *block(1, 3).cid(),
            priority: -5,
            kind: WantKind::Have,
            cancel: false,
            send_dont_have: true,
        };

        let got = decode(body(&[encode_wants(&[entry], true, Version::V1_2)])).unwrap();
        assert_eq!((got.entries, got.full), (vec![entry], true));

        let got = decode(body(&[encode_wants(&[entry], false, Version::V1_1)])).unwrap();
        assert_eq!(
            got.entries,
            [WantlistEntry {
                kind: WantKind::Block,
                send_dont_have: false,
                ..entry
            }]
        );
    }

    #[test]
    fn the_bytes_are_those_of_other_implementations() {
        // As go-bitswap and js-bitswap write a want for `bafkqaaa`-like short CIDs: field 1, entry,
        // CID, priority 1.
        let cid = *Block::new(Codec::Raw, Hash::Sha2_256, &b"hello world"[..])
            .unwrap()
            .cid();
        let entry = WantlistEntry {
            cid,
            priority: 1,
            kind: WantKind::Block,
            cancel: false,
            send_dont_have: true,
        };

        let bytes = encode_wants(&[entry], false, Version::V1_2);
        let mut expected = vec![46u8, 0x0a, 44, 0x0a, 42, 0x0a, 36];
        expected.extend(cid.to_bytes());
        expected.extend([0x10, 1, 0x28, 1]);
        assert_eq!(bytes, expected);

        assert_eq!(prefix_of(&cid), [1, 0x55, 0x12, 0x20]);
        assert_eq!(
            prefix_of(Block::new_v0(&b"x"[..]).unwrap().cid()),
            [0, 0x70, 0x12, 0x20]
        );
    }

    #[test]
    fn truncated_digests_and_bad_prefixes() {
        let data = Bytes::from_static(b"hello world");
        let raw = |prefix: &'static [u8]| RawBlock {
            prefix: Some(Bytes::from_static(prefix)),
            data: data.clone(),
        };

        let short = raw(&[1, 0x55, 0x12, 20]).hash().unwrap();
        assert_eq!(short.cid().hash().digest().len(), 20);
        assert_eq!(raw(&[1, 0x55, 0x12, 20]).cid().unwrap(), *short.cid());

        for bad in [
            &[][..],
            &[1],
            &[2, 0x55, 0x12, 0x20],
            &[0, 0x55, 0x12, 0x20],
            &[1, 0x55, 0x12, 33],
            &[1, 0x55, 0x12, 4],
            &[1, 0x55, 0xd5, 1, 16],
            &[
                0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
            ],
        ] {
            assert!(raw(bad).hash().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn oversized_blocks_are_dropped_and_malformed_cids_skipped() {
        let message = pb::Message {
            wantlist: Some(pb::message::Wantlist {
                entries: vec![pb::message::wantlist::Entry {
                    block: Bytes::from_static(b"\x09junk"),
                    ..Default::default()
                }],
                full: false,
            }),
            payload: vec![pb::message::Block {
                prefix: Bytes::from_static(&[1, 0x55, 0x12, 0x20]),
                data: vec![0; MAX_BLOCK_BYTES + 1].into(),
            }],
            ..Default::default()
        };

        let (got, oversized) = decode_all(message.encode_to_vec().into()).unwrap();
        assert!(got.blocks.is_empty() && got.entries.is_empty());
        assert_eq!(
            (got.oversized_bytes, got.malformed),
            (MAX_BLOCK_BYTES as u64 + 1, 1)
        );

        let hash = Hash::Sha2_256
            .digest(&vec![0; MAX_BLOCK_BYTES + 1])
            .unwrap();
        assert_eq!(
            oversized[0].cid().unwrap(),
            Cid::new_v1(Codec::Raw.code(), hash)
        );
    }

    proptest! {
        #[test]
        fn junk_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..2000)) {
            if let Ok(incoming) = decode(bytes.into()) {
                for block in incoming.blocks {
                    let _ = block.hash();
                }
            }
        }

        #[test]
        fn any_reply_round_trips(
            blocks in proptest::collection::vec((any::<u8>(), 0usize..9000), 0..20),
        ) {
            let blocks: Vec<Block> = blocks.into_iter().map(|(n, len)| block(n, len)).collect();
            let reply = Reply {
                blocks: blocks.iter().map(|b| (*b.cid(), b.data().clone())).collect(),
                ..Default::default()
            };

            let got = decode(body(&reply.encode(Version::V1_2))).unwrap();
            prop_assert_eq!(got.blocks.len(), blocks.len());
            for (got, block) in got.blocks.into_iter().zip(blocks) {
                prop_assert_eq!(got.hash().unwrap(), block);
            }
        }
    }
}
