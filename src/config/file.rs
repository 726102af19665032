//! Changes a settings file atomically.

use std::{
    fs::{self, File, Metadata, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use ipfs_kit_store::owner::repo_owner;

use super::{
    ConfigError, service,
    settings::{SYSTEM_FOLDER, Search},
};

/// A settings file after a change.
pub struct ChangedFile {
    pub path: PathBuf,
    pub text: String,
    /// Tells the user that the file is a new copy, or is shared.
    pub note: Option<String>,
}

impl Search {
    /// Rewrites the settings file with `edit`. Blocks on file I/O.
    pub fn change(
        &self,
        edit: impl FnOnce(&Path, &str) -> Result<String, ConfigError>,
    ) -> Result<ChangedFile, ConfigError> {
        let path = self.target()?.ok_or_else(|| ConfigError::Setting {
            reason: "no settings file to write to: pass `--config FILE` or `--repo DIR`".into(),
        })?;
        let mut note = self.check_sharing(&path)?;

        // A symbolic link stays; its target is changed.
        let path = path.canonicalize().unwrap_or(path);
        let failed = |error: io::Error| ConfigError::File {
            file: path.clone(),
            reason: with_advice(&path, &error),
        };

        let folder = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        if !folder.exists() {
            let remedy = "create a repo with `ipfs-kit init`, or pass another file with `--config`";
            return Err(ConfigError::Setting {
                reason: format!("folder {} does not exist: {remedy}", folder.display()),
            });
        }
        if path
            .metadata()
            .is_ok_and(|found| !found.is_file() && !found.is_dir())
        {
            let reason = "refusing to replace a device, pipe or socket; use a regular file";
            return Err(failed(io::Error::other(reason)));
        }

        // Lock the folder, because the file is replaced. Some file systems cannot lock, so a
        // failure is ignored.
        let _lock = File::open(folder).and_then(|folder| folder.lock().map(|()| folder));
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.map_err(failed)?,
        };

        let edited = match self.inherited_text()? {
            Some((source, inherited)) => {
                note = Some(format!(
                    "note: copied the settings of {} into this repo; from its next start, its \
                     daemon reads only the copy",
                    source.display()
                ));
                edit(&source, &inherited)?
            }
            None => edit(&path, &text)?,
        };
        if edited != text {
            replace(folder, &path, &edited).map_err(failed)?;
        }
        Ok(ChangedFile {
            path,
            text: edited,
            note,
        })
    }
}

/// Formats a write error, and suggests `sudo` where that would help.
fn with_advice(path: &Path, error: &io::Error) -> String {
    let is_denied = matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
    );
    if is_denied && path.starts_with(SYSTEM_FOLDER) && !rustix::process::geteuid().is_root() {
        return format!(
            "{}; change it as root, with `sudo ipfs-kit config set`",
            error.kind()
        );
    }
    error.to_string()
}

/// Gives `new` the owner, group and mode of the file that it replaces.
fn keep_access(new: &File, old: &Metadata) -> io::Result<()> {
    // Only root can change a file's owner. Failing that, the former owner must still be able to
    // read the file through its group or other bits.
    let has_owner =
        new.metadata()?.uid() == old.uid() || fchown(new, Some(old.uid()), None).is_ok();
    let has_group = fchown(new, None, Some(old.gid())).is_ok();

    let read_bits = if has_group { 0o044 } else { 0o004 };
    if !has_owner && old.mode() & read_bits == 0 {
        return Err(io::Error::other(format!(
            "it belongs to user {}; change it as that user",
            old.uid()
        )));
    }
    new.set_permissions(old.permissions())
}

/// Lets the daemon read a file that root creates in its repo or in the system-wide folder.
pub fn share_with_daemon(new: &File, folder: &Path) -> io::Result<()> {
    if new.metadata()?.uid() != 0 {
        return Ok(());
    }

    // A folder that holds nothing but this file is about to become its owner's repo.
    let is_prepared = fs::read_dir(folder)?
        .flatten()
        .filter(|entry| entry.file_name() != "lost+found")
        .count()
        <= 1;
    let owner = repo_owner(folder).or_else(|| {
        folder
            .metadata()
            .ok()
            .filter(|_| is_prepared)
            .map(|found| found.uid())
    });
    if let Some(owner) = owner.filter(|owner| *owner != 0) {
        return fchown(new, Some(owner), None);
    }

    if folder == Path::new(SYSTEM_FOLDER)
        && let Ok(home) = fs::metadata(service::HOME)
    {
        fchown(new, None, Some(home.gid()))?;
        new.set_permissions(Permissions::from_mode(0o640))?;
    }
    Ok(())
}

/// Atomically replaces the file at `path`. A new file is private; an existing one keeps its
/// permissions.
fn replace(folder: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut new = tempfile::Builder::new()
        .prefix(".ipfs-kit-")
        .suffix(".part")
        .tempfile_in(folder)?;
    new.write_all(text.as_bytes())?;

    match fs::metadata(path) {
        Ok(old) => keep_access(new.as_file(), &old)?,
        Err(_) => share_with_daemon(new.as_file(), folder)?,
    }

    new.as_file().sync_all()?;
    new.persist(path)?;
    File::open(folder)?.sync_all()
}
