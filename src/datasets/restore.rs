//! Brings versions back from a backup, with their ids, numbers and aliases. Start with
//! [`SavedName::read`] and [`Registry::restore`].

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::{ClusterError, Pool};

use super::{
    Collection, Reference, Registry, Result, check_name,
    history::{Author, History},
    rows::{Item, Origin, Row, StoredRow, VersionRow, decode},
    sync::Authority,
    transfer::check,
};

/// The rows of one dataset or model in a backup.
#[derive(Clone, Serialize, Deserialize)]
pub struct SavedName {
    collection: Collection,
    name: String,
    items: Vec<Item>,
}

pub struct SavedVersion {
    pub id: Cid,
    /// Such as `model:NAME@3`.
    pub reference: String,
    pub aliases: Vec<String>,
    /// False if the cluster had only its description.
    pub is_held: bool,
    /// The version's numbers of copies.
    pub pool: Pool,
}

/// What [`Registry::restore`] has left as it was.
#[derive(Default)]
pub struct Unrestored {
    /// A sentence for each version whose number is taken.
    pub versions: Vec<String>,
    /// A sentence for each alias that points elsewhere by now.
    pub aliases: Vec<String>,
}

impl SavedName {
    /// Groups the rows of a cluster's table, which are oldest first.
    pub fn read(rows: &[Vec<u8>]) -> Result<Vec<SavedName>> {
        let mut newest = BTreeMap::new();
        for bytes in rows {
            let row: Row = decode(bytes)?;
            newest.insert(row.key(), row);
        }

        let mut names = BTreeMap::new();
        for row in newest.into_values() {
            let saved = names.entry(row.full_name()).or_insert_with(|| SavedName {
                collection: row.collection,
                name: row.name,
                items: Vec::new(),
            });
            saved.items.push(row.item);
        }
        Ok(names.into_values().collect())
    }

    /// The name with its collection, as in `model:NAME`.
    pub fn full_name(&self) -> String {
        format!("{}:{}", self.collection, self.name)
    }

    /// The versions, oldest first.
    pub fn versions(&self) -> Vec<SavedVersion> {
        let history = self.history();
        let describe = |version: &VersionRow| SavedVersion {
            id: version.id,
            reference: format!("{}@{}", self.full_name(), version.number),
            aliases: history.aliases_of(version),
            is_held: version.is_held,
            // The restore of the rows refuses an invalid number.
            pool: version.packing.pool().ok().flatten().unwrap_or_default(),
        };
        history.versions.iter().rev().map(describe).collect()
    }

    /// The id of the version that `text`, such as `model:NAME@ALIAS`, meant.
    pub fn select(&self, text: &str) -> Option<Cid> {
        let reference = Reference::parse_in(self.collection, text).ok()?;
        Some(self.history().select(&reference.selector).ok()?.id)
    }

    fn rows(&self) -> impl Iterator<Item = Row> {
        self.items.iter().map(|item| Row {
            collection: self.collection,
            name: self.name.clone(),
            item: item.clone(),
        })
    }

    fn history(&self) -> History {
        let stored = self.rows().map(|row| StoredRow {
            row,
            origin: Origin::Lone,
        });
        History::new(self.collection, &self.name, stored.collect())
    }
}

impl Registry {
    /// Adds the saved versions with these ids, also if they were removed since. The caller holds
    /// their files in the cluster. The other saved versions only keep their numbers from being
    /// given again.
    pub async fn restore(&self, saved: &SavedName, ids: &[Cid]) -> Result<Unrestored> {
        self.check_may_write()?;
        check_name(&saved.name)?;
        saved.rows().try_for_each(|row| check(&row))?;

        let ids = HashSet::from_iter(ids);
        let mut unrestored = Unrestored::default();
        let mut plan = |current: &History, authority: Authority<'_>| {
            if matches!(authority, Authority::Lone) {
                return Err(ClusterError::NotMember.into());
            }

            unrestored = Unrestored::default();
            let mut rows = plan_versions(saved, &ids, current, &mut unrestored);
            let moves = plan_aliases(saved, &ids, current, self.author(), &mut unrestored)?;
            rows.extend(moves);
            Ok(rows)
        };

        Box::pin(self.change(saved.collection, &saved.name, None, &mut plan)).await?;
        Ok(unrestored)
    }
}

/// The rows of the versions, and of the numbers, that `current` lacks.
fn plan_versions(
    saved: &SavedName,
    ids: &HashSet<&Cid>,
    current: &History,
    unrestored: &mut Unrestored,
) -> Vec<Row> {
    let taken = taken_numbers(saved, current);
    let kept: HashSet<Cid> = current.versions.iter().map(|it| it.id).collect();
    let removed: HashSet<Cid> = current.removals.iter().map(|it| it.id).collect();

    let mut rows = Vec::new();
    for row in saved.rows() {
        let (id, number) = match &row.item {
            Item::Version(version) => (version.id, version.number),
            Item::Removed { id, number, .. } => (*id, *number),
            Item::Move(_) => continue,
        };
        if kept.contains(&id) {
            continue;
        }

        let is_wanted = ids.contains(&id) && row.version().is_some();
        match (is_wanted, taken.contains(&number)) {
            (true, false) => rows.push(row),
            (true, true) => unrestored.versions.push(format!(
                "{}: another version has its number by now; remove that one first",
                row.reference(number)
            )),
            (false, false) if !removed.contains(&id) => {
                rows.push(current.row(Item::Removed {
                    id,
                    number,
                    was: None,
                }));
            }
            (false, _) => {}
        }
    }
    rows
}

/// The numbers of the versions that the backup does not know.
fn taken_numbers(saved: &SavedName, current: &History) -> HashSet<u32> {
    let ids = saved.items.iter().filter_map(|item| match item {
        Item::Version(version) => Some(version.id),
        _ => None,
    });
    let saved_ids: HashSet<Cid> = ids.collect();

    let unknown = current.versions.iter();
    let unknown = unknown.filter(|version| !saved_ids.contains(&version.id));
    unknown.map(|version| version.number).collect()
}

/// The rows that give the restored versions their aliases. An alias that is in use stays.
fn plan_aliases(
    saved: &SavedName,
    ids: &HashSet<&Cid>,
    current: &History,
    author: Author,
    unrestored: &mut Unrestored,
) -> Result<Vec<Row>> {
    let history = saved.history();
    let taken = taken_numbers(saved, current);
    let is_restored =
        |version: &&VersionRow| ids.contains(&version.id) && !taken.contains(&version.number);
    let restored = Vec::from_iter(history.versions.iter().filter(is_restored));

    // A name that comes back whole gets the log of its aliases too.
    let key_of = |moved: &super::Move| current.row(Item::Move(moved.clone())).key();
    let saved_moves: HashSet<String> = history.moves.iter().map(key_of).collect();
    let current_moves: HashSet<String> = current.moves.iter().map(key_of).collect();
    if restored.len() == history.versions.len() && current_moves.is_subset(&saved_moves) {
        let is_new_move =
            |row: &Row| matches!(row.item, Item::Move(_)) && !current_moves.contains(&row.key());
        return Ok(saved.rows().filter(is_new_move).collect());
    }

    let mut rows = Vec::new();
    for version in restored {
        for alias in history.aliases_of(version) {
            match current.target_of(&alias) {
                None => rows.extend(current.move_alias(&alias, Some(version.id), author)?),
                Some(id) if id == version.id.to_string() => {}
                Some(_) => unrestored.aliases.push(format!(
                    "{}@{alias} stays as it is; in the backup it is version {}",
                    saved.full_name(),
                    version.number
                )),
            }
        }
    }
    Ok(rows)
}
