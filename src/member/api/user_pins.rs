//! Reads, adds and removes the pins of users, which belong to their authors.
//!
//! Until all masters are upgraded, new pins have no author, and follow the rules of the earlier
//! release.

use ipfs_kit_base::{Kind, cid};
use ipfs_kit_cluster::{
    ClusterError,
    link::{ask, catalog_messages::FoundPins, unexpected},
    model::refused,
    state::{
        catalog::{Change, Entry, EntryId, FOLLOWED, PinEdit, USER},
        group::Pool,
    },
};

use super::catalog::log_chunks;
use crate::Cluster;

/// A pin that was added again, with an outcome that its author may not expect.
pub struct ReaddedPin {
    /// The pin before the add.
    pub pin: Entry,
    /// Whether it was to expire, and no longer does.
    pub becomes_permanent: bool,
    /// Whether it lasts longer than the add asked for.
    pub lasts_longer: bool,
    /// The pin's number of copies, if it is higher.
    pub more_copies: Option<usize>,
}

impl Cluster {
    /// The pins of each subject, which is an owner with a CID or a followed path.
    pub async fn pins_of(&self, subjects: &[EntryId]) -> Result<FoundPins, ClusterError> {
        let mut found = FoundPins::default();
        for chunk in log_chunks(subjects.to_vec()) {
            let end = found.pins.len() + chunk.len();
            while found.pins.len() < end {
                let left = subjects[found.pins.len()..end].to_vec();
                let page = match self.ask(ask::PinsOf(left)).await {
                    Ok(page) if !page.pins.is_empty() => page,
                    Ok(_) => return Err(unexpected(self.link()?.peer)),
                    Err(ClusterError::Outdated { .. }) => {
                        return self.pins_at_earlier_leader(subjects).await;
                    }
                    Err(error) => return Err(error),
                };

                found.pins.extend(page.pins);
                found.has_authors = page.has_authors;
                found.default_copies = page.default_copies;
            }
        }
        Ok(found)
    }

    async fn pins_at_earlier_leader(
        &self,
        subjects: &[EntryId],
    ) -> Result<FoundPins, ClusterError> {
        let mut found = FoundPins::default();
        for subject in subjects {
            let Ok(root) = cid::parse(&subject.key) else {
                let followed = self.entry(subject.clone()).await?;
                found.pins.push(Vec::from_iter(followed));
                continue;
            };

            let mut pins = match self.pin_details(root).await? {
                Some(details) if details.entries.is_empty() => vec![Entry::new(USER, root)],
                details => details.map(|details| details.entries).unwrap_or_default(),
            };
            pins.retain(|pin| pin.id.owner == subject.owner && pin.cid == root);
            found.pins.push(pins);
        }
        Ok(found)
    }

    /// Adds pins for an author; those of a named owner have none. A pin with the same author and
    /// name is only strengthened. Returns those of which the author should be told.
    pub async fn add_pins(
        &self,
        author: &str,
        mut entries: Vec<Entry>,
        pool: Pool,
    ) -> Result<Vec<ReaddedPin>, ClusterError> {
        let subjects = Vec::from_iter(entries.iter().map(|entry| entry.id.clone()));
        let found = self.pins_of(&subjects).await?;
        if !found.has_authors {
            self.add_without_authors(entries, pool).await?;
            return Ok(Vec::new());
        }

        let copies_of = |pool: Pool| pool.own_target().map_or(found.default_copies, usize::from);
        let mut readded = Vec::new();
        for (entry, pins) in entries.iter_mut().zip(&found.pins) {
            let has_author = [USER, FOLLOWED].contains(&entry.id.owner.as_str());
            entry.id = entry
                .id
                .with_author(has_author.then_some(author), entry.name());
            let Some(pin) = pins.iter().find(|pin| pin.id == entry.id) else {
                continue;
            };

            let lasts_longer =
                pin.expires_ms.unwrap_or(u64::MAX) > entry.expires_ms.unwrap_or(u64::MAX);
            let copies = copies_of(pin.pool.unwrap_or_default());
            let more_copies = (copies > copies_of(pool)).then_some(copies);
            let becomes_permanent = pin.expires_ms.is_some() && entry.expires_ms.is_none();
            if becomes_permanent || lasts_longer || more_copies.is_some() {
                readded.push(ReaddedPin {
                    pin: pin.clone(),
                    becomes_permanent,
                    lasts_longer,
                    more_copies,
                });
            }
        }

        self.put_entries(entries, Some(pool)).await?;
        Ok(readded)
    }

    async fn add_without_authors(
        &self,
        entries: Vec<Entry>,
        pool: Pool,
    ) -> Result<(), ClusterError> {
        let is_plain = |entry: &Entry| *entry == Entry::new(USER, entry.cid);
        if entries.iter().all(is_plain) {
            let roots = entries.iter().map(|entry| entry.cid).collect();
            return self.pin_add_to(pool, roots).await;
        }
        self.put_entries(entries, (!pool.is_default()).then_some(pool))
            .await
    }

    /// Removes some of the pins that were `found`, unless they have changed since.
    pub async fn withdraw_pins(
        &self,
        found: &FoundPins,
        pins: &[Entry],
    ) -> Result<(), ClusterError> {
        if found.has_authors {
            let seen = pins.iter().map(Entry::seen).collect();
            return self.change_catalog(Change::Withdraw(seen)).await;
        }

        let mut plain = Vec::new();
        for pin in pins {
            let change = match pin.id.owner.as_str() {
                USER if pin.name.is_none() && !has_several(found, pin) => {
                    plain.push(pin.cid);
                    continue;
                }
                FOLLOWED => Change::Remove(vec![pin.id.clone()]),
                owner => Change::Unpin {
                    owner: owner.into(),
                    cids: vec![pin.cid],
                    name: Some(pin.name().into()),
                },
            };
            self.change_catalog(change).await?;
        }
        self.pin_remove(plain).await
    }

    /// Changes `pin`, one of those that were `found`, unless it has changed since.
    pub async fn edit_pin(
        &self,
        found: &FoundPins,
        pin: &Entry,
        edit: PinEdit,
    ) -> Result<(), ClusterError> {
        if found.has_authors {
            return self.change_catalog(Change::Edit(Box::new(edit))).await;
        }

        let keeps_details = (&edit.name, &edit.labels, edit.expires_ms, edit.pool)
            == (&pin.name, &pin.labels, pin.expires_ms, None);
        if !keeps_details {
            let message = "a pin's details can be updated once all masters are upgraded";
            return Err(refused(Kind::Conflict, message));
        }

        let change = Change::Update {
            owner: pin.id.owner.clone(),
            from: pin.cid,
            to: edit.to.unwrap_or(pin.cid),
            name: has_several(found, pin).then(|| pin.name().into()),
        };
        self.change_catalog(change).await
    }
}

/// Whether the subject of `pin` has another pin.
fn has_several(found: &FoundPins, pin: &Entry) -> bool {
    let mut subjects = found.pins.iter();
    subjects.any(|pins| pins.len() > 1 && pins.contains(pin))
}
