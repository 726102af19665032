//! Sans-IO: the UnixFS message inside a DAG-PB node's data (<https://specs.ipfs.tech/unixfs/>).

use bytes::Bytes;

use super::{
    DagError,
    pb::MAX_LINKS,
    wire::{self, Reader, Value},
};

const CODEC: &str = "unixfs";

/// The protobuf field numbers of the UnixFS messages `Data` and `UnixTime`.
pub(super) mod field {
    pub(crate) const TYPE: u64 = 1;
    pub(crate) const DATA: u64 = 2;
    pub(crate) const FILESIZE: u64 = 3;
    pub(crate) const BLOCKSIZES: u64 = 4;
    pub(crate) const HASH_TYPE: u64 = 5;
    pub(crate) const FANOUT: u64 = 6;
    pub(crate) const MODE: u64 = 7;
    pub(crate) const MTIME: u64 = 8;

    pub(crate) const TIME_SECONDS: u64 = 1;
    pub(crate) const TIME_NANOS: u64 = 2;
}

/// The type of a UnixFS node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DataType {
    /// A leaf of a file, as some implementations write it.
    Raw,
    /// A directory in one node.
    Directory,
    /// A file or a part of one.
    File,
    /// Obsolete; never written.
    Metadata,
    /// A symbolic link; the data is its target.
    Symlink,
    /// A part of a sharded directory.
    HamtShard,
}

impl DataType {
    fn from_number(number: u64) -> Option<Self> {
        Some(match number {
            0 => DataType::Raw,
            1 => DataType::Directory,
            2 => DataType::File,
            3 => DataType::Metadata,
            4 => DataType::Symlink,
            5 => DataType::HamtShard,
            _ => return None,
        })
    }

    /// The type's name in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            DataType::Raw => "raw leaf",
            DataType::Directory => "directory",
            DataType::File => "file",
            DataType::Metadata => "metadata node",
            DataType::Symlink => "symbolic link",
            DataType::HamtShard => "sharded directory",
        }
    }
}

/// Optional metadata of a file, directory or symbolic link (UnixFS 1.5).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attributes {
    /// Unix permission bits.
    pub mode: Option<u32>,
    /// Modification time: seconds since 1970 and nanoseconds.
    pub mtime: Option<(i64, u32)>,
}

impl Attributes {
    /// Whether neither the mode nor the modification time is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A UnixFS message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixFs {
    /// The node's type.
    pub kind: DataType,
    /// A leaf's bytes, a symbolic link's target, a shard's bit field.
    pub data: Option<Bytes>,
    /// Bytes of the file below this node, its own data included.
    pub filesize: Option<u64>,
    /// Bytes of the file below each link, in the links' order.
    pub blocksizes: Vec<u64>,
    /// A shard's hash function.
    pub hash_type: Option<u64>,
    /// A shard's width.
    pub fanout: Option<u64>,
    /// Unix permission bits.
    pub mode: Option<u32>,
    /// Modification time: seconds since 1970 and nanoseconds.
    pub mtime: Option<(i64, u32)>,
}

impl UnixFs {
    /// A message with only a type.
    pub fn new(kind: DataType) -> Self {
        UnixFs {
            kind,
            data: None,
            filesize: None,
            blocksizes: Vec::new(),
            hash_type: None,
            fanout: None,
            mode: None,
            mtime: None,
        }
    }

    /// The size of a file. Other implementations may omit `filesize`.
    pub fn size(&self) -> u64 {
        self.filesize.unwrap_or_else(|| {
            let own = self.data.as_ref().map_or(0, |data| data.len() as u64);
            self.blocksizes
                .iter()
                .fold(own, |sum, size| sum.saturating_add(*size))
        })
    }

    /// A message with a type and attributes.
    pub fn with_attributes(kind: DataType, attributes: &Attributes) -> Self {
        UnixFs {
            mode: attributes.mode,
            mtime: attributes.mtime,
            ..UnixFs::new(kind)
        }
    }

    /// The node's mode and modification time.
    pub fn attributes(&self) -> Attributes {
        Attributes {
            mode: self.mode,
            mtime: self.mtime,
        }
    }

    /// The encoding, with fields in the same order as in Kubo.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(
            self.data.as_ref().map_or(0, Bytes::len) + 24 + self.blocksizes.len() * 5,
        );

        wire::put_number(&mut out, field::TYPE, self.kind as u64);
        if let Some(data) = &self.data {
            wire::put_bytes(&mut out, field::DATA, data);
        }
        if let Some(filesize) = self.filesize {
            wire::put_number(&mut out, field::FILESIZE, filesize);
        }
        for size in &self.blocksizes {
            wire::put_number(&mut out, field::BLOCKSIZES, *size);
        }
        for (field, value) in [
            (field::HASH_TYPE, self.hash_type),
            (field::FANOUT, self.fanout),
            (field::MODE, self.mode.map(u64::from)),
        ] {
            if let Some(value) = value {
                wire::put_number(&mut out, field, value);
            }
        }

        if let Some((seconds, nanos)) = self.mtime {
            let mut time = Vec::new();
            wire::put_number(&mut time, field::TIME_SECONDS, seconds as u64);
            if nanos != 0 {
                wire::put_fixed32(&mut time, field::TIME_NANOS, nanos);
            }
            wire::put_bytes(&mut out, field::MTIME, &time);
        }
        out
    }

    /// Reads a message; its data is a slice of `bytes`. Unknown fields are skipped. Repeated or
    /// mistyped fields, and more block sizes than a node may have links, are errors, because
    /// implementations interpret them differently.
    pub fn decode(bytes: &Bytes) -> Result<Self, DagError> {
        let mut reader = Reader::new(CODEC, bytes);
        let mut kind = None;
        let mut out = UnixFs::new(DataType::Raw);
        // One bit for each field number that has occurred.
        let mut seen = 0u16;

        while let Some((field, value)) = reader.next()? {
            if !(field::TYPE..=field::MTIME).contains(&field) {
                continue;
            }
            if field != field::BLOCKSIZES {
                if seen >> field & 1 == 1 {
                    return Err(reader.err(format!("repeated field {field}")));
                }
                seen |= 1 << field;
            }

            match (field, value) {
                (field::TYPE, Value::Varint(number)) => {
                    kind = Some(
                        DataType::from_number(number)
                            .ok_or_else(|| reader.err(format!("unknown node type {number}")))?,
                    );
                }
                (field::DATA, Value::Bytes(data)) => out.data = Some(bytes.slice_ref(data)),
                (field::FILESIZE, Value::Varint(size)) => out.filesize = Some(size),
                (field::BLOCKSIZES, Value::Varint(size)) => out.blocksizes.push(size),
                (field::BLOCKSIZES, Value::Bytes(packed)) => unpack(packed, &mut out.blocksizes)?,
                (field::HASH_TYPE, Value::Varint(number)) => out.hash_type = Some(number),
                (field::FANOUT, Value::Varint(number)) => out.fanout = Some(number),
                (field::MODE, Value::Varint(number)) => out.mode = Some(number as u32),
                (field::MTIME, Value::Bytes(time)) => out.mtime = Some(mtime(time)?),
                _ => return Err(reader.err(format!("field {field} has the wrong type"))),
            }
            DagError::check_limit(
                "block sizes in a unixfs node",
                out.blocksizes.len(),
                MAX_LINKS,
            )?;
        }

        out.kind = kind.ok_or_else(|| reader.err("the node type is missing"))?;
        Ok(out)
    }
}

/// Reads a packed repeated field, the proto3 encoding of block sizes.
fn unpack(packed: &[u8], into: &mut Vec<u64>) -> Result<(), DagError> {
    let mut rest = packed;
    while !rest.is_empty() {
        let (number, left) = unsigned_varint::decode::u64(rest)
            .map_err(|e| DagError::malformed(CODEC, e.to_string()))?;
        into.push(number);
        rest = left;
        if into.len() > MAX_LINKS {
            break;
        }
    }
    Ok(())
}

fn mtime(bytes: &[u8]) -> Result<(i64, u32), DagError> {
    let mut reader = Reader::new(CODEC, bytes);
    let mut seconds = None;
    let mut nanos = 0u32;
    while let Some((field, value)) = reader.next()? {
        match (field, value) {
            (field::TIME_SECONDS, Value::Varint(number)) => seconds = Some(number as i64),
            (field::TIME_NANOS, Value::Fixed(number)) => nanos = number as u32,
            _ => {}
        }
    }

    match seconds {
        Some(seconds) if nanos < 1_000_000_000 => Ok((seconds, nanos)),
        _ => Err(reader.err("the modification time is invalid")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn values_round_trip(
            number in 0u64..6,
            data in proptest::option::of(proptest::collection::vec(any::<u8>(), 0..40)),
            filesize: Option<u64>,
            blocksizes in proptest::collection::vec(any::<u64>(), 0..10),
            mode: Option<u32>,
            mtime in proptest::option::of((any::<i64>(), 0u32..1_000_000_000)),
        ) {
            let kind = DataType::from_number(number).unwrap();
            let data = data.map(Bytes::from);
            let node = UnixFs {
                kind,
                data,
                filesize,
                blocksizes,
                hash_type: Some(0x22),
                fanout: Some(256),
                mode,
                mtime,
            };
            prop_assert_eq!(UnixFs::decode(&node.encode().into()).unwrap(), node);
        }

        #[test]
        fn any_bytes_end(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = UnixFs::decode(&bytes.into());
        }
    }

    /// The message as compiled from `proto/unixfs.proto`.
    mod oracle {
        #![allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
        include!("../proto/unixfs.rs");
    }

    #[test]
    fn the_compiled_proto_agrees() {
        use prost::Message;

        let mut node = UnixFs::new(DataType::File);
        node.data = Some(Bytes::from_static(b"abc"));
        node.filesize = Some(303);
        node.blocksizes = vec![100, 200];
        node.mode = Some(0o644);
        node.mtime = Some((-1, 5));

        let other = oracle::Data::decode(node.encode().as_slice()).unwrap();
        assert_eq!(other.encode_to_vec(), node.encode());
        assert_eq!(other.blocksizes, node.blocksizes);
        assert_eq!(other.mtime.unwrap().seconds, -1);
    }

    #[test]
    fn contradictions_are_refused() {
        for bytes in [
            &[][..],
            &[0x18, 0x00],
            &[0x08, 0x09],
            &[0x08, 0x02, 0x08, 0x01],
            &[0x08, 0x02, 0x18, 0x00, 0x18, 0x01],
            &[0x08, 0x02, 0x12, 0x05, b'x'],
            &[0x0a, 0x00],
        ] {
            assert!(
                UnixFs::decode(&Bytes::copy_from_slice(bytes)).is_err(),
                "{bytes:?}"
            );
        }

        let unknown = Bytes::from_static(&[0x08, 0x02, 0x18, 0x00, 0x78, 0x01]);
        assert_eq!(UnixFs::decode(&unknown).unwrap().kind, DataType::File);
    }
}
