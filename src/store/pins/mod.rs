//! Pins and holds: the garbage-collection roots of a repo. Start with [`Pins::add`].

mod classes;
mod events;
mod expiry;
mod forgotten;
mod group_commit;
mod owner;
mod published;
mod temporary;
#[cfg(test)]
mod tests;
mod uploads;

use std::{ops::Bound, sync::Arc};

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, cbor, cid};

pub use self::classes::{BlockClass, ListedRoot, RootPages, SpareReason};
pub use self::events::PinEvent;
pub use self::owner::{Hold, Owner, OwnerKind, same_root};
pub use self::published::JOB_RESULT_PREFIX;
pub use self::temporary::TemporaryPin;
pub use self::uploads::Upload;
use self::{
    group_commit::{GroupCommit, Transaction},
    temporary::TemporaryPins,
};
use super::{Kv, StoreError};

/// Scope of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PinKind {
    /// The block and everything it links to.
    Recursive,
    /// The block alone.
    Direct,
}

/// A pin made by the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// The pinned CID.
    pub cid: Cid,
    /// The pin's scope.
    pub kind: PinKind,
    /// A label, at most [`MAX_NAME_BYTES`] long.
    pub name: Option<String>,
}

/// Longest name of a pin, in bytes.
pub const MAX_NAME_BYTES: usize = 255;
/// Longest owner of a hold, in bytes.
pub const MAX_OWNER_BYTES: usize = 255;

/// Size limit for decoding a [`PinRecord`].
const MAX_RECORD_BYTES: usize = 4096;

/// The hold of a running operation, which ends when the guard is dropped.
pub type HoldGuard = TemporaryPin;

const PINS: &str = "pins";
const HOLDS: &str = "holds";

/// A row of the table of pins, by CID.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct PinRecord {
    kind: PinKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// See [`PinTerms::is_borrowed`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_borrowed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

impl PinRecord {
    fn new(kind: PinKind, name: Option<String>, terms: PinTerms) -> Self {
        PinRecord {
            kind,
            name,
            is_borrowed: terms.is_borrowed,
            expires_ms: terms.expires_ms,
        }
    }

    /// This pin after the same root was pinned again as `new`. Neither weakens the other.
    fn merged(&self, new: PinRecord) -> Self {
        let name = if new.expires_ms.is_some() {
            self.name.clone()
        } else {
            new.name.or_else(|| self.name.clone())
        };

        PinRecord {
            kind: new.kind,
            name,
            is_borrowed: self.is_borrowed && new.is_borrowed,
            expires_ms: self.expires_ms.zip(new.expires_ms).map(|(a, b)| a.max(b)),
        }
    }
}

/// When a pin ends, and what becomes of its content then.
#[derive(Clone, Copy, Debug, Default)]
pub struct PinTerms {
    /// Whether the content may be the cluster's. After such a pin it has the [class](BlockClass)
    /// that it had before. After any other it is the user's, unless it was given to the cluster.
    pub is_borrowed: bool,
    /// When [`Pins::remove_expired`] removes the pin.
    pub expires_ms: Option<u64>,
}

/// The pins of a repo. Changes are durable on return; concurrent ones share a sync. Cheap to clone.
#[derive(Clone)]
pub struct Pins {
    state: Arc<dyn Kv>,
    group: Arc<GroupCommit>,
    temporary: Arc<TemporaryPins>,
    lists: Arc<classes::Lists>,
    clock: expiry::ExpiryClock,
}

impl Pins {
    /// The pins stored in `state`.
    pub fn new(state: Arc<dyn Kv>) -> Self {
        Pins {
            group: Arc::new(GroupCommit::new(Arc::clone(&state))),
            state,
            temporary: Arc::default(),
            lists: Arc::default(),
            clock: expiry::ExpiryClock::new(),
        }
    }

    /// Pins `cid`; false if nothing changed. A recursive pin replaces a direct one, but not the
    /// reverse. Pinning again without a name keeps the name.
    pub async fn add(
        &self,
        cid: &Cid,
        kind: PinKind,
        name: Option<String>,
    ) -> Result<bool, StoreError> {
        self.add_on_terms(cid, kind, name, PinTerms::default())
            .await
    }

    /// As [`Pins::add`]. An expiring pin does not rename or shorten one that exists.
    pub async fn add_on_terms(
        &self,
        cid: &Cid,
        kind: PinKind,
        name: Option<String>,
        terms: PinTerms,
    ) -> Result<bool, StoreError> {
        check_name(name.as_deref())?;

        let cid = *cid;
        self.add_root(&cid, move |tx| {
            let old = record_in(tx, &cid)?;
            let mut new = PinRecord::new(kind, name, terms);
            if let Some(old) = &old {
                if old.kind == PinKind::Recursive && kind == PinKind::Direct {
                    return Err(StoreError::PinnedRecursively {
                        cid: cid.to_string(),
                    });
                }
                new = old.merged(new);
            }
            if old.as_ref() == Some(&new) {
                return Ok(false);
            }

            if kind == PinKind::Recursive && tx.get(HOLDS, &recovery_key(&cid))?.is_some() {
                tx.delete(HOLDS, recovery_key(&cid));
            }
            if !terms.is_borrowed {
                classes::list_pinned(tx, cid);
            }
            if let Some(expires_ms) = new.expires_ms {
                let key = expiry::expiry_key(expires_ms, &cid.to_bytes());
                tx.put(expiry::EXPIRIES, key, Vec::new());
            }
            tx.put(PINS, cid.to_bytes(), cbor::to_vec(&new));
            Ok(old.is_none_or(|old| old.kind != new.kind || old.name != new.name))
        })
        .await
    }

    /// Runs a change that makes `cid` a root. It holds a temporary pin until the change is durable,
    /// even if the caller is dropped.
    async fn add_root<T: Send + 'static>(
        &self,
        cid: &Cid,
        run: impl FnOnce(&mut Transaction<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        // The guard travels with the result, which is only dropped after the commit.
        let guard = self.under_way(cid);
        let (result, _) = self.group.change(move |tx| Ok((run(tx)?, guard))).await?;
        Ok(result)
    }

    /// Removes the pin of `cid`, if it has the given `kind`; false if there was none.
    pub async fn remove(&self, cid: &Cid, kind: Option<PinKind>) -> Result<bool, StoreError> {
        Ok(self.remove_all(vec![*cid], kind).await?.is_none())
    }

    /// Removes all these pins or none; returns the first CID that has no such pin.
    pub async fn remove_all(
        &self,
        cids: Vec<Cid>,
        kind: Option<PinKind>,
    ) -> Result<Option<Cid>, StoreError> {
        let remove = move |tx: &mut Transaction<'_>| {
            let mut recovered = Vec::new();
            let mut removed = Vec::new();
            for cid in cids {
                let pin = record_in(tx, &cid)?;
                let has_pin = pin
                    .as_ref()
                    .is_some_and(|pin| kind.is_none_or(|kind| kind == pin.kind));

                // A recovery's hold stands in for the recursive pin that the recovery could not
                // create.
                if kind != Some(PinKind::Direct) && tx.get(HOLDS, &recovery_key(&cid))?.is_some() {
                    recovered.push(recovery_key(&cid));
                } else if !has_pin {
                    return Ok(Some(cid));
                }
                removed.push((cid, pin));
            }

            recovered.into_iter().for_each(|key| tx.delete(HOLDS, key));
            for (cid, pin) in removed {
                tx.delete(PINS, cid.to_bytes());
                classes::list_unpinned(tx, cid, pin.as_ref());
            }
            Ok(None)
        };

        let unpinned = self.group.change(remove).await?;
        self.note_ended_hold();
        Ok(unpinned)
    }

    /// Moves or copies (`unpin`: false) the recursive pin of `from`, with its name, to `to`, which
    /// must not be pinned recursively. Nothing changes if both are the same.
    pub async fn update(&self, from: &Cid, to: &Cid, unpin: bool) -> Result<(), StoreError> {
        self.update_borrowing(from, to, unpin, false).await
    }

    /// As [`Pins::update`]; see [`PinTerms::is_borrowed`].
    pub async fn update_borrowing(
        &self,
        from: &Cid,
        to: &Cid,
        unpin: bool,
        is_borrowed: bool,
    ) -> Result<(), StoreError> {
        let from = *from;
        let to = *to;
        self.add_root(&to, move |tx| {
            let recursive = |cid: &Cid| -> Result<Option<PinRecord>, StoreError> {
                Ok(record_in(tx, cid)?.filter(|pin| pin.kind == PinKind::Recursive))
            };
            let Some(old) = recursive(&from)? else {
                return Err(StoreError::UpdateFrom {
                    cid: from.to_string(),
                });
            };
            if from == to {
                return Ok(());
            }
            if recursive(&to)?.is_some() {
                return Err(StoreError::UpdateTo {
                    cid: to.to_string(),
                });
            }

            let terms = PinTerms {
                is_borrowed,
                expires_ms: None,
            };
            let new = PinRecord::new(PinKind::Recursive, old.name.clone(), terms);
            tx.put(PINS, to.to_bytes(), cbor::to_vec(&new));
            if unpin {
                tx.delete(PINS, from.to_bytes());
                classes::list_unpinned(tx, from, Some(&old));
            }
            Ok(())
        })
        .await?;

        self.note_ended_hold();
        Ok(())
    }

    /// Protects `cid` and everything below it from garbage collection while the guard is held. Not
    /// durable: for content that is being fetched or added before it is pinned.
    pub fn under_way(&self, cid: &Cid) -> TemporaryPin {
        self.temporary.enter(*cid)
    }

    /// All temporary pins.
    pub fn roots_under_way(&self) -> Vec<Cid> {
        self.temporary.all()
    }

    /// The pin of `cid`.
    pub fn get(&self, cid: &Cid) -> Result<Option<Pin>, StoreError> {
        let Some(bytes) = self.state.get(PINS, &cid.to_bytes())? else {
            return Ok(None);
        };
        decode_pin(*cid, &bytes).map(Some)
    }

    /// Whether `cid` has a pin that [is borrowed](PinTerms::is_borrowed).
    pub fn is_borrowed(&self, cid: &Cid) -> Result<bool, StoreError> {
        let Some(bytes) = self.state.get(PINS, &cid.to_bytes())? else {
            return Ok(false);
        };
        Ok(decode_record(&bytes)?.is_borrowed)
    }

    /// At most `limit` pins after `after`, ordered by the bytes of their CIDs.
    pub fn list(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StoreError> {
        let after = after.map(Cid::to_bytes);
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.state.scan(PINS, from, Bound::Unbounded, limit)?;
        rows.into_iter()
            .map(|(key, value)| decode_pin(read_cid(&key)?, &value))
            .collect()
    }

    /// Protects `cid` and everything below it on behalf of `owner`, such as `task:<id>:<fence>`. An
    /// owner may hold several roots.
    pub async fn hold(&self, owner: &str, cid: &Cid) -> Result<(), StoreError> {
        self.hold_for(&Owner::from_key(owner), cid).await
    }

    /// Stores a hold on a DAG whose blocks are durable.
    pub async fn hold_for(&self, owner: &Owner, cid: &Cid) -> Result<(), StoreError> {
        self.hold_instead(owner, cid, None).await
    }

    /// As [`Pins::hold_for`]; the same commit removes all holds of `former`, another owner.
    pub async fn hold_instead(
        &self,
        owner: &Owner,
        cid: &Cid,
        former: Option<Owner>,
    ) -> Result<(), StoreError> {
        let owner = &owner.key();
        if owner.is_empty() || owner.len() > MAX_OWNER_BYTES || owner.contains('\0') {
            return Err(StoreError::Invalid {
                what: format!("the owner {owner:?} of a hold"),
                reason: format!("use 1 to {MAX_OWNER_BYTES} bytes without NUL"),
            });
        }

        let key = hold_key(owner, &cid.to_bytes());
        let ends_holds = former.is_some();
        self.add_root(cid, move |tx| {
            let is_new = tx.get(HOLDS, &key)?.is_none();
            if let Some(former) = former {
                release_in(tx, &former.key())?;
            }
            if is_new {
                tx.put(HOLDS, key, Vec::new());
            }
            Ok(())
        })
        .await?;

        if ends_holds {
            self.note_ended_hold();
        }
        Ok(())
    }

    /// Whether `owner` holds `cid`.
    pub fn is_held(&self, owner: &Owner, cid: &Cid) -> Result<bool, StoreError> {
        Ok(self
            .state
            .get(HOLDS, &hold_key(&owner.key(), &cid.to_bytes()))?
            .is_some())
    }

    /// Removes all holds of `owner`, if any.
    pub async fn release(&self, owner: &str) -> Result<(), StoreError> {
        self.release_for(&Owner::from_key(owner)).await
    }

    /// As [`Pins::release`].
    pub async fn release_for(&self, owner: &Owner) -> Result<(), StoreError> {
        let owner = owner.key();
        self.group.change(move |tx| release_in(tx, &owner)).await?;
        self.note_ended_hold();
        Ok(())
    }

    /// Replaces the holds of a kind by recursive pins. An existing pin keeps its name.
    pub async fn pin_holds(&self, kind: OwnerKind) -> Result<(), StoreError> {
        /// Number of changes that share a sync.
        const BATCH: usize = 256;

        let holds = self.holds_of(kind)?;
        for part in holds.chunks(BATCH) {
            try_join_all(part.iter().map(|hold| async move {
                let name = if self.get(&hold.root)?.is_none() {
                    hold.owner.pin_name()
                } else {
                    None
                };
                self.add(&hold.root, PinKind::Recursive, name).await
            }))
            .await?;
        }

        for part in holds.chunks(BATCH) {
            try_join_all(part.iter().map(|hold| self.release_for(&hold.owner))).await?;
        }
        Ok(())
    }

    /// Holds whose owner starts with `prefix`, ordered by owner.
    pub fn holds(&self, prefix: &str) -> Result<Vec<(String, Cid)>, StoreError> {
        self.hold_rows(prefix, None, usize::MAX)
    }

    /// The stored holds of a kind that has a prefix, ordered by owner.
    pub fn holds_of(&self, kind: OwnerKind) -> Result<Vec<Hold>, StoreError> {
        self.holds_after(Some(kind), None, usize::MAX)
    }

    /// At most `limit` stored holds that follow `after`, of one kind or of all. Users' pins are not
    /// included.
    pub fn holds_after(
        &self,
        kind: Option<OwnerKind>,
        after: Option<&Hold>,
        limit: usize,
    ) -> Result<Vec<Hold>, StoreError> {
        assert!(kind.is_none_or(|kind| !kind.prefix().is_empty()));
        let after = after.map(|hold| hold_key(&hold.owner.key(), &hold.root.to_bytes()));
        let rows = self.hold_rows(kind.map_or("", OwnerKind::prefix), after, limit)?;
        Ok(rows
            .into_iter()
            .map(|(owner, root)| Hold::new(Owner::from_key(&owner), root))
            .collect())
    }

    fn hold_rows(
        &self,
        prefix: &str,
        after: Option<Vec<u8>>,
        limit: usize,
    ) -> Result<Vec<(String, Cid)>, StoreError> {
        let from = after
            .as_deref()
            .map_or(Bound::Included(prefix.as_bytes()), Bound::Excluded);
        let mut to = prefix.as_bytes().to_vec();
        // No byte of UTF-8 is 0xff.
        to.push(0xff);

        let rows = self.state.scan(HOLDS, from, Bound::Excluded(&to), limit)?;
        rows.into_iter()
            .map(|(key, _)| {
                let at = key
                    .iter()
                    .position(|&b| b == 0)
                    .ok_or_else(|| damaged("a hold without an owner"))?;
                let owner = String::from_utf8(key[..at].to_vec()).map_err(damaged)?;
                Ok((owner, read_cid(&key[at + 1..])?))
            })
            .collect()
    }
}

/// Fits the name of an imported pin: truncates a long one, and drops an empty one.
pub fn fitting_name(name: Option<String>) -> Option<String> {
    let mut name = name.filter(|name| !name.is_empty())?;
    name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
    Some(name)
}

/// Checks the length of a pin's name.
pub fn check_name(name: Option<&str>) -> Result<(), StoreError> {
    match name {
        Some(name) if name.len() > MAX_NAME_BYTES => Err(StoreError::Invalid {
            what: format!("a pin name of {} bytes", name.len()),
            reason: format!("the limit is {MAX_NAME_BYTES} bytes"),
        }),
        _ => Ok(()),
    }
}

fn record_in(tx: &Transaction<'_>, cid: &Cid) -> Result<Option<PinRecord>, StoreError> {
    tx.get(PINS, &cid.to_bytes())?
        .map(|bytes| decode_record(&bytes))
        .transpose()
}

fn release_in(tx: &mut Transaction<'_>, owner: &str) -> Result<(), StoreError> {
    let from = hold_key(owner, b"");
    let to = [owner.as_bytes(), &[1]].concat();
    for key in tx.keys(HOLDS, &from, &to)? {
        tx.delete(HOLDS, key);
    }
    Ok(())
}

/// The key of a recovery's hold on `root`.
fn recovery_key(root: &Cid) -> Vec<u8> {
    hold_key(&Owner::recovery().key(), &root.to_bytes())
}

/// The key of a hold: owner, NUL, CID. It sorts holds by owner.
fn hold_key(owner: &str, cid: &[u8]) -> Vec<u8> {
    [owner.as_bytes(), &[0], cid].concat()
}

fn decode_record(bytes: &[u8]) -> Result<PinRecord, StoreError> {
    cbor::from_slice(bytes, MAX_RECORD_BYTES).map_err(damaged)
}

fn decode_pin(cid: Cid, bytes: &[u8]) -> Result<Pin, StoreError> {
    let record = decode_record(bytes)?;
    Ok(Pin {
        cid,
        kind: record.kind,
        name: record.name,
    })
}

fn read_cid(bytes: &[u8]) -> Result<Cid, StoreError> {
    cid::decode(bytes).map_err(damaged)
}

fn damaged(reason: impl ToString) -> StoreError {
    StoreError::Damaged {
        what: "the table of pins".into(),
        offset: 0,
        reason: reason.to_string(),
    }
}

/// Fuzz target: a pin's row can be decoded and encoded again.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(row: &[u8]) {
    let Ok(found) = decode_pin(Cid::default(), row) else {
        return;
    };

    let record = PinRecord::new(found.kind, found.name.clone(), PinTerms::default());
    let again = cbor::to_vec(&record);
    assert_eq!(
        decode_pin(Cid::default(), &again).expect("what was written is read"),
        found
    );
}
