//! [`Scan`]: the result of one walk over local files, with a [`Stamp`] to detect changes of each.

use std::{fs::Metadata, os::unix::fs::MetadataExt, path::PathBuf};

use ipfs_kit_base::{dag::unixfs::Attributes, time};

use crate::content::{ContentError, WalkEvent, Walker};

const SECOND_NS: i64 = 1_000_000_000;
/// An upper bound of the timestamp resolution of file systems that record fractions of seconds.
const FINE_TICK_NS: i64 = SECOND_NS / 10;
/// An upper bound of the timestamp resolution of file systems that record whole seconds.
const COARSE_TICK_NS: i64 = 3 * SECOND_NS;
/// An upper bound of the time for which a page stays dirty. Linux writes it back after about 30 s.
const DIRTY_NS: i64 = 600 * SECOND_NS;

/// Equal stamps mean equal content, if the first one [is settled](Stamp::is_settled) and the file
/// was [written back](super::write_back()) before it was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    pub size: u64,
    pub inode: u64,
    pub mtime_ns: i64,
    pub ctime_ns: i64,
}

impl Stamp {
    pub fn of(meta: &Metadata) -> Stamp {
        let in_ns =
            |seconds: i64, nanos: i64| seconds.saturating_mul(SECOND_NS).saturating_add(nanos);
        Stamp {
            size: meta.len(),
            inode: meta.ino(),
            mtime_ns: in_ns(meta.mtime(), meta.mtime_nsec()),
            ctime_ns: in_ns(meta.ctime(), meta.ctime_nsec()),
        }
    }

    /// Whether the file is so recent that some of its pages may not be on the disk yet.
    pub(super) fn may_be_dirty(&self, now_ms: u64) -> bool {
        self.ctime_ns > (now_ms as i64).saturating_mul(1_000_000) - DIRTY_NS
    }

    /// Whether any later write would change the stamp. As in Git's "racy" rule, a file that was
    /// written just before `now_ms` may be written again within the same tick.
    pub(super) fn is_settled(&self, now_ms: u64) -> bool {
        let now_ns = (now_ms as i64).saturating_mul(1_000_000);
        let is_old = |ns: i64| {
            let tick = if ns % SECOND_NS == 0 {
                COARSE_TICK_NS
            } else {
                FINE_TICK_NS
            };
            ns < now_ns - tick
        };

        // Images and mounts without times give all files the same one.
        self.ctime_ns > SECOND_NS && is_old(self.mtime_ns) && is_old(self.ctime_ns)
    }
}

pub struct LocalFile {
    /// The path within the upload, starting with the name of its root.
    pub name: Vec<u8>,
    pub path: PathBuf,
    pub stamp: Stamp,
    /// The mode and modification time on disk, before the add options are applied.
    pub(super) fs_attributes: Attributes,
}

impl LocalFile {
    /// The path below the root of the upload; empty for the root itself.
    pub fn path_below_root(&self) -> &[u8] {
        let slash = self.name.iter().position(|byte| *byte == b'/');
        slash.map_or(&[], |at| &self.name[at + 1..])
    }

    /// The permission bits on disk.
    pub fn mode(&self) -> u32 {
        self.fs_attributes.mode.unwrap_or_default()
    }

    pub fn is_unchanged(&self) -> bool {
        self.path
            .metadata()
            .is_ok_and(|meta| Stamp::of(&meta) == self.stamp)
    }
}

/// A [`WalkEvent`] in which a file is an index into [`Scan::files`].
pub(super) enum Item {
    Dir(Attributes),
    DirEnd(Vec<u8>),
    Symlink(Vec<u8>, Attributes, Vec<u8>),
    File(usize),
}

pub struct Scan {
    pub files: Vec<LocalFile>,
    pub(super) items: Vec<Item>,
    pub(super) began_ms: u64,
}

impl Scan {
    pub fn begin() -> Scan {
        Scan {
            files: Vec::new(),
            items: Vec::new(),
            began_ms: time::unix_ms(),
        }
    }

    /// Takes the walker's next item. False at its end.
    pub fn step(&mut self, walker: &mut Walker) -> Result<bool, ContentError> {
        let item = match walker.step()? {
            None => return Ok(false),
            Some(WalkEvent::Dir(_, fs_attributes)) => Item::Dir(fs_attributes),
            Some(WalkEvent::DirEnd(name)) => Item::DirEnd(name),
            Some(WalkEvent::Symlink(name, fs_attributes, target)) => {
                Item::Symlink(name, fs_attributes, target)
            }
            Some(WalkEvent::File(name, fs_attributes, path, _)) => {
                self.files.push(LocalFile {
                    name,
                    path,
                    stamp: walker.last_stamp(),
                    fs_attributes,
                });
                Item::File(self.files.len() - 1)
            }
        };

        self.items.push(item);
        Ok(true)
    }

    pub fn bytes(&self) -> u64 {
        self.files
            .iter()
            .map(|file| file.stamp.size)
            .fold(0, u64::saturating_add)
    }

    /// The number of files and symbolic links.
    pub fn count(&self) -> u64 {
        self.items
            .iter()
            .filter(|item| matches!(item, Item::File(_) | Item::Symlink(..)))
            .count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_settled_a_tick_after_both_of_its_times() {
        for (mtime_ms, ctime_ms, is_settled) in [
            (9_800, 9_800, true),
            (1_234, 9_950, false),
            (12_345, 1_234, false),
            (8_000, 8_000, false),
            (6_000, 6_000, true),
            (0, 0, false),
        ] {
            let stamp = Stamp {
                mtime_ns: mtime_ms * 1_000_000,
                ctime_ns: ctime_ms * 1_000_000,
                ..Stamp::default()
            };
            assert_eq!(stamp.is_settled(10_000), is_settled, "{stamp:?}");
        }
    }
}
