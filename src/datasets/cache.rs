//! Sans-IO: what is derived from the table, and follows its changes, so that a push or a lookup need
//! not read all rows.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use ipfs_kit_base::Cid;

use super::{
    history::History,
    rows::{Origin, StoredRow},
};

/// When the histories have more rows than this, all but the newest one are dropped.
const MAX_ROWS: usize = 50_000;
/// A larger change drops the histories that it concerns, since reading them again is faster.
const MAX_UPDATED_ROWS: usize = 32;

#[derive(Default)]
pub(super) struct Cache {
    /// By the name with its collection. None has a foreign row, which counts only outside a cluster.
    histories: HashMap<String, Arc<History>>,
    /// The number of the table's changes.
    changes: u64,
    by_files: Option<FilesIndex>,
    /// Set while it is certain that the cluster has every row.
    pub is_all_sent: bool,
}

/// The keys of the rows that are or were versions with some files.
#[derive(Default)]
pub(super) struct FilesIndex(HashMap<Cid, HashSet<String>>);

impl FilesIndex {
    pub(crate) fn add(&mut self, stored: &StoredRow) {
        if let Some(version) = stored.row.version() {
            let keys = self.0.entry(as_v1(&version.content)).or_default();
            keys.insert(stored.row.key());
        }
    }

    pub(crate) fn keys_of(&self, files: &Cid) -> Vec<String> {
        let keys = self.0.get(&as_v1(files));
        keys.into_iter().flatten().cloned().collect()
    }
}

fn as_v1(root: &Cid) -> Cid {
    Cid::new_v1(root.codec(), *root.hash())
}

impl Cache {
    pub(crate) fn by_files(&self) -> Option<&FilesIndex> {
        self.by_files.as_ref()
    }

    /// Keeps an index that was built after `changes`, unless the table has changed since.
    pub(crate) fn set_by_files(&mut self, index: FilesIndex, changes: u64) {
        if changes == self.changes {
            self.by_files = Some(index);
        }
    }

    pub(crate) fn get(&self, full_name: &str) -> Option<Arc<History>> {
        self.histories.get(full_name).cloned()
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Keeps a history that was read after `changes`, unless the table has changed since.
    pub(crate) fn insert(&mut self, full_name: String, history: Arc<History>, changes: u64) {
        if changes != self.changes || history.row_count() == 0 {
            return;
        }

        let rows: usize = self.histories.values().map(|it| it.row_count()).sum();
        if rows > MAX_ROWS {
            self.histories.clear();
        }
        self.histories.insert(full_name, history);
    }

    /// Follows a change of the table. Unless it `is_stored` for certain, its names are read again.
    pub(crate) fn follow(&mut self, rows: Vec<StoredRow>, is_stored: bool) {
        self.changes += 1;

        let is_small = rows.len() <= MAX_UPDATED_ROWS;
        for stored in rows {
            self.is_all_sent &= !stored.is_unsent();
            if let Some(index) = &mut self.by_files {
                index.add(&stored);
            }

            let name = stored.row.full_name();
            if !is_stored || !is_small || stored.origin == Origin::Foreign {
                self.histories.remove(&name);
            } else if let Some(history) = self.histories.get_mut(&name) {
                Arc::make_mut(history).update(stored);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Block, Codec, Hash, PeerId};
    use ipfs_kit_metadata::Record;

    use super::*;
    use crate::{
        Collection, Move,
        rows::{Item, Packing, Row, VersionRow},
    };

    const NAME: &str = "model:net";

    fn id_of(number: u32) -> Cid {
        let block = Block::new(Codec::Raw, Hash::Sha2_256, number.to_string());
        *block.unwrap().cid()
    }

    /// One of a few rows, many of which share a key.
    fn row_of(choice: u32) -> StoredRow {
        let [kind, which, detail] = [choice % 3, choice / 3 % 6, choice / 18 % 4];
        let item = match kind {
            0 => Item::Version(Box::new(VersionRow {
                id: id_of(which),
                number: which / 2,
                content: id_of(0),
                record: Record::default(),
                author: PeerId::from_bytes(&[0, 0]).unwrap(),
                created_ms: 0,
                is_held: detail < 2,
                has_old_pins: false,
                packing: Packing {
                    chunker: (detail == 1).then(|| format!("size-{which}")),
                    ..Packing::default()
                },
            })),
            1 => Item::Removed {
                id: id_of(which),
                number: which / 2,
                was: None,
            },
            _ => Item::Move(Move {
                alias: ["best", "old"][detail as usize % 2].into(),
                id: (detail < 3).then(|| id_of(which).to_string()),
                sequence: which / 2,
                author: String::new(),
                created_ms: (choice % 5).into(),
            }),
        };

        StoredRow {
            row: Row {
                collection: Collection::Model,
                name: "net".into(),
                item,
            },
            origin: [Origin::Unsent, Origin::Cluster(1)][choice as usize / 72 % 2],
        }
    }

    fn history_of(table: &HashMap<String, StoredRow>) -> History {
        History::new(Collection::Model, "net", table.values().cloned().collect())
    }

    fn shown(history: &History) -> serde_json::Value {
        let versions = history.versions.iter().map(|row| history.describe(row));
        let removals = history.removals.iter().map(|it| it.id.to_string());
        serde_json::json!([
            Vec::from_iter(versions),
            Vec::from_iter(removals),
            history.moves,
            history.next_number().unwrap(),
        ])
    }

    #[test]
    fn a_history_that_follows_changes_equals_one_that_is_read() {
        for seed in 0..40_u32 {
            let first = row_of(seed);
            let mut table = HashMap::from([(first.row.key(), first)]);
            let mut cache = Cache::default();
            cache.insert(NAME.into(), Arc::new(history_of(&table)), 0);

            for step in 0..30 {
                let stored = row_of((seed * 30 + step).wrapping_mul(2_654_435_761) >> 12);
                table.insert(stored.row.key(), stored.clone());
                cache.follow(vec![stored], true);
                let followed = cache.get(NAME).unwrap();
                assert_eq!(shown(&followed), shown(&history_of(&table)), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_history_that_was_read_during_a_change_is_not_kept() {
        let stored = row_of(0);
        let history = History::new(Collection::Model, "net", vec![stored.clone()]);
        let mut cache = Cache::default();

        let changes = cache.changes();
        cache.follow(vec![stored], true);
        cache.insert(NAME.into(), Arc::new(history), changes);
        assert!(cache.get(NAME).is_none());
    }
}
