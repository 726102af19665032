//! Sans-IO: the JSON of `files/…`, with Kubo's keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The reply of `files/stat`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StatReply {
    /// The CID.
    pub hash: String,
    /// Bytes of a file.
    pub size: u64,
    /// Bytes of the whole DAG.
    pub cumulative_size: u64,
    /// Number of links in the root block.
    pub blocks: u64,
    /// `file` or `directory`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Whether `local` and `size_local` are known.
    #[serde(skip_serializing_if = "is_zero")]
    pub with_locality: bool,
    /// Whether the whole DAG is in the repo.
    #[serde(skip_serializing_if = "is_zero")]
    pub local: bool,
    /// Bytes of the DAG that are in the repo.
    #[serde(skip_serializing_if = "is_zero")]
    pub size_local: u64,
    /// Go's file mode in octal digits: permissions, and bits for directories and links; empty when
    /// there is none.
    #[serde(skip_serializing_if = "is_zero")]
    pub mode: String,
    /// Modification time in seconds since 1970; 0 when there is none.
    #[serde(skip_serializing_if = "is_zero")]
    pub mtime: i64,
    /// Nanoseconds of the modification time.
    #[serde(skip_serializing_if = "is_zero")]
    pub mtime_nsecs: u32,
}

/// Go's bit for a directory in a file's mode.
pub const MODE_DIR: u32 = 1 << 31;
/// Go's bit for a symbolic link.
pub const MODE_SYMLINK: u32 = 1 << 27;

/// Converts Unix permission bits to Go's file mode, which has other bits for set-user-id,
/// set-group-id and sticky.
pub fn go_mode(unix: u32) -> u32 {
    (unix & 0o777) | (unix & 0o6000) << 12 | (unix & 0o1000) << 11
}

/// The reply of `files/ls`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LsReply {
    /// The entries; null for an empty directory.
    pub entries: Option<Vec<LsEntry>>,
}

/// One entry of `files/ls`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LsEntry {
    /// The entry's name.
    pub name: String,
    /// 0 = file, 1 = directory; 0 without the option `long`.
    #[serde(rename = "Type")]
    pub kind: u8,
    /// Bytes of a file; 0 without `long`.
    pub size: u64,
    /// The entry's CID; empty without `long`.
    pub hash: String,
}

/// The reply of `files/flush`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct FlushReply {
    /// CID of the file or directory at the path.
    pub cid: String,
}
