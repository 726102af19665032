//! Atomic file writes, free-space checks, and the lock file of the repo.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use rustix::fs::{FlockOperation, flock, fstatvfs};

use ipfs_kit_base::platform;

use super::StoreError;

/// Limit on the bytes read from a small file (keys, ids, versions).
const MAX_SMALL_BYTES: u64 = 64 * 1024;

/// Creates `dir` and its parents with mode 0700, and syncs its parent.
pub(crate) fn make_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)?;
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        _ => Ok(()),
    }
}

/// Makes created, renamed and removed directory entries durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Replaces a file atomically, with mode 0600: after a crash it has the old content or the new one.
pub fn write_atomic(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let tmp = path.with_extension("tmp");
    let _ = fs::remove_file(&tmp);

    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&tmp)?;
    file.write_all(bytes)?;
    file.sync_all()?;

    fs::rename(&tmp, path)?;
    match path.parent() {
        Some(parent) => sync_dir(parent),
        None => Ok(()),
    }
}

/// Reads a small file; `None` if it does not exist.
pub(crate) fn read_small(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };

    let mut out = Vec::new();
    file.take(MAX_SMALL_BYTES).read_to_end(&mut out)?;
    Ok(Some(out))
}

/// Drops a file's clean pages from the page cache: after a failed sync they may differ from the
/// disk. Dirty pages stay, and the next sync reports their errors.
pub(crate) fn drop_page_cache(file: &File) {
    platform::drop_cached(file, 0, None);
}

/// Disk space that blocks leave free, in bytes: a full disk must not stop pins, logs and the next
/// start.
const RESERVED_BYTES: u64 = 64 << 20;

/// Reserved space on a disk of `total` bytes.
fn reserved(total: u64) -> u64 {
    RESERVED_BYTES.min(total / 16)
}

/// Purpose of new disk usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceUse {
    /// New blocks.
    Blocks,
    /// Compaction: it frees more than it writes, so it may use part of the reserved space.
    Compaction,
    /// Directory blocks that a removal writes. They may use more of the reserve than compaction, so
    /// they fit after it.
    Removal,
}

/// Fails if writing `more` bytes to `file` would use the reserved space.
pub fn check_free_space(file: &File, more: u64, usage: SpaceUse) -> io::Result<()> {
    let disk = fstatvfs(file)?;
    let total = disk.f_blocks.saturating_mul(disk.f_frsize);
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let reserved = match usage {
        SpaceUse::Blocks => reserved(total),
        SpaceUse::Compaction => reserved(total) / 4,
        SpaceUse::Removal => reserved(total) / 8,
    };

    // Some filesystems report no sizes.
    if total == 0 || free >= more.saturating_add(reserved) {
        return Ok(());
    }

    let text = format!(
        "{} MiB free, with {} MiB reserved for pins and logs",
        free >> 20,
        reserved >> 20
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Checks a name that becomes a file name: short, and without path separators.
pub fn check_name(name: &str) -> Result<(), StoreError> {
    let is_valid = !name.is_empty()
        && name.len() <= 64
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'_');
    if is_valid {
        return Ok(());
    }

    Err(StoreError::Invalid {
        what: format!("the name {name:?}"),
        reason: "use 1 to 64 of a-z, 0-9, '-' and '_'".into(),
    })
}

/// The lock on the repo folder. The kernel releases it when the process ends.
#[derive(Debug)]
pub struct Lock {
    file: File,
}

impl Lock {
    /// Locks `dir`; the error names the process that holds the lock.
    pub(crate) fn take(dir: &Path) -> Result<Lock, StoreError> {
        let doing = "locking the repo";
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(dir.join("lock"))
            .map_err(StoreError::io(doing))?;

        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(e) if e == rustix::io::Errno::WOULDBLOCK => {
                let mut text = String::new();
                let _ = file.take(20).read_to_string(&mut text);
                let pid = match text.trim() {
                    "" => "unknown".to_owned(),
                    pid => pid.to_owned(),
                };
                return Err(StoreError::Locked {
                    dir: dir.into(),
                    pid,
                });
            }
            Err(e) => return Err(StoreError::io(doing)(e.into())),
        }

        // The process id is only information; flock is the lock.
        let write = |file: &mut File| {
            file.set_len(0)?;
            file.rewind()?;
            write!(file, "{}", std::process::id())
        };
        if let Err(error) = write(&mut file) {
            warn!(%error, "failed to write the process id to the lock file");
        }
        Ok(Lock { file })
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is just starting has a copy of the
        // descriptor.
        let _ = flock(&self.file, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_repo_names_the_process_that_holds_it() {
        let dir = tempfile::tempdir().unwrap();
        let first = Lock::take(dir.path()).unwrap();
        match Lock::take(dir.path()) {
            Err(StoreError::Locked { pid, .. }) => assert_eq!(pid, std::process::id().to_string()),
            other => panic!("{other:?}"),
        }

        drop(first);
        Lock::take(dir.path()).unwrap();
    }

    /// A child has all descriptors of its parent from `fork` to `exec`.
    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_a_repo_locked() {
        let dir = tempfile::tempdir().unwrap();
        let lock = Lock::take(dir.path()).unwrap();
        let _inherited = lock.file.try_clone().unwrap();
        drop(lock);
        Lock::take(dir.path()).unwrap();
    }

    #[test]
    fn atomic_writes_replace_files_and_leave_no_temporary_ones() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        assert_eq!(read_small(&path).unwrap(), None);
        fs::write(dir.path().join("key.tmp"), b"left by a crash").unwrap();

        write_atomic(&path, b"one").unwrap();
        write_atomic(&path, b"two").unwrap();
        assert_eq!(read_small(&path).unwrap().unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn blocks_leave_reserved_disk_space_free() {
        assert_eq!(
            (reserved(1 << 40), reserved(32 << 20), reserved(0)),
            (64 << 20, 2 << 20, 0)
        );

        let file = tempfile::tempfile().unwrap();
        check_free_space(&file, 1, SpaceUse::Blocks).unwrap();
        let full = check_free_space(&file, u64::MAX, SpaceUse::Compaction).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        assert!(full.to_string().contains("reserved for pins"), "{full}");
    }

    #[test]
    fn names_cannot_escape_the_folder() {
        for bad in ["", "..", "a/b", "A", "x.redb"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        check_name("cluster-1").unwrap();
    }
}
