//! Sans-IO: versions and moves of aliases as metadata records, which queries and members of earlier
//! releases read. Any member may write any record, so one that is malformed is skipped.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::json;

use ipfs_kit_base::{Block, Cid, Codec, Hash, cid};
use ipfs_kit_metadata::{Entry, Property, Record};

use super::{
    Collection, Move, check_alias, check_name,
    rows::{Item, Packing, Row, VersionRow},
};

/// The common prefix of the records' media types.
pub(super) const MEDIA_TYPES: &str = "application/vnd.ipfs-kit.";
const MOVE_SUFFIX: &str = "-alias";
/// The property that marks a record as derived from a row. Records without it are migrated.
const SEARCH_ONLY: &str = "search_only";
const NUMBER: &str = "version";
const TARGET: &str = "target";

pub(super) fn media_type(collection: Collection) -> String {
    format!("{MEDIA_TYPES}{collection}")
}

/// The collection of a version's or a move's record, and whether it is a move's.
fn type_of(record: &Record) -> Option<(Collection, bool)> {
    let name = record.media_type.as_deref()?.strip_prefix(MEDIA_TYPES)?;
    let of_move = name.strip_suffix(MOVE_SUFFIX);
    Some((of_move.unwrap_or(name).parse().ok()?, of_move.is_some()))
}

pub(super) fn is_of_version(record: &Record) -> bool {
    matches!(type_of(record), Some((_, false)))
}

/// Excludes the record of a version or move from migration. Leaves records of other types
/// unchanged.
pub(super) fn mark_search_only(record: &mut Record) {
    if type_of(record).is_some() {
        record
            .properties
            .insert(SEARCH_ONLY.into(), Property::Flag(true));
    }
}

pub(super) fn is_search_only(entry: &Entry) -> bool {
    entry
        .record
        .as_ref()
        .is_some_and(|record| record.properties.contains_key(SEARCH_ONLY))
}

/// The block whose CID is the id of a version.
pub(super) struct Manifest {
    pub content: Cid,
    /// Its size is not part of the block.
    pub record: Record,
    pub chunker: Option<String>,
    pub copies: Option<u8>,
    pub executables: BTreeSet<String>,
    pub private: BTreeSet<String>,
}

impl Manifest {
    pub(crate) fn packing(&self) -> Packing {
        Packing::new(
            self.chunker.clone(),
            self.copies,
            &self.executables,
            &self.private,
        )
    }
}

/// A version's manifest in DAG-JSON. Sources are strings, not links: holding a model must not fetch
/// its training data. The manifest is copied before the version has a number, so the `nonce` gives
/// each push of equal content its own id.
pub(super) fn to_dag_json(manifest: &Manifest, nonce: [u8; 16]) -> Vec<u8> {
    let record = &manifest.record;
    let mut json = json!({
        "type": record.media_type,
        "name": record.name,
        "message": record.description,
        "properties": record.properties,
        "sources": Vec::from_iter(record.derived_from.iter().map(Cid::to_string)),
        "content": {"/": manifest.content.to_string()},
        "nonce": data_encoding::HEXLOWER.encode(&nonce),
    });

    if let Some(chunker) = &manifest.chunker {
        json["chunker"] = json!(chunker);
    }
    if let Some(copies) = manifest.copies {
        json["copies"] = json!(copies);
    }
    // Clients of 0.3.0 read this key of every version that has modes.
    if !manifest.executables.is_empty() || !manifest.private.is_empty() {
        json["executables"] = json!(manifest.executables);
    }
    if !manifest.private.is_empty() {
        json["private"] = json!(manifest.private);
    }
    json.to_string().into_bytes()
}

/// The reverse of [`to_dag_json`].
pub(super) fn from_manifest(dag_json: &[u8]) -> Option<Manifest> {
    #[derive(Deserialize)]
    struct Stored {
        r#type: Option<String>,
        name: Option<String>,
        message: Option<String>,
        properties: BTreeMap<String, Property>,
        sources: Vec<String>,
        content: BTreeMap<String, String>,
        chunker: Option<String>,
        copies: Option<u8>,
        #[serde(default)]
        executables: BTreeSet<String>,
        #[serde(default)]
        private: BTreeSet<String>,
    }

    let mut manifest: Stored = serde_json::from_slice(dag_json).ok()?;
    let root = cid::parse(manifest.content.get("/")?).ok()?;
    let sources = manifest.sources.iter().map(|text| cid::parse(text).ok());
    // The manifests of earlier releases have the number.
    manifest.properties.remove(NUMBER);

    let record = Record {
        name: manifest.name,
        description: manifest.message,
        media_type: manifest.r#type,
        derived_from: sources.collect::<Option<_>>()?,
        properties: manifest.properties,
        ..Record::default()
    };
    Some(Manifest {
        content: root,
        record,
        chunker: manifest.chunker,
        copies: manifest.copies,
        executables: manifest.executables,
        private: manifest.private,
    })
}

pub(super) fn of_version(version: &VersionRow) -> (Cid, Record) {
    let mut record = version.record.clone();
    record
        .properties
        .insert(NUMBER.into(), Property::Number(version.number.into()));
    (version.id, record)
}

/// The record of a move, keyed by a hash of the move so that it replaces no earlier one.
pub(super) fn of_move(row: &Row, moved: &Move) -> (Cid, Record) {
    let Move {
        alias,
        sequence,
        id,
        ..
    } = moved;
    let media_type = format!("{}{MOVE_SUFFIX}", media_type(row.collection));
    let key = Block::new(
        Codec::Raw,
        Hash::Sha2_256,
        format!("{media_type} {} {alias} {sequence}", row.name),
    );

    let mut properties = BTreeMap::from([
        ("alias".to_owned(), Property::Text(alias.clone())),
        ("sequence".to_owned(), Property::Number((*sequence).into())),
    ]);
    properties.extend(id.clone().map(|id| (TARGET.to_owned(), Property::Text(id))));

    let record = Record {
        name: Some(row.name.clone()),
        media_type: Some(media_type),
        properties,
        ..Record::default()
    };
    (*key.expect("a name and an alias fit a block").cid(), record)
}

/// Whether `found` makes `derived` needless. Two migrated moves may differ only in their targets,
/// and share one record.
pub(super) fn covers(found: &Record, derived: &Record) -> bool {
    let mut properties = derived
        .properties
        .iter()
        .filter(|(name, _)| *name != TARGET);
    found.name == derived.name
        && found.media_type == derived.media_type
        && properties.all(|(name, value)| found.properties.get(name) == Some(value))
}

/// A derived record, with what a user has added in the record that it replaces.
pub(super) fn merged(mut own: Record, derived: Record) -> Record {
    own.properties.extend(derived.properties);
    own.derived_from
        .retain(|source| !derived.derived_from.contains(source));

    Record {
        name: derived.name,
        media_type: derived.media_type,
        size: derived.size,
        description: own.description.or(derived.description),
        derived_from: [derived.derived_from, own.derived_from].concat(),
        ..own
    }
}

/// A property as text. An import from a table may have changed its type.
pub(super) fn text(property: &Property) -> String {
    match property {
        Property::Text(text) => text.clone(),
        Property::Number(number) => number.to_string(),
        Property::Flag(flag) => flag.to_string(),
    }
}

/// The row that a record stands for.
pub(super) fn read(entry: &Entry) -> Option<Row> {
    let record = entry.record.as_ref()?;
    let (collection, is_move) = type_of(record)?;
    let name = check_name(record.name.as_ref()?).ok()?;
    let get = |name: &str| record.properties.get(name).map(text);

    let item = if is_move {
        Item::Move(Move {
            alias: check_alias(&get("alias")?).ok()?,
            id: get(TARGET)
                .map(|id| cid::parse(&id))
                .transpose()
                .ok()?
                .map(|id| id.to_string()),
            sequence: get("sequence")?.parse().ok()?,
            author: entry.author.to_string(),
            created_ms: entry.stamp.ms,
        })
    } else {
        let mut record = record.clone();
        record
            .properties
            .retain(|name, _| name != NUMBER && name != SEARCH_ONLY);
        Item::Version(Box::new(VersionRow {
            id: Some(entry.cid).filter(|id| id.hash().size() == 32)?,
            number: get(NUMBER)?.parse().ok()?,
            content: cid::parse(&get("content")?).ok()?,
            record,
            author: entry.author,
            created_ms: entry.stamp.ms,
            is_held: false,
            has_old_pins: true,
            packing: Packing::default(),
        }))
    };
    Some(Row {
        collection,
        name,
        item,
    })
}
