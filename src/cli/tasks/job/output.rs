//! Writes a job's results into the folder of `-o`. Results never replace the job's inputs. Other
//! files in the folder are reported, or deleted on request.

use std::{
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use clap::Args;

use crate::{
    base::spawn_blocking,
    cli::{
        Failure,
        upload::{failure, is_hidden},
    },
    http::Client,
    jobs::name_some,
};

#[derive(Args, Clone, Debug)]
pub struct OutputArgs {
    /// Write the results into this folder
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// If the job completes, delete all other files in the output folder, except hidden files and
    /// repos
    #[arg(long, requires = "output")]
    delete: bool,
}

/// The plan for moving results into a folder that may have files. The listed paths are relative to
/// both `from` and `into`.
#[derive(Default)]
struct Merge {
    from: PathBuf,
    into: PathBuf,
    results: Vec<PathBuf>,
    /// Existing paths that are not among the results.
    others: Vec<PathBuf>,
    /// Existing paths that have the name of a result but a different file type.
    conflicts: Vec<PathBuf>,
}

impl OutputArgs {
    /// Checks, before the job runs, that its results can go into the output folder. `inputs` are
    /// the canonical paths of all inputs, and `over` those of `--over`.
    pub fn check(&self, over: &[PathBuf], inputs: &[PathBuf]) -> Result<(), Failure> {
        let Some(folder) = &self.output else {
            return Ok(());
        };
        if folder.exists() && !folder.is_dir() {
            return Err(Failure::new(format!(
                "invalid `-o`: {} is not a folder",
                folder.display()
            )));
        }

        let real = real_path(folder).map_err(|error| failure(folder, error))?;
        if self.delete
            && let Some(repo) = real.ancestors().find(|folder| is_repo(folder))
        {
            return Err(failure(
                folder,
                format!(
                    "`--delete` would delete files of the repo {}",
                    repo.display()
                ),
            ));
        }
        if let Some(input) = over.iter().find(|input| real.starts_with(input)) {
            let reason = format!(
                "the results would mix with the input {}; choose another folder for `-o`",
                input.display()
            );
            return Err(failure(folder, reason));
        }
        if self.delete
            && let Some(input) = inputs.iter().find(|input| input.starts_with(&real))
        {
            let reason = format!("`--delete` would delete the input {}", input.display());
            return Err(failure(folder, reason));
        }
        Ok(())
    }

    /// Writes the results; returns a note if the folder has other files too.
    pub async fn write(
        &self,
        client: &Client,
        cid: &str,
        inputs: &[PathBuf],
        is_complete: bool,
    ) -> Result<Option<String>, Failure> {
        let Some(folder) = &self.output else {
            return Ok(None);
        };

        let written = write(
            client,
            cid,
            folder,
            inputs.to_vec(),
            self.delete && is_complete,
        )
        .await;
        let others = written.map_err(|reason| {
            failure(
                folder,
                format!("{reason}; run `ipfs-kit get {cid}` to get the results"),
            )
        })?;
        if others.is_empty() {
            return Ok(None);
        }

        let hint = match (self.delete, is_complete) {
            (false, _) => "pass `--delete` to remove them",
            (true, false) => "`--delete` keeps them until the job completes",
            (true, true) => "`--delete` keeps hidden files and repos",
        };
        let named = name_some(&Vec::from_iter(
            others.iter().map(|path| path.as_os_str().as_bytes()),
        ));
        Ok(Some(format!(
            "{} also has files that are not results of this run: {named}; {hint}",
            folder.display()
        )))
    }
}

/// Whether a folder is the repo of any node.
fn is_repo(folder: &Path) -> bool {
    ["version", "identity.key", "blocks"]
        .iter()
        .all(|name| folder.join(name).exists())
}

/// The canonical form of a path whose last parts may not exist yet.
fn real_path(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(_), Some((parent, name))) => Ok(real_path(parent)?.join(name)),
        (real, _) => real,
    }
}

/// Downloads `cid` and merges it into `folder`. Returns the other paths that remain there.
async fn write(
    client: &Client,
    cid: &str,
    folder: &Path,
    inputs: Vec<PathBuf>,
    deletes: bool,
) -> io::Result<Vec<PathBuf>> {
    fs::create_dir_all(folder)?;
    let into = folder.canonicalize()?;

    // The folder changes only when all results are on its disk.
    let staging = tempfile::Builder::new()
        .prefix(".ipfs-kit-")
        .suffix(".part")
        .tempdir_in(&into)?;
    let from = staging.path().join("results");
    client
        .get(cid, &from, |_| {})
        .await
        .map_err(|error| io::Error::other(error.to_string()))?;

    let merging = spawn_blocking(move || {
        let mut merge = Merge {
            from,
            into,
            ..Merge::default()
        };
        merge.compare(Path::new(""))?;
        merge
            .others
            .retain(|other| Some(other.as_os_str()) != staging.path().file_name());

        merge.check(inputs, deletes)?;
        merge.apply(deletes)
    });
    merging.await.map_err(io::Error::other)?
}

impl Merge {
    /// Classifies the entries of a subfolder that exists on both sides.
    fn compare(&mut self, relative: &Path) -> io::Result<()> {
        for entry in fs::read_dir(self.into.join(relative))? {
            let path = relative.join(entry?.file_name());
            if self.from.join(&path).symlink_metadata().is_err() {
                self.others.push(path);
            }
        }

        for entry in fs::read_dir(self.from.join(relative))? {
            let entry = entry?;
            let path = relative.join(entry.file_name());
            let new = entry.file_type()?;
            let old = self
                .into
                .join(&path)
                .symlink_metadata()
                .ok()
                .map(|metadata| metadata.file_type());

            if old.is_some_and(|old| old != new) {
                self.conflicts.push(path.clone());
            }
            if is_repo(&self.into.join(&path)) {
                return Err(io::Error::other(format!(
                    "the result {} has the name of a repo",
                    path.display()
                )));
            }

            if new.is_dir() && old == Some(new) {
                self.compare(&path)?;
            } else {
                self.results.push(path);
            }
        }
        Ok(())
    }

    /// Fails if the merge would empty the folder, change an input or run into a conflict.
    fn check(&self, mut inputs: Vec<PathBuf>, deletes: bool) -> io::Result<()> {
        if deletes && self.results.is_empty() && !self.others.is_empty() {
            return Err(io::Error::other(
                "the job has no results, so `--delete` would empty the folder",
            ));
        }

        // Ignore inputs outside the folder: a `--with` entry, such as the working folder, may
        // contain it.
        inputs.retain(|input| input.starts_with(&self.into));
        inputs.sort();
        let is_input = |path: &Path| {
            inputs
                .binary_search_by(|input| input.as_path().cmp(path))
                .is_ok()
        };
        if let Some(result) = self
            .results
            .iter()
            .find(|result| self.into.join(result).ancestors().any(is_input))
        {
            return Err(io::Error::other(format!(
                "the result {} would change an input of the job",
                result.display()
            )));
        }

        match self.conflicts.first() {
            Some(path) if !deletes => Err(io::Error::other(format!(
                "{} conflicts with a result of a different type; remove it, or pass `--delete`",
                path.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Moves the results into place. Returns the other paths that remain.
    fn apply(mut self, deletes: bool) -> io::Result<Vec<PathBuf>> {
        if deletes {
            let mut kept = Vec::new();
            for path in self.others.iter().chain(&self.conflicts) {
                self.delete(path, &mut kept)?;
            }
            self.others = kept;
        }

        for path in &self.results {
            let moved = fs::rename(self.from.join(path), self.into.join(path));
            moved.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        }

        self.others.sort();
        Ok(self.others)
    }

    /// Deletes an entry recursively, except for repos and hidden files such as `.git`. Does not
    /// follow links.
    fn delete(&self, relative: &Path, kept: &mut Vec<PathBuf>) -> io::Result<()> {
        let path = self.into.join(relative);
        if relative.file_name().is_some_and(is_hidden) || is_repo(&path) {
            kept.push(relative.to_owned());
            return Ok(());
        }
        if !path.symlink_metadata()?.is_dir() {
            return fs::remove_file(path);
        }

        let before = kept.len();
        for entry in fs::read_dir(&path)? {
            self.delete(&relative.join(entry?.file_name()), kept)?;
        }

        if kept.len() == before {
            fs::remove_dir(path)
        } else {
            Ok(())
        }
    }
}
