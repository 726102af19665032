//! Records about CIDs as tables with separated columns, as spreadsheets save and open them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};

use encoding_rs::{UTF_8, WINDOWS_1252};

use crate::{http::model::MetaRecord, metadata::Property};

/// The columns of an export before those of the properties.
const COLUMNS: [&str; 12] = [
    "cid",
    "name",
    "title",
    "description",
    "creator",
    "type",
    "size",
    "tags",
    "derived_from",
    "locations",
    "author",
    "time",
];
/// Separates tags and CIDs in one cell.
const INNER: char = '|';
/// Begins the column of a property whose name is taken.
const PROPERTY: &str = "property:";

/// The name of a property's column.
pub fn column(property: &str) -> String {
    let taken = COLUMNS.contains(&property.to_lowercase().as_str()) || property.starts_with(PROPERTY);
    if taken { format!("{PROPERTY}{property}") } else { property.into() }
}

/// The text of a file in UTF-8, in UTF-16 with a byte order mark, or else in Windows-1252.
fn decoded(bytes: &[u8]) -> std::borrow::Cow<'_, str> {
    let (text, _, malformed) = UTF_8.decode(bytes);
    if malformed { WINDOWS_1252.decode(bytes).0 } else { text }
}

/// The separator of the first line: the one of which it has most.
fn separator(text: &str) -> u8 {
    let first = text.lines().next().unwrap_or_default();
    let count = |separator: &u8| first.bytes().filter(|byte| byte == separator).count();
    // Of equal ones the last is chosen.
    [b'\t', b';', b','].into_iter().max_by_key(count).unwrap_or(b',')
}

/// A whole number, also as spreadsheets write large ones: `1.2E+09`.
fn number(text: &str) -> Option<i64> {
    let whole = |float: f64| (float.fract() == 0.0 && float.abs() < 9e15).then_some(float as i64);
    text.parse().ok().or_else(|| text.parse().ok().and_then(whole))
}

/// The value of a property in a cell or on the command line. It stays a text if a number would change its spelling, as
/// for `+4930`, `0041` and `1.0`.
pub fn property(text: &str) -> Property {
    match (text.to_lowercase().as_str(), text.parse::<i64>()) {
        ("true", _) => Property::Flag(true),
        ("false", _) => Property::Flag(false),
        (_, Ok(number)) if number.to_string() == text => Property::Number(number),
        _ => Property::Text(text.to_owned()),
    }
}

/// Reads a table. Its first line names the columns; those that are no part of a record become properties.
pub fn read(bytes: &[u8]) -> Result<Vec<MetaRecord>, String> {
    let text = decoded(bytes);
    // Excel may name the separator in a line of its own.
    let text = text.strip_prefix("sep=").and_then(|rest| rest.split_once('\n')).map_or(&*text, |(_, table)| table);
    let mut rows = csv::ReaderBuilder::new();
    let rows = rows.delimiter(separator(text)).flexible(true).has_headers(false).trim(csv::Trim::All);
    let rows = rows.from_reader(text.as_bytes().chain(&b"\n\0"[..])).into_records();
    // The reader takes all lines after an unclosed quote for one cell, and then the added last line too.
    let mut rows = rows.filter(|row| !row.as_ref().is_ok_and(|row| *row == ["\0"][..])).map(|row| {
        let row = row.map_err(|e| e.to_string())?;
        let line = row.position().map_or(0, csv::Position::line);
        match row.as_slice().ends_with("\n\0") {
            true => Err(format!("line {line} has a quote that is not closed; in a quoted cell, write a quote twice")),
            false => Ok((line, row)),
        }
    });
    let (_, header) = rows.next().transpose()?.unwrap_or_default();
    let columns: Vec<String> = header.iter().map(str::to_lowercase).collect();
    if !columns.iter().any(|column| column == "cid") {
        return Err("its first line names no column 'cid'".into());
    }
    let (mut out, mut seen) = (Vec::new(), BTreeSet::new());
    let is_field = |column: &String| COLUMNS.contains(&column.as_str());
    for (column, title) in columns.iter().zip(&header).filter(|(column, _)| !column.is_empty()) {
        if !seen.insert(if is_field(column) { column } else { title }) {
            return Err(format!("two columns are named '{title}'; rename one"));
        }
    }
    for row in rows {
        let (line, row) = row?;
        if row.iter().all(str::is_empty) {
            continue;
        }
        if row.iter().skip(header.len()).any(|cell| !cell.is_empty()) {
            let (cells, named) = (row.len(), header.len());
            return Err(format!(
                "line {line} has {cells} cells for {named} columns; quote cells that have the separator"
            ));
        }
        let mut record = MetaRecord::default();
        for ((column, title), cell) in columns.iter().zip(&header).zip(&row).filter(|(_, cell)| !cell.is_empty()) {
            let (text, parts) = (cell.to_owned(), || cell.split(INNER).map(|part| part.trim().to_owned()));
            match column.as_str() {
                "cid" => record.cid = text,
                "name" => record.name = Some(text),
                "title" => record.title = Some(text),
                "description" => record.description = Some(text),
                "creator" => record.creator = Some(text),
                "type" => record.media_type = Some(text),
                "size" => {
                    let size = number(cell).and_then(|size| u64::try_from(size).ok());
                    record.size =
                        Some(size.ok_or_else(|| format!("line {line}: the size '{cell}' is no number of bytes"))?);
                }
                "tags" => record.tags = parts().filter(|tag| !tag.is_empty()).collect(),
                "derived_from" => record.derived_from = parts().collect(),
                "locations" => record.locations = parts().collect(),
                // Both are those of the import.
                "author" | "time" => {}
                _ => drop(
                    record.properties.insert(title.strip_prefix(PROPERTY).unwrap_or(title).to_owned(), property(cell)),
                ),
            }
        }
        if record.cid.is_empty() {
            return Err(format!("line {line} has no CID"));
        }
        out.push(record);
    }
    super::meta_dates::normalise(&mut out);
    Ok(out)
}

/// Writes tables with a column for each of these properties.
pub struct Writer {
    properties: Vec<String>,
}

impl Writer {
    /// A writer, and the line with the names of the columns. It begins with the mark by which spreadsheets know UTF-8.
    pub fn new(properties: BTreeSet<String>) -> (Writer, Vec<u8>) {
        let properties: Vec<String> = properties.into_iter().collect();
        let more: Vec<String> = properties.iter().map(|name| column(name)).collect();
        let columns = COLUMNS.iter().copied().chain(more.iter().map(String::as_str));
        let header = ["\u{feff}".as_bytes(), &line(columns)].concat();
        (Writer { properties }, header)
    }

    /// The line of a record.
    pub fn line(&self, record: &MetaRecord) -> Vec<u8> {
        let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
        let join = |parts: Vec<&str>| parts.join(&INNER.to_string());
        let known = [
            record.cid.clone(),
            or_empty(&record.name),
            or_empty(&record.title),
            or_empty(&record.description),
            or_empty(&record.creator),
            or_empty(&record.media_type),
            record.size.map(|size| size.to_string()).unwrap_or_default(),
            join(record.tags.iter().map(String::as_str).collect()),
            join(record.derived_from.iter().map(String::as_str).collect()),
            join(record.locations.iter().map(String::as_str).collect()),
            or_empty(&record.author),
            or_empty(&record.time),
        ];
        let more = self.properties.iter().map(|name| shown(&record.properties, name));
        let cells: Vec<String> = known.into_iter().chain(more).collect();
        line(cells.iter().map(String::as_str))
    }
}

fn shown(properties: &BTreeMap<String, Property>, name: &str) -> String {
    match properties.get(name) {
        None => String::new(),
        Some(Property::Flag(flag)) => flag.to_string(),
        Some(Property::Number(number)) => number.to_string(),
        Some(Property::Text(text)) => text.clone(),
    }
}

fn line<'a>(cells: impl Iterator<Item = &'a str>) -> Vec<u8> {
    let mut out = csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(Vec::new());
    out.write_record(cells).expect("a vector takes every line");
    out.into_inner().expect("a vector takes every line")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_read_as_spreadsheets_save_them() {
        let table = "CID;name;Tags;Pages;size\r\nbafy;\"Zürich; 2026.pdf\";a | b;12;1.5E+03\r\n;;;;\r\n".to_owned();
        let utf16: Vec<u8> = std::iter::once(0xfeff).chain(table.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        let windows = WINDOWS_1252.encode(&table).0.into_owned();
        let comma = table.replace("; 2026", " 2026").replace(';', ",").replace("Zürich 2026", "Zürich; 2026");
        let marked = format!("\u{feff}{}", comma.replace(',', "\t"));
        for bytes in [
            format!("sep=;\r\n{table}").into_bytes(),
            table.clone().into_bytes(),
            utf16,
            windows,
            comma.into_bytes(),
            marked.into_bytes(),
        ] {
            let records = read(&bytes).unwrap();
            let [record] = &records[..] else { panic!("{records:?}") };
            assert_eq!((record.cid.as_str(), record.name.as_deref()), ("bafy", Some("Zürich; 2026.pdf")));
            assert_eq!((record.size, record.tags.len()), (Some(1_500), 2));
            assert_eq!(record.properties["Pages"], Property::Number(12));
        }
        for (wrong, why) in
            [("name\na\n", "no column 'cid'"), ("cid,size\na,big\n", "line 2"), ("cid,name\n,b\n", "line 2")]
        {
            assert!(read(wrong.as_bytes()).unwrap_err().contains(why), "{wrong}");
        }
    }

    #[test]
    fn what_is_written_is_read_again() {
        let record = MetaRecord {
            cid: "bafy".into(),
            title: Some("a \"quoted\", title\nin two lines".into()),
            tags: ["x".to_owned(), "y".to_owned()].into(),
            locations: ["https://example.org/a".to_owned()].into(),
            properties: [
                ("draft".to_owned(), Property::Flag(true)),
                ("Size".to_owned(), Property::Text("0041".into())),
            ]
            .into(),
            ..MetaRecord::default()
        };
        let (writer, mut bytes) = Writer::new(["draft".to_owned(), "Size".to_owned(), "other".to_owned()].into());
        bytes.extend(writer.line(&record));
        assert_eq!(read(&bytes).unwrap(), [record]);
    }
}
