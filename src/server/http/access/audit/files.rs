//! The audit log's files. All tokens share `audit.log` and its rotated files. Lines that are
//! rotated out of those move to one file per token, which is rotated separately, so a token can
//! only displace its own earlier lines.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use serde::Deserialize;

use ipfs_kit_base::OrderBy;

/// The size at which the shared file is rotated.
const FILE_BYTES: u64 = 16 << 20;
/// The number of rotated shared files to keep.
const ROTATED_FILES: u32 = 4;
/// The folder with the per-token files.
const TOKENS_FOLDER: &str = "audit";
/// The size at which a token's file is rotated. One rotated file is kept.
const TOKEN_FILE_BYTES: u64 = 4 << 20;
/// The number of lines written between two checks of the size of a token's file.
const LINES_PER_WRITE: usize = 64;

/// Appends to the shared file.
pub(super) fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    if has_reached(path, FILE_BYTES) {
        // On a full disk the rotation makes room for the newest lines, which matter more.
        if let Err(error) = split_by_token(&rotated_path(path, ROTATED_FILES)) {
            error!(%error, "failed to archive the oldest lines of the audit log");
        }
        rotate(path, ROTATED_FILES)?;
    }

    write(path, lines)
}

/// Copies the lines of the oldest shared file into the per-token files.
fn split_by_token(oldest: &Path) -> io::Result<()> {
    let text = match fs::read(oldest) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        text => text?,
    };

    let mut by_file = BTreeMap::<String, Vec<&[u8]>>::new();
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        by_file.entry(file_of(line)).or_default().push(line);
    }

    // The busiest token is written last, because its lines may fill the disk.
    let mut by_file = Vec::from_iter(by_file);
    by_file.order_by_key(|(_, lines)| lines.len());

    let folder = oldest.with_file_name(TOKENS_FOLDER);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&folder)?;
    for (file, lines) in by_file {
        let path = folder.join(file);
        for part in lines.chunks(LINES_PER_WRITE) {
            if has_reached(&path, TOKEN_FILE_BYTES) {
                rotate(&path, 1)?;
            }
            write(&path, &part.concat())?;
        }
    }
    Ok(())
}

/// The name of the per-token file that `line` belongs in.
fn file_of(line: &[u8]) -> String {
    #[derive(Deserialize)]
    struct WithToken {
        token: String,
    }

    match serde_json::from_slice(line) {
        Ok(WithToken { token }) => format!("token-{}.log", token.replace('/', "%")),
        Err(_) => "no-token.log".into(),
    }
}

fn has_reached(path: &Path, bytes: u64) -> bool {
    fs::metadata(path).is_ok_and(|file| file.len() >= bytes)
}

fn rotated_path(path: &Path, number: u32) -> PathBuf {
    path.with_extension(format!("log.{number}"))
}

fn rotate(path: &Path, keep: u32) -> io::Result<()> {
    for number in (1..keep)
        .rev()
        .filter(|number| rotated_path(path, *number).exists())
    {
        fs::rename(rotated_path(path, number), rotated_path(path, number + 1))?;
    }
    fs::rename(path, rotated_path(path, 1))
}

/// Appends `lines`, and undoes a partial write. The file is reopened each time, so that other
/// programs can move it away.
fn write(path: &Path, lines: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;

    let previous_len = file.metadata()?.len();
    file.write_all(lines)
        .inspect_err(|_| drop(file.set_len(previous_len)))
}
