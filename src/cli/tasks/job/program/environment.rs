//! The environments of a bundle. Their CIDs are remembered, so that the next job neither resolves
//! nor adds them.

use std::{collections::BTreeMap, fs, path::PathBuf};

use super::{Packer, requirements::Requirements, temporary_folder, uv};
use crate::{base::cid, cli::Failure, cluster::model::bundle::Python};

impl Packer<'_> {
    /// The CIDs of the environments, by their names. A Python that cannot have one is left out with
    /// a note.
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

            let record = requirements
                .key(&python)
                .and_then(|key| Some(records()?.join(key)));
            if let Some(cid) = self.remembered(record.as_ref()).await {
                environments.insert(name, cid);
                continue;
            }

            self.line
                .set(format!("uv resolves the libraries for {python}"));
            let scratch = temporary_folder()?;
            match uv::install(
                &requirements.files(scratch.path())?,
                &python,
                scratch.path(),
            )
            .await?
            {
                uv::Outcome::Installed(folder) => installed.push((name, folder, record, scratch)),
                uv::Outcome::Refused(why) => problems.push(format!("{python}: {why}")),
            }
        }

        // Only now, because the daemon keeps an upload for a minute and uv may take longer.
        self.line.set("adding the libraries".into());
        for (name, folder, record, _scratch) in installed {
            let cid = self.add(&folder).await?;
            if let Some(record) = record
                && let Err(error) = record
                    .parent()
                    .map_or(Ok(()), fs::create_dir_all)
                    .and(fs::write(&record, &cid))
            {
                self.note(&format!(
                    "the next job resolves the libraries again: {}: {error}",
                    record.display()
                ));
            }
            environments.insert(name, cid);
        }

        if environments.is_empty() {
            return Err(Failure::new(format!(
                "no worker can run the program. {}",
                problems.join("\n")
            )));
        }
        problems
            .iter()
            .for_each(|problem| self.note(&format!("no tasks go to the workers with {problem}")));
        Ok(environments)
    }

    /// The CID in the file `record`, if the daemon still has all of its blocks.
    async fn remembered(&self, record: Option<&PathBuf>) -> Option<String> {
        let cid = cid::parse(&fs::read_to_string(record?).ok()?).ok()?;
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

/// The folder that has a file with a CID for each resolution.
fn records() -> Option<PathBuf> {
    crate::cli::upload::cache_folder("environments")
}
