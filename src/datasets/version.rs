//! Sans-IO: versions and moves of aliases, as users describe and see them.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_metadata::{Property, Record};

use super::{
    Collection, RegistryError, Result, check_alias, check_name,
    records::{media_type, text},
    rows::VersionRow,
};

/// The limit for each of a push's lists: metrics and parameters together, sources, and aliases.
const MAX_ITEMS: usize = 60;
/// The limit for each of the lists of executable and of private files, in JSON.
pub const MAX_MODES_BYTES: usize = 128 * 1024;

/// The description of a new version.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RegistryDraft")]
pub struct Draft {
    /// Name of the dataset or model
    pub name: String,
    /// Description of the changes
    pub message: Option<String>,
    /// Measured numbers by name
    #[serde(default)]
    pub metrics: BTreeMap<String, f64>,
    /// Parameters that the version was made with, by name
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// Inputs that the version was made from: `dataset:NAME[@VERSION]`, `model:NAME[@VERSION]` or
    /// CIDs
    #[serde(default)]
    pub sources: Vec<String>,
    /// Aliases to point to the new version
    #[serde(default)]
    pub aliases: BTreeSet<String>,
    /// The id of the version that the files were changed from. The push is refused if it would undo
    /// a later version
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub based_on: Option<String>,
    /// With `based_on`, up to 1,000 percent-encoded paths that exist but were left out, such as
    /// hidden ones. The push is refused if the latest version has one of them
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// Refuse the push if it lacks files of the latest version, or has files as they were before
    /// another member changed them. Set it for a folder whose version is not known; a `based_on` that this name never had implies it
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_files: bool,
    /// The chunker that the name remembers from now on
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunker: Option<String>,
    /// The number of copies in the cluster, 1 to 16, which the name remembers from now on
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// The percent-encoded paths of executable files. A folder stands for all files below it
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub executables: BTreeSet<String>,
    /// The files that only their owner may read after a pull, listed like `executables`
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub private: BTreeSet<String>,
}

/// A version of a dataset or a model.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryVersion")]
pub struct Version {
    /// Name of the dataset or model
    pub name: String,
    /// Version number, starting at 1
    pub version: u32,
    /// Kind, name and number, as `model:NAME@3`
    pub reference: String,
    /// CID of the version's manifest, which is pinned; `NAME@ID` always means this version
    pub id: String,
    /// CID of the version's files
    pub cid: String,
    /// Size of the version's blocks in bytes
    pub size: Option<u64>,
    /// Description of the changes
    pub message: Option<String>,
    /// Aliases that point to this version
    pub aliases: Vec<String>,
    /// Measured numbers by name
    #[schemars(with = "serde_json::Value")]
    pub metrics: BTreeMap<String, f64>,
    /// Parameters that the version was made with, as strings by name
    #[schemars(with = "serde_json::Value")]
    pub params: BTreeMap<String, String>,
    /// Inputs that the version was made from
    pub sources: Vec<Source>,
    /// The chunker that the name remembers for its pushes; null for the node's default
    #[serde(default)]
    pub chunker: Option<String>,
    /// The number of copies that the cluster keeps; null for its setting pins.target_copies
    #[serde(default)]
    pub copies: Option<u8>,
    /// Whether the manifest lists files that are executable or private
    #[serde(default, rename = "has_executables")]
    pub has_modes: bool,
    /// Peer ID of the node that pushed it
    pub author: String,
    /// Time of the push, in milliseconds since 1970
    pub created_ms: u64,
    /// Whether the leader could not be asked, so that later changes may be missing
    #[serde(default)]
    pub stale: bool,
    /// Warnings to show to the user, such as missing copies
    #[serde(default)]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistrySource")]
pub struct Source {
    /// The id of the source version, or another CID
    pub cid: String,
    /// The source version, as `dataset:NAME@3`
    pub reference: Option<String>,
}

/// A change of an alias.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryMove")]
pub struct Move {
    /// The alias that was moved
    pub alias: String,
    /// The id of the version that the alias now points to; null if the alias was removed
    pub id: Option<String>,
    /// Sequence number of the move; the highest one wins
    pub sequence: u32,
    /// Peer ID of the node that moved it
    pub author: String,
    /// Time of the move, in milliseconds since 1970
    pub created_ms: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryList")]
pub struct List {
    /// The latest version of each name
    pub versions: Vec<Version>,
    /// Whether the leader could not be asked, so that later changes may be missing
    #[serde(default)]
    pub stale: bool,
    /// Warnings to show to the user
    #[serde(default)]
    pub warnings: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryLog")]
pub struct Log {
    /// The versions, the newest first
    pub versions: Vec<Version>,
    /// The changes of aliases, the newest first
    pub moves: Vec<Move>,
    /// Whether the leader could not be asked, so that later changes may be missing
    #[serde(default)]
    pub stale: bool,
    /// Warnings to show to the user
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl Draft {
    /// Validates the draft and builds its record, still without number, size and sources.
    pub(super) fn record(&self, collection: Collection, root: Cid) -> Result<Record> {
        if (self.metrics.len() + self.params.len())
            .max(self.sources.len())
            .max(self.aliases.len())
            > MAX_ITEMS
        {
            return Err(RegistryError::Invalid(format!(
                "a push can have at most {MAX_ITEMS} metrics and parameters together, {MAX_ITEMS} \
                 sources and {MAX_ITEMS} aliases"
            )));
        }
        self.aliases
            .iter()
            .try_for_each(|alias| check_alias(alias).map(drop))?;
        for (list, kind) in [
            (&self.executables, "executable"),
            (&self.private, "private"),
        ] {
            if list.iter().map(String::len).sum::<usize>() > MAX_MODES_BYTES {
                return Err(RegistryError::Invalid(format!(
                    "the paths of the {kind} files have more than {MAX_MODES_BYTES} bytes"
                )));
            }
        }

        let metrics = self
            .metrics
            .iter()
            .map(|(name, value)| (format!("metrics.{name}"), value.to_string()));
        let params = self
            .params
            .iter()
            .map(|(name, value)| (format!("params.{name}"), value.clone()));
        let texts = metrics
            .chain(params)
            .chain([("content".to_owned(), root.to_string())]);

        Ok(Record {
            name: Some(check_name(&self.name)?),
            description: self.message.clone(),
            media_type: Some(media_type(collection)),
            properties: texts
                .map(|(name, text)| (name, Property::Text(text)))
                .collect(),
            ..Record::default()
        })
    }
}

impl Version {
    pub(super) fn new(
        collection: Collection,
        name: &str,
        row: &VersionRow,
        aliases: Vec<String>,
    ) -> Version {
        let record = &row.record;
        let with_prefix = |prefix: &'static str| {
            let properties = record.properties.iter();
            properties.filter_map(move |(name, value)| {
                Some((name.strip_prefix(prefix)?.to_owned(), text(value)))
            })
        };
        let finite = |value: String| value.parse::<f64>().ok().filter(|value| value.is_finite());

        Version {
            name: name.into(),
            version: row.number,
            reference: format!("{collection}:{name}@{}", row.number),
            id: row.id.to_string(),
            cid: row.content.to_string(),
            size: record.size,
            message: record.description.clone(),
            aliases,
            metrics: with_prefix("metrics.")
                .filter_map(|(name, value)| Some((name, finite(value)?)))
                .collect(),
            params: with_prefix("params.").collect(),
            sources: record
                .derived_from
                .iter()
                .map(|cid| Source {
                    cid: cid.to_string(),
                    reference: None,
                })
                .collect(),
            chunker: row.packing.chunker.clone(),
            copies: row.packing.copies,
            has_modes: row.packing.modes.is_some(),
            author: row.author.to_string(),
            created_ms: row.created_ms,
            stale: false,
            warnings: Vec::new(),
        }
    }
}
