//! Keeps the settings of several repos on one machine apart.
//!
//! `~/.ipfs_kit` is both the default repo and a folder in which other repos look for settings. A
//! new repo reads the file there only if the folder is no repo. A repo without
//! [`OWN_SETTINGS_FILE`] may depend on that file, and keeps reading it. No other repo changes it:
//! the first change makes a copy.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ipfs_kit_store::repo::{OWN_SETTINGS_FILE, VERSION_FILE};

use super::{
    ConfigError, Settings,
    launch::Launch,
    repo::DEFAULT_FOLDER,
    settings::{FILE_NAMES, Search},
};

fn is_repo(folder: &Path) -> bool {
    folder.join(VERSION_FILE).exists()
}

fn is_same(one: &Path, other: &Path) -> bool {
    match (one.canonicalize(), other.canonicalize()) {
        (Ok(one), Ok(other)) => one == other,
        _ => one == other,
    }
}

impl Search {
    /// `~/.ipfs_kit`, if this search is for another repo.
    fn other_home(&self) -> Option<PathBuf> {
        let home = self.home.as_ref()?.join(DEFAULT_FOLDER);
        (!is_same(&home, self.repo.as_ref()?)).then_some(home)
    }

    /// Whether `file` is in `~/.ipfs_kit`, and this search is for another repo.
    pub(super) fn is_inherited(&self, file: &Path) -> bool {
        self.named.is_none()
            && self
                .other_home()
                .is_some_and(|home| file.parent() == Some(&home))
    }

    /// Whether `~/.ipfs_kit` is left out of the search.
    pub(super) fn skips_home(&self) -> bool {
        let is_independent = |repo: &Path| !is_repo(repo) || repo.join(OWN_SETTINGS_FILE).exists();
        self.other_home().is_some_and(|home| is_repo(&home))
            && self.repo.as_deref().is_some_and(is_independent)
    }

    /// Lets a repo whose daemon has read `file` keep it when `~/.ipfs_kit` becomes a repo.
    pub fn keep_inheriting(&self, file: &Path) {
        if let Some(repo) = self.repo.as_ref().filter(|_| self.is_inherited(file)) {
            // The marker is missing after the first time.
            let _ = fs::remove_file(repo.join(OWN_SETTINGS_FILE));
        }
    }

    /// Says that the default repo's file is used or passed over, if it is. `read` is the file in
    /// use.
    pub(super) fn inheritance_notice(&self, read: Option<&Path>) -> Option<ConfigError> {
        let repo = self.repo.as_ref().filter(|_| self.named.is_none())?;
        let repo = repo.display();
        let home = self.other_home().filter(|home| is_repo(home))?;
        let mut files = FILE_NAMES.iter().map(|name| home.join(name));
        let file = files.find(|file| file.exists())?;

        let reason = match read {
            Some(read) if read == file => format!(
                "it belongs to the default repo, and also applies to {repo}; to separate them, \
                 copy it there"
            ),
            Some(read) if read.parent() != Some(&self.system) => return None,
            _ => format!(
                "it belongs to the default repo, and does not apply to {repo}; to use it, copy it \
                 there"
            ),
        };
        Some(ConfigError::File { file, reason })
    }

    /// The inherited file and its text, with which the repo's own file begins.
    pub(super) fn inherited_text(&self) -> Result<Option<(PathBuf, String)>, ConfigError> {
        if self.named.is_some() {
            return Ok(None);
        }
        let found = self.find()?;
        let Some((file, text)) = found.filter(|(file, _)| self.is_inherited(file)) else {
            return Ok(None);
        };

        if Settings::read(&file, &text).is_ok_and(|settings| !settings.plugins.is_empty()) {
            let reason = "other repos read it too, and its plugins run in its folder; copy it \
                 into this repo and adjust their paths, or pass it with `--config` to change it";
            return Err(ConfigError::File {
                file,
                reason: reason.into(),
            });
        }
        Ok(Some((file, text)))
    }

    /// Refuses to change a file that the default repo reads on behalf of another repo, unless the
    /// user has named it. Otherwise returns a note if further repos may read it.
    pub(super) fn check_sharing(&self, file: &Path) -> Result<Option<String>, ConfigError> {
        let Some(home) = self.other_home().filter(|_| self.named.is_none()) else {
            return Ok(None);
        };

        let search = Search {
            repo: Some(home.clone()),
            ..self.clone()
        };
        let read_by_default_repo = match Launch::load(&home) {
            Ok(Some(launch)) => launch.file(),
            _ => search.first_existing().filter(|_| is_repo(&home)),
        };
        if read_by_default_repo.is_some_and(|read| is_same(&read, file)) {
            return Err(ConfigError::File {
                file: file.into(),
                reason: format!(
                    "the repo {} reads it too; give each repo a `config.yaml` of its own, or pass \
                     `--config {}` to change both",
                    home.display(),
                    file.display()
                ),
            });
        }

        let is_outside = file.parent() != self.repo.as_deref();
        Ok(is_outside.then(|| {
            format!(
                "note: {} is outside the repo, so the change applies to every node that reads it",
                file.display()
            )
        }))
    }
}
