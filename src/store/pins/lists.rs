//! Lists of roots that distinguish the cluster's garbage from users' unpinned content. They decide
//! which blocks are reclaimed, but protect nothing from garbage collection. Start with
//! [`RootList`].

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

use super::{
    HOLDS, Owner, OwnerKind, Pins, damaged, group_commit::Transaction, hold_key, read_cid,
};
use crate::{
    base::{Cid, Codec, cbor, random, spawn_blocking, time},
    store::StoreError,
};

/// Maximum number of rows in one commit, and of rows that wait for a commit.
const BATCH_ROWS: usize = 4_096;
const MAX_ROW_BYTES: usize = 1_024;
/// The table with the name of the cluster's log.
const HISTORY_TABLE: &str = "root_lists";
const HISTORY_KEY: &[u8] = b"history";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RootList {
    /// Roots that users added, fetched or unpinned. Nothing below them is reclaimed.
    Own,
    /// Roots that the cluster fetched or that were handed over to it. Their blocks are reclaimed
    /// once no hold protects them.
    Released,
    /// Roots that were stored under another Raft log, so the masters may have forgotten their pins.
    /// Nothing below them is reclaimed.
    Inherited,
    /// Roots that have a hold of [`OwnerKind::Upload`].
    Uploads,
}

impl RootList {
    fn table(self) -> &'static str {
        match self {
            RootList::Own => "own_roots",
            RootList::Released => "released_roots",
            RootList::Inherited => "inherited_roots",
            RootList::Uploads => "uploads",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RootState {
    Normal,
    /// An upload whose pin the cluster has not acknowledged yet.
    Proposed,
    /// The part of a DAG that did not fit. It is reclaimed although its pin lacks copies.
    Leftover,
    /// A block of a reclaimed DAG that a running addition has protected.
    Orphan,
}

/// A row of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRoot {
    pub root: Cid,
    pub state: RootState,
    pub since_ms: u64,
    /// Random, so that a decision about a row does not apply to a later row of the same root.
    stamp: u64,
}

impl ListedRoot {
    fn new(root: Cid, state: RootState) -> Self {
        ListedRoot {
            root,
            state,
            since_ms: time::unix_ms(),
            stamp: random::u64(),
        }
    }

    /// The time since the root was listed; 0 if the clock was set back.
    pub fn age_ms(&self) -> u64 {
        time::unix_ms().saturating_sub(self.since_ms)
    }
}

/// Changes that wait for the next commit of the lists; `None` removes a row.
type PendingRows = HashMap<(RootList, Cid), Option<ListedRoot>>;

/// The in-memory state of the lists.
#[derive(Default)]
pub(super) struct Lists {
    pending: Mutex<PendingRows>,
    releases: AtomicU64,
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

impl Pins {
    /// Lists a stored root. Durable after [`Pins::save_lists`], which a daemon calls every second.
    #[doc(hidden)]
    pub async fn list_root(
        &self,
        list: RootList,
        root: Cid,
        state: RootState,
    ) -> Result<(), StoreError> {
        self.lists
            .pending()
            .insert((list, root), Some(ListedRoot::new(root, state)));
        if state == RootState::Leftover {
            self.lists.releases.fetch_add(1, Ordering::Relaxed);
        }

        let is_full = self.lists.pending().len() >= BATCH_ROWS;
        if is_full {
            self.save_lists().await
        } else {
            Ok(())
        }
    }

    /// Durably lists a root as released before its block is stored. After a crash, a block that no
    /// row leads to would keep everything that it links to. The caller lists it again afterwards,
    /// as rows without a block are pruned.
    #[doc(hidden)]
    pub async fn release_ahead(&self, root: Cid) -> Result<(), StoreError> {
        if self.is_listed(RootList::Released, &root)? {
            return Ok(());
        }

        self.list_root(RootList::Released, root, RootState::Normal)
            .await?;
        self.save_lists().await
    }

    /// Unlists a root that the cluster now holds here. Its release lists it again.
    #[doc(hidden)]
    pub fn unlist_copy(&self, root: Cid) -> Result<(), StoreError> {
        // The row of a pinned upload tells `unpin` that it was given to the cluster.
        if self.get(&root)?.is_none() {
            self.lists
                .pending()
                .insert((RootList::Released, root), None);
        }
        self.lists
            .pending()
            .insert((RootList::Inherited, root), None);
        Ok(())
    }

    #[doc(hidden)]
    pub fn has_unsaved_lists(&self) -> bool {
        !self.lists.pending().is_empty()
    }

    #[doc(hidden)]
    pub async fn save_lists(&self) -> Result<(), StoreError> {
        self.change_lists(|_| Ok(())).await
    }

    /// A number that rises whenever more blocks may have become reclaimable.
    #[doc(hidden)]
    pub fn releases(&self) -> u64 {
        self.lists.releases.load(Ordering::Relaxed)
    }

    /// Whether a list has no saved row.
    #[doc(hidden)]
    pub fn is_list_empty(&self, list: RootList) -> Result<bool, StoreError> {
        Ok(self
            .state
            .scan(list.table(), Bound::Unbounded, Bound::Unbounded, 1)?
            .is_empty())
    }

    /// Whether a list has a saved row of `root`.
    #[doc(hidden)]
    pub fn is_listed(&self, list: RootList, root: &Cid) -> Result<bool, StoreError> {
        Ok(self.state.get(list.table(), &root.to_bytes())?.is_some())
    }

    /// Whether `root` is released as a [`RootState::Leftover`], in a saved or a pending row.
    #[doc(hidden)]
    pub fn is_leftover(&self, root: &Cid) -> Result<bool, StoreError> {
        if let Some(pending) = self.lists.pending().get(&(RootList::Released, *root)) {
            return Ok(pending.is_some_and(|row| row.state == RootState::Leftover));
        }

        let Some(saved) = self
            .state
            .get(RootList::Released.table(), &root.to_bytes())?
        else {
            return Ok(false);
        };
        let row: ListedRoot = cbor::from_slice(&saved, MAX_ROW_BYTES).map_err(damaged)?;
        Ok(row.state == RootState::Leftover)
    }

    /// Whether this node follows a cluster, or has released anything since its start.
    #[doc(hidden)]
    pub fn may_reclaim(&self) -> Result<bool, StoreError> {
        Ok(self.releases() > 0 || self.history()?.is_some())
    }

    /// Saves the pending rows, and returns all rows of a list.
    #[doc(hidden)]
    pub async fn listed(&self, list: RootList) -> Result<Vec<ListedRoot>, StoreError> {
        self.save_lists().await?;

        let state = Arc::clone(&self.state);
        let read = move || -> Result<Vec<ListedRoot>, StoreError> {
            let rows = state.scan(list.table(), Bound::Unbounded, Bound::Unbounded, usize::MAX)?;
            rows.iter()
                .map(|(_, value)| cbor::from_slice(value, MAX_ROW_BYTES).map_err(damaged))
                .collect()
        };
        spawn_blocking(read).await.map_err(|_| StoreError::Closed)?
    }

    /// Removes these rows, except those that have changed since they were read.
    #[doc(hidden)]
    pub async fn unlist(&self, list: RootList, rows: &[ListedRoot]) -> Result<(), StoreError> {
        self.change_unchanged(list, rows, move |tx, root| {
            tx.delete(list.table(), root.to_bytes())
        })
        .await
    }

    /// Ends the holds of `owner`, and lists their roots as released in the same commit.
    #[doc(hidden)]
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
                put(
                    tx,
                    RootList::Released,
                    ListedRoot::new(root, RootState::Normal),
                );
            }
            Ok(())
        })
        .await?;

        self.lists.releases.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Makes users' uploads reclaimable, as the cluster keeps them below another root.
    #[doc(hidden)]
    pub async fn hand_over(&self, roots: Vec<Cid>) -> Result<(), StoreError> {
        self.change_lists(move |tx| {
            roots.into_iter().for_each(|root| hand_over_in(tx, root));
            Ok(())
        })
        .await
    }

    /// Holds roots whose pins are about to be proposed. The caller has guards on them.
    #[doc(hidden)]
    pub async fn hold_uploads(&self, roots: &[Cid]) -> Result<Vec<ListedRoot>, StoreError> {
        let rows: Vec<_> = roots
            .iter()
            .map(|root| ListedRoot::new(*root, RootState::Proposed))
            .collect();

        self.change_lists(move |tx| {
            for row in &rows {
                tx.put(HOLDS, upload_key(&row.root), Vec::new());
                put(tx, RootList::Uploads, *row);
            }
            Ok(rows)
        })
        .await
    }

    /// Records that the cluster has the pins of these uploads. From now on they are not the user's
    /// own.
    #[doc(hidden)]
    pub async fn confirm_uploads(&self, rows: &[ListedRoot]) -> Result<(), StoreError> {
        self.change_unchanged(RootList::Uploads, rows, |tx, root| {
            hand_over_in(tx, root);
            put(
                tx,
                RootList::Uploads,
                ListedRoot::new(root, RootState::Normal),
            );
        })
        .await
    }

    /// Ends the holds of uploads. An upload that was only proposed stays the user's own.
    #[doc(hidden)]
    pub async fn release_uploads(&self, rows: Vec<ListedRoot>) -> Result<(), StoreError> {
        let count = rows.len() as u64;
        let (proposed, confirmed): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|row| row.state == RootState::Proposed);

        for (rows, is_confirmed) in [(proposed, false), (confirmed, true)] {
            self.change_unchanged(RootList::Uploads, &rows, move |tx, root| {
                tx.delete(HOLDS, upload_key(&root));
                tx.delete(RootList::Uploads.table(), root.to_bytes());
                if is_confirmed {
                    put(
                        tx,
                        RootList::Released,
                        ListedRoot::new(root, RootState::Normal),
                    );
                }
            })
            .await?;
        }

        self.lists.releases.fetch_add(count, Ordering::Relaxed);
        Ok(())
    }

    /// The name of the cluster's log under which this node got its content; `None` outside a
    /// cluster.
    #[doc(hidden)]
    pub fn history(&self) -> Result<Option<String>, StoreError> {
        let stored = self.state.get(HISTORY_TABLE, HISTORY_KEY)?;
        stored
            .map(|bytes| String::from_utf8(bytes).map_err(damaged))
            .transpose()
    }

    /// Stores the name of the cluster's log. If the name has changed, all content of the cluster
    /// becomes [`RootList::Inherited`]. The name is written last, so that a crash repeats the work.
    #[doc(hidden)]
    pub async fn adopt_history(
        &self,
        history: Option<String>,
        was_restored: bool,
    ) -> Result<(), StoreError> {
        let known = self.history()?;
        if known == history {
            return Ok(());
        }

        // Earlier releases stored no name. The copies that they made may be those of any cluster.
        let mut kinds = vec![OwnerKind::ClusterCopy];
        let is_all_in_doubt = known.is_some() || was_restored;
        if is_all_in_doubt {
            kinds.extend([OwnerKind::Attempt, OwnerKind::TaskResult, OwnerKind::Upload]);
        }

        // Holds are read first: a concurrent release moves its root to the list that is read last.
        let mut roots = Vec::new();
        for kind in kinds {
            let pins = self.clone();
            let holds = spawn_blocking(move || pins.holds_of(kind))
                .await
                .map_err(|_| StoreError::Closed)??;
            roots.extend(holds.into_iter().map(|hold| hold.root));
        }
        if is_all_in_doubt {
            let released = self.listed(RootList::Released).await?;
            roots.extend(
                released
                    .iter()
                    .filter(|row| row.state != RootState::Leftover)
                    .map(|row| row.root),
            );
        }

        for root in roots {
            self.list_root(RootList::Inherited, root, RootState::Normal)
                .await?;
        }

        self.change_lists(move |tx| {
            match history {
                Some(name) => tx.put(HISTORY_TABLE, HISTORY_KEY.to_vec(), name.into_bytes()),
                None => tx.delete(HISTORY_TABLE, HISTORY_KEY.to_vec()),
            }
            Ok(())
        })
        .await
    }

    /// Applies `change` to the roots of those rows that are still as they were read.
    async fn change_unchanged(
        &self,
        list: RootList,
        rows: &[ListedRoot],
        change: impl Fn(&mut Transaction<'_>, Cid) + Copy + Send + 'static,
    ) -> Result<(), StoreError> {
        for batch in rows.chunks(BATCH_ROWS) {
            let batch = batch.to_vec();
            self.change_lists(move |tx| {
                let mut unchanged = Vec::new();
                for row in batch {
                    if tx.get(list.table(), &row.root.to_bytes())? == Some(cbor::to_vec(&row)) {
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
    async fn change_lists<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Transaction<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let lists = Arc::clone(&self.lists);
        let run = move |tx: &mut Transaction<'_>| {
            let pending = mem::take(&mut *lists.pending());
            for (&(list, root), &row) in &pending {
                match row {
                    Some(row) => put(tx, list, row),
                    None if may_be_listed(tx, list, &root) => {
                        tx.delete(list.table(), root.to_bytes())
                    }
                    None => {}
                }
            }

            // A lost row of the user's own content would let that content be reclaimed.
            tx.on_failure(move || lists.restore(pending));
            change(tx)
        };

        self.group.change(run).await
    }
}

/// Lists the root of a removed pin as the user's own, unless it was given to the cluster.
pub(super) fn list_unpinned(tx: &mut Transaction<'_>, root: Cid) {
    let is_released = matches!(
        tx.get(RootList::Released.table(), &root.to_bytes()),
        Ok(Some(_))
    );
    let list = if is_released {
        RootList::Released
    } else {
        RootList::Own
    };
    put(tx, list, ListedRoot::new(root, RootState::Normal));
}

/// Lists `root` as released, and removes both its CID versions from the lists that prevent
/// reclaiming.
fn hand_over_in(tx: &mut Transaction<'_>, root: Cid) {
    let v0 = Cid::new_v0(*root.hash())
        .ok()
        .filter(|_| root.codec() == Codec::DagPb.code());
    let v1 = Cid::new_v1(root.codec(), *root.hash());
    for version in v0.into_iter().chain([v1]) {
        tx.delete(RootList::Own.table(), version.to_bytes());
        tx.delete(RootList::Inherited.table(), version.to_bytes());
    }

    put(
        tx,
        RootList::Released,
        ListedRoot::new(root, RootState::Normal),
    );
}

/// Whether a list has a row of `root`, or cannot be read.
fn may_be_listed(tx: &Transaction<'_>, list: RootList, root: &Cid) -> bool {
    !matches!(tx.get(list.table(), &root.to_bytes()), Ok(None))
}

fn put(tx: &mut Transaction<'_>, list: RootList, row: ListedRoot) {
    tx.put(list.table(), row.root.to_bytes(), cbor::to_vec(&row));
}

fn upload_key(root: &Cid) -> Vec<u8> {
    hold_key(
        &Owner::new(OwnerKind::Upload, "cluster").key(),
        &root.to_bytes(),
    )
}
