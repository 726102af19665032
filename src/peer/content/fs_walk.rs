//! Walks the local file system in the order in which items are added: a folder before its entries,
//! sorted by name.

use std::{
    ffi::OsString,
    fs::{self, File, Metadata, ReadDir},
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

use rustix::fs::OFlags;

use super::{AddOptions, ContentError, ignore_rules::IgnoreRules, local::Stamp, tree::MAX_DEPTH};
use crate::dag::{DagError, unixfs::Attributes};

/// Entries of a folder read and sorted at a time, which bounds memory for large folders.
const BATCH_NAMES: usize = 65_536;

/// Options of a [`Walker`].
#[derive(Debug, Clone, Default)]
pub struct WalkOptions {
    /// Walk folders; otherwise a folder is an error.
    pub recursive: bool,
    /// Include names that begin with a dot.
    pub hidden: bool,
    /// Names to skip.
    pub rules: IgnoreRules,
    /// Follow symbolic links instead of returning them.
    pub dereference: bool,
}

impl WalkOptions {
    /// The walk options of an add.
    pub fn new(options: &AddOptions, recursive: bool) -> Self {
        let AddOptions {
            hidden,
            dereference,
            ..
        } = *options;
        WalkOptions {
            recursive,
            hidden,
            dereference,
            rules: options.rules.clone(),
        }
    }
}

/// An item of a walk. Names are paths from the root's own name on, separated by slashes.
#[derive(Debug)]
pub enum WalkEvent {
    /// A folder begins.
    Dir(Vec<u8>, Attributes),
    /// The folder's last entry was returned.
    DirEnd(Vec<u8>),
    /// A symbolic link and its target.
    Symlink(Vec<u8>, Attributes, Vec<u8>),
    /// A file, its path and its size when it was listed; [`Walker::open`] opens it.
    File(Vec<u8>, Attributes, PathBuf, u64),
}

/// An iterator over files and folders. Reading directories blocks.
#[derive(Debug)]
pub struct Walker {
    options: WalkOptions,
    /// The root, until it is returned.
    root: Option<(PathBuf, Vec<u8>)>,
    open: Vec<Level>,
    last_stamp: Stamp,
    notes: Option<WalkNotes>,
}

/// Entries that a walk's events do not reveal: the ignored ones, and symbolic links, which it may
/// follow.
#[derive(Debug, Default)]
pub struct WalkNotes {
    pub left_out: Vec<PathBuf>,
    pub symlinks: Vec<PathBuf>,
}

/// A folder that is being listed.
#[derive(Debug)]
struct Level {
    path: PathBuf,
    name: Vec<u8>,
    /// Entries not yet read.
    rest: Option<ReadDir>,
    /// Sorted names not yet returned, in reverse.
    names: Vec<OsString>,
}

impl Walker {
    /// A walk of `path`, whose root is called `name`.
    pub fn new(path: &Path, name: &[u8], options: WalkOptions) -> Self {
        let root = Some((path.to_owned(), name.to_vec()));
        Walker {
            options,
            root,
            open: Vec::new(),
            last_stamp: Stamp::default(),
            notes: None,
        }
    }

    /// Takes the notes collected since the last call. The first call starts collecting them.
    #[doc(hidden)]
    pub fn take_notes(&mut self) -> WalkNotes {
        self.notes.replace(WalkNotes::default()).unwrap_or_default()
    }

    /// The stamp of the last file that was returned.
    pub(super) fn last_stamp(&self) -> Stamp {
        self.last_stamp
    }

    /// The next item; `None` at the end.
    pub fn step(&mut self) -> Result<Option<WalkEvent>, ContentError> {
        if let Some((path, name)) = self.root.take() {
            return self.visit(path, name).map(Some);
        }
        let Some(level) = self.open.last_mut() else {
            return Ok(None);
        };

        level.fill(&self.options, &mut self.notes)?;
        match level.names.pop() {
            Some(entry_name) => {
                let path = level.path.join(&entry_name);
                let name = [&level.name[..], b"/", entry_name.as_bytes()].concat();
                self.visit(path, name).map(Some)
            }
            None => Ok(self.open.pop().map(|level| WalkEvent::DirEnd(level.name))),
        }
    }

    /// Opens a file that the walk returned.
    pub fn open(&self, path: &Path) -> Result<File, ContentError> {
        // The file may have been replaced since: NOFOLLOW refuses a link, NONBLOCK keeps a pipe
        // from blocking.
        let nofollow = if self.options.dereference {
            OFlags::empty()
        } else {
            OFlags::NOFOLLOW
        };
        let flags = (nofollow | OFlags::NONBLOCK).bits() as i32;
        File::options()
            .read(true)
            .custom_flags(flags)
            .open(path)
            .map_err(|error| ContentError::io(path, error))
    }

    /// Walks to the end and sums the file sizes.
    pub fn total(mut self) -> Result<u64, ContentError> {
        let mut bytes = 0u64;
        while let Some(event) = self.step()? {
            if let WalkEvent::File(.., size) = event {
                bytes = bytes.saturating_add(size);
            }
        }
        Ok(bytes)
    }

    fn visit(&mut self, path: PathBuf, name: Vec<u8>) -> Result<WalkEvent, ContentError> {
        let fail = |error| ContentError::io(&path, error);
        let meta = if self.options.dereference {
            fs::metadata(&path)
        } else {
            fs::symlink_metadata(&path)
        };
        let meta = meta.map_err(fail)?;
        let kind = meta.file_type();
        let attributes = attributes(&meta);

        if kind.is_symlink() {
            let target = fs::read_link(&path).map_err(fail)?;
            Ok(WalkEvent::Symlink(
                name,
                attributes,
                target.into_os_string().into_vec(),
            ))
        } else if kind.is_file() {
            let size = meta.len();
            self.last_stamp = Stamp::of(&meta);
            Ok(WalkEvent::File(name, attributes, path, size))
        } else if kind.is_dir() {
            if !self.options.recursive {
                return Err(ContentError::NeedsRecursive { path });
            }
            if self.open.len() + 1 >= MAX_DEPTH {
                return Err(DagError::TooLarge {
                    what: "levels of folders",
                    count: self.open.len() as u64 + 2,
                    limit: MAX_DEPTH as u64,
                }
                .into());
            }

            let rest = Some(fs::read_dir(&path).map_err(fail)?);
            self.open.push(Level {
                path,
                name: name.clone(),
                rest,
                names: Vec::new(),
            });
            Ok(WalkEvent::Dir(name, attributes))
        } else {
            Err(ContentError::UnsupportedFile { path })
        }
    }
}

impl Level {
    /// Reads and sorts the next names when none are left, as `readdir` has no defined order.
    fn fill(
        &mut self,
        options: &WalkOptions,
        notes: &mut Option<WalkNotes>,
    ) -> Result<(), ContentError> {
        let Some(rest) = self.rest.as_mut().filter(|_| self.names.is_empty()) else {
            return Ok(());
        };

        while self.names.len() < BATCH_NAMES {
            let Some(entry) = rest.next() else {
                self.rest = None;
                break;
            };
            let entry = entry.map_err(|e| ContentError::io(&self.path, e))?;
            let name = entry.file_name();
            let hidden = name.as_bytes().starts_with(b".") && !options.hidden;
            let is_left_out = hidden
                || options.rules.leaves_out(name.as_bytes())
                || is_left_out_by_path(options, &self.name, &entry);

            match notes {
                Some(notes) if is_left_out => notes.left_out.push(entry.path()),
                Some(notes) if entry.file_type().is_ok_and(|kind| kind.is_symlink()) => {
                    notes.symlinks.push(entry.path())
                }
                _ => {}
            }
            if !is_left_out {
                self.names.push(name);
            }
        }

        self.names.sort_unstable_by(|a, b| b.cmp(a));
        Ok(())
    }
}

/// Whether the rules for paths ignore an entry of the folder with this name.
fn is_left_out_by_path(options: &WalkOptions, folder: &[u8], entry: &fs::DirEntry) -> bool {
    if !options.rules.has_paths() {
        return false;
    }

    // The rules do not know the root's own name.
    let name = entry.file_name();
    let below_root = folder.split(|byte| *byte == b'/').skip(1);
    let path = Vec::from_iter(below_root.chain([name.as_bytes()])).join(&b'/');
    let is_folder = entry.file_type().is_ok_and(|kind| {
        kind.is_dir() || (kind.is_symlink() && options.dereference && entry.path().is_dir())
    });
    options.rules.leaves_out_path(&path, is_folder)
}

/// Mode and modification time as UnixFS attributes.
fn attributes(meta: &Metadata) -> Attributes {
    let nanos = u32::try_from(meta.mtime_nsec()).unwrap_or(0);
    Attributes {
        mode: Some(meta.mode() & 0o7777),
        mtime: Some((meta.mtime(), nanos)),
    }
}

/// The path and its last component, also for "." and paths with ".."; `dereference` resolves links
/// first.
pub fn root_of(path: &Path, dereference: bool) -> Result<(PathBuf, Vec<u8>), ContentError> {
    let fail = |error| ContentError::io(path, error);
    // The shell's `<(command)` is a link to a pipe that has no path.
    if fs::symlink_metadata(path).map_err(fail)?.is_symlink()
        && path.exists()
        && path.canonicalize().is_err()
    {
        return Err(ContentError::UnsupportedFile { path: path.into() });
    }

    let path = if dereference || path.file_name().is_none() {
        path.canonicalize().map_err(fail)?
    } else {
        path.to_owned()
    };
    let name = path
        .file_name()
        .map_or_else(|| b"root".to_vec(), |name| name.as_bytes().to_vec());
    Ok((path, name))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn names(path: &Path, options: WalkOptions) -> Result<Vec<String>, ContentError> {
        let mut walker = Walker::new(path, b"r", options);
        let mut out = Vec::new();
        while let Some(found) = walker.step()? {
            let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
            out.push(match found {
                WalkEvent::Dir(name, _) => text(&name) + "/",
                WalkEvent::DirEnd(name) => "end of ".to_owned() + &text(&name),
                WalkEvent::Symlink(name, _, target) => text(&name) + " -> " + &text(&target),
                WalkEvent::File(name, .., size) => format!("{} {size}", text(&name)),
            });
        }
        Ok(out)
    }

    #[test]
    fn folders_are_walked_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir_all(root.join("b/inner")).unwrap();
        for (name, text) in [
            ("c", "cc"),
            ("a", ""),
            (".h", "hhh"),
            ("b/x.log", "1"),
            ("b/inner/y", "22"),
        ] {
            fs::write(root.join(name), text).unwrap();
        }
        symlink("b", root.join("d")).unwrap();

        let walk = |options| names(&root, options).unwrap();
        let plain = WalkOptions {
            recursive: true,
            ..WalkOptions::default()
        };

        assert_eq!(Walker::new(&root, b"r", plain.clone()).total().unwrap(), 5);
        let b = [
            "r/b/",
            "r/b/inner/",
            "r/b/inner/y 2",
            "end of r/b/inner",
            "r/b/x.log 1",
            "end of r/b",
        ];
        let expected = [&["r/", "r/a 0"], &b[..], &["r/c 2", "r/d -> b", "end of r"]].concat();
        assert_eq!(walk(plain.clone()), expected);

        let (rules, _) = IgnoreRules::parse(["*.log", "inner"]);
        assert_eq!(
            walk(WalkOptions {
                rules,
                hidden: true,
                dereference: true,
                ..plain.clone()
            }),
            [
                "r/",
                "r/.h 3",
                "r/a 0",
                "r/b/",
                "end of r/b",
                "r/c 2",
                "r/d/",
                "end of r/d",
                "end of r"
            ]
        );

        assert!(names(&root, WalkOptions::default()).is_err());

        // A loop of links ends with an error.
        symlink(".", root.join("b/loop")).unwrap();
        assert!(
            names(
                &root,
                WalkOptions {
                    dereference: true,
                    ..plain
                }
            )
            .is_err()
        );
    }
}
