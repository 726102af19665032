//! Sans-IO: what a version keeps of its files' modes. That is listed in its manifest, so that the
//! CID of the files does not depend on it.

use std::collections::{BTreeSet, HashSet};

use percent_encoding::percent_decode_str;

/// What a version keeps of a file's mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileMode {
    /// The owner may run the file.
    pub is_executable: bool,
    /// No one but the owner may read the file.
    pub is_private: bool,
}

impl FileMode {
    pub fn of(mode: u32) -> FileMode {
        FileMode {
            is_executable: mode & 0o100 != 0,
            is_private: mode & 0o044 == 0,
        }
    }

    /// The permission bits of a new file under this umask.
    pub fn bits(self, umask: u32) -> u32 {
        let access = if self.is_executable { 0o777 } else { 0o666 };
        let denied = if self.is_private { 0o077 } else { 0 };
        access & !denied & !umask
    }

    /// The permission bits closest to `mode` that have this meaning, as far as the umask allows.
    pub fn applied_to(self, mode: u32, umask: u32) -> u32 {
        let old = FileMode::of(mode);
        let mode = match (old.is_private, self.is_private) {
            (false, true) => mode & !0o077,
            (true, false) => mode | (self.bits(umask) & 0o077),
            _ => mode,
        };

        // All who may read a file may run it too, or no one may.
        match (old.is_executable, self.is_executable) {
            (false, true) => mode | 0o100 | ((mode & 0o044) >> 2),
            (true, false) => mode & !0o111,
            _ => mode,
        }
    }
}

/// The files of a version whose modes are not the usual ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Modes {
    pub executables: PathSet,
    pub private: PathSet,
}

impl Modes {
    /// The shortest lists for these paths and permission bits.
    pub fn of<'a>(files: impl Iterator<Item = (&'a [u8], u32)> + Clone) -> Modes {
        let list = |is_listed: fn(FileMode) -> bool| {
            let files = files.clone();
            PathSet::of(files.map(|(path, mode)| (path, is_listed(FileMode::of(mode)))))
        };
        Modes {
            executables: list(|mode| mode.is_executable),
            private: list(|mode| mode.is_private),
        }
    }

    /// The lists of a manifest, whose paths are percent-encoded.
    pub fn decode(executables: &BTreeSet<String>, private: &BTreeSet<String>) -> Modes {
        let decode = |texts: &BTreeSet<String>| {
            let paths = texts.iter().map(|text| percent_decode_str(text).collect());
            PathSet(paths.collect())
        };
        Modes {
            executables: decode(executables),
            private: decode(private),
        }
    }

    pub fn of_file(&self, path: &[u8]) -> FileMode {
        FileMode {
            is_executable: self.executables.contains(path),
            is_private: self.private.contains(path),
        }
    }

    /// The lists for a part of the version.
    pub fn below(self, part: &str) -> Modes {
        Modes {
            executables: self.executables.below(part),
            private: self.private.below(part),
        }
    }

    /// The lists for names that were decoded as UTF-8, with U+FFFD for invalid bytes.
    pub(super) fn into_lossy(self) -> Modes {
        let lossy = |set: PathSet| {
            let texts = set.paths().map(String::from_utf8_lossy);
            PathSet(texts.map(|text| text.into_owned().into_bytes()).collect())
        };
        Modes {
            executables: lossy(self.executables),
            private: lossy(self.private),
        }
    }

    /// The paths at which, or below which, files may have other modes in `other`.
    pub(super) fn differences(&self, other: &Modes) -> PathSet {
        let executables = self
            .executables
            .0
            .symmetric_difference(&other.executables.0);
        let private = self.private.0.symmetric_difference(&other.private.0);
        PathSet(executables.chain(private).cloned().collect())
    }
}

/// Paths of files, and of folders that stand for all files below them. The root is the empty path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathSet(BTreeSet<Vec<u8>>);

/// The root, the folders above a path, and the path itself.
fn prefixes(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = (0..path.len()).filter(|at| path[*at] == b'/');
    let ends = [0].into_iter().chain(slashes).chain([path.len()]);
    ends.map(|end| &path[..end])
}

impl PathSet {
    /// The set of all files.
    pub fn all() -> PathSet {
        PathSet(BTreeSet::from([Vec::new()]))
    }

    /// The shortest set that has the files that are marked, and no others.
    fn of<'a>(files: impl Iterator<Item = (&'a [u8], bool)>) -> PathSet {
        let (marked, others): (Vec<_>, Vec<_>) = files.partition(|(_, is_marked)| *is_marked);
        if marked.is_empty() {
            return PathSet::default();
        }

        let mixed: HashSet<&[u8]> = others.iter().flat_map(|(path, _)| prefixes(path)).collect();
        let shortest = marked
            .iter()
            .filter_map(|(path, _)| prefixes(path).find(|prefix| !mixed.contains(prefix)));
        PathSet(shortest.map(<[u8]>::to_vec).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn paths(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(Vec::as_slice)
    }

    fn contains(&self, path: &[u8]) -> bool {
        !self.is_empty() && prefixes(path).any(|prefix| self.0.contains(prefix))
    }

    /// Whether the set has this path, or one below it.
    pub(super) fn touches(&self, path: &[u8]) -> bool {
        if self.is_empty() || path.is_empty() {
            return !self.is_empty();
        }

        let folder = [path, b"/"].concat();
        let next = self.0.range(folder.clone()..).next();
        self.contains(path) || next.is_some_and(|next| next.starts_with(&folder))
    }

    fn below(self, part: &str) -> PathSet {
        let part = part.trim_matches('/');
        if part.is_empty() {
            return self;
        }
        if self.contains(part.as_bytes()) {
            return PathSet::all();
        }

        let prefix = format!("{part}/");
        let below = self
            .paths()
            .filter_map(|path| path.strip_prefix(prefix.as_bytes()));
        PathSet(below.map(<[u8]>::to_vec).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_stands_for_its_files_if_all_are_listed() {
        let files: [(&[u8], u32); 5] = [
            (b"bin/a", 0o755),
            (b"bin/deep/b", 0o700),
            (b"bin.txt", 0o644),
            (b"src/run", 0o755),
            (b"src/key", 0o600),
        ];
        let modes = Modes::of(files.into_iter());

        let texts =
            |set: &PathSet| Vec::from_iter(set.paths().map(|path| path.escape_ascii().to_string()));
        assert_eq!(texts(&modes.executables), ["bin", "src/run"]);
        assert_eq!(texts(&modes.private), ["bin/deep", "src/key"]);
        for (path, mode) in files {
            assert_eq!(modes.of_file(path).bits(0o022), mode);
        }

        assert!(modes.private.touches(b"bin") && !modes.private.touches(b"bin.txt"));
        assert_eq!(
            modes.clone().below("/bin/deep").of_file(b"b").bits(0),
            0o700
        );
        assert_eq!(texts(&modes.below("/src").executables), ["run"]);
    }

    #[test]
    fn a_mode_changes_no_more_than_it_must() {
        for (mode, wanted, umask, expected) in [
            (0o640, 0o755, 0o022, 0o750),
            (0o751, 0o755, 0o022, 0o751),
            (0o755, 0o644, 0o022, 0o644),
            (0o664, 0o700, 0o022, 0o700),
            (0o700, 0o755, 0o027, 0o750),
            (0o700, 0o644, 0o022, 0o644),
            (0o600, 0o644, 0o077, 0o600),
        ] {
            assert_eq!(FileMode::of(wanted).applied_to(mode, umask), expected);
        }
    }
}
