//! The files of a handler's program, and its version: a hash of their content, its arguments and
//! its environment.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, BufRead, BufReader},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use ipfs_kit_base::cbor;
use ipfs_kit_cluster::model::handlers::digest;
use ipfs_kit_config::HandlerTable;

/// The maximum number of files and folders in a program.
const MAX_FILES: usize = 10_000;

/// File metadata that changes whenever the file's content does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    inode: u64,
    len: u64,
    ctime: i64,
    ctime_nsec: i64,
}

impl Stamp {
    pub(crate) fn of(file: &Metadata) -> Self {
        Stamp {
            inode: file.ino(),
            len: file.len(),
            ctime: file.ctime(),
            ctime_nsec: file.ctime_nsec(),
        }
    }
}

/// The handler's program, if that is a file which this process may execute.
pub(crate) fn executable(table: &HandlerTable) -> Option<PathBuf> {
    let search = table
        .env
        .get("PATH")
        .map(Into::into)
        .or_else(|| std::env::var_os("PATH"))
        .unwrap_or_default();
    let program = table.command.first()?;

    std::env::split_paths(&search)
        .map(|folder| folder.join(program))
        .find(|file| {
            file.is_absolute()
                && file.is_file()
                && rustix::fs::access(file, rustix::fs::Access::EXEC_OK).is_ok()
        })
}

/// The program, the files that its arguments name, and its `files`.
pub(super) fn parts(table: &HandlerTable) -> Vec<PathBuf> {
    let is_part = |path: &PathBuf| {
        path.is_absolute()
            && path.is_file()
            && !table.write.iter().any(|written| path.starts_with(written))
    };
    let named = table
        .command
        .iter()
        .skip(1)
        .map(PathBuf::from)
        .filter(is_part);

    executable(table)
        .into_iter()
        .chain(named)
        .chain(table.files.clone())
        .collect()
}

/// The content hash of each file, valid while the file has the same stamp.
type Hashes = BTreeMap<PathBuf, (Stamp, [u8; 32])>;

/// The version of one handler.
#[derive(Debug, Default)]
pub(super) struct Version {
    /// Locked while files are read.
    hashes: Mutex<Hashes>,
    last: Mutex<Option<String>>,
}

impl Version {
    /// The result of the last [`Version::refresh`].
    pub(super) fn last(&self) -> Option<String> {
        self.last.lock().clone()
    }

    /// Hashes the files that have changed. After an error there is no version. Blocking.
    pub(super) fn refresh(&self, table: &HandlerTable) -> io::Result<()> {
        let mut hashes = self.hashes.lock();
        let contents = hash_all(parts(table), &mut hashes);
        let version = |contents| {
            digest(&cbor::to_vec(&(
                &table.command,
                &table.env,
                table.sandbox,
                contents,
            )))
        };
        *self.last.lock() = contents.as_ref().ok().map(version);
        contents.map(drop)
    }
}

/// Hashes the names and contents of all files below `pending`. `hashes` caches the hashes of
/// unchanged files.
fn hash_all(mut pending: Vec<PathBuf>, hashes: &mut Hashes) -> io::Result<[u8; 32]> {
    let known = std::mem::take(hashes);
    let mut count = 0;

    while let Some(path) = pending.pop() {
        let with_path = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
        count += 1;
        if count > MAX_FILES {
            return Err(io::Error::other(format!(
                "the program has more than {MAX_FILES} files"
            )));
        }

        let metadata = fs::metadata(&path).map_err(with_path)?;
        if metadata.is_file() {
            let stamp = Stamp::of(&metadata);
            let hash = match known.get(&path) {
                Some((before, hash)) if *before == stamp => *hash,
                _ => hash_file(&path).map_err(with_path)?,
            };
            hashes.insert(path, (stamp, hash));
        } else if metadata.is_dir() && !path.ends_with("__pycache__") && !path.ends_with(".git") {
            // `__pycache__` and `.git` differ between machines with the same program.
            for entry in fs::read_dir(&path).map_err(with_path)? {
                pending.push(entry?.path());
            }
        }
    }

    let mut all = Sha256::new();
    for (path, (_, hash)) in hashes {
        all.update([path.as_os_str().as_encoded_bytes(), b"\0", &hash[..]].concat());
    }
    Ok(all.finalize().into())
}

fn hash_file(path: &Path) -> io::Result<[u8; 32]> {
    let mut file = BufReader::with_capacity(64 * 1024, File::open(path)?);
    let mut hash = Sha256::new();
    while !file.fill_buf()?.is_empty() {
        hash.update(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(hash.finalize().into())
}
