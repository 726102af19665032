//! Sans-IO: remembers the pins that users have removed, so that they can be brought back with their
//! names, labels and copies. These rows keep no content.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Catalog, Change, Entry, EntryId, Owner};
use crate::state::{StateError, apply::EntryContext, rows::Table};

/// How long a removed pin is remembered, in milliseconds.
const REMEMBERED_MS: u64 = 7 * 86_400_000;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct RemovedPin {
    pub entry: Entry,
    pub removed_ms: u64,
}

impl RemovedPin {
    pub fn is_remembered_at(&self, now_ms: u64) -> bool {
        now_ms < self.removed_ms.saturating_add(REMEMBERED_MS)
    }
}

/// The last removal of each pin that has not been added since.
pub struct RemovedPins;

impl Table for RemovedPins {
    const NAME: &str = "removed-pins";
    type Row = RemovedPin;

    fn expires_ms(pin: &RemovedPin) -> Option<u64> {
        Some(pin.removed_ms.saturating_add(REMEMBERED_MS))
    }
}

impl RemovedPins {
    /// An id may be longer than the key of a row.
    pub fn key_for(id: &EntryId) -> String {
        let hash = Sha256::digest([&id.owner, "\0", &id.key].concat());
        HEXLOWER.encode(&hash[..16])
    }
}

impl Entry {
    /// Whether this is a pin that users add and remove by hand. Versions, jobs and pin requests are
    /// brought back by other means, if at all.
    pub fn is_users(&self) -> bool {
        match Owner::parse(&self.id.owner) {
            Owner::User | Owner::Followed => true,
            Owner::Named(_) => !self.is_upload() && !self.is_of_backup(),
            _ => false,
        }
    }
}

impl EntryContext<'_, '_> {
    /// The users' pins that a change is about to remove.
    pub(super) fn pins_removed_by(&self, change: &Change) -> Result<Vec<Entry>, StateError> {
        let catalog = Catalog(&*self.view);
        let mut pins = Vec::new();
        match change {
            _ if !self.can_undo_removals() => {}
            Change::Remove(ids) => {
                for id in ids {
                    pins.extend(catalog.pins_at(id, None)?);
                }
            }
            Change::Withdraw(seen) => {
                for pin in seen {
                    pins.extend(catalog.get(&pin.id)?);
                }
            }
            Change::Unpin { owner, cids, name } => {
                for cid in cids {
                    pins.extend(catalog.pins_at(&EntryId::new(owner, cid), name.as_deref())?);
                }
            }
            _ => {}
        }

        pins.retain(Entry::is_users);
        Ok(pins)
    }

    pub(in crate::state) fn remember_removed(&mut self, entry: Entry) -> Result<(), StateError> {
        if !self.can_undo_removals() {
            return Ok(());
        }

        let removed_ms = self.meta.time_ms;
        self.delete_expired_rows(removed_ms)?;

        // The holds that it was to replace have come back.
        let entry = Entry {
            replaced: Vec::new(),
            previous: None,
            ..entry
        };
        let key = RemovedPins::key_for(&entry.id);
        self.put_row(&RemovedPins::write(
            &key,
            Some(&RemovedPin { entry, removed_ms }),
        ))
    }

    /// Call it when the pin with this id is added.
    pub(in crate::state) fn forget_removed(&mut self, id: &EntryId) -> Result<(), StateError> {
        if !self.can_undo_removals() {
            return Ok(());
        }
        self.delete_row(&RemovedPins::path(&RemovedPins::key_for(id)))
    }
}
