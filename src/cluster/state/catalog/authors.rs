//! Sans-IO: the pins that users make, which are kept apart by their authors and names.
//!
//! The key of such a pin is `SUBJECT//AUTHOR/HASH`: its CID or followed path, the member or token
//! that made it, and a hash of its name. The author is part of the key, so that entries keep the
//! format which earlier releases read. An add only ever strengthens such a pin, and all that weakens
//! one names the revision that its caller has read.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, Kind, cbor, cid};

use super::{
    Change, Entry, EntryId, FOLLOWED, Labels, USER, Writer, change::Verdict, copies,
    replacement::already_pinned,
};
use crate::state::{
    StateError, StateRead, StateReader,
    group::{Copies, Pool},
};

/// From this level on the keys of pins name their authors.
pub const PIN_AUTHORS_LEVEL: u32 = 8;

/// Ends the subject in a key. Neither CIDs nor paths contain it.
pub(super) const SEPARATOR: &str = "//";
/// Stands in a key for the author of a pin that has none.
const EVERYONE: &str = "*";

impl EntryId {
    /// The CID or the followed path of a pin.
    pub fn subject(&self) -> &str {
        let end = if self.owner == FOLLOWED {
            SEPARATOR
        } else {
            "/"
        };
        self.key.split(end).next().unwrap_or_default()
    }

    /// The member or token that made a pin; `None` if the pin belongs to everyone.
    pub fn author(&self) -> Option<&str> {
        let (_, rest) = self.key.split_once(SEPARATOR)?;
        let (author, _) = rest.rsplit_once('/')?;
        (author != EVERYONE).then_some(author)
    }

    /// The id of the pin with this author and name, of the same owner and subject.
    pub fn with_author(&self, author: Option<&str>, name: &str) -> EntryId {
        let hash = match name {
            "" => String::new(),
            name => HEXLOWER.encode(&Sha256::digest(name)[..16]),
        };
        let author = author.unwrap_or(EVERYONE);
        EntryId::new(
            &self.owner,
            format!("{}{SEPARATOR}{author}/{hash}", self.subject()),
        )
    }

    /// Whether the key is one of [`EntryId::with_author`].
    pub(in crate::state) fn is_authored(&self) -> bool {
        self.key.contains(SEPARATOR)
    }
}

impl Entry {
    /// Changes whenever a user changes the pin, and when it is removed and added again.
    pub fn revision(&self) -> u64 {
        let details = (
            &self.id,
            self.created_ms,
            &self.name,
            &self.labels,
            self.expires_ms,
            self.pool.unwrap_or_default(),
        );
        let hash = Sha256::digest(cbor::to_vec(&details));
        u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
    }

    pub fn seen(&self) -> SeenPin {
        SeenPin {
            id: self.id.clone(),
            cid: self.cid,
            revision: self.revision(),
        }
    }

    /// Makes this pin last as long as `other`, with as many copies.
    pub(super) fn strengthen(&mut self, other: &Entry, settings: Copies) {
        let expiries = self.expires_ms.zip(other.expires_ms);
        self.expires_ms = expiries.map(|(own, others)| own.max(others));

        let pools = self.pool.into_iter().chain(other.pool);
        self.pool = pools.max_by_key(|pool| copies::strength(*pool, settings));
    }
}

/// A pin as a caller has read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeenPin {
    pub id: EntryId,
    pub cid: Cid,
    pub revision: u64,
}

/// The new details of a pin. It keeps its author.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PinEdit {
    pub pin: SeenPin,
    /// The new root, if the pin moves.
    pub to: Option<Cid>,
    /// A pin of the new root that becomes part of this one, without losing time or copies.
    pub absorbed: Option<SeenPin>,
    pub name: Option<String>,
    pub labels: Labels,
    pub expires_ms: Option<u64>,
    /// The new numbers of copies, if they change.
    pub pool: Option<Pool>,
}

impl Change {
    /// The pins that the change removes or weakens.
    pub(super) fn seen_pins(&self) -> Vec<&SeenPin> {
        match self {
            Change::Withdraw(pins) => pins.iter().collect(),
            Change::Edit(edit) => [&edit.pin].into_iter().chain(&edit.absorbed).collect(),
            _ => Vec::new(),
        }
    }
}

/// Refuses a change of a pin that is no longer as its caller has read it.
fn changed(pin: &SeenPin) -> Verdict {
    let message = format!(
        "the pin of {} was changed or removed meanwhile; see `ipfs-kit why {}`",
        pin.id.subject(),
        pin.cid
    );
    Err((Kind::Conflict, message))
}

impl<R: StateRead> StateReader<R> {
    /// All pins of the owner and subject that `subject` names.
    pub fn pins_of_subject(&self, subject: &EntryId) -> Result<Vec<Entry>, StateError> {
        let mut pins = self.catalog().pins_at(subject, None)?;
        if pins.is_empty() {
            pins.extend(self.plain_pin(subject)?);
        }
        Ok(pins)
    }

    /// The implied entry with this id, if its CID has a record and no entries.
    fn plain_pin(&self, id: &EntryId) -> Result<Option<Entry>, StateError> {
        let Some(root) = cid::parse(&id.key).ok().filter(|_| id.owner == USER) else {
            return Ok(None);
        };
        if self.catalog().keeps(&root)? {
            return Ok(None);
        }

        let newest = self.records_of(&root)?.pop();
        Ok(newest.map(|(id, record)| Entry::plain_at(&id, &record)))
    }

    /// Refuses a change if one of its pins has another revision. A pin that is gone has none.
    pub(super) fn check_revisions(&self, change: &Change) -> Result<Verdict, StateError> {
        for seen in change.seen_pins() {
            let pin = match self.catalog().get(&seen.id)? {
                None => self.plain_pin(&seen.id)?,
                pin => pin,
            };
            if pin.is_some_and(|pin| pin.revision() != seen.revision) {
                return Ok(changed(seen));
            }
        }
        Ok(Ok(()))
    }
}

impl Writer<'_, '_> {
    /// Applies [`Change::Withdraw`].
    pub(super) fn withdraw_all(&mut self, pins: &[SeenPin]) -> Result<(), StateError> {
        // Withdrawing a replacement may restore a pin that has to be removed too.
        let mut has_restored = true;
        while has_restored {
            has_restored = false;
            for seen in pins {
                let pin = self.catalog().get(&seen.id)?;
                has_restored |= pin.is_some_and(|pin| pin.is_replacement());
                self.withdraw(&seen.id)?;
            }
        }
        Ok(())
    }

    /// Applies [`Change::Edit`].
    pub(super) fn edit(&mut self, edit: &PinEdit) -> Result<Verdict, StateError> {
        let Some(old) = self.catalog().get(&edit.pin.id)? else {
            return Ok(changed(&edit.pin));
        };
        let subject = match edit.to {
            Some(to) if old.id.owner != FOLLOWED => EntryId::new(&old.id.owner, to),
            _ => old.id.clone(),
        };

        let name = edit.name.as_deref().unwrap_or_default();
        let mut new = Entry {
            id: subject.with_author(old.id.author(), name),
            cid: edit.to.unwrap_or(old.cid),
            name: edit.name.clone(),
            labels: edit.labels.clone(),
            expires_ms: edit.expires_ms,
            pool: edit.pool.or(old.pool),
            previous: None,
            ..old.clone()
        };
        new.replace(&old);
        if let Err(message) = new.check() {
            return Ok(Err((Kind::Invalid, message)));
        }

        let absorbed = edit.absorbed.as_ref().map(|pin| &pin.id);
        let is_freed = new.id == old.id || Some(&new.id) == absorbed;
        if !is_freed && self.catalog().get(&new.id)?.is_some() {
            return Ok(already_pinned(new.cid));
        }
        if let Some(id) = absorbed
            && let Some(absorbed) = self.catalog().get(id)?
        {
            new.strengthen(&absorbed, self.catalog().default_copies()?);
            self.remove(id)?;
        }

        self.remove(&old.id)?;
        self.insert(&new).map(Ok)
    }
}
