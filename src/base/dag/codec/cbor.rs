//! Sans-IO: the codecs DAG-CBOR (<https://ipld.io/specs/codecs/dag-cbor/spec/>) and CBOR (no links,
//! keys not sorted).

use super::{DagError, Ipld, MAX_DEPTH, MAX_INT, MIN_INT, check_distinct_keys};
use crate::{
    Cid,
    dag::cbor::{LINK_TAG, major},
};

// The additional information of items of the type `major::SIMPLE`.
const FALSE: u8 = 20;
const TRUE: u8 = 21;
const NULL: u8 = 22;
const FLOAT_16: u8 = 25;
const FLOAT_32: u8 = 26;
const FLOAT_64: u8 = 27;

/// Which of the two CBOR codecs is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flavour {
    /// Links as tag 42, keys sorted by length and bytes, floats of 64 bits only.
    Dag,
    /// No links; keys in the given order; accepts shorter floats.
    Plain,
}

impl Flavour {
    fn name(self) -> &'static str {
        match self {
            Flavour::Dag => "dag-cbor",
            Flavour::Plain => "cbor",
        }
    }
}

pub(super) fn encode(value: &Ipld, flavour: Flavour) -> Result<Vec<u8>, DagError> {
    let mut out = Vec::new();
    put(&mut out, value, flavour, 0)?;
    Ok(out)
}

fn put(out: &mut Vec<u8>, value: &Ipld, flavour: Flavour, depth: usize) -> Result<(), DagError> {
    let err = |reason: &str| Err(DagError::malformed(flavour.name(), reason));
    if depth > MAX_DEPTH {
        return err("nested too deeply");
    }

    match value {
        Ipld::Null => out.push(0xf6),
        Ipld::Bool(false) => out.push(0xf4),
        Ipld::Bool(true) => out.push(0xf5),
        Ipld::Int(n @ 0..=MAX_INT) => put_head(out, major::UNSIGNED, *n as u64),
        Ipld::Int(n @ MIN_INT..0) => put_head(out, major::NEGATIVE, (-1 - n) as u64),
        Ipld::Int(_) => return err("a number of more than 64 bits"),
        Ipld::Float(n) if n.is_finite() => {
            out.push(0xfb);
            out.extend_from_slice(&n.to_bits().to_be_bytes());
        }
        Ipld::Float(_) => return err("a number that is not finite"),
        Ipld::String(text) => put_string(out, major::TEXT, text.as_bytes()),
        Ipld::Bytes(bytes) => put_string(out, major::BYTES, bytes),
        Ipld::List(items) => {
            put_head(out, major::ARRAY, items.len() as u64);
            for item in items {
                put(out, item, flavour, depth + 1)?;
            }
        }
        Ipld::Map(entries) => {
            put_head(out, major::MAP, entries.len() as u64);
            let mut order: Vec<&(String, Ipld)> = entries.iter().collect();
            if flavour == Flavour::Dag {
                order.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
            }
            for (key, item) in order {
                put_string(out, major::TEXT, key.as_bytes());
                put(out, item, flavour, depth + 1)?;
            }
        }
        Ipld::Link(cid) if flavour == Flavour::Dag => put_link(out, cid),
        Ipld::Link(_) => return err("links cannot be written; use dag-cbor"),
    }
    Ok(())
}

/// Encodes a link: a tagged byte string of a zero byte and the CID.
pub(in crate::dag) fn put_link(out: &mut Vec<u8>, cid: &Cid) {
    let cid = cid.to_bytes();
    put_head(out, major::TAG, LINK_TAG);
    put_head(out, major::BYTES, cid.len() as u64 + 1);
    out.push(0);
    out.extend_from_slice(&cid);
}

/// Encodes a byte string or a text string.
pub(in crate::dag) fn put_string(out: &mut Vec<u8>, major: u8, bytes: &[u8]) {
    put_head(out, major, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Encodes an item's major type and argument in the shortest form.
pub(in crate::dag) fn put_head(out: &mut Vec<u8>, major: u8, argument: u64) {
    let major = major << 5;
    match argument {
        0..=23 => out.push(major | argument as u8),
        24..=0xff => out.extend_from_slice(&[major | 24, argument as u8]),
        0x100..=0xffff => {
            out.push(major | 25);
            out.extend_from_slice(&(argument as u16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(major | 26);
            out.extend_from_slice(&(argument as u32).to_be_bytes());
        }
        _ => {
            out.push(major | 27);
            out.extend_from_slice(&argument.to_be_bytes());
        }
    }
}

/// An incomplete list or map.
enum Container {
    List {
        left: u64,
        items: Vec<Ipld>,
    },
    Map {
        left: u64,
        entries: Vec<(String, Ipld)>,
        key: Option<String>,
    },
}

pub(super) fn decode(bytes: &[u8], flavour: Flavour) -> Result<Ipld, DagError> {
    let mut reader = Reader {
        rest: bytes,
        flavour,
    };
    let mut open: Vec<Container> = Vec::new();

    loop {
        // Inside a map a key precedes each value.
        if let Some(Container::Map {
            key: key @ None,
            left: 1..,
            ..
        }) = open.last_mut()
        {
            *key = Some(reader.key()?);
        }

        let mut value = match reader.item()? {
            Item::Value(value) => value,
            Item::List(left) => {
                reader.check_depth(&open)?;
                if left > 0 {
                    open.push(Container::List {
                        left,
                        items: Vec::with_capacity(1),
                    });
                    continue;
                }
                Ipld::List(Vec::new())
            }
            Item::Map(left) => {
                reader.check_depth(&open)?;
                if left > 0 {
                    open.push(Container::Map {
                        left,
                        entries: Vec::with_capacity(1),
                        key: None,
                    });
                    continue;
                }
                Ipld::Map(Vec::new())
            }
        };

        // A complete value may complete the lists and maps around it.
        loop {
            match open.last_mut() {
                None if reader.rest.is_empty() => return Ok(value),
                None => return Err(reader.err("trailing bytes")),
                Some(Container::List { left, items }) => {
                    items.push(value);
                    *left -= 1;
                    if *left > 0 {
                        break;
                    }
                }
                Some(Container::Map { left, entries, key }) => {
                    entries.push((key.take().unwrap_or_default(), value));
                    *left -= 1;
                    if *left > 0 {
                        break;
                    }
                    check_distinct_keys(flavour.name(), entries)?;
                }
            }

            value = match open.pop() {
                Some(Container::List { items, .. }) => Ipld::List(items),
                Some(Container::Map { entries, .. }) => Ipld::Map(entries),
                None => return Err(reader.err("truncated")),
            };
        }
    }
}

/// The header of a data item.
struct Head {
    major: u8,
    /// The low five bits of the first byte, which RFC 8949 calls additional information.
    info: u8,
    /// A value, a length or a tag number, depending on `major`.
    argument: u64,
}

/// A complete scalar, or the start of a list or map with its declared length.
enum Item {
    Value(Ipld),
    List(u64),
    Map(u64),
}

struct Reader<'a> {
    rest: &'a [u8],
    flavour: Flavour,
}

impl<'a> Reader<'a> {
    fn err(&self, reason: impl Into<String>) -> DagError {
        DagError::malformed(self.flavour.name(), reason)
    }

    fn check_depth(&self, open: &[Container]) -> Result<(), DagError> {
        if open.len() >= MAX_DEPTH {
            Err(self.err("nested too deeply"))
        } else {
            Ok(())
        }
    }

    fn take(&mut self, len: u64) -> Result<&'a [u8], DagError> {
        let split = usize::try_from(len)
            .ok()
            .and_then(|len| self.rest.split_at_checked(len));
        let (head, tail) = split.ok_or_else(|| self.err("truncated"))?;
        self.rest = tail;
        Ok(head)
    }

    /// Reads the next item's header, whose argument must have the shortest form.
    fn head(&mut self) -> Result<Head, DagError> {
        let first = self.take(1)?[0];
        let major = first >> 5;
        let info = first & 0x1f;

        let argument = match info {
            0..=23 => u64::from(info),
            24..=27 => {
                let bytes = self.take(1 << (info - 24))?;
                let argument = bytes
                    .iter()
                    .fold(0, |sum, byte| sum << 8 | u64::from(*byte));
                let minimum = [24, 0x100, 0x1_0000, 0x1_0000_0000][usize::from(info - 24)];
                if major != major::SIMPLE && argument < minimum {
                    return Err(self.err("a number or length not in its shortest form"));
                }
                argument
            }
            _ => return Err(self.err("an indefinite or reserved length")),
        };
        Ok(Head {
            major,
            info,
            argument,
        })
    }

    fn key(&mut self) -> Result<String, DagError> {
        let head = self.head()?;
        match head.major {
            major::TEXT => self.text(head.argument),
            _ => Err(self.err("a map key that is not a string")),
        }
    }

    fn text(&mut self, len: u64) -> Result<String, DagError> {
        let bytes = self.take(len)?;
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => Err(self.err("a string that is not UTF-8")),
        }
    }

    fn item(&mut self) -> Result<Item, DagError> {
        let Head {
            major,
            info,
            argument,
        } = self.head()?;

        let value = match (major, info) {
            (major::UNSIGNED, _) => Ipld::Int(i128::from(argument)),
            (major::NEGATIVE, _) => Ipld::Int(-1 - i128::from(argument)),
            (major::BYTES, _) => Ipld::Bytes(self.take(argument)?.to_vec()),
            (major::TEXT, _) => Ipld::String(self.text(argument)?),
            (major::ARRAY, _) => return self.check_count(argument, 1).map(Item::List),
            (major::MAP, _) => return self.check_count(argument, 2).map(Item::Map),
            (major::TAG, _) if argument == LINK_TAG && self.flavour == Flavour::Dag => {
                self.link()?
            }
            (major::TAG, _) => return Err(self.err(format!("unsupported tag {argument}"))),
            (_, FALSE) => Ipld::Bool(false),
            (_, TRUE) => Ipld::Bool(true),
            (_, NULL) => Ipld::Null,
            (_, FLOAT_16) if self.flavour == Flavour::Plain => self.float(half(argument as u16))?,
            (_, FLOAT_32) if self.flavour == Flavour::Plain => {
                self.float(f64::from(f32::from_bits(argument as u32)))?
            }
            (_, FLOAT_64) => self.float(f64::from_bits(argument))?,
            _ => {
                return Err(
                    self.err("a value that is neither false, true, null nor a 64-bit float")
                );
            }
        };
        Ok(Item::Value(value))
    }

    /// Checks a declared number of items, each of at least `bytes`, against the rest of the input.
    fn check_count(&self, items: u64, bytes: u64) -> Result<u64, DagError> {
        match items.checked_mul(bytes) {
            Some(needed) if needed <= self.rest.len() as u64 => Ok(items),
            _ => Err(self.err("truncated")),
        }
    }

    fn float(&self, number: f64) -> Result<Ipld, DagError> {
        if number.is_finite() {
            Ok(Ipld::Float(number))
        } else {
            Err(self.err("a number that is not finite"))
        }
    }

    fn link(&mut self) -> Result<Ipld, DagError> {
        let head = self.head()?;
        match (head.major, self.take(head.argument)?) {
            (major::BYTES, [0, cid @ ..]) => {
                let cid = crate::dag::exact_cid(self.flavour.name(), cid)?;
                Ok(Ipld::Link(Box::new(cid)))
            }
            _ => Err(self.err("a link that is not a CID")),
        }
    }
}

/// Converts a 16-bit float (IEEE 754).
fn half(bits: u16) -> f64 {
    let exponent = i32::from(bits >> 10 & 0x1f);
    let mantissa = f64::from(bits & 0x3ff);
    let magnitude = match exponent {
        0 => mantissa * 2f64.powi(-24),
        31 if mantissa == 0.0 => f64::INFINITY,
        31 => f64::NAN,
        _ => (mantissa + 1024.0) * 2f64.powi(exponent - 25),
    };
    if bits & 0x8000 == 0 {
        magnitude
    } else {
        -magnitude
    }
}
