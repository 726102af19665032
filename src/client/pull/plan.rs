//! Plans an update by comparing the record, the disk and the version. Nothing here changes the
//! folder.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use ipfs_kit_base::{
    OrderBy,
    platform::{self, WriteBack},
};
use ipfs_kit_datasets::FileMode;
use ipfs_kit_ipfs::content::local::write_back;
use ipfs_kit_server::http::rest::entries::{EntryType, unescape};

use super::{
    Pull, PullError, blocking,
    compare::has_content,
    folder::{DiskEntry, Folder, Scan},
    record::{Item, Items, Record, split},
};

/// The endings of the files in which SQLite and DuckDB keep changes of the database beside them.
const JOURNAL_ENDINGS: [&[u8]; 3] = [b"-wal", b"-journal", b".wal"];

/// The paths that an update affects. In each list, a folder's entries come before the folder.
#[derive(Default)]
pub(super) struct Plan {
    pub remove: Vec<Bytes>,
    pub write: Vec<Bytes>,
    /// The files whose mode is to be set: staged ones, and those that stay.
    pub modes: BTreeMap<Bytes, FileMode>,
    /// Local changes of paths that the version does not change, which stay.
    pub edited: Vec<Bytes>,
    /// Local changes of paths that the version changes too, which stop the update.
    pub conflicts: Vec<Bytes>,
    /// Paths that are left alone: neither version has them.
    pub kept: Vec<Bytes>,
    /// Files that the user has deleted, and that are written again.
    pub restored: Vec<Bytes>,
}

/// Adds the items that an interrupted update had already put in place to the record.
pub(super) fn recover(record: &mut Record, folder: &Folder) -> Result<(), PullError> {
    let pending = std::mem::take(&mut record.pending);
    if pending.is_empty() {
        return Ok(());
    }

    let scan =
        folder.scan(&|path| pending.contains_key(path) || record.items.contains_key(path))?;
    for (path, item) in pending {
        let is_placed = match scan.get(&path) {
            Some(DiskEntry::File { stamp, .. }) => {
                item.stamp.is_some_and(|staged| staged.inode == stamp.inode)
            }
            Some(found) => is_untouched(found, &item),
            None => {
                // The update may have removed it, so it must not count as deleted by the user.
                record.items.remove(&path);
                false
            }
        };
        if is_placed {
            record.items.insert(path, item);
        }
    }

    // The CID of a folder no longer stands for the items below it.
    for item in record.items.values_mut().filter(|item| item.is_folder()) {
        item.node.cid.clear();
    }
    Ok(())
}

/// What an unchanged stamp says about a file's content. A write through a memory map may leave the
/// stamp as it was.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// The content is unchanged.
    Full,
    /// The content is compared. The stamp decides only where that is impossible.
    Fallback,
    /// Only the content decides.
    None,
}

impl Trust {
    pub(super) fn of(record: &Record, folder: &Folder) -> Trust {
        if platform::write_back_of(&folder.full_path(b"")) == WriteBack::Never {
            Trust::None
        } else if record.is_written_back {
            Trust::Full
        } else {
            Trust::Fallback
        }
    }
}

pub(crate) struct Planner<'a> {
    pub pull: &'a Pull<'a>,
    /// Whether local changes of the version's files are discarded.
    pub force: bool,
    /// False if what differs from the record may not be a local change.
    pub keeps_edits: bool,
    pub folder: &'a Folder,
    pub scan: &'a Scan,
    pub pulled: &'a Items,
    pub trust: Trust,
}

impl Planner<'_> {
    /// Plans the update, and fills in the `stamp` of the `wanted` items that are already in place.
    pub(super) async fn plan(&self, wanted: &mut Items) -> Result<Plan, PullError> {
        let untracked = self.write_back(wanted).await?;
        let changed = self.changed_paths(wanted);

        let mut plan = Plan::default();
        // Folders that cannot be removed, because one of their entries is kept.
        let mut occupied = BTreeSet::new();
        // Folders that are needed, because one of their entries is written.
        let mut needed = BTreeSet::new();
        let paths: BTreeSet<Bytes> = self.scan.keys().chain(wanted.keys()).cloned().collect();

        for path in paths.into_iter().rev() {
            let parent = path.slice(..split(&path).0.len());
            let old = self.pulled.get(&path);
            let Some(found) = self.scan.get(&path) else {
                let new = &wanted[&path];
                if self.keeps_edits
                    && !self.force
                    && is_same(old, Some(new))
                    && !needed.contains(&path)
                {
                    plan.edited.push(path);
                    continue;
                }

                if !self.force && old.is_some() && !new.is_folder() {
                    plan.restored.push(path.clone());
                }
                plan.modes.extend(self.mode(&path, None, new));
                needed.insert(parent);
                plan.write.push(path);
                continue;
            };

            let is_clean = self.is_clean(&path, found, old).await?;
            let may_go = (is_clean || self.force) && !occupied.contains(&path);
            let Some(new) = wanted.get_mut(&path) else {
                let is_of_version = old.is_some_and(|old| old.is_written);
                if is_of_version && may_go {
                    plan.remove.push(path);
                } else if is_of_version && !is_clean {
                    plan.conflicts.push(path);
                } else {
                    occupied.insert(parent);
                    plan.kept.extend((!is_of_version).then_some(path));
                }
                continue;
            };

            let clean = old.filter(|_| is_clean);
            if self.is_current(&path, found, clean, new).await? {
                new.stamp = match found {
                    DiskEntry::File { stamp, .. } if !untracked.contains(&path) => Some(*stamp),
                    _ => None,
                };
                plan.modes.extend(self.mode(&path, Some(found), new));
            } else if may_go {
                // A rename replaces a file by a file, but cannot replace or create a folder.
                if *found == DiskEntry::Folder || new.is_folder() {
                    plan.remove.push(path.clone());
                }
                plan.modes.extend(self.mode(&path, Some(found), new));
                plan.write.push(path);
            } else if self.force || !self.keeps_edits || changed.contains(&path[..]) {
                plan.conflicts.push(path);
            } else {
                plan.modes.extend(self.mode(&path, Some(found), new));
                plan.edited.push(path);
            }
        }

        plan.conflicts.extend(self.journals(&plan));
        plan.conflicts.order_by(|a, b| b.cmp(a));
        Ok(plan)
    }

    /// The paths at which, or below which, the version differs from the folder's.
    fn changed_paths(&self, wanted: &Items) -> BTreeSet<Bytes> {
        let mut changed = BTreeSet::new();
        for path in self.pulled.keys().chain(wanted.keys()) {
            if is_same(self.pulled.get(path), wanted.get(path)) {
                continue;
            }

            let mut path = path.clone();
            while changed.insert(path.clone()) {
                path.truncate(split(&path).0.len());
            }
        }
        changed
    }

    /// The mode of a file, unless the one on disk is right. A local change of it stays. Even `force`
    /// does not let others read a file that the user has made private.
    fn mode(
        &self,
        path: &Bytes,
        found: Option<&DiskEntry>,
        new: &Item,
    ) -> Option<(Bytes, FileMode)> {
        if !new.is_file() || new.node.mode.is_some() {
            return None;
        }
        let Some(DiskEntry::File { mode, .. }) = found else {
            return Some((path.clone(), new.mode()));
        };

        let local = FileMode::of(*mode);
        let old = self.pulled.get(path).map(Item::mode).unwrap_or_default();
        let mut wanted = new.mode();
        if local.is_executable != old.is_executable && !self.force {
            wanted.is_executable = local.is_executable;
        }
        if local.is_private != old.is_private && (local.is_private || !self.force) {
            wanted.is_private = local.is_private;
        }
        (wanted != local).then(|| (path.clone(), wanted))
    }

    /// The journals with local changes of databases that the plan replaces or removes. The database
    /// would apply them to the new file.
    fn journals(&self, plan: &Plan) -> Vec<Bytes> {
        let mut journals = Vec::new();
        for journal in plan.kept.iter().chain(&plan.edited) {
            let mut endings = JOURNAL_ENDINGS.iter();
            let Some(database) = endings.find_map(|ending| journal.strip_suffix(*ending)) else {
                continue;
            };

            // The lists are in descending order.
            let has = |paths: &[Bytes]| paths.binary_search_by(|path| database.cmp(path)).is_ok();
            let found = self.scan.get(journal);
            if matches!(found, Some(DiskEntry::File { stamp, .. }) if stamp.size > 0)
                && (has(&plan.write) || has(&plan.remove))
            {
                journals.push(journal.clone());
            }
        }
        journals
    }

    /// Writes back the files whose stamps may be recorded after a comparison of their content.
    /// Returns those whose stamps still may miss a write.
    async fn write_back(&self, wanted: &Items) -> Result<BTreeSet<Bytes>, PullError> {
        let mut paths = Vec::new();
        let mut full_paths = Vec::new();
        for (path, found) in self.scan {
            let is_known = self
                .pulled
                .get(path)
                .is_some_and(|old| self.is_known(found, old));
            if !is_known && wanted.get(path).is_some_and(|new| has_size(found, new)) {
                paths.push(path.clone());
                full_paths.push(self.folder.full_path(path));
            }
        }

        let is_tracked = blocking(move || Ok(write_back(&full_paths))).await?;
        let files = paths.into_iter().zip(is_tracked);
        Ok(files
            .filter_map(|(path, is_tracked)| (!is_tracked).then_some(path))
            .collect())
    }

    /// Whether the entry on disk is certain to match the recorded item, without being read.
    fn is_known(&self, found: &DiskEntry, old: &Item) -> bool {
        is_untouched(found, old) && (self.trust == Trust::Full || old.node.kind != EntryType::File)
    }

    /// Whether the entry on disk is unchanged since the last pull.
    async fn is_clean(
        &self,
        path: &[u8],
        found: &DiskEntry,
        old: Option<&Item>,
    ) -> Result<bool, PullError> {
        let Some(old) = old else { return Ok(false) };
        if self.is_known(found, old) {
            return Ok(true);
        }
        if !has_size(found, old) {
            return Ok(false);
        }

        // The old version may be gone, so the network is not searched for it.
        let file = self.folder.open(path)?;
        let client = self.pull.link.client.clone().offline();
        let is_equal = has_content(&client, &old.node.cid, old, &file).await;
        Ok(is_equal.unwrap_or(self.trust == Trust::Fallback && is_untouched(found, old)))
    }

    /// Whether the entry on disk already matches the version's item `new`. `clean` is the recorded
    /// item, if the entry is known to match it.
    async fn is_current(
        &self,
        path: &[u8],
        found: &DiskEntry,
        clean: Option<&Item>,
        new: &Item,
    ) -> Result<bool, PullError> {
        match clean {
            Some(old) if !new.is_folder() => Ok(old.node.cid == new.node.cid),
            _ if has_size(found, new) => {
                let address = new.node.address(&self.pull.base.address(), path);
                let file = self.folder.open(path)?;
                let comparing = async |client: &_| has_content(client, &address, new, &file).await;
                Ok(self.pull.link.call(comparing).await?)
            }
            _ => Ok(is_untouched(found, new)),
        }
    }
}

/// Whether two versions have the same entry, apart from the entries of a folder.
fn is_same(old: Option<&Item>, new: Option<&Item>) -> bool {
    old.zip(new).is_some_and(|(old, new)| {
        old.node.kind == new.node.kind && (new.is_folder() || old.node.cid == new.node.cid)
    })
}

/// Whether the entry on disk matches the item, judged without reading file content.
fn is_untouched(found: &DiskEntry, item: &Item) -> bool {
    match (found, item.node.kind) {
        (DiskEntry::File { stamp, .. }, EntryType::File) => item.stamp == Some(*stamp),
        (DiskEntry::Link(target), EntryType::Symlink) => *target == unescape(&item.node.target),
        (DiskEntry::Folder, EntryType::Directory) => true,
        _ => false,
    }
}

fn has_size(found: &DiskEntry, item: &Item) -> bool {
    item.node.kind == EntryType::File
        && matches!(found, DiskEntry::File { stamp, .. } if stamp.size == item.node.size)
}
