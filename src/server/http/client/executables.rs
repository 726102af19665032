//! [`Executables`]: the files of a version that have the run bit. They are listed in its manifest,
//! so that the CID of the files does not depend on them.

use std::{
    collections::{BTreeSet, HashSet},
    fs::{self, Permissions},
    io,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::Path,
};

use super::{Client, ClientError, origin::Base};
use crate::http::rest::entries::{escape, unescape};

/// Paths of files, and of folders in which all files are executable. The root is the empty path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Executables(BTreeSet<Vec<u8>>);

/// Whether the owner may run a file of this mode.
pub fn is_executable(mode: u32) -> bool {
    mode & 0o100 != 0
}

/// The mode in which all who may read a file may run it too, or no one may.
pub fn with_run_bit(mode: u32, is_set: bool) -> u32 {
    match (is_executable(mode), is_set) {
        (false, true) => mode | 0o100 | ((mode & 0o044) >> 2),
        (true, false) => mode & !0o111,
        _ => mode,
    }
}

/// The root, the folders above a path, and the path itself.
fn prefixes(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = (0..path.len()).filter(|at| path[*at] == b'/');
    let ends = [0].into_iter().chain(slashes).chain([path.len()]);
    ends.map(|end| &path[..end])
}

impl Executables {
    /// The shortest list for these paths and modes.
    pub fn of<'a>(files: impl Iterator<Item = (&'a [u8], u32)>) -> Executables {
        let (runnable, others): (Vec<_>, Vec<_>) =
            files.partition(|(_, mode)| is_executable(*mode));
        if runnable.is_empty() {
            return Executables::default();
        }

        let mixed: HashSet<&[u8]> = others.iter().flat_map(|(path, _)| prefixes(path)).collect();
        let shortest = runnable
            .iter()
            .filter_map(|(path, _)| prefixes(path).find(|prefix| !mixed.contains(prefix)));
        Executables(shortest.map(<[u8]>::to_vec).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, path: &[u8]) -> bool {
        !self.is_empty() && prefixes(path).any(|prefix| self.0.contains(prefix))
    }

    /// The list as a manifest has it.
    pub fn to_texts(&self) -> BTreeSet<String> {
        self.0.iter().map(|path| escape(path)).collect()
    }

    /// The list for a part of the version.
    fn below(self, part: &str) -> Executables {
        let part = part.trim_matches('/');
        if part.is_empty() {
            return self;
        }
        if self.contains(part.as_bytes()) {
            return Executables(BTreeSet::from([Vec::new()]));
        }

        let prefix = format!("{part}/");
        let paths = self.0.iter();
        let below = paths.filter_map(|path| path.strip_prefix(prefix.as_bytes()));
        Executables(below.map(<[u8]>::to_vec).collect())
    }

    /// Sets the run bits of the files that were just written to `root`. No link is followed.
    pub fn apply(&self, root: &Path) -> io::Result<()> {
        if self.is_empty() {
            return Ok(());
        }

        let mut open = vec![root.to_owned()];
        while let Some(path) = open.pop() {
            let metadata = path.symlink_metadata()?;
            let below_root = path.strip_prefix(root).unwrap_or(&path);
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    open.push(entry?.path());
                }
            } else if metadata.is_file() && self.contains(below_root.as_os_str().as_bytes()) {
                let mode = with_run_bit(metadata.permissions().mode(), true);
                fs::set_permissions(&path, Permissions::from_mode(mode))?;
            }
        }
        Ok(())
    }
}

impl Client {
    /// Reads the executable files of a version, or of its part, from the manifest.
    #[doc(hidden)]
    pub async fn executables(&self, base: &Base) -> Result<Executables, ClientError> {
        if !base.has_executables {
            return Ok(Executables::default());
        }

        let path = format!("{}/executables", base.id);
        let texts: Vec<String> = self.dag_get(&path, None).await?.json().await?;
        Ok(Executables(texts.iter().map(|text| unescape(text)).collect()).below(&base.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_stands_for_its_files_if_all_are_executable() {
        let files: [(&[u8], u32); 5] = [
            (b"bin/a", 0o755),
            (b"bin/deep/b", 0o700),
            (b"bin.txt", 0o644),
            (b"src/run%", 0o755),
            (b"src/lib", 0o644),
        ];
        let list = Executables::of(files.into_iter());

        assert_eq!(Vec::from_iter(list.to_texts()), ["bin", "src/run%25"]);
        for (path, mode) in files {
            assert_eq!(list.contains(path), is_executable(mode));
        }
        assert!(list.clone().below("/bin/deep").contains(b"b"));
        assert_eq!(Vec::from_iter(list.below("/src").to_texts()), ["run%25"]);
    }

    #[test]
    fn only_readers_get_the_run_bit() {
        assert_eq!(with_run_bit(0o640, true), 0o750);
        assert_eq!(with_run_bit(0o751, true), 0o751);
        assert_eq!(with_run_bit(0o755, false), 0o644);
    }
}
