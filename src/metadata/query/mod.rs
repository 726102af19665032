//! Sans-IO: the query language: `type=application/pdf tag=report time>7d not draft`.
//!
//! [`parse`] reads it, [`scan`] chooses the index that finds the candidates, and [`Condition::matches`] decides for each.

mod parse;
pub mod scan;

use super::{
    MetadataError,
    record::{Entry, Property},
};

pub use scan::Scan;

/// Most records that a query returns.
pub const MAX_LIMIT: usize = 10_000;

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
    /// A property by its name.
    Property(String),
}

/// How a condition compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Equal, without regard to case; a `*` at the end stands for any rest.
    Equal,
    /// Has all of these words; a `*` at the end stands for the rest of the last.
    Words,
    /// Less than a number or a time.
    Less,
    /// Not greater.
    LessOrEqual,
    /// Greater.
    Greater,
    /// Not less.
    GreaterOrEqual,
}

/// What a record must fulfil.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// All of them; none is always true.
    All(Vec<Condition>),
    /// One of them.
    Any(Vec<Condition>),
    /// Not this.
    Not(Box<Condition>),
    /// A comparison.
    Compare {
        /// The part that is compared.
        field: Field,
        /// How.
        operator: Operator,
        /// With what, in lower case.
        text: String,
        /// The same as a number, where that is possible.
        number: Option<i64>,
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
    pub const ALL: [(&'static str, Order); 4] =
        [("newest", Order::Newest), ("oldest", Order::Oldest), ("name", Order::Name), ("largest", Order::Largest)];
}

/// A query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// What the records must fulfil.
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
        Ok(Query { condition: parse::condition(text, now_ms)?, order: Order::default(), limit: 100 })
    }

    /// The index that finds the candidates.
    pub fn scan(&self) -> Scan {
        scan::choose(&self.condition)
    }
}

/// The words of a text, in lower case.
pub fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).map(str::to_lowercase)
}

impl Field {
    /// The texts of this part.
    fn texts(&self, entry: &Entry) -> Vec<String> {
        let Some(record) = &entry.record else { return Vec::new() };
        let one = |text: &Option<String>| text.iter().cloned().collect::<Vec<_>>();
        match self {
            Field::Text => record.texts().cloned().collect(),
            Field::Creator => one(&record.creator),
            Field::Cid => vec![entry.cid.to_string()],
            Field::Author => vec![entry.author.to_string()],
            Field::Name => one(&record.name),
            Field::Title => one(&record.title),
            Field::Description => one(&record.description),
            Field::Type => one(&record.media_type),
            Field::Tag => record.tags.iter().cloned().collect(),
            Field::Size | Field::Time => self.number(entry).map(|number| number.to_string()).into_iter().collect(),
            Field::Property(name) => record.properties.get(name).map(Property::to_string).into_iter().collect(),
        }
    }

    fn number(&self, entry: &Entry) -> Option<i64> {
        match self {
            Field::Size => entry.record.as_ref()?.size.and_then(|size| i64::try_from(size).ok()),
            Field::Time => i64::try_from(entry.stamp.ms).ok(),
            Field::Property(name) => match entry.record.as_ref()?.properties.get(name)? {
                Property::Number(number) => Some(*number),
                _ => None,
            },
            _ => None,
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
    /// Whether an entry fulfils it.
    pub fn matches(&self, entry: &Entry) -> bool {
        match self {
            Condition::All(all) => all.iter().all(|condition| condition.matches(entry)),
            Condition::Any(any) => any.iter().any(|condition| condition.matches(entry)),
            Condition::Not(condition) => !condition.matches(entry),
            Condition::Compare { field, operator, text, number } => match operator {
                // Upper and lower case make different CIDs and peer ids.
                Operator::Equal if matches!(field, Field::Cid | Field::Author) => {
                    field.texts(entry).iter().any(|found| found == text)
                }
                Operator::Equal if *field == Field::Size => number.is_some() && field.number(entry) == *number,
                Operator::Equal => field.texts(entry).iter().any(|found| fits(&found.to_lowercase(), text)),
                Operator::Words => {
                    let found: Vec<String> = field.texts(entry).iter().flat_map(|text| words(text)).collect();
                    let mut wanted: Vec<String> = words(text).collect();
                    if let Some(last) = wanted.last_mut().filter(|_| text.ends_with('*')) {
                        last.push('*');
                    }
                    wanted.iter().all(|word| found.iter().any(|found| fits(found, word)))
                }
                _ => {
                    let order = match number {
                        Some(limit) => field.number(entry).map(|found| found.cmp(limit)),
                        None => field.texts(entry).first().and_then(|found| Some(day(found)?.cmp(&day(text)?))),
                    };
                    order.is_some_and(|order| match operator {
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
fn day(text: &str) -> Option<jiff::civil::Date> {
    text.get(..10)?.parse().ok()
}

/// Whether a text is the pattern, or begins with what is before its `*`.
fn fits(text: &str, pattern: &str) -> bool {
    pattern.strip_suffix('*').map_or(text == pattern, |start| text.starts_with(start))
}
