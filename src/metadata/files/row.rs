//! Sans-IO: a row of a table or an object of JSON, and the record that it stands for.

use std::fmt;

use ipfs_kit_base::{Cid, PeerId, cid, id_text};

use super::{
    columns::Columns,
    escape,
    notes::{NoteKind, Notes},
};
use crate::{
    Property, Record,
    names::{PROPERTY, Part},
};

/// Columns whose cells may be objects with further cells.
pub(super) const NESTED: [&str; 3] = ["properties", "metadata", "storage_locations"];

/// Where a row is in its file, counted from 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub line: u64,
    /// The row's number among the records that begin in `line`.
    pub record: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.record {
            1 => write!(f, "line {}", self.line),
            record => write!(f, "line {}, record {record}", self.line),
        }
    }
}

/// A value as it was read, before its column's conventions are applied.
#[derive(Debug)]
pub(super) enum Cell {
    /// From a table: it may spell a flag, a number or a date.
    Untyped(String),
    /// A string of JSON: it may spell a date.
    Text(String),
    /// A text that stays as it is.
    Literal(String),
    /// A number of JSON, as it was written.
    Number(String),
    Flag(bool),
    List(Vec<String>),
}

impl Cell {
    fn text(&self) -> Option<&str> {
        match self {
            Cell::Untyped(text) | Cell::Text(text) | Cell::Literal(text) | Cell::Number(text) => {
                Some(text)
            }
            Cell::Flag(_) | Cell::List(_) => None,
        }
    }

    pub(crate) fn into_text(self) -> String {
        match self {
            Cell::Untyped(text) | Cell::Text(text) | Cell::Literal(text) | Cell::Number(text) => {
                text
            }
            Cell::Flag(flag) => flag.to_string(),
            Cell::List(items) => escape::join(&items),
        }
    }

    fn into_list(self) -> Vec<String> {
        match self {
            Cell::List(items) => items,
            other => escape::split(&other.into_text()),
        }
    }
}

/// The part or property of a record that a cell is stored in.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Part(Part),
    Property(String),
}

pub(super) struct Row {
    pub position: Position,
    pub cells: Vec<(Key, Cell)>,
}

/// Whether a row with this author and time comes from an export.
pub(super) fn is_exported(author: Option<&str>, time: Option<&str>) -> bool {
    author.is_some_and(|author| id_text::decode::<PeerId>(author).is_ok())
        && time.is_some_and(|time| time.parse::<jiff::Timestamp>().is_ok())
}

/// The name of a property's column in an export.
pub fn column_name(property: &str) -> String {
    let taken = Part::named(property).is_some() || property.starts_with(PROPERTY);
    if taken {
        format!("{PROPERTY}{property}")
    } else {
        property.into()
    }
}

/// The value of a property in a cell or on the command line. It stays a text if a number would
/// change its spelling, as for `+4930`, `0041` and `1.0`.
pub fn property(text: &str) -> Property {
    match (text.to_lowercase().as_str(), text.parse::<i64>()) {
        ("true", _) => Property::Flag(true),
        ("false", _) => Property::Flag(false),
        (_, Ok(number)) if number.to_string() == text => Property::Number(number),
        _ => Property::Text(text.to_owned()),
    }
}

impl Row {
    /// Gives named cells their meaning. Another tool's name for a part is a property if the row has
    /// that part already.
    pub(super) fn new(position: Position, named: Vec<(String, Cell)>) -> Row {
        let text = |part| {
            let (_, cell) = named
                .iter()
                .find(|(name, _)| Part::named(name) == Some(part))?;
            cell.text()
        };
        let exported = is_exported(text(Part::Author), text(Part::Time));

        let mut taken: Vec<Part> = named
            .iter()
            .filter_map(|(name, _)| Part::named(name))
            .collect();
        let mut cells = Vec::with_capacity(named.len());
        for (name, cell) in named {
            let own = Part::named(&name);
            let alias = if own == Some(Part::Author) {
                Some(Part::Creator)
            } else {
                Part::aliased(&name)
            };
            let key = match (own, alias) {
                // An imported record gets a new author and time.
                (Some(Part::Author | Part::Time), _) if exported => continue,
                (_, Some(part)) if !exported && (part == Part::Tags || !taken.contains(&part)) => {
                    taken.push(part);
                    Key::Part(part)
                }
                (Some(Part::Author | Part::Time) | None, _) => {
                    Key::Property(name.strip_prefix(PROPERTY).unwrap_or(&name).to_owned())
                }
                (Some(part), _) => Key::Part(part),
            };

            cells.push(match cell {
                Cell::Text(text) if exported => (key, Cell::Literal(text)),
                cell => (key, cell),
            });
        }
        Row { position, cells }
    }

    pub(super) fn cid(&self) -> Result<Cid, String> {
        let mut cells = self
            .cells
            .iter()
            .filter(|(key, _)| *key == Key::Part(Part::Cid));
        match (cells.next().and_then(|(_, cell)| cell.text()), cells.next()) {
            (Some(text), None) => cid::parse(text).map_err(|error| error.to_string()),
            (Some(_), Some(_)) => Err("the row has 'cid' twice".into()),
            (None, _) => Err(
                "the row has no CID; remove rows that are not records, such as units and totals"
                    .into(),
            ),
        }
    }

    pub(super) fn into_record(
        self,
        columns: &Columns,
        notes: &mut Notes,
    ) -> Result<Record, String> {
        let mut record = Record::default();
        for (key, cell) in self.cells {
            match key {
                Key::Part(Part::Cid | Part::Author | Part::Time) => {}
                Key::Part(Part::Name) => {
                    check_unset("name", record.name.replace(cell.into_text()))?
                }
                Key::Part(Part::Title) => {
                    check_unset("title", record.title.replace(cell.into_text()))?
                }
                Key::Part(Part::Description) => {
                    check_unset("description", record.description.replace(cell.into_text()))?
                }
                Key::Part(Part::Creator) => {
                    check_unset("creator", record.creator.replace(cell.into_text()))?
                }
                Key::Part(Part::Type) => {
                    check_unset("type", record.media_type.replace(cell.into_text()))?
                }
                Key::Part(Part::Size) => check_unset(
                    "size",
                    std::mem::replace(&mut record.size, columns.size(cell)?),
                )?,
                Key::Part(Part::Tags) => {
                    if let Some(text) = cell
                        .text()
                        .filter(|text| text.contains([',', ';']) && !text.contains(['|', '[']))
                    {
                        notes.add(NoteKind::SingleTag, "tags", || {
                            format!("'{text}' is one tag; separate several with |")
                        });
                    }
                    record.tags.extend(cell.into_list());
                }
                Key::Part(Part::Locations) => record.locations.extend(cell.into_list()),
                Key::Part(Part::DerivedFrom) => {
                    for source in cell.into_list() {
                        record
                            .derived_from
                            .push(cid::parse(&source).map_err(|error| error.to_string())?);
                    }
                }
                Key::Property(name) => {
                    if Part::named(&name) == Some(Part::Time) {
                        let note = || {
                            format!(
                                "query it as `{PROPERTY}time`, because `time` is when a record was \
                                 written"
                            )
                        };
                        notes.add(NoteKind::TimeProperty, &name, note);
                    }

                    let value = columns.property(&name, cell, notes);
                    check_unset(&name, record.properties.get(&name))?;
                    record.properties.insert(name, value);
                }
            }
        }
        Ok(record)
    }
}

/// Fails if an earlier cell of the row has already set `name`.
fn check_unset<T>(name: &str, earlier: Option<T>) -> Result<(), String> {
    match earlier {
        Some(_) => Err(format!("the row has '{name}' twice; rename one")),
        None => Ok(()),
    }
}
