//! Sans-IO: the tables with a row for each member, decoded and in memory. The leader reads them
//! several times a second.
//!
//! The state machine marks the keys of a change as stale before it commits, and readers reload
//! those rows. The cache is therefore never behind the tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{NodeId, PeerId, id_text};

use super::{
    Event, MAX_MEMBERS, StateError,
    facts::{Facts, MemberFacts},
    rows::Table,
};
use crate::model::Member;

/// The cached rows of one table.
#[derive(Debug)]
pub(super) struct CachedTable<K, V>(Mutex<Rows<K, V>>);

#[derive(Debug)]
struct Rows<K, V> {
    /// All rows; `None` until the first read.
    all: Option<Arc<BTreeMap<K, V>>>,
    stale: BTreeSet<K>,
    /// While a commit runs, a read leaves stale rows marked as stale.
    is_committing: bool,
    /// While a snapshot is installed, nothing is cached.
    is_replacing: bool,
}

impl<K, V> Default for CachedTable<K, V> {
    fn default() -> Self {
        CachedTable(Mutex::new(Rows {
            all: None,
            stale: BTreeSet::new(),
            is_committing: false,
            is_replacing: false,
        }))
    }
}

impl<K: Copy + Ord, V: Clone> CachedTable<K, V> {
    fn rows(&self) -> MutexGuard<'_, Rows<K, V>> {
        self.0.lock()
    }

    /// Returns all rows. Loads them with `read_all` if none are cached, and reloads stale ones with
    /// `read_one`.
    pub(super) fn read(
        &self,
        read_all: impl FnOnce() -> Result<BTreeMap<K, V>, StateError>,
        read_one: impl Fn(K) -> Result<Option<V>, StateError>,
    ) -> Result<Arc<BTreeMap<K, V>>, StateError> {
        let mut rows = self.rows();
        let mut all = match rows.all.take() {
            Some(all) => all,
            None => Arc::new(read_all()?),
        };

        for key in &rows.stale {
            match read_one(*key)? {
                Some(row) => Arc::make_mut(&mut all).insert(*key, row),
                None => Arc::make_mut(&mut all).remove(key),
            };
        }

        if !rows.is_committing {
            rows.stale.clear();
        }
        if !rows.is_replacing {
            rows.all = Some(all.clone());
        }
        Ok(all)
    }

    fn will_change(&self, key: K) {
        let mut rows = self.rows();
        rows.stale.insert(key);
        rows.is_committing = true;
    }

    fn will_be_replaced(&self) {
        let mut rows = self.rows();
        rows.all = None;
        rows.is_replacing = true;
    }

    fn committed(&self) {
        let mut rows = self.rows();
        rows.is_committing = false;
        rows.is_replacing = false;

        // A follower may never read, so the set of stale keys needs a bound.
        if rows.stale.len() > MAX_MEMBERS as usize {
            rows.stale.clear();
            rows.all = None;
        }
    }
}

/// The cached records and facts of all members.
#[derive(Debug, Default)]
pub(crate) struct MemberCache {
    /// The current members, without the tombstones of removed ones.
    pub(super) members: CachedTable<NodeId, Member>,
    pub(super) facts: CachedTable<PeerId, Facts>,
}

impl MemberCache {
    /// Announces a change that is about to be committed.
    pub(crate) fn prepare(&self, event: &Event) {
        match event {
            Event::MemberChanged { node } | Event::MemberRemoved { node, .. } => {
                self.members.will_change(*node)
            }
            Event::Reloaded => {
                self.members.will_be_replaced();
                self.facts.will_be_replaced();
            }
            _ => {
                if let Some(Ok(peer)) = MemberFacts::changed(event).map(id_text::decode::<PeerId>) {
                    self.facts.will_change(peer);
                }
            }
        }
    }

    /// Records that the announced changes are committed.
    pub(crate) fn committed(&self) {
        self.members.committed();
        self.facts.committed();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_changed_rows_are_read_again_and_no_read_is_behind_the_table() {
        let cache = CachedTable::<u32, u32>::default();
        let reads = Cell::new(0);
        let rows_read = |table: &BTreeMap<u32, u32>| {
            let read_all = || {
                reads.set(table.len());
                Ok(table.clone())
            };
            let read_one = |key| {
                reads.set(reads.get() + 1);
                Ok(table.get(&key).copied())
            };
            assert_eq!(*cache.read(read_all, read_one).unwrap(), *table);
            reads.take()
        };

        let mut table: BTreeMap<u32, u32> = (0..1_000).map(|key| (key, 0)).collect();
        assert_eq!([rows_read(&table), rows_read(&table)], [1_000, 0]);

        cache.will_change(7);
        assert_eq!(rows_read(&table), 1);
        table.remove(&7);
        assert_eq!(rows_read(&table), 1);
        cache.committed();
        assert_eq!([rows_read(&table), rows_read(&table)], [1, 0]);

        cache.will_be_replaced();
        assert_eq!(rows_read(&table), 999);
        table = [(1, 1)].into();
        cache.committed();
        assert_eq!([rows_read(&table), rows_read(&table)], [1, 0]);
    }
}
