//! [`Unsynced`]: files and folders that were written, and must be on the disk before their writer
//! renames, records or reports them.

use std::{
    fs::File,
    io,
    os::fd::{AsFd, OwnedFd},
    path::Path,
};

use ipfs_kit_base::platform;

/// Above this number, one sync of the file system replaces a sync of each. That is faster, but also
/// waits for the writes of other programs.
const MAX_SINGLE_SYNCS: usize = 16;

/// Files and folders of one file system.
#[derive(Default)]
pub struct Unsynced {
    open: Vec<File>,
    has_more: bool,
}

impl Unsynced {
    pub fn add(&mut self, file: impl AsFd) -> io::Result<()> {
        self.add_with(|| file.as_fd().try_clone_to_owned())
    }

    /// As [`Unsynced::add`], for a file that is opened only if it needs a sync of its own.
    pub fn add_with<F: Into<OwnedFd>>(
        &mut self,
        open: impl FnOnce() -> io::Result<F>,
    ) -> io::Result<()> {
        self.has_more |= self.open.len() == MAX_SINGLE_SYNCS;
        if !self.has_more {
            self.open.push(File::from(open()?.into()));
        }
        Ok(())
    }

    /// Makes all that was added durable.
    pub fn sync(&mut self) -> io::Result<()> {
        let Unsynced { open, has_more } = std::mem::take(self);
        match open.first() {
            Some(any) if has_more => platform::sync_file_system(any),
            _ => open.iter().try_for_each(sync),
        }
    }
}

/// Makes a file or the entries of a folder durable. Some network file systems refuse the sync of a
/// folder, which their server makes durable by itself.
pub fn sync(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Makes the name of a new or renamed file durable.
pub fn sync_folder_of(file: &Path) -> io::Result<()> {
    sync(&File::open(folder_of(file))?)
}

/// The folder that contains `file`.
pub fn folder_of(file: &Path) -> &Path {
    file.parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
