//! Finds the lists in their folders, and reads those that have changed.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::list::List;
use crate::OrderBy;

/// The metadata by which a change to a file is detected.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    size: u64,
    ctime: i64,
    ctime_nsec: i64,
}

/// A deny list file and the rules last read from it.
#[derive(Clone, Default)]
pub struct ListFile {
    pub path: PathBuf,
    /// Why the file's current content could not be loaded. Its previous rules still apply.
    pub error: Option<String>,
    pub(super) list: Arc<List>,
    version: Option<FileVersion>,
}

impl ListFile {
    /// The number of rules in force.
    pub fn rules(&self) -> usize {
        self.list.count
    }

    /// Describes the first invalid line and says how many there are; `None` if all are valid.
    pub fn faults(&self) -> Option<String> {
        let first = self.list.first_fault.as_ref()?;
        Some(match self.list.faults {
            1 => first.clone(),
            count => format!("{first} ({count} invalid lines in total)"),
        })
    }

    /// Reads the file again if it has changed.
    fn refresh(&mut self) -> io::Result<()> {
        let file = self.path.metadata()?;
        let version = Some(FileVersion {
            inode: file.ino(),
            size: file.size(),
            ctime: file.ctime(),
            ctime_nsec: file.ctime_nsec(),
        });
        if version == self.version {
            return Ok(());
        }
        if !file.is_file() {
            return Err(io::Error::other("not a regular file"));
        }

        let read = List::read(File::open(&self.path)?);
        // An I/O error is retried at the next scan; invalid content only after the file changes.
        let is_os_error = read
            .as_ref()
            .is_err_and(|error| error.raw_os_error().is_some());
        if !is_os_error {
            self.version = version;
        }
        self.list = Arc::new(read?);
        self.error = None;

        info!(file = %self.path.display(), rules = self.rules(), "read a deny list");
        if let Some(faults) = self.faults() {
            warn!("{}: {faults}", self.path.display());
        }
        Ok(())
    }

    /// Records a read error, and logs it unless it repeats the previous one.
    fn fail(&mut self, error: &io::Error) {
        if error.raw_os_error().is_some() {
            self.version = None;
        }

        let message = Some(error.to_string());
        if self.error != message {
            self.error = message;
            warn!(file = %self.path.display(), %error, "failed to read a deny list");
        }
    }
}

/// The lists of `folders`, ordered by name, and then by folder. A folder that cannot be read has an
/// entry too.
pub(super) fn scan(folders: &[PathBuf], known: &[ListFile]) -> Vec<ListFile> {
    let entry = |path: &Path| match known.iter().find(|file| file.path == path) {
        Some(file) => file.clone(),
        None => ListFile {
            path: path.to_owned(),
            ..ListFile::default()
        },
    };

    let mut files = Vec::new();
    for folder in folders {
        match lists_in(folder) {
            Ok(paths) => {
                for path in &paths {
                    let mut file = entry(path);
                    if let Err(error) = file.refresh() {
                        file.fail(&error);
                    }
                    files.push(file);
                }
            }
            // The folder is missing, or is inside a home folder that a service may not enter.
            Err(_) if !folder.is_dir() => {}
            Err(error) => {
                let mut unreadable = entry(folder);
                unreadable.fail(&error);
                files.push(unreadable);

                // The lists that were read from it earlier still apply.
                files.extend(
                    known
                        .iter()
                        .filter(|file| file.path.parent() == Some(folder))
                        .cloned(),
                );
            }
        }
    }

    files.order_by(|a, b| a.path.file_name().cmp(&b.path.file_name()));
    files
}

fn lists_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        // Editors keep their locks in hidden files.
        if name.as_encoded_bytes().ends_with(b".deny") && !name.as_encoded_bytes().starts_with(b".")
        {
            paths.push(folder.join(name));
        }
    }
    Ok(paths)
}
