//! Sans-IO: commands on the cluster's pins.

use std::collections::BTreeMap;

use ipfs_kit_base::{Cid, Kind, NodeId};

use crate::model::{MemberState, PinRecord};

use super::{
    MAX_HOLDERS, MAX_PINS,
    apply::EntryContext,
    catalog::{Catalog, Entry, EntryId, USER},
    command::{Event, MAX_PIN_CHANGES, PinChange, Reply},
    error::StateError,
    group::Group,
    reader::{StateReader, get, member_row},
    records::{self, PIN_CIDS, PINS, PinId},
};

/// Key prefix of a CID's pins. The length comes first, so that no prefix starts another.
pub(super) fn cid_prefix(cid: &Cid) -> Vec<u8> {
    let mut out = Vec::with_capacity(2 + cid.encoded_len() + size_of::<PinId>());
    out.extend([0; 2]);
    cid.write_bytes(&mut out)
        .expect("writing to memory cannot fail");

    let length = (out.len() - 2) as u16;
    out[..2].copy_from_slice(&length.to_be_bytes());
    out
}

fn cid_key(cid: &Cid, id: &PinId) -> Vec<u8> {
    let mut key = cid_prefix(cid);
    key.extend(id.0);
    key
}

/// Refuses a command that would exceed [`MAX_PINS`].
pub(super) fn pin_limit_reached() -> Reply {
    Reply::refused(
        Kind::Busy,
        format!("the cluster's limit of {MAX_PINS} pins would be exceeded; remove some pins"),
    )
}

impl PinChange {
    fn id(&self) -> &PinId {
        match self {
            PinChange::Put { id, .. }
            | PinChange::Holders { id, .. }
            | PinChange::Remove { id } => id,
        }
    }
}

impl EntryContext<'_, '_> {
    /// The current members among `holders`, sorted, without duplicates.
    pub(super) fn known_holders(&self, holders: &[NodeId]) -> Result<Vec<NodeId>, StateError> {
        let mut out = Vec::new();
        for node in holders.iter().take(MAX_HOLDERS) {
            if member_row(self.view, *node)?
                .is_some_and(|row| row.member.state != MemberState::Removed)
            {
                out.push(*node);
            }
        }

        out.sort_unstable();
        out.dedup();
        Ok(out)
    }

    pub(super) fn put_pin(&mut self, id: PinId, pin: PinRecord) -> Result<(), StateError> {
        let old = get(self.view, PINS, &id.0)?;
        self.replace_pin(id, old.as_ref(), pin);
        Ok(())
    }

    /// As [`EntryContext::put_pin`], for a caller that has read the old record.
    fn replace_pin(&mut self, id: PinId, old: Option<&PinRecord>, pin: PinRecord) {
        match old {
            Some(old) => self.view.delete(PIN_CIDS, cid_key(&old.cid, &id)),
            None => self.meta.pins += 1,
        }
        self.view.put(PIN_CIDS, cid_key(&pin.cid, &id), Vec::new());
        self.view.put(PINS, id.0, records::encode(&pin));
        self.events.push(Event::PinChanged { id, cid: pin.cid });
    }

    pub(super) fn remove_pin(&mut self, id: PinId, pin: &PinRecord) {
        self.view.delete(PIN_CIDS, cid_key(&pin.cid, &id));
        self.view.delete(PINS, id.0);
        self.meta.pins = self.meta.pins.saturating_sub(1);
        self.events.push(Event::PinChanged { id, cid: pin.cid });
    }

    fn remove_plain_pin(&mut self, id: PinId, pin: &PinRecord) -> Result<(), StateError> {
        // A pin whose number of copies is changing has an older record too.
        let records = StateReader::new(&*self.view).records_of(&pin.cid)?;
        let is_newest = records.last().is_some_and(|(newest, _)| *newest == id);
        self.remove_pin(id, pin);

        if is_newest {
            self.remember_removed(Entry {
                pool: Some(Group::of(&id).pool),
                ..Entry::plain(pin)
            })?;
        }
        Ok(())
    }

    pub(super) fn supersede(&mut self, pins: &[(PinId, PinId)]) -> Result<Reply, StateError> {
        for (id, replacement) in pins {
            let old: Option<PinRecord> = get(self.view, PINS, &id.0)?;
            let new: Option<PinRecord> = get(self.view, PINS, &replacement.0)?;
            if let Some(old) = old
                && new.is_some_and(|new| old.index < new.index)
            {
                self.remove_pin(*id, &old);
            }
        }
        Ok(self.done())
    }

    pub(super) fn pin_batch(&mut self, changes: &[PinChange]) -> Result<Reply, StateError> {
        if changes.len() > MAX_PIN_CHANGES {
            return Ok(Reply::refused(
                Kind::Invalid,
                format!("too many pin changes in one batch: expected at most {MAX_PIN_CHANGES}"),
            ));
        }

        // All or none: every reason to refuse is checked before the first write. A pin may change
        // once in a batch, so its record is read once.
        let mut records: BTreeMap<PinId, Option<PinRecord>> = BTreeMap::new();
        let mut new_pins = 0;
        for change in changes {
            let id = change.id();
            if records.contains_key(id) {
                return Ok(Reply::refused(
                    Kind::Invalid,
                    format!("pin {id} is changed twice in one batch"),
                ));
            }

            let record = get(self.view, PINS, &id.0)?;
            match change {
                PinChange::Put { .. } => new_pins += u64::from(record.is_none()),
                PinChange::Holders { .. } if record.is_none() => {
                    return Ok(Reply::refused(
                        Kind::NotFound,
                        format!("there is no pin {id}"),
                    ));
                }
                _ => {}
            }
            records.insert(*id, record);
        }
        if self.meta.pins + new_pins > MAX_PINS {
            return Ok(pin_limit_reached());
        }

        self.apply_pin_batch(changes, records)
    }

    /// Applies a validated batch. `records` has the current record of each changed pin.
    fn apply_pin_batch(
        &mut self,
        changes: &[PinChange],
        mut records: BTreeMap<PinId, Option<PinRecord>>,
    ) -> Result<Reply, StateError> {
        let catalogued = if self.has_copies_by_cid() {
            self.mirror_batch(changes)?
        } else {
            Default::default()
        };
        let has_entries = !self.has_copies_by_cid() && !Catalog(self.view).first(1)?.is_empty();

        for change in changes {
            if let PinChange::Put { cid, .. } = change {
                self.forget_removed(&EntryId::new(USER, cid))?;
            }
            if has_entries && self.change_plain_pin(change)? {
                // The catalog may have changed records that were read for later changes.
                records.clear();
                continue;
            }

            let id = change.id();
            let old = match records.remove(id) {
                Some(record) => record,
                None => get(self.view, PINS, &id.0)?,
            };
            let index = self.index;
            let time_ms = self.meta.time_ms;
            match (change, old) {
                (PinChange::Put { cid, holders, .. }, old) => {
                    let holders = self.known_holders(holders)?;
                    self.replace_pin(
                        *id,
                        old.as_ref(),
                        PinRecord {
                            cid: *cid,
                            holders,
                            task: None,
                            index,
                            time_ms,
                        },
                    );
                }
                (PinChange::Holders { holders, .. }, Some(old)) => {
                    let holders = self.known_holders(holders)?;
                    self.replace_pin(
                        *id,
                        Some(&old),
                        PinRecord {
                            holders,
                            index,
                            time_ms,
                            ..old.clone()
                        },
                    );
                }
                (PinChange::Remove { .. }, Some(old))
                    if old.task.is_none() && catalogued.contains(&old.cid) => {}
                (PinChange::Remove { .. }, Some(old)) => self.remove_plain_pin(*id, &old)?,
                (_, None) => {}
            }
        }

        self.release(catalogued)?;
        Ok(self.done())
    }
}
