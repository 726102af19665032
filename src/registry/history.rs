//! Sans-IO: the versions and aliases of one name. The same records give the same history, in whatever order they came.

use std::collections::BTreeMap;

use super::{
    Collection, RegistryError, Result,
    records::{self, Move, Version},
    reference::Selector,
};
use crate::{
    base::Cid,
    metadata::{Entry, Record},
};

pub struct History {
    collection: Collection,
    name: String,
    /// The newest first.
    pub versions: Vec<Version>,
    /// The newest first.
    pub moves: Vec<Move>,
    latest: Option<Record>,
}

impl History {
    pub(super) fn new(collection: Collection, name: &str, entries: &[Entry]) -> History {
        // Queries ignore case.
        let is_named =
            |entry: &&Entry| entry.record.as_ref().is_some_and(|record| record.name.as_deref() == Some(name));
        let mut entries: Vec<&Entry> = entries.iter().filter(is_named).collect();
        entries.sort_by_key(|entry| (entry.stamp, entry.author, entry.cid));
        entries.dedup();

        let mut moves: Vec<Move> = entries.iter().copied().filter_map(Move::read).collect();
        moves.sort_by_key(|moved| moved.sequence);
        let aliases: BTreeMap<&String, &Option<String>> = moves.iter().map(|moved| (&moved.alias, &moved.id)).collect();

        // Of members that pushed the same manifest, the first is its author.
        let mut found = BTreeMap::new();
        for entry in entries {
            let Some(mut version) = Version::read(entry) else { continue };
            let own = aliases.iter().filter(|(_, id)| id.as_ref() == Some(&version.id));
            version.aliases = own.map(|(alias, _)| String::clone(alias)).collect();
            found.entry((version.version, entry.cid)).or_insert((version, entry));
        }
        let latest = found.values().next_back().and_then(|(_, entry)| entry.record.clone());
        let versions = found.into_values().rev().map(|(version, _)| version).collect();
        moves.reverse();
        History { collection, name: name.into(), versions, moves, latest }
    }

    pub(super) fn require_versions(&self) -> Result<&Version> {
        let History { collection, name, .. } = self;
        let absent = || format!("there is no {collection} '{name}'; 'ipfs-kit {collection} ls' lists them");
        self.versions.first().ok_or_else(|| RegistryError::NotFound(absent()))
    }

    pub(super) fn select(&self, selector: &Selector) -> Result<&Version> {
        let History { collection, name, .. } = self;
        let highest = self.require_versions()?.version;
        let is_selected = |version: &&Version| match selector {
            Selector::Latest => version.version == highest,
            Selector::Number(number) => version.version == *number,
            Selector::Alias(alias) => version.aliases.contains(alias),
            Selector::Id(id) => version.id == *id,
        };
        match Vec::from_iter(self.versions.iter().filter(is_selected)).as_slice() {
            [one] => Ok(*one),
            [] => {
                let what = if matches!(selector, Selector::Alias(_)) { "alias" } else { "version" };
                Err(RegistryError::NotFound(format!(
                    "'{name}' has no such {what}; see 'ipfs-kit {collection} log {name}'"
                )))
            }
            several => {
                let ids = Vec::from_iter(several.iter().map(|version| version.id.as_str())).join(", ");
                Err(RegistryError::Ambiguous { name: name.clone(), number: several[0].version, ids })
            }
        }
    }

    /// The next number; that of the latest version if `record` repeats it.
    pub(super) fn number_for(&self, record: &Record) -> u32 {
        let highest = self.versions.first().map_or(0, |latest| latest.version);
        let mut repeated = record.clone();
        records::set_number(&mut repeated, highest);
        let repeats = self.latest == Some(repeated) && self.select(&Selector::Latest).is_ok();
        if repeats { highest } else { highest.saturating_add(1) }
    }

    /// The record that points `alias` to `id`, unless it does so already.
    pub(super) fn moved(&self, alias: &str, id: Option<&str>) -> Option<(Cid, Option<Record>)> {
        let current = self.moves.iter().find(|moved| moved.alias == alias).and_then(|moved| moved.id.as_deref());
        // Not by time: a member whose clock is behind must be able to move it too.
        let sequence = self.moves.first().map_or(1, |last| last.sequence.saturating_add(1));
        (current != id).then(|| records::of_move(self.collection, &self.name, alias, id, sequence))
    }
}
