//! The folder of one attempt.

use std::{
    collections::HashSet,
    fs,
    io::ErrorKind,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use ipfs_kit_ipfs::content::ContentError;

use super::io;
use crate::{TaskContext, WorkError};

/// How often disk space is measured.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How much of the task's ID is in the folder's name. The path of a Unix socket in `tmp` has 107
/// bytes at most.
const ID_CHARS: usize = 17;
/// The minimum size charged for a file or folder, because even empty ones use up inodes.
const ENTRY_BYTES: u64 = 4096;

/// The content of a program's output folder.
pub(super) enum Output {
    Empty,
    /// Files of this many bytes, their holes included.
    Files(u64),
    /// A pipe, socket or device, by its path in the attempt's folder.
    Special(PathBuf),
    /// A symbolic link that would dangle once the attempt's folder is removed, by its path in that
    /// folder.
    Dangling(PathBuf),
    /// The output folder was removed or replaced.
    Replaced,
    /// The worker cannot read an output because of its permissions or the length of its path.
    Unreadable(std::io::Error),
}

/// The folder of an attempt. Dropping it removes the folder, unless it is lent to a supervisor,
/// which then does so.
pub(super) struct Folder {
    path: PathBuf,
    lent: AtomicBool,
}

impl Folder {
    /// Creates the folder with `params.json`, `args.json` if there are arguments, and empty
    /// `output` and `tmp` folders.
    pub(super) async fn create(context: &TaskContext) -> Result<Self, WorkError> {
        let scratch = context
            .content
            .repo()
            .scratch()
            .map_err(ContentError::from)?;
        let path = scratch.join(format!(
            "{:.ID_CHARS$}.{}",
            context.task.to_string(),
            context.fence
        ));
        let folder = Folder {
            path: std::path::absolute(&path).map_err(|error| io(&path, error))?,
            lent: AtomicBool::new(false),
        };

        let params = serde_json::to_vec(&context.params)
            .map_err(|error| WorkError::failed(error.to_string()))?;
        let args = context.args.clone();
        folder
            .blocking(move |path| {
                for part in ["output", "tmp"] {
                    fs::create_dir_all(path.join(part))?;
                }
                if let Some(args) = args {
                    fs::write(path.join("args.json"), args.as_str())?;
                }
                fs::write(path.join("params.json"), params)
            })
            .await?;
        Ok(folder)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn input(&self) -> PathBuf {
        self.path.join("input")
    }

    pub(super) fn output(&self) -> PathBuf {
        self.path.join("output")
    }

    /// Makes the input's files read-only.
    pub(crate) async fn protect_input(&self) -> Result<(), WorkError> {
        self.blocking(|path| {
            entries(&path.join("input"), &mut |file, metadata| {
                if !metadata.is_file() {
                    return Ok(());
                }
                let executable = metadata.permissions().mode() & 0o111;
                fs::set_permissions(file, fs::Permissions::from_mode(0o444 | executable))
            })
        })
        .await
    }

    /// Whether the files take more than `limit` bytes on the disk.
    pub(crate) async fn takes_more_than(&self, limit: u64) -> Result<bool, WorkError> {
        self.blocking(move |path| Ok(disk_space(path) > limit))
            .await
    }

    /// Returns when the files take more than `limit` bytes on the disk.
    pub(crate) async fn outgrows(&self, limit: u64) -> Result<(), WorkError> {
        while !self.takes_more_than(limit).await? {
            tokio::time::sleep(DISK_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Checks whether the output folder can become a result.
    pub(crate) async fn inspect_output(&self) -> Result<Output, WorkError> {
        self.blocking(|path| {
            let output = path.join("output");
            if !fs::symlink_metadata(&output).is_ok_and(|metadata| metadata.is_dir()) {
                return Ok(Output::Replaced);
            }

            let mut count = 0u64;
            let mut bytes = 0u64;
            let mut special = None;
            let walked = entries(&output, &mut |entry, metadata| {
                count += 1;
                if metadata.is_file() {
                    if metadata.permissions().mode() & 0o400 == 0 {
                        fs::File::open(entry)?;
                    }
                    bytes = bytes.saturating_add(metadata.len());
                } else if metadata.is_symlink() {
                    if will_dangle(entry, path)? {
                        special = entry
                            .strip_prefix(path)
                            .ok()
                            .map(|link| Output::Dangling(link.into()));
                    }
                } else if !metadata.is_dir() {
                    special = entry
                        .strip_prefix(path)
                        .ok()
                        .map(|file| Output::Special(file.into()));
                }
                Ok(())
            });

            match walked {
                Ok(()) if count == 1 => Ok(Output::Empty),
                Ok(()) => Ok(special.unwrap_or(Output::Files(bytes))),
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::InvalidFilename | ErrorKind::PermissionDenied
                    ) =>
                {
                    Ok(Output::Unreadable(error))
                }
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// Sets whether a supervisor is responsible for removing the folder.
    pub(crate) fn lend(&self, lent: bool) {
        self.lent.store(lent, Ordering::Relaxed);
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, WorkError> {
        let path = self.path.clone();
        match ipfs_kit_base::spawn_blocking(move || work(&path).map_err(|error| io(&path, error)))
            .await
        {
            Ok(done) => done,
            Err(_) => Err(WorkError::Stopped),
        }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.lent.load(Ordering::Relaxed) {
            let path = std::mem::take(&mut self.path);
            std::thread::spawn(move || remove(&path));
        }
    }
}

/// Whether `link` leads into the attempt's `folder` or the cache beside it, unless it is a relative
/// link within the output.
fn will_dangle(link: &Path, folder: &Path) -> std::io::Result<bool> {
    let folder = folder.canonicalize()?;
    let Ok(target) = link.canonicalize() else {
        return Ok(false);
    };

    let stays = target.starts_with(folder.join("output")) && link.read_link()?.is_relative();
    Ok(!stays && target != folder && target.starts_with(folder.parent().unwrap_or(&folder)))
}

/// Removes the folder of an attempt.
pub(super) fn remove(path: &Path) {
    if let Err(error) = ipfs_kit_store::remove_tree(path)
        && error.kind() != ErrorKind::NotFound
    {
        warn!(path = %path.display(), %error, "failed to remove a task's folder");
    }
}

/// The disk space used below `folder`, in bytes. Entries that vanish meanwhile or cannot be read
/// are skipped.
pub(crate) fn disk_space(folder: &Path) -> u64 {
    let mut bytes = 0;
    let mut pending = vec![folder.to_owned()];
    let mut linked = HashSet::new();

    while let Some(folder) = pending.pop() {
        for entry in fs::read_dir(folder)
            .into_iter()
            .flatten()
            .map_while(Result::ok)
        {
            let Ok(metadata) = entry.metadata() else {
                continue;
            };

            // The data of a file with several hard links counts once.
            let is_counted =
                metadata.is_file() && metadata.nlink() > 1 && !linked.insert(metadata.ino());
            bytes += if is_counted {
                ENTRY_BYTES
            } else {
                ENTRY_BYTES.max(metadata.blocks() * 512)
            };
            if metadata.is_dir() {
                pending.push(entry.path());
            }
        }
    }
    bytes
}

/// Calls `visit` for `path` and everything below it; follows no symbolic links.
pub(super) fn entries(
    path: &Path,
    visit: &mut dyn FnMut(&Path, &fs::Metadata) -> std::io::Result<()>,
) -> std::io::Result<()> {
    let mut pending = vec![path.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = fs::symlink_metadata(&path)?;
        visit(&path, &metadata)?;
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_cannot_be_read_hides_no_other() {
        let folder = tempfile::tempdir().unwrap();
        for number in 0..4 {
            let part = folder.path().join(format!("tmp/{number}"));
            // Its deepest paths are too long for system calls, also for root.
            let deep = part.join("deep");
            let outer = part.join("outer");
            fs::create_dir_all(&deep).unwrap();
            for _ in 0..20 {
                fs::create_dir(&outer).unwrap();
                fs::rename(&deep, outer.join("d".repeat(250))).unwrap();
                fs::rename(&outer, &deep).unwrap();
            }

            fs::write(
                part.join("large"),
                ipfs_kit_base::random::bytes::<65_536>().repeat(16),
            )
            .unwrap();
        }

        assert!(disk_space(folder.path()) > 4 << 20);
    }
}
