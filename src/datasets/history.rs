//! Sans-IO: the versions and aliases of one name, and the rows that change them. The order of its
//! rows does not matter.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashSet},
};

use ipfs_kit_base::{Cid, OrderBy, PeerId, cid};

use super::{
    Collection, Move, RegistryError, Result, Version,
    reference::Selector,
    rows::{Former, Item, Origin, Packing, Row, StoredRow, VersionRow},
};

/// The node that makes a change, and the time of the change.
#[derive(Clone, Copy)]
pub(super) struct Author {
    pub peer: PeerId,
    pub now_ms: u64,
}

/// The tombstone of a version.
#[derive(Clone)]
pub(super) struct Removal {
    pub id: Cid,
    pub number: u32,
    pub was: Option<Box<Former>>,
}

impl Removal {
    fn removed_ms(&self) -> Option<u64> {
        self.was.as_ref().map(|was| was.removed_ms)
    }
}

#[derive(Clone)]
pub(super) struct History {
    collection: Collection,
    name: String,
    /// The versions, newest first.
    pub versions: Vec<VersionRow>,
    /// The changes of aliases, newest first.
    pub moves: Vec<Move>,
    /// The id that each alias points to.
    aliases: BTreeMap<String, String>,
    /// The same pairs, each as its id and its alias.
    aliases_by_id: BTreeSet<(String, String)>,
    /// The removed versions, oldest first.
    pub removals: Vec<Removal>,
    /// The versions that are known to have no hold.
    unheld: HashSet<Cid>,
    /// The chunkers of the versions that name one, by [`chunker_key`].
    chunkers: BTreeMap<(u64, Option<Cid>), String>,
}

fn chunker_key(version: &VersionRow) -> (u64, Option<Cid>) {
    (version.number.into(), Some(version.id))
}

fn version_order(version: &VersionRow) -> Reverse<(u32, Cid)> {
    Reverse((version.number, version.id))
}

fn removal_order(removal: &Removal) -> (u32, Cid) {
    (removal.number, removal.id)
}

fn move_order(one: &Move) -> Reverse<(u32, u64, String, Option<String>)> {
    Reverse((
        one.sequence,
        one.created_ms,
        one.alias.clone(),
        one.id.clone(),
    ))
}

/// Moves the last item of a list to its place, if all others are in order.
fn place_last<T, K: Ord>(list: &mut [T], order: fn(&T) -> K) {
    if let Some((last, others)) = list.split_last() {
        let key = order(last);
        let place = others.partition_point(|other| order(other) <= key);
        list[place..].rotate_right(1);
    }
}

impl History {
    pub(crate) fn new(collection: Collection, name: &str, rows: Vec<StoredRow>) -> History {
        let mut history = History {
            collection,
            name: name.into(),
            versions: Vec::new(),
            moves: Vec::new(),
            aliases: BTreeMap::new(),
            aliases_by_id: BTreeSet::new(),
            removals: Vec::new(),
            unheld: HashSet::new(),
            chunkers: BTreeMap::new(),
        };
        rows.into_iter().for_each(|row| history.append(row));

        history.versions.order_by_key(version_order);
        history.removals.order_by_key(removal_order);
        history.moves.order_by_key(move_order);
        for Move { alias, id, .. } in history.moves.clone().into_iter().rev() {
            history.point_alias(alias, id);
        }
        history
    }

    /// Adds a row, in place of any with the same key.
    pub(crate) fn update(&mut self, stored: StoredRow) {
        self.forget(&stored.row);
        let alias = match &stored.row.item {
            Item::Move(moved) => Some(moved.alias.clone()),
            _ => None,
        };
        self.append(stored);

        place_last(&mut self.versions, version_order);
        place_last(&mut self.removals, removal_order);
        place_last(&mut self.moves, move_order);
        if let Some(alias) = alias {
            let newest = self.moves.iter().find(|moved| moved.alias == alias);
            self.point_alias(alias, newest.and_then(|moved| moved.id.clone()));
        }
    }

    /// Adds a row at the end of its list.
    fn append(&mut self, stored: StoredRow) {
        match stored.row.item {
            Item::Version(version) => {
                if !version.is_held && matches!(stored.origin, Origin::Lone | Origin::Cluster(_)) {
                    self.unheld.insert(version.id);
                }
                if let Some(chunker) = &version.packing.chunker {
                    self.chunkers.insert(chunker_key(&version), chunker.clone());
                }
                self.versions.push(*version);
            }
            Item::Removed { id, number, was } => self.removals.push(Removal { id, number, was }),
            Item::Move(moved) => self.moves.push(moved),
        }
    }

    /// Takes out the row that has the key of this one.
    fn forget(&mut self, row: &Row) {
        let id = match &row.item {
            Item::Version(version) => version.id,
            Item::Removed { id, .. } => *id,
            Item::Move(new) => {
                self.moves.retain(|old| {
                    (old.sequence, &old.alias, &old.id) != (new.sequence, &new.alias, &new.id)
                });
                return;
            }
        };

        self.unheld.remove(&id);
        self.removals.retain(|removal| removal.id != id);
        if let Some(place) = self.versions.iter().position(|version| version.id == id) {
            let version = self.versions.remove(place);
            self.chunkers.remove(&chunker_key(&version));
        }
    }

    fn point_alias(&mut self, alias: String, id: Option<String>) {
        if let Some(old) = self.aliases.remove(&alias) {
            self.aliases_by_id.remove(&(old, alias.clone()));
        }
        if let Some(id) = id {
            self.aliases_by_id.insert((id.clone(), alias.clone()));
            self.aliases.insert(alias, id);
        }
    }

    pub(crate) fn row_count(&self) -> usize {
        self.versions.len() + self.removals.len() + self.moves.len()
    }

    /// The id that an alias or an id selects.
    fn id_of(&self, selector: &Selector) -> Option<Cid> {
        match selector {
            Selector::Alias(alias) => cid::parse(self.aliases.get(alias)?).ok(),
            Selector::Id(id) => cid::parse(id).ok(),
            Selector::Latest | Selector::Number(_) => None,
        }
    }

    /// Returns the latest version, or an error if the name has none.
    pub(crate) fn require_versions(&self) -> Result<&VersionRow> {
        let History {
            collection, name, ..
        } = self;
        let absent =
            || format!("there is no {collection} '{name}'; see `ipfs-kit {collection} ls`");
        self.versions
            .first()
            .ok_or_else(|| RegistryError::NotFound(absent()))
    }

    pub(crate) fn select(&self, selector: &Selector) -> Result<&VersionRow> {
        let highest = self.require_versions()?.number;
        let id = self.id_of(selector);
        let is_selected = |version: &&VersionRow| match selector {
            Selector::Latest => version.number == highest,
            Selector::Number(number) => version.number == *number,
            Selector::Alias(_) | Selector::Id(_) => Some(version.id) == id,
        };

        match Vec::from_iter(self.versions.iter().filter(is_selected)).as_slice() {
            [one] => Ok(*one),
            [] => Err(self.not_found(selector)),
            several => {
                let ids =
                    Vec::from_iter(several.iter().map(|version| version.id.to_string())).join(", ");
                Err(RegistryError::Ambiguous {
                    name: self.name.clone(),
                    number: several[0].number,
                    ids,
                })
            }
        }
    }

    fn not_found(&self, selector: &Selector) -> RegistryError {
        let History {
            collection, name, ..
        } = self;
        let id = self.id_of(selector);
        let removed = self.removals.iter().find(|removal| match selector {
            Selector::Number(number) => removal.number == *number,
            Selector::Id(_) => Some(removal.id) == id,
            Selector::Latest | Selector::Alias(_) => false,
        });
        let problem = match (removed, selector) {
            (Some(removal), _) => format!("{name}@{} was removed", removal.number),
            (None, Selector::Alias(_)) => format!("'{name}' has no such alias"),
            (None, _) => format!("'{name}' has no such version"),
        };
        RegistryError::NotFound(format!("{problem}; see `ipfs-kit {collection} log {name}`"))
    }

    pub(crate) fn has(&self, id: &Cid) -> bool {
        self.versions.iter().any(|version| version.id == *id)
    }

    pub(crate) fn was_removed(&self, id: &Cid) -> bool {
        self.removals.iter().any(|removal| removal.id == *id)
    }

    /// The removed versions that a selector means, oldest first; one at least. If it means several,
    /// those that were removed last.
    pub(crate) fn select_removed(&self, selector: &Selector) -> Result<Vec<&Removal>> {
        let id = self.id_of(selector);
        let is_selected = |removal: &&Removal| match selector {
            Selector::Latest => removal.was.is_some(),
            Selector::Number(number) => removal.number == *number,
            Selector::Alias(alias) => self.former_aliases(removal).contains(alias),
            Selector::Id(_) => Some(removal.id) == id,
        };
        let mut selected = Vec::from_iter(self.removals.iter().filter(is_selected));

        let Some(last_ms) = selected.iter().map(|removal| removal.removed_ms()).max() else {
            let History {
                collection, name, ..
            } = self;
            return Err(RegistryError::NotFound(format!(
                "no such version of '{name}' is removed; see `ipfs-kit {collection} restore --list`"
            )));
        };
        selected.retain(|removal| removal.removed_ms() == last_ms);
        Ok(selected)
    }

    /// The aliases that were removed together with a version.
    pub(crate) fn former_aliases(&self, removal: &Removal) -> Vec<String> {
        let id = removal.id.to_string();
        let mut aliases = Vec::new();

        for (position, moved) in self.moves.iter().enumerate() {
            if moved.id.is_some() || Some(moved.created_ms) != removal.removed_ms() {
                continue;
            }
            let mut earlier = self.moves[position + 1..].iter();
            let previous = earlier.find(|earlier| earlier.alias == moved.alias);
            if previous.is_some_and(|previous| previous.id.as_ref() == Some(&id)) {
                aliases.push(moved.alias.clone());
            }
        }

        aliases.sort();
        aliases
    }

    /// The number of a removed version that comes back, unless a version of another node has it.
    pub(crate) fn number_to_restore(&self, removal: &Removal) -> Result<u32> {
        let number = removal.number;
        if self.versions.iter().any(|version| version.number == number) {
            return Err(RegistryError::Invalid(
                "another version has its number by now; remove that one first".into(),
            ));
        }
        Ok(number)
    }

    /// The id that an alias points to.
    pub(crate) fn target_of(&self, alias: &str) -> Option<&str> {
        self.aliases.get(alias).map(String::as_str)
    }

    /// Fails unless an alias points to the `expected` version, or does not exist if none is.
    pub(crate) fn check_alias_is_at(&self, alias: &str, expected: Option<&Selector>) -> Result<()> {
        let found = self.select(&Selector::Alias(alias.into())).ok();
        let is_as_expected = match (found, expected) {
            (Some(found), Some(expected)) => {
                self.select(expected).is_ok_and(|row| row.id == found.id)
            }
            (found, expected) => found.is_none() && expected.is_none(),
        };
        if is_as_expected {
            return Ok(());
        }

        Err(RegistryError::AliasHasMoved {
            collection: self.collection,
            name: self.name.clone(),
            alias: alias.into(),
            number: found.map(|found| found.number),
        })
    }

    pub(crate) fn aliases_of(&self, version: &VersionRow) -> Vec<String> {
        let id = version.id.to_string();
        self.aliases_by_id
            .range((id.clone(), String::new())..)
            .take_while(|(target, _)| *target == id)
            .map(|(_, alias)| alias.clone())
            .collect()
    }

    /// A version as users see it, still without the names of its sources.
    pub(crate) fn describe(&self, row: &VersionRow) -> Version {
        let mut version = Version::new(self.collection, &self.name, row, self.aliases_of(row));
        version.chunker = self.chunker_at(row.number);
        if self.unheld.contains(&row.id) {
            version.warnings.push(format!(
                "{} was migrated or imported without its files; push them again, or remove the \
                 version",
                version.reference
            ));
        }
        version
    }

    /// The chunker that the name remembers at a version. A member of an earlier release does not
    /// pass it on, so earlier versions count too.
    pub(crate) fn chunker_at(&self, number: u32) -> Option<String> {
        let mut earlier = self.chunkers.range(..(u64::from(number) + 1, None));
        earlier.next_back().map(|(_, chunker)| chunker.clone())
    }

    /// The number of copies that the name remembers for its next version.
    pub(crate) fn copies(&self) -> Option<u8> {
        self.versions.iter().find_map(|row| row.packing.copies)
    }

    /// Fails if a push of these files, which were changed from the version `base`, would undo the
    /// changes of a later version. A base that this name never had cannot be compared.
    pub(crate) fn check_base(&self, base: &Cid, content: &Cid, packing: &Packing) -> Result<()> {
        let kept = self.versions.iter().find(|version| version.id == *base);
        let removed = self.removals.iter().find(|removal| removal.id == *base);
        let number = kept.map(|row| row.number).or(removed.map(|row| row.number));
        let (Some(number), Some(newest)) = (number, self.versions.first()) else {
            return Ok(());
        };

        let has_files_of_base = |latest: &VersionRow| match (kept, removed) {
            (Some(base), _) => latest.has_files(&base.content, &base.packing),
            (None, removed) => removed
                .and_then(|removal| removal.was.as_ref())
                .is_some_and(|was| was.content == latest.content),
        };
        let is_undone = |latest: &VersionRow| {
            latest.number == newest.number
                && latest.number >= number
                && !latest.has_files(content, packing)
                && !has_files_of_base(latest)
        };

        if self.versions.iter().any(is_undone) {
            return Err(RegistryError::Outdated {
                collection: self.collection,
                name: self.name.clone(),
                base: number,
                latest: newest.number,
            });
        }
        Ok(())
    }

    /// The number for a new version. The numbers of removed versions are never reused.
    pub(crate) fn next_number(&self) -> Result<u32> {
        let kept = self.versions.first().map(|version| version.number);
        let removed = self.removals.last().map(|removal| removal.number);
        self.successor(kept.max(removed))
    }

    /// The row that points `alias` to `id`, unless it does so already.
    pub(crate) fn move_alias(
        &self,
        alias: &str,
        id: Option<Cid>,
        author: Author,
    ) -> Result<Option<Row>> {
        let id = id.map(|id| id.to_string());
        if self.aliases.get(alias) == id.as_ref() {
            return Ok(None);
        }

        // Moves are ordered by sequence, not by time, so that a member whose clock is behind can
        // move an alias too.
        let sequence = self.successor(self.moves.first().map(|last| last.sequence))?;
        let moved = Move {
            alias: alias.into(),
            id,
            sequence,
            author: author.peer.to_string(),
            created_ms: author.now_ms,
        };
        Ok(Some(self.row(Item::Move(moved))))
    }

    /// The rows that remove versions, each after its aliases.
    pub(crate) fn remove(
        &self,
        versions: &[&VersionRow],
        force: bool,
        author: Author,
    ) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        for version in versions {
            for alias in self.aliases_of(version) {
                if !force {
                    return Err(RegistryError::HasAlias {
                        name: self.name.clone(),
                        number: version.number,
                        alias,
                    });
                }
                rows.extend(self.move_alias(&alias, None, author)?);
            }

            let was = Former {
                content: version.content,
                size: version.record.size,
                author: version.author,
                created_ms: version.created_ms,
                removed_ms: author.now_ms,
            };
            rows.push(self.row(Item::Removed {
                id: version.id,
                number: version.number,
                was: Some(Box::new(was)),
            }));
        }
        Ok(rows)
    }

    pub(crate) fn row(&self, item: Item) -> Row {
        Row {
            collection: self.collection,
            name: self.name.clone(),
            item,
        }
    }

    fn successor(&self, last: Option<u32>) -> Result<u32> {
        let exhausted = || {
            RegistryError::Invalid(format!(
                "'{}' has used all its numbers; use another name",
                self.name
            ))
        };
        last.unwrap_or(0).checked_add(1).ok_or_else(exhausted)
    }
}
