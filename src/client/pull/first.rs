//! A pull into a new or empty folder. It reads one stream, as `get` does. If that breaks, or an
//! earlier pull has left files, it fetches the rest as an update does. Either way, the files are
//! on the disk before they get their names: after a power cut, empty ones would pass as local edits.

use tokio_util::sync::CancellationToken;

use std::{
    fs::{self, File, Metadata},
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::origin::Origin;
use ipfs_kit_base::{HasKind, dag::unixfs::Attributes};
use ipfs_kit_ipfs::{
    content::{Unsynced, Written, set_attributes, sync_folder_of},
    names::ContentPath,
};
use ipfs_kit_server::http::rest::entries::EntryType;
use ipfs_kit_store::remove_tree;

use super::{
    Outcome, Pull, PullError,
    error::{conflict, failure},
    files::Download,
    folder::{DiskEntry, Folder, STAGING},
    listing,
    record::{Item, Items, MAX_ITEMS, Record},
    staging::{Staging, Wanted},
    umask, until_stopped,
};

/// The hidden name beside `out` under which it is written, the same for each attempt.
fn partial_path(out: &Path) -> Result<PathBuf, PullError> {
    let name = out.file_name().unwrap_or_default();
    let hash = HEXLOWER.encode(&Sha256::digest(name.as_bytes())[..8]);
    let partial = out.with_file_name(format!(".ipfs-kit-{hash}.part"));

    // In a shared folder, another user could have prepared this name.
    let user = rustix::process::geteuid().as_raw();
    match partial.symlink_metadata() {
        Ok(found) if found.uid() != user || found.is_symlink() => Err(conflict(
            &partial,
            "this name is needed for the pull, but is a link or another user's; remove it",
        )),
        _ => Ok(partial),
    }
}

pub(super) async fn run(
    pull: &Pull<'_>,
    out: &Path,
    stop: &CancellationToken,
) -> Result<Outcome, PullError> {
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

    match &target {
        Some(target) => move_entries(&folder, target)?,
        None => fs::rename(&partial, out)
            .and_then(|()| sync_folder_of(out))
            .map_err(|error| failure(out, error))?,
    }

    let mut warnings = Vec::new();
    warnings.extend(Origin::new(out)?.save(pull.base.clone()).err());
    if let Some(target) = &target {
        target.remove_staging()?;
        target.sync([b""])?;
    }
    if let Err(reason) = save_record(pull, out, listed, target.is_some()).await {
        warnings.push(format!(
            "the files are complete, but `--update` will have to read them all: {reason}"
        ));
    }

    Ok(Outcome {
        size: written.bytes,
        written: written.files + written.symlinks,
        removed: 0,
        fetched: 0,
        warnings,
    })
}

/// Stages and syncs the whole version. Returns its items, unless it is complete but could not be listed.
async fn stage(
    staging: &Staging<'_>,
    partial: &Path,
) -> Result<(Result<Items, PullError>, Written), PullError> {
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
    let mut unsynced = Unsynced::default();
    for (path, item) in items.iter_mut().rev() {
        if item.node.kind == EntryType::Symlink {
            totals.symlinks += 1;
            continue;
        }

        // An earlier attempt may have staged the file for another version.
        if item.is_file() {
            let wanted = pull.modes.of_file(path);
            staging
                .folder
                .change_mode(path, |mode| wanted.applied_to(mode, umask()))?;
        }

        let file = staging.folder.open(path)?;
        unsynced
            .add(&file)
            .map_err(|error| failure(partial, error))?;
        let set = set_attributes(&file, &item.attributes());
        set.map_err(|error| failure(&staging.folder.full_path(path), error))?;
        if !item.is_folder() {
            item.stamp = Some(staging.folder.stamp(path)?);
            totals.files += 1;
            totals.bytes += item.node.size;
        }
    }

    unsynced.sync().map_err(|error| failure(partial, error))?;
    Ok((Ok(items), totals))
}

/// Writes the version from one stream. Returns the complete files, and totals if those are all.
async fn stream_all(
    pull: &Pull<'_>,
    partial: &Path,
) -> Result<(Items, Option<Written>), PullError> {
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

    let observer = Some(Box::new(on_file) as _);
    let modes = pull.modes.clone();
    let progress = pull.progress;
    if let Some(size) = pull.size {
        progress.expect(size);
    }
    let on_bytes = |bytes| progress.staged(bytes);
    let getting = pull
        .link
        .client
        .get_version(&pull.base, modes, partial, on_bytes, observer);
    let result = getting.await;

    let files = std::mem::take(&mut *files.lock());
    match result {
        Ok(totals) => {
            pull.count_streamed(totals.bytes);
            Ok((files, Some(totals)))
        }
        Err(error) => {
            if error.kind().is_transient() {
                pull.count_streamed(super::file_bytes(files.values()));
            }
            pull.link.recover(error).await?;
            Ok((files, None))
        }
    }
}

/// Moves the entries of the staging folder up into the target.
fn move_entries(staging: &Folder, target: &Folder) -> Result<(), PullError> {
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
    target.sync([b""])
}

/// Records the items. Those that were moved have new stamps.
async fn save_record(
    pull: &Pull<'_>,
    out: &Path,
    listed: Result<Items, PullError>,
    were_moved: bool,
) -> Result<(), PullError> {
    let folder = Folder::unlocked(out)?;
    let mut items = listed?;
    if were_moved && let Some(root) = items.get(&Bytes::new()) {
        let set = set_attributes(folder.open(b"")?, &root.attributes());
        set.map_err(|error| failure(out, error))?;
    }

    for (path, item) in &mut items {
        item.is_written = true;
        item.set_mode(&pull.modes, path);

        let is_touched = were_moved && !path.contains(&b'/');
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
pub(crate) async fn single_file(
    pull: &Pull<'_>,
    out: &Path,
    stop: &CancellationToken,
) -> Result<Outcome, PullError> {
    let address = pull.base.address();
    let path = if out.is_dir() {
        out.join(ContentPath::file_name(&address))
    } else {
        out.to_owned()
    };

    let partial = partial_path(&path)?;
    let wanted = pull.modes.of_file(b"");
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    options.mode(wanted.bits(0));
    let file = options
        .open(&partial)
        .map_err(|error| failure(&path, error))?;
    if let Err(fs::TryLockError::WouldBlock) = file.try_lock() {
        return Err(conflict(&path, "another pull is writing this file"));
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
        let mode = wanted.applied_to(file.metadata()?.mode(), umask());
        if mode != file.metadata()?.mode() {
            file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode))?;
        }
        set_attributes(&file, &item.attributes())?;
        file.sync_all()?;
        fs::rename(&partial, &path)?;
        sync_folder_of(&path)
    };
    finishing().map_err(|error| failure(&path, error))?;

    Ok(Outcome {
        size: item.node.size,
        written: 1,
        removed: 0,
        fetched: 0,
        warnings: Vec::new(),
    })
}

/// Whether a folder has nothing but the files of an unfinished pull.
pub(crate) fn is_unused(out: &Path) -> bool {
    let is_staging = |entry: fs::DirEntry| entry.file_name().as_bytes() == STAGING;
    !out.exists()
        || out
            .read_dir()
            .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_staging)))
}
