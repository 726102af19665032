//! Sans-IO: adds and removes pins.
//!
//! Users' pins have the keys of `authors.rs`. Of other holds, and in earlier releases, an owner's
//! first pin of a CID has the CID as its key. If adding a pin under another name would weaken the
//! first, it becomes an additional pin, whose key also has a hash of its name.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use ipfs_kit_base::Kind;

use super::{
    Catalog, Entry, EntryId, FOLLOWED, Writer,
    authors::SEPARATOR,
    change::Verdict,
    copies,
    index::{self, ENTRIES},
};
use crate::state::{
    Overlay, StateError,
    group::{Copies, Pool},
};

impl Entry {
    /// The entry's name; empty if it has none.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// The entry's id as an additional pin of its CID.
    pub(super) fn additional_id(&self) -> EntryId {
        let hash = Sha256::digest(self.name());
        EntryId::new(
            &self.id.owner,
            format!("{}/{}", self.cid, HEXLOWER.encode(&hash[..16])),
        )
    }

    /// Whether adding this entry would weaken `old`, a pin with another name.
    fn weakens(&self, old: &Entry, pool: Option<Pool>, settings: Copies) -> bool {
        let ends_sooner = self.expires_ms.unwrap_or(u64::MAX) < old.expires_ms.unwrap_or(u64::MAX);

        // An add without a name may set the copies of a pin that follows the cluster's settings.
        let current = old.pool.unwrap_or_default();
        let lowers_copies = (self.name.is_some() || !current.is_default())
            && pool.is_some_and(|pool| {
                !pool.is_default() && copies::is_weaker(pool, current, settings)
            });

        self.name() != old.name() && (ends_sooner || lowers_copies)
    }

    /// The pool of this pin after it is added again. An add without options asks for the default
    /// pool, which does not lower the copies of a named pin.
    fn pool_after_adding(&self, requested: Option<Pool>, settings: Copies) -> Pool {
        let current = self.pool.unwrap_or_default();
        match requested {
            Some(requested)
                if requested.is_default()
                    && self.name.is_some()
                    && copies::is_weaker(requested, current, settings) =>
            {
                current
            }
            Some(requested) => requested,
            None => current,
        }
    }
}

impl Catalog<'_> {
    /// The entry with this id and its owner's additional pins of the same CID, optionally filtered
    /// by name.
    pub fn pins_at(self, id: &EntryId, name: Option<&str>) -> Result<Vec<Entry>, StateError> {
        let mut pins = Vec::from_iter(self.get(id)?);

        // The keys of followed names are paths, in which a slash means something else.
        let separator = if id.owner == FOLLOWED { SEPARATOR } else { "/" };
        let prefix = [&index::key(ENTRIES, id)[..], separator.as_bytes()].concat();
        for additional in self.under(&prefix, usize::MAX)? {
            pins.extend(self.get(&additional)?);
        }

        pins.retain(|pin| name.is_none_or(|name| name == pin.name()));
        Ok(pins)
    }
}

impl Writer<'_, '_> {
    pub(super) fn put(
        &mut self,
        entries: &[Entry],
        pool: Option<Pool>,
    ) -> Result<Verdict, StateError> {
        let settings = self.catalog().default_copies()?;

        // Each entry has to see the earlier ones, and a refusal has to leave nothing, so they go
        // into a draft first.
        let mut draft_view = Overlay::new(&*self.view);
        let mut draft = Writer::new(&mut draft_view, self.now_ms);
        for entry in entries {
            let hold = draft.merged(entry, pool, settings)?;
            if let Err(message) = hold.check() {
                return Ok(Err((Kind::Invalid, message)));
            }
            if hold.id.owner == FOLLOWED && hold.id != entry.id {
                let message = format!(
                    "{} is already followed by a pin with another name and a later expiry or \
                     more copies; pass that pin's name to change it",
                    entry.id.key
                );
                return Ok(Err((Kind::Conflict, message)));
            }
            draft.insert(&hold)?;
        }

        self.released.append(&mut draft.released);
        for (table, key, value) in draft_view.into_changes() {
            match value {
                Some(value) => self.view.put(table, key, value),
                None => self.view.delete(table, key),
            }
        }
        Ok(Ok(()))
    }

    /// The hold that results from adding `entry`: a new one, or the changed one that the entry
    /// addresses.
    pub(super) fn merged(
        &self,
        entry: &Entry,
        pool: Option<Pool>,
        settings: Copies,
    ) -> Result<Entry, StateError> {
        let mut new = Entry {
            created_ms: self.now_ms,
            pool: Some(pool.unwrap_or_default()),
            replaced: Vec::new(),
            previous: None,
            ..entry.clone()
        };

        let additional_id = entry.additional_id();
        let first = self.catalog().get(&entry.id)?;
        let additional = self.catalog().get(&additional_id)?;
        let old = if entry.id.is_authored() {
            first
        } else if additional.is_some()
            || first
                .as_ref()
                .is_some_and(|first| entry.weakens(first, pool, settings))
        {
            new.id = additional_id;
            additional
        } else {
            first
        };

        if let Some(old) = old {
            new.replace(&old);
            new.created_ms = old.created_ms;
            if entry.id.is_authored() {
                new.strengthen(&old, settings);
            } else {
                new.pool = Some(old.pool_after_adding(pool, settings));
            }
            new.name = new.name.or(old.name);
            new.record = new.record.or(old.record);
            new.labels = old.labels.into_iter().chain(new.labels).collect();
        }

        new.name.take_if(|name| name.is_empty());
        new.labels.retain(|_, value| !value.is_empty());
        Ok(new)
    }

    /// Removes the pins at these ids: all, or those with this name.
    pub(super) fn unpin(&mut self, ids: &[EntryId], name: Option<&str>) -> Result<(), StateError> {
        // Withdrawing a replacement may restore a pin that has to be removed too.
        let mut restored = true;
        while restored {
            restored = false;
            for id in ids {
                for pin in self.catalog().pins_at(id, name)? {
                    restored |= pin.is_replacement();
                    self.withdraw(&pin.id)?;
                }
            }
        }
        Ok(())
    }
}
