//! Entry points of fuzz targets: the decoders of this module and their invariants.

use std::collections::HashMap;

use bytes::Bytes;

use super::{
    DagError, DagPath, ImportParams,
    car::{self, CarReader, Item},
    cids::{self, CidText, Rewrite},
    codec::{self, Ipld},
    hamt::{Shard, Slot, slot_digits},
    pb::{self, PbLink, PbNode},
    read::FileReader,
    unixfs::{DataType, UnixFs},
};
use crate::{Block, Cid, Codec, Hash, cid, fuzz::Input};

/// CAR: the result does not depend on the pieces of input, and the items survive a round trip.
pub(crate) fn car(data: &[u8]) {
    let read = |bytes: &[u8], piece: usize| -> Result<Vec<Item>, DagError> {
        let mut reader = CarReader::new();
        let mut items = Vec::new();
        for part in bytes.chunks(piece) {
            reader.feed(Bytes::copy_from_slice(part))?;
            items.extend(std::iter::from_fn(|| reader.next_item()));
        }
        reader.finish().map(|()| items)
    };

    let whole = read(data, data.len().max(1));
    for piece in [1, 13] {
        let parts = read(data, piece);
        assert_eq!(
            parts.as_ref().ok(),
            whole.as_ref().ok(),
            "in pieces of {piece}"
        );
    }

    let Ok(items) = whole else { return };
    let again = write_car(&items);
    let reread = read(&again, again.len()).expect("what was written is read");
    assert_eq!(write_car(&reread), again);
}

fn write_car(items: &[Item]) -> Vec<u8> {
    let mut archive = Vec::new();
    for item in items {
        match item {
            Item::Roots(roots) => archive.extend(car::header(roots)),
            Item::Section(section) => {
                archive.extend(car::section_head(&section.cid, section.data.len()));
                archive.extend_from_slice(&section.data);
                if let Ok(block) = section.clone().verify() {
                    assert_eq!(block.cid(), &section.cid);
                }
            }
        }
    }
    archive
}

/// DAG-PB: the three decoders agree, and nodes survive a round trip.
pub(crate) fn dag_pb(data: &[u8]) {
    let node = PbNode::decode(data);
    let cids = pb::link_cids(data);
    let value = codec::decode(Codec::DagPb, data);
    assert_eq!((node.is_ok(), node.is_ok()), (cids.is_ok(), value.is_ok()));

    let (Ok(node), Ok(cids), Ok(value)) = (node, cids, value) else {
        return;
    };
    assert_eq!(
        cids,
        node.links.iter().map(|link| link.cid).collect::<Vec<_>>()
    );
    assert_eq!(
        PbNode::decode(&node.encode()).expect("what was written is read"),
        node
    );

    let canonical = codec::encode(Codec::DagPb, &value).expect("what was read can be written");
    let again = codec::decode(Codec::DagPb, &canonical).expect("what was written is read");
    assert_eq!(
        codec::encode(Codec::DagPb, &again).expect("again"),
        canonical
    );
}

/// UnixFS messages survive a round trip.
pub(crate) fn unixfs(data: &[u8]) {
    if let Ok(message) = UnixFs::decode(&Bytes::copy_from_slice(data)) {
        assert_eq!(
            UnixFs::decode(&message.encode().into()).expect("what was written is read"),
            message
        );
    }
}

/// HAMT shards: slots are within the width, names are valid, shards survive a round trip, and
/// lookups find every entry in the slot of its hash. The input is a block or its fields.
pub(crate) fn hamt(data: &[u8]) {
    let mut input = Input(data);
    let bytes = if input.byte() & 1 == 0 {
        Bytes::copy_from_slice(input.0)
    } else {
        shard(&mut input)
    };
    let Ok(block) = Block::new(Codec::DagPb, Hash::Sha2_256, bytes.clone()) else {
        return;
    };
    let Ok(shard) = Shard::decode(block.cid(), &bytes) else {
        return;
    };

    assert!(shard.slots.len() <= shard.fanout());
    let (again, _) = shard
        .encode(&ImportParams::v1_2025())
        .expect("what was read can be written");
    assert_eq!(
        Shard::decode(again.block.cid(), again.block.data()).expect("what was written is read"),
        shard
    );

    if shard.check_places(block.cid(), &[]).is_err() {
        return;
    }
    for slot in &shard.slots {
        if let Slot::Entry(entry) = slot {
            assert!(!entry.name.contains(&b'/') && !entry.name.contains(&0) && entry.name != b"..");
            assert_eq!(shard.find(&entry.name, 0), Some(slot));
        }
    }
}

fn shard(input: &mut Input<'_>) -> Bytes {
    let mut message = UnixFs::new(DataType::HamtShard);
    message.fanout = Some(1 << (input.byte() % 12));
    message.hash_type = Some(u64::from(input.byte()));
    message.data = Some(Bytes::copy_from_slice(input.counted()));

    let digits = slot_digits(message.fanout.unwrap_or(1).max(2) as usize);
    let mut links = Vec::new();
    while !input.is_empty() && links.len() < 64 {
        let slot = usize::from(input.short());
        let mut name = format!("{slot:0digits$X}").into_bytes();
        name.extend_from_slice(input.counted());
        links.push(PbLink {
            cid: leaf(b"leaf"),
            name,
            tsize: 1,
        });
    }

    PbNode {
        links,
        data: Some(message.encode().into()),
    }
    .encode()
    .into()
}

fn leaf(data: &[u8]) -> Cid {
    *Block::new(Codec::Raw, Hash::Sha2_256, data.to_vec())
        .expect("it is small")
        .cid()
}

/// A file of a few blocks with links and sizes from the input, possibly wrong: the reader
/// terminates, and returns the expected bytes if the sizes are right.
pub(crate) fn file(data: &[u8]) {
    const MAX_FILE_BYTES: usize = 64 * 1024;

    let mut input = Input(data);
    let from = u64::from(input.short());
    let to = u64::from(input.short());
    let window = u64::from(input.short());

    let mut blocks: Vec<(Cid, Bytes)> = Vec::new();
    // The content of each block as a file, if its sizes are right and it is not too long.
    let mut files: Vec<Option<Vec<u8>>> = Vec::new();
    while !input.is_empty() && blocks.len() < 24 {
        let kind = input.byte();
        let own = input.counted();
        let (codec, bytes, honest) = if kind & 3 == 0 {
            (Codec::Raw, Bytes::copy_from_slice(own), Some(own.to_vec()))
        } else {
            let mut message = UnixFs::new(if kind & 4 == 0 {
                DataType::File
            } else {
                DataType::Raw
            });
            let mut honest = Some(own.to_vec());
            message.data = (!own.is_empty()).then(|| Bytes::copy_from_slice(own));

            let mut size = own.len() as u64;
            let mut links = Vec::new();
            for _ in 0..input.byte() % 32 {
                let Some(at) = usize::from(input.byte()).checked_rem(blocks.len()) else {
                    break;
                };
                let cid = blocks[at].0;
                let lie = kind & 8 != 0;
                let declared = match &files[at] {
                    Some(file) if !lie => file.len() as u64,
                    _ => u64::from(input.short()) << (input.byte() % 48),
                };
                honest = honest
                    .zip(files[at].as_ref())
                    .filter(|(_, child)| child.len() as u64 == declared)
                    .map(|(mut bytes, child)| {
                        bytes.extend_from_slice(child);
                        bytes
                    });
                honest = honest.filter(|bytes| bytes.len() <= MAX_FILE_BYTES);
                size = size.saturating_add(declared);
                message.blocksizes.push(declared);
                links.push(PbLink {
                    cid,
                    name: Vec::new(),
                    tsize: declared,
                });
            }

            message.filesize = Some(size);
            let node = PbNode {
                links,
                data: Some(message.encode().into()),
            };
            (Codec::DagPb, node.encode().into(), honest)
        };

        let Ok(block) = Block::new(codec, Hash::Sha2_256, bytes) else {
            return;
        };
        blocks.push((*block.cid(), block.data().clone()));
        files.push(honest);
    }

    let (Some((root, _)), Some(file)) = (blocks.last(), files.last()) else {
        return;
    };
    let stored: HashMap<Cid, Bytes> = blocks.iter().cloned().collect();
    let mut reader = FileReader::with_range(*root, from..if to == 0 { u64::MAX } else { to });
    reader.set_window(window);

    let mut out = Vec::new();
    let read = loop {
        while let Some(bytes) = reader.next_bytes() {
            out.extend_from_slice(&bytes);
        }
        if reader.is_done() {
            break Ok(());
        }
        if out.len() > MAX_FILE_BYTES {
            return;
        }
        let needs = reader.needs();
        assert!(!needs.is_empty(), "it waits for nothing");
        if let Some(error) = needs
            .iter()
            .find_map(|cid| reader.feed(cid, &stored[cid]).err())
        {
            break Err(error);
        }
    };

    let Some(file) = file else { return };
    read.expect("an honest file is read");
    let end = if to == 0 {
        file.len()
    } else {
        file.len().min(to as usize)
    };
    assert_eq!(
        out,
        file.get((from as usize).min(end)..end).unwrap_or_default()
    );
}

/// A JWS or JWE that is read can be written again, and keeps its link.
pub(crate) fn dag_jose(data: &[u8]) {
    let Ok(value) = codec::decode(codec::DAG_JOSE, data) else {
        return;
    };
    let block = codec::encode(codec::DAG_JOSE, &value).expect("what was read can be written");
    assert_eq!(
        codec::decode(codec::DAG_JOSE, &block)
            .expect("and read again")
            .step("link"),
        value.step("link")
    );
}

/// Values survive a round trip in their only canonical form, and one through the other codecs.
fn value(codec: Codec, data: &[u8]) {
    let Ok(value) = codec::decode(codec, data) else {
        return;
    };

    for by in [Codec::DagCbor, Codec::DagJson, Codec::Cbor, Codec::Json] {
        let text = matches!(by, Codec::DagJson | Codec::Json);
        if text && has_huge_float(&value) {
            continue;
        }
        let bytes = match codec::encode(by, &value) {
            Ok(bytes) if bytes.len() <= codec::MAX_INPUT_BYTES => bytes,
            Err(error) if by == codec => panic!("what was read cannot be written: {error}"),
            _ => continue,
        };

        let again = codec::decode(by, &bytes).expect("what was written is read");
        assert!(
            same(&sorted(again.clone()), &sorted(value.clone()), text),
            "by {by:?}: {again:?} for {value:?}"
        );
        if !text {
            assert_eq!(codec::encode(by, &again).expect("again"), bytes);
        }
    }
}

/// Whether `value` contains a float that JSON formats as an integer of more than 64 bits, which
/// cannot be decoded, as in Kubo.
fn has_huge_float(value: &Ipld) -> bool {
    match value {
        Ipld::Float(n) => n.fract() == 0.0 && n.abs() >= 18_446_744_073_709_551_616.0,
        Ipld::List(items) => items.iter().any(has_huge_float),
        Ipld::Map(entries) => entries.iter().any(|(_, item)| has_huge_float(item)),
        _ => false,
    }
}

/// The value with sorted maps.
fn sorted(value: Ipld) -> Ipld {
    match value {
        Ipld::List(items) => Ipld::List(items.into_iter().map(sorted).collect()),
        Ipld::Map(entries) => {
            let mut entries: Vec<_> = entries
                .into_iter()
                .map(|(key, item)| (key, sorted(item)))
                .collect();
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            Ipld::Map(entries)
        }
        other => other,
    }
}

/// Whether a value survived a round trip. In text a float without a fraction becomes an integer,
/// whose last digits may be zeros.
fn same(again: &Ipld, value: &Ipld, text: bool) -> bool {
    match (again, value) {
        (Ipld::Int(n), Ipld::Float(float)) if text && float.fract() == 0.0 => *n as f64 == *float,
        (Ipld::List(a), Ipld::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b, text))
        }
        (Ipld::Map(a), Ipld::Map(b)) => {
            let mut pairs = a.iter().zip(b);
            a.len() == b.len()
                && pairs.all(|((key, a), (other, b))| key == other && same(a, b, text))
        }
        _ => again == value,
    }
}

/// DAG-CBOR: as [`value`]; the encoding's length is unique, and the link scanner agrees with the
/// decoder.
pub(crate) fn dag_cbor(data: &[u8]) {
    value(Codec::DagCbor, data);
    let links = super::cbor::link_cids(data);
    let Ok(value) = codec::decode(Codec::DagCbor, data) else {
        return;
    };
    assert_eq!(
        codec::encode(Codec::DagCbor, &value)
            .expect("it was read")
            .len(),
        data.len()
    );

    let mut expected = Vec::new();
    codec::collect(&value, &mut expected);
    assert_eq!(links.expect("a value's links are found"), expected);
}

/// CBOR: as [`value`].
pub(crate) fn cbor(data: &[u8]) {
    value(Codec::Cbor, data);
}

/// DAG-JSON: as [`value`].
pub(crate) fn dag_json(data: &[u8]) {
    value(Codec::DagJson, data);
}

/// JSON: as [`value`].
pub(crate) fn json(data: &[u8]) {
    value(Codec::Json, data);
}

/// CIDs have one binary form, and their text survives a round trip.
pub(crate) fn cid(data: &[u8]) {
    if let Ok(cid) = cid::from_bytes(data) {
        assert_eq!(cid.to_bytes(), data, "one form");
        assert_eq!(cid::parse(&cid.to_string()), Ok(cid));
    }

    let text = String::from_utf8_lossy(data);
    let (text, format) = text
        .split_once('\n')
        .unwrap_or((&text, "%s %b %B %v %c %h %m %M %d %D %S %P"));
    if let Ok(cid) = cid::parse(text) {
        assert_eq!(cid::parse(&cid.to_string()), Ok(cid));
    }

    let Ok(cid) = cids::parse(text) else { return };
    let parts = cids::inspect(text).expect("a valid CID can be inspected");
    assert_eq!(
        cids::parse(&parts.v1).expect("its version 1 is one").hash(),
        cid.hash()
    );
    assert_eq!(
        cids::parse(&CidText::like(text).of(&cid))
            .expect("it is written as it came")
            .hash(),
        cid.hash()
    );

    // Format strings may be invalid; their output is not checked.
    let _ = Rewrite::default().apply(text, format);
}

/// Paths survive a round trip and never contain "..".
pub(crate) fn path(data: &[u8]) {
    let Ok(path) = DagPath::parse(&String::from_utf8_lossy(data)) else {
        return;
    };
    assert!(
        path.segments
            .iter()
            .all(|name| !name.is_empty() && name != "." && name != ".." && !name.contains('\0'))
    );
    assert_eq!(
        path.to_string()
            .parse::<DagPath>()
            .expect("what was written is read"),
        path
    );
}
