//! Sans-IO: the catalog's rules and entries at feature level 5, where numbers of copies belong to
//! the CID.
//!
//! A master applies these rules to the log entries from before level 6, as masters of that level
//! do. They must not change.

use std::collections::BTreeSet;

use ipfs_kit_base::{Cid, CollectMap, Kind};

use crate::model::PinRecord;
use crate::state::catalog::{
    Catalog, Change, Entry, EntryId, FOLLOWED, RequestState, USER, Writer,
    change::Verdict,
    records::is_catalogued,
    replacement::{already_pinned, no_such_pin},
};
use crate::state::{
    FORGET_BATCH, MAX_PINS, PinChange, Reply, StateError, apply::EntryContext, group::Group,
    pins::pin_limit_reached, reader::get, records::PINS,
};

impl Entry {
    /// Turns the `previous` root into a replaced hold.
    pub(in crate::state) fn upgraded(mut self) -> Entry {
        let Some(cid) = self.previous.take() else {
            return self;
        };
        let mut old = Entry {
            cid,
            pool: None,
            ..self.clone()
        };

        if let Some(request) = &mut old.request {
            // Level 5 stored neither the replaced request's id nor whether it was complete.
            request.state = RequestState::Pinning;
            old.id.key.push_str("-replaced");
            old.created_ms = old.created_ms.saturating_sub(1);
        } else if old.id.owner != FOLLOWED {
            old.id.key = cid.to_string();
        }

        self.replaced = vec![old];
        self
    }

    /// Makes this entry keep the last complete root of `old`, which it replaces.
    fn inherit_root(&mut self, old: &Entry) {
        self.previous = old.roots().next().filter(|root| *root != self.cid);
    }
}

impl Writer<'_, '_> {
    fn apply_at_level_5(&mut self, change: &Change) -> Result<Verdict, StateError> {
        match change {
            Change::Put { entries, .. } => return self.put_at_level_5(entries),
            Change::Update {
                owner, from, to, ..
            } => return self.update_at_level_5(owner, *from, *to),
            Change::Request {
                entry,
                replaces,
                max_pins,
            } => {
                return self.insert_request(
                    entry,
                    replaces.as_deref(),
                    *max_pins,
                    Entry::inherit_root,
                );
            }
            Change::Remove(ids) => ids.iter().try_for_each(|id| self.remove(id))?,
            Change::Follow {
                id,
                from,
                to,
                record,
            } => {
                if let Some(old) = self.catalog().get(id)?.filter(|old| old.cid == *from) {
                    let mut new = Entry {
                        cid: *to,
                        record: record.clone(),
                        ..old.clone()
                    };
                    new.inherit_root(&old);
                    self.insert(&new)?;
                }
            }
            Change::Settle { id, cid, progress } => {
                if let Some(old) = self
                    .catalog()
                    .get(id)?
                    .filter(|old| old.cid == *cid && old.is_pending())
                {
                    let allowance = self.catalog().allowance(&old)?;
                    let request = old
                        .request
                        .map(|request| request.settled(progress, allowance));
                    self.insert(&Entry {
                        previous: None,
                        request,
                        ..old
                    })?;
                }
            }
            // Refused below their feature level.
            Change::Unpin { .. }
            | Change::Withdraw(_)
            | Change::Edit(_)
            | Change::Derive(_)
            | Change::Spread { .. }
            | Change::DropWhole(_) => {}
            Change::Expire { now_ms } => {
                let expired = self
                    .catalog()
                    .expired(self.now_ms.min(*now_ms), FORGET_BATCH)?;
                expired.iter().try_for_each(|id| self.remove(id))?;
            }
        }

        Ok(Ok(()))
    }

    fn put_at_level_5(&mut self, entries: &[Entry]) -> Result<Verdict, StateError> {
        let entries = entries
            .iter()
            .map(|entry| self.merged_at_level_5(entry.clone()))
            .collect::<Result<Vec<_>, _>>()?;
        if let Err(message) = entries.iter().try_for_each(Entry::check) {
            return Ok(Err((Kind::Invalid, message)));
        }

        entries
            .iter()
            .try_for_each(|entry| self.insert(entry))
            .map(Ok)
    }

    fn merged_at_level_5(&self, mut new: Entry) -> Result<Entry, StateError> {
        new.created_ms = self.now_ms;
        new.previous = None;

        if let Some(old) = self.catalog().get(&new.id)? {
            new.inherit_root(&old);
            new.created_ms = old.created_ms;
            new.name = new.name.or(old.name);
            new.record = new.record.or(old.record);
            new.labels = old.labels.into_iter().chain(new.labels).collect_map();
        }

        new.name.take_if(|name| name.is_empty());
        new.labels.retain(|_, value| !value.is_empty());
        Ok(new)
    }

    fn update_at_level_5(
        &mut self,
        owner: &str,
        from: Cid,
        to: Cid,
    ) -> Result<Verdict, StateError> {
        let Some(old) = self.catalog().get(&EntryId::new(owner, from))? else {
            return Ok(no_such_pin(from));
        };

        let mut new = Entry {
            id: EntryId::new(owner, to),
            cid: to,
            ..old.clone()
        };
        if let Some(existing) = self.catalog().get(&new.id)?.filter(|_| from != to) {
            if existing.name.is_some() || !existing.labels.is_empty() || existing.previous.is_some()
            {
                return Ok(already_pinned(to));
            }
            // An update never shortens the life of a pin.
            new.expires_ms = new
                .expires_ms
                .zip(existing.expires_ms)
                .map(|(one, other)| one.max(other));
        }

        new.inherit_root(&old);
        self.remove(&old.id)?;
        self.insert(&new).map(Ok)
    }
}

impl EntryContext<'_, '_> {
    /// Gives each hold of level 5 the numbers of copies of its root.
    pub(super) fn convert_holds(&mut self) -> Result<(), StateError> {
        let mut after = None;
        loop {
            let page = Catalog(self.view).entries_after(after.as_ref(), FORGET_BATCH)?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = Some(last.id.clone());

            let holds = page.iter().flat_map(Entry::history);
            for hold in holds.filter(|hold| hold.pool.is_none()) {
                if let Some((newest, _)) = self.records_of(&hold.cid)?.pop() {
                    Writer::new(self.view, self.meta.time_ms)
                        .assign_pool(&hold.cid, Group::of(&newest).pool)?;
                }
            }
        }
    }

    pub(in crate::state) fn change_catalog_at_level_5(
        &mut self,
        change: &Change,
    ) -> Result<Reply, StateError> {
        let roots: BTreeSet<Cid> = match change {
            Change::Put { entries, .. } => entries.iter().map(|entry| entry.cid).collect(),
            Change::Update { to, .. } | Change::Follow { to, .. } => [*to].into(),
            Change::Request { entry, .. } => [entry.cid].into(),
            _ => BTreeSet::new(),
        };
        let pool = match change {
            Change::Put { pool, .. } => *pool,
            _ => None,
        };
        let from = match change {
            Change::Update { from, .. } | Change::Follow { from, .. } => Some(from),
            _ => None,
        };

        if !roots.is_empty() && self.meta.pins + roots.len() as u64 > MAX_PINS {
            return Ok(pin_limit_reached());
        }

        let inherited = match from {
            Some(from) => self.adopt(from)?.map(|id| Group::of(&id).pool),
            None => None,
        };
        let newest = roots
            .iter()
            .map(|root| self.adopt(root))
            .collect::<Result<Vec<_>, _>>()?;

        let mut writer = Writer::new(self.view, self.meta.time_ms);
        if let Err((kind, message)) = writer.apply_at_level_5(change)? {
            return Ok(Reply::refused(kind, message));
        }
        let released = writer.released;

        let pool = pool.or(inherited.filter(|pool| !pool.is_default()));
        for (cid, newest) in roots.into_iter().zip(newest) {
            let id = pool.unwrap_or_default().pin_id(&cid);
            // Inherited numbers do not replace those that a CID was given.
            let moves = |newest| {
                pool.is_some()
                    && newest != id
                    && (from.is_none() || Group::of(&newest).pool.is_default())
            };
            if newest.is_none_or(moves)
                && (matches!(change, Change::Put { .. }) || Catalog(self.view).keeps(&cid)?)
            {
                self.put_pin(
                    id,
                    PinRecord {
                        cid,
                        holders: Vec::new(),
                        task: None,
                        index: self.index,
                        time_ms: self.meta.time_ms,
                    },
                )?;
            }
        }

        self.release(released)?;
        Ok(self.done())
    }

    /// Carries a batch of plain pins over to the user's entries, for the CIDs that have entries.
    /// Returns the roots to [release](Self::release) after the batch, which itself must not remove
    /// their records.
    pub(in crate::state) fn mirror_batch(
        &mut self,
        changes: &[PinChange],
    ) -> Result<BTreeSet<Cid>, StateError> {
        let mut writer = Writer::new(self.view, self.meta.time_ms);
        let mut added = Vec::new();
        let mut removed = Vec::new();
        if writer.catalog().first(1)?.is_empty() {
            return Ok(BTreeSet::new());
        }

        for change in changes {
            let (id, cid, list) = match change {
                PinChange::Put { id, cid, .. } => (id, Some(*cid), &mut added),
                PinChange::Remove { id } => (
                    id,
                    get(writer.view, PINS, &id.0)?.map(|pin: PinRecord| pin.cid),
                    &mut removed,
                ),
                PinChange::Holders { .. } => continue,
            };
            if let Some(cid) = cid
                && writer.catalog().keeps(&cid)?
                && is_catalogued(id, &cid)
            {
                list.push(cid);
            }
        }

        for cid in &removed {
            writer.remove(&EntryId::new(USER, cid))?;
        }
        for cid in added {
            writer.insert(&writer.merged_at_level_5(Entry::new(USER, cid))?)?;
        }
        Ok(writer.released.into_iter().chain(removed).collect())
    }
}
