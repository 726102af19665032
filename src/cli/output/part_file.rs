//! A file that gets its name only when it is complete.

use ipfs_kit_ipfs::content::{folder_of, sync_folder_of};

use std::{
    fs::{File, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

/// The mode of an ordinary new file, before the umask.
pub(crate) const SHARED: u32 = 0o666;
/// The mode of a file that only its owner may read.
pub(crate) const PRIVATE: u32 = 0o600;

/// A temporary file beside its destination; removed when dropped.
pub(crate) struct PartFile {
    file: NamedTempFile,
    destination: PathBuf,
}

impl PartFile {
    /// Refuses a destination such as `/dev/null`, which the rename would replace for all programs.
    pub(crate) fn new(destination: &Path, mode: u32) -> io::Result<Self> {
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

    pub(crate) fn file(&self) -> &File {
        self.file.as_file()
    }

    /// Syncs the file, renames it and syncs its folder. Without `replace`, an existing destination
    /// is an error.
    pub(crate) fn commit(self, replace: bool) -> io::Result<()> {
        self.file().sync_all()?;

        let PartFile { file, destination } = self;
        let renamed = if replace {
            file.persist(&destination)
        } else {
            file.persist_noclobber(&destination)
        };
        renamed.map_err(|e| e.error)?;

        sync_folder_of(&destination)
    }
}
