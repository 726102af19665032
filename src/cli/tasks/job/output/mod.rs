//! Writes a job's results into the folder of `-o`, and reports what became of its other files.
//! Results never replace the job's inputs.

mod merge;

use std::{
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use clap::Args;

use ipfs_kit_base::spawn_blocking;
use ipfs_kit_client::{
    Client,
    pull::record::{Items, Record},
};
use ipfs_kit_jobs::name_some;

use self::merge::Merge;
use crate::cli::{Failure, upload::failure};

#[derive(Args, Clone, Debug)]
pub(super) struct OutputArgs {
    /// Write the results into this folder, in place of the unchanged results of earlier runs
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Has no effect, since `-o` always deletes earlier results. The guide of 0.3.0 shows it
    #[arg(long = "delete", requires = "output", hide = true)]
    _delete: bool,
}

impl OutputArgs {
    pub(super) fn is_set(&self) -> bool {
        self.output.is_some()
    }

    /// Checks, before the job runs, that its results can go into the output folder. `over` has the
    /// canonical paths of `--over`.
    pub(super) fn check(&self, over: &[PathBuf]) -> Result<(), Failure> {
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
        if let Some(input) = over.iter().find(|input| real.starts_with(input)) {
            let reason = format!(
                "the results would mix with the input {}; choose another folder for `-o`",
                input.display()
            );
            return Err(failure(folder, reason));
        }
        Ok(())
    }

    /// Writes the results, and returns notes about the folder's other files. `is_whole` says that
    /// the job has a result for all of its input, so that the other earlier results are outdated.
    pub(super) async fn write(
        &self,
        client: &Client,
        cid: &str,
        inputs: &[PathBuf],
        is_whole: bool,
    ) -> Result<Vec<String>, Failure> {
        let mut notes = Vec::new();
        let Some(folder) = &self.output else {
            return Ok(notes);
        };

        let written = write(client, cid, folder, inputs.to_vec(), is_whole, &mut notes).await;
        let merge = written.map_err(|reason| {
            notes.insert(
                0,
                format!("{reason}; run `ipfs-kit get {cid}` to get the results"),
            );
            failure(folder, notes.join("; "))
        })?;

        let folder = folder.display();
        if let Some(names) = names(&merge.stale) {
            notes.push(format!(
                "{folder} keeps results of earlier runs until the whole job completes: {names}"
            ));
        }
        if let Some(names) = names(&merge.others) {
            notes.push(format!(
                "kept files in {folder} that are inputs, edited or not recorded as results: {names}"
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

    // The folder changes only when all results are on its disk: `get` syncs them.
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
        let mut merge = Merge::new(from, into, recorded, inputs);
        merge.compare(Path::new(""))?;
        merge.check(deletes)?;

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
    if let Err(error) = saving.await {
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
