//! Sans-IO: the IPLD data model and its codecs: DAG-PB, DAG-CBOR, DAG-JSON, DAG-JOSE, CBOR, JSON
//! and raw.
//!
//! Encoding is canonical: the same bytes as Kubo's, so that CIDs agree. Decoding is strict: one
//! value without trailing bytes or repeated keys, at most [`MAX_DEPTH`] levels and
//! [`MAX_INPUT_BYTES`]. No input causes a panic or takes more than about fifty times its size in
//! memory.

mod cbor;
mod jose;
mod json;
pub mod names;
mod pbnode;
#[cfg(test)]
mod tests;

pub(super) use cbor::{put_head, put_link, put_string};
pub(super) use jose::signed_link;

use super::DagError;
use crate::{Cid, Codec};

/// DAG-JOSE. Existing programs match it as `Codec::Other(0x85)`, so it cannot get its own variant.
pub const DAG_JOSE: Codec = Codec::Other(0x85);

/// Deepest nesting of lists and maps, as in Kubo.
pub const MAX_DEPTH: usize = 1024;
/// Most bytes of an encoded value. More than a block, because JSON input is longer than the stored
/// encoding.
pub const MAX_INPUT_BYTES: usize = 8 * 1024 * 1024;

/// A value of the IPLD data model (<https://ipld.io/docs/data-model/>).
#[derive(Debug, Clone, PartialEq)]
pub enum Ipld {
    /// Null.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer, -2^64 to 2^64 - 1.
    Int(i128),
    /// A finite floating-point number.
    Float(f64),
    /// A string.
    String(String),
    /// Bytes.
    Bytes(Vec<u8>),
    /// A list.
    List(Vec<Ipld>),
    /// A map, in the order of the input; some codecs sort the keys when encoding.
    Map(Vec<(String, Ipld)>),
    /// A link: the CID of a block.
    Link(Box<Cid>),
}

/// The smallest integer.
const MIN_INT: i128 = -(1 << 64);
/// The largest integer.
const MAX_INT: i128 = (1 << 64) - 1;

impl Ipld {
    /// Resolves a path segment: a key of a map or an index of a list.
    pub fn step(&self, segment: &str) -> Option<&Ipld> {
        match self {
            Ipld::Map(entries) => entries
                .iter()
                .find(|(key, _)| key == segment)
                .map(|(_, value)| value),
            Ipld::List(items) => items.get(segment.parse::<usize>().ok()?),
            _ => None,
        }
    }

    /// The name of the value's kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Ipld::Null => "null",
            Ipld::Bool(_) => "bool",
            Ipld::Int(_) => "int",
            Ipld::Float(_) => "float",
            Ipld::String(_) => "string",
            Ipld::Bytes(_) => "bytes",
            Ipld::List(_) => "list",
            Ipld::Map(_) => "map",
            Ipld::Link(_) => "link",
        }
    }
}

/// Encodes a value.
///
/// Errors when the codec cannot represent it: DAG-PB has only its own nodes, JSON and CBOR have no
/// links (JSON no bytes either), raw has only bytes, and DAG-JSON has no maps that would be decoded
/// as links or bytes.
pub fn encode(codec: Codec, value: &Ipld) -> Result<Vec<u8>, DagError> {
    match codec {
        Codec::Raw => match value {
            Ipld::Bytes(bytes) => Ok(bytes.clone()),
            other => Err(DagError::malformed(
                "raw",
                format!("a {} is not bytes", other.kind()),
            )),
        },
        Codec::DagPb => pbnode::encode(value),
        Codec::DagCbor => cbor::encode(value, cbor::Flavour::Dag),
        Codec::Cbor => cbor::encode(value, cbor::Flavour::Plain),
        Codec::DagJson => json::encode(value, json::Flavour::Dag),
        Codec::Json => json::encode(value, json::Flavour::Plain),
        DAG_JOSE => jose::encode(value),
        Codec::Other(code) => Err(unknown(code)),
    }
}

/// Decodes a value without trailing bytes.
pub fn decode(codec: Codec, bytes: &[u8]) -> Result<Ipld, DagError> {
    DagError::check_limit("bytes of a value", bytes.len(), MAX_INPUT_BYTES)?;

    match codec {
        Codec::Raw => Ok(Ipld::Bytes(bytes.to_vec())),
        Codec::DagPb => pbnode::decode(bytes),
        Codec::DagCbor => cbor::decode(bytes, cbor::Flavour::Dag),
        Codec::Cbor => cbor::decode(bytes, cbor::Flavour::Plain),
        Codec::DagJson => json::decode(bytes, json::Flavour::Dag),
        Codec::Json => json::decode(bytes, json::Flavour::Plain),
        DAG_JOSE => jose::decode(bytes),
        Codec::Other(code) => Err(unknown(code)),
    }
}

/// The links of a DAG-JSON block, in order.
pub(super) fn json_links(bytes: &[u8]) -> Result<Vec<Cid>, DagError> {
    let mut out = Vec::new();
    collect(&decode(Codec::DagJson, bytes)?, &mut out);
    Ok(out)
}

/// Appends the links in `value` to `out`, in order.
pub(super) fn collect(value: &Ipld, out: &mut Vec<Cid>) {
    match value {
        Ipld::Link(cid) => out.push(**cid),
        Ipld::List(items) => items.iter().for_each(|item| collect(item, out)),
        Ipld::Map(entries) => entries.iter().for_each(|(_, item)| collect(item, out)),
        _ => {}
    }
}

fn unknown(code: u64) -> DagError {
    DagError::UnknownCodec {
        code,
        name: names::codec(code),
    }
}

/// Checks that no key is repeated.
fn check_distinct_keys(codec: &'static str, entries: &[(String, Ipld)]) -> Result<(), DagError> {
    // Fast path: keys that are strictly sorted, as in DAG-CBOR or as in DAG-JSON, are distinct.
    if entries.is_sorted_by(|(a, _), (b, _)| (a.len(), a) < (b.len(), b))
        || entries.is_sorted_by(|(a, _), (b, _)| a < b)
    {
        return Ok(());
    }

    let mut seen = std::collections::HashSet::with_capacity(entries.len());
    match entries.iter().find(|(key, _)| !seen.insert(key.as_str())) {
        None => Ok(()),
        Some((key, _)) => {
            let shown: String = key.chars().take(40).collect();
            Err(DagError::malformed(
                codec,
                format!("the key {shown:?} occurs twice in a map"),
            ))
        }
    }
}
