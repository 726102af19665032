//! Sans-IO: changes to a catalog. Each is applied atomically or refused.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind, PeerId, dag::parts::Part};

use super::{Catalog, Entry, EntryId, PinEdit, Progress, SeenPin, index};
use crate::state::{FORGET_BATCH, Overlay, StateError, group::Pool, records::META};

/// A command that changes the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Change {
    /// Adds entries. An existing entry keeps its name and labels unless they are given; empty ones
    /// are removed. With a `pool`, the entries get its numbers of copies. An entry whose key names
    /// an author loses neither time nor copies.
    Put {
        entries: Vec<Entry>,
        pool: Option<Pool>,
    },
    /// Removes entries, and their owners' additional pins of the same CIDs. Unknown ids are
    /// ignored.
    Remove(Vec<EntryId>),
    /// Removes an owner's pins of these CIDs, plain ones too: all, or those with this name.
    Unpin {
        owner: String,
        cids: Vec<Cid>,
        name: Option<String>,
    },
    /// Moves an owner's entry to another CID. The name chooses among several.
    Update {
        owner: String,
        from: Cid,
        to: Cid,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    },
    /// Moves the entry of a followed name, if it is still at `from`.
    Follow {
        id: EntryId,
        from: Cid,
        to: Cid,
        record: Option<Bytes>,
    },
    /// Adds a pin request, in place of the owner's request with the key `replaces`.
    Request {
        entry: Box<Entry>,
        replaces: Option<String>,
        max_pins: u64,
    },
    /// Completes a pending entry that is still at `cid`. A pin request fails unless it is fully
    /// copied and within its quota.
    Settle {
        id: EntryId,
        cid: Cid,
        progress: Progress,
    },
    /// Removes some of the entries that have expired by the proposer's clock and by the log's.
    Expire { now_ms: u64 },
    /// Derives the numbers of copies of these roots again, after the cluster's settings have
    /// changed.
    Derive(Vec<Cid>),
    /// Keeps a held root in parts, unless it has some already. `hold` is added first, as by `Put`.
    Spread {
        root: Cid,
        parts: Vec<Part>,
        source: Option<PeerId>,
        hold: Option<Box<(Entry, Option<Pool>)>>,
    },
    /// Drops the whole copies of spread roots. A root is skipped unless its newest record still has
    /// the given log index.
    DropWhole(Vec<(Cid, u64)>),
    /// Removes exactly these pins, unless one of them has changed. Those that are gone are ignored.
    Withdraw(Vec<SeenPin>),
    /// Gives a pin other details or another root, unless it has changed.
    Edit(Box<PinEdit>),
}

/// Whether a change is accepted; the error has the kind and message of the refusal.
pub(crate) type Verdict = Result<(), (Kind, String)>;

/// Applies changes to the entries of a catalog and their indexes.
pub struct Writer<'v, 'o> {
    pub(in crate::state) view: &'v mut Overlay<'o>,
    pub(in crate::state) now_ms: u64,
    /// The roots that have lost an entry. Other entries may still keep them.
    pub released: BTreeSet<Cid>,
}

impl<'v, 'o> Writer<'v, 'o> {
    pub fn new(view: &'v mut Overlay<'o>, now_ms: u64) -> Self {
        Writer {
            view,
            now_ms,
            released: BTreeSet::new(),
        }
    }

    pub(in crate::state) fn catalog(&self) -> Catalog<'_> {
        Catalog(&*self.view)
    }

    pub fn apply(&mut self, change: &Change) -> Result<Verdict, StateError> {
        match change {
            Change::Put { entries, pool } => return self.put(entries, *pool),
            Change::Update {
                owner,
                from,
                to,
                name,
            } => return self.update(owner, *from, *to, name.as_deref()),
            Change::Request {
                entry,
                replaces,
                max_pins,
            } => {
                return self.request(entry, replaces.as_deref(), *max_pins);
            }
            Change::Edit(edit) => return self.edit(edit),
            Change::Withdraw(pins) => self.withdraw_all(pins)?,
            Change::Remove(ids) => self.unpin(ids, None)?,
            Change::Unpin { owner, cids, name } => {
                let ids: Vec<EntryId> = cids.iter().map(|cid| EntryId::new(owner, cid)).collect();
                self.unpin(&ids, name.as_deref())?;
            }
            Change::Follow {
                id,
                from,
                to,
                record,
            } => self.follow(id, *from, *to, record.clone())?,
            Change::Settle { id, cid, progress } => self.settle(id, *cid, progress)?,
            Change::Expire { now_ms } => {
                for id in self
                    .catalog()
                    .expired(self.now_ms.min(*now_ms), FORGET_BATCH)?
                {
                    self.withdraw(&id)?;
                }
            }
            // These concern pin records, which `EntryContext::change_catalog` updates.
            Change::Derive(_) | Change::Spread { .. } | Change::DropWhole(_) => {}
        }
        Ok(Ok(()))
    }

    /// Adds an exported entry unchanged, unless its id is taken.
    pub fn import(&mut self, entry: &Entry) -> Result<(), StateError> {
        if self.catalog().get(&entry.id)?.is_some() {
            Ok(())
        } else {
            self.insert(entry)
        }
    }

    pub(in crate::state) fn insert(&mut self, entry: &Entry) -> Result<(), StateError> {
        self.remove(&entry.id)?;

        for (key, value) in index::rows(entry) {
            self.view.put(META, key, value);
        }
        self.count_pools(entry, u64::saturating_add)?;
        self.account_for(entry, u64::saturating_add)
    }

    pub(in crate::state) fn remove(&mut self, id: &EntryId) -> Result<(), StateError> {
        let Some(entry) = self.catalog().get(id)? else {
            return Ok(());
        };

        for (key, _) in index::rows(&entry) {
            self.view.delete(META, key);
        }
        self.released.extend(entry.roots());
        self.count_pools(&entry, u64::saturating_sub)?;
        self.account_for(&entry, u64::saturating_sub)
    }
}
