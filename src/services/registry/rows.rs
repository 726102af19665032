//! Sans-IO: the rows of the registry, as they are on disk, in the Raft log and in an export.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Collection, Move, RegistryError, Result};
use crate::{
    base::{Cid, PeerId, cbor},
    cluster::replication::Pool,
    metadata::Record,
    store::pins::{Owner, OwnerKind},
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Row {
    pub collection: Collection,
    pub name: String,
    pub item: Item,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Item {
    Version(Box<VersionRow>),
    /// The tombstone of a version, which keeps its number and its id from being used again.
    Removed {
        id: Cid,
        number: u32,
        /// Released builds neither write nor read it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        was: Option<Box<Former>>,
    },
    Move(Move),
}

/// What a tombstone keeps of its version, beside that which the manifest has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Former {
    pub content: Cid,
    pub size: Option<u64>,
    pub author: PeerId,
    pub created_ms: u64,
    /// Also the time of the moves that removed its aliases.
    pub removed_ms: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct VersionRow {
    /// The CID of the manifest, which is the root of the version's hold.
    pub id: Cid,
    pub number: u32,
    pub content: Cid,
    /// Message, size, metrics, parameters and sources.
    pub record: Record,
    pub author: PeerId,
    pub created_ms: u64,
    /// False for a version that was migrated or imported without its files.
    pub is_held: bool,
    /// Whether the version also has the user pins by which earlier releases kept it.
    pub has_old_pins: bool,
    /// Released builds neither write nor read it.
    #[serde(default, skip_serializing_if = "Packing::is_plain")]
    pub packing: Packing,
}

/// What a version's manifest says about its files beside their CID, so that a push need not read
/// the manifests of earlier versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Packing {
    /// The chunker that the name remembers.
    pub chunker: Option<String>,
    /// The number of copies that the name remembers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// A hash of the list of executable files, unless that is empty.
    pub executables: Option<String>,
}

impl Packing {
    pub fn new(
        chunker: Option<String>,
        copies: Option<u8>,
        executables: &BTreeSet<String>,
    ) -> Packing {
        let hash = || HEXLOWER.encode(&Sha256::digest(cbor::to_vec(executables))[..16]);
        Packing {
            chunker,
            copies,
            executables: (!executables.is_empty()).then(hash),
        }
    }

    /// The numbers of copies of the version's hold; `None` if it follows the cluster's settings.
    pub fn pool(&self) -> Result<Option<Pool>> {
        let pool = self.copies.map(|target| Pool::new(None, target, None));
        Ok(pool.transpose()?)
    }

    fn is_plain(&self) -> bool {
        *self == Packing::default()
    }
}

impl VersionRow {
    /// Whether the version has these files with these run bits.
    pub fn has_files(&self, content: &Cid, packing: &Packing) -> bool {
        self.content == *content && self.packing.executables == packing.executables
    }
}

/// How a node's row relates to the cluster's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Origin {
    /// Written outside a cluster. It becomes `Unsent` or `Foreign` when the node is in one.
    Lone,
    /// Not yet sent to the cluster.
    Unsent,
    /// A copy of the cluster's row with this number.
    Cluster(u64),
    /// From a former cluster or a shared space. It counts only outside a cluster.
    Foreign,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredRow {
    pub row: Row,
    pub origin: Origin,
}

/// The part of the registry that an operation reads.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope<'a> {
    All,
    Collection(Collection),
    Name(Collection, &'a str),
}

impl Scope<'_> {
    /// The common prefix of the keys within the scope.
    pub fn prefix(self) -> String {
        match self {
            Scope::All => String::new(),
            Scope::Collection(collection) => format!("{collection}:"),
            Scope::Name(collection, name) => format!("{collection}:{name}@"),
        }
    }
}

impl Row {
    /// The name with its collection, as in `model:NAME`.
    pub fn full_name(&self) -> String {
        format!("{}:{}", self.collection, self.name)
    }

    /// The reference to a version of this name, as in `model:NAME@3`.
    pub fn reference(&self, number: u32) -> String {
        format!("{}@{number}", self.full_name())
    }

    /// The row's key, which is the same on every node. A removal has the key of its version.
    pub fn key(&self) -> String {
        let name = self.full_name();
        match &self.item {
            Item::Version(version) => format!("{name}@{}", version.id),
            Item::Removed { id, .. } => format!("{name}@{id}"),
            Item::Move(Move {
                sequence,
                alias,
                id,
                ..
            }) => {
                format!(
                    "{name}@{sequence:010} {alias} {}",
                    id.as_deref().unwrap_or_default()
                )
            }
        }
    }

    /// The owner of a node's own hold of this version.
    pub fn local_owner(&self) -> Owner {
        Owner::new(OwnerKind::Version, self.key())
    }

    pub fn version(&self) -> Option<&VersionRow> {
        match &self.item {
            Item::Version(version) => Some(version),
            _ => None,
        }
    }

    /// Whether this row holds the files of a version that `known`, a row with the same key, only
    /// describes.
    pub fn completes(&self, known: &Row) -> bool {
        self.version()
            .zip(known.version())
            .is_some_and(|(new, known)| new.is_held && !known.is_held)
    }
}

pub(super) fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    cbor::from_slice(bytes, bytes.len()).map_err(|error| RegistryError::Damaged(error.to_string()))
}
