//! Sans-IO: roots that are kept in parts. Each part is a hold that its root owns, with the root's
//! numbers of copies.
//!
//! A part may itself be spread, and several roots may hold one part. When a spread root's record
//! changes its pool or is removed, its parts follow. One log entry updates a limited number of
//! parts; the leader proposes more entries for the rest.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{
    Cid, Kind, PeerId, cid,
    dag::parts::{MAX_PARTS, Part},
};

use super::{Catalog, Change, Entry, EntryId, Owner, index::end_of};
use crate::model::PinRecord;
use crate::state::{
    Event, MAX_PINS, PinId, Reply, StateError,
    apply::EntryContext,
    group::{Group, Pool},
    reader::get,
    records::{self, META},
};

/// The prefix of each root's [`Spread`]. The root's CID follows, as after the next two prefixes.
const SPREADS: &[u8] = b"pin/S";
/// The roots with [`Spread::keeps_whole`].
const KEPT_WHOLE: &[u8] = b"pin/W";
/// The roots whose parts have yet to follow their record.
const OUTDATED: &[u8] = b"pin/O";
/// The approximate number of outdated parts that one change updates.
const PARTS_PER_CHANGE: usize = 2_000;

/// How a root is kept in parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Spread {
    pub parts: Vec<Part>,
    /// The member that probably has the content of parts without a copy.
    pub source: Option<PeerId>,
    /// Whether members may have whole copies from before. They keep those until the parts are
    /// copied.
    pub keeps_whole: bool,
}

fn key(prefix: &[u8], root: &Cid) -> Vec<u8> {
    [prefix, &root.to_bytes()].concat()
}

/// The event for a change that concerns only the holders of a record. It names no CID, so users do
/// not see it.
fn changed_for_holders(id: PinId) -> Event {
    Event::PinChanged {
        id,
        cid: Cid::default(),
    }
}

impl Entry {
    pub fn is_part(&self) -> bool {
        Owner::parse(&self.id.owner).whole().is_some()
    }
}

impl Catalog<'_> {
    pub fn spread(self, root: &Cid) -> Result<Option<Spread>, StateError> {
        get(self.0, META, &key(SPREADS, root))
    }

    /// Whether any root is spread. In most clusters none is, which saves callers a read for each
    /// pin.
    pub fn has_spreads(self) -> Result<bool, StateError> {
        Ok(!self.roots_under(SPREADS, 1)?.is_empty())
    }

    /// Whether members copy the parts of a record in place of the record.
    pub fn is_only_in_parts(self, pin: &PinRecord) -> Result<bool, StateError> {
        Ok(pin.task.is_none()
            && self
                .spread(&pin.cid)?
                .is_some_and(|spread| !spread.keeps_whole))
    }

    /// Whether only spread roots hold this one, so that users do not know it as a pin.
    pub fn is_only_a_part(self, root: &Cid) -> Result<bool, StateError> {
        Ok(self
            .owners_of(root)?
            .iter()
            .all(|owner| Owner::parse(owner).whole().is_some()))
    }

    /// The spread roots that hold a part.
    pub fn wholes_of(self, part: &Cid) -> Result<Vec<Cid>, StateError> {
        Ok(self
            .owners_of(part)?
            .iter()
            .filter_map(|owner| Owner::parse(owner).whole())
            .collect())
    }

    /// The pins that depend on a held root: those above it, and itself unless it is only a part.
    pub fn pins_with(self, root: &Cid) -> Result<BTreeSet<Cid>, StateError> {
        let mut pins = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut pending = vec![*root];

        while let Some(next) = pending.pop() {
            for owner in self.owners_of(&next)? {
                match Owner::parse(&owner).whole() {
                    Some(whole) if seen.insert(whole) => pending.push(whole),
                    Some(_) => {}
                    None => pins.extend([next]),
                }
            }
        }
        Ok(pins)
    }

    pub fn spread_roots(self) -> Result<Vec<Cid>, StateError> {
        self.roots_under(SPREADS, usize::MAX)
    }

    /// The spread roots of which members may still have whole copies.
    pub fn kept_whole(self) -> Result<Vec<Cid>, StateError> {
        self.roots_under(KEPT_WHOLE, usize::MAX)
    }

    pub fn has_outdated_parts(self) -> Result<bool, StateError> {
        Ok(!self.roots_under(OUTDATED, 1)?.is_empty())
    }

    fn roots_under(self, prefix: &[u8], limit: usize) -> Result<Vec<Cid>, StateError> {
        let rows = self.0.range(META, prefix, Some(&end_of(prefix)), limit)?;
        Ok(rows
            .iter()
            .filter_map(|(key, _)| cid::decode(&key[prefix.len()..]).ok())
            .collect())
    }
}

impl EntryContext<'_, '_> {
    /// Applies [`Change::Spread`].
    pub(super) fn spread(
        &mut self,
        root: Cid,
        parts: &[Part],
        source: Option<PeerId>,
        hold: Option<&(Entry, Option<Pool>)>,
    ) -> Result<Reply, StateError> {
        if !(1..=MAX_PARTS).contains(&parts.len()) || parts.iter().any(|part| part.root == root) {
            return Ok(Reply::refused(
                Kind::Invalid,
                format!("invalid parts: expected 1 to {MAX_PARTS}, none equal to the root"),
            ));
        }
        if self.meta.pins + parts.len() as u64 >= MAX_PINS {
            return Ok(Reply::refused(
                Kind::Busy,
                format!("the parts would exceed the cluster's limit of {MAX_PINS} pins and parts"),
            ));
        }

        // With an entry, every later change of a plain pin passes the catalog.
        let keeps_whole = self.adopt(&root)?.is_some();
        if let Some((entry, pool)) = hold {
            let reply = self.change_holds(&Change::Put {
                entries: vec![entry.clone()],
                pool: *pool,
            })?;
            if !matches!(reply, Reply::Done { .. }) {
                return Ok(reply);
            }
        }
        if Catalog(self.view).spread(&root)?.is_some() {
            return Ok(self.done());
        }

        self.view.put(
            META,
            key(SPREADS, &root),
            records::encode(&Spread {
                parts: parts.to_vec(),
                source,
                keeps_whole,
            }),
        );
        if keeps_whole {
            self.view.put(META, key(KEPT_WHOLE, &root), Vec::new());
        }
        self.update_parts(root)?;
        Ok(self.done())
    }

    /// Applies [`Change::DropWhole`].
    pub(super) fn drop_whole(&mut self, roots: &[(Cid, u64)]) -> Result<Reply, StateError> {
        for (root, index) in roots {
            let Some(spread) = Catalog(self.view).spread(root)? else {
                continue;
            };
            let pins = self.records_of(root)?;
            if pins.last().is_none_or(|(_, newest)| newest.index != *index) {
                continue;
            }

            self.view.put(
                META,
                key(SPREADS, root),
                records::encode(&Spread {
                    keeps_whole: false,
                    ..spread
                }),
            );
            self.view.delete(META, key(KEPT_WHOLE, root));
            self.events
                .extend(pins.into_iter().map(|(id, _)| changed_for_holders(id)));
        }
        Ok(self.done())
    }

    /// Marks a root's parts as outdated, after its record has changed its pool or was removed.
    pub(super) fn outdate_parts(&mut self, root: &Cid) -> Result<(), StateError> {
        if Catalog(self.view).spread(root)?.is_some() {
            self.view.put(META, key(OUTDATED, root), Vec::new());
        }
        Ok(())
    }

    pub(super) fn update_outdated_parts(&mut self) -> Result<(), StateError> {
        let mut updated = 0;
        while updated < PARTS_PER_CHANGE {
            let Some(root) = Catalog(self.view).roots_under(OUTDATED, 1)?.pop() else {
                break;
            };
            self.view.delete(META, key(OUTDATED, &root));
            updated += self.update_parts(root)?;
        }
        Ok(())
    }

    /// Holds the parts of a root in the pool of its record, or releases them if it has none.
    /// Returns their number.
    fn update_parts(&mut self, root: Cid) -> Result<usize, StateError> {
        let Some(Spread { parts, .. }) = Catalog(self.view).spread(&root)? else {
            return Ok(0);
        };
        let owner = Owner::PartOf(root).to_string();

        let change = match self.records_of(&root)?.pop() {
            Some((id, _)) => {
                let entries = parts
                    .iter()
                    .map(|part| Entry::new(&owner, part.root))
                    .collect();
                Change::Put {
                    entries,
                    pool: Some(Group::of(&id).pool),
                }
            }
            None => {
                self.view.delete(META, key(SPREADS, &root));
                self.view.delete(META, key(KEPT_WHOLE, &root));
                Change::Remove(
                    parts
                        .iter()
                        .map(|part| EntryId::new(&owner, part.root))
                        .collect(),
                )
            }
        };

        let earlier_events = self.events.len();
        self.change_holds(&change)?;
        for event in &mut self.events[earlier_events..] {
            if let Event::PinChanged { id, .. } = *event {
                *event = changed_for_holders(id);
            }
        }
        Ok(parts.len())
    }
}

/// The spread root whose holds on its parts a change would alter. Only the state machine may do
/// that.
pub(super) fn touched_whole(change: &Change) -> Option<Cid> {
    let owners: Vec<&String> = match change {
        Change::Put { entries, .. } => entries.iter().map(|entry| &entry.id.owner).collect(),
        Change::Remove(ids) => ids.iter().map(|id| &id.owner).collect(),
        Change::Withdraw(_) | Change::Edit(_) => {
            let pins = change.seen_pins().into_iter();
            pins.map(|pin| &pin.id.owner).collect()
        }
        Change::Unpin { owner, .. } | Change::Update { owner, .. } => vec![owner],
        Change::Spread {
            hold: Some(hold), ..
        } => vec![&hold.0.id.owner],
        _ => Vec::new(),
    };
    owners
        .into_iter()
        .find_map(|owner| Owner::parse(owner).whole())
}
