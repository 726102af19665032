//! Sans-IO: keeps the cluster's pin records, which the members copy, in step with its catalog.

use std::collections::BTreeSet;

use ipfs_kit_base::{Cid, Kind, OrderBy};

use super::{Catalog, Change, Entry, EntryId, FOLLOWED, USER, Writer, spread};
use crate::model::PinRecord;
use crate::state::{
    MAX_PINS, PinChange, PinId, Reply, StateError, StateRead, StateReader,
    apply::EntryContext,
    group::{Group, Pool},
    pins::pin_limit_reached,
    reader::get,
    records::PINS,
};

impl<R: StateRead> StateReader<R> {
    /// The cluster's pins of a CID, the newest last; results of tasks are not among them.
    pub fn records_of(&self, cid: &Cid) -> Result<Vec<(PinId, PinRecord)>, StateError> {
        let mut pins = Vec::new();
        for id in self
            .pin_ids_of(cid)?
            .into_iter()
            .filter(|id| is_catalogued(id, cid))
        {
            pins.extend(self.pin(&id)?.map(|pin| (id, pin)));
        }

        pins.order_by_key(|(_, pin)| pin.index);
        Ok(pins)
    }
}

/// Whether a pin record belongs to the catalog. Task results do not: their ids are not derived from
/// their CIDs.
pub(in crate::state) fn is_catalogued(id: &PinId, cid: &Cid) -> bool {
    Group::of(id).pool.pin_id(cid) == *id
}

/// The roots that a change may pin.
fn added_roots(change: &Change) -> BTreeSet<Cid> {
    match change {
        Change::Put { entries, .. } => entries.iter().map(|entry| entry.cid).collect(),
        Change::Update { to, .. } | Change::Follow { to, .. } => [*to].into(),
        Change::Request { entry, .. } => [entry.cid].into(),
        Change::Edit(edit) => edit.to.into_iter().collect(),
        _ => BTreeSet::new(),
    }
}

/// The roots that a change adds without any details, as users do to have missing copies retried.
fn bare_roots(change: &Change) -> BTreeSet<Cid> {
    let Change::Put { entries, .. } = change else {
        return BTreeSet::new();
    };
    let is_bare = |entry: &&Entry| {
        let has_details =
            entry.name.is_some() || !entry.labels.is_empty() || entry.expires_ms.is_some();
        entry.id.is_authored() && entry.id.owner == USER && !has_details
    };
    entries.iter().filter(is_bare).map(|pin| pin.cid).collect()
}

impl Entry {
    /// The implied entry of a plain pin, which is a record without entries.
    pub fn plain(pin: &PinRecord) -> Entry {
        Entry {
            created_ms: pin.time_ms,
            ..Entry::new(USER, pin.cid)
        }
    }

    /// As [`Entry::plain`], with the numbers of copies that the record's id names.
    pub fn plain_at(id: &PinId, pin: &PinRecord) -> Entry {
        Entry {
            pool: Some(Group::of(id).pool),
            ..Entry::plain(pin)
        }
    }
}

impl EntryContext<'_, '_> {
    pub(in crate::state) fn change_catalog(
        &mut self,
        change: &Change,
    ) -> Result<Reply, StateError> {
        if self.has_copies_by_cid() {
            return self.change_catalog_at_level_5(change);
        }

        if let Some(whole) = spread::touched_whole(change) {
            let message = format!(
                "cannot change the parts of {whole} directly; change or remove its pins instead"
            );
            return Ok(Reply::refused(Kind::Invalid, message));
        }

        let reply = match change {
            Change::Spread {
                root,
                parts,
                source,
                hold,
            } => self.spread(*root, parts, *source, hold.as_deref())?,
            Change::DropWhole(roots) => self.drop_whole(roots)?,
            _ => self.change_holds(change)?,
        };
        self.update_outdated_parts()?;
        Ok(reply)
    }

    /// Changes entries, and derives the records of their roots.
    pub(super) fn change_holds(&mut self, change: &Change) -> Result<Reply, StateError> {
        let mut roots = added_roots(change);
        if !roots.is_empty() && self.meta.pins + roots.len() as u64 > MAX_PINS {
            return Ok(pin_limit_reached());
        }

        if let Err((kind, message)) = StateReader::new(&*self.view).check_revisions(change)? {
            return Ok(Reply::refused(kind, message));
        }

        // The change has to see every hold of its roots as an entry with numbers of copies.
        roots.extend(self.other_roots(change)?);
        for root in &roots {
            if let Some(newest) = self.adopt(root)? {
                Writer::new(self.view, self.meta.time_ms)
                    .assign_pool(root, Group::of(&newest).pool)?;
            }
        }

        let removed = self.pins_removed_by(change)?;
        let mut writer = Writer::new(self.view, self.meta.time_ms);
        if let Err((kind, message)) = writer.apply(change)? {
            return Ok(Reply::refused(kind, message));
        }
        roots.append(&mut writer.released);

        for entry in removed {
            self.remember_removed(entry)?;
        }
        if let Change::Put { entries, .. } = change {
            for entry in entries {
                self.forget_removed(&entry.id)?;
            }
        }

        let settings = Catalog(self.view).default_copies()?;
        let bare = bare_roots(change);
        for root in &roots {
            if let Some(pool) = Catalog(self.view).pool_to_move_to(root, settings)? {
                self.put_record(*root, pool)?;
            } else if bare.contains(root)
                && let Some((newest, _)) = self.records_of(root)?.pop()
            {
                // A new record makes the holders retry missing copies.
                self.put_record(*root, Group::of(&newest).pool)?;
            }
        }

        self.release(roots)?;
        Ok(self.done())
    }

    /// The roots, beside the added ones, whose plain pins or numbers of copies a change depends on.
    fn other_roots(&self, change: &Change) -> Result<Vec<Cid>, StateError> {
        match change {
            Change::Update { from, .. } | Change::Follow { from, .. } => Ok(vec![*from]),
            Change::Unpin { cids, .. } | Change::Derive(cids) => Ok(cids.clone()),
            Change::Put { entries, .. } => {
                let mut roots = Vec::new();
                for followed in entries.iter().filter(|entry| entry.id.owner == FOLLOWED) {
                    roots.extend(Catalog(&*self.view).get(&followed.id)?.map(|old| old.cid));
                }
                Ok(roots)
            }
            _ => Ok(change.seen_pins().iter().map(|pin| pin.cid).collect()),
        }
    }

    /// Makes the record in `pool` the root's newest. Older records are removed once it is fully
    /// copied.
    fn put_record(&mut self, cid: Cid, pool: Pool) -> Result<(), StateError> {
        let record = PinRecord {
            cid,
            holders: Vec::new(),
            task: None,
            index: self.index,
            time_ms: self.meta.time_ms,
        };
        let id = pool.pin_id(&cid);

        // Records are ordered by their log index, and several changes can share one log entry.
        for (other_id, other) in self.records_of(&cid)? {
            if other_id != id && other.index == self.index {
                self.put_pin(
                    other_id,
                    PinRecord {
                        index: self.index - 1,
                        ..other
                    },
                )?;
            }
        }

        self.outdate_parts(&cid)?;
        self.put_pin(id, record)
    }

    /// Applies a change of a user's plain pin if its CID has entries, so that it weakens no hold.
    /// Returns false for a change that concerns one record only.
    pub(in crate::state) fn change_plain_pin(
        &mut self,
        change: &PinChange,
    ) -> Result<bool, StateError> {
        match change {
            PinChange::Put { id, cid, .. } if is_catalogued(id, cid) => {
                self.add_plain_pin(*cid, Group::of(id).pool)
            }
            PinChange::Remove { id } => match get::<PinRecord>(self.view, PINS, &id.0)? {
                Some(pin)
                    if is_catalogued(id, &pin.cid) && Catalog(self.view).keeps(&pin.cid)? =>
                {
                    self.change_catalog(&Change::Remove(vec![EntryId::new(USER, pin.cid)]))?;
                    Ok(true)
                }
                _ => Ok(false),
            },
            _ => Ok(false),
        }
    }

    fn add_plain_pin(&mut self, cid: Cid, requested: Pool) -> Result<bool, StateError> {
        if !Catalog(self.view).keeps(&cid)? {
            return Ok(false);
        }

        let current = self
            .records_of(&cid)?
            .pop()
            .map(|(id, _)| Group::of(&id).pool)
            .unwrap_or_default();
        let settings = Catalog(self.view).default_copies()?;

        let mut writer = Writer::new(self.view, self.meta.time_ms);
        writer.assign_pool(&cid, current)?;
        let hold = writer.merged(&Entry::new(USER, cid), Some(requested), settings)?;
        writer.insert(&hold)?;
        let pool = writer
            .catalog()
            .pool_to_move_to(&cid, settings)?
            .unwrap_or(current);

        // Written even if the pool is unchanged: a new record makes the holders retry missing
        // copies.
        self.put_record(cid, pool)?;
        self.update_outdated_parts()?;
        Ok(true)
    }

    /// Gives a plain pin an entry, so that it survives the removal of other owners' entries.
    /// Returns the id of the CID's newest record.
    pub(in crate::state) fn adopt(&mut self, cid: &Cid) -> Result<Option<PinId>, StateError> {
        let Some((id, pin)) = self.records_of(cid)?.pop() else {
            return Ok(None);
        };
        if !Catalog(self.view).keeps(cid)? {
            Writer::new(self.view, pin.time_ms).insert(&Entry::plain(&pin))?;
        }
        Ok(Some(id))
    }

    /// Removes the records of those roots that no entry keeps.
    pub(in crate::state) fn release(&mut self, roots: BTreeSet<Cid>) -> Result<(), StateError> {
        for root in roots {
            if !Catalog(self.view).keeps(&root)? {
                for (id, pin) in self.records_of(&root)? {
                    self.remove_pin(id, &pin);
                }
                self.outdate_parts(&root)?;
            }
        }
        Ok(())
    }

    pub(in crate::state) fn records_of(
        &self,
        cid: &Cid,
    ) -> Result<Vec<(PinId, PinRecord)>, StateError> {
        StateReader::new(&*self.view).records_of(cid)
    }
}
