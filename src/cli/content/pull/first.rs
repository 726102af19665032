//! A pull into a new or empty folder. It reads one stream, as `get` does. If that breaks, or an
//! earlier pull has left files, it fetches the rest as an update does.

use std::{
    fs::{self, File, Metadata},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::{
    Outcome, Pull,
    files::Download,
    folder::{DiskEntry, Folder, STAGING},
    link::is_interruption,
    listing,
    record::{Item, Items, MAX_ITEMS, Record},
    staging::{Staging, Wanted},
    until_stopped,
};
use crate::{
    cli::{Failure, node::daemon::Stop, upload::failure},
    content::{Written, set_attributes},
    dag::unixfs::Attributes,
    http::{
        client::{executables::with_run_bit, origin::Origin},
        rest::entries::EntryType,
    },
    names::ContentPath,
    store::remove_tree,
};

/// The hidden name beside `out` under which it is written, the same for each attempt.
fn partial_path(out: &Path) -> Result<PathBuf, Failure> {
    let name = out.file_name().unwrap_or_default();
    let hash = HEXLOWER.encode(&Sha256::digest(name.as_bytes())[..8]);
    let partial = out.with_file_name(format!(".ipfs-kit-{hash}.part"));

    // In a shared folder, another user could have prepared this name.
    let user = rustix::process::geteuid().as_raw();
    match partial.symlink_metadata() {
        Ok(found) if found.uid() != user || found.is_symlink() => Err(failure(
            &partial,
            "this name is needed for the pull, but is a link or another user's; remove it",
        )),
        _ => Ok(partial),
    }
}

pub async fn run(pull: &Pull<'_>, out: &Path, stop: &mut Stop) -> Result<Outcome, Failure> {
    // A new folder appears only when it is complete. An existing one may be a mount point.
    let target = out.exists().then(|| Folder::lock(out)).transpose()?;
    let partial = match &target {
        Some(target) => {
            Record::forget(out)?;
            target.make_staging()?
        }
        None => {
            let partial = partial_path(out)?;
            if !partial.exists() {
                fs::create_dir(&partial).map_err(|error| failure(out, error))?;
            }
            partial
        }
    };
    let folder = Folder::lock(&partial)?;

    let staging = Staging {
        pull,
        folder: &folder,
        target: None,
        out,
    };
    let (listed, written) = match until_stopped(stop, stage(&staging, &partial)).await {
        Ok(staged) => staged,
        Err(error) if pull.can_continue(&error) && !folder.is_empty() => {
            return Err(pull.interrupted(error, &partial));
        }
        Err(error) => {
            let _ = remove_tree(&partial);
            return Err(error);
        }
    };

    let run_bits = pull.executables.apply(&partial);
    run_bits.map_err(|error| failure(out, error))?;
    match &target {
        Some(target) => move_entries(&folder, target)?,
        None => fs::rename(&partial, out).map_err(|error| failure(out, error))?,
    }

    let mut warnings = Vec::new();
    warnings.extend(Origin::new(out)?.save(pull.base.clone()).err());
    if let Some(target) = &target {
        target.remove_staging()?;
    }
    if let Err(failure) = save_record(pull, out, listed, target.is_some()).await {
        let reason = failure.text().unwrap_or_default();
        warnings.push(format!(
            "the files are complete, but `--update` will have to read them all: {reason}"
        ));
    }

    Ok(Outcome {
        size: written.bytes,
        written: written.files + written.symlinks,
        removed: 0,
        warnings,
    })
}

/// Stages the whole version. Returns its items, unless it is complete but could not be listed.
async fn stage(
    staging: &Staging<'_>,
    partial: &Path,
) -> Result<(Result<Items, Failure>, Written), Failure> {
    let pull = staging.pull;
    let root = pull.base.address();

    let mut streamed = Items::new();
    let mut totals = None;
    if staging.folder.is_empty() {
        (streamed, totals) = stream_all(pull, partial).await?;
    }

    let mut listed = listing::read(&pull.link, &root, pull.top.clone(), &streamed).await;
    if let Ok(items) = &mut listed {
        for (path, item) in items {
            item.stamp = streamed.get(path).and_then(|file| file.stamp);
        }
    }
    if let Some(totals) = totals {
        return Ok((listed, totals));
    }

    let mut items = listed?;
    let wanted = Vec::from_iter(items.iter().map(|(path, item)| Wanted {
        path,
        item,
        earlier: None,
        is_complete: item.stamp.is_some(),
    }));
    pull.restart_progress(super::file_bytes(items.values()));
    staging.fill(&wanted).await?;

    let mut totals = Written::default();
    for (path, item) in items.iter_mut().rev() {
        if item.node.kind == EntryType::Symlink {
            totals.symlinks += 1;
            continue;
        }

        let file = staging.folder.open(path)?;
        let set = set_attributes(&file, &item.attributes());
        set.map_err(|error| failure(&staging.folder.full_path(path), error))?;
        if !item.is_folder() {
            item.stamp = Some(staging.folder.stamp(path)?);
            totals.files += 1;
            totals.bytes += item.node.size;
        }
    }
    Ok((Ok(items), totals))
}

/// Writes the version from one stream. Returns the complete files, and totals if those are all.
async fn stream_all(pull: &Pull<'_>, partial: &Path) -> Result<(Items, Option<Written>), Failure> {
    let files = Arc::new(Mutex::new(Items::new()));
    let observed_files = files.clone();
    let on_file = move |path: &[Vec<u8>], attributes: Attributes, metadata: &Metadata| {
        let mut files = observed_files.lock();
        if files.len() <= MAX_ITEMS {
            files.insert(
                path.join(&b'/').into(),
                Item::streamed(attributes, metadata),
            );
        }
    };

    let root = pull.base.address();
    let observer = Some(Box::new(on_file) as _);
    let getting = pull
        .link
        .client
        .get_observed(&root, partial, pull.progress.of(0), observer);
    let expected = std::future::ready(pull.size);
    let result = pull.progress.while_counting(getting, expected).await;

    let files = std::mem::take(&mut *files.lock());
    match result {
        Ok(totals) => {
            pull.count_streamed(totals.bytes);
            Ok((files, Some(totals)))
        }
        Err(error) => {
            if is_interruption(&error) {
                pull.count_streamed(super::file_bytes(files.values()));
            }
            pull.link.recover(error).await?;
            Ok((files, None))
        }
    }
}

/// Moves the entries of the staging folder up into the target.
fn move_entries(staging: &Folder, target: &Folder) -> Result<(), Failure> {
    staging.change_mode(b"", |mode| mode | 0o700)?;

    for (path, found) in staging.scan(&|_| false)?.iter().skip(1) {
        if *found != DiskEntry::Folder {
            target.place(staging, path, false)?;
            continue;
        }

        // Only a writable folder can be moved to another parent.
        let mode = staging.change_mode(path, |mode| mode | 0o200)?;
        target.place(staging, path, false)?;
        target.change_mode(path, |_| mode)?;
    }
    Ok(())
}

/// Records the items. Those that were moved or made executable have new stamps.
async fn save_record(
    pull: &Pull<'_>,
    out: &Path,
    listed: Result<Items, Failure>,
    were_moved: bool,
) -> Result<(), Failure> {
    let folder = Folder::unlocked(out)?;
    let mut items = listed?;
    if were_moved && let Some(root) = items.get(&Bytes::new()) {
        let set = set_attributes(folder.open(b"")?, &root.attributes());
        set.map_err(|error| failure(out, error))?;
    }

    for (path, item) in &mut items {
        item.is_written = true;
        item.is_executable = item.is_file() && pull.executables.contains(path);

        let is_touched = item.is_executable || (were_moved && !path.contains(&b'/'));
        if let Some(before) = item.stamp.filter(|_| is_touched) {
            let stamp = folder.stamp(path).ok();
            item.stamp = stamp.filter(|stamp| stamp.has_same_writes(&before));
        }
    }

    let mut record = Record::new(out)?;
    record.items = items;
    record.version = Some(pull.base.clone().into());
    record.finish().await
}

/// Pulls a version, or a part of one, that is a single file. In a folder it gets its own name.
pub async fn single_file(pull: &Pull<'_>, out: &Path, stop: &mut Stop) -> Result<Outcome, Failure> {
    let address = pull.base.address();
    let path = if out.is_dir() {
        out.join(ContentPath::file_name(&address))
    } else {
        out.to_owned()
    };

    let partial = partial_path(&path)?;
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    let file = options
        .open(&partial)
        .map_err(|error| failure(&path, error))?;
    if let Err(fs::TryLockError::WouldBlock) = file.try_lock() {
        return Err(failure(&path, "another pull is writing this file"));
    }

    let item = Item::new(pull.top.clone());
    pull.progress.expect(item.node.size);
    let download = Download {
        pull,
        address,
        path: path.clone(),
        file: &file,
    };
    match until_stopped(stop, download.run(item.node.size, None)).await {
        Ok(()) => {}
        Err(error) if pull.can_continue(&error) => return Err(pull.interrupted(error, &partial)),
        Err(error) => {
            let _ = fs::remove_file(&partial);
            return Err(error);
        }
    }

    let finishing = || -> std::io::Result<()> {
        let mode = with_run_bit(file.metadata()?.mode(), pull.executables.contains(b""));
        if mode != file.metadata()?.mode() {
            file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode))?;
        }
        set_attributes(&file, &item.attributes())?;
        fs::rename(&partial, &path)
    };
    finishing().map_err(|error| failure(&path, error))?;

    Ok(Outcome {
        size: item.node.size,
        written: 1,
        removed: 0,
        warnings: Vec::new(),
    })
}

/// Whether a folder has nothing but the files of an unfinished pull.
pub fn is_unused(out: &Path) -> bool {
    let is_staging = |entry: fs::DirEntry| entry.file_name().as_bytes() == STAGING;
    !out.exists()
        || out
            .read_dir()
            .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_staging)))
}
