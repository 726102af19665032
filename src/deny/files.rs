//! Finds the lists in their folders, and reads those that have changed.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::list::List;

/// Inode, size and time of the last change.
type Version = Option<(u64, u64, i64, i64)>;

/// One list.
#[derive(Clone, Default)]
pub(crate) struct ListFile {
    pub path: PathBuf,
    /// Why its present content is not in force.
    pub error: Option<String>,
    pub(super) list: Arc<List>,
    version: Version,
}

impl ListFile {
    /// The number of rules in force.
    pub(crate) fn rules(&self) -> usize {
        self.list.count
    }

    /// How many lines are faulty, and what is wrong with the first.
    pub(crate) fn faults(&self) -> Option<String> {
        let first = self.list.first_fault.as_ref()?;
        Some(match self.list.faults {
            1 => first.clone(),
            all => format!("{first} ({all} lines are faulty)"),
        })
    }

    fn refresh(&mut self) -> io::Result<()> {
        let file = self.path.metadata()?;
        let version = Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
        if version == self.version {
            return Ok(());
        }
        if !file.is_file() {
            return Err(io::Error::other("it is no regular file"));
        }
        let read = List::read(File::open(&self.path)?);
        // A failure of the disk is tried again; wrong content is not.
        if read
            .as_ref()
            .err()
            .is_none_or(|error| error.raw_os_error().is_none())
        {
            self.version = version;
        }
        (self.list, self.error) = (Arc::new(read?), None);
        tracing::info!(file = %self.path.display(), rules = self.rules(), "read a deny list");
        if let Some(faults) = self.faults() {
            tracing::warn!("{}: {faults}", self.path.display());
        }
        Ok(())
    }

    fn fail(&mut self, error: &io::Error) {
        if error.raw_os_error().is_some() {
            self.version = None;
        }
        if self.error.replace(error.to_string()) != self.error {
            tracing::warn!(file = %self.path.display(), %error, "cannot read a deny list");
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
            Ok(paths) => files.extend(paths.iter().map(|path| {
                let mut file = entry(path);
                file.refresh().unwrap_or_else(|error| file.fail(&error));
                file
            })),
            // Also a home folder that a service may not enter.
            Err(_) if !folder.is_dir() => {}
            Err(error) => {
                let mut unreadable = entry(folder);
                unreadable.fail(&error);
                files.push(unreadable);
                files.extend(
                    known
                        .iter()
                        .filter(|file| file.path.parent() == Some(folder))
                        .cloned(),
                );
            }
        }
    }
    files.sort_by(|a, b| a.path.file_name().cmp(&b.path.file_name()));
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
