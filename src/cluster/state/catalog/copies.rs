//! Sans-IO: the numbers of copies of a root, which are the largest that any of its holds asks for.

use std::collections::BTreeSet;

use ipfs_kit_base::{Cid, cid};

use super::{Catalog, Entry, RequestState, Writer, index};
use crate::state::{
    StateError, StateReader,
    group::{Copies, Group, Pool},
    pins::cid_prefix,
    reader::{get, next_key},
    records::{self, META},
    settings::Settings,
};

/// The index of holds by root and pool. With it, a change costs the same however many holds its
/// root has.
const BY_POOL: &[u8] = b"pin/k";
/// For each pool but the default one, the number of holds that ask for it.
const POOL_COUNTS: &[u8] = b"pin/q";
/// Index rows that are read at once.
const PAGE_ROWS: usize = 1_000;

/// Orders pools. Of two with equal numbers the explicit one is stronger, because the settings may
/// fall.
pub(super) fn strength(pool: Pool, settings: Copies) -> (usize, usize, Pool) {
    let copies = pool.copies(settings);
    (copies.target, copies.min, pool)
}

/// Whether `pool` has a lower target or minimum than `other`.
pub(super) fn is_weaker(pool: Pool, other: Pool, settings: Copies) -> bool {
    let copies = pool.copies(settings);
    let other = other.copies(settings);
    copies.target < other.target || copies.min < other.min
}

fn root_prefix(root: &Cid) -> Vec<u8> {
    [BY_POOL, &cid_prefix(root)].concat()
}

fn pool_prefix(root: &Cid, pool: Pool) -> Vec<u8> {
    [&root_prefix(root)[..], &pool.to_bytes()].concat()
}

/// The reverse of [`pool_prefix`].
fn root_and_pool_in(key: &[u8]) -> Option<(Cid, Pool)> {
    let (length, rest) = key.strip_prefix(BY_POOL)?.split_first_chunk()?;
    let (root, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    Some((
        cid::decode(root).ok()?,
        Pool::from_bytes(*rest.first_chunk()?),
    ))
}

/// The roots that an entry keeps, with the pool that it asks for each.
fn pools_of(entry: &Entry) -> impl Iterator<Item = (Cid, Pool)> {
    let holds = entry
        .replaced
        .iter()
        .chain([entry])
        .filter(|hold| !hold.is_request_in(RequestState::Failed));
    holds.filter_map(|hold| Some((hold.cid, hold.pool?)))
}

/// The prefixes of an entry's keys in [`BY_POOL`].
pub(super) fn index_prefixes(entry: &Entry) -> impl Iterator<Item = Vec<u8>> {
    pools_of(entry).map(|(root, pool)| pool_prefix(&root, pool))
}

impl Catalog<'_> {
    /// The numbers of copies in the cluster's settings.
    pub fn default_copies(self) -> Result<Copies, StateError> {
        Ok(StateReader::new(self.0)
            .row::<Settings>("")?
            .unwrap_or_default()
            .copies())
    }

    /// The pools that holds ask for, except the default one. A pool may have no pin record while a
    /// stronger hold keeps the same root.
    pub fn pools(self) -> Result<BTreeSet<Pool>, StateError> {
        let rows = self.0.range(
            META,
            POOL_COUNTS,
            Some(&index::end_of(POOL_COUNTS)),
            PAGE_ROWS,
        )?;
        Ok(rows
            .iter()
            .filter_map(|(key, _)| key.last_chunk().copied().map(Pool::from_bytes))
            .collect())
    }

    /// The pools of a root's holds; none before they are assigned.
    fn pools_of_root(self, root: &Cid) -> Result<Vec<Pool>, StateError> {
        let mut from = root_prefix(root);
        let end = index::end_of(&from);

        let mut pools = Vec::new();
        while let Some((key, _)) = self.0.range(META, &from, Some(&end), 1)?.pop()
            && let Some((_, pool)) = root_and_pool_in(&key)
        {
            pools.push(pool);
            from = index::end_of(&pool_prefix(root, pool));
        }
        Ok(pools)
    }

    /// The pool of a root's strongest hold, unless its newest record is there already.
    pub(super) fn pool_to_move_to(
        self,
        root: &Cid,
        settings: Copies,
    ) -> Result<Option<Pool>, StateError> {
        let wanted = self
            .pools_of_root(root)?
            .into_iter()
            .max_by_key(|pool| strength(*pool, settings));
        let current = StateReader::new(self.0)
            .records_of(root)?
            .pop()
            .map(|(id, _)| Group::of(&id).pool);
        Ok(wanted.filter(|_| wanted != current))
    }

    /// Returns the next page of roots whose strongest hold has changed with the settings, or `None`
    /// at the end. Advances `cursor`, which starts empty.
    pub fn misplaced_roots(self, cursor: &mut Vec<u8>) -> Result<Option<Vec<Cid>>, StateError> {
        let rows = self.0.range(
            META,
            BY_POOL.max(cursor.as_slice()),
            Some(&index::end_of(BY_POOL)),
            PAGE_ROWS,
        )?;
        let Some((last, _)) = rows.last() else {
            return Ok(None);
        };
        *cursor = next_key(last);

        let holds = rows.iter().filter_map(|(key, _)| root_and_pool_in(key));
        let roots: BTreeSet<Cid> = holds
            .filter(|(_, pool)| !pool.is_default())
            .map(|(root, _)| root)
            .collect();

        let settings = self.default_copies()?;
        let mut misplaced = Vec::new();
        for root in roots {
            if self.pool_to_move_to(&root, settings)?.is_some() {
                misplaced.push(root);
            }
        }
        Ok(Some(misplaced))
    }
}

impl Writer<'_, '_> {
    /// Assigns `pool` to the holds of a root, unless they have pools already. Either all holds of a
    /// root have a pool, or none has.
    pub(in crate::state) fn assign_pool(
        &mut self,
        root: &Cid,
        pool: Pool,
    ) -> Result<(), StateError> {
        if !self.catalog().pools_of_root(root)?.is_empty() {
            return Ok(());
        }

        for mut entry in self
            .catalog()
            .keeping(root, usize::MAX)?
            .into_iter()
            .map(Entry::upgraded)
        {
            for old in entry.replaced.iter_mut().filter(|old| old.cid == *root) {
                old.pool = Some(pool);
            }
            if entry.cid == *root {
                entry.pool = Some(pool);
            }
            self.insert(&entry)?;
        }
        Ok(())
    }

    /// Adds an entry to the counts of its pools, or subtracts it.
    pub(super) fn count_pools(
        &mut self,
        entry: &Entry,
        operation: fn(u64, u64) -> u64,
    ) -> Result<(), StateError> {
        for (_, pool) in pools_of(entry).filter(|(_, pool)| !pool.is_default()) {
            let key = [POOL_COUNTS, &pool.to_bytes()].concat();
            match operation(get(self.view, META, &key)?.unwrap_or(0), 1) {
                0 => self.view.delete(META, key),
                count => self.view.put(META, key, records::encode(&count)),
            }
        }
        Ok(())
    }
}
