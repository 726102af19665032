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

use crate::{base::cbor, cluster::model::handlers::digest, config::HandlerTable};

/// Most files and folders of a program.
const MAX_FILES: usize = 10_000;

/// Changes whenever a file's content does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp(u64, u64, i64, i64);

impl Stamp {
    pub fn of(file: &Metadata) -> Self {
        Stamp(file.ino(), file.len(), file.ctime(), file.ctime_nsec())
    }
}

/// The handler's program, if that is a file which this process may execute.
pub fn executable(table: &HandlerTable) -> Option<PathBuf> {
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
pub fn parts(table: &HandlerTable) -> Vec<PathBuf> {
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

type Hashes = BTreeMap<PathBuf, (Stamp, [u8; 32])>;

/// The version of one handler.
#[derive(Debug, Default)]
pub struct Version {
    /// Locked while files are read.
    hashes: Mutex<Hashes>,
    last: Mutex<Option<String>>,
}

impl Version {
    /// The result of the last [`Version::refresh`].
    pub fn last(&self) -> Option<String> {
        self.last.lock().clone()
    }

    /// Hashes the files that have changed. After an error there is no version. It blocks.
    pub fn refresh(&self, table: &HandlerTable) -> io::Result<()> {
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

/// One hash of the names and contents below `open`.
fn hash_all(mut open: Vec<PathBuf>, hashes: &mut Hashes) -> io::Result<[u8; 32]> {
    let known = std::mem::take(hashes);
    let mut count = 0;
    while let Some(path) = open.pop() {
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
        count += 1;
        if count > MAX_FILES {
            return Err(io::Error::other(format!(
                "it has more than {MAX_FILES} files"
            )));
        }
        let found = fs::metadata(&path).map_err(named)?;
        if found.is_file() {
            let stamp = Stamp::of(&found);
            let hash = match known.get(&path) {
                Some((before, hash)) if *before == stamp => *hash,
                _ => hash_file(&path).map_err(named)?,
            };
            hashes.insert(path, (stamp, hash));
        } else if found.is_dir() && !path.ends_with("__pycache__") && !path.ends_with(".git") {
            // Those two differ between machines with the same program.
            for entry in fs::read_dir(&path).map_err(named)? {
                open.push(entry?.path());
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
