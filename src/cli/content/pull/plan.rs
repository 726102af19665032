//! Plans an update by comparing the record, the disk and the version. Nothing here changes the
//! folder.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    blocking,
    files::has_content,
    folder::{DiskEntry, Folder, Scan},
    record::{Item, Items, Record, split},
};
use crate::{
    base::platform::{self, WriteBack},
    cli::Failure,
    content::local::write_back,
    http::{
        Client,
        rest::entries::{EntryType, unescape},
    },
};

/// The paths that an update affects. In each list, a folder's entries come before the folder.
#[derive(Default)]
pub struct Plan {
    pub remove: Vec<Bytes>,
    pub write: Vec<Bytes>,
    /// Local changes, which stop the update.
    pub conflicts: Vec<Bytes>,
    /// Paths that are left alone: they are not in the version, and no pull wrote them.
    pub kept: Vec<Bytes>,
    /// Paths that the user deleted after a pull, and that are written again.
    pub restored: Vec<Bytes>,
}

/// Adds the items that an interrupted update had already put in place to the record.
pub fn recover(record: &mut Record, folder: &Folder) -> Result<(), Failure> {
    let pending = std::mem::take(&mut record.pending);
    if pending.is_empty() {
        return Ok(());
    }

    let scan =
        folder.scan(&|path| pending.contains_key(path) || record.items.contains_key(path))?;
    for (path, item) in pending {
        let is_placed = match scan.get(&path) {
            Some(DiskEntry::File(found)) => {
                item.stamp.is_some_and(|stamp| stamp.inode == found.inode)
            }
            Some(found) => is_untouched(found, &item),
            None => false,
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
pub enum Trust {
    /// The content is unchanged.
    Full,
    /// The content is compared. The stamp decides only where that is impossible.
    Fallback,
    /// Only the content decides.
    None,
}

impl Trust {
    pub fn of(record: &Record, folder: &Folder) -> Trust {
        if platform::write_back_of(&folder.full_path(b"")) == WriteBack::Never {
            Trust::None
        } else if record.is_written_back {
            Trust::Full
        } else {
            Trust::Fallback
        }
    }
}

pub struct Planner<'a> {
    pub client: &'a Client,
    pub root: &'a str,
    pub folder: &'a Folder,
    pub scan: &'a Scan,
    pub pulled: &'a Items,
    pub trust: Trust,
}

impl Planner<'_> {
    /// Plans the update, and fills in `stamp` and `is_written` of the `wanted` items that are
    /// already in place.
    pub async fn plan(&self, wanted: &mut Items) -> Result<Plan, Failure> {
        let untracked = self.write_back(wanted).await?;

        let mut plan = Plan::default();
        // Folders that cannot be removed, because one of their entries is kept.
        let mut occupied = BTreeSet::new();
        let paths: BTreeSet<Bytes> = self.scan.keys().chain(wanted.keys()).cloned().collect();

        for path in paths.into_iter().rev() {
            let old = self.pulled.get(&path);
            let Some(found) = self.scan.get(&path) else {
                if old.is_some() {
                    plan.restored.push(path.clone());
                }
                plan.write.push(path);
                continue;
            };

            let is_clean = self.is_clean(&path, found, old).await?;
            let is_written = old.is_some_and(|old| old.is_written);
            let Some(new) = wanted.get_mut(&path) else {
                if is_written && !is_clean {
                    plan.conflicts.push(path);
                } else if is_written && !occupied.contains(&path) {
                    plan.remove.push(path);
                } else {
                    occupied.insert(Bytes::copy_from_slice(split(&path).0));
                    plan.kept.push(path);
                }
                continue;
            };

            if self
                .is_current(&path, found, old.filter(|_| is_clean), new)
                .await?
            {
                new.is_written = is_written;
                new.stamp = match found {
                    DiskEntry::File(stamp) if !untracked.contains(&path) => Some(*stamp),
                    _ => None,
                };
            } else if !is_clean || occupied.contains(&path) {
                plan.conflicts.push(path);
            } else {
                // A rename replaces a file by a file, but cannot replace or create a folder.
                if *found == DiskEntry::Folder || new.is_folder() {
                    plan.remove.push(path.clone());
                }
                plan.write.push(path);
            }
        }
        Ok(plan)
    }

    /// Writes back the files whose stamps may be recorded after a comparison of their content.
    /// Returns those whose stamps still may miss a write.
    async fn write_back(&self, wanted: &Items) -> Result<BTreeSet<Bytes>, Failure> {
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
    ) -> Result<bool, Failure> {
        let Some(old) = old else { return Ok(false) };
        if self.is_known(found, old) {
            return Ok(true);
        }
        if !has_size(found, old) {
            return Ok(false);
        }

        // The old version may be gone, so the network is not searched for it.
        let file = self.folder.open(path)?;
        Ok(
            has_content(&self.client.clone().offline(), &old.node.cid, old, file)
                .await
                .unwrap_or(self.trust == Trust::Fallback && is_untouched(found, old)),
        )
    }

    /// Whether the entry on disk already matches the version's item `new`. `clean` is the recorded
    /// item, if the entry is known to match it.
    async fn is_current(
        &self,
        path: &[u8],
        found: &DiskEntry,
        clean: Option<&Item>,
        new: &Item,
    ) -> Result<bool, Failure> {
        match clean {
            Some(old) if !new.is_folder() => Ok(old.node.cid == new.node.cid),
            _ if has_size(found, new) => {
                has_content(
                    self.client,
                    &new.node.address(self.root, path),
                    new,
                    self.folder.open(path)?,
                )
                .await
            }
            _ => Ok(is_untouched(found, new)),
        }
    }
}

/// Whether the entry on disk matches the item, judged without reading file content.
fn is_untouched(found: &DiskEntry, item: &Item) -> bool {
    match (found, item.node.kind) {
        (DiskEntry::File(stamp), EntryType::File) => item.stamp == Some(*stamp),
        (DiskEntry::Link(target), EntryType::Symlink) => *target == unescape(&item.node.target),
        (DiskEntry::Folder, EntryType::Directory) => true,
        _ => false,
    }
}

fn has_size(found: &DiskEntry, item: &Item) -> bool {
    item.node.kind == EntryType::File
        && matches!(found, DiskEntry::File(stamp) if stamp.size == item.node.size)
}
