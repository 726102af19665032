//! [`ImportedKeys`]: the named keys of `repo import --with-keys`, which the command writes itself.

use std::path::Path;

use ipfs_kit_ipfs::content::repo_transfer::{ExportFolder, KuboKeys, Skipped};
use ipfs_kit_server::http::model::moving::ImportFrom;
use ipfs_kit_store::Keys;

use crate::cli::Failure;

/// The node needs the keys before it imports their names. If it then refuses the import, or that
/// fails, dropping this removes the new keys again.
pub(super) struct ImportedKeys {
    store: Keys,
    names: Vec<String>,
    /// Those of `names` that the repo did not have.
    new_names: Vec<String>,
    pub skipped: Vec<Skipped>,
    pub source_has_none: bool,
}

impl ImportedKeys {
    pub(super) fn new(repo: &Path) -> Self {
        ImportedKeys {
            store: Keys::of(repo),
            names: Vec::new(),
            new_names: Vec::new(),
            skipped: Vec::new(),
            source_has_none: false,
        }
    }

    pub(super) async fn import(
        &mut self,
        from: &ImportFrom,
        key_file: Option<&Path>,
    ) -> Result<(), Failure> {
        match from {
            // The import reports the keys that it skips.
            ImportFrom::KuboApi(_) => {}
            ImportFrom::KuboFolder(dir) => {
                let (keys, bad) = KuboKeys::open_stopped(dir)?.named()?;
                self.skipped.extend(bad);
                for (name, key) in keys {
                    self.put(name, &key);
                }
            }
            ImportFrom::Export(dir) => {
                match ExportFolder::open(dir, key_file).await?.keys().await {
                    Ok(keys) => {
                        self.source_has_none = keys.is_empty();
                        for (name, key) in keys.named {
                            self.put(name, &key);
                        }
                    }
                    Err(error) => self.skip("*".into(), error),
                }
            }
        }
        Ok(())
    }

    /// Keeps the keys, and returns their names.
    pub(super) fn keep(mut self) -> Vec<String> {
        self.new_names.clear();
        std::mem::take(&mut self.names)
    }

    fn put(&mut self, name: String, key: &[u8]) {
        match self.store.put(&name, key) {
            Ok(is_new) => {
                self.new_names.extend(is_new.then(|| name.clone()));
                self.names.push(name);
            }
            Err(error) => self.skip(name, error),
        }
    }

    fn skip(&mut self, name: String, error: impl ToString) {
        self.skipped.push(Skipped {
            what: Skipped::KEY.into(),
            name,
            reason: error.to_string(),
        });
    }
}

impl Drop for ImportedKeys {
    fn drop(&mut self) {
        for name in &self.new_names {
            if let Err(error) = self.store.remove(name) {
                warn!(%error, "the key {name} stays, although the import has failed");
            }
        }
    }
}
