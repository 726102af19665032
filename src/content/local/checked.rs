//! [`CheckedFile`]: reads a local file, and fails if it was written meanwhile.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    time::Duration,
};

use super::Stamp;
use crate::base::{platform, time};

/// The second read ends after this time, because the node closes an upload that pauses for long.
const REREAD_TIME: Duration = Duration::from_secs(5);

/// A file that is read from its start to its end, and then [verified](CheckedFile::verify).
pub(crate) struct CheckedFile {
    file: File,
    /// `None` for a pipe or a device.
    stamp: Option<Stamp>,
    /// The length and the checksum of each read.
    pieces: Vec<(usize, u32)>,
}

impl CheckedFile {
    /// `listed` is the file's stamp in an earlier scan, since which it must not have been written.
    pub fn new(file: File, listed: Option<Stamp>) -> io::Result<CheckedFile> {
        let meta = file.metadata()?;
        let stamp = meta.is_file().then(|| Stamp::of(&meta));
        Ok(CheckedFile {
            file,
            stamp: listed.or(stamp),
            pieces: Vec::new(),
        })
    }

    /// Fails if the bytes that were read may mix two states of the file.
    pub fn verify(self) -> io::Result<()> {
        let Some(before) = self.stamp else {
            return Ok(());
        };

        // The ctime is not compared, because a new hard link changes it too.
        let after = Stamp::of(&self.file.metadata()?);
        if (after.size, after.mtime_ns) != (before.size, before.mtime_ns) {
            return Err(changed());
        }

        if self.may_hide_writes(&after) && !self.reads_the_same()? {
            return Err(changed());
        }
        Ok(())
    }

    /// Whether a write between two reads may have left the times as they were: one through a memory
    /// map, or within one tick of the clock.
    fn may_hide_writes(&self, stamp: &Stamp) -> bool {
        // Files in `/proc` differ at every read, and have other sizes than they state.
        let bytes: u64 = self.pieces.iter().map(|(length, _)| *length as u64).sum();
        self.pieces.len() > 1
            && bytes == stamp.size
            && (stamp.may_be_dirty(time::unix_ms()) || platform::is_in_memory(&self.file))
    }

    fn reads_the_same(&self) -> io::Result<bool> {
        let deadline = time::now() + REREAD_TIME;
        let longest = self.pieces.iter().map(|(length, _)| *length).max();
        let mut buffer = vec![0; longest.unwrap_or(0)];

        let mut offset = 0;
        for &(length, checksum) in self.pieces.iter().take_while(|_| time::now() < deadline) {
            let piece = &mut buffer[..length];
            match self.file.read_exact_at(piece, offset) {
                Ok(()) if crc32fast::hash(piece) == checksum => offset += length as u64,
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Appends up to `limit` bytes to `piece`, and returns their number. Unlike [`Read`], it does
    /// not fill the buffer with zeros first.
    pub fn read_piece(&mut self, piece: &mut Vec<u8>, limit: u64) -> io::Result<usize> {
        let count = (&self.file).take(limit).read_to_end(piece)?;
        self.record(&piece[piece.len() - count..]);
        Ok(count)
    }

    fn record(&mut self, piece: &[u8]) {
        if self.stamp.is_some() && !piece.is_empty() {
            self.pieces.push((piece.len(), crc32fast::hash(piece)));
        }
    }
}

impl Read for CheckedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.record(&buffer[..count]);
        Ok(count)
    }
}

pub(super) fn changed() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidInput,
        "the file has changed during the upload; try again when nothing is writing to it",
    )
}
