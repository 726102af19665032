//! Builds the Python environments of a bundle. Their CIDs are cached, so that the next job need not
//! resolve or add them again.

use std::{collections::BTreeMap, fs, path::PathBuf};

use ipfs_kit_base::cid;
use ipfs_kit_cluster::model::bundle::Python;

use super::{Packer, requirements::Requirements, temporary_folder, uv};
use crate::cli::Failure;

impl Packer<'_> {
    /// Builds an environment for each of `pythons`, and returns their CIDs by name. A Python that
    /// cannot meet the requirements is skipped with a note.
    pub(super) async fn environments(
        &self,
        requirements: &Requirements,
        pythons: BTreeMap<String, Python>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut environments = BTreeMap::new();
        let mut installed = Vec::new();
        let mut problems = Vec::new();

        for (name, python) in pythons {
            if !requirements.accept(&python) {
                problems.push(format!(
                    "{python}: the script requires Python {}",
                    requirements.python_versions
                ));
                continue;
            }

            let cache_file = requirements
                .key(&python)
                .and_then(|key| Some(cache_folder()?.join(key)));
            if let Some(cid) = self.cached(cache_file.as_ref()).await {
                environments.insert(name, cid);
                continue;
            }

            self.line
                .set(format!("resolving the libraries for {python} with uv"));
            let scratch = temporary_folder()?;
            match uv::install(requirements, &python, scratch.path()).await? {
                uv::Outcome::Installed(folder) => {
                    installed.push((name, folder, cache_file, scratch))
                }
                uv::Outcome::Refused(reason) => problems.push(format!("{python}: {reason}")),
            }
        }

        // Upload only after all installations, because the daemon keeps an upload for a minute and
        // uv may take longer.
        self.line.set("adding the libraries".into());
        for (name, folder, cache_file, _scratch) in installed {
            let cid = self.add(&folder).await?;
            if let Some(cache_file) = cache_file
                && let Err(error) = cache_file
                    .parent()
                    .map_or(Ok(()), fs::create_dir_all)
                    .and(fs::write(&cache_file, &cid))
            {
                self.note(&format!(
                    "failed to write {}: {error}; the next job resolves the libraries again",
                    cache_file.display()
                ));
            }
            environments.insert(name, cid);
        }

        if environments.is_empty() {
            return Err(Failure::new(format!(
                "no worker can run the program: {}",
                problems.join("\n")
            )));
        }
        for problem in problems {
            self.note(&format!("skipping the workers with {problem}"));
        }
        Ok(environments)
    }

    /// The CID in `cache_file`, if the daemon still has all of its blocks.
    async fn cached(&self, cache_file: Option<&PathBuf>) -> Option<String> {
        let cid = cid::parse(&fs::read_to_string(cache_file?).ok()?).ok()?;
        let stat = self
            .client
            .clone()
            .offline()
            .files_stat(&format!("/ipfs/{cid}"), true)
            .await
            .ok()?;
        stat.local.then(|| cid.to_string())
    }
}

/// The cache folder, which has one file with a CID for each resolution.
fn cache_folder() -> Option<PathBuf> {
    crate::cli::upload::cache_folder("environments")
}
