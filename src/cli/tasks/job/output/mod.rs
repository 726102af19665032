//! Writes a job's results into the folder of `-o`, and reports what became of its other files.
//! Results never replace the job's inputs.

mod merge;

use std::{
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use clap::Args;

use self::merge::Merge;
use crate::{
    base::spawn_blocking,
    cli::{
        Failure,
        content::pull::record::{Items, Record},
        upload::failure,
    },
    http::Client,
    jobs::name_some,
};

#[derive(Args, Clone, Debug)]
pub struct OutputArgs {
    /// Write the results into this folder
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// If the job completes, delete the unchanged results of earlier runs from the output folder
    #[arg(long, requires = "output")]
    pub(super) delete: bool,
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
                    "`--delete` could delete files of the repo {}",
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
            let reason = format!("`--delete` could delete the input {}", input.display());
            return Err(failure(folder, reason));
        }
        Ok(())
    }

    /// Writes the results, and returns notes about the folder's other files.
    pub async fn write(
        &self,
        client: &Client,
        cid: &str,
        inputs: &[PathBuf],
        is_complete: bool,
    ) -> Result<Vec<String>, Failure> {
        let mut notes = Vec::new();
        let Some(folder) = &self.output else {
            return Ok(notes);
        };

        let deletes = self.delete && is_complete;
        let written = write(client, cid, folder, inputs.to_vec(), deletes, &mut notes).await;
        let merge = written.map_err(|reason| {
            notes.insert(
                0,
                format!("{reason}; run `ipfs-kit get {cid}` to get the results"),
            );
            failure(folder, notes.join("; "))
        })?;

        let folder = folder.display();
        if let Some(names) = names(&merge.stale) {
            let hint = if self.delete {
                "`--delete` keeps them until the job completes"
            } else {
                "pass `--delete` to remove them"
            };
            notes.push(format!(
                "{folder} also has files that are not results of this run: {names}; {hint}"
            ));
        }
        if let Some(names) = names(&merge.others) {
            notes.push(format!(
                "kept files in {folder} that are hidden, edited or not recorded as results: {names}"
            ));
        }
        Ok(notes)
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

/// Downloads `cid` and merges it into `folder`. `notes` gets what happened to the folder's other
/// files, also after an error.
async fn write(
    client: &Client,
    cid: &str,
    folder: &Path,
    inputs: Vec<PathBuf>,
    deletes: bool,
    notes: &mut Vec<String>,
) -> io::Result<Merge> {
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

    let mut record = Record::load_from("results", &into);
    let recorded = match &mut record {
        Ok(record) => std::mem::take(&mut record.items),
        Err(_) => Items::new(),
    };
    let merging = spawn_blocking(move || {
        let _staging = staging;
        let mut merge = Merge::new(from, into, recorded);
        merge.compare(Path::new(""))?;
        merge.check(inputs, deletes)?;

        let applied = merge.apply(deletes);
        io::Result::Ok((merge, applied))
    });
    let (mut merge, applied) = merging.await.map_err(io::Error::other)??;

    if let Some(names) = names(&merge.deleted) {
        notes.push(format!(
            "deleted earlier results from {}: {names}",
            folder.display()
        ));
    }
    if let Some((backup, names)) = merge.backup.as_ref().zip(names(&merge.displaced)) {
        notes.push(format!(
            "results replaced files that were edited or not recorded as results: {names}; the \
             former files are in {}",
            backup.display()
        ));
    }
    applied?;

    let saving = async {
        let mut record = record?;
        record.items = std::mem::take(&mut merge.written);
        record.finish().await
    };
    if let Err(Failure::Message(error)) = saving.await {
        notes.push(format!(
            "later jobs will treat these results as your own files: {error}"
        ));
    }
    Ok(merge)
}

/// The first of `paths` and the number of the rest, unless there are none.
fn names(paths: &[PathBuf]) -> Option<String> {
    let paths = Vec::from_iter(paths.iter().map(|path| path.as_os_str().as_bytes()));
    (!paths.is_empty()).then(|| name_some(&paths))
}
