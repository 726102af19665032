//! Sans-IO: the terms under which a record is indexed, and which of them a query reads.
//!
//! A term begins with its kind. Numbers have 8 bytes, texts end with a zero byte.

use std::{
    fmt,
    ops::{Range, RangeInclusive},
};

use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, OrderBy, PeerId, id_text};

use super::{Condition, Field, Number, Operator, word_patterns, words};
use crate::record::Entry;

/// Longest term of a text, in bytes; longer ones are cut, so every candidate is checked anyway.
const MAX_TERM_BYTES: usize = 64;
/// Added to the cost of a scan over many terms, which makes it cost more than any exact one.
const WIDE_SCAN_COST: u8 = 10;

/// The kind of a term, which is its first byte. Lower kinds are usually more selective.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    Cid = 1,
    Name = 2,
    Property = 3,
    Tag = 4,
    Word = 5,
    Creator = 6,
    Type = 7,
    Author = 8,
    Number = 9,
    Size = 10,
}

fn short_hash(bytes: &[u8]) -> [u8; 8] {
    let digest = Sha256::digest(bytes);
    std::array::from_fn(|at| digest[at])
}

/// A CID's key in the index.
pub(crate) fn cid_hash(cid: &Cid) -> [u8; 8] {
    short_hash(cid.hash().digest())
}

fn hash_term(kind: Kind, hash: [u8; 8]) -> Vec<u8> {
    [&[kind as u8][..], &hash].concat()
}

fn author_term(author: &PeerId) -> Vec<u8> {
    hash_term(Kind::Author, short_hash(author.as_ref().digest()))
}

fn number_term(kind: Kind, name: &str, number: i64) -> Vec<u8> {
    let mut term = text_term(kind, name);
    // The sign bit is inverted, so that bytes have the order of the numbers.
    term.extend((number as u64 ^ 1 << 63).to_be_bytes());
    term
}

fn text_term(kind: Kind, text: &str) -> Vec<u8> {
    let mut term = Vec::with_capacity(text.len().min(MAX_TERM_BYTES) + 10);
    term.push(kind as u8);
    term.extend(
        text.to_lowercase()
            .bytes()
            .take(MAX_TERM_BYTES)
            .map(|byte| byte.max(1)),
    );
    term.push(0);
    term
}

/// The terms of an entry, each once. Removed records have none.
pub fn terms(entry: &Entry) -> Vec<Vec<u8>> {
    let Some(record) = &entry.record else {
        return Vec::new();
    };

    let mut out = Vec::with_capacity(24);
    out.extend([
        author_term(&entry.author),
        hash_term(Kind::Cid, cid_hash(&entry.cid)),
    ]);
    out.extend(record.tags.iter().map(|tag| text_term(Kind::Tag, tag)));
    for (kind, text) in [
        (Kind::Type, &record.media_type),
        (Kind::Name, &record.name),
        (Kind::Creator, &record.creator),
    ] {
        out.extend(text.iter().map(|text| text_term(kind, text)));
    }

    for (name, value) in &record.properties {
        out.push(text_term(Kind::Property, &format!("{name}={value}")));
        out.extend(Number::of(value).map(|number| number_term(Kind::Number, name, number.floor)));
    }

    out.extend(
        Field::Size
            .numbers(entry)
            .iter()
            .map(|size| number_term(Kind::Size, "", size.floor)),
    );
    out.extend(
        record
            .texts()
            .flat_map(|text| words(text))
            .map(|word| text_term(Kind::Word, &word)),
    );

    out.sort_unstable();
    out.dedup();
    out
}

/// The part of the index that a query reads. It finds at least the records that match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scan {
    /// The records with a term in a range.
    Terms {
        /// Terms of one kind.
        range: Range<Vec<u8>>,
        /// A description for users.
        about: String,
        /// A rank of the scan's cost, which is lower when it is likely to find fewer records.
        cost: u8,
    },
    /// The records that any of these finds.
    Union(Vec<Scan>),
    /// The records that the cheapest scan finds, narrowed by the others while they are many.
    Intersection(Box<Scan>, Vec<Scan>),
}

impl Scan {
    /// The terms from those that begin with `first` to those that begin with `last`.
    fn between(first: Vec<u8>, last: &[u8], about: String, wide: bool) -> Scan {
        // The first byte is a kind, which is never 255.
        let kept = last.iter().rposition(|byte| *byte != u8::MAX).unwrap_or(0);
        let mut after = last[..=kept].to_vec();
        after[kept] += 1;

        Scan::Terms {
            cost: first[0] + if wide { WIDE_SCAN_COST } else { 0 },
            range: first..after,
            about,
        }
    }

    fn cost(&self) -> u8 {
        match self {
            Scan::Terms { cost, .. } => *cost,
            Scan::Union(scans) => scans.iter().map(Scan::cost).max().unwrap_or(0),
            Scan::Intersection(first, _) => first.cost(),
        }
    }
}

impl fmt::Display for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |scans: &[Scan], by| {
            scans
                .iter()
                .map(Scan::to_string)
                .collect::<Vec<_>>()
                .join(by)
        };

        match self {
            Scan::Terms { about, .. } => f.write_str(about),
            Scan::Union(scans) => write!(f, "({})", joined(scans, " or ")),
            Scan::Intersection(first, others) => {
                write!(f, "{first} and {}", joined(others, " and "))
            }
        }
    }
}

/// The scan that finds the fewest candidates, as far as the query alone tells.
pub fn choose(condition: &Condition) -> Scan {
    let about = if times(condition) == (0..=u64::MAX) {
        "all records"
    } else {
        "time"
    };
    // Every record has one author, so the terms of all authors cover all records.
    let any = [Kind::Author as u8];
    indexed(condition).unwrap_or_else(|| Scan::between(any.into(), &any, about.into(), true))
}

/// The range of times in which matching records were written, in milliseconds. It narrows any scan,
/// as every row of the index has its record's time.
pub fn times(condition: &Condition) -> RangeInclusive<u64> {
    match condition {
        Condition::All(all) => all.iter().map(times).fold(0..=u64::MAX, |a, b| {
            *a.start().max(b.start())..=*a.end().min(b.end())
        }),
        Condition::Compare {
            field: Field::Time,
            operator,
            number: Some(ms),
            ..
        } => {
            let (lower, upper) = bounds(&Field::Time, *operator, *ms);
            lower.max(0) as u64..=upper.max(0) as u64
        }
        _ => 0..=u64::MAX,
    }
}

/// The least and the greatest floor of the numbers of `field` that match. Only properties have
/// decimals.
fn bounds(field: &Field, operator: Operator, number: Number) -> (i64, i64) {
    let floor = number.floor;
    match operator {
        Operator::Less if number == floor.into() => (i64::MIN, floor.saturating_sub(1)),
        Operator::Greater if !matches!(field, Field::Property(_)) => {
            (floor.saturating_add(1), i64::MAX)
        }
        Operator::Less | Operator::LessOrEqual => (i64::MIN, floor),
        Operator::Greater | Operator::GreaterOrEqual => (floor, i64::MAX),
        Operator::Equal => (floor, floor),
        Operator::Words => (i64::MIN, i64::MAX),
    }
}

/// The scan for a condition, or `None` if no index covers it.
fn indexed(condition: &Condition) -> Option<Scan> {
    match condition {
        Condition::All(all) => intersection(all.iter().filter_map(indexed).collect()),
        Condition::Any(any) => any
            .iter()
            .map(indexed)
            .collect::<Option<_>>()
            .map(Scan::Union),
        Condition::Not(_) => None,
        Condition::Compare {
            field,
            operator,
            text,
            number,
        } => compare(field, *operator, text, *number),
    }
}

fn intersection(mut scans: Vec<Scan>) -> Option<Scan> {
    scans.order_by_key(Scan::cost);
    if scans.len() < 2 {
        scans.pop()
    } else {
        Some(Scan::Intersection(Box::new(scans.remove(0)), scans))
    }
}

/// The scan for the term of `text` or, if it has a `*`, for all terms with the prefix before it.
fn pattern(kind: Kind, text: &str, about: String) -> Scan {
    let start = text.split_once('*').map(|(start, _)| start);
    let mut term = text_term(kind, start.unwrap_or(text));
    if start.is_some() {
        term.pop();
    }
    Scan::between(term.clone(), &term, about, start.is_some())
}

/// The scan for one comparison, or `None` if no index covers it.
fn compare(field: &Field, operator: Operator, text: &str, number: Option<Number>) -> Option<Scan> {
    let exact =
        |term: Vec<u8>, name| Scan::between(term.clone(), &term, format!("{name} {text}"), false);
    let numbers = |kind, name: &str, about: &str| {
        let (lower, upper) = bounds(field, operator, number?);
        Some(Scan::between(
            number_term(kind, name, lower),
            &number_term(kind, name, upper),
            about.into(),
            lower < upper,
        ))
    };

    Some(match (field, operator) {
        (Field::Cid, Operator::Equal) => exact(
            hash_term(Kind::Cid, cid_hash(&id_text::decode(text).ok()?)),
            "cid",
        ),
        (Field::Author, Operator::Equal) => match id_text::decode(text) {
            Ok(author) => exact(author_term(&author), "author"),
            // No record has this term.
            Err(_) => exact(hash_term(Kind::Author, [0; 8]), "author"),
        },
        (Field::Name, Operator::Equal) => pattern(Kind::Name, text, format!("name {text}")),
        (Field::Tag, Operator::Equal) => pattern(Kind::Tag, text, format!("tag {text}")),
        (Field::Type, Operator::Equal) => pattern(Kind::Type, text, format!("type {text}")),
        (Field::Creator, Operator::Equal) => {
            pattern(Kind::Creator, text, format!("creator {text}"))
        }
        (Field::Property(name), Operator::Equal) => {
            let texts = pattern(
                Kind::Property,
                &format!("{name}={text}"),
                format!("{name} {text}"),
            );
            match numbers(Kind::Number, name, name) {
                Some(numbers) => Scan::Union(vec![texts, numbers]),
                None => texts,
            }
        }
        (
            Field::Text
            | Field::Name
            | Field::Title
            | Field::Description
            | Field::Creator
            | Field::Tag,
            Operator::Words,
        ) => {
            // The longest word is in the fewest records.
            let mut all = word_patterns(text);
            all.order_by_key(|word| std::cmp::Reverse(word.len()));
            intersection(
                all.iter()
                    .map(|word| pattern(Kind::Word, word, format!("word {word}")))
                    .collect(),
            )?
        }
        (_, Operator::Words) => return None,
        (Field::Size, _) => numbers(Kind::Size, "", "size")?,
        (Field::Property(name), _) => numbers(Kind::Number, name, name)?,
        _ => return None,
    })
}
