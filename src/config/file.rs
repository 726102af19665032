//! Changes a settings file atomically.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use super::{ConfigError, settings::Search};

impl Search {
    /// Replaces the text of the settings file by what `edit` makes of it; returns the file and its new text. It blocks.
    pub(crate) fn change(
        &self,
        edit: impl FnOnce(&Path, &str) -> Result<String, ConfigError>,
    ) -> Result<(PathBuf, String), ConfigError> {
        let nowhere = "no file to write to: name one with --config, or a repo with --repo";
        let path = self.target()?.ok_or_else(|| ConfigError::Setting { reason: nowhere.into() })?;
        // A symbolic link stays; its target is changed.
        let path = path.canonicalize().unwrap_or(path);
        let failed = |error: io::Error| ConfigError::File { file: path.clone(), reason: error.to_string() };
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        if !folder.exists() {
            let remedy = "make a repo with 'ipfs-kit init', or name another file with --config";
            return Err(ConfigError::Setting { reason: format!("there is no folder {}: {remedy}", folder.display()) });
        }
        if path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()) {
            let reason = "it is a device, pipe or socket, and would be replaced; name an ordinary file";
            return Err(failed(io::Error::other(reason)));
        }
        // The lock is on the folder, because the file is replaced; some file systems have none.
        let _lock = File::open(folder).and_then(|folder| folder.lock().map(|()| folder));
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.map_err(failed)?,
        };
        let edited = edit(&path, &text)?;
        if edited != text {
            replace(folder, &path, &edited).map_err(failed)?;
        }
        Ok((path, edited))
    }
}

/// A new file is readable by its owner only; an existing one keeps its mode.
fn replace(folder: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut new = tempfile::Builder::new().prefix(".ipfs-kit-").suffix(".part").tempfile_in(folder)?;
    new.write_all(text.as_bytes())?;
    if let Ok(old) = fs::metadata(path) {
        new.as_file().set_permissions(old.permissions())?;
    }
    new.as_file().sync_all()?;
    new.persist(path)?;
    File::open(folder)?.sync_all()
}
