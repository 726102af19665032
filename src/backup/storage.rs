//! [`Storage`]: named objects in a folder or a bucket. An object appears whole, or not at all.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use rustix::fs::OFlags;

use ipfs_kit_base::HasKind;

use crate::{DestinationError, Result, blocking};

/// The start of the name of a file that is being written.
pub const UNFINISHED: &str = ".unfinished-";
/// No object that a backup writes is larger.
const MAX_OBJECT_BYTES: u64 = 1 << 30;

#[derive(Clone)]
pub enum Storage {
    Folder(PathBuf),
    Bucket(Arc<dyn Bucket>),
}

/// The objects below a prefix of a bucket. The methods are those of [`Storage`].
#[async_trait]
pub trait Bucket: Send + Sync {
    async fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>>;
    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>>;
    async fn put(&self, name: &str, data: Bytes) -> Result<()>;
    async fn delete(&self, name: &str) -> Result<()>;
    fn keeps_deleted(&self) -> bool;
}

impl Storage {
    /// The names and sizes of a folder's entries; none if it does not exist.
    pub async fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        match self {
            Storage::Bucket(bucket) => bucket.list(folder).await,
            Storage::Folder(root) => {
                let listing = on_file("list", root.join(folder), |path| unless_absent(list(path)));
                Ok(listing.await?.unwrap_or_default())
            }
        }
    }

    /// Reads an object, or the part of `range` that it has; `None` if there is no such object.
    pub async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        match self {
            Storage::Bucket(bucket) => bucket.get(name, range).await,
            Storage::Folder(root) => {
                let range = range.unwrap_or(0..MAX_OBJECT_BYTES);
                on_file("read", root.join(name), |path| {
                    unless_absent(read(path, range))
                })
                .await
            }
        }
    }

    /// Stores an object durably, in place of any of its name.
    pub async fn put(&self, name: &str, data: Bytes) -> Result<()> {
        match self {
            Storage::Bucket(bucket) => bucket.put(name, data).await,
            Storage::Folder(root) => {
                on_file("write", root.join(name), move |path| {
                    write_object(path, &data)
                })
                .await
            }
        }
    }

    /// Whether a deletion has left an old version, which still takes space.
    pub fn keeps_deleted(&self) -> bool {
        matches!(self, Storage::Bucket(bucket) if bucket.keeps_deleted())
    }

    /// Deletes an object durably, if it exists.
    pub async fn delete(&self, name: &str) -> Result<()> {
        match self {
            Storage::Bucket(bucket) => bucket.delete(name).await,
            Storage::Folder(root) => {
                let deleting = on_file("delete", root.join(name), |path| {
                    unless_absent(delete(path))
                });
                deleting.await.map(drop)
            }
        }
    }
}

/// Runs `work` on a blocking thread. Its error says that it failed to `verb` the file.
async fn on_file<T: Send + 'static>(
    verb: &'static str,
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let working = blocking(move || {
        work(&path).map_err(|error| {
            let mut message = format!("failed to {verb} {}: {error}", path.display());
            if error.kind() == io::ErrorKind::StorageFull {
                message += "; choose a larger disk or make room, and repeat the command; if it has \
                    finished backups, `ipfs-kit cluster backups prune` deletes the older ones";
            }
            DestinationError::new(HasKind::kind(&error), message)
        })
    });
    working.await?
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn list(folder: &Path) -> io::Result<BTreeMap<String, u64>> {
    let mut entries = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;

        // Another command may have deleted it meanwhile.
        if let Some(metadata) = unless_absent(fs::metadata(entry.path()))? {
            let name = entry.file_name().to_string_lossy().into_owned();
            entries.insert(name, metadata.len());
        }
    }
    Ok(entries)
}

fn read(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    // Opening a pipe would otherwise wait for a writer.
    let mut file = File::options()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits() as i32)
        .open(path)?;
    let end = range.end.min(file.metadata()?.len());
    let length = end.saturating_sub(range.start);

    let mut bytes = Vec::with_capacity(length as usize);
    file.seek(SeekFrom::Start(range.start))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

/// Writes a file whole and durably. Only the owner may read it, and a folder that is made for it.
pub fn write_object(path: &Path, data: &[u8]) -> io::Result<()> {
    let folder = parent(path);
    if !folder.is_dir() {
        // Not its ancestors: they may be a disk that is not mounted.
        match DirBuilder::new().mode(0o700).create(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let reason = format!("the folder {} does not exist", parent(folder).display());
                return Err(io::Error::new(error.kind(), reason));
            }
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => File::open(parent(folder))?.sync_all()?,
        }
    }

    let mut file = tempfile::Builder::new()
        .prefix(UNFINISHED)
        .tempfile_in(folder)?;
    file.write_all(data)?;
    file.as_file().sync_all()?;

    file.persist(path).map_err(|error| error.error)?;
    File::open(folder)?.sync_all()
}

fn delete(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_destination_gets_advice_that_works_without_a_finished_backup() {
        let writing = on_file("write", "/dev/full".into(), |path| fs::write(path, "pack"));
        let message = writing.await.unwrap_err().to_string();
        assert!(
            message.contains("choose a larger disk or make room"),
            "{message}"
        );
    }
}
