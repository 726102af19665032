//! Segment files of the log: preallocated with zeros, renamed when they are needed.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    thread::{self, JoinHandle},
};

use ipfs_kit_base::random;

use super::frame::{HEAD_BYTES, SegmentHead};
use crate::files::sync_dir;

/// The segment that is appended to.
pub(super) struct ActiveSegment {
    pub head: SegmentHead,
    pub file: Arc<File>,
    /// Size of the file, including the preallocated zeros.
    pub bytes: u64,
    /// Offset of the next frame.
    pub end: u64,
    /// The greatest index of an entry written to the segment.
    pub max_index: Option<u64>,
}

/// A preallocated segment file with a temporary name.
#[derive(Debug)]
pub(super) struct Spare {
    path: PathBuf,
    pub head: SegmentHead,
    pub bytes: u64,
    pub file: File,
}

impl Spare {
    /// Creates the file of `segment`, `bytes` long; durable on return.
    pub(super) fn create(dir: &Path, segment: u64, bytes: u64) -> io::Result<Spare> {
        let path = dir.join(format!("{segment:010}.tmp"));
        let _ = fs::remove_file(&path);
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;

        let head = SegmentHead {
            segment,
            salt: random::u64(),
        };
        file.write_all(&head.encode())?;

        // Written zeros instead of fallocate: the first write to unwritten extents would change
        // metadata.
        let zeros = vec![0; 1 << 20];
        let mut remaining = bytes.saturating_sub(HEAD_BYTES as u64);
        while remaining > 0 {
            let n = remaining.min(zeros.len() as u64);
            file.write_all(&zeros[..n as usize])?;
            remaining -= n;
        }
        file.sync_all()?;

        Ok(Spare {
            path,
            head,
            bytes: bytes.max(HEAD_BYTES as u64),
            file,
        })
    }

    /// As [`Spare::create`], on another thread, so that the log need not wait.
    pub(super) fn create_in_background(
        dir: &Path,
        segment: u64,
        bytes: u64,
    ) -> Option<JoinHandle<io::Result<Spare>>> {
        let dir = dir.to_owned();
        thread::Builder::new()
            .name("wal-spare".into())
            .spawn(move || Spare::create(&dir, segment, bytes))
            .ok()
    }

    /// Renames the file to its final name; durable on return.
    pub(super) fn install(self, dir: &Path) -> io::Result<ActiveSegment> {
        fs::rename(&self.path, path(dir, self.head.segment))?;
        sync_dir(dir)?;

        Ok(ActiveSegment {
            head: self.head,
            file: Arc::new(self.file),
            bytes: self.bytes,
            end: HEAD_BYTES as u64,
            max_index: None,
        })
    }
}

/// Path of a segment.
pub(super) fn path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("{segment:010}.wal"))
}

/// Numbers of the segments in `dir`, ascending, and leftover temporary files.
pub(super) fn list(dir: &Path) -> io::Result<(Vec<u64>, Vec<PathBuf>)> {
    let mut segments = Vec::new();
    let mut leftovers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let number = path
            .file_stem()
            .and_then(|s| s.to_str())
            .and_then(|s| s.parse().ok());
        match (number, path.extension().and_then(|e| e.to_str())) {
            (Some(number), Some("wal")) => segments.push(number),
            (Some(_), Some("tmp")) => leftovers.push(path),
            _ => {}
        }
    }

    segments.sort_unstable();
    Ok((segments, leftovers))
}
