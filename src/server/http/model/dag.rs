//! Sans-IO: the JSON of `dag`, `block`, `cid`, `refs` and `resolve`, with Kubo's keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A CID in the form of a DAG-JSON link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CidLink {
    /// The CID as text.
    #[serde(rename = "/")]
    pub cid: String,
}

/// A line of `dag/import`: a root or, at the end, the totals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImportEvent {
    /// A root of an archive, and whether it was pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<ImportRoot>,
    /// The totals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stats: Option<ImportStats>,
}

/// A root of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ImportRoot {
    /// The root's CID.
    pub cid: CidLink,
    /// Why the root could not be pinned; empty on success.
    pub pin_error_msg: String,
}

/// The totals of the imported archives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ImportStats {
    /// Number of blocks, repeated ones counted each time.
    pub block_count: u64,
    /// Total size of the blocks in bytes.
    pub block_bytes_count: u64,
}

/// A line of `dag/put`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct CidReply {
    /// The CID.
    pub cid: CidLink,
}

/// The reply of `dag/resolve`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ResolveReply {
    /// CID of the last block on the path.
    pub cid: CidLink,
    /// Rest of the path within that block, with a leading slash; may be empty.
    pub rem_path: String,
}

/// A line of `dag/stat`. Values of 0 are left out, as in Kubo.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StatSummary {
    /// Number of unique blocks in all DAGs; at the end only.
    #[serde(skip_serializing_if = "is_zero")]
    pub unique_blocks: u64,
    /// Total size of the unique blocks in bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub total_size: u64,
    /// Bytes saved by blocks that several DAGs share; at the end only.
    #[serde(skip_serializing_if = "is_zero")]
    pub shared_size: u64,
    /// Bytes of all DAGs divided by bytes of the unique blocks; at the end only.
    #[serde(skip_serializing_if = "is_zero_ratio")]
    pub ratio: f32,
    /// The size of each DAG.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dag_stats: Vec<DagStatReply>,
}

/// The size of a DAG.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DagStatReply {
    /// CID of the DAG's root.
    pub cid: String,
    /// Total size of the DAG's blocks in bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub size: u64,
    /// Number of blocks in the DAG.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_blocks: u64,
}

/// A line of `block/rm`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Removed {
    /// The CID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
    /// Why the block could not be removed; empty on success.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// A line of `refs` and `refs/local`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RefLine {
    /// The reference, formatted.
    #[serde(rename = "Ref")]
    pub reference: String,
    /// Why the references of a root are not complete.
    pub err: String,
}

/// The reply of `resolve`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PathReply {
    /// `/ipfs/CID`, and the rest of the path within that block.
    pub path: String,
}

/// A line of `cid/format` and `cid/base32`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CidFormatted {
    /// The CID as it was given.
    pub cid_str: String,
    /// The converted CID.
    pub formatted: String,
    /// Why the CID cannot be converted.
    pub error_msg: String,
}

/// An item of `cid/bases`, `cid/codecs` and `cid/hashes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CodeAndName {
    /// The code of the base, codec or hash function.
    pub code: u64,
    /// The name of the base, codec or hash function.
    pub name: String,
}

/// The reply of `cid/inspect`; its keys begin in lower case, as in Kubo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CidInspected {
    /// The CID as it was given.
    pub cid: String,
    /// 0 or 1.
    pub version: u8,
    /// The multibase.
    pub multibase: InspectedBase,
    /// The codec.
    pub multicodec: InspectedCodec,
    /// The hash.
    pub multihash: InspectedHash,
    /// The same CID as version 0; empty when there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cid_v0: String,
    /// The same CID as version 1.
    pub cid_v1: String,
    /// Why the input is not a valid CID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error_msg: String,
}

/// A multibase.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InspectedBase {
    /// Character that text in this multibase begins with
    pub prefix: String,
    /// Name of the multibase
    pub name: String,
}

/// A codec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InspectedCodec {
    /// Multicodec number of the codec
    pub code: u64,
    /// Name of the codec
    pub name: String,
}

/// A hash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InspectedHash {
    /// Multicodec number of the hash function
    pub code: u64,
    /// Name of the hash function
    pub name: String,
    /// Length of the digest in bytes
    pub length: usize,
    /// Digest in hexadecimal
    pub digest: String,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_zero_ratio(number: &f32) -> bool {
    *number == 0.0
}
