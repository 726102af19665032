//! Test data, files, and access to JSON values.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

/// A valid CID of a block that no peer stores.
pub const ABSENT: &str = "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG";

/// The text of a value that must be a JSON string.
#[track_caller]
pub fn text(value: &Value) -> String {
    let Some(text) = value.as_str() else {
        panic!("expected a string, found {value}")
    };
    text.to_owned()
}

/// The text of an object's field. A failure shows the whole object.
#[track_caller]
pub fn text_at(object: &Value, key: &str) -> String {
    let Some(text) = object[key].as_str() else {
        panic!("expected a string at `{key}` in {object}")
    };
    text.to_owned()
}

/// Writes a file; returns its path as an argument for a command.
pub fn write_file(path: &Path, bytes: impl AsRef<[u8]>) -> String {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
    path.to_string_lossy().into_owned()
}

/// A temporary folder for files whose uploads are to be cached. Files on tmpfs never are, and `/tmp`
/// may be one.
pub fn folder_on_disk() -> tempfile::TempDir {
    tempfile::tempdir_in("/var/tmp")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

/// All files below a folder, in no particular order.
pub fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

/// Incompressible bytes, distinct for each seed.
pub fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }

    bytes.truncate(len);
    bytes
}

/// A reproducible random number generator, for the times of kills and for random edits.
pub struct Random(u64);

impl Random {
    /// Seeded by CRASH_SEED if set. The seed is printed, so that a failure can be reproduced.
    pub fn new() -> Self {
        let given = std::env::var("CRASH_SEED")
            .ok()
            .and_then(|text| text.parse().ok());
        let seed = given.unwrap_or_else(|| u64::from_le_bytes(*uuid().first_chunk().unwrap()));
        println!("CRASH_SEED={seed}");
        Random(seed)
    }

    /// A number in `0..n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % n.max(1)
    }
}

/// Random bytes from the system.
fn uuid() -> Vec<u8> {
    fs::read("/proc/sys/kernel/random/uuid")
        .unwrap()
        .into_iter()
        .filter(u8::is_ascii_hexdigit)
        .collect()
}
