//! Sans-IO: the query language: `type=application/pdf tag=report time>7d not draft`.
//!
//! [`parse`] reads it, [`scan`] chooses the index that finds the candidates, and
//! [`Condition::matches`] decides for each.

mod number;
mod parse;
pub mod scan;

use super::{
    MetadataError,
    record::{Entry, Property, Record, as_v1},
};

pub use number::Number;
pub use scan::Scan;

/// Most records that a query returns.
pub const MAX_LIMIT: usize = 10_000;
/// The limit of a query that sets none.
const DEFAULT_LIMIT: usize = 100;

/// A part of a record that conditions name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// Name, title, description, creator and tags.
    Text,
    /// The CID.
    Cid,
    /// The author's peer id.
    Author,
    /// The name.
    Name,
    /// The title.
    Title,
    /// The description.
    Description,
    /// The creator.
    Creator,
    /// The media type.
    Type,
    /// The size in bytes.
    Size,
    /// A tag.
    Tag,
    /// When the record was written.
    Time,
    /// A property by its name in lower case.
    Property(String),
}

/// How a condition compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Equal, without regard to case; a `*` stands for any text.
    Equal,
    /// Has all of these words; a `*` at the end stands for the rest of the last.
    Words,
    /// Less than a number or a time.
    Less,
    /// Less than or equal to a number or a time.
    LessOrEqual,
    /// Greater than a number or a time.
    Greater,
    /// Greater than or equal to a number or a time.
    GreaterOrEqual,
}

/// A condition on a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// All of these conditions hold. An empty list matches every record.
    All(Vec<Condition>),
    /// At least one of these conditions holds.
    Any(Vec<Condition>),
    /// This condition does not hold.
    Not(Box<Condition>),
    /// A comparison.
    Compare {
        /// The part that is compared.
        field: Field,
        /// How the field is compared.
        operator: Operator,
        /// The value to compare with. For [`Operator::Equal`] it is in lower case, except for peer
        /// ids, and a CID is in version 1.
        text: String,
        /// The value as a number, if it is one.
        number: Option<Number>,
    },
}

/// The order of the results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// The newest first.
    #[default]
    Newest,
    /// The oldest first.
    Oldest,
    /// By name.
    Name,
    /// The largest first.
    Largest,
}

impl Order {
    /// The orders by their names.
    pub const ALL: [(&'static str, Order); 4] = [
        ("newest", Order::Newest),
        ("oldest", Order::Oldest),
        ("name", Order::Name),
        ("largest", Order::Largest),
    ];
}

/// A query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The condition on the records.
    pub condition: Condition,
    /// The order of the results.
    pub order: Order,
    /// Most results, at most [`MAX_LIMIT`].
    pub limit: usize,
}

impl Query {
    /// Reads the condition of a query; times such as `7d` count back from `now_ms`.
    ///
    /// # Errors
    /// [`MetadataError::Query`] with the position.
    pub fn parse(text: &str, now_ms: u64) -> Result<Query, MetadataError> {
        Ok(Query {
            condition: parse::condition(text, now_ms)?,
            order: Order::default(),
            limit: DEFAULT_LIMIT,
        })
    }

    /// The index that finds the candidates.
    pub fn scan(&self) -> Scan {
        scan::choose(&self.condition)
    }
}

/// The words of a text, in lower case. Chinese and Japanese have no spaces, so each of their
/// characters is a word.
pub fn words(text: &str) -> impl Iterator<Item = String> {
    let parts = text
        .split(|c: char| !c.is_alphanumeric())
        .flat_map(|run| run.split_inclusive(is_cjk));
    let words = parts.flat_map(|part| {
        let (word, character) = part.split_at(part.trim_end_matches(is_cjk).len());
        [word, character]
    });
    words.filter(|word| !word.is_empty()).map(str::to_lowercase)
}

/// Whether a character is kana or a Han ideograph.
fn is_cjk(c: char) -> bool {
    matches!(c, '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}' | '\u{20000}'..='\u{3ffff}')
}

/// The patterns of a word search: the words of `text`, with its trailing `*` on the last one.
fn word_patterns(text: &str) -> Vec<String> {
    let mut patterns: Vec<String> = words(text).collect();
    if text.ends_with('*')
        && let Some(last) = patterns.last_mut()
    {
        last.push('*');
    }
    patterns
}

/// The values of the properties whose name is `name` in lower case.
pub(super) fn properties<'r>(record: &'r Record, name: &str) -> impl Iterator<Item = &'r Property> {
    record
        .properties
        .iter()
        .filter(move |(found, _)| found.to_lowercase() == name)
        .map(|(_, value)| value)
}

impl Field {
    /// The values of this field in an entry, as text.
    fn texts(&self, entry: &Entry) -> Vec<String> {
        let Some(record) = &entry.record else {
            return Vec::new();
        };

        let one = |text: &Option<String>| text.iter().cloned().collect::<Vec<_>>();
        match self {
            Field::Text => record.texts().cloned().collect(),
            Field::Creator => one(&record.creator),
            Field::Cid => vec![as_v1(&entry.cid).to_string()],
            Field::Author => vec![entry.author.to_string()],
            Field::Name => one(&record.name),
            Field::Title => one(&record.title),
            Field::Description => one(&record.description),
            Field::Type => one(&record.media_type),
            Field::Tag => record.tags.iter().cloned().collect(),
            Field::Size | Field::Time => self
                .numbers(entry)
                .iter()
                .map(|number| number.floor.to_string())
                .collect(),
            Field::Property(name) => properties(record, name).map(Property::to_string).collect(),
        }
    }

    /// The values of this field in an entry that are numbers.
    fn numbers(&self, entry: &Entry) -> Vec<Number> {
        let Some(record) = &entry.record else {
            return Vec::new();
        };

        let whole = |number: Option<u64>| {
            Vec::from_iter(number.and_then(|n| i64::try_from(n).ok()).map(Number::from))
        };
        match self {
            Field::Size => whole(record.size),
            Field::Time => whole(Some(entry.stamp.ms)),
            Field::Property(name) => properties(record, name).filter_map(Number::of).collect(),
            _ => Vec::new(),
        }
    }
}

impl std::fmt::Display for Property {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Property::Flag(flag) => flag.fmt(f),
            Property::Number(number) => number.fmt(f),
            Property::Text(text) => text.fmt(f),
        }
    }
}

impl Condition {
    /// Whether an entry fulfils the condition.
    pub fn matches(&self, entry: &Entry) -> bool {
        match self {
            Condition::All(all) => all.iter().all(|condition| condition.matches(entry)),
            Condition::Any(any) => any.iter().any(|condition| condition.matches(entry)),
            Condition::Not(condition) => !condition.matches(entry),
            Condition::Compare {
                field,
                operator,
                text,
                number,
            } => match operator {
                // Upper and lower case make different CIDs and peer ids.
                Operator::Equal if matches!(field, Field::Cid | Field::Author) => {
                    field.texts(entry).iter().any(|found| found == text)
                }
                Operator::Equal
                    if number.is_some_and(|number| field.numbers(entry).contains(&number)) =>
                {
                    true
                }
                Operator::Equal => field
                    .texts(entry)
                    .iter()
                    .any(|found| matches_pattern(&found.to_lowercase(), text)),
                Operator::Words => {
                    let found: Vec<String> = field
                        .texts(entry)
                        .iter()
                        .flat_map(|text| words(text))
                        .collect();
                    word_patterns(text)
                        .iter()
                        .all(|word| found.iter().any(|found| matches_pattern(found, word)))
                }
                _ => {
                    let orders: Vec<_> = match number {
                        Some(limit) => field
                            .numbers(entry)
                            .iter()
                            .map(|found| found.cmp(limit))
                            .collect(),
                        None => field
                            .texts(entry)
                            .iter()
                            .filter_map(|found| Some(day(found)?.cmp(&day(text)?)))
                            .collect(),
                    };

                    orders.iter().any(|order| match operator {
                        Operator::Less => order.is_lt(),
                        Operator::LessOrEqual => order.is_le(),
                        Operator::Greater => order.is_gt(),
                        _ => order.is_ge(),
                    })
                }
            },
        }
    }
}

/// The day with which a text begins, written as 2026-12-31.
pub(super) fn day(text: &str) -> Option<jiff::civil::Date> {
    text.get(..10)?.parse().ok()
}

/// Whether `text` matches `pattern`, in which each `*` stands for any text.
pub(super) fn matches_pattern(text: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else {
        return text == pattern;
    };

    let middle = text
        .strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last));
    middle
        .and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}
