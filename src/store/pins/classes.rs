//! The three classes of stored blocks, and the list of roots that records each. Start with
//! [`BlockClass`].

use std::{
    collections::HashMap,
    mem,
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Codec, cbor, random, spawn_blocking, time};

use super::{
    HOLDS, Owner, PinKind, PinRecord, Pins, damaged, group_commit::Transaction, hold_key, read_cid,
    record_in,
};
use crate::StoreError;

/// Maximum number of rows in one commit or page, and of rows that wait for a commit.
const BATCH_ROWS: usize = 4_096;
const MAX_ROW_BYTES: usize = 1_024;

/// A stored block is in the first class that has a root above it. A block below no root is the
/// user's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BlockClass {
    /// Below a pin or a hold. The list of this class has only the holds that have lost their owner:
    /// the copies that the masters [forgot](super::forgotten).
    Held,
    /// Added here or fetched from outside the cluster, and never given to the cluster. Only garbage
    /// collection removes it.
    User,
    /// The cluster's content, which is reclaimed.
    Spare,
}

impl BlockClass {
    pub(super) fn table(self) -> &'static str {
        match self {
            BlockClass::Held => "inherited_roots",
            BlockClass::User => "own_roots",
            BlockClass::Spare => "released_roots",
        }
    }
}

/// Why a root is spare, which decides how soon it gives way to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpareReason {
    /// Its hold has ended, or it was written here for the cluster. This may be the only copy.
    Released,
    /// It was fetched from another node, or passed on to one.
    Cached,
    /// It is the part of a copy that did not fit.
    Abandoned,
}

/// The field `state` of a stored row, with all values that released builds write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoredState {
    #[serde(alias = "orphan")]
    Normal,
    /// An [upload](super::Upload) that is not confirmed.
    Proposed,
    /// [`SpareReason::Abandoned`].
    Leftover,
}

/// A row of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRoot {
    pub root: Cid,
    pub(super) state: StoredState,
    pub since_ms: u64,
    /// Random, so that a decision about a row does not apply to a later row of the same root.
    pub stamp: u64,
    /// [`SpareReason::Cached`], or for a held root that it was no pin. Released builds skip this
    /// field, but could not read another state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_cached: bool,
}

impl ListedRoot {
    pub(super) fn new(root: Cid) -> Self {
        ListedRoot {
            root,
            state: StoredState::Normal,
            since_ms: time::unix_ms(),
            stamp: random::u64(),
            is_cached: false,
        }
    }

    /// The time since the root was listed; 0 if the clock was set back.
    pub fn age_ms(&self) -> u64 {
        time::unix_ms().saturating_sub(self.since_ms)
    }

    /// Whether this forgotten root was a pin or a part of one.
    pub fn was_pinned(&self) -> bool {
        !self.is_cached
    }

    /// Why this root is spare, if it is.
    pub fn reason(&self) -> SpareReason {
        if self.state == StoredState::Leftover {
            SpareReason::Abandoned
        } else if self.is_cached {
            SpareReason::Cached
        } else {
            SpareReason::Released
        }
    }
}

/// Changes that wait for the next commit of the lists; `None` removes a row.
type PendingRows = HashMap<(BlockClass, Cid), Option<ListedRoot>>;

/// The in-memory state of the lists.
#[derive(Default)]
pub(super) struct Lists {
    pending: Mutex<PendingRows>,
    releases: AtomicU64,
    ended_holds: AtomicU64,
}

impl Lists {
    fn pending(&self) -> MutexGuard<'_, PendingRows> {
        self.pending.lock()
    }

    /// Makes the rows of a failed commit pending again, except those that have changed since.
    fn restore(&self, rows: PendingRows) {
        let mut pending = self.pending();
        for (key, row) in rows {
            pending.entry(key).or_insert(row);
        }
    }
}

/// Reads a list a page at a time.
pub struct RootPages {
    pins: Pins,
    table: &'static str,
    after: Option<Vec<u8>>,
}

impl RootPages {
    pub(super) fn new(pins: &Pins, table: &'static str) -> Self {
        RootPages {
            pins: pins.clone(),
            table,
            after: None,
        }
    }

    /// Skips the rows up to this root.
    pub fn after(mut self, root: Option<Cid>) -> Self {
        self.after = root.map(|root| root.to_bytes());
        self
    }

    /// The next rows, if there are any. The first call saves the pending ones.
    pub async fn next(&mut self) -> Result<Option<Vec<ListedRoot>>, StoreError> {
        if self.after.is_none() {
            self.pins.save_lists().await?;
        }

        let state = Arc::clone(&self.pins.state);
        let table = self.table;
        let after = self.after.clone();
        let read = move || -> Result<Vec<ListedRoot>, StoreError> {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let rows = state.scan(table, from, Bound::Unbounded, BATCH_ROWS)?;
            rows.iter().map(|(_, value)| decode_row(value)).collect()
        };
        let page = spawn_blocking(read)
            .await
            .map_err(|_| StoreError::Closed)??;

        let Some(last) = page.last() else {
            return Ok(None);
        };
        self.after = Some(last.root.to_bytes());
        Ok(Some(page))
    }
}

impl Pins {
    /// Lists a stored root; a spare one as [`SpareReason::Released`]. Durable after
    /// [`Pins::save_lists`], which a daemon calls every second.
    pub async fn list_root(&self, class: BlockClass, root: Cid) -> Result<(), StoreError> {
        self.queue_row(class, ListedRoot::new(root)).await
    }

    /// As [`Pins::list_root`], for a spare root.
    pub async fn list_spare(&self, root: Cid, reason: SpareReason) -> Result<(), StoreError> {
        let mut row = ListedRoot::new(root);
        match reason {
            SpareReason::Released => {}
            SpareReason::Cached => row.is_cached = true,
            SpareReason::Abandoned => row.state = StoredState::Leftover,
        }
        self.queue_row(BlockClass::Spare, row).await
    }

    /// Lists a root as held that was no pin, but may have blocks of one. A row that exists stays.
    pub(super) async fn list_in_doubt(&self, root: Cid) -> Result<(), StoreError> {
        let class = BlockClass::Held;
        let pending = self
            .lists
            .pending()
            .get(&(class, root))
            .map(Option::is_some);
        if pending.map_or_else(|| self.is_saved(class, &root), Ok)? {
            return Ok(());
        }

        let row = ListedRoot {
            is_cached: true,
            ..ListedRoot::new(root)
        };
        self.queue_row(class, row).await
    }

    async fn queue_row(&self, class: BlockClass, row: ListedRoot) -> Result<(), StoreError> {
        self.lists.pending().insert((class, row.root), Some(row));

        let is_full = self.lists.pending().len() >= BATCH_ROWS;
        if is_full {
            self.save_lists().await
        } else {
            Ok(())
        }
    }

    /// Durably lists a root as spare before its block is stored: after a crash, an unlisted block
    /// would be the user's, with all that it links to. The caller lists it again afterwards, as
    /// rows without a block are pruned.
    pub async fn list_spare_ahead(&self, root: Cid) -> Result<(), StoreError> {
        if self.is_saved(BlockClass::Spare, &root)? {
            return Ok(());
        }

        self.list_root(BlockClass::Spare, root).await?;
        self.save_lists().await
    }

    /// Unlists a root that the cluster now holds here. Its release lists it again.
    pub fn unlist_copy(&self, root: Cid) -> Result<(), StoreError> {
        // The row of a pinned upload tells `unpin` that it was given to the cluster.
        if self.get(&root)?.is_none() {
            self.lists.pending().insert((BlockClass::Spare, root), None);
        }
        self.lists.pending().insert((BlockClass::Held, root), None);
        Ok(())
    }

    pub fn has_unsaved_lists(&self) -> bool {
        !self.lists.pending().is_empty()
    }

    pub async fn save_lists(&self) -> Result<(), StoreError> {
        self.change_lists(|_| Ok(())).await
    }

    /// A number that rises whenever more blocks may have become spare.
    pub fn releases(&self) -> u64 {
        self.lists.releases.load(Ordering::Relaxed)
    }

    /// Raises [`Pins::releases`].
    pub fn note_release(&self) {
        self.lists.releases.fetch_add(1, Ordering::Relaxed);
    }

    /// A number that rises whenever a pin, a stored hold or a user's root ends.
    pub fn ended_holds(&self) -> u64 {
        self.lists.ended_holds.load(Ordering::Relaxed)
    }

    pub(super) fn note_ended_hold(&self) {
        self.lists.ended_holds.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the list of `class` has a saved row of `root`.
    pub fn is_saved(&self, class: BlockClass, root: &Cid) -> Result<bool, StoreError> {
        Ok(self.state.get(class.table(), &root.to_bytes())?.is_some())
    }

    /// Why `root` is spare, by its pending or saved row; `None` if it has none.
    pub fn spare_reason(&self, root: &Cid) -> Result<Option<SpareReason>, StoreError> {
        let class = BlockClass::Spare;
        if let Some(pending) = self.lists.pending().get(&(class, *root)) {
            return Ok(pending.map(|row| row.reason()));
        }

        let saved = self.state.get(class.table(), &root.to_bytes())?;
        saved.map(|row| Ok(decode_row(&row)?.reason())).transpose()
    }

    /// Whether this node follows a cluster, or has released anything since its start.
    pub fn may_reclaim(&self) -> Result<bool, StoreError> {
        Ok(self.releases() > 0 || self.history()?.is_some())
    }

    /// The listed roots of a class.
    pub fn roots(&self, class: BlockClass) -> RootPages {
        RootPages::new(self, class.table())
    }

    /// Removes these rows, except those that have changed since they were read.
    pub async fn unlist(&self, class: BlockClass, rows: &[ListedRoot]) -> Result<(), StoreError> {
        let table = class.table();
        self.change_unchanged(table, rows, move |tx, root| {
            tx.delete(table, root.to_bytes())
        })
        .await?;

        if class != BlockClass::Spare && !rows.is_empty() {
            self.note_ended_hold();
        }
        Ok(())
    }

    /// Ends the holds of `owner`, and lists their roots as spare in the same commit.
    pub async fn release_and_reclaim(&self, owner: &Owner) -> Result<(), StoreError> {
        let from = hold_key(&owner.key(), b"");
        let to = [owner.key().as_bytes(), &[1]].concat();

        self.change_lists(move |tx| {
            let keys = tx.keys(HOLDS, &from, &to)?;
            let roots = keys
                .iter()
                .map(|key| read_cid(&key[from.len()..]))
                .collect::<Result<Vec<_>, _>>()?;

            for (key, root) in keys.into_iter().zip(roots) {
                tx.delete(HOLDS, key);
                put_spare(tx, ListedRoot::new(root));
            }
            Ok(())
        })
        .await?;

        self.note_ended_hold();
        self.note_release();
        Ok(())
    }

    /// Makes the user's uploads spare, as the cluster keeps them below another root.
    pub async fn hand_over(&self, roots: Vec<Cid>) -> Result<(), StoreError> {
        self.change_lists(move |tx| {
            roots.into_iter().for_each(|root| hand_over_in(tx, root));
            Ok(())
        })
        .await?;

        self.note_ended_hold();
        Ok(())
    }

    /// Applies `change` to the roots of those rows that are still as they were read.
    pub(super) async fn change_unchanged(
        &self,
        table: &'static str,
        rows: &[ListedRoot],
        change: impl Fn(&mut Transaction<'_>, Cid) + Copy + Send + 'static,
    ) -> Result<(), StoreError> {
        for batch in rows.chunks(BATCH_ROWS) {
            let batch = batch.to_vec();
            self.change_lists(move |tx| {
                let mut unchanged = Vec::new();
                for row in batch {
                    if let Some(saved) = tx.get(table, &row.root.to_bytes())?
                        && decode_row(&saved)? == row
                    {
                        unchanged.push(row.root);
                    }
                }

                unchanged.into_iter().for_each(|root| change(tx, root));
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Commits the pending rows and then a change, which keeps their order.
    pub(super) async fn change_lists<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Transaction<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let lists = Arc::clone(&self.lists);
        let run = move |tx: &mut Transaction<'_>| {
            let pending = mem::take(&mut *lists.pending());
            for (&(class, root), &row) in &pending {
                match row {
                    Some(row) if class == BlockClass::Spare => put_spare(tx, row),
                    Some(row) => put(tx, class.table(), row),
                    None if is_unlisted(tx, class, &root) => {}
                    None => tx.delete(class.table(), root.to_bytes()),
                }
            }

            // A lost row of the user's content would let that content be reclaimed.
            tx.on_failure(move || lists.restore(pending));
            change(tx)
        };

        self.group.change(run).await
    }
}

/// Lists a root as spare, unless the user's own pin has it: [`list_unpinned`] would take the row
/// for a hand-over.
pub(super) fn put_spare(tx: &mut Transaction<'_>, row: ListedRoot) {
    let is_users = match record_in(tx, &row.root) {
        Ok(pin) => pin.is_some_and(|pin| pin.kind == PinKind::Recursive && !pin.is_borrowed),
        Err(_) => true,
    };
    if !is_users {
        put(tx, BlockClass::Spare.table(), row);
    }
}

/// Lists the root of the user's own new pin, if an earlier row says that it is spare.
pub(super) fn list_pinned(tx: &mut Transaction<'_>, root: Cid) {
    if !is_unlisted(tx, BlockClass::Spare, &root) {
        put(tx, BlockClass::User.table(), ListedRoot::new(root));
    }
}

/// Lists the root of a removed pin. A spare root starts its grace time again.
pub(super) fn list_unpinned(tx: &mut Transaction<'_>, root: Cid, pin: Option<&PinRecord>) {
    let spare = BlockClass::Spare.table();
    if matches!(tx.get(spare, &root.to_bytes()), Ok(Some(_))) {
        put(tx, spare, ListedRoot::new(root));
    } else if !pin.is_some_and(|pin| pin.is_borrowed) {
        put(tx, BlockClass::User.table(), ListedRoot::new(root));
    }
}

/// Lists `root` as spare, and removes it from the other lists.
pub(super) fn hand_over_in(tx: &mut Transaction<'_>, root: Cid) {
    let v0 = Cid::new_v0(*root.hash())
        .ok()
        .filter(|_| root.codec() == Codec::DagPb.code());
    let v1 = Cid::new_v1(root.codec(), *root.hash());
    for version in v0.into_iter().chain([v1]) {
        tx.delete(BlockClass::User.table(), version.to_bytes());
        tx.delete(BlockClass::Held.table(), version.to_bytes());
    }

    // The files tree lists its directories by their raw CIDs.
    let raw = Cid::new_v1(Codec::Raw.code(), *root.hash());
    tx.delete(BlockClass::User.table(), raw.to_bytes());

    put(tx, BlockClass::Spare.table(), ListedRoot::new(root));
}

/// Whether a list is known to have no row of `root`.
fn is_unlisted(tx: &Transaction<'_>, class: BlockClass, root: &Cid) -> bool {
    matches!(tx.get(class.table(), &root.to_bytes()), Ok(None))
}

pub(super) fn put(tx: &mut Transaction<'_>, table: &'static str, row: ListedRoot) {
    tx.put(table, row.root.to_bytes(), cbor::to_vec(&row));
}

fn decode_row(bytes: &[u8]) -> Result<ListedRoot, StoreError> {
    cbor::from_slice(bytes, MAX_ROW_BYTES).map_err(damaged)
}
