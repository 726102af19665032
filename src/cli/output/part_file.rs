//! A file that gets its name only when it is complete.

use std::{
    fs::{File, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

/// The mode of an ordinary new file, before the umask.
pub const SHARED: u32 = 0o666;
/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;

/// A temporary file beside its destination; removed when dropped.
pub struct PartFile {
    file: NamedTempFile,
    destination: PathBuf,
}

impl PartFile {
    /// Refuses a destination such as `/dev/null`, which the rename would replace for all programs.
    pub fn new(destination: &Path, mode: u32) -> io::Result<Self> {
        if destination
            .metadata()
            .is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
        {
            let reason = "refusing to replace a device, pipe or socket; pass a regular file";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }

        let mut builder = tempfile::Builder::new();
        builder
            .prefix(".ipfs-kit-")
            .suffix(".part")
            .permissions(Permissions::from_mode(mode));
        Ok(PartFile {
            file: builder.tempfile_in(folder_of(destination))?,
            destination: destination.to_owned(),
        })
    }

    pub fn file(&self) -> &File {
        self.file.as_file()
    }

    /// Renames the file to its destination, without a sync.
    pub fn rename(self) -> io::Result<()> {
        self.file
            .persist(&self.destination)
            .map(drop)
            .map_err(|e| e.error)
    }

    /// Syncs the file, renames it and syncs its folder. Without `replace`, an existing destination
    /// is an error.
    pub fn commit(self, replace: bool) -> io::Result<()> {
        self.file().sync_all()?;

        let PartFile { file, destination } = self;
        let renamed = if replace {
            file.persist(&destination)
        } else {
            file.persist_noclobber(&destination)
        };
        renamed.map_err(|e| e.error)?;

        File::open(folder_of(&destination))?.sync_all()
    }
}

/// The folder that contains `file`.
pub fn folder_of(file: &Path) -> &Path {
    file.parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
