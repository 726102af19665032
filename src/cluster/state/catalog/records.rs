//! Sans-IO: keeps the cluster's pin records, which the members copy, in step with its catalog.

use std::collections::BTreeSet;

use super::{Catalog, Change, Entry, EntryId, USER, Writer};
use crate::base::{Cid, Kind};
use crate::cluster::model::PinRecord;
use crate::cluster::state::{
    MAX_PINS, PinChange, PinId, Reply, StateError, StateRead, StateReader, apply::EntryContext, group::Group,
    reader::get, records::PINS,
};

impl<R: StateRead> StateReader<R> {
    /// The cluster's pins of a CID, the newest last; results of tasks are not among them.
    pub(crate) fn records_of(&self, cid: &Cid) -> Result<Vec<(PinId, PinRecord)>, StateError> {
        let mut pins = Vec::new();
        for id in self.pin_ids_of(cid)?.into_iter().filter(|id| is_catalogued(id, cid)) {
            pins.extend(self.pin(&id)?.map(|pin| (id, pin)));
        }
        pins.sort_by_key(|(_, pin)| pin.index);
        Ok(pins)
    }
}

/// The ids of tasks' results do not follow from their CIDs.
fn is_catalogued(id: &PinId, cid: &Cid) -> bool {
    Group::of(id).pool.pin_id(cid) == *id
}

impl Entry {
    /// The entry that a record without any stands for.
    pub fn plain(pin: &PinRecord) -> Entry {
        Entry { created_ms: pin.time_ms, ..Entry::new(USER, pin.cid) }
    }
}

impl EntryContext<'_, '_> {
    pub(in crate::cluster::state) fn change_catalog(&mut self, change: &Change) -> Result<Reply, StateError> {
        let (roots, pool, from): (BTreeSet<Cid>, _, _) = match change {
            Change::Put { entries, pool } => (entries.iter().map(|entry| entry.cid).collect(), *pool, None),
            Change::Update { from, to, .. } | Change::Follow { from, to, .. } => ([*to].into(), None, Some(from)),
            Change::Request { entry, .. } => ([entry.cid].into(), None, None),
            Change::Remove(_) | Change::Settle { .. } | Change::Expire { .. } => Default::default(),
        };
        if !roots.is_empty() && self.meta.pins + roots.len() as u64 > MAX_PINS {
            return Ok(Reply::refused(Kind::Busy, format!("the cluster has room for {MAX_PINS} pins")));
        }
        let inherited = from.map(|from| self.adopt(from)).transpose()?.flatten().map(|id| Group::of(&id).pool);
        let newest = roots.iter().map(|root| self.adopt(root)).collect::<Result<Vec<_>, _>>()?;
        let mut writer = Writer::new(self.view, self.meta.time_ms);
        if let Err((kind, message)) = writer.apply(change)? {
            return Ok(Reply::refused(kind, message));
        }
        let released = writer.released;
        let pool = pool.or(inherited.filter(|pool| !pool.is_default()));
        for (cid, newest) in roots.into_iter().zip(newest) {
            let id = pool.unwrap_or_default().pin_id(&cid);
            // Inherited numbers do not replace those that a CID was given.
            let moves =
                |newest| pool.is_some() && newest != id && (from.is_none() || Group::of(&newest).pool.is_default());
            if newest.is_none_or(moves) && (matches!(change, Change::Put { .. }) || Catalog(self.view).keeps(&cid)?) {
                let (index, time_ms) = (self.index, self.meta.time_ms);
                self.put_pin(id, PinRecord { cid, holders: Vec::new(), task: None, index, time_ms })?;
            }
        }
        self.release(released)?;
        Ok(self.done())
    }

    /// Gives a plain pin its entry, so that it outlasts those of other owners. Returns the CID's newest record.
    fn adopt(&mut self, cid: &Cid) -> Result<Option<PinId>, StateError> {
        let Some((id, pin)) = self.records_of(cid)?.pop() else { return Ok(None) };
        if !Catalog(self.view).keeps(cid)? {
            Writer::new(self.view, pin.time_ms).insert(&Entry::plain(&pin))?;
        }
        Ok(Some(id))
    }

    /// Removes the records of those roots that no entry keeps.
    pub(in crate::cluster::state) fn release(&mut self, roots: BTreeSet<Cid>) -> Result<(), StateError> {
        for root in roots {
            if !Catalog(self.view).keeps(&root)? {
                self.records_of(&root)?.iter().for_each(|(id, pin)| self.remove_pin(*id, pin));
            }
        }
        Ok(())
    }

    /// Carries a batch of plain pins over to the user's entries, for the CIDs that have entries. Returns the roots to
    /// [release](Self::release) after the batch, which itself must not remove their records.
    pub(in crate::cluster::state) fn mirror_batch(
        &mut self,
        changes: &[PinChange],
    ) -> Result<BTreeSet<Cid>, StateError> {
        let (mut writer, mut added, mut removed) = (Writer::new(self.view, self.meta.time_ms), Vec::new(), Vec::new());
        if writer.catalog().first(1)?.is_empty() {
            return Ok(BTreeSet::new());
        }
        for change in changes {
            let (id, cid, list) = match change {
                PinChange::Put { id, cid, .. } => (id, Some(*cid), &mut added),
                PinChange::Remove { id } => {
                    (id, get(writer.view, PINS, &id.0)?.map(|pin: PinRecord| pin.cid), &mut removed)
                }
                PinChange::Holders { .. } => continue,
            };
            if let Some(cid) = cid
                && writer.catalog().keeps(&cid)?
                && is_catalogued(id, &cid)
            {
                list.push(cid);
            }
        }
        removed.iter().try_for_each(|cid| writer.remove(&EntryId::new(USER, cid)))?;
        for cid in added {
            writer.insert(&writer.merged(Entry::new(USER, cid))?)?;
        }
        Ok(writer.released.into_iter().chain(removed).collect())
    }

    fn records_of(&self, cid: &Cid) -> Result<Vec<(PinId, PinRecord)>, StateError> {
        StateReader::new(&*self.view).records_of(cid)
    }
}
