//! Sans-IO: the keys of entries and their indexes, and reads by them.
//!
//! All rows are in [`META`] under `pin/` and a letter. Every key ends with NUL, the owner, NUL and
//! the entry's key.

use ipfs_kit_base::{Cid, OrderBy};

use super::{Entry, EntryId, Owner, USER, copies, requests};
use crate::state::{
    Row, StateError, StateRead, StateReader,
    pins::cid_prefix,
    reader::get,
    records::{self, META},
};

pub(super) const ENTRIES: &[u8] = b"pin/e";
const BY_ROOT: &[u8] = b"pin/c";
pub(super) const BY_NAME: &[u8] = b"pin/n";
const BY_LABEL: &[u8] = b"pin/l";
pub(super) const BY_EXPIRY: &[u8] = b"pin/x";
const PENDING: &[u8] = b"pin/p";

pub(super) fn key(prefix: &[u8], id: &EntryId) -> Vec<u8> {
    [prefix, id.owner.as_bytes(), id.key.as_bytes()].join(&0)
}

/// The entry id at the end of a [`key`].
pub(super) fn id_in(key: &[u8]) -> EntryId {
    let mut parts = key
        .rsplit(|byte| *byte == 0)
        .map(|part| String::from_utf8_lossy(part).into_owned());
    EntryId {
        key: parts.next().unwrap_or_default(),
        owner: parts.next().unwrap_or_default(),
    }
}

pub(super) fn label_prefix(label: &str, value: &str) -> Vec<u8> {
    [BY_LABEL, label.as_bytes(), value.as_bytes()].join(&0)
}

pub(super) fn expiry_prefix(at_ms: u64) -> Vec<u8> {
    [BY_EXPIRY, &at_ms.to_be_bytes()].concat()
}

fn root_prefix(cid: &Cid) -> Vec<u8> {
    [BY_ROOT, &cid_prefix(cid)].concat()
}

/// The exclusive upper bound of the keys in which text follows `prefix`. UTF-8 has no byte 255.
pub(super) fn end_of(prefix: &[u8]) -> Vec<u8> {
    [prefix, &[u8::MAX]].concat()
}

/// The row of an entry, and its rows in the indexes.
pub(super) fn rows(entry: &Entry) -> Vec<Row> {
    let mut prefixes = Vec::from_iter(entry.roots().map(|root| root_prefix(&root)));
    if let Some(name) = &entry.name {
        prefixes.push([BY_NAME, name.as_bytes()].concat());
    }
    for (label, value) in &entry.labels {
        prefixes.push(label_prefix(label, value));
    }
    prefixes.extend(entry.expires_ms.map(expiry_prefix));
    if entry.is_pending() {
        prefixes.push(PENDING.to_vec());
    }
    prefixes.extend(copies::index_prefixes(entry));

    let indexed = prefixes
        .iter()
        .map(|prefix| (key(prefix, &entry.id), Vec::new()));
    indexed
        .chain(requests::index_row(entry))
        .chain([(key(ENTRIES, &entry.id), records::encode(entry))])
        .collect()
}

/// Reads a catalog. Two reads may see different versions of it.
#[derive(Clone, Copy)]
pub struct Catalog<'a>(pub &'a dyn StateRead);

impl<R: StateRead> StateReader<R> {
    pub fn catalog(&self) -> Catalog<'_> {
        Catalog(&self.tables)
    }
}

impl Catalog<'_> {
    pub fn get(self, id: &EntryId) -> Result<Option<Entry>, StateError> {
        get(self.0, META, &key(ENTRIES, id))
    }

    /// The ids of the first `limit` entries, of any owner.
    pub fn first(self, limit: usize) -> Result<Vec<EntryId>, StateError> {
        self.under(ENTRIES, limit)
    }

    /// At most `limit` entries of all owners that follow `after`; none only at the end.
    pub fn entries_after(
        self,
        after: Option<&EntryId>,
        limit: usize,
    ) -> Result<Vec<Entry>, StateError> {
        let from = after.map_or_else(
            || ENTRIES.to_vec(),
            |id| [key(ENTRIES, id), vec![0]].concat(),
        );

        let rows = self.0.range(META, &from, Some(&end_of(ENTRIES)), limit)?;
        rows.iter()
            .map(|(_, value)| records::decode(META, value))
            .collect()
    }

    pub fn owned_by(self, owner: &str, limit: usize) -> Result<Vec<EntryId>, StateError> {
        self.under(&key(ENTRIES, &EntryId::new(owner, "")), limit)
    }

    /// The entries that keep a root, the user's first.
    pub fn keeping(self, root: &Cid, limit: usize) -> Result<Vec<Entry>, StateError> {
        self.under(&root_prefix(root), limit)?
            .iter()
            .filter_map(|id| self.get(id).transpose())
            .collect()
    }

    /// As [`Catalog::keeping`], with the entries of jobs and of parts last: a pinned root may have
    /// any number of those.
    pub fn keeping_jobs_last(self, root: &Cid, limit: usize) -> Result<Vec<Entry>, StateError> {
        let mut ids = self.under(&root_prefix(root), usize::MAX)?;
        ids.order_by_key(|id| {
            let owner = Owner::parse(&id.owner);
            (owner.whole().is_some(), owner.is_job())
        });

        ids.iter()
            .take(limit)
            .filter_map(|id| self.get(id).transpose())
            .collect()
    }

    /// The owners of a pinned root, each once. A root without entries is a user's plain pin.
    pub fn owners_of(self, root: &Cid) -> Result<Vec<String>, StateError> {
        let mut owners: Vec<_> = self
            .under(&root_prefix(root), usize::MAX)?
            .into_iter()
            .map(|id| id.owner)
            .collect();
        owners.dedup();

        Ok(if owners.is_empty() {
            vec![USER.into()]
        } else {
            owners
        })
    }

    /// Whether any entry keeps `root`.
    pub fn keeps(self, root: &Cid) -> Result<bool, StateError> {
        Ok(!self.under(&root_prefix(root), 1)?.is_empty())
    }

    /// The entries that wait for copies.
    pub fn pending(self, limit: usize) -> Result<Vec<EntryId>, StateError> {
        self.under(PENDING, limit)
    }

    pub fn expired(self, now_ms: u64, limit: usize) -> Result<Vec<EntryId>, StateError> {
        self.between(BY_EXPIRY, &expiry_prefix(now_ms), limit)
    }

    /// The entry ids in the first `limit` keys that start with `prefix`.
    pub(super) fn under(self, prefix: &[u8], limit: usize) -> Result<Vec<EntryId>, StateError> {
        self.between(prefix, &end_of(prefix), limit)
    }

    fn between(self, from: &[u8], end: &[u8], limit: usize) -> Result<Vec<EntryId>, StateError> {
        Ok(self
            .0
            .range(META, from, Some(end), limit)?
            .iter()
            .map(|(key, _)| id_in(key))
            .collect())
    }
}
