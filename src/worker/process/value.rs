//! Reads the value that a program has left in its folder.

use std::{
    fs::OpenOptions,
    io::{self, ErrorKind},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use ipfs_kit_base::text_file;
use ipfs_kit_cluster::{TaskValue, ValueError, model::value::MAX_VALUE_BYTES};

pub(super) const FILE: &str = "value.json";

/// The value in an attempt's folder, if there is one, or why it is invalid. Blocking.
pub(super) fn read(folder: &Path) -> Result<Option<TaskValue>, String> {
    let text = match read_text(&folder.join(FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let value = text.parse().map_err(|why: ValueError| why.to_string());
    value.map(Some)
}

fn read_text(path: &Path) -> io::Result<String> {
    // A link could name a file outside the sandbox, and a pipe would block.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    if !path.symlink_metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let file = OpenOptions::new()
        .read(true)
        .custom_flags(flags)
        .open(path)?;
    if file.metadata()?.len() > MAX_VALUE_BYTES as u64 {
        return Err(io::Error::other(ValueError::TooLarge));
    }
    text_file::read(file, MAX_VALUE_BYTES as u64)
}
