//! Sans-IO: the JSON of `repo`, with Kubo's keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::dag::CidLink;

/// The reply of `repo/stat` and `stats/repo`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RepoStat {
    /// Bytes of all files of the repo.
    pub repo_size: u64,
    /// Storage limit for blocks in bytes; `u64::MAX` when there is no limit.
    pub storage_max: u64,
    /// Number of blocks; 0 with the option `size-only`.
    pub num_objects: u64,
    /// The repo's folder; empty with `size-only`.
    pub repo_path: String,
    /// Version of the repo's layout, such as `fs-repo@2`; empty with `size-only`.
    pub version: String,
}

/// A line of `repo/gc`: a block that was removed, or an error.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct GcLine {
    /// CID of the block, with the codec `raw`.
    pub key: Option<CidLink>,
    /// The error; only with the option `stream-errors`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// A line of `repo/verify`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct VerifyLine {
    /// The damage or the final result; empty in a line of progress.
    pub msg: String,
    /// Number of blocks that were hashed so far.
    pub progress: u64,
    /// The damage; Kubo does not have this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<FaultReply>,
}

/// Damage in the repo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FaultReply {
    /// Damaged file, relative to the repo's folder
    pub file: String,
    /// Offset of the damage in bytes; null when it is the whole file
    pub offset: Option<u64>,
    /// CID of the damaged block; null when there is none or it is not known
    pub cid: Option<String>,
    /// The problem and its remedy
    pub reason: String,
    /// Whether the damage was repaired, or removed if that was requested
    pub mended: bool,
}

/// The reply of `repo/version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RepoVersion {
    /// Version of the layout.
    pub version: String,
}
