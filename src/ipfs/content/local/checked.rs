//! [`CheckedFile`]: reads a local file, and fails if it was written meanwhile.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    time::Duration,
};

use ipfs_kit_base::{platform, time};

use super::Stamp;

/// The second read ends after this time, because the node closes an upload that pauses for long.
const REREAD_TIME: Duration = Duration::from_secs(5);

/// A file that is read from its start to its end, and then [verified](CheckedFile::verify).
pub struct CheckedFile {
    file: File,
    /// `None` for a pipe or a device.
    stamp: Option<Stamp>,
    /// Whether the file may be appended to meanwhile, like a log.
    may_grow: bool,
    /// The length and the checksum of each read.
    pieces: Vec<(usize, u32)>,
}

#[derive(PartialEq)]
enum SecondRead {
    Same,
    Differs,
    OutOfTime,
}

impl CheckedFile {
    /// `listed` is the file's stamp in an earlier scan, since which it must not have been written.
    /// Without one, the file may grow.
    pub fn new(file: File, listed: Option<Stamp>) -> io::Result<CheckedFile> {
        let meta = file.metadata()?;
        let stamp = meta.is_file().then(|| Stamp::of(&meta));
        Ok(CheckedFile {
            file,
            stamp: listed.or(stamp),
            may_grow: listed.is_none(),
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
        let is_intact = if (after.size, after.mtime_ns) == (before.size, before.mtime_ns) {
            !self.may_hide_writes(&after) || self.read_again()? != SecondRead::Differs
        } else {
            self.may_grow && after.size > before.size && self.read_again()? == SecondRead::Same
        };
        if is_intact { Ok(()) } else { Err(changed()) }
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

    fn read_again(&self) -> io::Result<SecondRead> {
        let deadline = time::now() + REREAD_TIME;
        let longest = self.pieces.iter().map(|(length, _)| *length).max();
        let mut buffer = vec![0; longest.unwrap_or(0)];

        let mut offset = 0;
        for &(length, checksum) in &self.pieces {
            if time::now() >= deadline {
                return Ok(SecondRead::OutOfTime);
            }

            let piece = &mut buffer[..length];
            match self.file.read_exact_at(piece, offset) {
                Ok(()) if crc32fast::hash(piece) == checksum => offset += length as u64,
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
                _ => return Ok(SecondRead::Differs),
            }
        }
        Ok(SecondRead::Same)
    }

    /// Appends up to `limit` bytes to `piece`, and returns their number. Unlike [`Read`], it does
    /// not fill the buffer with zeros first.
    pub(crate) fn read_piece(&mut self, piece: &mut Vec<u8>, limit: u64) -> io::Result<usize> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_add_takes_a_file_that_has_merely_grown() {
        for (is_listed, offset, is_taken) in [(false, 4, true), (false, 3, false), (true, 4, false)]
        {
            let log = tempfile::tempfile().unwrap();
            log.write_all_at(b"one\n", 0).unwrap();
            let listed = is_listed.then(|| Stamp::of(&log.metadata().unwrap()));
            let mut file = CheckedFile::new(log.try_clone().unwrap(), listed).unwrap();
            file.read_piece(&mut Vec::new(), 100).unwrap();

            log.write_all_at(b"two\n", offset).unwrap();
            assert_eq!(file.verify().is_ok(), is_taken, "{is_listed}, {offset}");
        }
    }
}
