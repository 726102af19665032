//! Moves results into a folder that may have files. Blocking.
//!
//! Only an *earlier result* is deleted or overwritten: a path that a job wrote, according to the
//! folder's record, and that is unchanged since. Links are never followed.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead, BufReader},
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use ipfs_kit_base::{
    Cid, Codec,
    cid::{Hash, Multihash},
    platform::{self, WriteBack},
};
use ipfs_kit_client::pull::record::{Item, Items, Stamp};
use ipfs_kit_ipfs::content::Unsynced;
use ipfs_kit_server::http::rest::entries::EntryType;

use super::is_repo;
use crate::cli::upload::is_hidden;

/// A merge of the folder `from` into the folder `into`. Listed paths are relative to both.
#[derive(Default)]
pub(super) struct Merge {
    from: PathBuf,
    into: PathBuf,
    recorded: Items,
    /// The job's local inputs inside `into`, by their canonical paths.
    inputs: BTreeSet<PathBuf>,
    results: Vec<PathBuf>,
    /// Existing paths that have the name of a result but a different file type.
    conflicts: Vec<PathBuf>,
    /// The folder's next record.
    pub written: Items,
    /// Earlier results that this run does not have. A folder follows its entries.
    pub stale: Vec<PathBuf>,
    /// The other existing paths that are not among the results.
    pub others: Vec<PathBuf>,
    pub deleted: Vec<PathBuf>,
    /// Files that had the name of a result, and are now in `backup`.
    pub displaced: Vec<PathBuf>,
    pub backup: Option<PathBuf>,
}

impl Merge {
    pub(super) fn new(
        from: PathBuf,
        into: PathBuf,
        recorded: Items,
        mut inputs: Vec<PathBuf>,
    ) -> Merge {
        // Ignore inputs outside the folder: a `--with` entry, such as the working folder, may
        // contain it.
        inputs.retain(|input| input.starts_with(&into));
        Merge {
            from,
            into,
            recorded,
            inputs: inputs.into_iter().collect(),
            ..Merge::default()
        }
    }

    /// Classifies the entries of a subfolder that exists on both sides.
    pub(super) fn compare(&mut self, relative: &Path) -> io::Result<()> {
        self.keep_recorded(relative);
        for path in entries(&self.into, relative)? {
            let is_staging = self.from.starts_with(self.into.join(&path));
            if !is_staging && self.from.join(&path).symlink_metadata().is_err() {
                self.classify_leftover(path)?;
            }
        }

        for path in entries(&self.from, relative)? {
            let target = self.into.join(&path);
            let new = self.from.join(&path).symlink_metadata()?.file_type();
            let old = target.symlink_metadata().ok().map(|old| old.file_type());

            if is_repo(&target) {
                return Err(io::Error::other(format!(
                    "the result {} has the name of a repo",
                    path.display()
                )));
            }
            if old.is_some_and(|old| old != new) {
                self.conflicts.push(path.clone());
                self.classify_leftover(path.clone())?;
            }

            if new.is_dir() && old == Some(new) {
                self.compare(&path)?;
            } else {
                self.results.push(path);
            }
        }
        Ok(())
    }

    /// Sorts an existing path, and the paths below it, into `stale` and `others`.
    fn classify_leftover(&mut self, path: PathBuf) -> io::Result<()> {
        let target = self.into.join(&path);
        let is_folder = target.symlink_metadata().is_ok_and(|found| found.is_dir());
        let is_earlier = self.is_earlier_result(&path);
        let (stale_before, others_before) = (self.stale.len(), self.others.len());

        // A folder of the user may have results too.
        if is_folder && (is_earlier || self.has_recorded_below(&path)) {
            for entry in entries(&self.into, &path)? {
                self.classify_leftover(entry)?;
            }
        }
        if is_earlier {
            self.keep_recorded(&path);
        }

        // A hidden folder such as `.git` belongs to a tool, which could not use a part of it.
        let has_others = self.others.len() > others_before;
        let stays_whole = self.is_in_input(&target)
            || is_repo(&target)
            || ((has_others || !is_earlier) && path.file_name().is_some_and(is_hidden));

        if stays_whole {
            self.stale.truncate(stale_before);
            self.others.truncate(others_before);
            self.others.push(path);
        } else if has_others {
            // The folder stays for its entries, which are already listed.
        } else if is_earlier {
            self.stale.push(path);
        } else {
            self.others.push(path);
        }
        Ok(())
    }

    fn is_in_input(&self, target: &Path) -> bool {
        target.ancestors().any(|path| self.inputs.contains(path))
    }

    /// Whether a job wrote this path, and it is unchanged. A file that cannot be read is not.
    fn is_earlier_result(&self, path: &Path) -> bool {
        self.recorded
            .get(&key(path))
            .is_some_and(|item| matches(&self.into.join(path), item))
    }

    fn has_recorded_below(&self, folder: &Path) -> bool {
        let prefix = key(&folder.join(""));
        let next = self.recorded.range(prefix.clone()..).next();
        next.is_some_and(|(path, _)| path.starts_with(&prefix))
    }

    fn keep_recorded(&mut self, path: &Path) {
        if let Some(item) = self.recorded.get(&key(path)) {
            self.written.insert(key(path), item.clone());
        }
    }

    /// Fails if the merge would leave no results, change an input or run into a conflict.
    pub(super) fn check(&self, deletes: bool) -> io::Result<()> {
        if deletes && self.results.is_empty() && !self.stale.is_empty() {
            return Err(io::Error::other(
                "the job has no results, so the earlier ones are kept; remove them, or choose \
                 another folder for `-o`",
            ));
        }

        if let Some(result) = self
            .results
            .iter()
            .find(|result| self.is_in_input(&self.into.join(result)))
        {
            return Err(io::Error::other(format!(
                "the result {} would change an input of the job",
                result.display()
            )));
        }

        for path in &self.conflicts {
            let remedy = match self.others.iter().find(|other| other.starts_with(path)) {
                Some(other) => format!("move {} away", other.display()),
                None if deletes => continue,
                None => "remove it, or run the whole job to its end".into(),
            };
            return Err(io::Error::other(format!(
                "{} conflicts with a result of a different type; {remedy}",
                path.display()
            )));
        }
        Ok(())
    }

    /// Changes the folder durably. `deleted` and `displaced` are complete also after an error.
    pub(super) fn apply(&mut self, deletes: bool) -> io::Result<()> {
        let named = |path: &Path, error| io::Error::other(format!("{}: {error}", path.display()));

        if deletes {
            for path in std::mem::take(&mut self.stale) {
                self.delete(&path).map_err(|error| named(&path, error))?;
            }
        }
        let results = std::mem::take(&mut self.results);
        for path in &results {
            self.place(path).map_err(|error| named(path, error))?;
        }

        let changed = results.iter().chain(&self.deleted);
        let mut unsynced = Unsynced::default();
        for folder in BTreeSet::from_iter(changed.filter_map(|path| path.parent())) {
            let folder = self.into.join(folder);
            // A folder of earlier results may be gone.
            if folder.is_dir() {
                unsynced.add_with(|| File::open(folder))?;
            }
        }
        unsynced.sync()
    }

    fn delete(&mut self, path: &Path) -> io::Result<()> {
        let target = self.into.join(path);
        if target.symlink_metadata()?.is_dir() {
            fs::remove_dir(target)?;
        } else {
            fs::remove_file(target)?;
        }

        self.written.remove(&key(path));
        self.deleted.push(path.into());
        Ok(())
    }

    /// Moves a result into place.
    fn place(&mut self, path: &Path) -> io::Result<()> {
        let source = self.from.join(path);
        let target = self.into.join(path);

        keep_private(&source, &target)?;
        if target.symlink_metadata().is_ok() && !self.is_earlier_result(path) {
            // An equal file remains the user's: it may be the original that the job has copied.
            if matches(&target, &describe(&source)?) {
                return Ok(());
            }
            self.back_up(path)?;
        }

        fs::rename(source, target)?;
        self.record(path)
    }

    /// Moves a file into a new hidden folder, which no job deletes.
    fn back_up(&mut self, path: &Path) -> io::Result<()> {
        let backup = match &mut self.backup {
            Some(backup) => backup,
            none => {
                let folder = tempfile::TempDir::with_prefix_in(".ipfs-kit-replaced-", &self.into)?;
                none.insert(folder.keep())
            }
        };

        let saved = backup.join(path);
        fs::create_dir_all(saved.parent().expect("the path is below the backup"))?;
        fs::rename(self.into.join(path), saved)?;
        self.displaced.push(path.into());
        Ok(())
    }

    /// Records a result, and the paths below it.
    fn record(&mut self, path: &Path) -> io::Result<()> {
        let item = describe(&self.into.join(path))?;
        if item.is_folder() {
            for entry in entries(&self.into, path)? {
                self.record(&entry)?;
            }
        }

        self.written.insert(key(path), item);
        Ok(())
    }
}

/// Makes a file private that is to replace a private one, as `get` does.
fn keep_private(new: &Path, old: &Path) -> io::Result<()> {
    let mode_of = |path: &Path| {
        let file = path.symlink_metadata().ok().filter(fs::Metadata::is_file)?;
        Some(file.permissions().mode())
    };

    match (mode_of(new), mode_of(old)) {
        (Some(mode), Some(old)) if old & 0o044 == 0 => {
            fs::set_permissions(new, fs::Permissions::from_mode(mode & 0o700))
        }
        _ => Ok(()),
    }
}

fn key(path: &Path) -> Bytes {
    Bytes::copy_from_slice(path.as_os_str().as_bytes())
}

/// The sorted entries of a folder below `root`, by their paths from `root`.
fn entries(root: &Path, folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(root.join(folder))? {
        paths.push(folder.join(entry?.file_name()));
    }

    paths.sort();
    Ok(paths)
}

/// Whether `path` has the type and the content of `item`.
fn matches(path: &Path, item: &Item) -> bool {
    let stamp = path.symlink_metadata().map(|found| Stamp::of(&found));

    // On tmpfs, a write through a memory map may leave the stamp as it was.
    let is_untouched = stamp.is_ok_and(|stamp| item.stamp == Some(stamp))
        && platform::write_back_of(path) != WriteBack::Never;
    is_untouched
        || describe(path)
            .is_ok_and(|found| found.node.kind == item.node.kind && found.node.cid == item.node.cid)
}

/// The item for a path as it is now. Its CID covers the whole file or the link's target, so that it
/// can be checked after the node has dropped the result's blocks.
fn describe(path: &Path) -> io::Result<Item> {
    let metadata = path.symlink_metadata()?;
    let mut item = Item::streamed(Default::default(), &metadata);
    let mut hash = Sha256::new();

    if metadata.is_dir() {
        item.node.kind = EntryType::Directory;
    } else if metadata.is_symlink() {
        item.node.kind = EntryType::Symlink;
        hash.update(key(&path.read_link()?));
    } else if metadata.is_file() {
        let mut file = BufReader::with_capacity(64 * 1024, File::open(path)?);
        while !file.fill_buf()?.is_empty() {
            hash.update(file.buffer());
            file.consume(file.buffer().len());
        }
    } else {
        return Err(io::Error::other("neither a file, a folder nor a link"));
    }

    let hash = Multihash::wrap(Hash::Sha2_256.code(), &hash.finalize())
        .expect("a multihash holds 32 bytes");
    item.node.cid = Cid::new_v1(Codec::Raw.code(), hash).to_string();
    Ok(item)
}
