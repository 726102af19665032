//! The local folders whose files an assistant may add.

use std::path::{Path, PathBuf};

use super::ToolError;

/// The allowed folders and the node's repo, as canonical paths.
pub(crate) struct Folders {
    allowed: Vec<PathBuf>,
    repo: Option<PathBuf>,
}

impl Folders {
    /// Allows everything below the `named` folders, except `repo`, which holds the node's keys.
    pub(crate) fn new(named: &[PathBuf], repo: &Path) -> Result<Folders, String> {
        let canonical = |path: &PathBuf| match path.canonicalize() {
            Ok(folder) if folder.is_dir() => Ok(folder),
            Ok(_) => Err(format!("{} is not a folder", path.display())),
            Err(error) => Err(format!("{}: {error}", path.display())),
        };
        Ok(Folders {
            allowed: named.iter().map(canonical).collect::<Result<_, _>>()?,
            repo: repo.canonicalize().ok(),
        })
    }

    /// The canonical path of the file or folder at `path`. All refusals have the same error, so
    /// that it does not reveal what exists.
    pub(super) fn resolve(&self, path: &str) -> Result<PathBuf, ToolError> {
        if self.allowed.is_empty() {
            return Err(ToolError::Refused(
                "adding local files requires `ipfs-kit mcp --allow-folder FOLDER`".into(),
            ));
        }

        let mut candidates = self
            .allowed
            .iter()
            .filter_map(|folder| folder.join(path).canonicalize().ok());
        candidates.find(|path| self.admits(path)).ok_or_else(|| {
            ToolError::Refused(format!(
                "no such file or folder below {:?}; hidden names and folders with the node's repo \
                 are excluded",
                self.allowed
            ))
        })
    }

    fn admits(&self, path: &Path) -> bool {
        let is_visible = |rest: &Path| {
            rest.iter()
                .all(|name| !name.as_encoded_bytes().starts_with(b"."))
        };
        let is_allowed = self
            .allowed
            .iter()
            .any(|folder| path.strip_prefix(folder).is_ok_and(is_visible));
        let overlaps_repo = self
            .repo
            .as_ref()
            .is_some_and(|repo| path.starts_with(repo) || repo.starts_with(path));

        is_allowed && !overlaps_repo && (path.is_file() || path.is_dir())
    }
}
