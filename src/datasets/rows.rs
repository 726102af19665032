//! Sans-IO: the rows of the registry, as they are on disk, in the Raft log and in an export.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, PeerId, cbor};
use ipfs_kit_cluster::Pool;
use ipfs_kit_metadata::Record;
use ipfs_kit_store::pins::{Owner, OwnerKind};

use super::{Collection, Move, RegistryError, Result};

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
    /// A hash of the lists of executable and of private files, unless both are empty.
    #[serde(rename = "executables")]
    pub modes: Option<String>,
}

impl Packing {
    pub(crate) fn new(
        chunker: Option<String>,
        copies: Option<u8>,
        executables: &BTreeSet<String>,
        private: &BTreeSet<String>,
    ) -> Packing {
        // Stored rows have the hash of the first list alone.
        let lists = match (executables.is_empty(), private.is_empty()) {
            (true, true) => None,
            (false, true) => Some(cbor::to_vec(executables)),
            (_, false) => Some(cbor::to_vec(&(executables, private))),
        };
        Packing {
            chunker,
            copies,
            modes: lists.map(|lists| HEXLOWER.encode(&Sha256::digest(lists)[..16])),
        }
    }

    /// The numbers of copies of the version's hold; `None` if it follows the cluster's settings.
    pub(crate) fn pool(&self) -> Result<Option<Pool>> {
        let pool = self.copies.map(|target| Pool::new(None, target, None));
        Ok(pool.transpose()?)
    }

    fn is_plain(&self) -> bool {
        *self == Packing::default()
    }
}

impl VersionRow {
    /// Whether the version has these files with these modes.
    pub(crate) fn has_files(&self, content: &Cid, packing: &Packing) -> bool {
        self.content == *content && self.packing.modes == packing.modes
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

impl StoredRow {
    /// Whether a cluster has yet to get this row, or the hold of its version. Version 0.2.0
    /// imported spread versions without their holds.
    pub(crate) fn is_unsent(&self) -> bool {
        let lacks_hold = |version: &VersionRow| !version.is_held && !version.has_old_pins;
        match self.origin {
            Origin::Lone | Origin::Unsent => true,
            Origin::Cluster(_) => self.row.version().is_some_and(lacks_hold),
            Origin::Foreign => false,
        }
    }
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
    pub(crate) fn prefix(self) -> String {
        match self {
            Scope::All => String::new(),
            Scope::Collection(collection) => format!("{collection}:"),
            Scope::Name(collection, name) => format!("{collection}:{name}@"),
        }
    }
}

impl Row {
    /// The name with its collection, as in `model:NAME`.
    pub(crate) fn full_name(&self) -> String {
        format!("{}:{}", self.collection, self.name)
    }

    /// The reference to a version of this name, as in `model:NAME@3`.
    pub(crate) fn reference(&self, number: u32) -> String {
        format!("{}@{number}", self.full_name())
    }

    /// The row's key, which is the same on every node. A removal has the key of its version.
    pub(crate) fn key(&self) -> String {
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
    pub(crate) fn local_owner(&self) -> Owner {
        Owner::new(OwnerKind::Version, self.key())
    }

    pub(crate) fn version(&self) -> Option<&VersionRow> {
        match &self.item {
            Item::Version(version) => Some(version),
            _ => None,
        }
    }

    /// Whether this row holds the files of a version that `known`, a row with the same key, only
    /// describes.
    pub(crate) fn completes(&self, known: &Row) -> bool {
        self.version()
            .zip(known.version())
            .is_some_and(|(new, known)| new.is_held && !known.is_held)
    }
}

pub(super) fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    cbor::from_slice(bytes, bytes.len()).map_err(|error| RegistryError::Damaged(error.to_string()))
}
