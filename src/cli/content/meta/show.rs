//! Formats metadata records as text.

use ipfs_kit_server::http::model::MetaRecord;

use crate::cli::{
    Context, Failure,
    output::{bytes, printable::printable},
};

/// Converts the CIDs of records to the multibase of `--cid-base`.
pub(super) fn rebase(records: &mut [MetaRecord], context: &Context) -> Result<(), Failure> {
    let mut cids = records
        .iter_mut()
        .flat_map(|record| std::iter::once(&mut record.cid).chain(&mut record.derived_from));
    cids.try_for_each(|cid| context.rebase(cid))
}

/// A record on one line.
pub(super) fn line(record: &MetaRecord) -> String {
    let mut out = record.cid.clone();
    for text in record.name.iter().chain(&record.title) {
        out.push_str(&format!("  {text}"));
    }

    let size = record.size.map(bytes);
    let about: Vec<_> = record
        .media_type
        .iter()
        .chain(&size)
        .map(String::as_str)
        .collect();
    if !about.is_empty() {
        out.push_str(&format!("  ({})", about.join(", ")));
    }

    if !record.tags.is_empty() {
        let tags: Vec<_> = record.tags.iter().map(String::as_str).collect();
        out.push_str(&format!("  [{}]", tags.join(", ")));
    }
    printable(&out)
}

/// A record with all its fields, on several lines.
pub(super) fn details(record: &MetaRecord) -> String {
    let mut out = line(record);
    let properties: Vec<_> = record
        .properties
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let origin = match (&record.author, &record.time) {
        (Some(author), Some(time)) => format!("{author} at {time}"),
        _ => String::new(),
    };

    for (label, text) in [
        ("", record.description.clone().unwrap_or_default()),
        ("", properties.join(", ")),
        ("created by ", record.creator.clone().unwrap_or_default()),
        ("derived from ", record.derived_from.join(", ")),
        (
            "copies at ",
            Vec::from_iter(record.locations.iter().map(String::as_str)).join(", "),
        ),
        ("recorded by ", origin),
    ] {
        if !text.is_empty() {
            out.push_str(&format!(
                "\n  {label}{}",
                text.lines()
                    .map(printable)
                    .collect::<Vec<_>>()
                    .join("\n    ")
            ));
        }
    }
    out
}
