//! Notices when a run of `--each` changes a file that an earlier run has left in `output`.
//!
//! File times are too coarse to order runs. So after each run its new files and changed folders get
//! the time zero, which any later write replaces. Results keep no times.

use std::{
    collections::{HashMap, HashSet},
    fs::{self, Metadata},
    io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};

/// The start of the names of the launcher's own files in `output`.
pub(crate) const STDOUT_PREFIX: &str = ".ipfs-kit-stdout-";

/// A file's inode and modification time.
type Stamp = (u64, i64, i64);

fn stamp(metadata: &Metadata) -> Stamp {
    (metadata.ino(), metadata.mtime(), metadata.mtime_nsec())
}

fn reset_time(path: &Path) -> io::Result<()> {
    let zero = Timespec::default();
    let times = Timestamps {
        last_access: zero,
        last_modification: zero,
    };
    Ok(rustix::fs::utimensat(
        CWD,
        path,
        &times,
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

/// The files that runs have left.
#[derive(Default)]
pub(crate) struct Outputs {
    folders: HashSet<PathBuf>,
    /// Each file with its stamp, and the input file of the run that wrote it.
    files: HashMap<PathBuf, (Stamp, PathBuf)>,
}

impl Outputs {
    /// Call it before a run, when the launcher has made its own file in `folder`.
    pub(super) fn prepare(&mut self, folder: &Path) -> io::Result<()> {
        for folder in folder.ancestors().filter(|path| *path != Path::new("")) {
            reset_time(folder)?;
            self.folders.insert(folder.into());
        }
        Ok(())
    }

    /// Records the new files after the run for `input`. Only changed folders are listed.
    pub(super) fn record(&mut self, input: &Path) -> io::Result<()> {
        let has_changed = |folder: &&PathBuf| {
            let metadata = folder.symlink_metadata();
            metadata.is_ok_and(|found| found.is_dir() && found.mtime() != 0)
        };
        let mut changed = Vec::from_iter(self.folders.iter().filter(has_changed).cloned());

        while let Some(folder) = changed.pop() {
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                let path = entry.path();
                let is_own = entry
                    .file_name()
                    .as_bytes()
                    .starts_with(STDOUT_PREFIX.as_bytes());
                if entry.file_type()?.is_dir() {
                    if self.folders.insert(path.clone()) {
                        changed.push(path);
                    }
                } else if !is_own && !self.files.contains_key(&path) {
                    self.add_file(path, input)?;
                }
            }
            reset_time(&folder)?;
        }
        Ok(())
    }

    fn add_file(&mut self, path: PathBuf, input: &Path) -> io::Result<()> {
        // A hard link shares its time with a file that is not the run's own.
        if path.symlink_metadata()?.nlink() == 1 {
            reset_time(&path)?;
        }

        let stamp = stamp(&path.symlink_metadata()?);
        self.files.insert(path, (stamp, input.into()));
        Ok(())
    }

    /// The first file that a later run has changed or removed, and the input file of its own run.
    pub(crate) fn overwritten(&self) -> Option<(&Path, &Path)> {
        let changed = self.files.iter().filter(|(path, (recorded, _))| {
            !path
                .symlink_metadata()
                .is_ok_and(|found| stamp(&found) == *recorded)
        });
        changed.map(|(path, (_, input))| (&**path, &**input)).min()
    }
}
