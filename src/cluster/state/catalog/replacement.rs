//! Sans-IO: replaces one hold by another: `pin update`, a followed name that moves, a replaced pin
//! request.
//!
//! The new hold carries the old one, which keeps its root. The old hold is released when the new
//! root is fully copied, and restored when the new hold fails or is withdrawn.

use std::mem;

use bytes::Bytes;

use ipfs_kit_base::{Cid, Kind};

use super::{Entry, EntryId, FOLLOWED, Progress, RequestState, Writer, change::Verdict};
use crate::state::StateError;

/// The most holds that one replacement carries: the last that is known to be complete, and the
/// newest ones.
const MAX_REPLACED: usize = 8;

/// Refuses an update whose old root is not pinned by the owner.
pub(in crate::state) fn no_such_pin(from: Cid) -> Verdict {
    let message = format!(
        "the cluster has no such pin of {from}; run `ipfs-kit cluster pin ls` to list its pins"
    );
    Err((Kind::NotFound, message))
}

/// Refuses an update that would overwrite the owner's pin of the new root.
pub(in crate::state) fn already_pinned(to: Cid) -> Verdict {
    let message =
        format!("the update would overwrite an existing pin of {to}; remove one of the two pins");
    Err((Kind::Conflict, message))
}

impl Entry {
    /// The holds that this entry replaces, followed by the entry itself.
    pub fn history(&self) -> Vec<Entry> {
        let mut entry = self.clone().upgraded();
        let mut holds = mem::take(&mut entry.replaced);
        holds.push(entry);
        holds
    }

    /// Makes this entry carry `old` and the holds that `old` replaces.
    pub(in crate::state) fn replace(&mut self, old: &Entry) {
        self.replaced = old.history();

        // A name may move faster than its content is copied, and no command has acknowledged the
        // roots in between.
        if self.id.owner == FOLLOWED {
            self.replaced.truncate(1);
        }

        self.replaced.retain(|hold| hold.cid != self.cid);
        if self.replaced.len() > MAX_REPLACED {
            self.replaced.remove(1);
        }
    }

    /// As [`Entry::replace`], for pin requests. Only the oldest of a series is kept: no other can
    /// have been `pinned` or counts for the quota.
    pub(super) fn replace_request(&mut self, old: &Entry) {
        self.replaced = old.history();
        self.replaced.truncate(1);
        self.replaced
            .retain(|hold| !hold.is_request_in(RequestState::Failed));
    }
}

impl Writer<'_, '_> {
    pub(in crate::state) fn update(
        &mut self,
        owner: &str,
        from: Cid,
        to: Cid,
        name: Option<&str>,
    ) -> Result<Verdict, StateError> {
        let pins = self.catalog().pins_at(&EntryId::new(owner, from), name)?;
        let old = match pins.as_slice() {
            [old] => old,
            [] => return Ok(no_such_pin(from)),
            several => {
                let message = format!(
                    "{from} has {} pins; choose one with `--name` (`ipfs-kit why {from}` lists \
                     them)",
                    several.len()
                );
                return Ok(Err((Kind::Conflict, message)));
            }
        };
        if from == to {
            return Ok(Ok(()));
        }

        let mut new = Entry {
            id: EntryId::new(owner, to),
            cid: to,
            previous: None,
            ..old.clone()
        };
        new.replace(old);

        let existing = self.catalog().get(&new.id)?;
        let has_details =
            |pin: &Entry| pin.name.is_some() || !pin.labels.is_empty() || pin.is_replacement();
        if existing.as_ref().is_some_and(has_details)
            || self.catalog().get(&new.additional_id())?.is_some()
        {
            return Ok(already_pinned(to));
        }

        // The owner's bare pin of the new root becomes this pin, and loses neither time nor copies.
        if let Some(existing) = existing {
            new.strengthen(&existing, self.catalog().default_copies()?);
        }

        self.remove(&old.id)?;
        self.insert(&new).map(Ok)
    }

    pub(super) fn follow(
        &mut self,
        id: &EntryId,
        from: Cid,
        to: Cid,
        record: Option<Bytes>,
    ) -> Result<(), StateError> {
        let Some(old) = self.catalog().get(id)?.filter(|old| old.cid == from) else {
            return Ok(());
        };

        let mut new = Entry {
            cid: to,
            record,
            previous: None,
            ..old.clone()
        };
        new.replace(&old);
        self.insert(&new)
    }

    /// Completes a pending entry: releases the holds that it replaces, or restores them if it has
    /// failed.
    pub(super) fn settle(
        &mut self,
        id: &EntryId,
        cid: Cid,
        progress: &Progress,
    ) -> Result<(), StateError> {
        let pending = self
            .catalog()
            .get(id)?
            .filter(|entry| entry.cid == cid && entry.is_pending());
        let Some(mut entry) = pending.map(Entry::upgraded) else {
            return Ok(());
        };
        // Only a request can fail.
        if entry.request.is_none() && !progress.is_complete {
            return Ok(());
        }

        let allowance = self.catalog().allowance(&entry)?;
        let replaced = mem::take(&mut entry.replaced);
        entry.request = entry
            .request
            .map(|request| request.settled(progress, allowance));
        self.insert(&entry)?;

        if entry.is_request_in(RequestState::Failed) {
            self.restore(replaced)
        } else {
            Ok(())
        }
    }

    /// Removes an entry, and restores the holds that it was to replace.
    pub(super) fn withdraw(&mut self, id: &EntryId) -> Result<(), StateError> {
        let Some(entry) = self.catalog().get(id)? else {
            return Ok(());
        };
        self.remove(id)?;

        // The user removes a followed name, not one of its roots.
        if id.owner == FOLLOWED {
            Ok(())
        } else {
            self.restore(entry.upgraded().replaced)
        }
    }

    /// Reinserts the newest of `holds`, as the replacement of the others.
    fn restore(&mut self, mut holds: Vec<Entry>) -> Result<(), StateError> {
        while let Some(mut hold) = holds.pop() {
            if hold.id.is_authored() {
                // Its author may have added it again meanwhile.
                if let Some(mut added) = self.catalog().get(&hold.id)? {
                    added.strengthen(&hold, self.catalog().default_copies()?);
                    self.insert(&added)?;
                    continue;
                }
            } else if hold.request.is_none() {
                // Its owner may have pinned the CID again meanwhile. Under the same name, the later
                // add counts.
                let first_id = EntryId::new(&hold.id.owner, hold.cid);
                let namesakes = self.catalog().pins_at(&first_id, Some(hold.name()))?;
                if namesakes.iter().any(|pin| !pin.id.is_authored()) {
                    continue;
                }
                if self.catalog().get(&hold.id)?.is_some() {
                    hold.id = hold.additional_id();
                }
            }

            return self.insert(&Entry {
                replaced: holds,
                ..hold
            });
        }
        Ok(())
    }
}
