//! Walks the local file system in the order in which items are added: a folder before its entries,
//! sorted by name. Every upload of a folder walks it here, and so obeys its ignore files.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File, Metadata, ReadDir},
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Component, Path, PathBuf},
};

use rustix::fs::OFlags;

use ipfs_kit_base::dag::{DagError, unixfs::Attributes};

use super::{AddOptions, ContentError, IGNORE_FILE, IgnoreRules, local::Stamp, tree::MAX_DEPTH};

/// Entries of a folder read and sorted at a time, which bounds memory for large folders.
const BATCH_NAMES: usize = 65_536;

/// Options of a [`Walker`].
#[derive(Debug, Clone)]
pub struct WalkOptions {
    /// Walk folders; otherwise a folder is an error.
    pub recursive: bool,
    /// Include names that begin with a dot.
    pub hidden: bool,
    /// Names that are included although they begin with a dot.
    pub kept_dot_files: &'static [&'static str],
    /// What to skip. Its rules for paths take precedence over those of ignore files.
    pub rules: IgnoreRules,
    /// The names of the ignore files that are read in each folder; [`IGNORE_FILE`] by default. A
    /// deeper file takes precedence, and within a folder a later one.
    pub ignore_files: &'static [&'static str],
    /// Follow symbolic links instead of returning them.
    pub dereference: bool,
}

impl Default for WalkOptions {
    fn default() -> Self {
        WalkOptions {
            recursive: false,
            hidden: false,
            kept_dot_files: &[],
            rules: IgnoreRules::default(),
            ignore_files: &[IGNORE_FILE],
            dereference: false,
        }
    }
}

impl WalkOptions {
    /// The walk options of an add.
    pub fn new(options: &AddOptions, recursive: bool) -> Self {
        WalkOptions {
            recursive,
            hidden: options.hidden,
            kept_dot_files: &[],
            rules: options.rules.clone(),
            ignore_files: options.ignore_files,
            dereference: options.dereference,
        }
    }

    fn hides(&self, name: &OsStr) -> bool {
        !self.hidden
            && name.as_bytes().starts_with(b".")
            && !self.kept_dot_files.iter().any(|kept| name == *kept)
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
    /// The rules of the ignore files in the open folders, outermost first.
    scopes: Vec<Scope>,
    left_out: LeftOut,
    /// The symbolic links that were listed, if the caller collects them.
    symlinks: Option<Vec<PathBuf>>,
}

/// The files and folders that a walk has left out, by the names that their events would have had.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftOut {
    /// Those whose names begin with a dot, apart from the ignore files.
    pub hidden: Vec<Vec<u8>>,
    /// Those that ignore files or other rules for paths name.
    pub ignored: Vec<Vec<u8>>,
    /// The symbolic links that were returned as links, although their targets are outside the walk.
    pub link_targets: Vec<Vec<u8>>,
}

impl LeftOut {
    /// Adds those of another walk.
    pub fn extend(&mut self, other: LeftOut) {
        self.hidden.extend(other.hidden);
        self.ignored.extend(other.ignored);
        self.link_targets.extend(other.link_targets);
    }
}

/// The rules of an ignore file.
#[derive(Debug)]
struct Scope {
    /// The length of its folder's name.
    folder_bytes: usize,
    rules: IgnoreRules,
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
            scopes: Vec::new(),
            left_out: LeftOut::default(),
            symlinks: None,
        }
    }

    /// Takes what was left out since the last call, in the order of the names.
    pub fn take_left_out(&mut self) -> LeftOut {
        let mut left_out = std::mem::take(&mut self.left_out);
        left_out.hidden.sort();
        left_out.ignored.sort();
        left_out.link_targets.sort();
        left_out
    }

    /// Takes the symbolic links that were listed since the last call, which events do not reveal if
    /// they are followed. The first call starts collecting them.
    pub fn take_symlinks(&mut self) -> Vec<PathBuf> {
        self.symlinks.replace(Vec::new()).unwrap_or_default()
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
        let Some(mut level) = self.open.pop() else {
            return Ok(None);
        };

        self.fill(&mut level)?;
        if let Some(entry_name) = level.names.pop() {
            let path = level.path.join(&entry_name);
            let name = level.name_of(&entry_name);
            self.open.push(level);
            return self.visit(path, name).map(Some);
        }

        self.scopes
            .retain(|scope| scope.folder_bytes < level.name.len());
        Ok(Some(WalkEvent::DirEnd(level.name)))
    }

    /// Leaves out the entries of the folder that the last item has begun.
    pub fn skip_folder(&mut self) {
        if let Some(level) = self.open.last_mut() {
            level.rest = None;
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
            if leads_outside(&target, self.open.len()) {
                self.left_out.link_targets.push(name.clone());
            }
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
            for file in self.options.ignore_files {
                if let Some(rules) = IgnoreRules::read(&path.join(file))? {
                    self.scopes.push(Scope {
                        folder_bytes: name.len(),
                        rules,
                    });
                }
            }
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

    /// Reads and sorts the next names when none are left, as `readdir` has no defined order.
    fn fill(&mut self, level: &mut Level) -> Result<(), ContentError> {
        if !level.names.is_empty() {
            return Ok(());
        }

        while level.names.len() < BATCH_NAMES {
            let Some(entry) = level.rest.as_mut().and_then(Iterator::next) else {
                level.rest = None;
                break;
            };
            let entry = entry.map_err(|e| ContentError::io(&level.path, e))?;
            let name = entry.file_name();
            if self.options.rules.leaves_out(name.as_bytes()) {
                continue;
            }

            if self.is_ignored(level, &entry) {
                self.left_out.ignored.push(level.name_of(&name));
            } else if !self.options.hides(&name) {
                if let Some(symlinks) = &mut self.symlinks
                    && entry.file_type().is_ok_and(|kind| kind.is_symlink())
                {
                    symlinks.push(entry.path());
                }
                level.names.push(name);
            } else if !self.options.ignore_files.iter().any(|file| name == *file) {
                self.left_out.hidden.push(level.name_of(&name));
            }
        }

        level.names.sort_unstable_by(|a, b| b.cmp(a));
        Ok(())
    }

    /// Whether the rules for paths ignore an entry of a folder.
    fn is_ignored(&self, level: &Level, entry: &fs::DirEntry) -> bool {
        if self.scopes.is_empty() && !self.options.rules.has_paths() {
            return false;
        }

        let is_folder = entry.file_type().is_ok_and(|kind| {
            kind.is_dir()
                || (kind.is_symlink() && self.options.dereference && entry.path().is_dir())
        });
        let name = level.name_of(&entry.file_name());
        let verdict = |rules: &IgnoreRules, folder_bytes: usize| {
            rules.verdict(&name[folder_bytes + 1..], is_folder)
        };

        let root = self.open.first().unwrap_or(level);
        let mut scopes = self.scopes.iter().rev();
        verdict(&self.options.rules, root.name.len())
            .or_else(|| scopes.find_map(|scope| verdict(&scope.rules, scope.folder_bytes)))
            .unwrap_or(false)
    }
}

impl Level {
    /// The name of an entry in the walk's events.
    fn name_of(&self, entry: &OsStr) -> Vec<u8> {
        [&self.name[..], b"/", entry.as_bytes()].concat()
    }
}

/// Whether the target of a link, which is in `depth` folders of a walk, names a path outside them.
fn leads_outside(target: &Path, depth: usize) -> bool {
    let step = |depth: usize, component| match component {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1).filter(|depth| *depth > 0),
        Component::RootDir | Component::Prefix(_) => None,
    };
    depth == 0 || target.components().try_fold(depth, step).is_none()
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
