//! Sans-IO: the versions and aliases of one name, and the rows that change them. The order of its
//! rows does not matter.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
};

use super::{
    Collection, Move, RegistryError, Result, Version,
    reference::Selector,
    rows::{Former, Item, Origin, Packing, Row, StoredRow, VersionRow},
};
use crate::base::{Cid, OrderBy, PeerId};

/// The node that makes a change, and the time of the change.
#[derive(Clone, Copy)]
pub(super) struct Author {
    pub peer: PeerId,
    pub now_ms: u64,
}

/// The tombstone of a version.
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

pub(super) struct History {
    collection: Collection,
    name: String,
    /// The versions, newest first.
    pub versions: Vec<VersionRow>,
    /// The changes of aliases, newest first.
    pub moves: Vec<Move>,
    /// The id that each alias points to.
    aliases: BTreeMap<String, String>,
    /// The removed versions, oldest first.
    pub removals: Vec<Removal>,
    /// The versions that are known to have no hold.
    unheld: HashSet<Cid>,
}

impl History {
    pub fn new(collection: Collection, name: &str, rows: Vec<StoredRow>) -> History {
        let mut versions = Vec::new();
        let mut moves = Vec::new();
        let mut removals = Vec::new();
        let mut unheld = HashSet::new();
        for StoredRow { row, origin } in rows {
            match row.item {
                Item::Version(version) => {
                    if !version.is_held && matches!(origin, Origin::Lone | Origin::Cluster(_)) {
                        unheld.insert(version.id);
                    }
                    versions.push(*version);
                }
                Item::Removed { id, number, was } => removals.push(Removal { id, number, was }),
                Item::Move(moved) => moves.push(moved),
            }
        }

        versions.order_by_key(|version| Reverse((version.number, version.id)));
        removals.order_by_key(|removal| (removal.number, removal.id));
        moves.order_by_key(|one| {
            Reverse((
                one.sequence,
                one.created_ms,
                one.alias.clone(),
                one.id.clone(),
            ))
        });

        let mut aliases = BTreeMap::new();
        for moved in moves.iter().rev() {
            match &moved.id {
                Some(id) => aliases.insert(moved.alias.clone(), id.clone()),
                None => aliases.remove(&moved.alias),
            };
        }

        History {
            collection,
            name: name.into(),
            versions,
            moves,
            aliases,
            removals,
            unheld,
        }
    }

    /// Returns the latest version, or an error if the name has none.
    pub fn require_versions(&self) -> Result<&VersionRow> {
        let History {
            collection, name, ..
        } = self;
        let absent =
            || format!("there is no {collection} '{name}'; see `ipfs-kit {collection} ls`");
        self.versions
            .first()
            .ok_or_else(|| RegistryError::NotFound(absent()))
    }

    pub fn select(&self, selector: &Selector) -> Result<&VersionRow> {
        let highest = self.require_versions()?.number;
        let is_selected = |version: &&VersionRow| match selector {
            Selector::Latest => version.number == highest,
            Selector::Number(number) => version.number == *number,
            Selector::Alias(alias) => self.aliases.get(alias) == Some(&version.id.to_string()),
            Selector::Id(id) => version.id.to_string() == *id,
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
        let removed = self.removals.iter().find(|removal| match selector {
            Selector::Number(number) => removal.number == *number,
            Selector::Id(id) => removal.id.to_string() == *id,
            Selector::Latest | Selector::Alias(_) => false,
        });
        let problem = match (removed, selector) {
            (Some(removal), _) => format!("{name}@{} was removed", removal.number),
            (None, Selector::Alias(_)) => format!("'{name}' has no such alias"),
            (None, _) => format!("'{name}' has no such version"),
        };
        RegistryError::NotFound(format!("{problem}; see `ipfs-kit {collection} log {name}`"))
    }

    pub fn has(&self, id: &Cid) -> bool {
        self.versions.iter().any(|version| version.id == *id)
    }

    pub fn was_removed(&self, id: &Cid) -> bool {
        self.removals.iter().any(|removal| removal.id == *id)
    }

    /// The removed versions that a selector means, oldest first; one at least. If it means several,
    /// those that were removed last.
    pub fn select_removed(&self, selector: &Selector) -> Result<Vec<&Removal>> {
        let is_selected = |removal: &&Removal| match selector {
            Selector::Latest => removal.was.is_some(),
            Selector::Number(number) => removal.number == *number,
            Selector::Alias(alias) => self.former_aliases(removal).contains(alias),
            Selector::Id(id) => removal.id.to_string() == *id,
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
    pub fn former_aliases(&self, removal: &Removal) -> Vec<String> {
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
    pub fn number_to_restore(&self, removal: &Removal) -> Result<u32> {
        let number = removal.number;
        if self.versions.iter().any(|version| version.number == number) {
            return Err(RegistryError::Invalid(
                "another version has its number by now; remove that one first".into(),
            ));
        }
        Ok(number)
    }

    /// The id that an alias points to.
    pub fn target_of(&self, alias: &str) -> Option<&str> {
        self.aliases.get(alias).map(String::as_str)
    }

    pub fn aliases_of(&self, version: &VersionRow) -> Vec<String> {
        let id = version.id.to_string();
        self.aliases
            .iter()
            .filter(|(_, target)| **target == id)
            .map(|(alias, _)| alias.clone())
            .collect()
    }

    /// A version as users see it, still without the names of its sources.
    pub fn describe(&self, row: &VersionRow) -> Version {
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
    pub fn chunker_at(&self, number: u32) -> Option<String> {
        let mut earlier = self.versions.iter().filter(|row| row.number <= number);
        earlier.find_map(|row| row.packing.chunker.clone())
    }

    /// The number of copies that the name remembers for its next version.
    pub fn copies(&self) -> Option<u8> {
        self.versions.iter().find_map(|row| row.packing.copies)
    }

    /// Fails if a push of these files, which were changed from the version `base`, would undo the
    /// changes of a later version. A base that this name never had cannot be compared.
    pub fn check_base(&self, base: &Cid, content: &Cid, packing: &Packing) -> Result<()> {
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
    pub fn next_number(&self) -> Result<u32> {
        let numbers = self
            .versions
            .iter()
            .map(|version| version.number)
            .chain(self.removals.iter().map(|removal| removal.number));
        self.successor(numbers.max())
    }

    /// The row that points `alias` to `id`, unless it does so already.
    pub fn move_alias(&self, alias: &str, id: Option<Cid>, author: Author) -> Result<Option<Row>> {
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
    pub fn remove(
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

    pub fn row(&self, item: Item) -> Row {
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
