//! The rows of a table with separated columns, as spreadsheets and pandas save it.

use std::{collections::BTreeSet, io::Read, rc::Rc};

use bytes::{Buf, Bytes};
use csv::StringRecord;

use super::{
    Rows, escape, json,
    row::{Cell, NESTED, Position, Row, is_exported},
};
use crate::names::{PROPERTY, Part};

/// The number of lines that are searched for the header.
const HEADER_LINES: usize = 50;
/// Longest header.
const HEADER_BYTES: usize = 4 << 20;
/// Appended as a last line. If it does not come back as a row, an unclosed quote has swallowed it.
const END: &str = "\0";

#[derive(Clone)]
pub(super) struct Table {
    pub separator: u8,
    /// The line of the header, if there is text above it.
    pub header_below_title: Option<u64>,
    header_line: u64,
    names: Rc<[String]>,
    /// The file from the header on, followed by [`END`].
    text: Bytes,
}

fn records<R: Read>(input: R, separator: u8) -> csv::StringRecordsIntoIter<R> {
    csv::ReaderBuilder::new()
        .delimiter(separator)
        .flexible(true)
        .has_headers(false)
        .from_reader(input)
        .into_records()
}

fn line_ends(text: &[u8]) -> impl Iterator<Item = usize> {
    (0..text.len())
        .filter(|&at| text[at] == b'\n' || (text[at] == b'\r' && text.get(at + 1) != Some(&b'\n')))
}

/// Whether a column has no name, or the one that pandas gives to such a column.
pub(crate) fn is_unnamed(name: &str) -> bool {
    name.is_empty() || name.starts_with("Unnamed: ")
}

/// The separator and the cells of the header, if the text begins with one.
fn header(text: &[u8]) -> Option<(u8, StringRecord)> {
    let read = |separator| {
        let cells = records(Read::take(text, HEADER_BYTES as u64), separator)
            .next()?
            .ok()?;
        Some((separator, cells))
    };
    let names_cid = |cell: &str| Part::named(cell.trim().trim_matches('"')) == Some(Part::Cid);

    let mut readings = b",;\t".iter().copied().filter_map(read);
    readings
        .find(|(_, cells)| cells.iter().any(names_cid))
        .filter(|_| !matches!(text, [b'\r' | b'\n', ..]))
}

/// Removes the spaces behind separators, after which a quote would not begin a quoted cell.
fn without_padding(text: &[u8], separator: u8) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut at_start = true;
    let mut quoted_cell = false;
    let mut in_quotes = false;

    for &byte in text {
        if at_start && byte == b' ' {
            continue;
        }

        if at_start {
            quoted_cell = byte == b'"';
        }
        if quoted_cell && byte == b'"' {
            in_quotes = !in_quotes;
        }
        at_start = !in_quotes && [separator, b'\r', b'\n'].contains(&byte);
        out.push(byte);
    }
    out
}

impl Table {
    /// Finds the header: the first line that names a column `cid`.
    pub(super) fn find(text: &str) -> Result<Table, String> {
        let bytes = text.as_bytes();
        let starts = std::iter::once(0)
            .chain(line_ends(bytes).map(|end| end + 1))
            .take(HEADER_LINES);
        let found = starts
            .zip(1..)
            .find_map(|(start, line)| Some((start, line, header(&bytes[start..])?.0)));
        let missing = || format!("found no column 'cid' in the first {HEADER_LINES} lines");
        let (start, header_line, separator) = found.ok_or_else(missing)?;

        // Excel may name the separator in a line of its own.
        let has_title = text[..start]
            .trim_start_matches("sep=")
            .contains(char::is_alphanumeric);

        let mut text = without_padding(&bytes[start..], separator);
        let (_, cells) = header(&text).ok_or_else(missing)?;
        let name = |cell: &str| {
            if cell.starts_with(PROPERTY) {
                cell.to_owned()
            } else {
                cell.trim().to_owned()
            }
        };
        let names: Rc<[String]> = cells.iter().map(name).collect();

        let mut seen = BTreeSet::new();
        if let Some(name) = names
            .iter()
            .find(|name| !name.is_empty() && !seen.insert(Part::named(name).ok_or(*name)))
        {
            return Err(format!("two columns are named '{name}'; rename one"));
        }

        text.extend(["\n", END].concat().bytes());
        Ok(Table {
            separator,
            header_below_title: has_title.then_some(header_line),
            header_line,
            names,
            text: text.into(),
        })
    }

    /// The rows below the header, without the empty ones.
    pub(super) fn rows(&self) -> Rows<'static> {
        let mut records = records(self.text.clone().reader(), self.separator)
            .enumerate()
            .peekable();
        let table = self.clone();
        let mut line = self.header_line;
        let mut counted = 0;

        Box::new(std::iter::from_fn(move || {
            loop {
                let (number, cells) = match records.next()? {
                    (number, Ok(cells)) => (number, cells),
                    (_, Err(error)) => return Some(Err(error.to_string())),
                };

                // The reader's own count misses empty lines and carriage returns.
                let from = cells
                    .position()
                    .map_or(counted, |position| position.byte() as usize);
                let start = from
                    + table.text[from..]
                        .iter()
                        .take_while(|byte| b"\r\n".contains(byte))
                        .count();
                line += line_ends(&table.text[counted..start]).count() as u64;
                counted = start;

                if records.peek().is_none() {
                    if cells == [END][..] {
                        return None;
                    }
                    return Some(Err(format!(
                        "line {line} has a quote that is not closed; in a quoted cell, write a \
                         quote twice"
                    )));
                }
                if number > 0 && cells.iter().any(|cell| !cell.trim().is_empty()) {
                    return Some(table.row(line, &cells));
                }
            }
        }))
    }

    fn row(&self, line: u64, cells: &StringRecord) -> Result<Row, String> {
        let cell_of = |part| {
            cells.get(
                self.names
                    .iter()
                    .position(|name| Part::named(name) == Some(part))?,
            )
        };
        let exported = is_exported(cell_of(Part::Author), cell_of(Part::Time));

        let mut named = Vec::new();
        for (at, cell) in cells
            .iter()
            .enumerate()
            .filter(|(_, cell)| !cell.trim().is_empty())
        {
            let Some(mut name) = self.names.get(at).map(String::as_str) else {
                let cells = cells.len();
                let columns = self.names.len();
                return Err(format!(
                    "line {line} has {cells} cells for {columns} columns; quote cells that \
                     contain the separator"
                ));
            };

            // The index that pandas and R write in front: row numbers, or else labels.
            if self.names[..=at].iter().all(|name| is_unnamed(name)) {
                if cell.trim().parse::<u64>().is_ok() {
                    continue;
                }
                name = "index";
            } else if name.is_empty() {
                return Err(format!(
                    "line {line} has '{cell}' in column {}, which has no name; give it one",
                    at + 1
                ));
            }

            if NESTED.contains(&name)
                && let Some(nested) = json::nested(name, cell)
            {
                named.extend(nested);
                continue;
            }

            let cell = match escape::unmarked(cell, Part::named(name).is_none(), exported) {
                Some(text) => Cell::Literal(text.into()),
                None => Cell::Untyped(cell.trim().into()),
            };
            named.push((name.to_owned(), cell));
        }

        Ok(Row::new(Position { line, record: 1 }, named))
    }
}
