//! The folder of `-o`. Results never replace the job's inputs, and other files there are named, or
//! deleted on request.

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
    /// If the job completes, delete what else is in that folder, except hidden files and repos
    #[arg(long, requires = "output")]
    delete: bool,
}

/// How results enter a folder that is not empty. The lists have paths below both folders.
#[derive(Default)]
struct Merge {
    from: PathBuf,
    into: PathBuf,
    results: Vec<PathBuf>,
    /// What the folder has, and the results have not.
    others: Vec<PathBuf>,
    /// What has the name of a result and another type.
    obstacles: Vec<PathBuf>,
}

impl OutputArgs {
    /// Fails before the work if its results cannot go there. `inputs` are canonical paths; the job
    /// runs over `over`.
    pub fn check(&self, over: &[PathBuf], inputs: &[PathBuf]) -> Result<(), Failure> {
        let Some(folder) = &self.output else {
            return Ok(());
        };
        if folder.exists() && !folder.is_dir() {
            return Err(Failure::new(format!(
                "{} is no folder; -o names one for the results",
                folder.display()
            )));
        }

        let real = real_path(folder).map_err(|error| failure(folder, error))?;
        if let Some(repo) = real
            .ancestors()
            .find(|folder| self.delete && is_repo(folder))
        {
            return Err(failure(
                folder,
                format!("--delete would delete files of the repo {}", repo.display()),
            ));
        }
        if let Some(input) = over.iter().find(|input| real.starts_with(input)) {
            let why = format!(
                "the results would mix with the input {}; choose another folder for -o",
                input.display()
            );
            return Err(failure(folder, why));
        }
        match inputs
            .iter()
            .find(|input| self.delete && input.starts_with(&real))
        {
            Some(input) => Err(failure(
                folder,
                format!("--delete would delete the input {}", input.display()),
            )),
            None => Ok(()),
        }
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
        let others = written.map_err(|why| {
            failure(
                folder,
                format!("{why}; 'ipfs-kit get {cid}' has the results"),
            )
        })?;
        if others.is_empty() {
            return Ok(None);
        }

        let hint = match (self.delete, is_complete) {
            (false, _) => "--delete removes them",
            (true, false) => "--delete keeps them until the job completes",
            (true, true) => "--delete keeps hidden files and repos",
        };
        let named = name_some(&Vec::from_iter(
            others.iter().map(|path| path.as_os_str().as_bytes()),
        ));
        Ok(Some(format!(
            "{} also has files that are no results of this run: {named}; {hint}",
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

/// Returns what remains in the folder besides the results.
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
    /// Fills the lists for a subfolder that both have.
    fn compare(&mut self, below: &Path) -> io::Result<()> {
        for entry in fs::read_dir(self.into.join(below))? {
            let path = below.join(entry?.file_name());
            if self.from.join(&path).symlink_metadata().is_err() {
                self.others.push(path);
            }
        }

        for entry in fs::read_dir(self.from.join(below))? {
            let entry = entry?;
            let path = below.join(entry.file_name());
            let new = entry.file_type()?;
            let old = self
                .into
                .join(&path)
                .symlink_metadata()
                .ok()
                .map(|found| found.file_type());

            if old.is_some_and(|old| old != new) {
                self.obstacles.push(path.clone());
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

    fn check(&self, mut inputs: Vec<PathBuf>, deletes: bool) -> io::Result<()> {
        if deletes && self.results.is_empty() && !self.others.is_empty() {
            return Err(io::Error::other(
                "the job has no results, so --delete would empty the folder",
            ));
        }

        // An entry of --with may be a folder around the output, such as the working folder.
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

        match self.obstacles.first().filter(|_| !deletes) {
            Some(path) => Err(io::Error::other(format!(
                "{} is in the way of a result of another type; remove it, or pass --delete",
                path.display()
            ))),
            None => Ok(()),
        }
    }

    /// Returns the other files that remain.
    fn apply(mut self, deletes: bool) -> io::Result<Vec<PathBuf>> {
        if deletes {
            let mut kept = Vec::new();
            for path in self.others.iter().chain(&self.obstacles) {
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

    /// Deletes an entry, except the repos and what is hidden in it, such as `.git`. Follows no
    /// links.
    fn delete(&self, below: &Path, kept: &mut Vec<PathBuf>) -> io::Result<()> {
        let path = self.into.join(below);
        if below.file_name().is_some_and(is_hidden) || is_repo(&path) {
            kept.push(below.to_owned());
            return Ok(());
        }
        if !path.symlink_metadata()?.is_dir() {
            return fs::remove_file(path);
        }

        let before = kept.len();
        for entry in fs::read_dir(&path)? {
            self.delete(&below.join(entry?.file_name()), kept)?;
        }
        if kept.len() == before {
            fs::remove_dir(path)
        } else {
            Ok(())
        }
    }
}
