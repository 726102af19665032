//! Sans-IO: an entry of the catalog, and its limits.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;

use super::{PinRequest, RequestState};
use crate::state::group::Pool;

/// The owner of the pins that users add without naming one.
pub const USER: &str = "";
/// The owner of the pins that follow a name. Their keys are the paths.
pub const FOLLOWED: &str = "follow";
/// The prefix of the owners of pin requests; the name of a token follows.
pub const REQUESTS: &str = "pinning:";

/// The longest name, in characters as the Pinning Service API counts it; and the longest owner, in
/// bytes.
const MAX_NAME: usize = 255;
const MAX_KEY_BYTES: usize = 1_024;
const MAX_LABELS: usize = 32;
/// The limit of one label with its value, which together are part of an index key.
const MAX_LABEL_BYTES: usize = 1_024;
/// The limit of all labels of an entry together.
const MAX_LABELS_BYTES: usize = 4_096;

pub type Labels = BTreeMap<String, String>;

/// Identifies an entry by its owner and a key: the id of a request, or a CID or a followed path,
/// after which a user's pin names its author.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    pub owner: String,
    pub key: String,
}

impl EntryId {
    pub fn new(owner: &str, key: impl ToString) -> EntryId {
        EntryId {
            owner: owner.into(),
            key: key.to_string(),
        }
    }
}

/// A hold of the cluster: one reason to keep a DAG.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub id: EntryId,
    pub cid: Cid,
    pub created_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// The hold's numbers of copies. A plain pin and an unconverted entry have none, and get those
    /// of their root before its holds change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Pool>,
    /// The holds that this one replaces, oldest first. They keep their roots until `cid` is fully
    /// copied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<Entry>,
    /// In an unconverted entry, the root before an update; see `upgrade`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Cid>,
    /// The newest IPNS record of a followed name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<Bytes>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<PinRequest>,
}

impl Entry {
    /// An owner's entry for a CID.
    pub fn new(owner: &str, cid: Cid) -> Entry {
        Entry {
            id: EntryId::new(owner, cid),
            cid,
            created_ms: 0,
            name: None,
            labels: Labels::new(),
            expires_ms: None,
            pool: None,
            replaced: Vec::new(),
            previous: None,
            record: None,
            request: None,
        }
    }

    pub fn is_request_in(&self, state: RequestState) -> bool {
        self.request
            .as_ref()
            .is_some_and(|request| request.state == state)
    }

    /// Whether the entry is waiting for its root to be copied.
    pub fn is_pending(&self) -> bool {
        self.is_replacement() || self.is_request_in(RequestState::Pinning)
    }

    pub fn is_replacement(&self) -> bool {
        self.replaced_roots().next().is_some()
    }

    /// The replaced roots that the entry keeps until its own is copied, oldest first.
    pub fn replaced_roots(&self) -> impl Iterator<Item = Cid> {
        self.previous
            .into_iter()
            .chain(self.replaced.iter().map(|old| old.cid))
    }

    /// All roots that the entry keeps, oldest first.
    pub(in crate::state) fn roots(&self) -> impl Iterator<Item = Cid> {
        self.replaced_roots()
            .chain([self.cid])
            .filter(|_| !self.is_request_in(RequestState::Failed))
    }

    /// Checks the entry's limits; the error is a message for the user.
    pub fn check(&self) -> Result<(), String> {
        let EntryId { owner, key } = &self.id;
        let name = self.name.as_deref().unwrap_or_default();
        let sizes = self
            .labels
            .iter()
            .map(|(label, value)| label.len() + value.len());
        let labels = self.labels.iter().flat_map(|(label, value)| [label, value]);

        if name.chars().count() > MAX_NAME {
            Err(format!(
                "pin name is too long: expected at most {MAX_NAME} characters"
            ))
        } else if owner.len() > MAX_NAME || key.len() > MAX_KEY_BYTES {
            Err(format!(
                "pin owner or followed path is too long: expected at most {MAX_NAME} bytes for \
                 the owner and {MAX_KEY_BYTES} for the path"
            ))
        } else if sizes.len() > MAX_LABELS
            || sizes.clone().max() > Some(MAX_LABEL_BYTES)
            || sizes.sum::<usize>() > MAX_LABELS_BYTES
        {
            Err(format!(
                "invalid pin labels: expected at most {MAX_LABELS} labels, of at most \
                 {MAX_LABEL_BYTES} bytes each and {MAX_LABELS_BYTES} bytes in total"
            ))
        } else if name.contains('\0') || labels.chain([owner, key]).any(|text| text.contains('\0'))
        {
            Err("a pin's name, labels and owner cannot contain the character NUL".into())
        } else {
            Ok(())
        }
    }
}
