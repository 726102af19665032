//! The local folders whose files an assistant may add.

use std::path::{Path, PathBuf};

use super::ToolError;

/// Canonical paths.
pub(crate) struct Folders {
    allowed: Vec<PathBuf>,
    repo: Option<PathBuf>,
}

impl Folders {
    /// Allows what is below `named`, except `repo` with its keys.
    pub fn new(named: &[PathBuf], repo: &Path) -> Result<Folders, String> {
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

    /// The file or folder at `path`, without links. One error for all refusals, so that it does not
    /// tell what exists.
    pub(super) fn resolve(&self, path: &str) -> Result<PathBuf, ToolError> {
        if self.allowed.is_empty() {
            return Err(ToolError::Refused(
                "local files need 'ipfs-kit mcp --allow-folder FOLDER'".into(),
            ));
        }
        let mut candidates = self
            .allowed
            .iter()
            .filter_map(|folder| folder.join(path).canonicalize().ok());
        candidates.find(|path| self.admits(path)).ok_or_else(|| {
            ToolError::Refused(format!(
                "no such file or folder below {:?}; hidden names and folders with the node's repo are excluded",
                self.allowed
            ))
        })
    }

    fn admits(&self, path: &Path) -> bool {
        let is_visible = |rest: &Path| {
            rest.iter()
                .all(|name| !name.as_encoded_bytes().starts_with(b"."))
        };
        self.allowed
            .iter()
            .any(|folder| path.strip_prefix(folder).is_ok_and(is_visible))
            && !self
                .repo
                .as_ref()
                .is_some_and(|repo| path.starts_with(repo) || repo.starts_with(path))
            && (path.is_file() || path.is_dir())
    }
}
