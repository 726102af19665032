//! Sans-IO: writes records as a table that spreadsheets open safely.

use std::collections::BTreeSet;

use ipfs_kit_base::Cid;

use super::{column_name, escape, row::NESTED, table::is_unnamed};
use crate::{
    Property, Record,
    names::{PARTS, PROPERTY},
};

/// Writes a table with a column for each part of a record, and for each of the given properties.
pub struct TableWriter {
    properties: BTreeSet<String>,
}

impl TableWriter {
    pub fn new(properties: BTreeSet<String>) -> Self {
        TableWriter { properties }
    }

    /// The header line. It begins with a byte order mark, by which spreadsheets recognise UTF-8.
    pub fn header(&self) -> Vec<u8> {
        let column = |name: &String| {
            let special = escape::is_formula(name)
                || name != name.trim()
                || is_unnamed(name)
                || NESTED.contains(&&**name);
            if special {
                format!("{PROPERTY}{name}")
            } else {
                column_name(name)
            }
        };

        let names = PARTS
            .iter()
            .map(|(name, _)| (*name).to_owned())
            .chain(self.properties.iter().map(column));
        ["\u{feff}".as_bytes(), &line(names)].concat()
    }

    /// The line of a record.
    pub fn line(&self, cid: &Cid, record: &Record, author: &str, time: &str) -> Vec<u8> {
        let text = |text: &Option<String>| {
            text.as_ref()
                .map(|text| escape::marked(text, false))
                .unwrap_or_default()
        };
        let list = |items: Vec<String>| text(&(!items.is_empty()).then(|| escape::join(&items)));

        let parts = [
            cid.to_string(),
            text(&record.name),
            text(&record.title),
            text(&record.description),
            text(&record.creator),
            text(&record.media_type),
            record.size.map(|size| size.to_string()).unwrap_or_default(),
            list(record.tags.iter().cloned().collect()),
            list(record.derived_from.iter().map(Cid::to_string).collect()),
            list(record.locations.iter().cloned().collect()),
            author.into(),
            time.into(),
        ];
        let properties = self
            .properties
            .iter()
            .map(|name| match record.properties.get(name) {
                Some(Property::Text(text)) => escape::marked(text, true),
                other => other.map(Property::to_string).unwrap_or_default(),
            });

        line(parts.into_iter().chain(properties))
    }
}

fn line(cells: impl Iterator<Item = String>) -> Vec<u8> {
    let mut out = csv::WriterBuilder::new()
        .terminator(csv::Terminator::CRLF)
        .from_writer(Vec::new());
    out.write_record(cells).expect("a vector takes every line");
    out.into_inner().expect("a vector takes every line")
}
