//! The log file, rotated by size. The newest lines are always at the configured path, older ones in
//! `PATH.1`, `PATH.2` and so on.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use ipfs_kit_config::Rotation;

pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    rotation: Option<Rotation>,
}

impl LogFile {
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<LogFile> {
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        let file = File::options().create(true).append(true).open(path)?;

        // Devices, pipes and links such as /dev/stderr must keep their names.
        let metadata = fs::symlink_metadata(path)?;
        let rotation = (metadata.is_file() && rotation.max_bytes > 0).then_some(rotation);
        Ok(LogFile {
            path: path.to_owned(),
            file,
            bytes: metadata.len(),
            rotation,
        })
    }

    fn numbered(&self, number: u64) -> PathBuf {
        if number == 0 {
            self.path.clone()
        } else {
            self.path.with_added_extension(number.to_string())
        }
    }

    fn rotate(&mut self, keep: u64) -> io::Result<()> {
        // Shift files only up to the first gap, so that a repeatedly failing rotation does not
        // delete more files.
        let free = (0..keep)
            .find(|number| !self.numbered(*number).exists())
            .unwrap_or(keep);
        for number in (0..free).rev() {
            fs::rename(self.numbered(number), self.numbered(number + 1))?;
        }

        let mode = self.file.metadata()?.permissions().mode();
        self.file = File::options()
            .create(true)
            .append(true)
            .mode(mode)
            .open(&self.path)?;
        Ok(())
    }
}

impl Write for LogFile {
    /// Takes one whole entry, which is never divided between two files.
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let length = entry.len() as u64;
        if let Some(Rotation { max_bytes, keep }) = self.rotation
            && self.bytes + length > max_bytes
        {
            // Another program may have truncated the file.
            self.bytes = self.file.metadata()?.len();
            if self.bytes > 0 && self.bytes + length > max_bytes {
                if let Err(error) = self.rotate(keep) {
                    crate::cli::output::write_stderr(&format!(
                        "failed to rotate {}: {error}\n",
                        self.path.display()
                    ));
                }
                self.bytes = 0;
            }
        }

        self.file.write_all(entry)?;
        self.bytes += length;
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROTATION: Rotation = Rotation {
        max_bytes: 5,
        keep: 2,
    };

    #[test]
    fn the_newest_entries_are_kept_whole_and_in_order_across_restarts() {
        let folder = tempfile::tempdir().unwrap();
        for entries in [0..3, 3..9] {
            let mut log = LogFile::open(&folder.path().join("a.log"), ROTATION).unwrap();
            entries.for_each(|n| log.write_all(format!("{n}\n").as_bytes()).unwrap());
        }

        let read = |name| fs::read_to_string(folder.path().join(name)).unwrap_or_default();
        assert_eq!(
            ["a.log.3", "a.log.2", "a.log.1", "a.log"].map(read),
            ["", "4\n5\n", "6\n7\n", "8\n"]
        );
    }

    #[test]
    fn a_link_is_not_rotated() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("link");
        std::os::unix::fs::symlink("target", &link).unwrap();

        let mut log = LogFile::open(&link, ROTATION).unwrap();
        (0..9).for_each(|_| log.write_all(b"x\n").unwrap());

        assert_eq!(
            (link.is_symlink(), fs::metadata(&link).unwrap().len()),
            (true, 18)
        );
    }
}
