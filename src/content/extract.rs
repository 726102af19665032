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

use super::{ContentError, TreeEvent, Written, tar::TarReader, tree::MAX_DEPTH};
use crate::{
    base::{platform, random},
    dag::{DagError, dir::check_name, unixfs::Attributes},
    store::DropBehind,
};

/// Queue length to the writing thread.
const QUEUE: usize = 16;
/// Space for a large file is allocated in steps of this size, as its declared size may be wrong.
const ALLOCATION_BYTES: u64 = 32 << 20;
const MIN_ALLOCATION_BYTES: u64 = 1 << 20;

/// Is called with the path of each complete file.
pub(crate) type FileObserver = Box<dyn FnMut(&[Vec<u8>], Attributes, &Metadata) + Send>;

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
    write_all(
        events.map_ok(|event| vec![event]),
        TreeWriter::new(out.to_owned(), name),
    )
    .await
}

/// Writes a tar stream as [`extract`] does; the archive may be untrusted.
pub async fn extract_tar(
    pieces: impl Stream<Item = std::io::Result<Bytes>> + Send,
    out: &Path,
    name: PathBuf,
) -> Result<Written, ContentError> {
    extract_tar_observed(pieces, out, name, None).await
}

pub(crate) async fn extract_tar_observed(
    pieces: impl Stream<Item = std::io::Result<Bytes>> + Send,
    out: &Path,
    name: PathBuf,
    observer: Option<FileObserver>,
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

    let mut writer = TreeWriter::new(out.to_owned(), name);
    writer.observer = observer;
    write_all(parts, writer).await
}

/// Writes the events of a tree on a blocking thread.
async fn write_all(
    parts: impl Stream<Item = Result<Vec<TreeEvent>, ContentError>> + Send,
    mut writer: TreeWriter,
) -> Result<Written, ContentError> {
    let (sender, mut receiver) = mpsc::channel::<Option<Vec<TreeEvent>>>(QUEUE);
    let writing = crate::base::spawn_blocking(move || {
        // Receives many parts at once, which wakes the sender less often.
        let mut waiting = Vec::with_capacity(QUEUE);
        while receiver.blocking_recv_many(&mut waiting, QUEUE) > 0 {
            for part in waiting.drain(..) {
                let Some(events) = part else {
                    return writer.finish();
                };
                events
                    .into_iter()
                    .try_for_each(|event| writer.write(event))?;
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

struct OpenFile {
    file: File,
    dir: Arc<OwnedFd>,
    /// Its temporary name until it is complete; `None` when it has its final name.
    temp: Option<String>,
    path: Vec<Vec<u8>>,
    attributes: Attributes,
    size: u64,
    left: u64,
    allocated: u64,
    download: DropBehind,
}

/// A new output folder under its temporary name.
struct NewRoot {
    parent: OwnedFd,
    temp: String,
    name: Vec<u8>,
}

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
    done: Written,
    started: bool,
    observer: Option<FileObserver>,
}

const DIR: OFlags = OFlags::DIRECTORY
    .union(OFlags::RDONLY)
    .union(OFlags::CLOEXEC);

impl TreeWriter {
    fn new(out: PathBuf, name: PathBuf) -> Self {
        let attributes = Attributes::default();
        let done = Written::default();
        let base = None;
        let new_root = None;
        let last = None;
        let open = None;
        let open_folders = Vec::new();
        TreeWriter {
            out,
            name,
            base,
            new_root,
            last,
            open,
            attributes,
            open_folders,
            done,
            started: false,
            observer: None,
        }
    }

    /// The path of an item for error messages.
    fn shown(&self, path: &[Vec<u8>]) -> PathBuf {
        let root = match (&self.base, path) {
            (None, [_]) if self.out.is_dir() => return self.out.join(&self.name),
            _ => self.out.clone(),
        };
        let below = if self.base.is_some() { path } else { &[] };
        below.iter().fold(root, |shown, name| {
            shown.join(&*String::from_utf8_lossy(name))
        })
    }

    fn fail(&self, path: &[Vec<u8>]) -> impl Fn(Errno) -> ContentError + '_ {
        let path = path.to_vec();
        move |error| ContentError::io(self.shown(&path), error)
    }

    fn write(&mut self, event: TreeEvent) -> Result<(), ContentError> {
        match event {
            TreeEvent::Data(bytes) => return self.data(&bytes),
            TreeEvent::Attributes(attributes) => {
                self.attributes = attributes;
                return Ok(());
            }
            _ => {}
        }
        self.close_file()?;
        let first = !std::mem::replace(&mut self.started, true);
        let path = match &event {
            TreeEvent::Dir { path }
            | TreeEvent::File { path, .. }
            | TreeEvent::Symlink { path, .. } => path,
            TreeEvent::Attributes(_) | TreeEvent::Data(_) => return Ok(()),
        };
        if path.len() > MAX_DEPTH {
            let count = path.len() as u64;
            let limit = MAX_DEPTH as u64;
            return Err(DagError::TooLarge {
                what: "levels of folders",
                count,
                limit,
            }
            .into());
        }
        path.iter().try_for_each(|name| check_name(name))?;
        self.leave(Some(path))?;
        if path.is_empty() {
            return match event {
                _ if !first => Err(ContentError::Tar {
                    reason: "it has two roots".into(),
                }),
                TreeEvent::Dir { path } => {
                    self.root_dir()?;
                    self.enter(path);
                    Ok(())
                }
                event => {
                    let (dir, name) = self.root_file()?;
                    self.leaf(dir, vec![name], event)
                }
            };
        }
        match event {
            TreeEvent::Dir { path } => {
                self.dir(&path, true)?;
                self.enter(path);
                self.done.directories += 1;
                Ok(())
            }
            TreeEvent::File { path, size } => {
                let dir = self.dir(&path[..path.len() - 1], false)?;
                self.leaf(
                    dir,
                    path,
                    TreeEvent::File {
                        path: Vec::new(),
                        size,
                    },
                )
            }
            TreeEvent::Symlink { path, target } => {
                let dir = self.dir(&path[..path.len() - 1], false)?;
                self.leaf(
                    dir,
                    path,
                    TreeEvent::Symlink {
                        path: Vec::new(),
                        target,
                    },
                )
            }
            TreeEvent::Attributes(_) | TreeEvent::Data(_) => Ok(()),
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
            set_attributes(&*dir, &attributes).map_err(self.fail(&path))?;
        }
        Ok(())
    }

    /// The parent of the output path.
    fn parent(&self) -> Result<OwnedFd, ContentError> {
        let parent = match self.out.parent() {
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        };
        rfs::open(parent, DIR, Mode::empty()).map_err(|e| ContentError::io(parent, e))
    }

    fn root_dir(&mut self) -> Result<(), ContentError> {
        let fail = |error: Errno| ContentError::io(&self.out, error);
        let missing = rfs::lstat(&self.out).is_err_and(|error| error == Errno::NOENT);
        let base = match self.out.file_name().filter(|_| missing) {
            Some(name) => {
                let parent = self.parent()?;
                let name = name.as_bytes().to_vec();
                let temp = temporary_name();
                rfs::mkdirat(&parent, temp.as_str(), Mode::from_raw_mode(0o777)).map_err(fail)?;
                let base = rfs::openat(
                    &parent,
                    temp.as_str(),
                    DIR.union(OFlags::NOFOLLOW),
                    Mode::empty(),
                );
                self.new_root = Some(NewRoot { parent, temp, name });
                base.map_err(fail)?
            }
            None => match rfs::open(&self.out, DIR, Mode::empty()) {
                Ok(base) => base,
                Err(Errno::NOTDIR) => {
                    return Err(ContentError::Exists {
                        path: self.out.clone(),
                        found: "not a folder",
                    });
                }
                Err(error) => return Err(fail(error)),
            },
        };
        self.base = Some(Arc::new(base));
        self.done.directories += 1;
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
        let dir = match inside {
            true => rfs::open(&self.out, DIR, Mode::empty())
                .map_err(|e| ContentError::io(&self.out, e))?,
            false => self.parent()?,
        };
        Ok((Arc::new(dir), name))
    }

    /// Opens the folder at a path below the output; `make` creates it, but not its parents.
    fn dir(&mut self, path: &[Vec<u8>], make: bool) -> Result<Arc<OwnedFd>, ContentError> {
        let Some(base) = &self.base else {
            return Err(ContentError::Tar {
                reason: "an item is in a root that is no folder".into(),
            });
        };
        if let Some((last, dir)) = &self.last
            && last == path
        {
            return Ok(Arc::clone(dir));
        }
        let mut at = Arc::clone(base);
        for (depth, name) in path.iter().enumerate() {
            let here = &path[..=depth];
            if make && depth + 1 == path.len() {
                match rfs::mkdirat(&at, name.as_slice(), Mode::from_raw_mode(0o777)) {
                    Ok(()) | Err(Errno::EXIST) => {}
                    Err(error) => return Err(self.fail(here)(error)),
                }
            }
            at = match rfs::openat(
                &at,
                name.as_slice(),
                DIR.union(OFlags::NOFOLLOW),
                Mode::empty(),
            ) {
                Ok(dir) => Arc::new(dir),
                Err(Errno::LOOP | Errno::NOTDIR) => {
                    let path = self.shown(here);
                    return Err(match kind_at(&at, name) {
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
                Err(error) => return Err(self.fail(here)(error)),
            };
        }
        self.last = Some((path.to_vec(), Arc::clone(&at)));
        Ok(at)
    }

    fn leaf(
        &mut self,
        dir: Arc<OwnedFd>,
        path: Vec<Vec<u8>>,
        event: TreeEvent,
    ) -> Result<(), ContentError> {
        let name = path.last().map(Vec::as_slice).unwrap_or_default();
        let attributes = std::mem::take(&mut self.attributes);
        match event {
            TreeEvent::Symlink { target, .. } => {
                let link = rfs::symlinkat(target.as_slice(), &dir, name);
                match link {
                    Ok(()) => {}
                    Err(Errno::EXIST) => {
                        if kind_at(&dir, name) != Some(FileType::Symlink) {
                            return Err(ContentError::Exists {
                                path: self.shown(&path),
                                found: "not a symbolic link",
                            });
                        }
                        let temp = temporary_name();
                        rfs::symlinkat(target.as_slice(), &dir, temp.as_str())
                            .map_err(self.fail(&path))?;
                        if let Err(error) = rfs::renameat(&dir, temp.as_str(), &dir, name) {
                            let _ = rfs::unlinkat(&dir, temp.as_str(), AtFlags::empty());
                            return Err(self.fail(&path)(error));
                        }
                    }
                    Err(error) => return Err(self.fail(&path)(error)),
                }
                if let Some(mtime) = attributes.mtime {
                    let set =
                        rfs::utimensat(&dir, name, &timestamps(mtime), AtFlags::SYMLINK_NOFOLLOW);
                    set.map_err(self.fail(&path))?;
                }
                self.done.symlinks += 1;
                Ok(())
            }
            TreeEvent::File { size, .. } => {
                let temp = match self.new_root {
                    Some(_) => None,
                    None => {
                        self.check_replaceable(&dir, &path)?;
                        Some(temporary_name())
                    }
                };
                let flags = OFlags::CREATE
                    | OFlags::EXCL
                    | OFlags::WRONLY
                    | OFlags::NOFOLLOW
                    | OFlags::CLOEXEC;
                let called = temp.as_ref().map_or(name, |temp| temp.as_bytes());
                let file = match rfs::openat(&dir, called, flags, Mode::from_raw_mode(0o666)) {
                    Ok(file) => File::from(file),
                    Err(Errno::EXIST) => {
                        return Err(ContentError::Exists {
                            path: self.shown(&path),
                            found: "something of this name",
                        });
                    }
                    Err(error) => return Err(self.fail(&path)(error)),
                };
                self.open = Some(OpenFile {
                    file,
                    dir,
                    temp,
                    path,
                    attributes,
                    size,
                    left: size,
                    allocated: 0,
                    download: DropBehind::default(),
                });
                Ok(())
            }
            TreeEvent::Attributes(_) | TreeEvent::Dir { .. } | TreeEvent::Data(_) => Ok(()),
        }
    }

    fn data(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        let stray = || ContentError::Tar {
            reason: "data that belongs to no file".into(),
        };
        let open = self.open.as_mut().ok_or_else(stray)?;

        // Not for a file that replaces another: ext4 flushes that at its rename only if it has no
        // space yet.
        let offset = open.size - open.left;
        if open.temp.is_none() && offset >= open.allocated && open.left >= MIN_ALLOCATION_BYTES {
            open.allocated = offset + open.left.min(ALLOCATION_BYTES);
            platform::allocate_ahead(&open.file, offset, open.allocated - offset);
        }

        open.left = open
            .left
            .checked_sub(bytes.len() as u64)
            .ok_or_else(stray)?;
        if let Err(error) = open.file.write_all(bytes) {
            let path = open.path.clone();
            return Err(ContentError::io(self.shown(&path), error));
        }
        open.download
            .wrote(&open.file, open.size - open.left, bytes.len() as u64);
        self.done.bytes += bytes.len() as u64;
        Ok(())
    }

    fn close_file(&mut self) -> Result<(), ContentError> {
        let Some(open) = &self.open else {
            return Ok(());
        };
        if open.left > 0 {
            return Err(ContentError::Tar {
                reason: format!("{} bytes of a file are missing", open.left),
            });
        }
        set_attributes(&open.file, &open.attributes).map_err(self.fail(&open.path))?;
        if let Some(temp) = &open.temp {
            let name = open.path.last().map(Vec::as_slice).unwrap_or_default();
            self.check_replaceable(&open.dir, &open.path)?;
            rfs::renameat(&open.dir, temp.as_str(), &open.dir, name)
                .map_err(self.fail(&open.path))?;
        }
        if let Some(observer) = &mut self.observer
            && let Ok(metadata) = open.file.metadata()
        {
            observer(&open.path, open.attributes, &metadata);
        }
        self.open = None;
        self.done.files += 1;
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
        if let Some(NewRoot { parent, temp, name }) = &self.new_root {
            let moved = rfs::renameat_with(
                parent,
                temp.as_str(),
                parent,
                name.as_slice(),
                RenameFlags::NOREPLACE,
            );
            let moved = match moved {
                // A file system without `RENAME_NOREPLACE`: this may replace an empty folder
                // created meanwhile.
                Err(Errno::INVAL | Errno::NOSYS) if kind_at(parent, name).is_none() => {
                    rfs::renameat(parent, temp.as_str(), parent, name.as_slice())
                }
                moved => moved,
            };
            match moved {
                Ok(()) => self.new_root = None,
                Err(Errno::EXIST | Errno::INVAL | Errno::NOSYS) => {
                    let found = "something that was not there when this began";
                    return Err(ContentError::Exists {
                        path: self.out.clone(),
                        found,
                    });
                }
                Err(error) => return Err(ContentError::io(&self.out, error)),
            }
        }
        Ok(self.done)
    }

    /// A new file may replace only a regular file.
    fn check_replaceable(&self, dir: &OwnedFd, path: &[Vec<u8>]) -> Result<(), ContentError> {
        let found = kind_at(dir, path.last().map(Vec::as_slice).unwrap_or_default());
        let shown = || self.shown(path);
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
            let _ = crate::store::remove_tree(&self.out.with_file_name(temp));
        }
    }
}

/// Sets the recorded mode and time. Drops setuid and setgid, which would let untrusted content
/// choose a program's user.
pub(crate) fn set_attributes(file: impl AsFd, attributes: &Attributes) -> Result<(), Errno> {
    if let Some(mode) = attributes.mode.filter(|mode| mode & 0o7777 != 0) {
        rfs::fchmod(&file, Mode::from_raw_mode((mode & 0o777) as rfs::RawMode))?;
    }
    attributes
        .mtime
        .map_or(Ok(()), |mtime| rfs::futimens(&file, &timestamps(mtime)))
}

/// Sets access and modification time to the recorded one, as Kubo does.
pub(crate) fn timestamps((seconds, nanos): (i64, u32)) -> Timestamps {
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
