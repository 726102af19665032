//! Sans-IO: how each column spells dates and numbers. `3/4/2026` and `1,234` have two readings; the
//! column's other values decide between them.

use std::collections::HashMap;

use super::{
    Options, dates,
    notes::{NoteKind, Notes},
    numbers,
    row::{Cell, Key, Row, property},
};
use crate::{Property, names::Part};

/// Most columns that are tallied. In further columns, each value is read on its own.
const MAX_COLUMNS: usize = 10_000;
/// Cell values that mean an unknown size.
const MISSING: [&str; 7] = ["nan", "na", "n/a", "#n/a", "null", "none", "-"];

/// A text in its standard form under each of two conventions, or `None` where a convention cannot
/// read it. The conventions are day first and month first, or decimal point and decimal comma.
pub(super) type Readings = [Option<String>; 2];

/// The evidence that a set of values gives for each convention of [`Readings`].
#[derive(Clone, Copy, Default)]
struct Tally {
    /// The number of values that at least one convention can read.
    readable: u64,
    /// For each convention, whether there is a value that only it can read.
    needed: [bool; 2],
}

impl Tally {
    fn count(&mut self, readings: &Readings) {
        let [first, second] = readings.each_ref().map(Option::is_some);
        self.readable += u64::from(first || second);
        if first != second {
            self.needed[usize::from(second)] = true;
        }
    }

    /// Whether the values follow the second convention; `None` if they do not tell, or contradict
    /// each other.
    fn is_second(&self) -> Option<bool> {
        (self.needed[0] != self.needed[1]).then_some(self.needed[1])
    }
}

#[derive(Clone, Copy, Default)]
struct Column {
    values: u64,
    dates: Tally,
    numbers: Tally,
}

impl Column {
    /// Whether at least half of the column's values are of this kind. Otherwise they stay text.
    fn mostly(&self, kind: Tally) -> bool {
        kind.readable * 2 >= self.values
    }
}

/// The reading, if the conventions do not disagree. If they do, the error has both readings.
fn unambiguous(readings: Readings) -> Result<Option<String>, [String; 2]> {
    match readings {
        [Some(first), Some(second)] if first != second => Err([first, second]),
        [first, second] => Ok(first.or(second)),
    }
}

/// The conventions of a file's columns, which the first pass collects and the second applies.
pub(super) struct Columns {
    options: Options,
    separator: u8,
    properties: HashMap<String, Column>,
    sizes: Tally,
    /// The numbers of all columns.
    numbers: Tally,
}

impl Columns {
    pub(super) fn new(options: Options, separator: u8) -> Self {
        Columns {
            options,
            separator,
            properties: HashMap::new(),
            sizes: Tally::default(),
            numbers: Tally::default(),
        }
    }

    /// Tallies the values of a row, in the first pass.
    pub(super) fn observe(&mut self, row: &Row) {
        for (key, cell) in &row.cells {
            match (key, cell) {
                (Key::Part(Part::Size), Cell::Untyped(text) | Cell::Text(text)) => {
                    let readings = numbers::readings(text);
                    self.sizes.count(&readings);
                    self.numbers.count(&readings);
                }
                (Key::Property(name), Cell::Untyped(text) | Cell::Text(text))
                    if self.properties.len() < MAX_COLUMNS
                        || self.properties.contains_key(name) =>
                {
                    let column = self.properties.entry(name.clone()).or_default();
                    column.values += 1;
                    column
                        .dates
                        .count(&dates::readings(text, self.options.year));
                    if matches!(cell, Cell::Untyped(_)) {
                        let readings = numbers::property_readings(text);
                        column.numbers.count(&readings);
                        self.numbers.count(&readings);
                    }
                }
                _ => {}
            }
        }
    }

    /// A size in bytes; `None` if the cell says that it is unknown.
    pub(super) fn size(&self, cell: Cell) -> Result<Option<u64>, String> {
        let is_typed = matches!(cell, Cell::Number(_));
        let text = cell.into_text();
        if text.is_empty() || MISSING.iter().any(|word| word.eq_ignore_ascii_case(&text)) {
            return Ok(None);
        }

        // Bytes have no fractions, so the mark in `1.024` groups digits.
        let comma = !is_typed
            && self
                .options
                .decimal_comma
                .or(self.sizes.is_second())
                .unwrap_or(text.contains('.'));
        let plain = unambiguous(numbers::readings(&text))
            .unwrap_or_else(|both| Some(both[usize::from(comma)].clone()));

        let size = text
            .parse()
            .ok()
            .or_else(|| numbers::whole(&plain?)?.try_into().ok());
        size.map(Some)
            .ok_or_else(|| format!("the size '{text}' is not a whole number of bytes"))
    }

    /// The value of the property `name`.
    pub(super) fn property(&self, name: &str, cell: Cell, notes: &mut Notes) -> Property {
        let column = self.properties.get(name).copied().unwrap_or_default();
        let value = match cell {
            Cell::Flag(flag) => Property::Flag(flag),
            Cell::Number(text) => {
                numbers::whole(&text).map_or(Property::Text(text), Property::Number)
            }
            Cell::Text(text) => {
                Property::Text(self.date(name, &column, &text, notes).unwrap_or(text))
            }
            Cell::Untyped(text) => match self.date(name, &column, &text, notes) {
                Some(date) => Property::Text(date),
                None => property(&self.number(name, &column, &text, notes).unwrap_or(text)),
            },
            Cell::Literal(_) | Cell::List(_) => Property::Text(cell.into_text()),
        };

        if matches!(value, Property::Number(number) if dates::is_serial(name, number)) {
            let remedy = "if it is a date, save it as 2026-12-31 (in pandas: date_format='iso')";
            notes.add(NoteKind::SerialDate, name, || {
                format!("{value} is stored as a number; {remedy}")
            });
        }
        value
    }

    /// The text as an ISO 8601 date, if the column holds dates and the reading is certain.
    fn date(&self, name: &str, column: &Column, text: &str, notes: &mut Notes) -> Option<String> {
        if !column.mostly(column.dates) {
            return None;
        }

        let month_first = self.options.month_first.or(column.dates.is_second());
        let date = match (
            unambiguous(dates::readings(text, self.options.year)),
            month_first,
        ) {
            (Ok(Some(date)), _) => date,
            (Err(both), Some(month_first)) => both[usize::from(month_first)].clone(),
            (Err([first, second]), None) => {
                let remedy = "pass `--dates day-first` or `--dates month-first`";
                notes.add(NoteKind::AmbiguousDate, name, || {
                    format!("'{text}' may be {first} or {second}, and is stored as text; {remedy}")
                });
                return None;
            }
            (Ok(None), _) => {
                notes.add(NoteKind::NotADate, name, || {
                    format!("'{text}' is not a date, so date comparisons do not find it")
                });
                return None;
            }
        };

        if date.get(..4).is_some_and(|year| !text.contains(year)) {
            notes.add(NoteKind::GuessedCentury, name, || {
                format!("'{text}' has no century, and is read as {date}")
            });
        }
        Some(date)
    }

    /// The text as a plain number, if the column holds numbers.
    fn number(&self, name: &str, column: &Column, text: &str, notes: &mut Notes) -> Option<String> {
        let is_numeric = column.mostly(column.numbers);
        let readings = if is_numeric {
            numbers::property_readings(text)
        } else {
            [None, None]
        };

        let decimal_comma = self.options.decimal_comma.or(column.numbers.is_second());
        let number = match (unambiguous(readings), decimal_comma) {
            (Ok(Some(number)), _) => number,
            (Err(both), Some(comma)) => both[usize::from(comma)].clone(),
            (Err(both), None) => return self.guess(name, text, &both, notes),
            (Ok(None), _) => {
                if is_numeric || numbers::has_unit(text) {
                    notes.add(NoteKind::NotANumber, name, || {
                        format!("'{text}' is stored as text, so < and > do not find it")
                    });
                }
                return None;
            }
        };

        if number != text {
            notes.add(NoteKind::ConvertedNumber, name, || {
                format!("'{text}' is read as {number}")
            });
        }
        Some(number)
    }

    /// Chooses between two readings by the rest of the file. Spreadsheets that write decimal commas
    /// do not separate cells by commas. `None` if the file does not tell.
    fn guess(
        &self,
        name: &str,
        text: &str,
        both: &[String; 2],
        notes: &mut Notes,
    ) -> Option<String> {
        let by_others = if self.separator == b',' {
            Some(false)
        } else {
            self.numbers.is_second()
        };
        let Some(comma) = by_others else {
            let [first, second] = both;
            let remedy = "pass `--decimal point` or `--decimal comma`";
            notes.add(NoteKind::AmbiguousNumber, name, || {
                format!("'{text}' may be {first} or {second}, and is stored as it is; {remedy}")
            });
            return None;
        };

        let number = &both[usize::from(comma)];
        let other = &both[usize::from(!comma)];

        if number != text || self.numbers.needed[1] {
            let mark = if comma { "point" } else { "comma" };
            notes.add(NoteKind::GuessedDecimalMark, name, || {
                format!("'{text}' is read as {number}; with `--decimal {mark}` it is {other}")
            });
        }
        Some(number.clone())
    }
}
