//! The folder of an update. Changes are made relative to descriptors opened with `O_NOFOLLOW`, so
//! that none goes through a symbolic link.

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io,
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use bytes::Bytes;
use rustix::{
    fs::{self as rfs, AtFlags, Mode, OFlags},
    io::Errno,
};

use crate::origin;
use ipfs_kit_datasets::FileMode;
use ipfs_kit_ipfs::content::{Unsynced, set_attributes, timestamps};
use ipfs_kit_server::http::rest::entries::unescape;
use ipfs_kit_store::remove_tree;

use super::{
    PullError,
    error::{conflict, failure},
    record::{Item, Stamp, join, split},
};

/// The staging folder, which holds the new files until all are complete. It is inside the target
/// folder, because that may be a mount point.
pub(crate) const STAGING: &[u8] = origin::STAGING.as_bytes();
const NO_LINK: OFlags = OFlags::NOFOLLOW
    .union(OFlags::CLOEXEC)
    .union(OFlags::NONBLOCK);

/// The kind of entry that a scan found at a path.
#[derive(PartialEq, Eq)]
pub(super) enum DiskEntry {
    File { stamp: Stamp, mode: u32 },
    Folder,
    Link(Vec<u8>),
    Other,
}

/// The entries on disk, by path relative to the folder.
pub(super) type Scan = BTreeMap<Bytes, DiskEntry>;

/// The target folder, or a staging folder.
pub(super) struct Folder {
    pub path: PathBuf,
    root: File,
}

impl Folder {
    /// Opens the folder, and locks it against other pulls.
    pub(super) fn lock(path: &Path) -> Result<Folder, PullError> {
        let folder = Folder::unlocked(path)?;

        // Other errors are ignored, because NFS cannot lock folders.
        if let Err(TryLockError::WouldBlock) = folder.root.try_lock() {
            return Err(conflict(path, "another pull is updating this folder"));
        }
        Ok(folder)
    }

    pub(crate) fn unlocked(path: &Path) -> Result<Folder, PullError> {
        let root = rfs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
        Ok(Folder {
            path: path.to_owned(),
            root: File::from(root.map_err(|error| failure(path, error))?),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        fs::read_dir(&self.path).is_ok_and(|mut entries| entries.next().is_none())
    }

    pub(crate) fn full_path(&self, path: &[u8]) -> PathBuf {
        super::below(&self.path, path)
    }

    /// The entries of the folder, and of the subfolders that `enters` accepts.
    pub(super) fn scan(&self, enters: &dyn Fn(&Bytes) -> bool) -> Result<Scan, PullError> {
        let mut scan = Scan::from([(Bytes::new(), DiskEntry::Folder)]);
        let mut folders = vec![Bytes::new()];

        while let Some(folder) = folders.pop() {
            let full_path = self.full_path(&folder);
            for entry in fs::read_dir(&full_path).map_err(|error| failure(&full_path, error))? {
                let entry = entry.map_err(|error| failure(&full_path, error))?;
                let path = join(&folder, entry.file_name().as_bytes());
                let found = match inspect(&entry) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    found => found.map_err(|error| failure(&entry.path(), error))?,
                };

                if found == DiskEntry::Folder && enters(&path) {
                    folders.push(path.clone());
                }
                scan.insert(path, found);
            }
        }

        scan.remove(STAGING);
        Ok(scan)
    }

    /// Creates the staging folder, unless an interrupted pull has left it. Only its owner may enter
    /// it, as the files in it do not have their modes yet.
    pub(crate) fn make_staging(&self) -> Result<PathBuf, PullError> {
        let full_path = self.full_path(STAGING);
        if !full_path
            .symlink_metadata()
            .is_ok_and(|found| found.is_dir())
        {
            self.remove_staging()?;
            self.in_parent(STAGING, |parent, name| {
                rfs::mkdirat(parent, name, Mode::RWXU)
            })?;
        }
        Ok(full_path)
    }

    pub(crate) fn remove_staging(&self) -> Result<(), PullError> {
        let full_path = self.full_path(STAGING);
        if full_path.symlink_metadata().is_err() {
            return Ok(());
        }
        self.in_parent(STAGING, |_, _| {
            remove_tree(&full_path)
                .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
        })
    }

    pub(super) fn open(&self, path: &[u8]) -> Result<File, PullError> {
        self.descend(path)
            .map_err(|error| failure(&self.full_path(path), error))
    }

    /// Opens a file without changing its bytes, or creates it with this mode.
    pub(crate) fn open_to_write(&self, path: &[u8], mode: FileMode) -> io::Result<File> {
        let (parent, name) = split(path);
        let flags = NO_LINK | OFlags::CREATE | OFlags::RDWR;
        let mode = Mode::from_raw_mode(mode.bits(0) as rfs::RawMode);
        Ok(rfs::openat(self.descend(parent)?, name, flags, mode)?.into())
    }

    /// Makes these files and folders durable.
    pub(super) fn sync(
        &self,
        paths: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<(), PullError> {
        let mut unsynced = Unsynced::default();
        for path in paths {
            let added = unsynced.add_with(|| self.descend(path.as_ref()));
            added.map_err(|error| failure(&self.full_path(path.as_ref()), error))?;
        }
        unsynced.sync().map_err(|error| failure(&self.path, error))
    }

    /// Changes the mode of a file or folder, and returns the earlier one.
    pub(crate) fn change_mode(
        &self,
        path: &[u8],
        change: impl Fn(u32) -> u32,
    ) -> Result<u32, PullError> {
        let changing = || -> io::Result<u32> {
            let file = self.descend(path)?;
            let mode = file.metadata()?.mode() & 0o7777;
            if change(mode) != mode {
                file.set_permissions(fs::Permissions::from_mode(change(mode)))?;
            }
            Ok(mode)
        };
        changing().map_err(|error| failure(&self.full_path(path), error))
    }

    pub(crate) fn make_folder(&self, path: &[u8]) -> Result<(), PullError> {
        self.in_parent(path, |parent, name| {
            rfs::mkdirat(parent, name, Mode::from_raw_mode(0o777))
        })
    }

    pub(crate) fn make_link(&self, path: &[u8], item: &Item) -> Result<(), PullError> {
        self.in_parent(path, |parent, name| {
            rfs::symlinkat(unescape(&item.node.target), parent, name)?;
            let Some(mtime) = item.node.mtime else {
                return Ok(());
            };
            rfs::utimensat(parent, name, &timestamps(mtime), AtFlags::SYMLINK_NOFOLLOW)
        })
    }

    /// Removes a file, a link or an empty folder.
    pub(super) fn remove(&self, path: &[u8], found: &DiskEntry) -> Result<(), PullError> {
        let flags = if *found == DiskEntry::Folder {
            AtFlags::REMOVEDIR
        } else {
            AtFlags::empty()
        };
        self.in_parent(path, |parent, name| rfs::unlinkat(parent, name, flags))
    }

    /// Moves a staged entry to the same path in this folder, and returns its stamp there.
    pub(super) fn place(
        &self,
        staging: &Folder,
        path: &[u8],
        replaces: bool,
    ) -> Result<Stamp, PullError> {
        let staged_parent = staging.open(split(path).0)?;
        self.in_parent(path, |parent, name| {
            // On a case-insensitive file system, the name may exist in another case.
            if !replaces && rfs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
                return Err(Errno::EXIST);
            }
            rfs::renameat(&staged_parent, name, parent, name)
        })?;
        self.stamp(path)
    }

    pub(super) fn stamp(&self, path: &[u8]) -> Result<Stamp, PullError> {
        let full_path = self.full_path(path);
        Ok(Stamp::of(
            &full_path
                .symlink_metadata()
                .map_err(|error| failure(&full_path, error))?,
        ))
    }

    /// Gives a folder its recorded mode and time, and makes its entries durable.
    pub(super) fn complete(&self, path: &[u8], item: &Item) -> Result<(), PullError> {
        let folder = self.open(path)?;
        set_attributes(&folder, &item.attributes())
            .map_err(|error| failure(&self.full_path(path), error))?;
        folder
            .sync_all()
            .map_err(|error| failure(&self.full_path(path), error))
    }

    /// Opens a path one component at a time, without following symbolic links.
    fn descend(&self, path: &[u8]) -> io::Result<File> {
        let mut current = self.root.try_clone()?;
        for name in path
            .split(|byte| *byte == b'/')
            .filter(|name| !name.is_empty())
        {
            current = rfs::openat(&current, name, NO_LINK, Mode::empty())?.into();
        }
        Ok(current)
    }

    /// Calls `change` with the parent and the name of a path. A read-only parent is writable
    /// meanwhile, as the version may have given it that mode.
    fn in_parent<T>(
        &self,
        path: &[u8],
        change: impl Fn(&File, &[u8]) -> Result<T, Errno>,
    ) -> Result<T, PullError> {
        let (parent, name) = split(path);
        let parent = self.open(parent)?;

        let result = change(&parent, name).or_else(|error| {
            let mode = Mode::from_raw_mode(rfs::fstat(&parent)?.st_mode);
            if error != Errno::ACCESS || rfs::fchmod(&parent, mode | Mode::WUSR).is_err() {
                return Err(error);
            }

            let result = change(&parent, name);
            rfs::fchmod(&parent, mode).and(result)
        });
        result.map_err(|error| failure(&self.full_path(path), error))
    }
}

fn inspect(entry: &fs::DirEntry) -> io::Result<DiskEntry> {
    Ok(match entry.file_type()? {
        kind if kind.is_file() => {
            let metadata = entry.metadata()?;
            DiskEntry::File {
                stamp: Stamp::of(&metadata),
                mode: metadata.mode() & 0o777,
            }
        }
        kind if kind.is_dir() => DiskEntry::Folder,
        kind if kind.is_symlink() => {
            DiskEntry::Link(fs::read_link(entry.path())?.into_os_string().into_vec())
        }
        _ => DiskEntry::Other,
    })
}
