//! Records in the files of other tools: tables and JSON, as spreadsheets, pandas and people write
//! them.
//!
//! `table` and `json` turn a file into rows of named cells. A first pass over the rows finds out
//! how each column spells its `dates` and `numbers` (`columns`); the second makes a record of each
//! `row`. Invariants: no value is dropped or guessed without a note or an error, and an export is
//! read back unchanged. Start with [`Import`].

mod columns;
mod dates;
mod escape;
mod json;
mod json_objects;
mod notes;
mod numbers;
mod row;
mod table;
mod table_writer;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashSet, btree_map},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io::{BufRead, Cursor, Read, Seek},
};

use encoding_rs::{Encoding, UTF_8};

use ipfs_kit_base::Cid;

use self::{
    columns::Columns,
    notes::{NoteKind, Notes},
    row::Row,
    table::Table,
};
pub use self::{
    row::{column_name, property},
    table_writer::TableWriter,
};
use super::{Record, record::as_v1};

/// The largest file that is read into memory, in bytes: a table, or JSON in UTF-16.
const MAX_TEXT_BYTES: u64 = 1 << 30;
/// The first bytes of formats that cannot be imported: ZIP (.xlsx), OLE (.xls), Parquet and gzip.
const BINARY_SIGNATURES: [&[u8]; 4] =
    [b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"PAR1\x15", b"\x1f\x8b"];

/// How a file is read. An option that is `None` is inferred from the file's content.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Whether the file is a table rather than JSON.
    pub table: Option<bool>,
    /// Whether `3/4/2026` is in March.
    pub month_first: Option<bool>,
    /// Whether `1,234` is less than two.
    pub decimal_comma: Option<bool>,
    /// The current year, which decides the century of a year with two digits.
    pub year: i16,
}

/// A record, or what is wrong and in which line.
pub type Parsed = Result<(Cid, Record), String>;
type Rows<'a> = Box<dyn Iterator<Item = Result<Row, String>> + 'a>;

/// The records of a file, one for each CID. An error is the last item.
pub struct Import<'a> {
    /// The rows of the second pass; `None` after the last row, or a bad one.
    rows: Option<Rows<'a>>,
    columns: Columns,
    /// Hashes of the CIDs with several rows. Only their records wait in `merged` for the end of the
    /// file.
    repeated: HashSet<u64>,
    merged: BTreeMap<Cid, (Cid, Record)>,
    error: Option<String>,
    notes: Notes,
}

impl<'a> Import<'a> {
    /// Makes the first pass. A table with a bad row is refused here; JSON yields the records before
    /// the bad one.
    pub fn open(mut input: impl BufRead + Seek + 'a, options: Options) -> Result<Self, String> {
        let head = input.fill_buf().map_err(|error| error.to_string())?;
        if BINARY_SIGNATURES
            .iter()
            .any(|magic| head.starts_with(magic))
        {
            return Err(
                "cannot import a workbook, an archive or a Parquet file; save it as CSV or JSON"
                    .into(),
            );
        }

        let is_utf16 = Encoding::for_bom(head).is_some_and(|(encoding, _)| encoding != UTF_8);
        let looks_like_table = || {
            UTF_8
                .decode(head)
                .0
                .trim_start()
                .starts_with(|c| c != '{' && c != '[')
        };
        match (options.table.unwrap_or_else(looks_like_table), is_utf16) {
            (true, _) => Self::of_table(&Table::find(&read_text(input)?)?, options),
            (false, true) => Self::of_json(Cursor::new(read_text(input)?), options),
            (false, false) => Self::of_json(input, options),
        }
    }

    fn of_json(mut input: impl BufRead + Seek + 'a, options: Options) -> Result<Self, String> {
        let import = Self::survey(json::rows(&mut input), Columns::new(options, b','));
        input.rewind().map_err(|error| error.to_string())?;
        Ok(Import {
            rows: Some(json::rows(input)),
            ..import
        })
    }

    fn of_table(table: &Table, options: Options) -> Result<Self, String> {
        let mut import = Self::survey(table.rows(), Columns::new(options, table.separator));
        if let Some(line) = table.header_below_title {
            import.notes.add(NoteKind::SkippedTitle, "", || {
                format!("line {line} names the columns; the lines above it are skipped")
            });
        }

        // A dry run finds a bad row before any record is returned.
        import.rows = Some(table.rows());
        import.try_for_each(|record| record.map(drop))?;
        import.notes.close();

        Ok(Import {
            rows: Some(table.rows()),
            ..import
        })
    }

    /// The first pass: tallies the columns, and finds the CIDs that have several rows.
    fn survey(rows: Rows<'_>, mut columns: Columns) -> Self {
        let mut hashes = Vec::new();
        for row in rows.map_while(Result::ok) {
            columns.observe(&row);
            hashes.extend(row.cid().ok().as_ref().map(hash));
        }

        hashes.sort_unstable();
        let repeated = hashes
            .windows(2)
            .filter(|pair| pair[0] == pair[1])
            .map(|pair| pair[0])
            .collect();
        Import {
            rows: None,
            columns,
            repeated,
            merged: BTreeMap::new(),
            error: None,
            notes: Notes::default(),
        }
    }

    /// What was assumed, merged or skipped so far, a sentence each.
    pub fn notes(&self) -> Vec<String> {
        self.notes.sentences()
    }

    /// The record of a row, unless it waits for other rows about its CID.
    fn read(&mut self, row: Row) -> Result<Option<(Cid, Record)>, String> {
        let cid = row.cid()?;
        let position = row.position;
        let record = row.into_record(&self.columns, &mut self.notes)?;
        record.check().map_err(|error| error.to_string())?;
        if !self.repeated.contains(&hash(&cid)) {
            return Ok(Some((cid, record)));
        }

        match self.merged.entry(as_v1(&cid)) {
            btree_map::Entry::Vacant(first) => {
                first.insert((cid, record));
            }
            btree_map::Entry::Occupied(entry) => {
                let (_, earlier) = entry.into_mut();
                let merged = merge(earlier.clone(), record);
                merged.check().map_err(|error| {
                    format!("failed to merge with the earlier rows about {cid}: {error}")
                })?;
                *earlier = merged;

                self.notes.add(NoteKind::RepeatedCid, "", || {
                    format!(
                        "{position} repeats {cid}; the rows are merged, and a later value replaces \
                         an earlier one"
                    )
                });
            }
        }
        Ok(None)
    }
}

impl Iterator for Import<'_> {
    type Item = Parsed;

    fn next(&mut self) -> Option<Parsed> {
        while let Some(row) = self.rows.as_mut().and_then(Iterator::next) {
            let read = row.and_then(|row| {
                let position = row.position;
                self.read(row)
                    .map_err(|reason| format!("{position}: {reason}"))
            });
            match read {
                Ok(Some(record)) => return Some(Ok(record)),
                Ok(None) => {}
                Err(reason) => {
                    self.rows = None;
                    self.error = Some(reason);
                }
            }
        }

        self.rows = None;
        self.merged
            .pop_first()
            .map(|(_, record)| Ok(record))
            .or_else(|| self.error.take().map(Err))
    }
}

fn hash(cid: &Cid) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(cid.hash().digest())
}

/// Merges two rows about one CID. Lists are joined; of other values, the later one wins.
fn merge(earlier: Record, mut later: Record) -> Record {
    later
        .derived_from
        .retain(|source| !earlier.derived_from.contains(source));
    later.derived_from = [&earlier.derived_from[..], &later.derived_from].concat();
    later.tags.extend(earlier.tags.iter().cloned());
    later.locations.extend(earlier.locations.iter().cloned());
    earlier.with(later)
}

fn read_text(input: impl Read) -> Result<String, String> {
    let mut bytes = Vec::new();
    input
        .take(MAX_TEXT_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > MAX_TEXT_BYTES {
        return Err(
            "the file exceeds 1 GiB; split it, or use JSON Lines in UTF-8, which has no limit"
                .into(),
        );
    }

    let (text, _, is_malformed) = UTF_8.decode(&bytes);
    if is_malformed {
        return Err(
            "the file is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8, \
                    which Excel calls \"CSV UTF-8\""
                .into(),
        );
    }
    Ok(text.into_owned())
}

/// Fuzz target: any file is read or refused, and the export of its records is read back unchanged.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    const AUTHOR: &str = "12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8";
    let options = Options {
        year: 2026,
        ..Options::default()
    };

    for (cid, record) in Import::open(Cursor::new(data), options)
        .into_iter()
        .flatten()
        .flatten()
    {
        let writer = TableWriter::new(record.properties.keys().cloned().collect());
        let table = [
            writer.header(),
            writer.line(&cid, &record, AUTHOR, "2026-12-31T10:00:00Z"),
        ]
        .concat();
        let again: Vec<_> = Import::open(Cursor::new(table), options)
            .expect("an export can be read")
            .collect();
        assert_eq!(again, [Ok((cid, record))]);
    }
}
