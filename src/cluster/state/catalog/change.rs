//! Sans-IO: the changes of a catalog. Each is applied whole or refused.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Catalog, Entry, EntryId, Progress, index};
use crate::base::{Cid, Kind};
use crate::cluster::state::{FORGET_BATCH, Overlay, StateError, group::Pool, records::META};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Change {
    /// Adds entries. An existing one keeps the name and the labels that are not given; empty ones are removed. With a
    /// `pool`, the CIDs get its numbers of copies.
    Put { entries: Vec<Entry>, pool: Option<Pool> },
    /// Removes entries; unknown ones are no error.
    Remove(Vec<EntryId>),
    /// Moves an owner's entry to another CID.
    Update { owner: String, from: Cid, to: Cid },
    /// Moves the entry of a followed name, if it is still at `from`.
    Follow { id: EntryId, from: Cid, to: Cid, record: Option<Bytes> },
    /// Adds a pin request, in place of the owner's request with the key `replaces`.
    Request { entry: Box<Entry>, replaces: Option<String>, max_pins: u64 },
    /// Ends the wait of an entry that is still at `cid`. A request fails unless it is complete and within its quota.
    Settle { id: EntryId, cid: Cid, progress: Progress },
    /// Removes some of the entries that have expired by the proposer's clock and by the log's.
    Expire { now_ms: u64 },
}

/// The reason if a change is refused.
pub type Verdict = Result<(), (Kind, String)>;

/// Applies changes.
pub struct Writer<'v, 'o> {
    pub(super) view: &'v mut Overlay<'o>,
    pub(super) now_ms: u64,
    /// The roots that have lost an entry. Others may still keep them.
    pub released: BTreeSet<Cid>,
}

impl<'v, 'o> Writer<'v, 'o> {
    pub fn new(view: &'v mut Overlay<'o>, now_ms: u64) -> Self {
        Writer { view, now_ms, released: BTreeSet::new() }
    }

    pub(super) fn catalog(&self) -> Catalog<'_> {
        Catalog(&*self.view)
    }

    pub fn apply(&mut self, change: &Change) -> Result<Verdict, StateError> {
        match change {
            Change::Put { entries, .. } => return self.put(entries),
            Change::Update { owner, from, to } => return self.update(owner, *from, *to),
            Change::Request { entry, replaces, max_pins } => {
                return self.request(entry, replaces.as_deref(), *max_pins);
            }
            Change::Remove(ids) => ids.iter().try_for_each(|id| self.remove(id))?,
            Change::Follow { id, from, to, record } => {
                if let Some(old) = self.catalog().get(id)?.filter(|old| old.cid == *from) {
                    let mut new = Entry { cid: *to, record: record.clone(), ..old.clone() };
                    new.succeed(&old);
                    self.insert(&new)?;
                }
            }
            Change::Settle { id, cid, progress } => {
                if let Some(old) = self.catalog().get(id)?.filter(|old| old.cid == *cid && old.is_pending()) {
                    let allowance = self.catalog().allowance(&old)?;
                    let request = old.request.map(|request| request.settled(progress, allowance));
                    self.insert(&Entry { previous: None, request, ..old })?;
                }
            }
            Change::Expire { now_ms } => {
                let expired = self.catalog().expired(self.now_ms.min(*now_ms), FORGET_BATCH)?;
                expired.iter().try_for_each(|id| self.remove(id))?;
            }
        }
        Ok(Ok(()))
    }

    fn put(&mut self, entries: &[Entry]) -> Result<Verdict, StateError> {
        let entries = entries.iter().map(|entry| self.merged(entry.clone())).collect::<Result<Vec<_>, _>>()?;
        if let Err(why) = entries.iter().try_for_each(Entry::check) {
            return Ok(Err((Kind::Invalid, why)));
        }
        entries.iter().try_for_each(|entry| self.insert(entry)).map(Ok)
    }

    pub(super) fn merged(&self, mut new: Entry) -> Result<Entry, StateError> {
        (new.created_ms, new.previous) = (self.now_ms, None);
        if let Some(old) = self.catalog().get(&new.id)? {
            new.succeed(&old);
            (new.created_ms, new.name, new.record) = (old.created_ms, new.name.or(old.name), new.record.or(old.record));
            new.labels = old.labels.into_iter().chain(new.labels).collect();
        }
        new.name.take_if(|name| name.is_empty());
        new.labels.retain(|_, value| !value.is_empty());
        Ok(new)
    }

    fn update(&mut self, owner: &str, from: Cid, to: Cid) -> Result<Verdict, StateError> {
        let Some(old) = self.catalog().get(&EntryId::new(owner, from))? else {
            let why = format!("the cluster has no such pin of {from}; 'ipfs-kit cluster pin ls' lists its pins");
            return Ok(Err((Kind::NotFound, why)));
        };
        let mut new = Entry { id: EntryId::new(owner, to), cid: to, ..old.clone() };
        if let Some(existing) = self.catalog().get(&new.id)?.filter(|_| from != to) {
            if existing.name.is_some() || !existing.labels.is_empty() || existing.previous.is_some() {
                let why = format!("{to} has a pin of its own, which this would overwrite; remove one of the two pins");
                return Ok(Err((Kind::Conflict, why)));
            }
            // An update shortens the life of no pin.
            new.expires_ms = new.expires_ms.zip(existing.expires_ms).map(|(one, other)| one.max(other));
        }
        new.succeed(&old);
        self.remove(&old.id)?;
        self.insert(&new).map(Ok)
    }

    pub(super) fn insert(&mut self, entry: &Entry) -> Result<(), StateError> {
        self.remove(&entry.id)?;
        index::rows(entry).into_iter().for_each(|(key, value)| self.view.put(META, key, value));
        self.account_for(entry, u64::saturating_add)
    }

    pub(super) fn remove(&mut self, id: &EntryId) -> Result<(), StateError> {
        let Some(entry) = self.catalog().get(id)? else { return Ok(()) };
        index::rows(&entry).into_iter().for_each(|(key, _)| self.view.delete(META, key));
        self.released.extend(entry.roots());
        self.account_for(&entry, u64::saturating_sub)
    }
}
