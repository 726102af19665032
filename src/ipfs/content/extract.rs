//! [`extract`]: writes a UnixFS tree or tar stream to disk, and never outside the output folder.
//!
//! Every folder is opened relative to its parent's descriptor with `O_NOFOLLOW`, so symbolic links,
//! from the tree or already on disk, are never followed. A new output folder is written under a
//! temporary name beside its target and renamed when complete; in an existing folder each file is
//! written and renamed in this way.
//!
//! Recorded modes and times are set on complete items: a file before its rename, a folder after its
//! last entry. Items without them get the system's defaults.

use std::{
    fs::{File, Metadata},
    io::Write,
    os::{
        fd::{AsFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use rustix::{
    fs::{self as rfs, AtFlags, FileType, Mode, OFlags, RenameFlags, Timespec, Timestamps},
    io::Errno,
};
use tokio::sync::mpsc;

use ipfs_kit_base::{
    dag::{DagError, dir::check_name, unixfs::Attributes},
    platform, random,
};
use ipfs_kit_store::DropBehind;

use super::{ContentError, TreeEvent, Unsynced, Written, tar::TarReader, tree::MAX_DEPTH};

/// Queue length to the writing thread.
const QUEUE_LENGTH: usize = 16;
/// Space for a large file is allocated in steps of this size, as its declared size may be wrong.
const ALLOCATION_BYTES: u64 = 32 << 20;
const MIN_ALLOCATION_BYTES: u64 = 1 << 20;

/// A callback that receives the path, attributes and metadata of each completed file.
pub type FileObserver = Box<dyn FnMut(&[Vec<u8>], Attributes, &Metadata) + Send>;

/// Returns the permission bits with which the file at a path is created.
pub(super) type ModeOf = Box<dyn Fn(&[u8]) -> u32 + Send>;

/// How a tree is written. The default suits scratch files.
#[derive(Default)]
pub struct ExtractOptions {
    /// With an observer, `out` is the caller's own empty folder: files are written under their final
    /// names, and all that was written stays after a failure.
    pub observer: Option<FileObserver>,
    pub mode_of: Option<ModeOf>,
    /// Whether a complete tree is synced, and a new one before it gets its name.
    pub is_durable: bool,
}

/// Writes a tree. A root that is a file goes to `out`, or to `name` in it when `out` is a folder; a
/// root that is a directory becomes `out`, or is merged into it. A new `out` appears complete or
/// not at all. Recorded modes and times are set, but never setuid, setgid or sticky.
///
/// Errors with [`ContentError::Unsafe`] instead of writing through a symbolic link or outside
/// `out`.
pub async fn extract(
    events: impl Stream<Item = Result<TreeEvent, ContentError>> + Send,
    out: &Path,
    name: PathBuf,
) -> Result<Written, ContentError> {
    extract_with(events, out, name, ExtractOptions::default()).await
}

pub(super) async fn extract_with(
    events: impl Stream<Item = Result<TreeEvent, ContentError>> + Send,
    out: &Path,
    name: PathBuf,
    options: ExtractOptions,
) -> Result<Written, ContentError> {
    let writer = TreeWriter::new(out.to_owned(), name, options);
    write_all(events.map_ok(|event| vec![event]), writer).await
}

/// Writes a tar stream as [`extract`] does; the archive may be untrusted.
#[cfg(test)]
pub(crate) async fn extract_tar(
    pieces: impl Stream<Item = std::io::Result<Bytes>> + Send,
    out: &Path,
    name: PathBuf,
) -> Result<Written, ContentError> {
    extract_tar_with(pieces, out, name, ExtractOptions::default()).await
}

pub async fn extract_tar_with(
    pieces: impl Stream<Item = std::io::Result<Bytes>> + Send,
    out: &Path,
    name: PathBuf,
    options: ExtractOptions,
) -> Result<Written, ContentError> {
    let mut tar = TarReader::new();
    let parts = pieces
        .map(Some)
        .chain(stream::iter([None]))
        .map(move |piece| {
            let Some(piece) = piece else {
                return tar.check_end().map(|()| Vec::new());
            };
            tar.events_of(piece.map_err(ContentError::Input)?)
        });

    write_all(parts, TreeWriter::new(out.to_owned(), name, options)).await
}

/// Writes the events of a tree on a blocking thread.
async fn write_all(
    parts: impl Stream<Item = Result<Vec<TreeEvent>, ContentError>> + Send,
    mut writer: TreeWriter,
) -> Result<Written, ContentError> {
    // `None` marks the end of a complete tree.
    let (sender, mut receiver) = mpsc::channel::<Option<Vec<TreeEvent>>>(QUEUE_LENGTH);
    let writing = ipfs_kit_base::spawn_blocking(move || {
        // Receives many parts at once, which wakes the sender less often.
        let mut waiting = Vec::with_capacity(QUEUE_LENGTH);
        while receiver.blocking_recv_many(&mut waiting, QUEUE_LENGTH) > 0 {
            for part in waiting.drain(..) {
                let Some(events) = part else {
                    return writer.finish();
                };
                for event in events {
                    writer.write(event)?;
                }
            }
        }

        // The sender was dropped early: dropping the writer removes incomplete files.
        Ok(Written::default())
    });

    let mut parts = std::pin::pin!(parts);
    let mut failed = None;
    loop {
        let part = match parts.next().await {
            Some(Ok(part)) => Some(part),
            Some(Err(error)) => {
                failed = Some(error);
                break;
            }
            None => None,
        };
        let last = part.is_none();
        if sender.send(part).await.is_err() || last {
            break;
        }
    }

    drop(sender);
    let written = writing.await.map_err(ContentError::joined)?;
    match failed {
        Some(error) => Err(error),
        None => written,
    }
}

/// The file that is being written.
struct OpenFile {
    file: File,
    dir: Arc<OwnedFd>,
    /// The file's temporary name until it is complete; `None` when it has its final name.
    temp: Option<String>,
    path: Vec<Vec<u8>>,
    attributes: Attributes,
    size: u64,
    remaining: u64,
    allocated: u64,
    drop_behind: DropBehind,
}

/// A new output folder under its temporary name.
struct NewRoot {
    parent: OwnedFd,
    temp: String,
    name: Vec<u8>,
}

/// A file or symbolic link to create.
enum Leaf {
    File { size: u64 },
    Symlink { target: Vec<u8> },
}

/// Writes [`TreeEvent`]s to disk. Dropping it removes incomplete output.
struct TreeWriter {
    out: PathBuf,
    name: PathBuf,
    /// The output folder, when the root is a directory.
    base: Option<Arc<OwnedFd>>,
    /// Set while a new output folder is incomplete.
    new_root: Option<NewRoot>,
    /// Cache of the last opened folder.
    last: Option<(Vec<Vec<u8>>, Arc<OwnedFd>)>,
    open: Option<OpenFile>,
    /// Attributes of the next item.
    attributes: Attributes,
    /// Open folders with recorded attributes, outermost first.
    open_folders: Vec<(Vec<Vec<u8>>, Attributes)>,
    written: Written,
    started: bool,
    options: ExtractOptions,
    unsynced: Unsynced,
}

const DIR_FLAGS: OFlags = OFlags::DIRECTORY
    .union(OFlags::RDONLY)
    .union(OFlags::CLOEXEC);

impl TreeWriter {
    fn new(out: PathBuf, name: PathBuf, options: ExtractOptions) -> Self {
        TreeWriter {
            out,
            name,
            base: None,
            new_root: None,
            last: None,
            open: None,
            attributes: Attributes::default(),
            open_folders: Vec::new(),
            written: Written::default(),
            started: false,
            options,
            unsynced: Unsynced::default(),
        }
    }

    /// The path of an item for error messages.
    fn display_path(&self, path: &[Vec<u8>]) -> PathBuf {
        let root = match (&self.base, path) {
            (None, [_]) if self.out.is_dir() => return self.out.join(&self.name),
            _ => self.out.clone(),
        };
        let below = if self.base.is_some() { path } else { &[] };
        below.iter().fold(root, |shown, name| {
            shown.join(&*String::from_utf8_lossy(name))
        })
    }

    fn io_error(&self, path: &[Vec<u8>]) -> impl Fn(Errno) -> ContentError + '_ {
        let path = path.to_vec();
        move |error| ContentError::io(self.display_path(&path), error)
    }

    /// Notes a file or folder for the next [`TreeWriter::sync`].
    fn sync_later(&mut self, file: impl AsFd) -> Result<(), ContentError> {
        if !self.options.is_durable {
            return Ok(());
        }
        let added = self.unsynced.add(file);
        added.map_err(|error| ContentError::io(&self.out, error))
    }

    fn sync(&mut self) -> Result<(), ContentError> {
        let synced = self.unsynced.sync();
        synced.map_err(|error| ContentError::io(&self.out, error))
    }

    fn write(&mut self, event: TreeEvent) -> Result<(), ContentError> {
        match event {
            TreeEvent::Attributes(attributes) => {
                self.attributes = attributes;
                Ok(())
            }
            TreeEvent::Dir { path } => self.create_dir(path),
            TreeEvent::File { path, size } => self.create_leaf(path, Leaf::File { size }),
            TreeEvent::Symlink { path, target } => self.create_leaf(path, Leaf::Symlink { target }),
            TreeEvent::Data(bytes) => self.write_data(&bytes),
        }
    }

    /// Completes the previous item, and validates the path of the next one.
    fn begin_item(&mut self, path: &[Vec<u8>]) -> Result<(), ContentError> {
        self.close_file()?;
        let is_first = !std::mem::replace(&mut self.started, true);

        if path.len() > MAX_DEPTH {
            return Err(DagError::TooLarge {
                what: "levels of folders",
                count: path.len() as u64,
                limit: MAX_DEPTH as u64,
            }
            .into());
        }
        path.iter().try_for_each(|name| check_name(name))?;
        self.leave(Some(path))?;

        if path.is_empty() && !is_first {
            return Err(ContentError::Tar {
                reason: "it has two roots".into(),
            });
        }
        Ok(())
    }

    fn create_dir(&mut self, path: Vec<Vec<u8>>) -> Result<(), ContentError> {
        self.begin_item(&path)?;

        if path.is_empty() {
            self.open_root_dir()?;
        }
        let dir = self.dir(&path, true)?;
        self.sync_later(&*dir)?;
        self.enter(path);
        self.written.directories += 1;
        Ok(())
    }

    fn create_leaf(&mut self, mut path: Vec<Vec<u8>>, leaf: Leaf) -> Result<(), ContentError> {
        self.begin_item(&path)?;

        let dir = if let Some((_, parent)) = path.split_last() {
            self.dir(parent, false)?
        } else {
            let (dir, name) = self.root_file()?;
            self.sync_later(&*dir)?;
            path.push(name);
            dir
        };

        match leaf {
            Leaf::File { size } => self.create_file(dir, path, size),
            Leaf::Symlink { target } => self.create_symlink(&dir, &path, &target),
        }
    }

    /// Remembers a folder's attributes until [`TreeWriter::leave`] sets them.
    fn enter(&mut self, path: Vec<Vec<u8>>) {
        let attributes = std::mem::take(&mut self.attributes);
        if !attributes.is_empty() {
            self.open_folders.push((path, attributes));
        }
    }

    /// Sets the modes and times of folders that do not contain the next item; without one, of all.
    fn leave(&mut self, next: Option<&[Vec<u8>]>) -> Result<(), ContentError> {
        while let Some((path, attributes)) = self.open_folders.pop_if(|(path, _)| {
            next.is_none_or(|next| next.len() <= path.len() || !next.starts_with(path))
        }) {
            let dir = self.dir(&path, false)?;
            set_attributes(&*dir, &attributes).map_err(self.io_error(&path))?;
        }
        Ok(())
    }

    /// The parent of the output path.
    fn parent(&self) -> Result<OwnedFd, ContentError> {
        let parent = match self.out.parent() {
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        };
        rfs::open(parent, DIR_FLAGS, Mode::empty()).map_err(|e| ContentError::io(parent, e))
    }

    /// Opens the output folder, or creates it under a temporary name.
    fn open_root_dir(&mut self) -> Result<(), ContentError> {
        let io_error = |error: Errno| ContentError::io(&self.out, error);
        let missing = rfs::lstat(&self.out).is_err_and(|error| error == Errno::NOENT);
        let base = match self.out.file_name().filter(|_| missing) {
            Some(name) => {
                let parent = self.parent()?;
                let name = name.as_bytes().to_vec();
                let temp = temporary_name();
                rfs::mkdirat(&parent, temp.as_str(), Mode::from_raw_mode(0o777))
                    .map_err(io_error)?;
                let base = rfs::openat(
                    &parent,
                    temp.as_str(),
                    DIR_FLAGS.union(OFlags::NOFOLLOW),
                    Mode::empty(),
                );
                self.new_root = Some(NewRoot { parent, temp, name });
                base.map_err(io_error)?
            }
            None => match rfs::open(&self.out, DIR_FLAGS, Mode::empty()) {
                Ok(base) => base,
                Err(Errno::NOTDIR) => {
                    return Err(ContentError::Exists {
                        path: self.out.clone(),
                        found: "not a folder",
                    });
                }
                Err(error) => return Err(io_error(error)),
            },
        };

        self.base = Some(Arc::new(base));
        Ok(())
    }

    /// The folder and name for a root that is not a directory.
    fn root_file(&self) -> Result<(Arc<OwnedFd>, Vec<u8>), ContentError> {
        let inside = self.out.is_dir();
        let name = if inside {
            Some(self.name.as_os_str())
        } else {
            self.out.file_name()
        };
        let name = name
            .map(|name| name.as_bytes().to_vec())
            .unwrap_or_default();
        check_name(&name)?;

        let dir = if inside {
            rfs::open(&self.out, DIR_FLAGS, Mode::empty())
                .map_err(|e| ContentError::io(&self.out, e))?
        } else {
            self.parent()?
        };
        Ok((Arc::new(dir), name))
    }

    /// Opens the folder at a path below the output; `create` creates it, but not its parents.
    fn dir(&mut self, path: &[Vec<u8>], create: bool) -> Result<Arc<OwnedFd>, ContentError> {
        let Some(base) = &self.base else {
            return Err(ContentError::Tar {
                reason: "it has entries below a root that is not a folder".into(),
            });
        };
        if let Some((last, dir)) = &self.last
            && last == path
        {
            return Ok(Arc::clone(dir));
        }

        let mut current = Arc::clone(base);
        for (depth, name) in path.iter().enumerate() {
            let prefix = &path[..=depth];
            if create && depth + 1 == path.len() {
                match rfs::mkdirat(&current, name.as_slice(), Mode::from_raw_mode(0o777)) {
                    Ok(()) | Err(Errno::EXIST) => {}
                    Err(error) => return Err(self.io_error(prefix)(error)),
                }
            }

            current = match rfs::openat(
                &current,
                name.as_slice(),
                DIR_FLAGS.union(OFlags::NOFOLLOW),
                Mode::empty(),
            ) {
                Ok(dir) => Arc::new(dir),
                Err(Errno::LOOP | Errno::NOTDIR) => {
                    let path = self.display_path(prefix);
                    return Err(match kind_at(&current, name) {
                        Some(FileType::Symlink) => ContentError::Unsafe {
                            path,
                            reason: "a symbolic link is in the way",
                        },
                        _ => ContentError::Exists {
                            path,
                            found: "not a folder",
                        },
                    });
                }
                Err(error) => return Err(self.io_error(prefix)(error)),
            };
        }

        self.last = Some((path.to_vec(), Arc::clone(&current)));
        Ok(current)
    }

    /// Creates a symbolic link, or atomically replaces an existing one.
    fn create_symlink(
        &mut self,
        dir: &OwnedFd,
        path: &[Vec<u8>],
        target: &[u8],
    ) -> Result<(), ContentError> {
        let name = path.last().map(Vec::as_slice).unwrap_or_default();
        let attributes = std::mem::take(&mut self.attributes);

        match rfs::symlinkat(target, dir, name) {
            Ok(()) => {}
            Err(Errno::EXIST) => {
                if kind_at(dir, name) != Some(FileType::Symlink) {
                    return Err(ContentError::Exists {
                        path: self.display_path(path),
                        found: "not a symbolic link",
                    });
                }

                let temp = temporary_name();
                rfs::symlinkat(target, dir, temp.as_str()).map_err(self.io_error(path))?;
                if let Err(error) = rfs::renameat(dir, temp.as_str(), dir, name) {
                    let _ = rfs::unlinkat(dir, temp.as_str(), AtFlags::empty());
                    return Err(self.io_error(path)(error));
                }
            }
            Err(error) => return Err(self.io_error(path)(error)),
        }

        if let Some(mtime) = attributes.mtime {
            rfs::utimensat(dir, name, &timestamps(mtime), AtFlags::SYMLINK_NOFOLLOW)
                .map_err(self.io_error(path))?;
        }
        self.written.symlinks += 1;
        Ok(())
    }

    /// Creates the file that receives the next `size` bytes of data.
    fn create_file(
        &mut self,
        dir: Arc<OwnedFd>,
        path: Vec<Vec<u8>>,
        size: u64,
    ) -> Result<(), ContentError> {
        let name = path.last().map(Vec::as_slice).unwrap_or_default();
        let attributes = std::mem::take(&mut self.attributes);

        // A new or observed output folder is renamed as a whole, so its files need no temporary
        // names.
        let temp = if self.new_root.is_some() || self.options.observer.is_some() {
            None
        } else {
            self.check_replaceable(&dir, &path)?;
            Some(temporary_name())
        };

        let flags =
            OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let initial_name = temp.as_ref().map_or(name, |temp| temp.as_bytes());
        let mode_of = self.options.mode_of.as_ref();
        let mut mode = mode_of.map_or(0o666, |mode_of| mode_of(&path.join(&b'/')));
        // A file that replaces a private one stays private.
        if temp.is_some()
            && rfs::statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW)
                .is_ok_and(|old| old.st_mode & 0o044 == 0)
        {
            mode &= 0o700;
        }
        let mode = Mode::from_raw_mode(mode as rfs::RawMode);
        let file = match rfs::openat(&dir, initial_name, flags, mode) {
            Ok(file) => File::from(file),
            Err(Errno::EXIST) => {
                return Err(ContentError::Exists {
                    path: self.display_path(&path),
                    found: "another entry of the same tree",
                });
            }
            Err(error) => return Err(self.io_error(&path)(error)),
        };

        self.open = Some(OpenFile {
            file,
            dir,
            temp,
            path,
            attributes,
            size,
            remaining: size,
            allocated: 0,
            drop_behind: DropBehind::default(),
        });
        Ok(())
    }

    fn write_data(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        let stray = || ContentError::Tar {
            reason: "data that belongs to no file".into(),
        };
        let open = self.open.as_mut().ok_or_else(stray)?;

        // Preallocate, except for a file that may replace another: ext4 flushes that at its rename
        // only if it has no space allocated yet.
        let offset = open.size - open.remaining;
        if open.temp.is_none() && offset >= open.allocated && open.remaining >= MIN_ALLOCATION_BYTES
        {
            open.allocated = offset + open.remaining.min(ALLOCATION_BYTES);
            platform::allocate_ahead(&open.file, offset, open.allocated - offset);
        }

        open.remaining = open
            .remaining
            .checked_sub(bytes.len() as u64)
            .ok_or_else(stray)?;
        if let Err(error) = open.file.write_all(bytes) {
            let path = open.path.clone();
            return Err(ContentError::io(self.display_path(&path), error));
        }

        open.drop_behind
            .wrote(&open.file, open.size - open.remaining, bytes.len() as u64);
        self.written.bytes += bytes.len() as u64;
        Ok(())
    }

    fn close_file(&mut self) -> Result<(), ContentError> {
        let Some(open) = &self.open else {
            return Ok(());
        };
        if open.remaining > 0 {
            return Err(ContentError::Tar {
                reason: format!("{} bytes of a file are missing", open.remaining),
            });
        }

        set_attributes(&open.file, &open.attributes).map_err(self.io_error(&open.path))?;

        // A single file is synced before its rename. For many, that would take too long.
        let is_single = self.base.is_none();
        if self.options.is_durable && is_single {
            let synced = super::sync(&open.file);
            synced.map_err(|error| ContentError::io(self.display_path(&open.path), error))?;
        }
        if let Some(temp) = &open.temp {
            let name = open.path.last().map(Vec::as_slice).unwrap_or_default();
            self.check_replaceable(&open.dir, &open.path)?;
            rfs::renameat(&open.dir, temp.as_str(), &open.dir, name)
                .map_err(self.io_error(&open.path))?;
        }

        if let Some(observer) = &mut self.options.observer
            && let Ok(metadata) = open.file.metadata()
        {
            observer(&open.path, open.attributes, &metadata);
        }
        if let Some(open) = self.open.take().filter(|_| !is_single) {
            self.sync_later(&open.file)?;
        }
        self.written.files += 1;
        Ok(())
    }

    fn finish(&mut self) -> Result<Written, ContentError> {
        self.close_file()?;
        if !self.started {
            return Err(ContentError::Tar {
                reason: "it is empty".into(),
            });
        }
        self.leave(None)?;
        self.sync()?;

        if let Some(NewRoot { parent, temp, name }) = &self.new_root {
            let renamed = rfs::renameat_with(
                parent,
                temp.as_str(),
                parent,
                name.as_slice(),
                RenameFlags::NOREPLACE,
            );
            let renamed = match renamed {
                // A file system without `RENAME_NOREPLACE`: this may replace an empty folder
                // created meanwhile.
                Err(Errno::INVAL | Errno::NOSYS) if kind_at(parent, name).is_none() => {
                    rfs::renameat(parent, temp.as_str(), parent, name.as_slice())
                }
                renamed => renamed,
            };

            match renamed {
                Ok(()) => {}
                Err(Errno::EXIST | Errno::INVAL | Errno::NOSYS) => {
                    return Err(ContentError::Exists {
                        path: self.out.clone(),
                        found: "a file or folder that was created during the download",
                    });
                }
                Err(error) => return Err(ContentError::io(&self.out, error)),
            }
        }

        if let Some(renamed) = self.new_root.take() {
            self.sync_later(&renamed.parent)?;
            self.sync()?;
        }
        Ok(self.written)
    }

    /// A new file may replace only a regular file.
    fn check_replaceable(&self, dir: &OwnedFd, path: &[Vec<u8>]) -> Result<(), ContentError> {
        let found = kind_at(dir, path.last().map(Vec::as_slice).unwrap_or_default());
        let shown = || self.display_path(path);
        match found {
            None | Some(FileType::RegularFile) => Ok(()),
            Some(FileType::Symlink) => {
                let reason = "a symbolic link has this name; remove it first";
                Err(ContentError::Unsafe {
                    path: shown(),
                    reason,
                })
            }
            Some(FileType::Directory) => Err(ContentError::Exists {
                path: shown(),
                found: "a folder",
            }),
            Some(_) => Err(ContentError::Exists {
                path: shown(),
                found: "a device or socket",
            }),
        }
    }
}

impl Drop for TreeWriter {
    fn drop(&mut self) {
        if let Some(OpenFile {
            dir,
            temp: Some(temp),
            ..
        }) = &self.open
        {
            let _ = rfs::unlinkat(dir, temp.as_str(), AtFlags::empty());
        }
        if let Some(NewRoot { temp, .. }) = &self.new_root {
            let _ = ipfs_kit_store::remove_tree(&self.out.with_file_name(temp));
        }
    }
}

/// Sets the recorded mode and time. Drops setuid and setgid, which would let untrusted content
/// choose a program's user.
pub fn set_attributes(file: impl AsFd, attributes: &Attributes) -> Result<(), Errno> {
    if let Some(mode) = attributes.mode.filter(|mode| mode & 0o7777 != 0) {
        rfs::fchmod(&file, Mode::from_raw_mode((mode & 0o777) as rfs::RawMode))?;
    }
    attributes
        .mtime
        .map_or(Ok(()), |mtime| rfs::futimens(&file, &timestamps(mtime)))
}

/// Sets access and modification time to the recorded one, as Kubo does.
pub fn timestamps((seconds, nanos): (i64, u32)) -> Timestamps {
    let time = Timespec {
        tv_sec: seconds,
        tv_nsec: nanos.into(),
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}

/// A temporary name for an incomplete file or folder.
fn temporary_name() -> String {
    format!(".ipfs-kit-{:016x}.part", random::u64())
}

fn kind_at(dir: &OwnedFd, name: &[u8]) -> Option<FileType> {
    let stat = rfs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
    Some(FileType::from_raw_mode(stat.st_mode))
}
