//! Sans-IO: adds and removes pins.
//!
//! An owner's first pin of a CID has the CID as its key. An add under another name that would
//! weaken that pin makes a further one, whose key also has a hash of its name.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::{
    Catalog, Entry, EntryId, FOLLOWED, Writer,
    change::Verdict,
    copies,
    index::{self, ENTRIES},
};
use crate::base::Kind;
use crate::cluster::state::{
    Overlay, StateError,
    group::{Copies, Pool},
};

impl Entry {
    /// Its name; empty if it has none.
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// The id that it has as a further pin of its CID.
    pub(super) fn further_id(&self) -> EntryId {
        let hash = Sha256::digest(self.name());
        EntryId::new(
            &self.id.owner,
            format!("{}/{}", self.cid, HEXLOWER.encode(&hash[..16])),
        )
    }

    /// Whether adding this entry would weaken `old`, a pin with another name.
    fn weakens(&self, old: &Entry, pool: Option<Pool>, settings: Copies) -> bool {
        let ends_sooner = self.expires_ms.unwrap_or(u64::MAX) < old.expires_ms.unwrap_or(u64::MAX);

        // An add without a name may give numbers to a pin that has none of its own.
        let current = old.pool.unwrap_or_default();
        let lowers_copies = (self.name.is_some() || !current.is_default())
            && pool.is_some_and(|pool| {
                !pool.is_default() && copies::is_weaker(pool, current, settings)
            });

        self.name() != old.name() && (ends_sooner || lowers_copies)
    }

    /// An add without any option asks for the default pool. That does not lower the copies of a pin
    /// with a name.
    fn pool_after_adding(&self, asked: Option<Pool>, settings: Copies) -> Pool {
        let current = self.pool.unwrap_or_default();
        match asked {
            Some(asked)
                if asked.is_default()
                    && self.name.is_some()
                    && copies::is_weaker(asked, current, settings) =>
            {
                current
            }
            Some(asked) => asked,
            None => current,
        }
    }
}

impl Catalog<'_> {
    /// The entry with this id and its owner's further pins of the same CID: all, or those with this
    /// name.
    pub fn pins_at(self, id: &EntryId, name: Option<&str>) -> Result<Vec<Entry>, StateError> {
        let mut pins = Vec::from_iter(self.get(id)?);

        // The keys of followed names are paths, in which a slash means something else.
        if id.owner != FOLLOWED {
            let prefix = [&index::key(ENTRIES, id)[..], b"/"].concat();
            for further in self.under(&prefix, usize::MAX)? {
                pins.extend(self.get(&further)?);
            }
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
            if let Err(why) = hold.check() {
                return Ok(Err((Kind::Invalid, why)));
            }
            if hold.id.owner == FOLLOWED && hold.id != entry.id {
                let why = format!(
                    "a pin with another name follows {}, for longer or with more copies; give its name to change it",
                    entry.id.key
                );
                return Ok(Err((Kind::Conflict, why)));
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

        let further_id = entry.further_id();
        let first = self.catalog().get(&entry.id)?;
        let further = self.catalog().get(&further_id)?;
        let old = if further.is_some()
            || first
                .as_ref()
                .is_some_and(|first| entry.weakens(first, pool, settings))
        {
            new.id = further_id;
            further
        } else {
            first
        };

        if let Some(old) = old {
            new.replace(&old);
            new.created_ms = old.created_ms;
            new.pool = Some(old.pool_after_adding(pool, settings));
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
        // A withdrawn replacement may give back a pin that is to be removed too.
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
