//! The part of a repo's export that `content` does not know: metadata records, datasets and models,
//! pin requests, IPNS records and the owners of holds. It is a series of [`Item`]s.
//!
//! Invariants: the state is read before the blocks, so the content that it names is in the export
//! unless it was removed meanwhile; what is not exported is named; an import can be repeated. A new
//! kind of stored data gets an item, or a line in `omissions.rs`. Start with `export.rs`.

mod export;
mod file;
mod import;
mod omissions;
mod privacy;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_ipfs::names::ExportedName;
use ipfs_kit_member::catalog::Entry;
use ipfs_kit_metadata::RecordPage;

pub use self::file::StateSummary;
pub use self::import::{ImportLine, ImportedState};
pub use self::omissions::Omission;

/// One frame of the state.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Item {
    /// The first item.
    Mode {
        is_private: bool,
        has_swarm_key: bool,
    },
    Records(RecordPage),
    /// A piece of the registry's own export.
    Registry {
        piece: Bytes,
        is_last: bool,
    },
    Requests(Vec<Entry>),
    Name(ExportedName),
    Holds(Vec<ExportedHold>),
    Omitted(Omission),
    /// A part that could not be read, and why.
    Failed(String),
    End,
}

/// A hold that an import gives back to its owner.
#[derive(Serialize, Deserialize)]
struct ExportedHold {
    owner: String,
    root: Cid,
    /// Whether a user has pinned the root too. Otherwise the export's pin of it only stands in for
    /// this hold.
    is_pinned: bool,
}

/// The contents of an export other than blocks, pins and the files tree.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StateCounts {
    /// Number of metadata records
    pub records: u64,
    /// Whether there are datasets or models
    pub registry: bool,
    /// Number of requests of the Pinning Service API
    pub pin_requests: u64,
    /// Number of IPNS names
    pub names: u64,
}

impl StateCounts {
    /// These counts and those of `item`.
    fn with(&self, item: &Item) -> StateCounts {
        let mut counts = self.clone();
        match item {
            Item::Records(page) => counts.records += page.records(),
            Item::Registry { is_last, .. } => counts.registry = *is_last,
            Item::Requests(entries) => counts.pin_requests += entries.len() as u64,
            Item::Name(_) => counts.names += 1,
            Item::Mode { .. } | Item::Holds(_) | Item::Omitted(_) | Item::Failed(_) | Item::End => {
            }
        }
        counts
    }
}

/// The error of one part. It is reported as text, and the other parts continue.
type PartError = Box<dyn std::error::Error + Send + Sync>;
