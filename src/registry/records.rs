//! Sans-IO: versions and moves of aliases as metadata records. Any member may write any record, so one that is malformed
//! is skipped.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Collection, RegistryError, Result, check_alias, check_name};
use crate::{
    base::{Block, Cid, Codec, Hash, cid},
    metadata::{Entry, Property, Record},
};

/// Most metrics and parameters together, most sources, and most aliases of a push.
const MAX_ITEMS: usize = 60;

/// The description of a new version.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RegistryDraft")]
pub struct Draft {
    /// Name of the dataset or model
    pub name: String,
    /// What has changed
    pub message: Option<String>,
    /// Measured numbers by name
    #[serde(default)]
    pub metrics: BTreeMap<String, f64>,
    /// Settings that it was made with, by name
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// What it was made from: `dataset:NAME[@VERSION]`, `model:NAME[@VERSION]` or CIDs
    #[serde(default)]
    pub sources: Vec<String>,
    /// Aliases to move to it
    #[serde(default)]
    pub aliases: BTreeSet<String>,
}

/// A version of a dataset or a model.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryVersion")]
pub struct Version {
    /// Name of the dataset or model
    pub name: String,
    /// Its number, from 1
    pub version: u32,
    /// Kind, name and number, as `model:NAME@3`
    pub reference: String,
    /// CID of its manifest, which is pinned; `NAME@ID` always means this version
    pub id: String,
    /// CID of its files
    pub cid: String,
    /// Bytes of its blocks
    pub size: Option<u64>,
    /// What has changed
    pub message: Option<String>,
    /// The aliases that point to it
    pub aliases: Vec<String>,
    /// Measured numbers by name
    #[schemars(with = "serde_json::Value")]
    pub metrics: BTreeMap<String, f64>,
    /// Settings that it was made with, as texts by name
    #[schemars(with = "serde_json::Value")]
    pub params: BTreeMap<String, String>,
    /// What it was made from
    pub sources: Vec<Source>,
    /// Peer ID of the node that pushed it
    pub author: String,
    /// When, in milliseconds since 1970
    pub created_ms: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistrySource")]
pub struct Source {
    /// The id of a version that it was made from, or another CID
    pub cid: String,
    /// That version, as `dataset:NAME@3`
    pub reference: Option<String>,
}

/// A change of an alias.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryMove")]
pub struct Move {
    /// The alias that was moved
    pub alias: String,
    /// The id of its new version; null if it was removed
    pub id: Option<String>,
    /// One more than that of the previous move; the highest counts
    pub sequence: u32,
    /// Peer ID of the node that moved it
    pub author: String,
    /// When, in milliseconds since 1970
    pub created_ms: u64,
}

pub(super) fn media_type(collection: Collection) -> String {
    format!("application/vnd.ipfs-kit.{collection}")
}

impl Draft {
    /// Its record, still without number, size and sources.
    pub(super) fn record(&self, collection: Collection, root: Cid) -> Result<Record> {
        if (self.metrics.len() + self.params.len()).max(self.sources.len()).max(self.aliases.len()) > MAX_ITEMS {
            let what = "metrics and parameters together, as many sources, and as many aliases";
            return Err(RegistryError::Invalid(format!("a push has at most {MAX_ITEMS} {what}")));
        }
        self.aliases.iter().try_for_each(|alias| check_alias(alias).map(drop))?;
        let metrics = self.metrics.iter().map(|(name, value)| (format!("metrics.{name}"), value.to_string()));
        let params = self.params.iter().map(|(name, value)| (format!("params.{name}"), value.clone()));
        let texts = metrics.chain(params).chain([("content".to_owned(), root.to_string())]);
        Ok(Record {
            name: Some(check_name(&self.name)?),
            description: self.message.clone(),
            media_type: Some(media_type(collection)),
            properties: texts.map(|(name, text)| (name, Property::Text(text))).collect(),
            ..Record::default()
        })
    }
}

pub(super) fn set_number(record: &mut Record, number: u32) {
    record.properties.insert("version".into(), Property::Number(number.into()));
}

/// A version's manifest in DAG-JSON. Sources are no links: pinning a model must not fetch its training data.
pub(super) fn manifest(record: &Record, root: Cid) -> Vec<u8> {
    let manifest = json!({
        "type": record.media_type,
        "name": record.name,
        "message": record.description,
        "properties": record.properties,
        "sources": Vec::from_iter(record.derived_from.iter().map(Cid::to_string)),
        "content": {"/": root.to_string()},
    });
    manifest.to_string().into_bytes()
}

/// The record of a move. It is about a hash of its own, so that it replaces no earlier move.
pub(super) fn of_move(
    collection: Collection,
    name: &str,
    alias: &str,
    id: Option<&str>,
    sequence: u32,
) -> (Cid, Option<Record>) {
    let media_type = format!("{}-alias", media_type(collection));
    let key = Block::new(Codec::Raw, Hash::Sha2_256, format!("{media_type} {name} {alias} {sequence}"));
    let mut properties = BTreeMap::from([
        ("alias".to_owned(), Property::Text(alias.into())),
        ("sequence".to_owned(), Property::Number(sequence.into())),
    ]);
    properties.extend(id.map(|id| ("target".to_owned(), Property::Text(id.into()))));
    let record = Record { name: Some(name.into()), media_type: Some(media_type), properties, ..Record::default() };
    (*key.expect("a name and an alias fit a block").cid(), Some(record))
}

/// An import from a table may have changed the type of a property.
fn text(property: &Property) -> String {
    match property {
        Property::Text(text) => text.clone(),
        Property::Number(number) => number.to_string(),
        Property::Flag(flag) => flag.to_string(),
    }
}

impl Version {
    pub(super) fn read(entry: &Entry) -> Option<Version> {
        let record = entry.record.as_ref()?;
        let collection = Collection::ALL.into_iter().find(|one| record.media_type == Some(media_type(*one)))?;
        let get = |name: &str| record.properties.get(name).map(text);
        let below = |prefix: &'static str| {
            record
                .properties
                .iter()
                .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), text(value))))
        };
        let (name, version) = (check_name(record.name.as_ref()?).ok()?, get("version")?.parse::<u32>().ok()?);
        let finite = |value: String| value.parse::<f64>().ok().filter(|value| value.is_finite());
        Some(Version {
            reference: format!("{collection}:{name}@{version}"),
            name,
            version,
            id: entry.cid.to_string(),
            cid: cid::parse(&get("content")?).ok()?.to_string(),
            size: record.size,
            message: record.description.clone(),
            aliases: Vec::new(),
            metrics: below("metrics.").filter_map(|(name, value)| Some((name, finite(value)?))).collect(),
            params: below("params.").collect(),
            sources: record.derived_from.iter().map(|cid| Source { cid: cid.to_string(), reference: None }).collect(),
            author: entry.author.to_string(),
            created_ms: entry.stamp.ms,
        })
    }
}

impl Move {
    pub(super) fn read(entry: &Entry) -> Option<Move> {
        let record = entry.record.as_ref()?;
        let get = |name: &str| record.properties.get(name).map(text);
        Some(Move {
            alias: check_alias(&get("alias")?).ok()?,
            id: get("target"),
            sequence: get("sequence")?.parse().ok()?,
            author: entry.author.to_string(),
            created_ms: entry.stamp.ms,
        })
    }
}
